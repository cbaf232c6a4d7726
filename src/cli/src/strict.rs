//! `quorate strict`: the guest with its registers and memory as rows of a database, beside the fast mode.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_guest::files::images::GuestFiles;
use quorate_guest::settings::{Cluster, Config};
use quorate_guest::strict;
use quorate_guest::strict::compare::{Checkpoint, CompareError, Comparison};

use super::{Exit, Failure};
use crate::output::print;
use crate::values::seconds;

/// Entries of a millisecond in which a guest that waits executes nothing, before the command gives up.
const IDLE_ENTRIES_MAX: u32 = 60_000;

/// What to run, and where the rows are.
#[derive(Debug, Args)]
pub(super) struct StrictArgs {
    /// The cluster.toml whose guest, network and store settings are used [default: the settings of this host's node]
    #[arg(long, value_name = "FILE")]
    cluster: Option<PathBuf>,
    /// The database that holds the guest's registers and memory, or `memory:` to use no database [default: the store in
    /// the settings]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// The minimum number of instructions to run in strict mode
    #[arg(long, value_name = "COUNT", default_value_t = 2_000)]
    instructions: u64,
    /// The number of instructions per log entry; the states of the two modes are compared after each entry
    #[arg(long, value_name = "COUNT", default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    entry: u64,
    /// The number of instructions to run in fast mode before the comparison starts
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    after: u64,
    /// Timeout for reaching the store
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// Runs both and compares.
pub(super) fn strict(arguments: &StrictArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    let cluster = match &arguments.cluster {
        Some(path) => Cluster::load(path)?,
        None => config()?.cluster,
    };
    if !cluster.guest.has_strict_mode() {
        return Err(Failure::new(
            Exit::Config,
            format!("guest.board: the board {} has no strict mode", cluster.guest.board),
            "use a guest with board = \"mps2-an385\"",
        ));
    }
    let files = GuestFiles::open(&cluster)?;
    let store = arguments.store.clone().unwrap_or_else(|| cluster.store.url());
    let hal = || strict::open(&store, &cluster.machine, arguments.time_limit);
    let mut comparison = Comparison::new(&cluster, &files, arguments.after, hal)?;
    let mut checkpoint = comparison.checkpoint()?;
    show(&checkpoint, arguments)?;
    let mut idle = 0;
    while checkpoint.equal && checkpoint.instructions < arguments.instructions {
        let before = checkpoint.instructions;
        checkpoint = comparison.step(arguments.entry)?;
        if checkpoint.instructions > before || !checkpoint.equal {
            show(&checkpoint, arguments)?;
            idle = 0;
        } else {
            idle += 1;
        }
        if idle > IDLE_ENTRIES_MAX {
            return Err(CompareError::Idle(checkpoint.instructions).into());
        }
    }
    if checkpoint.equal {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Divergence,
        format!(
            "strict mode and fast mode differ after entry {}: {} and {}",
            checkpoint.index, checkpoint.strict, checkpoint.fast
        ),
        "keep the firmware and the rows of strict_register and strict_memory, and report this bug",
    ))
}

/// One line a checkpoint.
fn show(checkpoint: &Checkpoint, arguments: &StrictArgs) -> Result<(), Failure> {
    let mut line = String::new();
    if arguments.json {
        line = serde_json::to_string(&Line::of(checkpoint)).expect("numbers and text can be written");
    } else {
        let Line {
            checkpoint,
            accesses_per_s,
            instructions_per_s,
        } = Line::of(checkpoint);
        let verdict = if checkpoint.equal { "equal" } else { "DIFFERENT" };
        let _ = write!(
            line,
            "entry {}: {} instructions, {} accesses, {accesses_per_s:.0} accesses/s, {instructions_per_s:.0} instructions/s, \
             digest {} {verdict}",
            checkpoint.index, checkpoint.instructions, checkpoint.accesses, checkpoint.strict,
        );
    }
    line.push('\n');
    print(line.as_bytes())
}

/// A checkpoint and its rates.
#[derive(serde::Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    checkpoint: &'a Checkpoint,
    accesses_per_s: f64,
    instructions_per_s: f64,
}

impl Line<'_> {
    fn of(checkpoint: &Checkpoint) -> Line<'_> {
        let rate = |count: u64| {
            if checkpoint.seconds > 0.0 {
                count as f64 / checkpoint.seconds
            } else {
                0.0
            }
        };
        Line {
            accesses_per_s: rate(checkpoint.accesses),
            instructions_per_s: rate(checkpoint.instructions),
            checkpoint,
        }
    }
}
