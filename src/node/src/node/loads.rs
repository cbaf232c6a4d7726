//! The main loop's part in [`crate::load`]: it gathers this node's measurements, and exchanges them with the other nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_guest::config::Config;
use quorate_host::clock;
use quorate_protocol::log::{Log, NodeId};
use quorate_protocol::replica::{Readiness, Role};
use tracing::info;

use super::Node;
use super::executor::Report;
use super::gauges::{Gauges, Latency, MEASURE_EVERY};
use super::snapshot_times::SnapshotTimes;
use crate::admin::word;
use crate::load::{HostCondition, HostWrites, Load, judge};

/// What a node has told counts for so long.
const COUNTS: Duration = Duration::from_secs(10);
const LOG_EVERY: Duration = Duration::from_secs(60);

pub(super) struct Loads {
    gauges: Gauges,
    /// Of the heartbeats.
    pub store: Latency,
    pub snapshot_times: SnapshotTimes,
    told_at: Instant,
    logged_at: Option<Instant>,
}

impl Loads {
    pub(super) fn is_space_short(&self) -> bool {
        self.gauges.is_space_short()
    }

    pub(super) fn new(config: &Config) -> Loads {
        Loads {
            gauges: Gauges::start(config.state_dir.clone()),
            store: Latency::default(),
            snapshot_times: SnapshotTimes::of(config),
            told_at: Instant::now(),
            logged_at: None,
        }
    }
}

impl<L: Log> Node<L> {
    /// Tells the other nodes, if that is due.
    pub(super) fn look_at_load(&mut self) {
        if self.loads.told_at.elapsed() < MEASURE_EVERY {
            return;
        }
        self.loads.told_at = Instant::now();
        let all = self.all_loads();
        let told = all.iter().flat_map(|(_, load)| load.snapshots.iter().copied());
        self.loads.snapshot_times.note(&self.statistics.named_snapshots, told);
        self.peers.broadcast_load(&self.own_load());
        if self.loads.logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            let own = self.hosts().into_iter().find(|it| it.node == self.admin.config().node);
            for slow in own.iter().flat_map(|host| &host.slow) {
                info!("the {} is slow on this host: {}", word(&slow.part), slow.found);
                self.loads.logged_at = Some(Instant::now());
            }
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

    /// What the status says of the hosts.
    pub(super) fn hosts(&self) -> Vec<HostCondition> {
        let (all, is_apart) = (self.all_loads(), self.admin.config().shared.0.contains_key("apart"));
        let all = Vec::from_iter(all.iter().map(|(node, load)| (*node, &**load)));
        judge(&all, is_apart, |node| self.admin.node_name(node).into_owned())
    }

    /// What this host and the witnesses write.
    pub(super) fn writes(&self) -> Vec<HostWrites> {
        let (mut all, me) = (self.members.writes(), &self.admin.config().node);
        let own = self
            .loads
            .gauges
            .writes()
            .map(|node| (me.clone(), all.remove(me).map_or(node, |member| node.and(member))));
        let witnesses = self
            .admin
            .config()
            .cluster
            .witnesses()
            .into_iter()
            .filter_map(|it| all.remove_entry(&it.name));
        own.into_iter()
            .chain(witnesses)
            .map(|(host, rate)| HostWrites { host, rate })
            .collect()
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
        let link = |node| {
            Some((
                node,
                u32::try_from(self.peers.traffic(node).round_trip_us? / 1000).ok()?,
            ))
        };
        Load {
            host: self.loads.gauges.read(),
            lags: self.replica.readiness() == Readiness::CatchingUp,
            store_ms: self.loads.store.ms(),
            links_ms: self.nodes().filter(|node| *node != self.me).filter_map(link).collect(),
            snapshots: self.loads.snapshot_times.pairs(),
        }
    }
}
