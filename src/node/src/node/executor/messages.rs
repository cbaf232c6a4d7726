//! What a node and its executor say to each other, over two pairs of sockets.
//!
//! ```text
//!   node                                executor
//!     Call                            ->               the first pair
//!                                     <-  DraftPart    from its thread for drafts
//!                                     <-  News         the second pair
//!     the answer to an Ask            ->
//! ```
//! The node believes none of it beyond the guest's own state and outputs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use machine::{CpuCount, RamSize, SerialOut, SnapshotInfo};
use nat::view::ViewChange;
use quorate_guest::copy::drafter::Wait;
use quorate_guest::state::{Dropped, Restart, Stopped};
use quorate_host::crash::Crash;
use quorate_protocol::log::{AgreedTime, EncodedDeviceConfig, Entry, Index, NodeId, StateDigest};
use quorate_protocol::replica::{Activity, Unsaved, Written};
use quorate_store::{Frame, Place, Serial};
use serde::{Deserialize, Serialize};

use super::supply::Supply;
use crate::admin::DiskStatus;
use crate::node::flows::Listed;

/// For an executor. Each comment names the type of the [`News::Reply`], if there is one.
#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    /// `Result<Vec<u8>, Refusal>`: the disks whose blocks can stay in the copy. [`Piece`]s follow.
    Build(Box<Build>),
    /// `Result<(), Refusal>`.
    Resupply(Box<Supply>),
    /// [`Facts`].
    Facts,
    /// [`StateDigest`].
    Digest,
    /// A [`News::Whole`] comes.
    State,
    LoseBase,
    UsePortableCode,
    /// Executes `entry` for the trial that began at `shadow_since`.
    Try {
        entry: Arc<Entry>,
        shadow_since: Index,
    },
    /// [`Compared`].
    Compared,
    /// It runs the log from now on.
    Run(Run),
    /// The only call while it does. At other times it is ignored.
    Order(Order),
}

/// The tail is the description or the saved machine.
#[derive(Serialize, Deserialize)]
pub(super) struct Build {
    pub supply: Supply,
    pub origin: Origin,
    /// Other threads go first until the guest is built.
    pub is_polite: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Origin {
    Genesis { entry: Box<Entry>, has_saved: bool },
    Description { is_of_any_version: bool },
}

/// The reply to each is a `Result<(), Refusal>`.
#[derive(Serialize, Deserialize)]
pub(super) enum Piece {
    Blocks(Vec<Block>),
    Last,
}

/// One of a list, whose tail has their contents.
#[derive(Serialize, Deserialize)]
pub(super) struct Block {
    pub place: Place,
    pub held: Held,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Held {
    Nowhere,
    InTail,
    /// Only the node sets the `sum`.
    InSlot {
        number: u32,
        sum: u32,
    },
}

/// What a node needs of its guest between two runs.
#[derive(Serialize, Deserialize)]
pub(super) struct Facts {
    pub time: AgreedTime,
    pub device_config: Option<EncodedDeviceConfig>,
    pub other_settings: Option<EncodedDeviceConfig>,
    pub is_supplied: bool,
    pub is_rebuild_due: bool,
    pub views: Vec<(u8, ViewChange)>,
    pub vlans: Vec<(u8, BTreeSet<u16>)>,
}

/// How a shadow's digests compare with the votes.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::node) struct Compared {
    /// The newest entry after which they were equal.
    pub after: Index,
    /// How many were equal since the trial began.
    pub equal: u32,
    /// The first entry after which they differed.
    pub differs_at: Option<Index>,
    /// The newest entry on which the nodes have voted, and whether they were equal there.
    pub newest: Option<(Index, bool)>,
    /// The newest entry with a frame.
    pub frame_at: Option<Index>,
    /// The host's settings have what the guest needs, and say what the trial says.
    pub agrees: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Run {
    pub me: NodeId,
    pub nics: u8,
    pub seats: u8,
    /// Outputs wait for a majority.
    pub holds_outputs: bool,
    /// A vote may come later than the report of its entry.
    pub votes_late: bool,
    pub is_always_portable: bool,
    /// Those that lie ahead.
    pub crashes: Vec<Crash>,
}

/// For an executor that runs the log. Most are a [`Command`](super::Command).
#[derive(Serialize, Deserialize)]
pub(super) enum Order {
    /// This node has taken the guest's addresses over. The relay sends this, so it may come after [`Order::Leave`].
    Announce,
    Apply {
        entry: Arc<Entry>,
        received: u64,
        /// Only the outputs of flows that this node owns are likely to leave here.
        is_silent: bool,
    },
    /// Runs the repeats of the last entry's grant up to `horizon`. The rest is as for an entry.
    Repeat {
        horizon: u8,
        received: u64,
        is_silent: bool,
    },
    /// A bit for each seat that has a viewer.
    Watched(u32),
    Evidence,
    Flows(Option<(u8, u64)>),
    SnapshotAll,
    Digest(Option<Index>),
    /// It stops running the log. The reply is `()`.
    Leave,
}

/// From an executor.
#[derive(Serialize, Deserialize)]
pub(super) enum News {
    /// Its value is the tail.
    Reply,
    Ask(Ask),
    /// These slots are not needed any more.
    GivesBack(Vec<u32>),
    /// Nor is this image. Its file may have been removed, and takes space while it is open.
    DropsImage(u32),
    /// The next entry begins, or the next repeats.
    Begins,
    /// Its bytes are the tail.
    Output {
        nic: u8,
        owner: Option<NodeId>,
        flow: u64,
        tcp: bool,
        by_guest: bool,
    },
    Moved {
        nic: u8,
        flow: u64,
        node: NodeId,
    },
    Acknowledged {
        nic: u8,
        flow: u64,
        number: u32,
    },
    /// The next output has waited for a majority. The node learned of its entry at this time.
    Released(u64),
    /// An output has waited in vain.
    Withheld,
    /// What has begun is applied.
    Ran(Box<Ran>),
    Vote(StateDigest),
    Unsaved(Unsaved),
    /// A draft for the copy has begun. The tail is the description, and [`DraftPart`]s have the rest.
    Frozen {
        outline: Box<Outline>,
        uploads: bool,
    },
    /// A draft with this digest. The tail is the description, and [`News::Blocks`] follow up to an empty one.
    Whole(Box<Outline>, [u8; 32]),
    Blocks(Vec<Block>),
    Flows(Listed),
    /// The digest of the present state, for all who wait for it.
    Digest([u8; 32]),
    /// An [`Order::Digest`] has come. It is answered after this entry if that `is_possible`.
    Asked {
        at: Index,
        is_possible: bool,
    },
    /// An [`Order::Watched`] has come.
    Looks,
    Port(u8, PortNews),
    /// The size of a seat's picture, and the rows that the tail has. `None`: it has no picture.
    Picture(u8, Option<([u16; 2], Vec<u16>)>),
}

/// The executor waits for the answer, whose type each comment names.
#[derive(Serialize, Deserialize)]
pub(super) enum Ask {
    /// `()` with the bytes as its tail.
    Image { image: u32, offset: u64, bytes: u32 },
    /// The same for a slot that the executor has found damaged.
    Slot(u32),
    /// `Vec<(u32, u32)>`: slots and checksums for the blocks with these hashes, which the tail has.
    Store(Vec<[u8; 32]>),
    /// [`CopyState`], after so long a wait for the last draft.
    Copy(Wait),
    /// A read-only descriptor of the copy's blocks, instead of a frame.
    BlocksFile,
    /// The same for the file to which crashes are appended.
    CrashesFile,
}

#[derive(Serialize, Deserialize)]
pub(super) struct CopyState {
    /// The checkpoint on which its next one can build.
    pub base: Option<Index>,
    /// It takes no draft now.
    pub is_busy: bool,
}

/// What the node cannot know of a [`Draft`](quorate_guest::checkpoint::Draft) without blocks.
#[derive(Serialize, Deserialize)]
pub(super) struct Outline {
    pub base: Option<Index>,
    pub registers: Vec<(String, String)>,
    /// As JSON.
    pub devices: String,
    pub serial: Vec<Serial>,
    pub frames: Vec<Frame>,
}

/// Each list ends with an empty one.
#[derive(Serialize, Deserialize)]
pub(super) enum DraftPart {
    Disks(Vec<Block>),
    /// With whether each is damaged.
    Pages(Vec<(Block, bool)>),
    /// `None`: it is late, and another one follows.
    Digest(Option<[u8; 32]>),
}

#[derive(Serialize, Deserialize)]
pub(super) enum PortNews {
    /// So many more frames were lost, for the [reason](loss_reasons) at this place.
    Lost(usize, u64),
    LeftPermille(u32),
    Inside {
        macs: Option<Vec<[u8; 6]>>,
        groups: Vec<[u8; 6]>,
        addresses: BTreeSet<[u8; 4]>,
    },
    /// A frame that tells the switches of a station of the guest.
    Announcement(Vec<u8>),
}

/// Those of a NIC, those of its port, and the machine's limit.
pub(super) fn loss_reasons() -> impl Iterator<Item = &'static str> {
    let of_nic = machine::devices::nic::Loss::ALL.map(machine::devices::nic::Loss::name);
    let of_port = quorate_guest::state::Port::LOSSES;
    of_nic.into_iter().chain(of_port).chain(["output-limit"])
}

/// Most fields are those of a [`Report`](super::Report).
#[derive(Serialize, Deserialize)]
pub(super) struct Ran {
    pub activity: Activity,
    pub wants_entry: bool,
    pub executed: u64,
    pub ran_ns: u64,
    pub time: AgreedTime,
    pub serial: Vec<SerialOut>,
    pub dropped: u32,
    pub drops: Vec<Dropped>,
    pub wrong_source: Option<(u8, IpAddr)>,
    pub views: Vec<(u8, ViewChange)>,
    pub vote: Option<StateDigest>,
    pub snapshot_ns: Option<u64>,
    pub differs: Option<Index>,
    pub stopped: Option<Stopped>,
    pub disks: Vec<DiskStatus>,
    pub named_snapshots: Vec<SnapshotInfo>,
    pub written: Written,
    pub cpus: Option<CpuCount>,
    /// With the bytes that hold something.
    pub memory: Option<(RamSize, u64)>,
    pub network_failure: Option<String>,
    pub observed: Observed,
}

/// What an entry adds to the graphs and the history.
#[derive(Serialize, Deserialize)]
pub(super) struct Observed {
    pub passed_us: u64,
    /// For each vCPU.
    pub granted_ticks: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub sent_bytes: u64,
    pub has_booted: bool,
    pub has_reverted: bool,
    /// It is busy, and runs no program.
    pub is_in_kernel: bool,
    pub restart: Option<Restart>,
    /// A [`GuestView`](quorate_guest::state::GuestView) as JSON, and the bytes of memory that hold something. They come once a second.
    pub view: Option<(String, u64)>,
}
