//! What has happened to a machine, and who is told of it. docs/internals/history.md has the rules and their reasons.
//!
//! ```text
//!   notes of node, member and commands --+
//!   a View of the hosts' health ---------+--> Recorder <-- Gossip --> the other hosts
//!                                               |  History, Settings --> files
//!                                               +- incidents ----------> a Message for each Target
//! ```
//!
//! None of this needs a quorum: any two copies merge, in any order. All times are milliseconds.

#![allow(missing_docs)] // only our own crates use it

mod event;
pub mod graphs;
mod history;
mod incident;
mod message;
mod observer;
mod recorder;
pub mod request;
mod settings;
mod units;
mod words;

pub use event::{Cause, Data, Event, Service, Severity, Text};
pub use history::{DAY_RECORDS_MAX, History, Key, Line, Record};
pub use message::{Message, Occasion};
pub use observer::{Sight, View};
pub use recorder::{Failed, Gossip, Now, Recorder};
pub use settings::{Change, ChangeError, Format, Settings, Target};
pub use units::{DAY, HOUR, MINUTE, SECOND, span};
