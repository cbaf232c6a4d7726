//! Checkpoints: the whole replicated state, stored in the database at agreed indexes of the log.
//!
//! ```text
//!   sequencer: Snapshot ---> every node, at the end of that entry: votes on the digest, marks memory and disks
//!                           and copies the changes since the last stored checkpoint ([`Draft`]);
//!                           the uploader stores them in the background (`node::uploader`): header, contents, blocks, tables for people
//!   uploader: Stored -----> agreed once more than half of the nodes have that digest: the next one builds on it
//!   a node that starts ---> loads the newest agreed one ([`load`]) that the nodes vouched for in the log (`vouch`): checks
//!                           each block against its hash, and the whole against its digest; then follows the log from
//!                           there on
//! ```
//!
//! The tables are described in [`schema`](quorate_store::schema). Invariants, even if nodes crash at any moment:
//! 1. Every block row at or before the newest agreed checkpoint belongs to an agreed checkpoint. For this, an uploader
//!    first removes all rows after the checkpoint it builds on, and it writes only while its own header exists.
//! 2. Only an entry in the log makes a checkpoint agreed.
//! 3. Everything that a retained checkpoint needs is kept: its blocks, their contents, and the log from its index on
//!    ([`Removal`](quorate_store::Removal)).

mod built;
mod draft;
pub mod evidence;
pub mod load;
mod source;
mod vouch;
mod write;

pub use built::Built;
pub(crate) use draft::Filled;
pub use draft::{Draft, Record, place};
pub use load::{LoadError, Loaded};
pub(crate) use quorate_store::copies::index::has_contents;
pub(crate) use quorate_store::transfer::ZSTD_LEVEL;
pub use vouch::Trust;
pub use write::{cannot_follow, confirm_copies};
pub use write::{is_base_lost, is_lost, retire, store_at_pace, store_draft};
