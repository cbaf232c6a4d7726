//! `make bench`: measures each group on this host, adds its figures to `target/bench.json`, and fails if a figure breaks its guard
//! (`bounds.rs`). Speed is measured with the default settings (`setups.rs`), in paired rounds, and the median counts.
//!
//! | variable | effect |
//! |---|---|
//! | `QUORATE_BENCH=echo,gaps` | runs only these of the [`GROUPS`]; the file keeps the figures of the others |
//! | `QUORATE_BENCH=page` | measures nothing; puts the file's groups into `published.json`, and writes the [pages](page::PAGES) and the README's figures from that |
//! | `QUORATE_BENCH_ONLY=redis,one_node` | runs only these loads and sides of a group `serving*`, once, and records nothing |
//! | `QUORATE_BASELINE=PATH` | names the build that `baseline`, `baseline_pc` and `baseline_image` compare with |
//! | `QUORATE_BENCH_RAN_S=600` | lets the guest run for ten minutes before a node has to come back (`rejoin_s`) |
//! | `QUORATE_BENCH_BUSY_S=3600` | lets `busy` watch for an hour |
//! | `QUORATE_BENCH_GB=3` | lets the guests of `kept`, `backups` and `sizes` write 3 GiB instead of 10, which need 40 GB of disk space |
#![allow(clippy::unwrap_used)] // in the helpers it shares with the tests

mod answers;
mod backups;
mod baseline;
mod bounds;
mod built_in;
mod busy;
mod bytes;
mod checkpoints;
mod cities;
mod clock;
mod crowd;
mod database;
mod default_installation;
mod echo;
mod encodings;
mod flood;
mod frames;
mod gaps;
mod gray;
mod hardware;
mod i386;
mod idle;
mod image;
mod installed;
mod keepalived;
mod latest;
mod measured;
mod naive;
mod native;
mod nic;
mod noise;
mod open_grants;
mod over_release;
mod page;
mod pc;
mod portable;
mod priorities;
mod processor;
mod qemu;
mod recorder;
mod release;
mod results;
mod screen;
mod services;
mod serving;
mod setups;
mod shell;
mod sizes;
mod small_host;
mod smp;
mod smp_latest;
mod snapshots;
mod spent;
mod steady;
mod strict;
#[path = "../../machine/tests/support/mod.rs"]
mod support;
mod switch;
mod throughput;
mod transfers;
mod turns;
mod upgrade;
mod wear;
mod worst;

use std::io::ErrorKind;
use std::process::ExitCode;

use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{CellAlignment, Table};
use harness::lab::StoreKind;

use crate::measured::{Figures, median};
use crate::results::Results;

const RESULTS: &str = "target/bench.json";
const PUBLISHED: &str = "tests/bench/published.json";
const README: &str = "README.md";

/// Measures and records.
type Group = fn(&mut Figures);

/// Those whose guests write 10 GiB are last.
const GROUPS: &[(&str, Group)] = &[
    ("default", default_installation::measure),
    ("default_failover", default_installation::measure_failover),
    ("default_serving", serving::measure_default),
    ("portable", portable::measure),
    ("serving", serving::measure),
    ("serving_single", serving::measure_single),
    ("serving_vcpus", serving::measure_vcpus),
    ("serving_held_out", serving::measure_held_out),
    ("serving_latest", serving::measure_beside_latest),
    ("requests", serving::requests::measure),
    ("latest", latest::measure),
    ("serving_forking", serving::measure_forking),
    ("i386", i386::measure),
    ("priorities", priorities::measure),
    ("small_host", small_host::measure),
    ("small_host_v3", small_host::measure_with_v3),
    ("gray", gray::measure),
    ("gray_silence", gray::measure_silences),
    ("gray_moves", gray::measure_moves),
    ("bytes", bytes::measure),
    ("lost_network", default_installation::measure_lost_network),
    ("probes", default_installation::measure_probes),
    ("crowd", crowd::measure),
    ("release", release::measure),
    ("steady", steady::measure),
    ("scatter", steady::measure_scatter),
    ("quiet", wear::measure_beside_release),
    ("open_grants", open_grants::measure),
    ("recorder", recorder::measure),
    ("wear", wear::measure),
    ("wear_key_value", wear::measure_key_value),
    ("naive", naive::measure),
    ("strict", strict::measure),
    ("clock", clock::measure),
    ("echo", echo::measure),
    ("frames", frames::measure),
    ("flood", flood::measure),
    ("baseline", baseline::measure),
    ("baseline_pc", baseline::measure_pc),
    ("baseline_image", image::measure),
    ("answers", answers::measure),
    ("gaps", gaps::measure),
    ("switch", switch::measure),
    ("installed", installed::measure),
    ("built_in", built_in::measure),
    ("stores", built_in::measure_beside_patroni),
    ("idle", idle::measure),
    ("processor", processor::measure),
    ("firmware", processor::measure_firmware),
    ("pc_versions", processor::measure_pc_versions),
    ("pc", pc::measure),
    ("native", native::measure),
    ("native_pc", native::measure_pc),
    ("encodings", encodings::measure),
    ("qemu_pc", native::measure_pc_beside_qemu),
    ("smp_pc", smp::measure_pc),
    ("smp", smp::measure),
    ("smp_latest", smp_latest::measure),
    ("worst", worst::measure),
    ("services", services::measure),
    ("throughput", throughput::measure),
    ("nic", nic::measure),
    ("one_node", transfers::measure_one_node),
    ("long_transfer", transfers::measure_long),
    ("cities", cities::measure),
    ("idle_linux", idle::measure_linux),
    ("idle_pc", idle::measure_pc),
    ("screen", screen::measure),
    ("checkpoints", checkpoints::measure),
    ("evict", checkpoints::measure_eviction),
    ("snapshots", snapshots::measure),
    ("database", database::measure),
    ("tls", database::measure_tls),
    ("upgrade", upgrade::measure),
    ("busy", busy::measure),
    ("steady_large", steady::measure_large),
    ("steady_disk", steady::measure_disk),
    ("kept", bytes::measure_kept),
    ("backups", backups::measure),
    ("sizes", sizes::measure),
];

fn main() -> ExitCode {
    let outcome = match std::env::var("QUORATE_BENCH").ok().as_deref() {
        Some("page") => write_page(),
        Some(small_host::LEVEL) => return ExitCode::from(machine::host_direct_level()),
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
    let wanted = wanted.map_or(names.clone(), |list| list.split(',').collect());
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

/// Key of a figure on a store: PostgreSQL has the plain name, SQLite a prefix.
pub fn key(store: StoreKind, name: &str) -> String {
    match store {
        StoreKind::Postgres => name.to_owned(),
        StoreKind::Sqlite => format!("sqlite_{name}"),
        StoreKind::Quorum => format!("quorum_{name}"),
        StoreKind::BuiltIn => format!("built_in_{name}"),
        StoreKind::Hosts => format!("hosts_{name}"),
    }
}
