//! What one position of the log holds.

use serde::{Deserialize, Serialize};

use super::{
    ActRef, AgreedTime, Button, Chain, Finding, Index, NodeId, Operator, Order, SeatInput, Signatures, Size,
    SnapshotCommand, Step, Term,
};

/// Names one offered input for ever: an input is in the log at most once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct InputId {
    /// The node that took the input in.
    pub origin: NodeId,
    /// Start of that node's process, from the database, growing.
    pub incarnation: u64,
    /// 1, 2, 3, ... within the incarnation; offered and appended in this order, without gaps.
    pub sequence: u64,
}

impl std::fmt::Display for InputId {
    /// origin.incarnation.sequence
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "{}.{}.{}", self.origin.0, self.incarnation, self.sequence)
    }
}

/// The payload of an input. For the log, it is bytes with a kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// From one of the origin's TAPs: an IP packet (mode `nat`) or an Ethernet frame (mode `l2`).
    Frame {
        /// For which network card of the guest, from 0.
        nic: u8,
        /// The client completed a handshake with the origin's edge, and takes segments with so much payload; the guest does not
        /// know of it yet (see `nat::cookies`).
        proved: Option<u16>,
        /// The bytes.
        #[serde(with = "super::octets")]
        bytes: Vec<u8>,
    },
    /// Typed at a console: bytes for a serial port. Like [`Payload::Button`] and [`Payload::Readmit`], it only counts while there
    /// are no operators.
    Serial {
        /// Which port of the board, from 0.
        port: u8,
        /// The bytes.
        #[serde(with = "super::octets")]
        bytes: Vec<u8>,
    },
    /// Somebody presses a button of the board.
    Button(Button),
    /// Which nodes let packets out from now on, as the sequencer sees them. Only counts in an entry of its origin, like
    /// [`Payload::Snapshot`] and [`Payload::RealTime`].
    Membership {
        /// Nodes that are ready, ascending.
        ready: Vec<NodeId>,
        /// Nodes that compute and vote, and let nothing out: they have no uplink, for instance. Ascending.
        witnesses: Vec<NodeId>,
        /// How many nodes the cluster has, ready or not, by the sequencer's settings.
        nodes: u16,
    },
    /// From the sequencer: every node takes a snapshot of its state at the end of this entry, for a checkpoint.
    Snapshot {
        /// Who stores it.
        uploader: NodeId,
    },
    /// The origin's vote: the digest of its state after an earlier entry.
    Digest {
        /// After this entry.
        index: Index,
        /// Of everything replicated.
        digest: [u8; 32],
        /// How many nodes the cluster has by the origin's settings; filled in by its replica.
        nodes: u16,
    },
    /// From the uploader: the snapshot at the end of an earlier entry is in the database.
    Stored {
        /// That entry.
        index: Index,
        /// Digest of what is stored.
        digest: [u8; 32],
    },
    /// The operator's word that an evicted node may come back.
    Readmit {
        /// Which.
        node: NodeId,
    },
    /// What real time is, by the sequencer's wall clock: the gateway tells the guest.
    RealTime {
        /// How far it is ahead of agreed time, in nanoseconds.
        ahead_ns: i64,
    },
    /// Signed by an operator: console input, a button, or a readmission.
    Order(Box<Order>),
    /// These may give orders, as the origin's settings say. It counts when most nodes say the same.
    Operators(Vec<Operator>),
    /// Somebody changes the size of the guest. It only counts while there are no operators.
    Resize(Size),
    /// Keys and the pointer of a person at a seat. They only count while there are no operators.
    Seat(SeatInput),
    /// A step of an upgrade. It only counts while there are no operators.
    Upgrade(Step),
    /// What the origin found out about the version on trial.
    Tried {
        /// The entry that began the trial.
        since: Index,
        /// What it found.
        finding: Finding,
    },
    /// From the sequencer: the guest's disks are busy for so many milliseconds more, because checkpoints cannot follow its writes.
    DiskPause {
        /// How long.
        ms: u16,
    },
    /// Somebody creates, reverts to or deletes a named snapshot. It only counts while there are no operators.
    SnapshotCommand(SnapshotCommand),
}

impl Payload {
    /// A packet or frame for the guest's first network card.
    #[must_use]
    pub fn frame(bytes: Vec<u8>) -> Payload {
        Payload::Frame {
            nic: 0,
            proved: None,
            bytes,
        }
    }

    /// Whether somebody waits for the guest's reaction to it. Payloads that are not for the guest are appended with the
    /// next entry.
    #[must_use]
    pub fn is_for_guest(&self) -> bool {
        matches!(self, Payload::Frame { .. }) || self.act().is_some_and(ActRef::is_for_guest)
    }

    /// The step of an upgrade that it brings, signed or not.
    #[must_use]
    pub fn step(&self) -> Option<&Step> {
        match self.act()? {
            ActRef::Upgrade(step) => Some(step),
            _ => None,
        }
    }

    /// Whether it may wait for the next entry that is due anyway.
    #[must_use]
    pub fn may_wait(&self) -> bool {
        matches!(self, Payload::Digest { .. } | Payload::RealTime { .. })
    }
}

/// One input of an entry. Inputs of the sequencer itself (membership) have ids like all others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Input {
    /// Its name.
    pub id: InputId,
    /// What it carries.
    pub payload: Payload,
}

/// The part of an entry that lets time pass: guest time runs from the predecessor's `until` to this one's, linearly over
/// `ticks` instructions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Instructions the guest may execute.
    pub ticks: u64,
    /// Agreed time at the end of the entry.
    pub until: AgreedTime,
}

impl Grant {
    /// Most instructions of one entry: a hundred times what a sequencer grants, and a fast host needs seconds for them.
    pub(crate) const TICKS_MAX: u64 = 1 << 32;
    /// Most agreed time that one entry lets pass, in nanoseconds: ten times what a sequencer grants.
    pub const PASSES_NS_MAX: u64 = 10_000_000_000;
}

/// One position of the log, complete. Build with [`Entry::by`], which computes the chain hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its position.
    pub index: Index,
    /// The reign that appended it.
    pub term: Term,
    /// Names this append: an in-doubt append is resolved by reading it back.
    pub id: u128,
    /// Chain hash of the predecessor.
    pub previous: Chain,
    /// Chain hash of this entry.
    pub chain: Chain,
    /// What it feeds the machine, in order.
    pub inputs: Vec<Input>,
    /// How much time it lets pass.
    pub grant: Grant,
    /// Genesis only: digest of the machine's definition and the cluster's settings.
    pub config: Option<[u8; 32]>,
    /// The node that appended it.
    pub author: NodeId,
    /// Who vouches for it: not part of the chain, which they sign.
    pub signatures: Option<Signatures>,
}

impl Entry {
    /// The seats for which it has input, whether that counts or not.
    pub fn seats_used(&self) -> impl Iterator<Item = u8> {
        self.inputs.iter().filter_map(|input| match input.payload.act()? {
            ActRef::Seat(used) => Some(used.seat),
            _ => None,
        })
    }
}
