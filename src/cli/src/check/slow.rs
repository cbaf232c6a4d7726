//! Why a cluster falls behind, and whether it wears its disks out.

use quorate_node::admin::{NodeState, Status, word};
use quorate_node::load::{HostCondition, HostWrites, Part, Slow};
use quorate_store::{Finding, Verdict};

/// A line for all that is slow, unless the cluster keeps up nevertheless.
pub(super) fn findings(status: &Status, hosts: &[HostCondition]) -> Vec<Finding> {
    let finding = |node: &str, slow: &Slow| {
        let about = format!("{} on {node}", word(&slow.part));
        Finding::new(
            &about,
            format!("is slow: {}", slow.found),
            Verdict::Look,
            remedy(slow.part),
        )
    };
    let hosts = hosts.iter().filter(|_| falls_behind(status));
    hosts
        .flat_map(|host| host.slow.iter().map(|slow| finding(&host.node, slow)))
        .collect()
}

pub(super) fn wear(HostWrites { host, rate }: &HostWrites) -> Finding {
    let verdict = if rate.wears_out() { Verdict::Look } else { Verdict::Good };
    Finding::new(
        &format!("writes on {host}"),
        rate.to_string(),
        verdict,
        quorate_host::writes::REMEDY,
    )
}

fn falls_behind(status: &Status) -> bool {
    let age_ms = status.checkpoint.and_then(|it| it.age_ms).unwrap_or(0);
    // It has missed two checkpoints.
    let is_late = status
        .checkpoints
        .is_some_and(|all| all.age_ms.max(age_ms) / 1000 > 3 * all.every_s);
    is_late
        || status
            .nodes
            .iter()
            .any(|node| !matches!(node.state, NodeState::Ready | NodeState::Draining))
}

fn remedy(part: Part) -> &'static str {
    match part {
        Part::Processor => "stop other programs there (see `top`), lift the service's CPU quota, or use a faster host",
        Part::Disk => "stop other writers there (see `iostat -x`), or put state_dir on a faster disk",
        Part::Link => "look for other traffic and for errors on that host's NIC and its switch port",
        Part::Store => "mend slow disks and links first; with a database, look at its servers",
    }
}
