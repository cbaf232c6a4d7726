//! The one rule about old programs: nodes and members that run one are neither upgraded nor changed, and no machine goes back to one.
//!
//! Only the programs that run count. The log of a machine that was stopped may name any release.

use quorate_guest::settings::Cluster;
use quorate_host::build::{self, OLDEST_LIVE};
use quorate_node::admin::Status;
use quorate_protocol::log::Version;
use quorate_store::etcd::reports;

use crate::waiting::runtime;
use crate::{Exit, Failure};

/// Refuses a rollback that goes too far.
pub(crate) fn check_target(version: &Version) -> Result<(), Failure> {
    if !build::is_too_old(version.as_str()) {
        return Ok(());
    }
    let what = format!("version {version} is too old: a machine can go back to {OLDEST_LIVE} at most");
    let fix =
        format!("choose version {OLDEST_LIVE} or a later one, or restore a backup that version {version} has made");
    Err(Failure::unchanged(Exit::Data, what, fix))
}

/// Refuses a node whose program could not read what this one writes.
pub(crate) fn check_node(status: &Status) -> Result<(), Failure> {
    let Status { node, version, .. } = status;
    if !build::is_too_old(version) {
        return Ok(());
    }
    let old = version.split_once('+').map_or(version.as_str(), |(version, _)| version);
    let what =
        format!("node {node} runs version {old}, and this program needs nodes of version {OLDEST_LIVE} or later");
    let fix = format!(
        "first upgrade the machine with the program of version {OLDEST_LIVE}; or stop all nodes, remove /usr/lib/quorate/{old} on \
         each host, and start the nodes"
    );
    Err(Failure::unchanged(Exit::Config, what, fix))
}

/// Refuses members of the built-in store of `cluster` that are too old. One that does not answer may be on a host that is down, and
/// starts with the installed program.
pub(crate) fn check_members(cluster: &Cluster) -> Result<(), Failure> {
    let [outdated, _silent] = runtime()?.block_on(reports::outdated(&cluster.store.url(), &cluster.machine))?;
    refuse_members(&cluster.machine, &outdated)
}

fn refuse_members(machine: &str, outdated: &[String]) -> Result<(), Failure> {
    if outdated.is_empty() {
        return Ok(());
    }
    let what = format!(
        "the store's members on {} are older than version {OLDEST_LIVE}",
        outdated.join(", ")
    );
    let fix = format!(
        "run `quorate wait && systemctl restart quorate-store@{machine}` on one of these hosts after the other"
    );
    Err(Failure::unchanged(Exit::Temporary, what, fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_members_are_named_with_the_command_that_restarts_them() {
        assert!(refuse_members("door", &[]).is_ok());
        let refusal = refuse_members("door", &["a".to_owned(), "w".to_owned()]).unwrap_err();
        assert!(
            refusal.what().ends_with("on a, w are older than version 0.5.0"),
            "{}",
            refusal.what()
        );
        assert!(refusal.fix().contains("systemctl restart quorate-store@door"));
        assert_eq!(refusal.exit, Exit::Temporary);
    }
}
