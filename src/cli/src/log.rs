//! `quorate log`: straight to the database, with or without a running node.

use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use quorate_guest::copy::holders;
use quorate_guest::explain::{Typed, describe, explain};
use quorate_guest::settings::{Cluster, Config};
use quorate_manage::waiting::runtime;
use quorate_protocol::log::signing::PublicKeys;
use quorate_protocol::log::{AgreedTime, CodecError, Entry, Index, Log, LogError, Row};
use quorate_store::copies::Holders;
use quorate_store::{self as store, AnyLog, CheckReport, Finding, Missing};
use serde::Serialize;

use super::{Exit, Failure};
use crate::output::print;
use crate::values::seconds;

/// Rows read at once.
const PAGE: u32 = 256;
/// `log tail --follow` looks this often.
const FOLLOW_EVERY: Duration = Duration::from_millis(200);

/// Which log.
#[derive(Debug, Args)]
pub(super) struct StoreArgs {
    /// The URL of the store [default: the store in the settings]
    #[arg(long, value_name = "URL", requires = "machine")]
    store: Option<String>,
    /// The machine's name: with --store, its name in the store; otherwise the NAME in /etc/quorate/NAME
    #[arg(long, short, value_name = "NAME")]
    machine: Option<String>,
    /// Timeout for reaching the store
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
}

#[derive(Debug, Args)]
pub(super) struct TypedArgs {
    /// Also print the text that was typed at the serial console, which may contain passwords
    #[arg(long)]
    typed: bool,
}

impl TypedArgs {
    fn get(&self) -> Typed {
        if self.typed { Typed::Shown } else { Typed::Hidden }
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum LogCommand {
    /// Print the last entries of the replicated log
    Tail {
        #[command(flatten)]
        store: StoreArgs,
        /// The number of entries to print
        #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 10)]
        lines: u32,
        /// Keep printing new entries
        #[arg(long, short)]
        follow: bool,
        #[command(flatten)]
        typed: TypedArgs,
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,
    },
    /// Show the contents of one log entry
    Show {
        #[command(flatten)]
        store: StoreArgs,
        /// The entry's index, which is its position in the log
        index: u64,
        #[command(flatten)]
        typed: TypedArgs,
        /// Print the entry as JSON
        #[arg(long)]
        json: bool,
    },
    /// Verify the whole log (checksums, positions, terms, chain hashes, signatures) and its checkpoints
    Verify {
        #[command(flatten)]
        store: StoreArgs,
        /// Print the report as JSON
        #[arg(long)]
        json: bool,
    },
}

/// A log to be opened.
pub(super) struct Target {
    pub(super) url: String,
    pub(super) machine: String,
    /// Names of its nodes, where the settings are known.
    nodes: Vec<String>,
    /// Their public keys, where they are known.
    keys: Option<PublicKeys>,
    pub(super) holders: Option<Holders>,
    pub(super) time_limit: Duration,
}

impl StoreArgs {
    /// Whether a database was named.
    pub(super) fn is_named(&self) -> bool {
        self.store.is_some()
    }

    fn target(&self, config: impl FnOnce() -> Result<Config, Failure>) -> Result<Target, Failure> {
        if self.is_named() {
            return self.target_of(None);
        }
        let config = config()?;
        Ok(Target {
            url: quorate_manage::survey::readable_url(&config)?,
            holders: holders(&config),
            ..self.target_of(Some(&config.cluster))?
        })
    }

    /// The log named, or else the cluster's.
    pub(super) fn target_of(&self, cluster: Option<&Cluster>) -> Result<Target, Failure> {
        let (url, machine, nodes) = match (&self.store, &self.machine, cluster) {
            (Some(url), Some(machine), _) => (url.clone(), machine.clone(), Vec::new()),
            (_, _, Some(cluster)) => {
                let nodes = cluster.nodes.iter().map(|node| node.name.clone());
                (cluster.store.url(), cluster.machine.clone(), nodes.collect())
            }
            _ => {
                return Err(Failure::new(
                    Exit::Usage,
                    "no database is named",
                    "use --store and --machine",
                ));
            }
        };
        Ok(Target {
            url,
            machine,
            nodes,
            // Without the right to read the cluster's key, everything else can still be checked.
            keys: cluster.and_then(|cluster| cluster.public_keys().ok()),
            holders: None,
            time_limit: self.time_limit,
        })
    }
}

impl Target {
    pub(super) async fn open(&self) -> Result<AnyLog, LogError> {
        let log = store::open(&self.url, &self.machine, self.time_limit, Missing::Refuse).await?;
        Ok(log.with_holders(self.holders.clone()))
    }
}

pub(super) fn log(command: &LogCommand, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    match command {
        LogCommand::Tail {
            store,
            lines,
            follow,
            typed,
            json,
        } => {
            let target = store.target(config)?;
            runtime()?.block_on(tail(&target, *lines, *follow, typed.get(), *json))
        }
        LogCommand::Show {
            store,
            index,
            typed,
            json,
        } => {
            let target = store.target(config)?;
            runtime()?.block_on(show(&target, Index(*index), typed.get(), *json))
        }
        LogCommand::Verify { store, json } => verify(&store.target(config)?, *json, None),
    }
}

async fn tail(target: &Target, lines: u32, follow: bool, typed: Typed, json: bool) -> Result<(), Failure> {
    let log = target.open().await?;
    let head = log.head().await?;
    let mut from = Index((head.index.0 + 1).saturating_sub(u64::from(lines)));
    // What a checkpoint stands for is gone, but for the first entry: begin behind the hole.
    if let [first, second] = &log.read_range(from, 2).await?[..]
        && second.index > first.index.next()
    {
        from = second.index;
    }
    // How long the first one's grant is follows from its predecessor.
    let predecessor = match from.0.checked_sub(1) {
        Some(index) => log.read_range(Index(index), 1).await?,
        None => Vec::new(),
    };
    let mut before = predecessor
        .first()
        .map(decode)
        .transpose()?
        .map(|entry| entry.grant.until);
    loop {
        // Without holes: what is printed is what nodes execute.
        let rows = log.tail(from, PAGE).await?;
        let quiet = rows.is_empty();
        for row in &rows {
            before = Some(print_row(row, before, &target.nodes, typed, json)?);
            from = row.index.next();
        }
        match (quiet, follow) {
            (true, false) => return Ok(()),
            (true, true) => tokio::time::sleep(FOLLOW_EVERY).await,
            (false, _) => {}
        }
    }
}

async fn show(target: &Target, index: Index, typed: Typed, json: bool) -> Result<(), Failure> {
    let log = target.open().await?;
    let first = Index(index.0.saturating_sub(1));
    let rows = log.read_range(first, 2).await?;
    let Some(row) = rows.iter().find(|row| row.index == index) else {
        let head = log.head().await?;
        let what = format!(
            "the log of {:?} has no entry {}: its last one is {}",
            target.machine, index.0, head.index.0
        );
        return Err(Failure::new(Exit::Data, what, "choose a smaller index"));
    };
    let before = rows.iter().find(|row| row.index < index).map(decode).transpose()?;
    let before = before.map(|entry| entry.grant.until);
    let explained = explain(&decode(row)?, before, row.entry.len(), &target.nodes, typed);
    let text = if json {
        serde_json::to_string(&explained).expect("an explanation has string keys and no custom code")
    } else {
        explained.to_string()
    };
    print(format!("{text}\n").as_bytes())
}

/// Prints an entry; returns the agreed time at its end.
fn print_row(
    row: &Row,
    before: Option<AgreedTime>,
    nodes: &[String],
    typed: Typed,
    json: bool,
) -> Result<AgreedTime, Failure> {
    let entry = decode(row)?;
    let described = describe(&entry, before, typed);
    let text = if json {
        serde_json::to_string(&described).expect("a description has string keys and no custom code")
    } else {
        described.with_names(nodes).to_string()
    };
    print(format!("{text}\n").as_bytes())?;
    Ok(entry.grant.until)
}

fn decode(row: &Row) -> Result<Entry, Failure> {
    Entry::decode(row).map_err(|error| {
        if error == CodecError::FirstFormat {
            return error.at(row.index).into();
        }
        let what = format!("entry {} is damaged: {error}", row.index.0);
        Failure::new(
            Exit::Data,
            what,
            "run `quorate log verify` to find the first damaged entry",
        )
    })
}

/// What `--json` prints.
#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    log: &'a CheckReport,
    #[serde(skip_serializing_if = "Option::is_none")]
    database: Option<&'a [Finding]>,
}

pub(super) fn verify(target: &Target, json: bool, database: Option<&[Finding]>) -> Result<(), Failure> {
    let progress = ProgressBar::new_spinner();
    let show = |report: &CheckReport| {
        progress.set_message(format!("{} entries are sound", report.entries));
        progress.tick();
    };
    let checked = async { store::check_log(&target.open().await?, target.keys.as_ref(), show).await };
    let report = runtime()?.block_on(checked);
    progress.finish_and_clear();
    let report = report?;
    let text = if json {
        let report = Report { log: &report, database };
        serde_json::to_string(&report).expect("a report has string keys and no custom code")
    } else {
        summary(&report)
    };
    print(format!("{text}\n").as_bytes())?;
    match &report.damage {
        None => Ok(()),
        Some(damage) => {
            let what = format!(
                "the log of {:?} is damaged at entry {}: {}",
                target.machine, damage.index.0, damage.what
            );
            Err(Failure::new(
                Exit::Data,
                what,
                "restore the machine from a node's local copy: stop all nodes, then run `quorate db recover --replace`",
            ))
        }
    }
}

fn summary(report: &CheckReport) -> String {
    let trimmed = match report.trimmed {
        Some(first) => format!("entries between 0 and {} were removed; ", first.0),
        None => String::new(),
    };
    let unchecked = match report.unchecked {
        0 => String::new(),
        count => {
            format!("; the signatures of {count} entries were not checked: run it with the machine's settings, as root")
        }
    };
    format!(
        "{} entries of {} terms with {} inputs, {} bytes; {trimmed}the last is {} of term {}, chain {}; {} complete checkpoints{unchecked}",
        report.entries,
        report.terms,
        report.inputs,
        report.bytes,
        report.last.0,
        report.term.0,
        hex::encode(report.chain.0),
        report.checkpoints
    )
}
