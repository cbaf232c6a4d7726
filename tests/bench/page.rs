//! Makes `docs/figures.md` from the catalogue and the results.
//!
//! The catalogue is Markdown with these additions:
//!
//! | in the catalogue | on the page |
//! |---|---|
//! | a line `@group NAME` | nothing; the figures below it come from this group |
//! | a line `= KEY; UNIT; NAME` | a row with the figure's name, value, unit and bound |
//! | a line `@method TEXT` | a paragraph with the text, the group's name and its noise |
//! | a line `@hardware` | the hosts on which the groups ran |
//! | `{KEY}` in a text or a name | the value of this key, such as a number of rounds |

use std::collections::BTreeMap;

use crate::bounds;
use crate::results::{Results, rounded};

/// The figures that are published: their names, their methods, and what explains them.
pub const CATALOGUE: &str = include_str!("catalogue.txt");
const TABLE_HEAD: &str = "| figure | value | bound |\n|---|--:|---|\n";

/// The page, or a message that names the groups whose figures are missing.
pub fn render(catalogue: &str, results: &Results) -> Result<String, String> {
    let mut lookup = Lookup {
        results,
        group: "",
        missing: BTreeMap::new(),
    };
    let (mut page, mut is_in_table) = (String::new(), false);
    for line in catalogue.lines() {
        let row = line.strip_prefix("= ");
        if row.is_some() && !is_in_table {
            page += TABLE_HEAD;
        }
        is_in_table = row.is_some();
        if let Some(group) = line.strip_prefix("@group ") {
            lookup.group = group;
            continue;
        }
        page += &match (row, line.strip_prefix("@method ")) {
            (Some(row), _) => lookup.row(row),
            (_, Some(text)) => lookup.method(text),
            _ if line == "@hardware" => hardware(catalogue, results),
            _ => lookup.fill(line),
        };
        page.push('\n');
    }
    if lookup.missing.is_empty() {
        Ok(page)
    } else {
        Err(refusal(&lookup.missing))
    }
}

/// Finds values, and notes for each group the keys that have none.
struct Lookup<'a> {
    results: &'a Results,
    group: &'a str,
    missing: BTreeMap<&'a str, Vec<String>>,
}

impl Lookup<'_> {
    fn value(&mut self, key: &str) -> f64 {
        self.results.figure(key).unwrap_or_else(|| {
            self.missing.entry(self.group).or_default().push(key.to_owned());
            f64::NAN
        })
    }

    fn row(&mut self, row: &str) -> String {
        let [key, unit, name] = row.splitn(3, ';').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("this row of the catalogue is not KEY; UNIT; NAME: {row}");
        };
        let value = self.value(key);
        let cell = format!("{} {unit}", rounded(value, 3));
        format!(
            "| {} | {} | {} |",
            self.fill(name),
            cell.trim_end(),
            bounds::verdict(key, value)
        )
    }

    fn method(&mut self, text: &str) -> String {
        let group = self.group;
        let noise = self.value(&format!("noise_{group}_percent"));
        format!("Method (group `{group}`, noise {noise:.0} %): {}", self.fill(text))
    }

    fn fill(&mut self, text: &str) -> String {
        let mut parts = text.split('{');
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (key, rest) = part.split_once('}').expect("the catalogue closes its braces");
            filled += &format!("{}{rest}", self.value(key));
        }
        filled
    }
}

/// One line if all groups ran on one host, and otherwise a line for each host.
fn hardware(catalogue: &str, results: &Results) -> String {
    let mut hosts = BTreeMap::<&str, Vec<&str>>::new();
    for group in catalogue.lines().filter_map(|line| line.strip_prefix("@group ")) {
        hosts
            .entry(results.hardware(group).unwrap_or("not recorded"))
            .or_default()
            .push(group);
    }
    let line = |(host, groups): (&&str, &Vec<&str>)| match hosts.len() {
        1 => format!("- Hardware: {host}."),
        _ => format!("- Hardware of `{}`: {host}.", groups.join("`, `")),
    };
    hosts.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn refusal(missing: &BTreeMap<&str, Vec<String>>) -> String {
    let lines = missing
        .iter()
        .map(|(group, keys)| format!("  {group}: {}\n", keys.join(", ")));
    let groups: Vec<&str> = missing.keys().copied().collect();
    format!(
        "the page is not written, because these figures are missing:\n{}Measure them with: QUORATE_BENCH={} make bench",
        lines.collect::<String>(),
        groups.join(",")
    )
}
