//! What a node says of itself and of all hosts. Do not rename fields: scripts read `quorate status --json`.

use quorate_history::graphs::Usage;
use quorate_membership::health::HostHealth;
use quorate_membership::report::{HostReport, NodeReport, add_node};
use quorate_membership::survey::{StoreKind, Survey};
use quorate_protocol::replica::Readiness;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::probes::PathStatus;
use super::successor::successor;
use super::{
    CheckpointStatus, DigestAt, DiskStatus, EdgeStatus, EvictedNode, MemoryStatus, NodeRole, NodeStatus, PeerStatus,
    Service, SnapshotStatus, StoppedMachine, UpgradeStatus,
};
use crate::load::HostCondition;
use crate::peers::PeerCounters;

/// The percentiles of a status cover this many of the last round trips: a few seconds of a busy log.
pub const PERCENTILE_SAMPLES: usize = 4096;

successor! {
    /// How a node is.
    struct Status {
        /// Name of the machine.
        pub machine: String,
        /// Name of the node.
        pub node: String,
        /// Version of the program.
        pub version: String,
        /// The version that the log names, and the one on trial.
        #[serde(default)]
        pub upgrade: UpgradeStatus,
        /// Time since its start.
        pub uptime_ms: u64,
        /// The entry after which it began to run the guest: the log's first one, or that of a checkpoint. Its console has only what
        /// the guest said after it.
        #[serde(default)]
        pub started_after: u64,
        /// What it does for the log.
        pub role: NodeRole,
        /// Name of the sequencer, if it knows.
        pub sequencer: Option<String>,
        /// The newest term it knows.
        pub term: u64,
        /// Whether it lets packets out.
        pub readiness: Readiness,
        /// Whether an operator took it out of service.
        #[serde(default)]
        pub service: Service,
        /// Newest entry known to be committed.
        pub committed: u64,
        /// Newest entry applied.
        pub applied: u64,
        /// Guest time at the end of that entry, nanoseconds since the UNIX epoch.
        pub agreed_time_ns: u64,
        /// Agreed time minus this host's time: negative after a pause. `None`: the node does not follow the log.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub clock_offset_ms: Option<i64>,
        /// By how much execution is behind the newest committed entry, in agreed time.
        pub lag_ms: u64,
        /// `busy`, `idle` or `stopped`.
        pub activity: String,
        /// The last message of the guest's kernel if it crashed and the guest was not restarted since.
        #[serde(default)]
        pub crash: Option<String>,
        /// Why the machine is off, if it failed and was not restarted since.
        #[serde(default)]
        pub stopped: Option<StoppedMachine>,
        /// The guest's disks, in its order.
        #[serde(default)]
        pub disks: Vec<DiskStatus>,
        /// The guest's processors, if it can have several.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub cpus: Option<machine::CpuCount>,
        /// The guest's memory, if it can change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub memory: Option<MemoryStatus>,
        /// This node's inputs that wait for their commit.
        pub pending_inputs: u64,
        /// Time of an append, median; 0: none lately.
        pub append_p50_us: u64,
        /// Time of an append, 99th percentile.
        pub append_p99_us: u64,
        /// How many appends it may have under way at once.
        #[serde(default)]
        pub append_depth: u8,
        /// How long a write to the database takes it: the shortest of its last heartbeats.
        #[serde(default)]
        pub write_us: Option<u32>,
        /// The longest that the machine ran for one entry, in microseconds: inputs wait meanwhile.
        #[serde(default)]
        pub longest_entry_us: u64,
        /// This node's part in the last checkpoints.
        #[serde(default)]
        #[serde(rename = "captures")]
        pub snapshots: SnapshotStatus,
        /// Statements sent to the store since the start.
        pub statements: u64,
        /// Inputs committed since the start, of all nodes.
        pub inputs: u64,
        /// Bytes of inputs in the entries committed since the start.
        #[serde(default)]
        pub log_bytes: u64,
        /// Guest instructions executed since the start.
        pub executed: u64,
        /// The node that answers for the guest on a segment, and sends what the guest begins; `None`: no node is ready.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub speaker: Option<String>,
        /// Packets at the edge.
        pub edge: EdgeStatus,
        /// The other nodes.
        pub peers: Vec<PeerStatus>,
        /// All nodes.
        #[serde(default)]
        pub nodes: Vec<NodeStatus>,
        /// The newest agreed checkpoint.
        #[serde(default)]
        pub checkpoint: Option<CheckpointStatus>,
        /// How far checkpoints are behind; `None`: there are none by the settings.
        #[serde(default)]
        pub checkpoints: Option<super::CheckpointsStatus>,
        /// The newest backup that this host has made.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub backup: Option<CheckpointStatus>,
        /// What the database lacks of this node's entries, in words, if the node waits because of that.
        #[serde(default)]
        pub behind: Option<String>,
        /// Why the node's copy of the machine lacks some of what it has run.
        #[serde(default)]
        pub copy_fault: Option<String>,
        /// The evicted nodes.
        #[serde(default)]
        pub evicted: Vec<EvictedNode>,
        /// During a split: the index at which no state has a majority.
        #[serde(default)]
        pub split: Option<u64>,
        /// The operators: only they can type at the console, reset the board and readmit nodes. Nobody: who is root on a node.
        #[serde(default)]
        pub operators: Vec<String>,
        /// Inputs since the start that did not count, because no operator signed them.
        #[serde(default)]
        pub ignored: u64,
        /// What the links counted.
        pub links: PeerCounters,
        /// Digest of the machine after an entry, the last one it was computed for.
        pub digest: Option<DigestAt>,
        /// The store, without its password.
        pub store: String,
        /// Whether the store answers.
        pub store_available: bool,
        /// The members of the built-in store.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub store_members: Vec<quorate_store::etcd::status::MemberStatus>,
    }
    struct WholeStatus {
        /// What the probes have found.
        pub paths: Vec<PathStatus>,
        /// What release 0.3.0 knows of the hosts' health.
        pub hosts: Vec<HostCondition>,
        /// What the monitors have measured.
        pub health: Vec<HostHealth>,
        /// What the hosts have said last.
        pub reports: Vec<HostReport>,
        /// `None`: it runs no guest.
        pub usage: Option<Usage>,
        /// Why not.
        pub waits: Option<String>,
        /// At which clients reach the guest.
        pub addresses: Vec<std::net::IpAddr>,
        /// `None`: the node is not at the log's end.
        pub guest: Option<quorate_guest::state::GuestView>,
        /// How far it has come on its way there.
        pub replay: Option<quorate_membership::report::Replay>,
    }
}

impl From<Status> for WholeStatus {
    fn from(status: Status) -> WholeStatus {
        let mut whole = WholeStatus::with_defaults(status);
        whole.reports = Vec::from_iter(whole.store_members.iter().map(|member| member.to_report()));
        let others = whole.nodes.iter().map(|node| (node.node.clone(), node.state));
        let own = NodeReport {
            states: others.chain([(whole.node.clone(), whole.readiness.into())]).collect(),
            ..NodeReport::default()
        };
        add_node(&mut whole.reports, &whole.node, own);
        whole
    }
}

impl WholeStatus {
    /// A node of another version may lack a part, or have another form of it.
    pub(super) fn read(answer: &serde_json::Value) -> serde_json::Result<WholeStatus> {
        fn part<T: DeserializeOwned>(value: &serde_json::Value) -> Option<T> {
            T::deserialize(value).ok()
        }
        let released = WholeStatus::from(Status::deserialize(answer)?);
        Ok(WholeStatus {
            paths: part(&answer["paths"]).unwrap_or_default(),
            hosts: part(&answer["hosts"]).unwrap_or_default(),
            health: part(&answer["health"]).unwrap_or_default(),
            reports: part(&answer["reports"]).unwrap_or(released.reports),
            usage: part(&answer["usage"]),
            waits: part(&answer["waits"]),
            addresses: part(&answer["addresses"]).unwrap_or_default(),
            guest: part(&answer["guest"]),
            replay: part(&answer["replay"]),
            ..released
        })
    }

    /// `None`: the node has not asked the members of the built-in store yet.
    #[must_use]
    pub fn survey(&self) -> Option<Survey> {
        let store = store_kind(&self.store);
        let is_known = store != StoreKind::BuiltIn || self.reports.iter().any(|report| report.member.is_some());
        is_known.then(|| Survey::of(store, self.reports.clone(), self.health.clone()))
    }
}

/// That of the store with this `url`.
fn store_kind(url: &str) -> StoreKind {
    match url.split_once(':') {
        Some(("etcd", _)) => StoreKind::BuiltIn,
        Some(("sqlite", _)) => StoreKind::File,
        _ => StoreKind::Database,
    }
}
