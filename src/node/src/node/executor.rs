//! The executor owns the guest: it applies committed entries in order and passes on the outputs.
//!
//! It is a process of its own (`inner`), without keys, sockets or files to write, because a guest may break out of the engine. The node's
//! main loop sends it the entries; the replica ensures that they are committed and in index order. A thread of the node, the **relay**
//! (`outer`), gives the effects of each entry to the [`Egress`], and a [`Report`] to the main loop.

mod blocks;
mod frames;
mod inner;
mod messages;
mod outer;
mod supply;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;

use quorate_guest::checkpoint::Draft;
use quorate_guest::copy::drafter::Progress;
use quorate_guest::settings::Release;
use quorate_guest::state::Stopped;
use quorate_host::clock::mono_ns;
use quorate_protocol::log::{AgreedTime, Entry, Index, NodeId, StateDigest};
use quorate_protocol::replica::{Applied, Horizon, Written};
use tokio::sync::oneshot;

use crate::admin::{DiskStatus, MemoryStatus};
use crate::node::egress::Egress;
use crate::node::flows::Listed;
use crate::node::scheduling::{Duty, ExecutorPriority};
use crate::screen::Seats;
use messages::Order;
use outer::{Handed, Job, Meter, Orders, Relay, Standstill};

pub(super) use messages::Compared;
pub(super) use outer::{GuestProcess, InExecutor, Notice};
pub use {inner::main, outer::launch::start_launcher};

/// Where a digest goes. The client may have hung up: then there is nobody to tell.
type DigestReply = oneshot::Sender<Result<StateDigest, DigestError>>;

/// The node's commands for the executor.
pub enum Command {
    /// Apply this entry. `received` is the node's monotonic clock (ns) when it learned of the commit.
    Apply {
        /// The entry.
        entry: Arc<Entry>,
        /// When the node learned of it, in ns of the node's monotonic clock.
        received: u64,
    },
    /// The whole state as it is now: a node that was put out leaves it behind.
    Evidence {
        /// Where it goes.
        reply: oneshot::Sender<Box<Draft>>,
    },
    /// The flows that come after this one, by NIC and id; at most a page.
    Flows {
        /// `None`: from the first one.
        after: Option<(u8, u64)>,
        /// Where they go.
        reply: oneshot::Sender<Listed>,
    },
    /// The last stored checkpoint is lost: snapshots contain everything until another one is stored.
    SnapshotAll,
    /// Take the pictures that are due, as after every command.
    Pictures,
    /// Digest of the state at `at`, or as it is now. Answered when that index is applied.
    Digest {
        /// The index asked for; `None`: the present one.
        at: Option<Index>,
        /// Where the answer goes.
        reply: DigestReply,
    },
}

/// Why there is no digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DigestError {
    /// The state has moved on; states of the past are not kept here.
    #[error("index {} has passed, the machine is at {}; ask for a later index", asked.0, applied.0)]
    Passed {
        /// What was asked.
        asked: Index,
        /// Where the machine is.
        applied: Index,
    },
    /// Too many requests wait for a later index.
    #[error("too many digest requests are waiting")]
    Busy,
}

/// The results of one applied entry, or of repeats of its grant, for the node.
#[derive(Debug)]
pub struct Report {
    /// For the replica.
    pub applied: Applied,
    /// Guest time now.
    pub time: AgreedTime,
    /// Bytes the guest wrote to its serial ports.
    pub serial: Vec<machine::SerialOut>,
    /// Packets and frames dropped by translation, in and out.
    pub dropped: u32,
    /// Their reasons.
    pub drops: Vec<nat::Discard>,
    /// See [`Outcome::wrong_source`](quorate_guest::state::Outcome::wrong_source).
    pub wrong_source: Option<(u8, std::net::IpAddr)>,
    /// When the node learned of the entry, in ns of its monotonic clock.
    pub received: u64,
    /// The new ingress filters, for the network cards whose filter changed.
    pub views: Vec<(u8, nat::View)>,
    /// The digest of the state after this entry, if it is voted on.
    pub vote: Option<StateDigest>,
    /// How long the guest stood still for a snapshot, ns, if the entry asked for one.
    pub snapshot_ns: Option<u64>,
    /// This node was evicted because its state at this index differed from the majority's.
    pub differs: Option<Index>,
    /// The machine failed, and is off.
    pub stopped: Option<Stopped>,
    /// What the guest wrote to its disks.
    pub disks: Vec<DiskStatus>,
    /// Its named snapshots.
    pub named_snapshots: Vec<machine::SnapshotInfo>,
    /// How much of the disks no checkpoint has.
    pub written: Written,
    /// Its processors, if it can have several.
    pub cpus: Option<machine::CpuCount>,
    /// Its memory, if that can change.
    pub memory: Option<MemoryStatus>,
    /// The translation failed in this entry, and has forgotten its flows: why.
    pub network_failure: Option<String>,
    /// The entry is a switch of versions: no other follows.
    pub is_switch: bool,
}

/// The handle the node keeps.
pub struct Executor {
    orders: Orders,
    handed: Handed,
    /// It returns the guest. `None`: it has.
    relay: Option<JoinHandle<GuestProcess>>,
    priority: ExecutorPriority,
    standstill: Standstill,
    seats: Seats,
    /// Those of which the executor knows that they have a viewer.
    watched: AtomicU32,
    /// Entries and repeats that were handed over and not reported, and when the node learned of them.
    under_way: VecDeque<(Index, u64)>,
    pub(super) drafts: Arc<Progress>,
    pub(super) meter: Meter,
    /// See [`GuestProcess::note_crashes_in`].
    pub(super) crashed_in: Option<u64>,
}

/// The relay's thread ended by itself.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the executor stopped")]
pub struct ExecutorGone;

impl Executor {
    /// Lets `guest` run the log. `report` is called after every entry and must not block.
    pub(super) fn run(
        node: (NodeId, Release),
        guest: GuestProcess,
        egress: Egress,
        seats: Seats,
        report: impl Fn(Report) + Send + 'static,
    ) -> std::io::Result<Executor> {
        let process = guest.process();
        let (relay, orders, handed) = Relay::new(node, guest, egress, seats.clone());
        Ok(Executor {
            orders,
            handed,
            priority: ExecutorPriority::of(process, relay.yields.clone(), mono_ns()),
            standstill: Standstill::of(process),
            seats,
            watched: AtomicU32::new(0),
            under_way: VecDeque::new(),
            drafts: relay.draft_progress(),
            meter: relay.meter.clone(),
            crashed_in: None,
            relay: Some(
                std::thread::Builder::new()
                    .name("relay".into())
                    .spawn(move || relay.run(&report))?,
            ),
        })
    }

    /// Hand over a command. The replica's flow control bounds those that wait.
    ///
    /// # Errors
    /// The executor is gone: it panicked on a broken invariant. The node must stop.
    pub fn command(&mut self, command: Command) -> Result<(), ExecutorGone> {
        let order = match &command {
            _ if self.relay.as_ref().is_none_or(JoinHandle::is_finished) => return Err(ExecutorGone),
            Command::Apply { entry, received } => {
                self.hand_over(entry.index, *received);
                Order::Apply {
                    entry: Arc::clone(entry),
                    received: *received,
                    is_silent: self.priority.is_silent(),
                }
            }
            Command::Evidence { .. } => Order::Evidence,
            Command::Flows { after, .. } => Order::Flows(*after),
            Command::Digest { at, .. } => Order::Digest(*at),
            Command::SnapshotAll => Order::SnapshotAll,
            Command::Pictures => self.viewers(),
        };
        if matches!(order, Order::Evidence | Order::Flows(_) | Order::Digest(_)) {
            self.hurry();
        }
        if !matches!(command, Command::SnapshotAll | Command::Pictures) {
            self.handed.send(Job::Command(command)).map_err(|_| ExecutorGone)?;
        }
        self.orders.order(order);
        Ok(())
    }

    /// Lets the last entry's grant repeat up to `horizon`, of which the node has learned at `received`.
    pub(super) fn repeat(&mut self, horizon: Horizon, received: u64) -> Result<(), ExecutorGone> {
        self.hand_over(horizon.index, received);
        self.handed.send(Job::Repeats { received }).map_err(|_| ExecutorGone)?;
        self.orders.order(Order::Repeat {
            horizon: horizon.repeats,
            received,
            is_silent: self.priority.is_silent(),
        });
        Ok(())
    }

    fn hand_over(&mut self, index: Index, received: u64) {
        self.under_way.push_back((index, received));
        if self.seats.watched() != self.watched.load(Ordering::Relaxed) {
            self.wake();
        }
    }

    /// Returns the guest when it has run all that it was given; `None`: the relay has panicked.
    pub(super) fn stop(&mut self) -> Option<GuestProcess> {
        let relay = self.relay.take()?;
        self.priority.end();
        self.standstill.end();
        self.orders.order(Order::Leave);
        relay.join().ok()
    }

    /// A new viewer waits for a picture. Never blocks.
    pub fn wake(&self) {
        if self.relay.is_some() {
            self.orders.order(self.viewers());
        }
    }

    fn viewers(&self) -> Order {
        let watched = self.seats.watched();
        self.watched.store(watched, Ordering::Relaxed);
        Order::Watched(watched)
    }

    /// The entry at `index` was reported, or repeats of its grant.
    pub fn reported(&mut self, index: Index) {
        let earlier = self.under_way.partition_point(|(under_way, _)| *under_way < index);
        self.under_way.drain(..earlier);
        self.under_way.pop_front_if(|(under_way, _)| *under_way == index);
    }

    /// Decides whether other threads run before the executor's. This depends on the number of outputs that this node has
    /// `sent`, and on whether its sequencer `leads`. Call this often: it also raises the priority of a starved executor.
    pub fn look(&mut self, sent: u64, leads: bool) {
        let oldest = self.under_way.front().map(|(_, received)| *received);
        self.priority.look(Duty { sent, leads, oldest }, mono_ns());
        self.standstill.look(oldest, mono_ns());
    }

    /// Somebody may wait for the executor's current work.
    pub(crate) fn hurry(&mut self) {
        self.priority.hurry(mono_ns());
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.stop();
    }
}

#[cfg(test)]
mod test;
