//! `quorate check`: shows the findings in a table, as JSON, or as a monitoring plugin's line.

mod plugin;

use std::path::Path;
use std::time::Duration;

use clap::Args;
use quorate_manage::check::findings;
use quorate_manage::examine::{self, Job};
use quorate_manage::install::STATE;
use quorate_manage::survey;
use quorate_recorder::site::Site;
use quorate_store::{Finding, Verdict};

use super::{Exit, Failure};
use crate::output::{findings_table, print, print_json, wrong};
use crate::values::seconds;

/// How to look.
#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// Timeout for reaching the database
    #[arg(long = "timeout", alias = "patience", value_name = "SECONDS", value_parser = seconds, default_value = "5")]
    time_limit: Duration,
    /// Print a JSON list
    #[arg(long)]
    json: bool,
    /// Print one line, and exit with 0 (OK), 1 (WARNING), 2 (CRITICAL) or 3 (UNKNOWN), for Nagios, Icinga or Checkmk
    #[arg(long, alias = "nagios", conflicts_with = "json")]
    pub(super) plugin: bool,
}

pub(super) fn check(arguments: &CheckArgs, site: &Site) -> Result<(), Failure> {
    let findings = match survey::now(site).and_then(|seen| findings(site, &seen, arguments.time_limit)) {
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
    match wrong(findings) {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::Config,
            format!("{count} of the checks failed"),
            "see the lines that begin with \"fix:\"",
        )),
    }
}

/// Returns the exit code.
pub(super) fn as_plugin(arguments: &CheckArgs, site: Result<Site, Failure>) -> u8 {
    let judged = site.and_then(|site| {
        let seen = survey::now(&site)?;
        // Without a quorum the other checks wait for longer than a plugin may.
        let findings = match seen.tolerance().is_some_and(|it| it.spare_hosts < 0) {
            true => Vec::new(),
            false => findings(&site, &seen, arguments.time_limit)?,
        };
        Ok(plugin::judge(&site.machine, findings, seen.tolerance()))
    });
    let (code, line) =
        judged.unwrap_or_else(|failure| plugin::judge("", vec![of_failure(&failure, Verdict::Unknown)], None));
    print(line.as_bytes()).map_or(3, |()| code)
}

fn of_failure(failure: &Failure, verdict: Verdict) -> Finding {
    Finding::new("node", failure.what(), verdict, failure.fix())
}
