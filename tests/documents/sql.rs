//! The queries of docs/reference/sql.md on a real machine. Its answers differ from run to run, so they and those that the page shows must
//! both fit a pattern.

use std::time::Duration;

use harness::guest::{CLIENT, EXTERNAL, Run};
use harness::postgres::{Options, Postgres};
use quorate_protocol::log::Payload;
use quorate_store::{Missing, migrate, open};

use crate::blocks;

const PAGE: &str = include_str!("../../docs/reference/sql.md");
const TIMEOUT: Duration = Duration::from_secs(20);

/// The answer to each query, as `psql -At` prints it. `…` stands for anything, and as the last line for one or more lines.
const PATTERNS: [&[&str]; 12] = [
    &["…|2|0|…|…", "…|2|0|…|…"],
    &["…|1|…"],
    &["CONTROL|0x…", "PC|0x…", "SP|0x…"],
    &["core", "…"],
    &["…"],
    &["…|t"],
    &["536870912|…"],
    &["t|t"],
    &["…|t"],
    &[],
    &["…|…|\"…hello from the log…\""],
    &["received|1|8", "sent|1|0"],
];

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

/// Whether `line` is like `pattern`, where `…` stands for anything.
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

fn fits(lines: &[&str], patterns: &[&str]) -> bool {
    let are_like = |patterns: &[&str]| lines.iter().zip(patterns).all(|(line, like)| is_like(line, like));
    match patterns.split_last() {
        Some((&"…", first)) => lines.len() > first.len() && are_like(first),
        _ => lines.len() == patterns.len() && are_like(patterns),
    }
}

#[test]
fn the_answers_on_the_page_fit_the_patterns() {
    let answers = blocks(PAGE, "text");
    assert_eq!(answers.len(), PATTERNS.len());
    for (answer, patterns) in answers.iter().zip(PATTERNS) {
        // psql's table has two lines of heading, and the number of rows at its end.
        let rows = answer.lines().skip(2).take_while(|line| !line.starts_with('('));
        let rows = rows.map(|row| row.split('|').map(str::trim).collect::<Vec<_>>().join("|"));
        let rows: Vec<String> = rows.collect();
        let lines: Vec<&str> = rows.iter().map(String::as_str).collect();
        assert!(fits(&lines, patterns), "{answer}is not like {patterns:?}");
    }
}

#[tokio::test]
async fn the_queries_of_the_document_answer_as_it_says() {
    let Some(postgres) = Postgres::start_or_skip(Options::default()) else {
        return;
    };
    let Some(()) = door(&postgres).await else { return };
    let queries = blocks(PAGE, "sql");
    assert_eq!(queries.len(), PATTERNS.len(), "every query has a pattern");
    for (query, patterns) in queries.iter().zip(PATTERNS) {
        let answer = postgres.psql(query).unwrap_or_else(|error| panic!("{query}{error}"));
        let lines: Vec<&str> = answer.lines().collect();
        assert!(
            fits(&lines, patterns),
            "{query}answers\n{answer}\nand not\n{patterns:?}"
        );
    }
}
