//! The recorder: a service on each host that runs a [`quorate_history::Recorder`]. It keeps the history, and sends the messages.
//!
//! It is a process of its own because it must outlive node and member, and because `sendmail` needs privileges that they must not gain.

#![allow(missing_docs)] // only our own crates use it

pub mod delivery;
pub mod files;
mod neighbours;
mod server;
mod service;
mod shared;
pub mod site;
pub mod survey;
pub mod time;
mod view;

pub use service::{RecorderError, run, run_on_thread};
