//! What the status shows of the hosts' [health](quorate_membership::health), and of their writes.

use quorate_host::writes::Rate;
pub use quorate_membership::health::Part;
use quorate_membership::health::{Fitness, HostHealth};
use quorate_protocol::log::NodeId;
use serde::{Deserialize, Serialize};

/// What a node tells the others over its links. Nodes of release 0.3.0 read it, so its fields must stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Load {
    pub waits_percent: u8,
    pub runs_percent: u8,
    pub disk_ms: u32,
    pub free_disk_bytes: Option<u64>,
    /// It has entries that it should have executed by now.
    pub lags: bool,
    pub store_ms: u32,
    /// The round trip to each other node.
    pub links_ms: Vec<(NodeId, u32)>,
    /// For each snapshot, its time according to the log and its real time, in nanoseconds.
    pub snapshots: Vec<(u64, u64)>,
}

/// An ailment in words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slow {
    /// What it is.
    pub part: Part,
    /// The measurement, for people.
    pub found: String,
}

/// One host in a status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCondition {
    /// Its name.
    pub node: String,
    /// In `state_dir`.
    pub free_disk_bytes: Option<u64>,
    /// It is empty if nothing is.
    pub slow: Vec<Slow>,
}

/// What the node, the member and etcd write on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostWrites {
    /// Its name.
    pub host: String,
    /// All three together.
    #[serde(flatten)]
    pub rate: Rate,
}

/// One host's verdict for scripts and the console.
#[derive(Debug, Clone, Serialize)]
pub struct HostVerdict {
    host: String,
    fitness: Fitness,
    ailments: Vec<Slow>,
}

impl HostVerdict {
    /// Without its measurements.
    #[must_use]
    pub fn of(health: &HostHealth) -> HostVerdict {
        HostVerdict {
            host: health.host.clone(),
            fitness: health.fitness,
            ailments: health
                .ailments
                .iter()
                .map(|it| Slow {
                    part: it.part(),
                    found: it.to_string(),
                })
                .collect(),
        }
    }
}

impl HostCondition {
    /// `None`: it is not heard.
    #[must_use]
    pub fn of(health: &HostHealth) -> Option<HostCondition> {
        let mut slow = HostVerdict::of(health).ailments;
        slow.retain(|it| !matches!(it.part, Part::Clock | Part::Address)); // release 0.3.0 cannot read these
        Some(HostCondition {
            node: health.host.clone(),
            free_disk_bytes: health.vitals.as_ref()?.disk.free_bytes,
            slow,
        })
    }
}

impl HostWrites {
    /// `None`: they are not measured yet.
    #[must_use]
    pub fn of(health: &HostHealth) -> Option<HostWrites> {
        let vitals = health.vitals.as_ref()?;
        let all = vitals
            .writes
            .into_iter()
            .chain(vitals.node.as_ref().and_then(|node| node.writes));
        Some(HostWrites {
            host: health.host.clone(),
            rate: all.reduce(Rate::and)?,
        })
    }
}
