//! `make bench`: measures each group on this host, adds its figures to `target/bench.json`, and fails if a figure breaks its guard
//! (`bounds.rs`). Speed is measured with the default settings (`setups.rs`), in paired rounds, and the median counts.
//!
//! | variable | effect |
//! |---|---|
//! | `QUORATE_BENCH=default,wear` | runs only these of the [`GROUPS`]; the file keeps the figures of the others |
//! | `QUORATE_BENCH=page` | measures nothing; puts the file's groups into `published.json`, and writes the [pages](page::PAGES) and the README's figures from that |
#![allow(clippy::unwrap_used)] // in the helpers it shares with the tests
#![allow(unreachable_pub)] // a test program has no interface

mod bounds;
mod default_installation;
mod flood;
mod hardware;
mod latest;
mod measured;
mod native;
mod noise;
mod over_release;
mod page;
mod qemu;
mod results;
mod services;
mod serving;
mod setups;
mod shell;
mod smp;
mod spent;
mod transfers;
mod turns;
mod upgrade;
mod wear;

use std::io::ErrorKind;
use std::process::ExitCode;

use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{CellAlignment, Table};

use crate::measured::{Figures, median};
use crate::results::Results;

const RESULTS: &str = "target/bench.json";
const PUBLISHED: &str = "tests/bench/published.json";
const README: &str = "README.md";

/// Measures and records.
type Group = fn(&mut Figures);

/// Together they must take less than an hour on two cores.
const GROUPS: &[(&str, Group)] = &[
    ("default", default_installation::measure),
    ("default_failover", default_installation::measure_failover),
    ("default_serving", serving::measure),
    ("native_pc", native::measure),
    ("wear", wear::measure),
    ("latest", latest::measure),
    ("smp_pc", smp::measure),
    ("upgrade", upgrade::measure),
    ("flood", flood::measure),
];

fn main() -> ExitCode {
    let outcome = match std::env::var("QUORATE_BENCH").ok().as_deref() {
        Some("page") => write_page(),
        wanted => measure(wanted),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

/// Runs all groups that are wanted, even after one has failed.
fn measure(wanted: Option<&str>) -> Result<(), String> {
    let names: Vec<&str> = GROUPS.iter().map(|(name, _)| *name).collect();
    let wanted: Vec<&str> = match wanted {
        Some(list) => list.split(',').collect(),
        None => names.clone(),
    };
    if let Some(unknown) = wanted.iter().find(|name| !names.contains(name)) {
        return Err(format!(
            "there is no group {unknown:?}; the groups are {}",
            names.join(", ")
        ));
    }
    load(RESULTS)?; // a damaged file must not cost a measurement
    let hardware = format!("quorate {} on {}", env!("CARGO_PKG_VERSION"), hardware::describe());
    let (mut all, mut faults) = (Vec::new(), Vec::new());
    for (name, measure) in GROUPS.iter().filter(|(name, _)| wanted.contains(name)) {
        println!("{name}");
        let (mut figures, noise, start) = (Figures::default(), noise::Noise::start(), std::time::Instant::now());
        if std::thread::scope(|scope| scope.spawn(|| measure(&mut figures)).join()).is_err() {
            faults.push(format!("the group {name} failed, and {RESULTS} has nothing new of it"));
        } else if !figures.all().is_empty() {
            figures.add(&format!("noise_{name}_percent"), noise.percent());
            figures.add(&format!("duration_{name}_s"), start.elapsed().as_secs_f64());
            let mut results = load(RESULTS)?;
            results.replace_group(name, &hardware, figures.all());
            write(RESULTS, &results.to_json())?;
            all.extend_from_slice(figures.all());
        }
    }
    println!("{}\nThe figures are in {RESULTS}.", table(&all));
    bounds::missed_goals(&all).iter().for_each(|line| println!("{line}"));
    faults.extend(bounds::broken_guards(&all));
    if faults.is_empty() {
        Ok(())
    } else {
        Err(faults.join("\n"))
    }
}

/// Groups that this host has not measured keep their published figures, and the version and hardware that gave them.
fn write_page() -> Result<(), String> {
    let mut published = Results::default();
    for name in [PUBLISHED, RESULTS] {
        let groups = page::PAGES.into_iter().flat_map(|(_, source)| page::groups(source));
        published.take_groups(&load(name)?, groups);
    }
    let readme = std::fs::read_to_string(harness::source(README));
    let readme = readme.map_err(|error| format!("{README} cannot be read: {error}"))?;
    let mut files = Vec::new();
    for (name, source) in page::PAGES {
        files.push((name, page::render(source, &published)?));
    }
    files.push((README, page::with_headline(&readme, &published)?));
    files.push((PUBLISHED, published.to_json()));
    for (name, text) in files {
        write(name, &text)?;
        println!("The figures are in {name}.");
    }
    Ok(())
}

fn load(name: &str) -> Result<Results, String> {
    match std::fs::read_to_string(harness::source(name)) {
        Ok(text) => Results::parse(&text).map_err(|error| format!("{name} is damaged: {error}")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Results::default()),
        Err(error) => Err(format!("{name} cannot be read: {error}")),
    }
}

/// Replaces a file of the source tree at once, so that an interrupted run leaves a whole one.
fn write(name: &str, text: &str) -> Result<(), String> {
    let path = harness::source(name);
    let new = path.with_extension("new");
    std::fs::create_dir_all(path.parent().expect("it is in a directory"))
        .and_then(|()| std::fs::write(&new, text))
        .and_then(|()| std::fs::rename(&new, &path))
        .map_err(|error| format!("{name} cannot be written: {error}"))
}

fn table(figures: &[(String, f64)]) -> Table {
    let mut table = Table::new();
    table
        .load_style(UTF8_FULL_CONDENSED)
        .set_header(["figure", "measured", "goal", "guard"]);
    for (key, value) in figures {
        let [goal, guard] = bounds::verdicts(key, *value);
        table.add_row([key, &results::rounded(*value, 4).to_string(), &goal, &guard]);
    }
    if let Some(measured) = table.column_mut(1) {
        measured.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// Measures on a thread of its own: each cluster enters namespaces, which a thread cannot leave again.
pub fn apart<T: Send>(measure: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(measure).join().expect("a measurement failed"))
}
