//! What a node says of itself and of all hosts. Do not rename fields: scripts read `quorate status --json`.

use quorate_history::graphs::Usage;
use quorate_membership::health::HostHealth;
use quorate_membership::report::{HostReport, NodeReport, add_node};
use quorate_membership::survey::{StoreKind, Survey};
use quorate_protocol::replica::Readiness;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::probes::PathStatus;
use super::{
    CheckpointStatus, DigestAt, DiskStatus, EdgeStatus, EvictedNode, MemoryStatus, NodeRole, NodeStatus, PeerStatus,
    Service, SnapshotStatus, StoppedMachine, UpgradeStatus,
};
use crate::load::HostCondition;
use crate::peers::PeerCounters;

/// The percentiles of a status cover this many of the last round trips: a few seconds of a busy log.
pub(crate) const PERCENTILE_SAMPLES: usize = 4096;

/// How a node is.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Status {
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
    /// What the probes have found.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathStatus>,
    /// The hosts' free disk space and slow components.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<HostCondition>,
    /// What the monitors have measured.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub health: Vec<HostHealth>,
    /// What the hosts have said last.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub reports: Vec<HostReport>,
    /// What the guest has used; `None`: the node runs no guest.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
    /// What a node without a guest waits for.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Option::is_none")]
    pub waits: Option<String>,
    /// The addresses at which clients reach the guest.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<std::net::IpAddr>,
    /// The guest's troubles, clock and agent; `None`: the node is not at the log's end.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Option::is_none")]
    pub guest: Option<quorate_guest::state::GuestView>,
    /// How far the node has come on its way to the log's end.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Option::is_none")]
    pub replay: Option<quorate_membership::report::Replay>,
}

/// A node of another version may have another form of a part, and `quorate status --json` has another one of `health`.
fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(from: D) -> Result<T, D::Error> {
    Ok(serde_json::from_value(serde_json::Value::deserialize(from)?).unwrap_or_default())
}

impl Status {
    /// For a node without a main loop, which gathers no reports: its only one has the states of the nodes in this status.
    #[must_use]
    pub fn with_own_report(mut self) -> Status {
        let others = self.nodes.iter().map(|node| (node.node.clone(), node.state));
        let own = NodeReport {
            states: others.chain([(self.node.clone(), self.readiness.into())]).collect(),
            ..NodeReport::default()
        };
        add_node(&mut self.reports, &self.node, own);
        self
    }

    /// The answer on the admin socket. It always has `paths`: without that key, the commands of release 0.5.0 give no NIC a port.
    pub(super) fn into_answer(self) -> serde_json::Value {
        let mut answer = serde_json::json!(self);
        answer["paths"] = serde_json::json!(self.paths);
        answer
    }

    /// The kind of the node's store.
    #[must_use]
    pub fn store_kind(&self) -> StoreKind {
        quorate_store::kind(&self.store)
    }

    /// `None`: the node has not asked the members of the built-in store yet.
    #[must_use]
    pub fn survey(&self) -> Option<Survey> {
        let store = self.store_kind();
        let is_known = store != StoreKind::BuiltIn || self.reports.iter().any(|report| report.member.is_some());
        is_known.then(|| Survey::of(store, self.reports.clone(), self.health.clone()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::test::status;

    #[test]
    fn a_part_of_another_form_costs_only_that_part() {
        let mut answer = status().with_own_report().into_answer();
        assert_eq!(answer["paths"], json!([]));
        answer["health"] = json!([{ "host": 7 }]);
        answer["waits"] = json!("waiting for the database");
        let read: Status = serde_json::from_value(answer).unwrap();
        assert!(read.health.is_empty());
        assert_eq!(
            (read.reports.len(), read.waits.as_deref()),
            (1, Some("waiting for the database"))
        );
    }
}
