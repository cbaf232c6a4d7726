//! The survey of the hosts as findings: the verdict, the members, the paths, and what the monitors have measured.

use quorate_membership::health::{Ailment, HostHealth};
use quorate_membership::survey::Survey;
use quorate_node::admin::{NodeState, Status};
use quorate_node::load::HostWrites;
use quorate_store::{Finding, Verdict};

/// `status`: of this host's node.
pub(super) fn health(survey: &Survey, status: Option<&Status>) -> Vec<Finding> {
    let (hosts, mut findings) = (&survey.health, Vec::new());
    let answers = |name: &str| match survey.member(name) {
        Some(member) => member.state.is_up(),
        None => status
            .iter()
            .flat_map(|it| &it.peers)
            .any(|it| it.node == name && it.link_up),
    };
    // Threads with a low priority are meant to wait.
    let matters = |it: &&Ailment| !matches!(it, Ailment::Crowded { .. }) || status.is_some_and(falls_behind);
    for HostHealth {
        host, ailments, vitals, ..
    } in hosts
    {
        findings.extend(ailments.iter().filter(matters).map(|it| {
            Finding::new(
                &format!("{} on {host}", it.part().name()),
                format!("{}: {it}", it.predicate()),
                Verdict::Look,
                it.remedy(),
            )
        }));
        if vitals.is_none() && answers(host) {
            let found =
                "no UDP datagrams arrive from that host, so its health is not measured, and a failover takes longer";
            let remedy = "after an upgrade, restart quorate-store@ on that host. With an external database, allow UDP in the firewalls, by default on port 7100";
            findings.push(Finding::new(
                &format!("health of {host}"),
                found,
                Verdict::Unknown,
                remedy,
            ));
        }
    }
    findings.extend(hosts.iter().filter_map(HostWrites::of).filter_map(wear));
    findings
}

/// `None`: the rate cannot be judged yet. The verdict "unknown" would alert a monitoring system for an hour after each start.
fn wear(HostWrites { host, rate }: HostWrites) -> Option<Finding> {
    let verdict = match rate.wears_out() {
        true => Verdict::Look,
        false => rate.is_bearable().then_some(Verdict::Good)?,
    };
    let (about, remedy) = (format!("writes on {host}"), quorate_host::writes::REMEDY);
    Some(Finding::new(&about, rate.to_string(), verdict, remedy))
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

#[cfg(test)]
mod tests {
    use quorate_membership::health::Rate;

    use super::*;

    #[test]
    fn a_write_rate_is_good_only_after_an_hour() {
        let verdict = |gb_per_day: u64, over_s| {
            let (host, bytes_per_day) = ("a".to_owned(), gb_per_day * 1_000_000_000);
            let rate = Rate { bytes_per_day, over_s };
            wear(HostWrites { host, rate }).map(|it| it.verdict)
        };
        assert_eq!(verdict(8, 3599), None);
        assert_eq!(verdict(8, 3600), Some(Verdict::Good));
        assert_eq!(verdict(3600, 60), None);
        assert_eq!(verdict(3600, 240), Some(Verdict::Look));
    }
}
