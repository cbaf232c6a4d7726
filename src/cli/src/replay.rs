//! `quorate replay`: rebuild a moment from the database and look at it.

mod output;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, builder::ValueParser};
use indicatif::{ProgressBar, ProgressStyle};
use quorate_guest::explain::rfc3339;
use quorate_guest::files::images::GuestFiles;
use quorate_guest::replay::fork::{Fork, Plan, create};
use quorate_guest::replay::gdb::{Copy, Server};
use quorate_guest::replay::history::{Capture, Console, History};
use quorate_guest::replay::{Moment, Rebuilt, Source, Wanted, begin};
use quorate_guest::settings::Config;
use quorate_manage::export::resolve;
use quorate_protocol::log::Index;

use super::{Exit, Failure};
use crate::output::print;
use crate::values::seconds;
use output::{NewFile, Range};

/// Most nodes' names appear in file names, SQL and metrics.
const NAME_BYTES_MAX: usize = 32;

/// Which moment, and what to do with it.
#[derive(Debug, Args)]
pub(super) struct ReplayArgs {
    /// The point to replay to: the index of a log entry, a time on the guest's clock such as 2026-11-28T07:00:00Z, or a
    /// time before the end of the log such as -10s [default: the end of the log]
    #[arg(long, value_name = "INDEX|TIME", allow_hyphen_values = true)]
    to: Option<Moment>,
    /// Print the vCPU registers; this is the default if no other output is requested
    #[arg(long)]
    registers: bool,
    /// Dump guest memory at this physical address, as text, or as raw bytes with --out
    #[arg(long, value_name = "ADDRESS:LENGTH", conflicts_with = "disk")]
    memory: Option<Range>,
    /// Write an image of the disk with this number (counted from 0) to the file given with --out
    #[arg(long, value_name = "NUMBER", requires = "out")]
    disk: Option<usize>,
    /// The file to create for --memory or --disk
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Print the guest's console output up to the point given with --to
    #[arg(long)]
    console: bool,
    /// Prefix each line of the console output with the guest's time
    #[arg(long, requires = "console")]
    times: bool,
    /// Write all network frames up to the point given with --to to a new pcapng file
    #[arg(long, value_name = "FILE")]
    capture: Option<PathBuf>,
    /// Wait for gdb to connect to this port on the loopback address, so that you can debug the guest; 0 picks a free
    /// port
    #[arg(long, value_name = "PORT", conflicts_with_all = ["json", "fork"])]
    gdb: Option<u16>,
    /// Create a fork with this name: a new machine, isolated from the network, that continues from the replayed state
    #[arg(long, value_name = "NAME", value_parser = ValueParser::new(name), conflicts_with = "json")]
    fork: Option<String>,
    /// The store for the fork [default: an SQLite file in the fork's directory]
    #[arg(long, value_name = "URL", requires = "fork")]
    store: Option<String>,
    /// The directory to create for the fork; it must not exist yet [default: the fork's name]
    #[arg(long, value_name = "FOLDER", requires = "fork")]
    into: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Timeout for reaching the store
    #[arg(long = "timeout", value_name = "SECONDS", value_parser = seconds, default_value = "10")]
    time_limit: Duration,
}

/// Rebuilds the moment, and does with it what was asked for.
pub(super) fn replay(arguments: &ReplayArgs, config: impl FnOnce() -> Result<Config, Failure>) -> Result<(), Failure> {
    if arguments.out.is_some() && arguments.memory.is_none() && arguments.disk.is_none() {
        let fix = "add --memory ADDRESS:LENGTH or --disk NUMBER";
        return Err(Failure::new(Exit::Usage, "--out needs something to write", fix));
    }
    let config = config()?;
    let cluster = &config.cluster;
    let disks = cluster.guest.disk_count();
    if let Some(number) = arguments.disk.filter(|number| *number >= disks) {
        let what = format!("--disk: the guest has no disk {number}; it has {disks} in total");
        return Err(Failure::new(Exit::Usage, what, "disks are numbered from 0"));
    }
    let files = GuestFiles::of_host(&config)?;
    let mut source = Source::of(
        &config,
        &quorate_manage::survey::readable_url(&config)?,
        arguments.time_limit,
    )?;
    let index = resolve(arguments.to, &source)?;
    let wanted = match arguments.console || arguments.capture.is_some() {
        true => Wanted::History,
        false => Wanted::State,
    };
    let mut rebuilt = begin(&source, cluster, &files, index, wanted)?;
    if let Some(range) = arguments.memory {
        range.check(rebuilt.guest().machine())?;
    }
    let out = arguments.out.as_deref().map(NewFile::create).transpose()?;
    let capture = arguments.capture.as_deref().map(NewFile::create).transpose()?;
    let mut history = History {
        console: arguments.console.then(Console::default),
        capture: None,
    };
    if let Some(file) = &capture {
        history.capture = Some(Capture::new(file.writer()?, cluster)?);
    }
    advance(&mut rebuilt, &mut source, index, &mut history)?;
    show(arguments, &config, &rebuilt, history, out, capture)?;
    if let Some(name) = &arguments.fork {
        let folder = arguments.into.clone().unwrap_or_else(|| name.into());
        let store = arguments.store.clone();
        let plan = Plan {
            store: store.unwrap_or_else(|| format!("sqlite:{}", folder.join("log.db").display())),
            name: name.clone(),
            folder,
            patience: arguments.time_limit,
        };
        let forked = create(&mut rebuilt, cluster, &plan)?;
        print(how_to_run(&plan, &forked, &config, rebuilt.index()).as_bytes())?;
    }
    match arguments.gdb {
        Some(port) => debug(port, Copy::new(source, cluster, &files, rebuilt)),
        None => Ok(()),
    }
}

/// Runs the entries up to `index`, and shows the progress.
fn advance(rebuilt: &mut Rebuilt, source: &mut Source, index: Index, history: &mut History) -> Result<(), Failure> {
    let start = rebuilt.index().0;
    let bar = progress(index.0 - start);
    let done = rebuilt.advance(source, index, history, |at| bar.set_position(at.0 - start));
    bar.finish_and_clear();
    Ok(done?)
}

/// Prints and writes what was asked for.
fn show(
    arguments: &ReplayArgs,
    config: &Config,
    rebuilt: &Rebuilt,
    history: History,
    out: Option<NewFile>,
    capture: Option<NewFile>,
) -> Result<(), Failure> {
    let machine = rebuilt.guest().machine();
    let (mut text, mut json) = (Vec::new(), output::summary(&config.cluster.machine, rebuilt));
    let others = [
        arguments.memory.is_some(),
        arguments.disk.is_some(),
        arguments.console,
        arguments.capture.is_some(),
        arguments.gdb.is_some(),
        arguments.fork.is_some(),
    ];
    if arguments.registers || !others.contains(&true) {
        text.extend(output::registers(&config.cluster.machine, rebuilt, &mut json).bytes());
    }
    if let Some(range) = arguments.memory {
        text.extend(output::memory(range, machine, out.as_ref(), &mut json)?.bytes());
    }
    if let Some(number) = arguments.disk {
        let file = out.as_ref().expect("clap requires --out with --disk");
        text.extend(output::disk(number, machine, file, &mut json)?.bytes());
    }
    if let Some(console) = &history.console {
        text.extend(output::console(console, arguments.times, &mut json));
    }
    if let (Some(capture), Some(file)) = (history.capture, &capture) {
        text.extend(output::captured(capture, file, &mut json)?.bytes());
    }
    [out, capture].into_iter().flatten().for_each(NewFile::keep);
    if arguments.json {
        text = format!("{json}\n").into_bytes();
    }
    print(&text)
}

fn debug(port: u16, copy: Copy<'_>) -> Result<(), Failure> {
    let server = Server::bind(port)?;
    let port = server.port()?;
    print(format!("waiting for gdb: gdb-multiarch -ex 'target remote 127.0.0.1:{port}'\n").as_bytes())?;
    server.serve(copy)?;
    Ok(())
}

fn how_to_run(plan: &Plan, forked: &Fork, original: &Config, at: Index) -> String {
    let taps = forked.config.taps.iter().map(|tap| {
        let tap = &tap.name;
        format!("ip tuntap add {tap} mode tap user \"$USER\" && ip link set {tap} up\n  ")
    });
    format!(
        "{name} continues from entry {at} of {original}, {time}.\n\
         Its settings, key and saved machine are in {folder}, its log is in {store}. To start it:\n  \
         {taps}quorate run --config {config}\n  \
         quorate console --config {config}\n",
        name = plan.name,
        taps = taps.collect::<String>(),
        config = forked.config_file.display(),
        at = at.0,
        original = original.cluster.machine,
        time = rfc3339(forked.genesis.grant.until),
        folder = plan.folder.display(),
        store = forked.config.cluster.store,
    )
}

fn progress(entries: u64) -> ProgressBar {
    let template = "{wide_bar} {percent} % of {len} entries, {per_sec}, {eta} left";
    let style = ProgressStyle::with_template(template).expect("the template is constant and right");
    ProgressBar::new(entries).with_style(style)
}

/// A machine's name.
fn name(text: &str) -> Result<String, String> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    match (1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(allowed) {
        true => Ok(text.to_owned()),
        false => Err(format!("use 1 to {NAME_BYTES_MAX} of a-z, 0-9 and -")),
    }
}
