//! Gathers this node's measurements, and exchanges its [`Load`] with the other nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_guest::settings::Config;
use quorate_host::clock;
use quorate_membership::health::{NodeVitals, Vitals, host_id, judge_alone};
use quorate_protocol::log::{Log, NodeId};
use quorate_protocol::replica::{Readiness, Role};

use super::Node;
use super::executor::Report;
use super::gauges::{Gauges, Latency, MEASURE_EVERY};
use super::snapshot_times::SnapshotTimes;
use crate::admin::NodeState;
use crate::load::{HostCondition, Load};

/// What a node has told counts for so long.
const COUNTS: Duration = Duration::from_secs(10);
/// A thread that runs for so much of the time has a whole core.
const RUNS_PERCENT: u8 = 80;
/// A host has no idle time if even the main thread waits for so much of it.
const NEVER_IDLE_PERCENT: u8 = 20;

pub(super) struct Loads {
    gauges: Gauges,
    /// Of the heartbeats.
    pub store: Latency,
    pub snapshot_times: SnapshotTimes,
    told_at: Instant,
}

impl Loads {
    pub(super) fn is_space_short(&self) -> bool {
        self.gauges.read().is_space_short
    }

    pub(super) fn new(config: &Config) -> Loads {
        Loads {
            gauges: Gauges::start(config.state_dir.clone()),
            store: Latency::default(),
            snapshot_times: SnapshotTimes::of(config),
            told_at: Instant::now(),
        }
    }
}

impl<L: Log> Node<L> {
    /// Tells the other nodes, if that is due.
    pub(super) fn look_at_load(&mut self) {
        // An executor that yields would starve there. If it held a lock that the main loop needs, nobody could raise its priority.
        if self.loads.gauges.read().main_waits_percent >= NEVER_IDLE_PERCENT {
            self.executor.hurry();
        }
        if self.loads.told_at.elapsed() < MEASURE_EVERY {
            return;
        }
        self.loads.told_at = Instant::now();
        let all = self.all_loads();
        let told = all.iter().flat_map(|(_, load)| load.snapshots.iter().copied());
        self.loads.snapshot_times.note(&self.statistics.named_snapshots, told);
        self.peers.broadcast_load(&self.own_load());
        self.log_health();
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
            self.loads
                .snapshot_times
                .note(now, [(new.created_ns, learned_ns)].into_iter());
        }
    }

    /// Whether this node gets entries when they are appended, and does not replay older ones.
    pub(super) fn is_at_the_end(&self) -> bool {
        let follows = self.replica.readiness().votes() || matches!(self.replica.role(), Role::Sequencer(_));
        follows && self.statistics.activity.is_some()
    }

    /// What the status says of the hosts under the key of release 0.3.0.
    pub(super) fn conditions(&self) -> Vec<HostCondition> {
        let mut hosts = Vec::from_iter(self.hosts.health.iter().filter_map(HostCondition::of));
        // A host of release 0.3.0 has no monitor, and UDP may not pass.
        for (node, load) in self.all_loads() {
            let (name, mut vitals) = (self.admin.node_name(node), Vitals::default());
            (vitals.disk.least_us, vitals.disk.free_bytes) = (load.disk_ms.saturating_mul(1000), load.free_disk_bytes);
            vitals.node = Some(self.node_vitals(&load));
            if hosts.iter().all(|it| it.node != name) {
                hosts.extend(HostCondition::of(&judge_alone(&name, vitals)));
            }
        }
        hosts
    }

    fn node_vitals(&self, load: &Load) -> NodeVitals {
        NodeVitals {
            is_apart: self.admin.config().shared.0.contains_key("apart"),
            waits_percent: load.waits_percent,
            is_saturated: load.lags && load.runs_percent >= RUNS_PERCENT,
            commit_ms: load.store_ms,
            ..NodeVitals::default()
        }
    }

    pub(super) fn vitals(&self) -> NodeVitals {
        let (gauges, readiness, findings) = (
            self.loads.gauges.read(),
            self.replica.readiness(),
            self.findings().unwrap_or_default(),
        );
        NodeVitals {
            unready: (readiness != Readiness::Ready).then(|| NodeState::from(readiness).to_string()),
            is_busy: self.guest_input_at.elapsed() < super::QUIET_AFTER,
            lost_probes: findings
                .lost
                .iter()
                .map(|(node, lost)| (host_id(&self.admin.node_name(*node)), *lost))
                .collect(),
            rival: findings.rival,
            writes: gauges.writes,
            ..self.node_vitals(&self.own_load())
        }
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.admin.config().cluster.current_nodes().map(|(node, _)| node)
    }

    fn all_loads(&self) -> Vec<(NodeId, Arc<Load>)> {
        let of = |node| match node == self.me {
            true => Some((node, Arc::new(self.own_load()))),
            false => self
                .peers
                .load(node)
                .filter(|(at, _)| at.elapsed() < COUNTS)
                .map(|(_, load)| (node, load)),
        };
        self.nodes().filter_map(of).collect()
    }

    fn own_load(&self) -> Load {
        let (gauges, vitals) = (
            self.loads.gauges.read(),
            self.own_health().and_then(|it| it.vitals.as_ref()),
        );
        let link = |node| {
            Some((
                node,
                vitals?.links.get(&host_id(&self.admin.node_name(node)))?.round_trip_us / 1000,
            ))
        };
        Load {
            waits_percent: gauges.waits_percent,
            runs_percent: gauges.runs_percent,
            disk_ms: vitals.map_or(0, |it| it.disk.least_us / 1000),
            free_disk_bytes: vitals.and_then(|it| it.disk.free_bytes),
            lags: self.replica.readiness() == Readiness::CatchingUp,
            store_ms: self.loads.store.ms(),
            links_ms: self.nodes().filter_map(link).collect(),
            snapshots: self.loads.snapshot_times.pairs(),
        }
    }
}
