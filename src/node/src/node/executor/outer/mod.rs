//! The node's side: it starts an executor, serves its disks, and carries out what the guest does.
//!
//! The executor may be in the hands of an attacker. So the node follows the cluster's state itself, and takes no description of the guest
//! that has another one.

mod build;
mod crashes;
mod drafts;
mod files;
mod guest;
pub(super) mod launch;
mod orders;
mod relay;
mod standstill;
#[cfg(test)]
mod test;
mod usage;

pub(in crate::node) use build::InExecutor;
pub(in crate::node) use guest::{GuestProcess, Notice};
pub(super) use orders::Orders;
pub(super) use relay::{Handed, Job, Relay};
pub(super) use standstill::Standstill;
pub(super) use usage::Meter;
