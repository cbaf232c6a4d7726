//! `quorate check`: shows the findings in a table, as JSON, or as a monitoring plugin's line.

mod plugin;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use clap::Args;
use quorate_manage::check::findings;
use quorate_manage::examine::{self, Job};
use quorate_manage::install::STATE;
use quorate_manage::survey;
use quorate_recorder::site::Site;
use quorate_store::{Finding, Verdict};

use super::machines::{self, Machine};
use super::{Exit, Failure};
use crate::output::{findings_table, print, print_json, wrong};
use crate::values::seconds;

const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// How to look.
#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// Timeout for reaching the store [default: 5]; with --plugin, the timeout for the whole check [default: none]
    #[arg(long = "timeout", short, value_name = "SECONDS", value_parser = seconds)]
    timeout: Option<Duration>,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
    /// Act as a Nagios, Icinga or Checkmk plugin: print one line, and exit with 0 (OK), 1 (WARNING), 2 (CRITICAL) or 3
    /// (UNKNOWN)
    #[arg(long, conflicts_with = "json")]
    pub(super) plugin: bool,
}

impl CheckArgs {
    fn findings(&self, site: &Site) -> Result<Vec<Finding>, Failure> {
        findings(site, &survey::now(site)?, self.timeout.unwrap_or(STORE_TIMEOUT))
    }
}

pub(super) fn check_all(arguments: &CheckArgs, machines: &[Machine]) -> Result<(), Failure> {
    if !arguments.json {
        return machines::each_headed(machines, |machine| check(arguments, &machine.site()?));
    }
    machines::each_as_json(machines, |machine, all| {
        let found = machine.site().and_then(|site| arguments.findings(&site));
        let shown = found
            .clone()
            .unwrap_or_else(|failure| vec![of_failure(&failure, Verdict::Wrong)]);
        all.extend(shown.iter().map(|it| serde_json::json!(it)));
        verdict(&found?)
    })
}

pub(super) fn check(arguments: &CheckArgs, site: &Site) -> Result<(), Failure> {
    let findings = match arguments.findings(site) {
        Err(failure) if arguments.json => return print_json(&[of_failure(&failure, Verdict::Wrong)]).and(Err(failure)),
        findings => findings?,
    };
    show(arguments, &findings)
}

/// On a host without a machine.
pub(super) fn check_host(arguments: &CheckArgs) -> Result<(), Failure> {
    eprintln!("this host has no machine; these checks say whether it can run one");
    show(arguments, &examine::examine(Job::Any, Path::new(STATE)))
}

fn show(arguments: &CheckArgs, findings: &[Finding]) -> Result<(), Failure> {
    if arguments.json {
        print_json(&findings)?;
    } else {
        print(findings_table(findings).as_bytes())?;
    }
    verdict(findings)
}

fn verdict(findings: &[Finding]) -> Result<(), Failure> {
    match wrong(findings) {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Config,
            format!("{count} of the checks failed"),
            "see the lines that begin with \"fix:\"",
        )),
    }
}

/// Judges the machines with the settings in `files` side by side. Returns the exit code.
pub(super) fn as_plugin(arguments: &CheckArgs, files: Vec<Result<PathBuf, Failure>>) -> u8 {
    let store_timeout = arguments
        .timeout
        .map_or(STORE_TIMEOUT, |all| STORE_TIMEOUT.min(all / 4));
    let judge = move |file: Result<PathBuf, Failure>| {
        let site = Site::load(&file?)?;
        let seen = survey::now(&site)?;
        // Without a quorum the other checks wait for longer than a plugin may.
        let findings = match seen.tolerance().is_some_and(|it| it.spare_hosts < 0) {
            true => Vec::new(),
            false => findings(&site, &seen, store_timeout)?,
        };
        Ok(plugin::Judged::of(&site.machine, findings, seen.tolerance()))
    };
    let unknown = |failure: Failure| plugin::Judged::of("", vec![of_failure(&failure, Verdict::Unknown)], None);
    let ((done, results), count, begun) = (mpsc::channel(), files.len(), std::time::Instant::now());
    for file in files {
        let done = done.clone();
        std::thread::spawn(move || done.send(judge(file).unwrap_or_else(unknown)).is_ok());
    }
    drop(done);
    let late = || {
        unknown(Failure::new(
            Exit::Temporary,
            "the check has not finished within its timeout",
            "",
        ))
    };
    let next = |_| match arguments.timeout {
        Some(all) => results
            .recv_timeout(all.saturating_sub(begun.elapsed()))
            .unwrap_or_else(|_| late()),
        None => results.recv().unwrap_or_else(|_| late()),
    };
    let (code, line) = plugin::line((0..count).map(next).collect());
    print(line.as_bytes()).map_or(plugin::UNKNOWN, |()| code)
}

/// The exit code for wrong `arguments`, if they ask for a plugin. Its reader sees only standard output.
pub(super) fn plugin_usage(arguments: &[OsString], error: &clap::Error) -> Option<u8> {
    arguments.iter().find(|it| *it == "--plugin")?;
    let why = error.render().to_string();
    let why = why.lines().next().unwrap_or_default().trim_start_matches("error: ");
    let finding = Finding::new("usage", why, Verdict::Unknown, "");
    let (code, line) = plugin::line(vec![plugin::Judged::of("", vec![finding], None)]);
    Some(print(line.as_bytes()).map_or(plugin::UNKNOWN, |()| code))
}

fn of_failure(failure: &Failure, verdict: Verdict) -> Finding {
    Finding::new("node", failure.what(), verdict, failure.fix())
}
