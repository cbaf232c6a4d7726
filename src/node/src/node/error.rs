//! Why a node ends.

use std::io;
use std::path::PathBuf;

use netbridge::TapError;
use quorate_guest::checkpoint::LoadError;
use quorate_guest::settings::ConfigError;
use quorate_guest::state::{DeviceConfigError, GuestError};
use quorate_protocol::log::{CodecError, Index, LogError, Version};

use super::build::NotInstalled;
use crate::admin::AdminError;

/// Why a node could not start, or stopped by itself. Each has an `Exit` code.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A setting.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The guest cannot be built.
    #[error("the guest cannot be built: {0}")]
    Guest(#[from] GuestError),
    /// The database, for good.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A checkpoint.
    #[error(transparent)]
    Checkpoint(#[from] LoadError),
    /// An entry that is none.
    #[error("the log's first entry cannot be read: {0}; check it with `quorate db check`")]
    Genesis(#[from] CodecError),
    /// Another node runs under this one's number.
    #[error(
        "node {other} has the same number as this node, {me}: their cluster.toml files list the nodes in different orders"
    )]
    Order {
        /// What the other one's file calls it.
        other: String,
        /// This node.
        me: String,
    },
    /// The database holds another log than before, or none.
    #[error("the database does not hold the log that this node followed before ({what})")]
    OtherLog {
        /// What is there.
        what: String,
        /// Where the node remembers its log.
        file: PathBuf,
    },
    /// The log names a version that this host lacks.
    #[error(transparent)]
    NotInstalled(#[from] NotInstalled),
    /// See `upgrade::former`.
    #[error(
        "version 0.1.0 executed the entries after {}, and this program's corrected CPU emulation may compute a \
         different state from them: the guest could lose requests that it has answered. The old program is not at {}",
        after.0, program.display()
    )]
    FormerEngine {
        /// The newest entry after which both are known to be equal.
        after: quorate_protocol::log::Index,
        /// Where the old program belongs.
        program: std::path::PathBuf,
    },
    /// Only a node's first process can become another version.
    #[error("the last agreed checkpoint is from before the last upgrade, and needs version {0}")]
    StartAgain(Version),
    /// A process cannot stand in for a successor if the switch brings a disk or a card.
    #[error("this process cannot continue after the cutover: {0}")]
    Outgrown(DeviceConfigError),
    /// A shadow has read its settings when it started.
    #[error("the settings have changed since the shadow run started")]
    SettingsChanged,
    /// The TAP.
    #[error(transparent)]
    Tap(#[from] TapError),
    /// The admin socket.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// A socket, a thread.
    #[error("{what}: {error}")]
    Io {
        /// What was tried.
        what: String,
        /// What the system said.
        error: io::Error,
    },
    /// Most nodes say that its state was wrong.
    #[error("evicted: this node's state at entry {} differs from the majority's", .0.0)]
    Evicted(Index),
    /// An invariant of ours is broken, or the log is damaged.
    #[error("the node stopped itself: {0}")]
    Stopped(String),
}
