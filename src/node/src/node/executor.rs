//! The thread that owns the guest: it applies committed entries in order and passes on the outputs.
//!
//! Entries arrive over a bounded channel. The replica ensures that they are committed and in index order. Each entry is
//! applied to the guest; its effects go to the [`Egress`] at once, on this thread, and a [`Report`] goes back to the
//! node. Digests are also computed here, in slices between entries.

mod crashes;
mod digests;
mod held;
mod ports;
mod usage;
mod warm;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TryRecvError, sync_channel};
use std::time::{Duration, Instant};

use machine::disk::Overlay;
use machine::state::Part;
use quorate_guest::checkpoint::{Draft, Record};
use quorate_guest::copy::drafter::{Progress, Wait};
use quorate_guest::settings::Release;
use quorate_guest::state::{Effect, LateDigest, Outcome, Stopped};
use quorate_host::clock::mono_ns;
use quorate_protocol::log::{AgreedTime, Entry, Index, NodeId, Payload, StateDigest};
use quorate_protocol::replica::cluster_state::ClusterEvent;
use quorate_protocol::replica::{Applied, Written};
use tokio::sync::oneshot;

use crate::admin::{DiskStatus, MemoryStatus};
use crate::node::confine;
use crate::node::egress::Egress;
use crate::node::flows::Listed;
use crate::node::scheduling::{Duty, ExecutorPriority, Yields};
use crate::screen::FrameCapture;
use held::{Held, OwnDigests};

pub(super) use crashes::Crashes;
pub(super) use warm::Notice;
pub use warm::RunningGuest;

// Names of release 0.1.0.
#[doc(hidden)]
pub use RunningGuest as Warm;

/// Commands that may wait in front of the executor. The replica hands out at most 64 entries ahead (its flow control);
/// the rest is room for digest requests.
const QUEUE_MAX: usize = 256;
/// Digest requests that may wait for a later index: consoles and tests ask for a few, never for many.
const DIGESTS_WAITING_MAX: usize = 32;
/// A guest can let its watchdog run out in every entry, and must not fill the host's journal.
const WATCHDOG_QUIET_NS: u64 = 10_000_000_000;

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

/// The results of one applied entry, for the node.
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
    /// See [`Outcome::wrong_source`].
    pub wrong_source: Option<(u8, std::net::IpAddr)>,
    /// When the node learned of the entry, in ns of its monotonic clock.
    pub received: u64,
    /// The new ingress filters, for the network cards whose filter changed.
    pub views: Vec<(u8, nat::View)>,
    /// The digest of the state after this entry, if it is voted on.
    pub vote: Option<StateDigest>,
    /// How long the guest stood still for a snapshot, ns, if the entry asked for one.
    pub snapshot_ns: Option<u64>,
    /// The state, if this node is to store it.
    pub snapshot: Option<Arc<Draft>>,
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
    commands: Option<SyncSender<Command>>,
    thread: Option<ExecutorPriority>,
    /// The guest, when the thread has ended.
    left: Receiver<RunningGuest>,
    /// Entries that were handed over and not reported, and when the node learned of them.
    under_way: VecDeque<(Index, u64)>,
    pub(super) drafts: Arc<Progress>,
    pub(super) meter: usage::Meter,
    /// See [`Crashes::last`].
    pub(super) crashed_in: Option<u64>,
}

/// The executor's thread ended by itself.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the executor stopped")]
pub struct ExecutorGone;

impl Executor {
    /// Start the thread. `report` is called on it after every entry and must not block.
    ///
    /// # Errors
    /// The host cannot make a thread.
    pub fn start(
        me: NodeId,
        mut warm: RunningGuest,
        mut egress: Egress,
        release: Release,
        frame_capture: FrameCapture,
        report: impl Fn(Report) + Send + 'static,
    ) -> std::io::Result<Executor> {
        let ((commands, queue), drafts) = (sync_channel(QUEUE_MAX), warm.draft_progress());
        let (guest, helpers) = (&warm.guest, std::mem::take(&mut warm.helpers));
        guest.vlans().for_each(|(nic, vlans)| egress.speaks_in(nic, vlans));
        // A checkpoint's members may be those of the log's end: then no entry says so again.
        egress.membership(guest.cluster_state().ready(), guest.cluster_state().leader(), mono_ns());
        let mut work = Work {
            me,
            warm,
            egress,
            frame_capture,
            views: BTreeMap::new(),
            ports: ports::Told::default(),
            waiting: Vec::new(),
            record: Record::default(),
            held: (release == Release::Vote).then(Held::default),
            own: OwnDigests::default(),
            watchdog_quiet_until: 0,
            meter: usage::Meter::default(),
        };
        let (yields, meter, crashed_in) = (Yields::default(), work.meter.clone(), work.warm.crashes.last());
        let (seen, (leave, left)) = (yields.clone(), sync_channel(1));
        let thread = std::thread::Builder::new().name("executor".into()).spawn(move || {
            confine_this_thread();
            work.run(&queue, &seen, &report);
            let _ = leave.send(work.warm); // the node has ended
        })?;
        Ok(Executor {
            commands: Some(commands),
            thread: Some(ExecutorPriority::new(thread, helpers, yields, mono_ns())),
            left,
            under_way: VecDeque::new(),
            drafts,
            meter,
            crashed_in,
        })
    }

    /// Hand over a command. Blocks when the queue is full, which the replica's flow control prevents.
    ///
    /// # Errors
    /// The thread is gone: it panicked on a broken invariant. The node must stop.
    pub fn command(&mut self, command: Command) -> Result<(), ExecutorGone> {
        match &command {
            Command::Apply { entry, received } => self.under_way.push_back((entry.index, *received)),
            Command::Evidence { .. } | Command::Digest { .. } | Command::Flows { .. } => self.hurry(),
            Command::SnapshotAll | Command::Pictures => {}
        }
        self.commands
            .as_ref()
            .ok_or(ExecutorGone)?
            .send(command)
            .map_err(|_| ExecutorGone)
    }

    /// Ends the thread, and returns its guest; `None`: it panicked.
    pub fn leave(&mut self) -> Option<RunningGuest> {
        self.commands = None; // the thread ends when the last sender is gone
        let helpers = self.thread.take()?.join();
        let mut warm = self.left.try_recv().ok()?;
        warm.helpers = helpers;
        Some(warm)
    }

    /// A new viewer waits for a picture. Never blocks: an executor that has work takes pictures afterwards anyway.
    pub fn wake(&self) {
        if let (Some(commands), true) = (&self.commands, self.under_way.is_empty()) {
            let _ = commands.try_send(Command::Pictures);
        }
    }

    /// The entry at `index` was reported.
    pub fn reported(&mut self, index: Index) {
        let reported = self.under_way.partition_point(|(under_way, _)| *under_way <= index);
        self.under_way.drain(..reported);
    }

    /// Decides whether other threads run before the executor's. This depends on the number of outputs that this node has
    /// `sent`, and on whether its sequencer `leads`. Call this often: it also raises the priority of a starved executor.
    pub fn look(&mut self, sent: u64, leads: bool) {
        let oldest = self.under_way.front().map(|(_, received)| *received);
        if let Some(thread) = &mut self.thread {
            thread.look(Duty { sent, leads, oldest }, mono_ns());
        }
    }

    /// Somebody may wait for the executor's current work.
    pub fn hurry(&mut self) {
        if let Some(thread) = &mut self.thread {
            thread.hurry(mono_ns());
        }
    }
}

/// For each thread that runs a guest.
pub(super) fn confine_this_thread() {
    quorate_host::crash::runs_guest();
    if let Err(error) = confine::to_what_is_open() {
        tracing::warn!(%error, "a thread that runs the guest is not confined: it keeps all permissions of this process");
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.leave();
    }
}

/// What an entry says of the cluster, for the node; see [`Report`].
struct Concluded {
    draft: Option<Arc<Draft>>,
    draft_ns: Option<u64>,
    differs: Option<Index>,
}

/// Everything the thread owns.
struct Work {
    me: NodeId,
    warm: RunningGuest,
    egress: Egress,
    frame_capture: FrameCapture,
    /// Generations of the views the node has, by network card.
    views: BTreeMap<u8, u64>,
    ports: ports::Told,
    waiting: Vec<(Index, DigestReply)>,
    /// Output that waits for the next checkpoint.
    record: Record,
    /// Outputs that wait for a majority; `None`: they need none.
    held: Option<Held>,
    own: OwnDigests,
    /// In ns of the monotonic clock.
    watchdog_quiet_until: u64,
    meter: usage::Meter,
}

impl Work {
    fn run(&mut self, queue: &Receiver<Command>, yields: &Yields, report: &impl Fn(Report)) {
        self.ports.follow(&self.warm.guest, &mut self.egress);
        while let Some(command) = self.next(queue) {
            match command {
                Command::Apply { entry, received } => {
                    report(self.apply(&entry, received, yields));
                    self.ports.follow(&self.warm.guest, &mut self.egress);
                    self.answer_digests();
                    self.frame_capture.ran(entry.seats_used());
                    self.warm.look_ahead();
                }
                Command::Evidence { reply } => {
                    self.warm.guest.machine_mut().scrub_all_memory();
                    let digest = self.warm.guest.current_digest();
                    let draft = Draft::take(&self.warm.guest, digest, None, &mut self.record);
                    let _ = reply.send(Box::new(draft)); // the node gave up waiting
                }
                Command::Flows { after, reply } => drop(reply.send(Listed::of(&self.warm.guest, after))),
                Command::SnapshotAll => self.warm.lose_base(),
                Command::Pictures => {}
                Command::Digest { at, reply } => self.digest(at, reply),
            }
            self.warm.collect(Wait::Never);
        }
    }

    /// Takes the pictures that are due, and waits for the next command.
    fn next(&mut self, queue: &Receiver<Command>) -> Option<Command> {
        let due = self.frame_capture.look(self.warm.guest.machine());
        while self.warm.digests.are_waiting() {
            match queue.try_recv() {
                Err(TryRecvError::Empty) => self.vote_late(Duration::ZERO),
                command => return command.ok(),
            }
        }
        let Some(due) = due else {
            return queue.recv().ok();
        };
        match queue.recv_timeout(due.saturating_duration_since(Instant::now())) {
            Err(RecvTimeoutError::Timeout) => Some(Command::Pictures),
            command => command.ok(),
        }
    }

    fn apply(&mut self, entry: &Entry, received: u64, yields: &Yields) -> Report {
        let (start, yielded) = (Instant::now(), yields.now());
        let had_timed_out = self.warm.guest.machine().has_watchdog_timed_out();
        let before = usage::Counts::of(self.warm.guest.machine());
        let outcome = self.execute(entry, received);
        self.meter.add(entry, &outcome, &before, &self.warm.guest);
        self.vote_late(start.elapsed()); // it is a part of the guest's speed, by which the nodes keep in step
        let ran_ns = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let yielded = yielded || yields.now();
        self.record(entry, &outcome);
        if !had_timed_out {
            self.report_watchdog(entry.index, received);
        }
        outcome.drops.iter().for_each(|dropped| self.egress.dropped(dropped));
        let stands = Instant::now();
        let (digest, vote) = self.begin_vote(entry.index, &outcome);
        let Concluded {
            draft,
            draft_ns,
            differs,
        } = self.conclude(entry, &outcome.turns, digest, stands);
        if outcome.vote {
            self.warm.tell_unsaved();
        }
        let views = self.warm.guest.views_since(&self.views);
        let generations = views.iter().map(|(nic, view)| (*nic, view.generation()));
        self.views.extend(generations);
        Report {
            applied: Applied {
                index: entry.index,
                activity: outcome.activity,
                gateway_pending: self.warm.guest.gateway_pending(),
                executed: outcome.executed,
                ran_ns,
                yielded,
            },
            time: self.warm.guest.time(),
            serial: outcome.serial,
            dropped: outcome.dropped,
            drops: outcome.drops.iter().map(|dropped| dropped.why).collect(),
            wrong_source: outcome.wrong_source,
            received,
            views,
            vote,
            snapshot_ns: draft_ns,
            snapshot: draft,
            differs,
            stopped: self.warm.guest.stopped().cloned(),
            disks: self.warm.guest.machine().disks().map(disk_status).collect(),
            named_snapshots: self.warm.guest.machine().snapshots(),
            written: self.warm.written(),
            cpus: self.warm.guest.machine().cpu_count(),
            memory: MemoryStatus::of(self.warm.guest.machine()),
            network_failure: outcome.network_failure,
            is_switch: outcome.turns.contains(&ClusterEvent::Switched),
        }
    }

    /// The digest after the entry at `index` if it is voted on, and the vote if that is known at once.
    fn begin_vote(&mut self, index: Index, outcome: &Outcome) -> (Option<LateDigest>, Option<StateDigest>) {
        let RunningGuest {
            guest,
            digests,
            notices,
            crashes,
            ..
        } = &mut self.warm;
        // What waits for a majority is voted on.
        let waits = self.held.as_ref().is_some_and(|held| held.newest() == Some(index));
        let Some(part) = digests.part(guest, outcome).or(waits.then_some(Part::ALL)) else {
            return (None, None);
        };
        let digest = digests.begin(guest, part);
        // After a crash of the engine, the node must know its digest before it reads the votes of others.
        let is_doubtful = crashes.abstains(index) || crashes.has_given_up();
        if waits || is_doubtful || notices.is_none() || outcome.turns.contains(&ClusterEvent::Switched) {
            guest.machine_mut().hash_some(usize::MAX);
        }
        let mut votes = self.votes(Duration::ZERO);
        let vote = votes.pop_if(|vote| vote.index == index);
        votes.into_iter().for_each(|vote| self.warm.tell(Notice::Vote(vote)));
        (Some(digest), vote)
    }

    fn votes(&mut self, ran: Duration) -> Vec<StateDigest> {
        let mut votes = self.warm.digests.work(&mut self.warm.guest, ran);
        votes.iter().for_each(|vote| self.own.note(*vote));
        votes.retain(|vote| !self.warm.crashes.abstains(vote.index));
        votes
    }

    fn vote_late(&mut self, ran: Duration) {
        self.votes(ran)
            .into_iter()
            .for_each(|vote| self.warm.tell(Notice::Vote(vote)));
    }

    /// Lets the guest apply `entry`, and carries out its effects.
    fn execute(&mut self, entry: &Entry, received: u64) -> Outcome {
        let Work { warm, egress, held, .. } = self;
        warm.keeping.iter().for_each(|keeping| keeping.runs(entry));
        egress.begin(received);
        egress.follow(entry, mono_ns());
        warm.apply(entry, &mut |effect| match (effect, &mut *held) {
            (Effect::Emit(output), Some(held)) => {
                if held.push(entry.index, received, output) {
                    egress.count_withheld();
                }
            }
            (Effect::Emit(output), None) => egress.emit(output, mono_ns()),
            (Effect::Moved { nic, flow, node }, _) => egress.inherit(*nic, *flow, *node, mono_ns()),
            (Effect::Acknowledged { nic, flow, number }, _) => egress.acknowledged(*nic, *flow, *number),
            (Effect::Membership { ready, leader }, _) => egress.membership(ready, *leader, mono_ns()),
        })
    }

    fn report_watchdog(&mut self, index: Index, now_ns: u64) {
        if now_ns >= self.watchdog_quiet_until && self.warm.guest.machine().has_watchdog_timed_out() {
            self.watchdog_quiet_until = now_ns + WATCHDOG_QUIET_NS;
            tracing::warn!(index = index.0, "the guest's watchdog has timed out");
        }
    }

    /// What follows here from what an entry says of the cluster. `vote`: the digest after it; the guest `stands` still since then.
    fn conclude(
        &mut self,
        entry: &Entry,
        turns: &[ClusterEvent],
        vote: Option<LateDigest>,
        stands: Instant,
    ) -> Concluded {
        let (mut draft, mut draft_ns) = (None, None);
        let is_other = |index, digest| self.own.is(index, digest) == Some(false);
        let (mut wrong, mut differs) = (None, self.warm.crashes.outlived_at(entry, is_other));
        for turn in turns {
            match turn {
                ClusterEvent::Snapshot(uploader) => {
                    let digest = vote.clone().expect("a draft is voted on");
                    // An uploader votes when it is done.
                    let uploads = *uploader == self.me && !self.warm.crashes.abstains(entry.index);
                    draft = self.warm.draft((entry, digest), uploads, &mut self.record);
                    draft_ns = Some(u64::try_from(stands.elapsed().as_nanos()).unwrap_or(u64::MAX));
                }
                ClusterEvent::Stored(index, _) => self.forget_before(*index),
                // Others may agree before this node's vote is in the log.
                ClusterEvent::Agreed(index, digest) | ClusterEvent::Unopposed(index, digest) => {
                    match self.own.is(*index, *digest) {
                        Some(true) => self.release(*index),
                        // Its vote must not stop a node whose engine has not crashed.
                        Some(false) if self.warm.crashes.has_given_up() => differs = Some(*index),
                        Some(false) => wrong = Some(*index),
                        None => {}
                    }
                }
                // Not for the vote of an earlier start, and also if it was let in again since.
                ClusterEvent::Evicted(node, index) if *node == self.me => {
                    differs = differs.or(wrong.filter(|wrong| wrong == index))
                }
                _ => {}
            }
        }
        Concluded {
            draft,
            draft_ns,
            differs,
        }
    }

    /// Most nodes, or all that are there, have the same state after the entry at `agreed`: what it and earlier ones sent may leave.
    fn release(&mut self, agreed: Index) {
        let Some(held) = &mut self.held else { return };
        for (received, output) in held.until(agreed) {
            self.egress.begin(received);
            self.egress.emit(&output, mono_ns());
        }
    }

    /// Note what the next checkpoint shows to people.
    fn record(&mut self, entry: &Entry, outcome: &Outcome) {
        let (index, at) = (entry.index, entry.grant.until);
        for input in &entry.inputs {
            if let Payload::Frame { nic, bytes, .. } = &input.payload {
                self.record.frame(index, at, true, (*nic, bytes));
            }
        }
        for effect in &outcome.effects {
            if let Effect::Emit(output) = effect {
                self.record.frame(index, at, false, (output.nic, &output.bytes));
            }
        }
        for out in &outcome.serial {
            self.record.print(index, at, out.port, &out.bytes);
        }
    }

    fn forget_before(&mut self, stored: Index) {
        self.warm.forget_before(stored);
        self.record.forget(stored);
    }

    fn digest(&mut self, at: Option<Index>, reply: DigestReply) {
        let applied = self.warm.guest.applied();
        let answer = match at {
            Some(asked) if asked < applied => Err(DigestError::Passed { asked, applied }),
            Some(asked) if asked > applied && self.waiting.len() >= DIGESTS_WAITING_MAX => Err(DigestError::Busy),
            Some(asked) if asked > applied => return self.waiting.push((asked, reply)),
            _ => Ok(self.warm.guest.current_digest()),
        };
        let _ = reply.send(answer);
    }

    fn answer_digests(&mut self) {
        let applied = self.warm.guest.applied();
        if self.waiting.iter().all(|(at, _)| *at > applied) {
            return;
        }
        let digest = self.warm.guest.current_digest();
        for (_, reply) in self.waiting.extract_if(.., |(at, _)| *at <= applied) {
            let _ = reply.send(Ok(digest));
        }
    }
}

fn disk_status(disk: &Overlay) -> DiskStatus {
    DiskStatus {
        written_bytes: disk.written_bytes(),
        written_bytes_max: disk.written_bytes_max(),
    }
}

#[cfg(test)]
mod test;
