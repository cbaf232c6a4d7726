//! docs/reference/settings.md against the code that reads the settings.

use std::collections::BTreeSet;
use std::fs;

use quorate_guest::settings::Config;
use toml::{Table, Value};

use crate::{rows, same};

const PAGE: &str = include_str!("../../docs/reference/settings.md");

/// Every table that has a key with a default, and nothing but what is required.
const LEAST: &str = r#"
node = "a"
state_dir = "state"
tap = { name = "door" }
[cluster]
machine = "door"
store = "sqlite:door.db"
key_file = "cluster.key"
node = [{ name = "a", peer = "192.0.2.1:7100" }]
guest = { board = "virt-arm64", kernel = "vmlinuz", disk = [{ image = "root.img" }], screen = {}, cloud_init = {} }
network = { guest = "10.77.0.2/24", gateway = "10.77.0.1", external = ["192.0.2.50"] }
web = { certificate = "web.crt", key_file = "web.key" }
"#;

/// A row of the page. The path begins in node.toml, whose key `cluster` can hold the other file.
struct Setting {
    path: String,
    kind: &'static str,
    default: &'static str,
}

/// The tables of settings, and the one of their second names.
fn parts() -> (&'static str, &'static str) {
    PAGE.split_once("\n## Other names").unwrap()
}

fn documented() -> Vec<Setting> {
    let mut settings = Vec::new();
    for file in parts().0.split("\n## ").skip(1) {
        let root = if file.starts_with("cluster.toml") {
            "cluster."
        } else {
            ""
        };
        for section in file.split("\n### ") {
            let table = match section.strip_prefix("`[") {
                Some(heading) => format!("{}.", heading.split(']').next().unwrap().trim_start_matches('[')),
                None => String::new(),
            };
            settings.extend(rows(section).map(|cells| Setting {
                path: format!("{root}{table}{}", cells[0].trim_matches('`')),
                kind: cells[1],
                default: cells[2],
            }));
        }
    }
    settings
}

/// Reads texts as node.toml, all in one place, so that relative paths are resolved alike.
struct Reader(tempfile::TempDir);

impl Reader {
    fn new() -> Reader {
        Reader(tempfile::tempdir().unwrap())
    }

    /// The settings with all their defaults, or why they are refused.
    fn read(&self, text: &str) -> Result<String, String> {
        let file = self.0.path().join("node.toml");
        fs::write(&file, text).unwrap();
        match Config::at_start(&file) {
            Ok(config) => Ok(toml::to_string(&config).unwrap()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Reads [`LEAST`] with one more key.
    fn read_with(&self, path: &str, value: Value) -> Result<String, String> {
        let mut root: Table = LEAST.parse().unwrap();
        let mut names: Vec<&str> = path.split('.').collect();
        let key = names.pop().unwrap();
        let mut table = &mut root;
        for name in names {
            table = match table.entry(name).or_insert(Value::Table(Table::new())) {
                Value::Array(tables) => tables[0].as_table_mut().unwrap(),
                inner => inner.as_table_mut().unwrap(),
            };
        }
        table.insert(key.to_owned(), value);
        self.read(&root.to_string())
    }

    /// The keys of the table that stands for `X` in `around`: the refusal of an unknown key lists them. Empty for other values.
    fn keys(&self, path: &str, around: &str) -> BTreeSet<String> {
        let within = |key: &str| match path {
            "" => format!("{key} = X"),
            _ => format!("{{ {key} = X }}"),
        };
        let probe = around.replace('X', &within("zzz")).replace('X', "1");
        let refusal = self.read(&probe).unwrap_err();
        if refusal.contains("expected a sequence") {
            return self.keys(path, &around.replace('X', "[X]"));
        }
        let keys: Vec<&str> = match refusal.lines().next().unwrap().split_once("unknown field `zzz`") {
            Some((_, known)) => known.split('`').skip(1).step_by(2).collect(),
            None if path == "cluster.web.node." => vec!["NAME"],
            None => Vec::new(),
        };
        let mut found = BTreeSet::new();
        for key in keys {
            let mut inner = self.keys(&format!("{path}{key}."), &around.replace('X', &within(key)));
            if inner.is_empty() || format!("{path}{key}") == "cluster" {
                inner.insert(format!("{path}{key}"));
            }
            found.extend(inner);
        }
        found
    }
}

#[test]
fn the_page_has_the_keys_of_the_program() {
    let paths = documented().into_iter().map(|setting| setting.path).collect();
    let mut keys = Reader::new().keys("", "X");
    let other_names = parts().1.lines().filter_map(|row| row.split('`').nth(3));
    for name in other_names.filter(|name| !name.contains('=')) {
        let before = keys.len();
        keys.retain(|path| path.split('.').all(|key| key != name.trim_matches(['[', ']'])));
        assert!(keys.len() < before, "the program has no {name}");
    }
    same(&paths, &keys);
}

#[test]
fn a_default_that_is_written_out_changes_nothing() {
    let reader = Reader::new();
    let without = reader.read(LEAST).unwrap();
    let mut compared = 0;
    // `cluster` is a table here.
    for Setting { path, default, .. } in documented().into_iter().filter(|setting| setting.path != "cluster") {
        let literal = default.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
        if let Some(literal) = literal.filter(|literal| !literal.contains('`')) {
            let with = reader.read_with(&path, literal.parse().unwrap());
            assert_eq!(with.as_ref(), Ok(&without), "{path}");
            compared += 1;
        }
    }
    assert!(compared > 40, "only {compared} defaults");
}

#[test]
fn ranges_are_those_that_the_program_names() {
    let reader = Reader::new();
    let mut compared = 0;
    for Setting { path, kind, .. } in documented() {
        if let Some((min, max)) = kind.split_once(" to ") {
            let refusal = reader.read_with(&path, Value::Integer(-1)).unwrap_err();
            let numbers = refusal.split(|c: char| !c.is_ascii_digit());
            let numbers: Vec<&str> = numbers.filter(|number| !number.is_empty()).collect();
            assert!(numbers.ends_with(&[min, max]), "{path} is not {kind}: {refusal}");
            compared += 1;
        }
    }
    assert!(compared > 25, "only {compared} ranges");
}
