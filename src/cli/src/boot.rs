//! `quorate boot`: boot the guest once, by itself, and save it.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use quorate_guest::files::solo::{STEP_NS, Solo};
use quorate_guest::settings::Cluster;
use quorate_host::clock;
use quorate_host::durable::UNFINISHED;
use quorate_manage::verdict::{Past, judge};
use quorate_protocol::log::AgreedTime;
use quorate_protocol::replica::Activity;
use tempfile::{Builder, NamedTempFile};

use super::{Exit, Failure};

/// Serial output in which the text is looked for: the end of it.
const SEEN_BYTES_MAX: usize = 64 << 10;

/// What to boot, and until when.
#[derive(Debug, Args)]
pub(super) struct BootArgs {
    /// The cluster.toml whose guest and network settings are used
    #[arg(long, value_name = "FILE")]
    cluster: PathBuf,
    /// Save the guest once this text has appeared on its serial console
    #[arg(long, value_name = "TEXT")]
    until: String,
    /// Give up if the text has not appeared after this many seconds of guest time
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    limit_s: u64,
    /// How many seconds of guest time to keep running after the text has appeared, so that the guest becomes idle
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    rest_s: u64,
    /// Do not print the output of the serial console
    #[arg(long)]
    quiet: bool,
    /// The file to create for the saved machine
    file: PathBuf,
}

/// Boots and saves.
pub(super) fn boot(arguments: &BootArgs) -> Result<(), Failure> {
    let mut cluster = Cluster::load(&arguments.cluster)?;
    cluster.guest.saved = None; // it may name the file that is about to be made
    let files = judge(&cluster, Past::None)?;
    let mut solo = Solo::new(&cluster, &files, AgreedTime(clock::wall_ns()))?;
    let unwritable = |error: io::Error| {
        let what = format!("{}: {error}", arguments.file.display());
        Failure::io(&error, what, "name a new file in a writable directory")
    };
    let mut file = beside(&arguments.file).map_err(unwritable)?;
    let executed = run(&mut solo, arguments)?;
    let state = solo.guest().save_machine();
    let written = file.write_all(&state.0).and_then(|()| file.as_file().sync_all());
    written
        .and_then(|()| Ok(file.persist_noclobber(&arguments.file)?))
        .map_err(unwritable)?;
    let digest = hex::encode(solo.guest().machine_digest());
    crate::output::print(
        format!(
            "{}: {} bytes, saved after {executed} instructions, digest {digest}\n",
            arguments.file.display(),
            state.0.len()
        )
        .as_bytes(),
    )
}

/// A file that becomes the new file at `path` when it is whole, so that an interrupted command can be repeated.
fn beside(path: &Path) -> io::Result<NamedTempFile> {
    if path.symlink_metadata().is_ok() {
        return Err(nix::errno::Errno::EEXIST.into());
    }
    Builder::new().prefix(UNFINISHED).tempfile_in(path.with_file_name("."))
}

/// Runs until the text was shown and the guest rests; returns the instructions executed.
fn run(solo: &mut Solo, arguments: &BootArgs) -> Result<u64, Failure> {
    let (mut seen, mut executed) = (Vec::new(), 0);
    let step = |solo: &mut Solo, seen: &mut Vec<u8>, executed: &mut u64| {
        let outcome = solo.step(b"");
        *executed += outcome.executed;
        for output in outcome.serial.iter().filter(|output| output.port == 0) {
            if !arguments.quiet {
                let mut console = io::stderr().lock();
                drop(console.write_all(&output.bytes)); // nobody looks: the boot goes on all the same
            }
            seen.extend_from_slice(&output.bytes);
        }
        outcome.activity
    };
    let bar = progress(arguments);
    let steps = |seconds: u64| seconds.saturating_mul(1_000_000_000) / STEP_NS;
    for _ in 0..steps(arguments.limit_s) {
        let activity = step(solo, &mut seen, &mut executed);
        bar.set_message(format!("{} million instructions", executed / 1_000_000));
        if contains(&seen, arguments.until.as_bytes()) {
            for _ in 0..steps(arguments.rest_s) {
                step(solo, &mut seen, &mut executed);
            }
            bar.finish_and_clear();
            return Ok(executed);
        }
        let excess = seen.len().saturating_sub(SEEN_BYTES_MAX);
        seen.drain(..excess);
        if activity == Activity::Stopped {
            let failed = solo
                .guest()
                .stopped()
                .map(|stopped| format!("the machine failed at {stopped},"));
            let why = failed.unwrap_or_else(|| "the guest stopped".to_owned());
            return Err(gave_up(arguments, &why));
        }
    }
    Err(gave_up(
        arguments,
        &format!("{} s of guest time passed", arguments.limit_s),
    ))
}

fn gave_up(arguments: &BootArgs, why: &str) -> Failure {
    let what = format!("{why} and the console has not shown {:?}", arguments.until);
    Failure::new(
        Exit::Temporary,
        what,
        "check the console output above, or allow more time with --limit-s",
    )
}

fn progress(arguments: &BootArgs) -> ProgressBar {
    if !arguments.quiet {
        return ProgressBar::hidden(); // the console is there to look at
    }
    let style = ProgressStyle::with_template("{spinner} booting: {msg}").expect("the template is constant and right");
    ProgressBar::new_spinner().with_style(style)
}

fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    needle.is_empty() || haystack.windows(needle.len()).any(|window| window == needle)
}
