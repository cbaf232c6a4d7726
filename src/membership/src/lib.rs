//! Every decision about the members of the built-in store: who begins a cluster, joins, leaves or gives its data up, what a command may do,
//! which hosts are sick, and which may fail. This crate is pure. `quorate-store` carries the decisions out, and its own tests run them
//! against a model of etcd.
//!
//! ```text
//!   disk, own etcd, other members --> Look --> Controller::decide --> Step --> disk, own etcd, the store
//! ```

#![forbid(unsafe_code)]

pub mod backlog;
pub mod budget;
pub mod change;
mod controller;
pub mod health;
pub mod keeping;
mod look;
pub mod moving;
pub mod payloads;
pub mod quorum;
mod rank;
pub mod readdress;
pub mod recovery;
pub mod rekey;
pub mod remains;
pub mod report;
mod roster;
mod step;
pub mod survey;
pub mod tolerance;
pub mod version;

pub use controller::Controller;
pub use look::{Epoch, Etcd, Hashes, Listed, Look, Order, Process, Record, Report, Stage, View, source};
pub use rank::Rank;
pub use roster::{Host, Roster};
pub use step::{Begin, Discard, Reason, Step};
