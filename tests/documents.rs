//! What the documents show is what the program takes.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test
#![allow(unreachable_pub)] // a test program has no interface

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use quorate_guest::settings::Config;

#[path = "documents/metrics.rs"]
mod metrics;
#[path = "documents/settings.rs"]
mod settings;
#[path = "documents/sql.rs"]
mod sql;

const CONFIGURATION: &str = include_str!("../docs/reference/configuration.md");
const COMMANDS: &str = include_str!("../docs/reference/commands.md");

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

/// The cells of the table rows that begin with a name.
fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    rows.map(|line| line.trim_matches('|').split('|').map(str::trim).collect())
}

#[track_caller]
fn same(documented: &BTreeSet<String>, real: &BTreeSet<String>) {
    assert!(
        documented == real,
        "the page lacks {:?}, and the program lacks {:?}",
        real.difference(documented).collect::<Vec<_>>(),
        documented.difference(real).collect::<Vec<_>>()
    );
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
    let config = Config::at_start(&folder.path().join("node.toml")).unwrap();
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
fn the_table_of_events_has_those_of_the_program() {
    let source = include_str!("../src/history/src/event.rs")
        .split("pub fn ")
        .find(|it| it.starts_with("kinds"))
        .unwrap();
    let kinds = source.split('"').skip(1).step_by(2).filter(|it| *it != "unknown");
    let cells = rows(include_str!("../docs/how-to/events.md"))
        .flat_map(|row| [row[0], row[1]])
        .filter(|it| !it.is_empty());
    same(
        &cells.map(|it| it.trim_matches('`').to_owned()).collect(),
        &kinds.map(str::to_owned).collect(),
    );
}

#[test]
#[ignore = "make test-all"]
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
