//! Makes this node's [report](quorate_membership::report), sends it to the other nodes, and gathers those of all hosts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_guest::settings::{CatchUp, Config};
use quorate_guest::state::GuestView;
use quorate_host::clock;
use quorate_membership::health::{NodeVitals, host_id};
use quorate_membership::report::{HostReport, NodeReport, NodeState, add_node};
use quorate_protocol::log::{Log, NodeId};
use quorate_protocol::replica::{Mono, Readiness, Role};

use super::executor::Report;
use super::gauges::{Gauges, Latency, MEASURE_EVERY};
use super::snapshot_times::SnapshotTimes;
use super::{Node, overview};

/// What a node has told counts for so long.
const COUNTS: Duration = Duration::from_secs(6);
const CLOCKS_COMPARED_WITHIN: Duration = Duration::from_secs(30);
/// A thread that runs for so much of the time has a whole core.
const RUNS_PERCENT: u8 = 80;
/// A host has no idle time if even the main thread waits for so much of it.
const NEVER_IDLE_PERCENT: u8 = 20;

/// What a node measures for its report.
pub(super) struct Reporting {
    gauges: Gauges,
    /// Of the heartbeats.
    pub store: Latency,
    pub snapshot_times: SnapshotTimes,
    /// `None`: the next look tells the others.
    measured_at: Option<Instant>,
    /// The nodes' states and the missing links in the last report to the others.
    told: (Vec<(NodeId, NodeState)>, Vec<NodeId>),
}

impl Reporting {
    pub(super) fn new(config: &Config) -> Reporting {
        Reporting {
            gauges: Gauges::start(config.state_dir.clone()),
            store: Latency::default(),
            snapshot_times: SnapshotTimes::of(config),
            measured_at: None,
            told: Default::default(),
        }
    }

    /// The next look tells the other nodes.
    pub(super) fn tell_soon(&mut self) {
        self.measured_at = None;
    }

    pub(super) fn is_space_short(&self) -> bool {
        self.gauges.read().is_space_short
    }

    /// Whether the host has no idle time.
    fn is_never_idle(&self) -> bool {
        self.gauges.read().main_waits_percent >= NEVER_IDLE_PERCENT
    }

    /// True once in each period of measurements.
    fn take_due(&mut self) -> bool {
        let is_due = self.measured_at.is_none_or(|at| at.elapsed() >= MEASURE_EVERY);
        if is_due {
            self.measured_at = Some(Instant::now());
        }
        is_due
    }

    /// Notes what the next report says of the other nodes. True: the last report said something else.
    fn note_others(&mut self, states: Vec<(NodeId, NodeState)>, unlinked: Vec<NodeId>) -> bool {
        std::mem::replace(&mut self.told, (states, unlinked)) != self.told
    }
}

impl<L: Log> Node<L> {
    /// Tells the other nodes, if that is due or a node's state has changed.
    pub(super) fn look_at_report(&mut self) {
        // An executor that yields would starve there. If it held a lock that the main loop needs, nobody could raise its priority.
        if self.reporting.is_never_idle() {
            self.executor.hurry();
        }
        let (states, unlinked) = (overview::states(self), self.unlinked());
        let (has_changed, is_due) = (self.reporting.note_others(states, unlinked), self.reporting.take_due());
        if is_due {
            let others = Vec::from_iter(self.nodes().filter_map(|node| self.report_of(node)));
            let told = others.iter().flat_map(|report| report.snapshots.iter().copied());
            self.reporting
                .snapshot_times
                .note(&self.statistics.named_snapshots, told);
            self.log_health();
        }
        if is_due || has_changed {
            let report = NodeReport {
                snapshots: self.reporting.snapshot_times.pairs(),
                ..self.own_report()
            };
            // Without the datagrams of a host, only its link can show that packets of full size pass.
            let is_heard = |node| {
                let name = self.admin.node_name(node);
                self.hosts
                    .health
                    .iter()
                    .any(|it| it.host == name && it.vitals.is_some())
            };
            self.peers.broadcast_node_report(&report, |node| !is_heard(node));
        }
    }

    /// Call this before the statistics get the `report`.
    pub(super) fn note_new_snapshot(&mut self, report: &Report) {
        let (before, now) = (&self.statistics.named_snapshots, &report.named_snapshots);
        let Some(new) = now
            .last()
            .filter(|new| before.iter().all(|it| it.created_ns != new.created_ns))
        else {
            return;
        };
        if self.is_at_the_end() {
            let learned_ns = clock::wall_ns().saturating_sub(clock::mono_ns().saturating_sub(report.received));
            self.reporting
                .snapshot_times
                .note(now, [(new.created_ns, learned_ns)].into_iter());
        }
    }

    /// Whether this node gets entries when they are appended, and does not replay older ones.
    pub(super) fn is_at_the_end(&self) -> bool {
        let follows = self.replica.readiness().votes() || matches!(self.replica.role(), Role::Sequencer(_));
        follows && self.statistics.activity.is_some()
    }

    /// Without the snapshots.
    pub(super) fn own_report(&self) -> NodeReport {
        let named = |(node, state)| (self.admin.node_name(node).into_owned(), state);
        let measured = self.own_health().and_then(|health| health.vitals.as_ref());
        NodeReport {
            states: overview::states(self).into_iter().map(named).collect(),
            applied: if self.is_at_the_end() {
                self.statistics.applied.0
            } else {
                0
            },
            unlinked: Vec::from_iter(
                self.unlinked()
                    .into_iter()
                    .map(|node| self.admin.node_name(node).into_owned()),
            ),
            port: self.admin.config().cluster.node(self.me).peer.port(),
            vitals: self.vitals(),
            disk: measured.map(|vitals| vitals.disk).unwrap_or_default(),
            resources: self.room.resources(),
            engine_crash: self.executor.crashed_in,
            snapshots: Vec::new(),
            guest: self.guest_view().map_or(Vec::new(), |view| view.troubles),
            replay: self.replaying.get(),
        }
    }

    /// `None`: the node is not at the log's end, so its guest is of the past.
    pub(super) fn guest_view(&self) -> Option<GuestView> {
        let mut view = self
            .executor
            .meter
            .get()
            .view
            .clone()
            .filter(|_| self.is_at_the_end())?;
        view.troubles.splice(..0, self.pause());
        // The log does not say how much time a fast clock still owes, and learns of an outage only when the hosts have compared clocks.
        let is_fast = self.admin.config().cluster.guest.supervision.catch_up == CatchUp::Fast;
        let host_ahead_ms = self
            .own_health()
            .and_then(|it| it.vitals.as_ref())
            .map_or(0, |it| it.clock_ahead_ms);
        let logged_ms = self.replica.cluster_state().ahead_ns() / 1_000_000;
        let behind_ms = self
            .statistics
            .clock_offset_ms()
            .filter(|_| is_fast || self.admin.started.elapsed() < CLOCKS_COMPARED_WITHIN)
            .map(i64::saturating_neg);
        let owed_ms = behind_ms.map_or(0, |ms| ms.saturating_sub(host_ahead_ms).saturating_sub(logged_ms));
        Some(view.with_clock_judged(owed_ms.max(0)))
    }

    fn unlinked(&self) -> Vec<NodeId> {
        let peers = self.replica.peers(Mono(clock::mono_ns()));
        peers.filter(|view| !view.linked).map(|view| view.node).collect()
    }

    fn vitals(&self) -> NodeVitals {
        let (gauges, readiness, findings) = (
            self.reporting.gauges.read(),
            self.replica.readiness(),
            self.findings().unwrap_or_default(),
        );
        NodeVitals {
            unready: (readiness != Readiness::Ready).then(|| NodeState::from(readiness).to_string()),
            is_busy: self.guest_input_at.elapsed() < super::QUIET_AFTER,
            is_apart: self.admin.config().shared.0.contains_key("apart"),
            waits_percent: gauges.waits_percent,
            is_saturated: readiness == Readiness::CatchingUp && gauges.runs_percent >= RUNS_PERCENT,
            commit_ms: self.reporting.store.ms(),
            lost_probes: findings
                .lost
                .iter()
                .map(|(node, lost)| (host_id(&self.admin.node_name(*node)), *lost))
                .collect(),
            rival: findings.rival,
            writes: gauges.writes,
        }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.admin.config().cluster.current_nodes().map(|(node, _)| node)
    }

    /// What another `node` has lately said over its link.
    pub(super) fn report_of(&self, node: NodeId) -> Option<Arc<NodeReport>> {
        let (at, report) = self.peers.node_report(node)?;
        (at.elapsed() < COUNTS).then_some(report)
    }

    /// What the members have said last, with the newer word of each node that has a link.
    pub(super) fn reports(&self) -> Vec<HostReport> {
        let mut reports = self.members.reports();
        for node in self.nodes() {
            let report = match node == self.me {
                true => Some(self.own_report()),
                false => self.report_of(node).map(|report| NodeReport {
                    snapshots: Vec::new(),
                    ..NodeReport::clone(&report)
                }),
            };
            report
                .into_iter()
                .for_each(|report| add_node(&mut reports, &self.admin.node_name(node), report));
        }
        reports
    }
}
