//! Checks that CockroachDB also supports everything that our statements use.
//!
//! The tests do not run CockroachDB. So each function, type and keyword in our statements was looked up in the grammar and
//! the list of functions of CockroachDB 23.2 and 25.2. The test here fails for a word that is not in these lists, until
//! somebody has looked it up and added it. Missing explicit type conversions are found by the tests' strict PostgreSQL
//! (`tests/log`), which also shows that the forms of statements that only PostgreSQL understands (`paging.rs`) are not sent to CockroachDB.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const FUNCTIONS: &[&str] = &[
    "ANY",
    "coalesce",
    "count",
    "encode",
    "extract",
    "first_value",
    "greatest",
    "lag",
    "least",
    "max",
    "min",
    "now",
    "to_timestamp",
    "unnest",
    "version",
];

/// Types and keywords, which we write in capitals.
const WORDS: &[&str] = &[
    // types
    "BOOL",
    "BYTEA",
    "FLOAT8",
    "INT8",
    "INTERVAL",
    "JSONB",
    "TEXT",
    "TIMESTAMPTZ",
    "UUID",
    // statements and clauses. DELETE ... USING exists since 23.1.
    "ADD",
    "ALTER",
    "AND",
    "ANY",
    "ARRAY",
    "AS",
    "BY",
    "COLUMN",
    "CONFLICT",
    "CONSTRAINT",
    "CREATE",
    "DEFAULT",
    "DELETE",
    "DESC",
    "DISTINCT",
    "DO",
    "DROP",
    "EXISTS",
    "FOR",
    "FROM",
    "IF",
    "IN",
    "INDEX",
    "INSERT",
    "INTO",
    "IS",
    "JOIN",
    "KEY",
    "LATERAL",
    "LEFT",
    "LIKE",
    "LIMIT",
    "NOT",
    "NOTHING",
    "NULL",
    "ON",
    "OR",
    "ORDER",
    "OVER",
    "PRIMARY",
    "REPLACE",
    "RETURNING",
    "SELECT",
    "SET",
    "TABLE",
    "UNIQUE",
    "UPDATE",
    "USING",
    "VALUES",
    "VIEW",
    "WHERE",
    "WINDOW",
    "WITH",
    // what only CockroachDB has
    "CONFIGURATION",
    "CONFIGURE",
    "SHOW",
    "ZONE",
];

/// The statements in a source file: its strings that begin as one does.
fn statements(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut rest = source;
    while let Some(begin) = rest.find('"') {
        let text = &rest[begin + 1..];
        let escaped = |at: usize| text[..at].chars().rev().take_while(|c| *c == '\\').count() % 2 == 1;
        let Some(end) = text.match_indices('"').map(|(at, _)| at).find(|at| !escaped(*at)) else {
            break;
        };
        let first = text[..end].split_whitespace().next().unwrap_or_default();
        if [
            "SELECT", "INSERT", "UPDATE", "DELETE", "WITH", "CREATE", "ALTER", "DROP", "WHERE",
        ]
        .contains(&first)
        {
            found.push(text[..end].to_owned());
        }
        rest = &text[end + 1..];
    }
    found
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] })
        .collect()
}

#[test]
fn every_word_of_every_statement_was_looked_up() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = sources(&source.join("postgres"));
    files.extend(sources(&source.join("schema")));
    files.extend(["postgres.rs", "../../guest/src/strict/postgres.rs"].map(|name| source.join(name)));
    // A session with CockroachDB runs none of these, or the survey says so.
    files.retain(|file| {
        !["session.rs", "survey.rs", "dialect.rs"]
            .iter()
            .any(|name| file.ends_with(name))
    });
    let (mut count, mut unknown) = (0, BTreeSet::new());
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        // In the schema SQLite's statements stand behind the others.
        let ours = text
            .split("sqlite: &[")
            .map(|part| part.split("postgres: &[").last().unwrap_or(part));
        let is_schema = text.contains("sqlite: &[");
        for statement in ours.take(if is_schema { 1 } else { usize::MAX }).flat_map(statements) {
            count += 1;
            let mut word = String::new();
            let mut quoted = false;
            for next in statement.chars().chain([' ']) {
                quoted ^= next == '\'';
                if !quoted && (next.is_ascii_alphanumeric() || next == '_') {
                    word.push(next);
                    continue;
                }
                let is_function = next == '(' && !word.is_empty();
                let is_word = word.len() > 1 && word.starts_with(|c: char| c.is_ascii_uppercase());
                if is_function && !FUNCTIONS.contains(&word.as_str())
                    || !is_function && is_word && !WORDS.contains(&word.as_str())
                {
                    unknown.insert(format!("{word} ({})", file.display()));
                }
                word.clear();
            }
        }
    }
    assert!(count > 60, "only {count} statements were found");
    assert!(
        unknown.is_empty(),
        "look these up in CockroachDB's documentation first: {unknown:#?}"
    );
}
