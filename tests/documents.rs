//! What the documents show is what the program takes.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use harness::guest::{CLIENT, EXTERNAL, Run};
use harness::postgres::{Options, Postgres};
use quorate::config::Config;
use quorate::log::Payload;
use quorate::store::{Missing, migrate, open};

const CONFIGURATION: &str = include_str!("../docs/configuration.md");
const COMMANDS: &str = include_str!("../docs/commands.md");
const SQL: &str = include_str!("../docs/sql.md");
const TIMEOUT: Duration = Duration::from_secs(20);

/// The fenced blocks of `language`, without the indentation of a list.
fn blocks(document: &str, language: &str) -> Vec<String> {
    let mut blocks = Vec::new();
    let mut inside: Option<String> = None;
    for line in document.lines() {
        let text = line.strip_prefix("   ").unwrap_or(line);
        match &mut inside {
            Some(block) if text.starts_with("```") => blocks.push(std::mem::take(block)),
            Some(block) => *block += &format!("{text}\n"),
            None if text == format!("```{language}") => inside = Some(String::new()),
            None => {}
        }
        if text == "```" {
            inside = None;
        }
    }
    blocks
}

#[test]
fn the_settings_in_the_handbook_are_valid() {
    let blocks = blocks(CONFIGURATION, "toml");
    let [cluster, node] = &blocks[..] else {
        panic!("cluster.toml and node.toml, not {} blocks", blocks.len())
    };
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("cluster.toml"), cluster).unwrap();
    fs::write(folder.path().join("node.toml"), node).unwrap();
    let config = Config::load(&folder.path().join("node.toml")).unwrap();
    assert_eq!((config.node.as_str(), config.cluster.nodes.len()), ("a", 3));
}

#[test]
fn the_table_of_commands_has_those_of_the_program() {
    let help = Command::new(env!("CARGO_BIN_EXE_quorate")).arg("--help").output();
    let help = String::from_utf8(help.unwrap().stdout).unwrap();
    let listed = help
        .split("Commands:\n")
        .nth(1)
        .unwrap()
        .lines()
        .take_while(|line| !line.is_empty());
    let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let offered: BTreeSet<&str> = names.filter(|name| !["", "help"].contains(name)).collect();
    let cells = COMMANDS
        .lines()
        .filter_map(|line| line.strip_prefix("| `quorate ")?.split(" | ").next());
    let commands = cells.flat_map(|cell| cell.split("`, `"));
    let documented: BTreeSet<&str> = commands
        .filter_map(|command| command.split([' ', '`']).next())
        .collect();
    assert_eq!(documented, offered);
}

#[test]
fn every_alert_fires_when_it_should() {
    let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/alerts.yml");
    let Ok(output) = Command::new("promtool").args(["test", "rules", tests]).output() else {
        return harness::skip("there is no promtool (Debian: prometheus)");
    };
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    let rules = include_str!("../systemd/examples/quorate-alerts.yml");
    for name in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(
            fs::read_to_string(tests).unwrap().contains(&format!("name: {name}\n")),
            "{name} has no test"
        );
    }
}

/// needrestart's own settings with ours, matched against units as it does.
#[test]
fn needrestart_leaves_our_services_alone() {
    const SETTINGS: &str = "/etc/needrestart/needrestart.conf";
    if !std::path::Path::new(SETTINGS).exists() {
        return harness::skip("there is no needrestart (Debian: needrestart)");
    }
    let script = "our %nrconf = (verbosity => 0); for my $file (splice @ARGV, 0, 2) { do $file; die $@ if $@ }
        my $rules = $nrconf{override_rc};
        print join ' ', grep { my $unit = $_; !grep { $unit =~ /$_/ && !$rules->{$_} } keys %$rules } @ARGV";
    let ours = concat!(env!("CARGO_MANIFEST_DIR"), "/systemd/needrestart.conf");
    let units = ["quorate", "quorate-tap", "quorate-lan", "quorate-uplinks"].map(|unit| format!("{unit}@door.service"));
    let mut perl = Command::new("perl");
    perl.args(["-e", script, SETTINGS, ours, "dbus.service", "cron.service"]);
    let output = perl.args(units).output().unwrap();
    let restarted = String::from_utf8_lossy(&output.stdout);
    assert_eq!(restarted, "cron.service", "{}", String::from_utf8_lossy(&output.stderr));
}

/// An ICMP echo request from the client to the guest.
fn ping() -> Vec<u8> {
    let mut packet = vec![0x45, 0, 0, 28, 0, 1, 0, 0, 64, 1, 0, 0];
    packet.extend(CLIENT.octets().into_iter().chain(EXTERNAL.octets()));
    packet.extend([8, 0, 0, 0, 0, 7, 0, 1]);
    for part in [0..20, 20..28] {
        let words = packet[part.clone()].chunks(2);
        let sum: u32 = words.map(|word| u32::from(word[0]) << 8 | u32::from(word[1])).sum();
        let folded = (sum & 0xffff) + (sum >> 16);
        let at = part.start + if part.start == 0 { 10 } else { 2 };
        packet[at..at + 2].copy_from_slice(&(!folded as u16).to_be_bytes());
    }
    packet
}

/// The machine that the document speaks of.
async fn door(postgres: &Postgres) -> Option<()> {
    let definition = harness::guest::definition()?;
    migrate(&postgres.url(), TIMEOUT).await.unwrap();
    let log = open(&postgres.url(), "door", TIMEOUT, Missing::Create).await.unwrap();
    let mut run = Run::begin(log, &definition).await;
    run.entries(60).await;
    run.checkpoint().await;
    run.type_in("echo hello from the log").await;
    run.entry(vec![Payload::frame(ping())]).await;
    run.entries(40).await;
    run.type_in("uptime").await;
    run.entries(20).await;
    run.checkpoint().await;
    Some(())
}

/// Whether `line` is what the document says, where `…` stands for anything.
fn is_like(line: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('…');
    let Some(mut rest) = parts.next().and_then(|first| line.strip_prefix(first)) else {
        return false;
    };
    let mut last = "";
    for part in parts {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
        last = part;
    }
    rest.is_empty() || pattern.ends_with('…') || !last.is_empty() && line.ends_with(last)
}

#[tokio::test]
async fn the_queries_of_the_document_answer_as_it_says() {
    let Some(postgres) = Postgres::start_or_skip(Options::default()) else {
        return;
    };
    let Some(()) = door(&postgres).await else { return };
    let (queries, answers) = (blocks(SQL, "sql"), blocks(SQL, "text"));
    assert_eq!(queries.len(), answers.len(), "every query has an answer");
    assert!(queries.len() > 10);
    for (query, expected) in queries.iter().zip(answers) {
        let answer = postgres.psql(query).unwrap_or_else(|error| panic!("{query}{error}"));
        let lines: Vec<&str> = answer.lines().collect();
        let patterns: Vec<&str> = expected.lines().collect();
        // A last line of nothing else stands for any number of lines.
        let fits = match patterns.split_last() {
            Some((&"…", first)) => {
                lines.len() > first.len() && lines.iter().zip(first).all(|(line, like)| is_like(line, like))
            }
            _ => lines.len() == patterns.len() && lines.iter().zip(&patterns).all(|(line, like)| is_like(line, like)),
        };
        assert!(fits, "{query}answers\n{answer}\nand not\n{expected}");
    }
}
