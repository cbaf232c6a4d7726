//! The requests of the admin socket.

use quorate_protocol::log::moving::MoveNotice;
use quorate_protocol::log::{Button, Order, Size, SnapshotCommand, Step};
use serde::{Deserialize, Serialize};

/// A client's request: one JSON object on one line, as in `{"request":"digest","at":7}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "lowercase", deny_unknown_fields)]
pub enum Request {
    /// How the node is: answered by a [`Status`](super::Status).
    Status {},
    /// The machine's digest: answered by a [`DigestAt`](super::DigestAt).
    Digest {
        /// After this entry; without it, after the last one applied.
        #[serde(default)]
        at: Option<u64>,
    },
    /// Who may type at the console, reset the board and readmit nodes: answered by [`Authority`](super::Authority).
    Operators {},
    /// The guest's disks and cards: answered by an [`EncodedDeviceConfig`](quorate_protocol::log::EncodedDeviceConfig), or
    /// `null` if the log has none.
    Outline {},
    /// The translation's flows: answered by a list of at most [`FLOWS_PAGE`](super::FLOWS_PAGE) [`FlowStatus`](super::FlowStatus).
    Flows {
        /// The NIC and id of the last flow of the page before.
        #[serde(default)]
        after: Option<(u8, u64)>,
    },
    /// Whether this node is the speaker: answered by `null`, then a line with [`Speaking`](super::Speaking) when that changes, and
    /// four times a second.
    Speaking {},
    /// The guest's serial port: answered by `null`, then bytes in both directions.
    Console {
        /// A trial order (see [`Session::trial`](quorate_protocol::log::order::Session::trial)). After it, the client sends an
        /// order on each
        /// line, as JSON, instead of bytes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        order: Option<Box<Order>>,
    },
    /// A screen with its keyboard and pointer: answered by `null`, then RFB in both directions.
    Screen {
        /// Of which seat, from 0.
        seat: u8,
    },
    /// Packets: answered by `null`, then pcapng.
    Capture {},
    /// Press a button of the board: answered by `null`.
    Press {
        /// Which.
        button: Button,
        /// Signed by an operator, if there are any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        order: Option<Box<Order>>,
    },
    /// Change the guest's size: answered by `null`. The status shows when the guest has followed.
    Resize {
        /// To what.
        size: Size,
        /// Signed by an operator, if there are any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        order: Option<Box<Order>>,
    },
    /// Take a step of an upgrade: answered by `null`. The status shows what comes of it.
    Upgrade {
        /// Which.
        step: Step,
        /// Signed by an operator, if there are any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        order: Option<Box<Order>>,
    },
    /// The guest's named snapshots: answered by a list of [`machine::SnapshotInfo`].
    Snapshots {},
    /// Create, revert to or delete a snapshot: answered by `null`. [`Request::Snapshots`] shows when that is done.
    Snapshot {
        /// What to do.
        command: SnapshotCommand,
        /// Signed by an operator, if there are any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        order: Option<Box<Order>>,
    },
    /// The cluster's settings: answered by a [`SettingsStatus`](super::SettingsStatus).
    Settings {},
    /// This host has just made a backup: answered by `null`.
    BackedUp {
        /// Of the machine after this entry.
        index: u64,
    },
    /// Take this node out of service: answered by `null` when that has begun.
    Drain {
        /// Put it back after so many seconds.
        #[serde(default)]
        for_s: Option<u64>,
        /// Also if no other node serves.
        #[serde(default)]
        force: bool,
    },
    /// Put it back into service: answered by `null`.
    Undrain {},
    /// Let a node that was put out come back: answered by [`Readmitted`](super::Readmitted) when the log says so.
    Readmit {
        /// Its name.
        node: String,
        /// Signed by an operator, if there are any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        order: Option<Box<Order>>,
    },
    /// Tell the nodes of a new store: answered by [`MoveChecks`](super::MoveChecks).
    /// The client repeats it until all have checked that store.
    Move {
        /// Which.
        notice: Box<MoveNotice>,
    },
    /// See [`AdminBackend::checkpoint`](super::AdminBackend::checkpoint).
    Checkpoint {
        /// Ask for one even if a backup need not wait for it.
        always: bool,
    },
    /// Let the guest's agent trim its file systems: answered by `null`. The status shows when that is done.
    Trim {
        /// Signed by an operator, if there are any.
        order: Option<Box<Order>>,
    },
    /// Ask all nodes for a round of a drill: answered by [`Consent`](super::drill::Consent).
    Drill {
        /// Tells this drill from others.
        drill: u64,
        /// The round.
        number: u32,
        /// The node that is taken out, if any.
        node: Option<String>,
    },
}
