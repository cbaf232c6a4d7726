//! What an operator does to a machine: installing, changing, moving, recovering, restoring and removing it.
//!
//! This library parses no command line, and prints nothing. It returns its results, and tells a [`report::Reporter`] of the steps.

#![allow(missing_docs)] // only our own crates use it
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod backing_up;
pub mod backup;
pub mod change;
pub mod check;
pub mod draining;
pub mod drill;
pub mod events;
pub mod examine;
pub mod export;
pub mod fate;
pub mod heartbeats;
pub mod import;
pub mod init;
pub mod install;
pub mod migrate;
pub mod moving;
pub mod neighbours;
mod node_files;
pub mod operator;
pub mod recover;
pub mod rekey;
pub mod removal;
pub mod report;
pub mod restore;
pub mod room;
pub mod running;
#[cfg(test)]
mod sample;
pub mod services;
pub mod ssh;
pub mod starting;
pub mod survey;
pub mod trim;
pub mod upgrade;
pub mod verdict;
mod versions;
pub mod wait;
pub mod waiting;

use quorate_host::failure::{Exit, Failure};
