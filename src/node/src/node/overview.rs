//! The status of this node and of all others, as this node knows it from the log, the links and the heartbeats.

use quorate_guest::state::Stopped;
use quorate_host::clock;
use quorate_membership::report::HostReport;
use quorate_protocol::log::{AgreedTime, Index, Log, NodeId};
use quorate_protocol::replica::cluster_state::{Agreement, ClusterState};
use quorate_protocol::replica::{Activity, Mono, PeerView, Readiness, Role};
use quorate_store::etcd::status::MemberStatus;

use super::statistics::Statistics;
use super::{Node, build};
use crate::admin::{
    CheckpointStatus, DigestVerdict, EvictedNode, HostStatus, MemoryStatus, NodeRole, NodeState, NodeStatus,
    PeerStatus, SnapshotStatus, Status, StoppedMachine, unword,
};
use crate::load::HostCondition;

const ADDRESSES_MAX: usize = 32;
const NS_PER_MS: u64 = 1_000_000;

pub(super) fn status<L: Log>(node: &Node<L>) -> Status {
    let config = node.admin.config();
    let external = (0..config.taps.len()).flat_map(|nic| crate::lan::external(config, nic));
    let bridged = node
        .edges
        .wires()
        .flat_map(|wire| wire.ingress().addresses())
        .map(Into::into);
    let reports = node.reports();
    let (own, guest) = (without_hosts(node, &reports), node.guest_view());
    let mut status = Status {
        paths: node.paths(),
        health: node.hosts.health.clone(),
        reports,
        usage: Some(node.executor.meter.get().usage),
        addresses: external.chain(bridged).take(ADDRESSES_MAX).collect(),
        guest,
        replay: node.replaying.get(),
        ..own
    };
    let mut standings = Vec::new();
    if let Some(survey) = status.survey() {
        status.store_members = MemberStatus::all_of(&survey);
        (status.health, standings) = (survey.health, survey.standings);
    }
    status.hosts = HostCondition::of_all(&status.health, &status.reports, &standings);
    status
}

fn without_hosts<L: Log>(node: &Node<L>, reports: &[HostReport]) -> Status {
    let (config, statistics) = (node.admin.config(), &node.statistics);
    let name = |id| config.cluster.name_of(id).into_owned();
    let role = node.replica.role();
    let sequencer = match role {
        Role::Follower(known) => known,
        Role::Candidate(_) => None,
        Role::Sequencer(_) => Some(node.me),
    };
    let operators = node.replica.cluster_state().operators().in_force().iter();
    let lag_ns = statistics.committed_time.0.saturating_sub(statistics.time.0);
    let crash = node.executor.meter.get().crashes.crash().map(str::to_owned);
    Status {
        machine: config.cluster.machine.clone(),
        node: config.node.clone(),
        version: build::name().into(),
        upgrade: node.upgrade_status(),
        uptime_ms: u64::try_from(node.admin.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        started_after: node.started_after.0,
        role: role.into(),
        sequencer: sequencer.map(name),
        term: statistics.term.0,
        readiness: node.replica.readiness(),
        service: node.drain.service(),
        committed: statistics.committed.0,
        applied: statistics.applied.0,
        agreed_time_ns: statistics.time.0,
        clock_offset_ms: statistics.clock_offset_ms(),
        lag_ms: lag_ns / 1_000_000,
        activity: activity(statistics.activity).into(),
        crash,
        stopped: node
            .admin
            .stopped
            .clone()
            .map(|Stopped { index, why }| StoppedMachine { index: index.0, why }),
        disks: statistics.disks.clone(),
        cpus: statistics.cpus,
        memory: memory(node, reports),
        pending_inputs: node.replica.pending() as u64,
        append_p50_us: statistics.append_ns.percentile_us(50).unwrap_or_default(),
        append_p99_us: statistics.append_ns.percentile_us(99).unwrap_or_default(),
        append_depth: node.replica.depth(),
        write_us: node.replica.write_us().filter(|_| statistics.is_store_available()),
        longest_entry_us: statistics.longest_ns / 1000,
        snapshots: snapshots(statistics),
        statements: statistics.statements,
        inputs: statistics.inputs,
        log_bytes: statistics.log_bytes,
        executed: statistics.executed,
        speaker: node.speaker().map(name),
        edge: node.edge_status(),
        peers: peers(node),
        nodes: nodes(node),
        checkpoint: checkpoint(node),
        checkpoints: node.checkpoints_status(),
        backup: node.admin.backups.status(),
        copy_fault: node.copy_fault(),
        evicted: evicted(node),
        split: node.replica.cluster_state().split().map(|index| index.0),
        operators: operators.map(|operator| operator.name.clone()).collect(),
        ignored: statistics.ignored,
        links: node.peers.counters(),
        digest: None,
        store: config.cluster.store.to_string(),
        store_available: statistics.is_store_available(),
        ..Status::default()
    }
}

/// The guest's memory and that of all hosts, if the guest can grow.
fn memory<L: Log>(node: &Node<L>, reports: &[HostReport]) -> Option<MemoryStatus> {
    let mut memory = node.statistics.memory.clone()?;
    for (_, other) in node.admin.config().cluster.current_nodes() {
        let report = reports.iter().find(|report| report.host == other.name);
        memory.hosts.push(HostStatus {
            node: other.name.clone(),
            room: report.and_then(|report| report.node.as_ref()?.resources.as_ref()?.room()),
        });
    }
    Some(memory)
}

fn snapshots(statistics: &Statistics) -> SnapshotStatus {
    let (stored, stored_blocks, stored_ms) = statistics.stored.unwrap_or_default();
    SnapshotStatus {
        pause_p50_us: statistics.draft_ns.percentile_us(50).unwrap_or_default(),
        pause_max_us: statistics.draft_ns.percentile_us(100).unwrap_or_default(),
        stored: stored.0,
        stored_blocks,
        stored_ms,
    }
}

fn activity(of: Option<Activity>) -> &'static str {
    match of {
        None => "off",
        Some(Activity::Busy) => "busy",
        Some(Activity::Idle { .. }) => "idle",
        Some(Activity::Stopped) => "stopped",
    }
}

pub(super) fn peers<L: Log>(node: &Node<L>) -> Vec<PeerStatus> {
    let name = |id| node.admin.node_name(id).into_owned();
    node.replica
        .peers(Mono(clock::mono_ns()))
        .map(|view| PeerStatus {
            node: name(view.node),
            link_up: view.linked,
            readiness: view.status.map(|said| said.readiness),
            applied: view.status.map(|said| said.applied.0),
            known: view.status.map(|said| said.known.0),
            write_us: view.status.and_then(|said| said.placement.write_us),
            traffic: node.peers.traffic(view.node),
        })
        .collect()
}

/// Of every node, this one last.
pub(super) fn states<L: Log>(node: &Node<L>) -> Vec<(NodeId, NodeState)> {
    let others = node.replica.peers(Mono(clock::mono_ns()));
    let others = others.map(|view| (view.node, state(&view, node.replica.cluster_state())));
    others.chain([(node.me, node.replica.readiness().into())]).collect()
}

/// Every node, in the order of the settings.
fn nodes<L: Log>(node: &Node<L>) -> Vec<NodeStatus> {
    let now = Mono(clock::mono_ns());
    let mut nodes: Vec<(NodeId, NodeStatus)> = node
        .replica
        .peers(now)
        .map(|view| (view.node, other(node, &view, now)))
        .collect();
    nodes.push((node.me, own(node, now)));
    nodes.sort_unstable_by_key(|(id, _)| *id);
    nodes.into_iter().map(|(_, status)| status).collect()
}

fn own<L: Log>(node: &Node<L>, now: Mono) -> NodeStatus {
    let statistics = &node.statistics;
    NodeStatus {
        node: node.admin.node_name(node.me).into_owned(),
        state: node.replica.readiness().into(),
        role: Some(NodeRole::from(node.replica.role())),
        applied: Some(statistics.applied.0),
        lag_entries: Some(newest(node).0.saturating_sub(statistics.applied.0)),
        lag_ms: Some(statistics.committed_time.0.saturating_sub(statistics.time.0) / NS_PER_MS),
        digest: digest(node.replica.cluster_state(), node.me),
        carrier: Some(node.health.carrier),
        heartbeat_age_ms: node.health.beaten_at.map(|at| age_ms(at, now)),
        heard_age_ms: None,
        version: Some(build::name().to_owned()),
    }
}

fn other<L: Log>(node: &Node<L>, view: &PeerView, now: Mono) -> NodeStatus {
    let (id, cluster_state) = (view.node, node.replica.cluster_state());
    let row = node
        .health
        .rows
        .iter()
        .map(|seen| &seen.heartbeat)
        .find(|row| row.node == id);
    let said = view.status.filter(|_| view.fresh);
    let state = state(view, cluster_state);
    let applied = said.map(|said| said.applied).max(row.map(|row| row.applied));
    let time = applied.and_then(|applied| {
        let written = row
            .filter(|row| row.applied == applied && row.time.0 > 0)
            .map(|row| row.time);
        node.health.time_of(applied).or(written)
    });
    let role = match said {
        Some(said) if said.sequencing.is_some() => Some(NodeRole::Sequencer),
        // Without the store, the row is stale. A sequencer then stops claiming its term, and may yet resume that term.
        Some(_) if node.statistics.is_store_available() => row
            .and_then(|row| unword(&row.role))
            .filter(|role| *role != NodeRole::Sequencer)
            .or(Some(NodeRole::Follower)),
        _ => None,
    };
    let carrier = match (said, view.still) {
        // A node that is not ready drops it.
        (Some(said), _) if said.readiness != Readiness::Ready => Some(false),
        (_, Some(false)) => row.map(|row| row.carrier),
        _ => None,
    };
    NodeStatus {
        node: node.admin.node_name(id).into_owned(),
        state,
        role,
        applied: applied.map(|index| index.0),
        lag_entries: applied.map(|index| newest(node).0.saturating_sub(index.0)),
        lag_ms: time.map(|time| behind_ms(node, time)),
        digest: digest(cluster_state, id),
        carrier,
        heartbeat_age_ms: view.moved_at.map(|at| age_ms(at, now)),
        heard_age_ms: view.heard_at.map(|at| age_ms(at, now)),
        version: row.map(|row| row.version.clone()),
    }
}

/// The log first, then both witnesses, then what the node says.
fn state(view: &PeerView, cluster_state: &ClusterState) -> NodeState {
    let said = view.status.filter(|_| view.fresh);
    match (said, view.still) {
        _ if cluster_state.is_evicted(view.node) => NodeState::Evicted,
        (Some(said), _) if said.readiness == Readiness::DatabaseBehind => NodeState::DatabaseBehind,
        (Some(_), Some(true)) => NodeState::LostDatabase,
        (Some(said), _) if said.readiness == Readiness::Ready && !cluster_state.ready().contains(&view.node) => {
            NodeState::Unlisted
        }
        (Some(said), _) => said.readiness.into(),
        (None, Some(true)) => NodeState::Lost,
        (None, None) if view.heard_at.is_none() && view.moved_at.is_none() => NodeState::Unknown,
        (None, _) => NodeState::LostLink,
    }
}

fn digest(cluster_state: &ClusterState, node: NodeId) -> DigestVerdict {
    // Who was put out has no votes any more.
    if let Some(index) = cluster_state.evicted().get(&node) {
        return DigestVerdict::Differs(index.0);
    }
    match (cluster_state.agreement(node), cluster_state.vote(node)) {
        (Some(Agreement::Agrees(index)), _) => DigestVerdict::Agrees(index.0),
        (Some(Agreement::Differs(index)), _) => DigestVerdict::Differs(index.0),
        (Some(Agreement::Split(index)), _) => DigestVerdict::Split(index.0),
        (None, Some((index, _))) => DigestVerdict::Voted(index.0),
        (None, None) => DigestVerdict::None,
    }
}

fn checkpoint<L: Log>(node: &Node<L>) -> Option<CheckpointStatus> {
    let (index, at) = node.health.checkpoint?;
    // Agreed time stands still while the log does.
    let real_ms = node
        .health
        .requested_at
        .get(&index)
        .and_then(|at| u64::try_from(at.elapsed().as_millis()).ok());
    Some(CheckpointStatus {
        index: index.0,
        age_ms: real_ms.or(at.map(|at| behind_ms(node, at))),
    })
}

fn evicted<L: Log>(node: &Node<L>) -> Vec<EvictedNode> {
    let evicted = node.replica.cluster_state().evicted().iter();
    let named = evicted.map(|(id, index)| EvictedNode {
        node: node.admin.node_name(*id).into_owned(),
        index: Some(index.0),
    });
    named.collect()
}

/// The newest entry known to be committed.
fn newest<L: Log>(node: &Node<L>) -> Index {
    node.replica.committed()
}

/// Agreed time from `time` to the newest entry, in milliseconds.
fn behind_ms<L: Log>(node: &Node<L>, time: AgreedTime) -> u64 {
    node.statistics.committed_time.0.saturating_sub(time.0) / NS_PER_MS
}

fn age_ms(at: Mono, now: Mono) -> u64 {
    now.since(at) / NS_PER_MS
}
