//! Makes the pages of figures from the results: the users' from `summary.txt`, the developers' from `catalogue.txt`, and the README's
//! table from `headline.txt`.
//!
//! Each of them is Markdown with these additions:
//!
//! | in the catalogue | on the page |
//! |---|---|
//! | a line `@group NAME` | nothing; the figures below it come from this group |
//! | a line `@on STORE; BOARD` | nothing; the rows below it, up to the next group, were measured with these |
//! | a line `= KEY; UNIT; NAME` | a row with the figure's name, store, board, value, goal and guard |
//! | a line `@method TEXT` | a paragraph with the text, the group's name and its noise |
//! | a line `@hardware` | the versions and the hosts with which the groups ran |
//! | `{KEY}` in a text or a name | the value of this key, such as a number of rounds |
//! | `{KEY_lowest}` and `{KEY_highest}` in the summary | the extremes of the rounds whose median is `KEY` |
//!
//! The catalogue has a link in the place of a figure that the summary shows.

use std::collections::BTreeMap;

use crate::bounds;
use crate::results::{Results, rounded};

/// The figures that are published: their names, their methods, and what explains them.
pub const CATALOGUE: &str = include_str!("catalogue.txt");
/// The figures by which a user decides.
pub const SUMMARY: &str = include_str!("summary.txt");
/// Each page, and what it is made from.
pub const PAGES: [(&str, &str); 2] = [
    ("docs/reference/figures.md", SUMMARY),
    ("docs/internals/benchmarks.md", CATALOGUE),
];
const IN_SUMMARY: &str = "[see Figures](../reference/figures.md)";
const HEADLINE: &str = include_str!("headline.txt");
/// The README's figures stand between these lines.
const HEADLINE_MARKS: [&str; 2] = [
    "<!-- `QUORATE_BENCH=page make bench` writes these figures. Edit tests/bench/headline.txt. -->\n",
    "<!-- end of the figures -->\n",
];
const TABLE_HEAD: &str = "| figure | store | board | value | goal | guard |\n|---|---|---|--:|---|---|\n";

/// The page, or a message that names the groups whose figures are missing.
pub fn render(catalogue: &str, results: &Results) -> Result<String, String> {
    let mut lookup = Lookup {
        results,
        links_to_summary: catalogue == CATALOGUE,
        group: "",
        on: None,
        missing: BTreeMap::new(),
    };
    let (mut page, mut is_in_table) = (String::new(), false);
    for line in catalogue.lines() {
        if let Some(on) = line.strip_prefix("@on ") {
            lookup.on = on.split_once("; ");
            continue;
        }
        let row = line.strip_prefix("= ");
        if row.is_some() && !is_in_table {
            page += TABLE_HEAD;
        }
        is_in_table = row.is_some();
        if let Some(group) = line.strip_prefix("@group ") {
            (lookup.group, lookup.on) = (group, None);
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

/// `readme` with the figures of `results`, all of which the page has, too.
pub fn with_headline(readme: &str, results: &Results) -> Result<String, String> {
    let [begin, end] = HEADLINE_MARKS;
    let parts = readme.split_once(begin).zip(readme.split_once(end));
    let ((before, _), (_, after)) =
        parts.ok_or_else(|| format!("README.md lacks one of these lines:\n{begin}{end}"))?;
    Ok([before, begin, &render(HEADLINE, results)?, end, after].concat())
}

/// Whether the summary has the value of `key`.
pub fn is_in_summary(key: &str) -> bool {
    SUMMARY.contains(&format!("{{{key}}}"))
}

/// The groups that the catalogue names.
pub fn groups(catalogue: &str) -> impl Iterator<Item = &str> {
    catalogue.lines().filter_map(|line| line.strip_prefix("@group "))
}

/// Finds values, and notes for each group the keys that have none.
struct Lookup<'a> {
    results: &'a Results,
    links_to_summary: bool,
    group: &'a str,
    /// The store and the board.
    on: Option<(&'a str, &'a str)>,
    missing: BTreeMap<&'a str, Vec<String>>,
}

impl Lookup<'_> {
    fn value(&mut self, key: &str) -> f64 {
        self.results.figure(key).unwrap_or_else(|| {
            let missing = self.missing.entry(self.group).or_default();
            if !missing.iter().any(|it| it == key) {
                missing.push(key.to_owned());
            }
            f64::NAN
        })
    }

    /// The value with its unit, or a link to the page that has it.
    fn shown(&mut self, key: &str, unit: &str) -> String {
        let value = self.value(key);
        if self.links_to_summary && is_in_summary(key) && !key.starts_with("rounds_") {
            return IN_SUMMARY.to_owned();
        }
        format!("{} {unit}", rounded(value, 3)).trim_end().to_owned()
    }

    fn row(&mut self, row: &str) -> String {
        let [key, unit, name] = row.splitn(3, ';').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("this row of the catalogue is not KEY; UNIT; NAME: {row}");
        };
        let value = self.value(key);
        let cell = self.shown(key, unit);
        let (store, board) = self
            .on
            .unwrap_or_else(|| panic!("no line `@on STORE; BOARD` comes before {key}"));
        let ([goal, guard], name) = (bounds::verdicts(key, value), self.fill(name));
        format!("| {name} | {store} | {board} | {cell} | {goal} | {guard} |")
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
            filled += &(self.shown(key, "") + rest);
        }
        filled
    }
}

/// One line if all groups ran on one host, and otherwise a line for each host.
fn hardware(catalogue: &str, results: &Results) -> String {
    let mut hosts = BTreeMap::<&str, Vec<&str>>::new();
    for group in groups(catalogue) {
        hosts
            .entry(results.hardware(group).unwrap_or("not recorded"))
            .or_default()
            .push(group);
    }
    let line = |(host, groups): (&&str, &Vec<&str>)| match hosts.len() {
        1 => format!("- All figures were measured with {host}."),
        _ => format!("- `{}`: measured with {host}.", groups.join("`, `")),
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
