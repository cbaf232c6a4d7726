//! What the main loop does about probes: it passes on what its responder has seen, tells it whom to probe, and lets the [`Judge`] decide.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_guest::settings::Config;
use quorate_host::clock;
use quorate_protocol::log::{Log, NodeId};
use quorate_protocol::reach::{Fault, Hop, Judge, Look, Report, Reports};
use quorate_protocol::replica::{Mono, Readiness};
use tracing::{info, warn};

use super::Node;
use crate::admin::probes::{Findings, PathStatus};

/// A responder repeats its findings each second. Older ones are those of a responder that hangs, or has ended.
const FINDINGS_COUNT: Duration = Duration::from_secs(3);
/// How often the responder's list of neighbours is renewed.
const NEIGHBOURS_EVERY: Duration = Duration::from_millis(250);
/// So many of a bridged guest's addresses are on that list.
const BRIDGED_MAX: usize = 16;

/// The main loop's part.
pub(super) struct Reach {
    judge: Judge,
    /// This node's, as the peers have it.
    report: Report,
    /// Of the nodes and the store, and so also of a witness.
    hosts: Vec<Ipv4Addr>,
    hosts_ipv6: Vec<Ipv6Addr>,
    neighbours_at: Instant,
    /// What [`Node::waits_for_probes`] said at the last look.
    pub has_waited: bool,
}

impl Reach {
    pub(super) fn new(config: &Config) -> Reach {
        let store = quorate_store::hosts(&config.cluster.store.url());
        let nodes = config.cluster.current_nodes().map(|(_, node)| node.peer.ip());
        let all = nodes.chain(store.iter().filter_map(|host| host.parse().ok()));
        let (mut hosts, mut hosts_ipv6) = (Vec::new(), Vec::new());
        all.filter(|address| !address.is_loopback())
            .for_each(|address| match address {
                IpAddr::V4(address) => hosts.push(address),
                IpAddr::V6(address) => hosts_ipv6.push(address),
            });
        Reach {
            judge: Judge::new(config.me),
            report: Report::default(),
            hosts,
            hosts_ipv6,
            neighbours_at: Instant::now(),
            has_waited: false,
        }
    }

    /// Whether the node leaves the clients to the others.
    pub(super) fn has_fault(&self) -> bool {
        self.judge.fault().is_some()
    }
}

impl<L: Log> Node<L> {
    /// Whether only the probes keep this node from serving. Its TAPs then keep their carrier, or no probe could reach it again.
    pub(super) fn waits_for_probes(&self) -> bool {
        let is_unfit = self.replica.readiness() == Readiness::EdgeUnfit;
        self.reach.has_fault() && is_unfit && self.edges.links_up() && self.drain.announces()
    }

    /// Those of a responder that works.
    pub(super) fn findings(&self) -> Option<Findings> {
        let (findings, at) = self.admin.probes.get().findings.clone()?;
        (at.elapsed() < FINDINGS_COUNT).then_some(findings)
    }

    /// `is_busy`: the guest gets input.
    pub(super) fn look_at_reach(&mut self, is_busy: bool) {
        if self.admin.probes.get().findings.is_none() {
            return;
        }
        let mut report = Report {
            is_willing: self.health.carrier && self.drain.announces() || self.waits_for_probes(),
            seen: self.findings().unwrap_or_default().seen,
            fault: self.reach.judge.fault(),
        };
        let others = self.reports_of_others();
        self.reach.judge.look(Look {
            now: Mono(clock::mono_ns()),
            reports: Reports(&all((self.me, &report), &others)),
            answered: &self.edges.answered(),
            is_busy,
            has_unread: self.edges.have_unread(),
        });
        let before = std::mem::replace(&mut report.fault, self.reach.judge.fault());
        match report.fault {
            fault if fault == before => {}
            Some(Fault { nic, hop }) => warn!(nic, "clients cannot reach this node, so it is not ready: {hop}"),
            None => info!("this node no longer leaves its clients to the others"),
        }
        if report != self.reach.report {
            self.reach.report = report;
            self.tell_report();
        }
        self.plan_probes(&others, is_busy);
    }

    /// Sends this node's report to all peers, if it has ever made one.
    pub(super) fn tell_report(&self) {
        if self.admin.probes.get().findings.is_some() {
            self.peers.broadcast_report(&self.reach.report);
        }
    }

    fn reports_of_others(&self) -> Vec<(NodeId, Arc<Report>)> {
        let heard = self.replica.peers(Mono(clock::mono_ns())).filter(|peer| peer.fresh);
        let reports = heard.filter_map(|peer| Some((peer.node, self.peers.report(peer.node)?)));
        reports.collect()
    }

    fn plan_probes(&mut self, others: &[(NodeId, Arc<Report>)], is_busy: bool) {
        let mut targets = Vec::new();
        for (node, report) in others.iter().filter(|(_, report)| report.is_willing) {
            let on_switch = report.seen.iter().filter(|(_, seen)| seen.returned.is_none());
            let macs = on_switch.filter_map(|(nic, seen)| Some((*nic, seen.mac?)));
            targets.extend(macs.map(|(nic, mac)| (nic, *node, mac)));
        }
        let plan = &mut self.admin.probes.get().plan;
        let is_new = (&plan.targets, plan.is_busy) != (&targets, is_busy);
        if is_new || is_busy && self.reach.neighbours_at.elapsed() >= NEIGHBOURS_EVERY {
            self.reach.neighbours_at = Instant::now();
            (plan.neighbours, plan.bridged) = Default::default();
            plan.hosts_ipv6.clone_from(&self.reach.hosts_ipv6);
            for (nic, wire) in (0..).zip(self.edges.wires()) {
                let ingress = wire.ingress();
                let all = ingress.correspondents().chain(self.reach.hosts.iter().copied());
                plan.neighbours.extend(all.map(|address| (nic, address)));
                plan.bridged.extend(
                    ingress
                        .addresses()
                        .into_iter()
                        .take(BRIDGED_MAX)
                        .map(|address| (nic, address)),
                );
            }
        }
        if is_new {
            (plan.targets, plan.is_busy, plan.knows_all_probes) = (targets, is_busy, true);
            self.admin.speaking.send_modify(|_| {}); // the responder gets its next line at once
        }
    }

    /// What the status says of the probes.
    pub(super) fn paths(&self) -> Vec<PathStatus> {
        let others = self.reports_of_others();
        let mut all = all((self.me, &self.reach.report), &others);
        all.sort_by_key(|(node, _)| *node);
        let mut paths = Vec::new();
        for (node, report) in all.iter().filter(|(_, report)| report.is_willing) {
            // A host that is cut off reaches nobody, which says nothing of the others.
            let mut credible = all.clone();
            credible.retain(|(other, it)| other == node || it.fault.is_none_or(|fault| fault.hop != Hop::Network));
            paths.extend(report.seen.keys().map(|nic| PathStatus {
                node: self.admin.node_name(*node).into_owned(),
                nic: *nic,
                reached: Reports(&credible).reach(*node, *nic),
                hop: report.fault.filter(|fault| fault.nic == *nic).map(|fault| fault.hop),
            }));
        }
        paths
    }
}

fn all<'a>(own: (NodeId, &'a Report), others: &'a [(NodeId, Arc<Report>)]) -> Vec<(NodeId, &'a Report)> {
    let others = others.iter().map(|(node, report)| (*node, &**report));
    others.chain([own]).collect()
}
