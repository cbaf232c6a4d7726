//! The interface of a replica: the events it receives and the actions it returns.

use std::ops::Add;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::log::moving::MoveNotice;
use crate::log::{
    APPENDS_MAX, AgreedTime, Appended, Entry, Head, Index, InputId, Keys, Lease, LogError, NewRow, NodeId, Offer,
    Operator, Payload, Row, Signature, Term,
};
use crate::replica::cluster_state::{AuditAction, Ignored};

/// A moment of the monotonic clock: nanoseconds since some start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mono(pub u64);

impl Mono {
    /// Nanoseconds from `earlier` to this moment; 0 if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Mono) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// The moment `ns` nanoseconds before this one.
    #[must_use]
    pub fn before(self, ns: u64) -> Mono {
        Mono(self.0.saturating_sub(ns))
    }
}

/// The moment so many nanoseconds later.
impl Add<u64> for Mono {
    type Output = Mono;

    fn add(self, ns: u64) -> Mono {
        Mono(self.0.saturating_add(ns))
    }
}

/// The time at which an event is handled. Both are in nanoseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Now {
    /// A clock that never goes backwards and counts time the process was stopped (CLOCK_BOOTTIME).
    pub mono: Mono,
    /// The host's wall clock since the UNIX epoch: may be skewed, may jump.
    pub wall: u64,
}

/// Settings of a replica.
#[derive(Debug, Clone)]
pub struct Settings {
    /// This node.
    pub me: NodeId,
    /// How many nodes the cluster has.
    pub nodes: u16,
    /// Start of this process (see [`crate::log::Log::incarnate`]).
    pub incarnation: u64,
    /// A lease lasts this long without renewal. Default 1 s.
    pub lease: Duration,
    /// An idle grant may lead real time by this much. Default 50 ms.
    pub lead_max: Duration,
    /// How many of the guest's processors a core of this host may have to run; not 0.
    pub cpus_per_core: u64,
    /// Not ready when the log was not confirmed (by a read or append of our own) for this long. Default 1.5 s.
    pub confirm_max: Duration,
    /// Not ready when the executor is this far behind the newest committed entry, in agreed time. Default 1 s.
    pub lag_max: Duration,
    /// A follower reads the database at least this often. Default 750 ms.
    pub watch_every: Duration,
    /// Most bytes of inputs in one entry. Default 1 MiB.
    pub entry_bytes_max: usize,
    /// Most inputs of this node that wait for their commit; more are refused. Default 4096.
    pub pending_max: usize,
    /// Which of the guest's network cards get Ethernet frames (mode `l2`), not IP packets. Default: none.
    pub transparent: Vec<bool>,
    /// As sequencer, ask for a checkpoint this often; `None`: never. Default 10 s.
    pub checkpoint_every: Option<Duration>,
    /// How the loss of a node is noticed.
    pub detect: Detect,
    /// What matters when hosts are far apart.
    pub apart: Apart,
    /// Outputs wait for votes: these are appended at once.
    pub votes_urgent: bool,
    /// Seed for append ids.
    pub seed: u64,
    /// This node signs what it offers and appends, and checks what the others do. `None`: nothing is signed or checked, as in
    /// most simulations, where it would take most of the time.
    pub keys: Option<Keys>,
    /// Who may type at the console, reset the machine and readmit nodes. Default: nobody is listed, and every node may.
    pub operators: Vec<Operator>,
}

/// How the loss of a node is noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Detect {
    /// False: a fixed set of nodes. As sequencer, this node lists all nodes that were not evicted, even if they are down.
    pub enabled: bool,
    /// A node without a message on its link for this long does not count as ready. Default 500 ms: five statuses.
    pub status_max: Duration,
    /// A node whose heartbeat in the database stands still for this long does not count as ready either. Default 5 s.
    pub heartbeat_max: Duration,
}

impl Default for Detect {
    fn default() -> Detect {
        Detect {
            enabled: true,
            status_max: Duration::from_millis(500),
            heartbeat_max: Duration::from_secs(5),
        }
    }
}

/// What matters when hosts are far apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Apart {
    /// So many appends may be under way when the database is close; not 0. Default 1.
    pub appends_min: u8,
    /// The same when it is far; from `appends_min` to [`APPENDS_MAX`], the default.
    pub appends_max: u8,
    /// The sequencer hands over to a node that has written clearly faster for this long; `None`: never. Default 30 s.
    pub move_after: Option<Duration>,
    /// Entries and inputs use at most so many bytes a second of the link to each peer; not 0. Default: no limit.
    pub link_bytes_per_s: Option<u64>,
}

impl Default for Apart {
    fn default() -> Apart {
        Apart {
            appends_min: 1,
            appends_max: APPENDS_MAX,
            move_after: Some(Duration::from_secs(30)),
            link_bytes_per_s: None,
        }
    }
}

/// A node's heartbeat as it was just read from the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Beat {
    /// Which node.
    pub node: NodeId,
    /// Grows with every heartbeat.
    pub counter: u64,
    /// Its age by the database's clock, in nanoseconds. Only used for the first heartbeat that is seen.
    pub age_ns: u64,
}

/// An event.
#[derive(Debug, Clone)]
pub enum Event {
    /// Time passed; due at [`Replica::deadline`](super) at the latest.
    Tick,
    /// This node's edge or console has an input. Answered by `Action::Refused` if the queue is full.
    Local(Payload),
    /// The same of a frame, but nothing else is done before the next event: more frames may follow, and are offered together.
    Frame(Payload),
    /// This node's edge is fit (uplink, TAP) or not: readiness takes it into account.
    Edge {
        /// Fit.
        fit: bool,
    },
    /// An operator takes this node out of service, or puts it back: it goes on computing and voting, and hands its term over.
    Drain(bool),
    /// An authenticated link to a peer is up.
    PeerUp(NodeId),
    /// The link to a peer broke: that the peer is gone is likely, not certain.
    PeerDown(NodeId),
    /// A message from a peer.
    Peer(NodeId, PeerMessage),
    /// The answer to the [`Action::Log`] with this tag.
    Log(u64, Result<LogReply, LogError>),
    /// The executor finished an entry.
    Applied(Applied),
    /// The heartbeats of all nodes that wrote one were read from the database.
    Heartbeats(Vec<Beat>),
    /// This node's heartbeat was written, which took so many nanoseconds.
    Wrote(u64),
    /// The store has sessions for so many appends at once (see [`crate::log::Log::keep_sessions`]). At first it has one.
    Sessions(u8),
    /// This node has stored more of the snapshot at this index.
    Storing(Index),
    /// The guest has written to its disks, or a checkpoint has taken some of that.
    Written(Written),
    /// This node ends, and no other one serves: it lets no more time pass, and leaves a checkpoint.
    Part,
}

/// What the guest has written to its disks. A block counts once between two snapshots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// All that the disks hold beyond their images.
    pub held_bytes: u64,
    /// Since the node started.
    pub bytes: u64,
    /// Since the newest checkpoint that counts,
    pub unstored_bytes: u64,
    /// which is this one, as far as the executor has come.
    pub stored: Option<Index>,
}

/// What the executor saw while it applied one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Applied {
    /// Which entry.
    pub index: Index,
    /// What the guest does now.
    pub activity: Activity,
    /// Something waits for the next entry, such as the gateway's answers for the guest: append one soon.
    pub gateway_pending: bool,
    /// Instructions executed.
    pub executed: u64,
    /// Host time the machine ran, in nanoseconds.
    pub ran_ns: u64,
    /// Other threads of the host had priority during this entry, so its duration does not show the machine's full speed.
    pub yielded: bool,
}

/// What the guest does at the end of an entry (see the machine crate's type of the same name).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activity {
    /// Executes instructions.
    Busy,
    /// Waits for an interrupt.
    Idle {
        /// When its next timer fires.
        next_timer: Option<AgreedTime>,
    },
    /// Stopped for good.
    Stopped,
}

/// Why a node cannot continue with its current state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReloadCause {
    /// Nobody knows whose state was right at this index.
    Split(Index),
    /// The store does not have this entry any more, though it was committed.
    TakenBack(Index),
    /// What the store has after this entry does not fit it: it took back entries, and others are there now, or the log is
    /// damaged. That it is if it happens again at the same entry.
    Misfit {
        /// The last one that this node knows.
        end: Index,
        /// What does not fit.
        what: String,
    },
    /// `quorate db recover` is writing the log.
    Recovering,
}

impl std::fmt::Display for ReloadCause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ReloadCause::Split(index) => write!(f, "no state had a majority at entry {}", index.0),
            ReloadCause::TakenBack(index) => write!(f, "the database lost committed entries, up to entry {}", index.0),
            ReloadCause::Recovering => f.write_str("`quorate db move` or `db recover` has closed the store"),
            ReloadCause::Misfit { end, what } => write!(f, "the log does not go on from entry {}: {what}", end.0),
        }
    }
}

/// An action for the shell, which carries out all actions in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Ask the store; answer with [`Event::Log`] and the same tag.
    Log(u64, LogRequest),
    /// Send to a peer; lost silently if there is no link.
    Send(NodeId, PeerMessage),
    /// This entry is committed and fits: apply it. Comes exactly once an index, ascending, without holes.
    Execute(Arc<Entry>),
    /// The input offered by [`Event::Local`] could not be queued.
    Refused(Payload),
    /// This node's own input is in the log now; also said of the membership inputs it made itself as sequencer.
    Acknowledged(InputId, Index),
    /// This node became, or is no longer, ready: the shell sets the TAP's carrier and the edge's permission to emit. A
    /// process that was stopped does not know: the shell lets the outputs of an entry out only after it handed
    /// [`Event::Applied`] in and did what that answered.
    Readiness(Readiness),
    /// Most nodes agree with the checkpoint that this node stored at this index: older ones are not needed any more.
    Stored(Index),
    /// This node's role changed; why, if the cause is here.
    Role(Role, Option<Cause>),
    /// More than half of the nodes say that this node's state at this index was wrong: it must stop with exit code 70.
    Evicted(Index),
    /// The same of another node, by the entry that was just committed.
    PeerEvicted(NodeId, Index),
    /// By the entry that was just committed, the operator of this name did something.
    Ordered(String, AuditAction),
    /// An input that this node took in does not count: there are operators, and it is no order of theirs.
    Ignored(NodeId, Ignored),
    /// This node cannot go on with this log as it is. If the store has all that it has run, it computes its
    /// state again from the last agreed checkpoint. No further action follows.
    Reload(ReloadCause),
    /// Our own invariant is broken, or the log is damaged: stop the node with exit code 70 and this text.
    Fatal(String),
}

/// Whether this node may let outputs out, and if not why.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Readiness {
    /// It may.
    Ready,
    /// The log was not confirmed within the limit.
    #[default]
    Unconfirmed,
    /// The executor is behind: starting, or too slow.
    CatchingUp,
    /// The edge says no (uplink lost, TAP gone).
    EdgeUnfit,
    /// An operator took it out of service.
    Draining,
    /// It could, but the log does not list it: no sequencer sees it, or the entry that lists it is yet to come.
    Unlisted,
    /// Nobody knows whose state is right: everything stands still.
    Split,
    /// Its state was another one than that of most nodes: it is out.
    Evicted,
    /// The database lacks entries that this node or another one has run.
    DatabaseBehind,
}

impl Readiness {
    /// Whether the node executes current entries, and so votes on its state.
    #[must_use]
    pub fn votes(self) -> bool {
        matches!(self, Readiness::Ready | Readiness::Unlisted) || self.is_silent_node()
    }

    /// Whether the node may send outputs, if the log lists it. A node that is being drained still sends its pending
    /// outputs.
    #[must_use]
    pub fn may_emit(self) -> bool {
        matches!(self, Readiness::Ready | Readiness::Draining)
    }

    /// Whether the node executes current entries but accepts no new traffic.
    #[must_use]
    pub(crate) fn is_silent_node(self) -> bool {
        matches!(self, Readiness::EdgeUnfit | Readiness::Draining)
    }

    /// Whether the node is present and executes entries. During a split, no node can do more.
    #[must_use]
    pub fn takes_part(self) -> bool {
        matches!(self, Readiness::Ready | Readiness::Split)
    }
}

/// The role of this node in the agreement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It follows; the sequencer is this node as far as it knows.
    Follower(Option<NodeId>),
    /// It took the lease and is writing its barrier.
    Candidate(Term),
    /// It appends.
    Sequencer(Term),
}

/// Why a node takes the lease, or gives it up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Nobody renewed it in time.
    LeaseEnded,
    /// The link to the sequencer broke, or it said that it gave up.
    SequencerLost,
    /// The sequencer said nothing for so many milliseconds.
    SequencerSilent(u64),
    /// For longer than the lease nothing got into the log, or the log could not be read.
    LogStuck,
    /// Its executor is behind, or much slower than others.
    TooSlow,
    /// It serves nobody, and hears nobody who does.
    Alone,
    /// Most nodes say that it leaves out what is offered to it.
    VotedOut,
    /// An operator takes it out of service, and another one is ready.
    Draining,
    /// The lease goes to a node that writes to the database clearly faster, or leaves a sick host.
    Moved,
    /// Another node has the lease.
    Replaced,
}

/// A request to a store (see [`crate::log::Log`]).
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // the trait's methods say what each means
pub enum LogRequest {
    Tail { from: Index, limit: u32 },
    Watch,
    Take { seen: Lease, lease: Duration },
    Renew { term: Term, lease: Duration },
    Barrier(NewRow),
    Append { row: NewRow, ahead: u8 },
}

/// The reply of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // the trait's methods say what each means
pub enum LogReply {
    Tail(Vec<Row>),
    Watch(Lease, Head),
    Take(Option<Term>),
    Renew(Option<u64>),
    Appended(Appended),
}

/// A message between nodes, over an authenticated, ordered link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// To the sequencer: append these; in order of their sequence numbers.
    Offer(Offer),
    /// To all: the sequencer does not append this offer of the sender.
    Overdue(Offer),
    /// From the sequencer: this row is committed (doorbell). The encoded entry is checked like one read from the store.
    Committed {
        /// Position.
        index: Index,
        /// Reign.
        term: Term,
        /// Name of the append.
        id: u128,
        /// The encoded entry.
        #[serde(with = "crate::log::octets")]
        entry: Vec<u8>,
    },
    /// Sent by every node to every other about 10 times a second and when it changes.
    Status {
        /// Highest index applied.
        applied: Index,
        /// Highest index that it has, and could apply.
        known: Index,
        /// Whether it is ready.
        readiness: Readiness,
        /// Instructions a second while the guest was busy, as measured lately; 0: not known.
        ticks_per_s: u64,
        /// The term in which the sender is sequencer, while the store confirms it.
        sequencing: Option<Term>,
        /// The term whose sequencer the sender reaches, while that says that it is one.
        hears: Option<Term>,
        /// The term whose sequencer leaves out what is offered to it.
        suspects: Option<Term>,
        /// Whom the sender has a link to, ascending.
        links: Vec<NodeId>,
        /// Where the sequencer should be.
        placement: Placement,
    },
    /// Between two nodes without a link, through one that has a link to both.
    Relay {
        /// Who says it.
        from: NodeId,
        /// Whom it is for.
        to: NodeId,
        /// See [`Relayed`](crate::log::signing::Relayed).
        at: (u64, u64),
        /// By who says it.
        signature: Option<Signature>,
        /// Another message, encoded: at most one node passes it on, and what is in it is never another one of these.
        #[serde(with = "crate::log::octets")]
        message: Vec<u8>,
    },
    /// From the sequencer: a doorbell without the receiver's own frames.
    Abridged(super::Abridged),
    /// To all, once a second if the guest's memory can grow. It is for the node, not for its replica.
    Room(Room),
    /// From the sequencer: a doorbell without its entry, for which the link has no bandwidth left. The receiver reads the store.
    Bare {
        /// Position.
        index: Index,
        /// Reign.
        term: Term,
    },
    /// To all, once a second: the sender has stored more of the snapshot at this index.
    Storing(Index),
    /// For the node, not for its replica, like the next two: the machine is about to move to this store.
    Move(Box<MoveNotice>),
    /// The answer to that.
    MoveChecked {
        /// Its [`MoveNotice::id`].
        notice: [u8; 32],
        /// Why the sender cannot use that store.
        fault: Option<String>,
    },
    /// When a link comes up: the sender has moved to this store.
    Moved(Box<MoveNotice>),
}

impl PeerMessage {
    /// The status of a node that waits for the store, and has run the entries up to `reached`. It can write those up to `kept` into a
    /// store again.
    #[must_use]
    pub fn waiting(readiness: Readiness, kept: Index, reached: Index) -> PeerMessage {
        PeerMessage::Status {
            applied: kept,
            known: reached,
            readiness,
            ticks_per_s: 0,
            sequencing: None,
            hears: None,
            suspects: None,
            links: Vec::new(),
            placement: Placement::default(),
        }
    }

    /// About how many bytes of entries or inputs it carries.
    #[must_use]
    pub fn carried_bytes(&self) -> usize {
        match self {
            PeerMessage::Offer(offer) | PeerMessage::Overdue(offer) => offer.encoded_bytes_max(),
            PeerMessage::Committed { entry, .. } => entry.len(),
            PeerMessage::Abridged(abridged) => abridged.rest.len(),
            _ => 0,
        }
    }
}

/// What a node says about where the sequencer should be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// How long a write to the database takes the sender, in microseconds; `None`: not known yet.
    pub write_us: Option<u32>,
    /// From the sequencer: this node is to take over.
    pub nominee: Option<NodeId>,
    /// The term whose lease the sender has taken, even if it does not append yet.
    pub holds: Option<Term>,
}

/// How much more memory a node could get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// A random number of its host's kernel: nodes with the same one share what is free.
    pub host: u32,
    /// What the host can give without swapping.
    pub free_bytes: u64,
    /// What its control groups still allow; `None`: they have no limit.
    pub allowed_bytes: Option<u64>,
}
