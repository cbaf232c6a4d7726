//! A guest without a running node: its settings, its replicated [`state`], and the forms in which that state is stored and rebuilt.

// The bans of clippy.toml hold for `state` only.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

pub mod backup;
pub mod checkpoint;
pub mod convert;
pub mod copy;
pub mod explain;
mod failures;
pub mod files;
pub mod import;
pub mod moving;
pub mod recovery;
pub mod replay;
pub mod settings;
#[cfg_attr(not(test), deny(clippy::disallowed_types, clippy::disallowed_methods))]
pub mod state;
pub mod strict;
