//! The verdict on the hosts, as `status` and `check` show it on nodes and on witnesses.

use quorate_guest::settings::Witness;
use quorate_manage::waiting::runtime;
use quorate_membership::health::{Ailment, Fitness, HostHealth};
use quorate_node::admin::{NodeState, Status};
use quorate_node::load::{HostVerdict, HostWrites};
use quorate_store::etcd::status::{self, WholeMember};
use quorate_store::{Finding, Verdict};
use serde::Serialize;

use crate::Failure;

/// What a witness knows of all hosts.
pub(crate) fn beside(witness: &Witness) -> Result<(Vec<WholeMember>, Vec<HostHealth>), Failure> {
    let (url, members) = (
        witness.store.to_string(),
        status::members_beside(&witness.name, witness.store.clone(), &witness.machine),
    );
    let (members, health) =
        runtime()?.block_on(async { tokio::join!(members, quorate_store::etcd::health::hosts(&url)) });
    Ok((members?, health))
}

/// Its keys in `status --json`.
#[derive(Serialize)]
pub(crate) struct Keys {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    health: Vec<HostVerdict>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    writes: Vec<HostWrites>,
}

pub(crate) fn keys(hosts: &[HostHealth]) -> Keys {
    Keys {
        health: hosts.iter().map(HostVerdict::of).collect(),
        writes: hosts.iter().filter_map(HostWrites::of).collect(),
    }
}

pub(crate) fn of_sick(hosts: &[HostHealth]) -> Vec<String> {
    let sick = hosts.iter().filter(|it| it.fitness == Fitness::Sick);
    sick.flat_map(|host| host.ailments.iter().map(|it| format!("the {}", it.on(&host.host))))
        .collect()
}

pub(crate) fn show(hosts: &[HostHealth]) -> String {
    let mut text = String::new();
    for HostHealth {
        host,
        fitness,
        ailments,
        ..
    } in hosts
    {
        text.extend(ailments.iter().map(|it| format!("The {}.\n", it.on(host))));
        text.extend(
            (*fitness >= Fitness::Silent).then(|| format!("Host {host} is not heard here, so it is not measured.\n")),
        );
        text.extend(
            (*fitness == Fitness::Sick)
                .then(|| format!("Roles avoid host {host}, because another one is clearly better.\n")),
        );
    }
    text.extend(
        keys(hosts)
            .writes
            .iter()
            .map(|it| format!("Host {} writes {}.\n", it.host, it.rate)),
    );
    text
}

/// `status`: of this host's node. `answers`: whether a host is known to run.
pub(crate) fn findings(hosts: &[HostHealth], status: Option<&Status>, answers: impl Fn(&str) -> bool) -> Vec<Finding> {
    let mut findings = Vec::new();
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
            let found = "none of its datagrams arrive, so it is not measured, and a failover takes longer";
            let remedy = "after an upgrade, restart quorate-store@ there; beside a database, let firewalls pass UDP, by default on port 7100";
            findings.push(Finding::new(
                &format!("health of {host}"),
                found,
                Verdict::Unknown,
                remedy,
            ));
        }
    }
    findings.extend(keys(hosts).writes.iter().map(|HostWrites { host, rate }| {
        let verdict = if rate.wears_out() { Verdict::Look } else { Verdict::Good };
        Finding::new(
            &format!("writes on {host}"),
            rate.to_string(),
            verdict,
            quorate_host::writes::REMEDY,
        )
    }));
    findings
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
