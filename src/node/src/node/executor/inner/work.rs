//! Runs the log: applies committed entries in order, and tells the node what follows from each. Digests are also computed here, in slices
//! between entries.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use machine::disk::Overlay;
use machine::state::Part;
use nat::view::ViewChange;
use quorate_guest::checkpoint::Record;
use quorate_guest::state::{Effect, LateDigest, Outcome, append_serial};
use quorate_protocol::log::{Entry, Index, Input, NodeId, Payload, StateDigest};
use quorate_protocol::replica::cluster_state::ClusterEvent;

use super::RunningGuest;
use super::crashes::Crashes;
use super::held::{Held, OwnDigests};
use super::line::Line;
use super::observed::Counts;
use super::pictures::Pictures;
use super::ports;
use super::running::{Done, Outlet, tell_output};
use crate::admin::DiskStatus;
use crate::node::executor::frames::{Frames, invalid};
use crate::node::executor::messages::{Ask, Call, News, Order, Ran, Run};
use crate::node::flows::Listed;

/// Digest requests that may wait for a later index: consoles and tests ask for a few, never for many.
const DIGESTS_WAITING_MAX: usize = 32;
/// A guest can let its watchdog run out in every entry, and must not fill the host's journal.
const WATCHDOG_QUIET_NS: u64 = 10_000_000_000;

/// Until the order to leave.
pub(super) fn run(run: Run, warm: &mut RunningGuest, orders: &mut Frames, line: &Line) -> io::Result<()> {
    let file = line.ask_for_file(Ask::CrashesFile);
    let mut work = Work {
        me: run.me,
        warm,
        line,
        crashes: Crashes::new(run.crashes, file, run.is_always_portable),
        votes_late: run.votes_late,
        pictures: Pictures::new(run.seats),
        views: BTreeMap::new(),
        ports: ports::Told::nothing(run.nics),
        wanted: Vec::new(),
        record: Record::default(),
        printed: Vec::new(),
        held: run.holds_outputs.then(Held::default),
        own: OwnDigests::default(),
        watchdog_quiet_until: 0,
        has_run: false,
    };
    work.ports.follow(&work.warm.guest, line);
    loop {
        line.flush();
        let order = work.next(orders)?;
        if work.obey(order).is_break() {
            break;
        }
    }
    line.reply(&());
    Ok(())
}

struct Work<'a> {
    me: NodeId,
    warm: &'a mut RunningGuest,
    line: &'a Line,
    crashes: Crashes,
    votes_late: bool,
    pictures: Pictures,
    /// Those that the node has, by NIC.
    views: BTreeMap<u8, nat::View>,
    ports: ports::Told,
    /// The later entries whose digests were asked for.
    wanted: Vec<Index>,
    /// Output that waits for the next checkpoint.
    record: Record,
    /// Serial output is named by its entry, so that of repeats waits for the next one.
    printed: Vec<machine::SerialOut>,
    /// Outputs that wait for a majority; `None`: they need none.
    held: Option<Held>,
    own: OwnDigests,
    /// In ns of the monotonic clock.
    watchdog_quiet_until: u64,
    has_run: bool,
}

impl Work<'_> {
    /// Takes the pictures that are due, and waits for the next order.
    fn next(&mut self, orders: &mut Frames) -> io::Result<Order> {
        loop {
            let due = self.pictures.look(self.warm.guest.machine(), self.line);
            while self.warm.digests.are_waiting() && !orders.has_next(Duration::ZERO) {
                self.vote_late(Duration::ZERO);
                self.line.flush();
            }
            if due.is_none_or(|due| orders.has_next(due.saturating_duration_since(Instant::now()))) {
                let Call::Order(order) = orders.next()? else {
                    return Err(invalid("a call while the log runs"));
                };
                return Ok(order);
            }
        }
    }

    fn obey(&mut self, order: Order) -> ControlFlow<()> {
        let line = self.line;
        match order {
            Order::Apply {
                entry,
                received,
                is_silent,
            } => {
                let horizon = self.warm.guest.cluster_state().repeats_before(&entry);
                self.run(horizon, Some(&entry), (received, is_silent));
            }
            Order::Repeat {
                horizon,
                received,
                is_silent,
            } => self.run(horizon, None, (received, is_silent)),
            Order::Watched(seats) => {
                self.pictures.watch(seats);
                line.tell(&News::Looks, &[]);
            }
            Order::Evidence => {
                self.warm.guest.machine_mut().scrub_all_memory();
                self.warm.send_whole(line, &mut self.record);
            }
            Order::Flows(after) => line.tell(&News::Flows(Listed::of(&self.warm.guest, after)), &[]),
            Order::SnapshotAll => self.warm.lose_base(),
            Order::Digest(at) => {
                // Repeats have changed the state after the last entry.
                let (applied, has_repeated) = (self.warm.guest.applied(), self.warm.guest.repeats() > 0);
                let first = if has_repeated { applied.next() } else { applied };
                let at = at.unwrap_or(first);
                let is_now = at == applied && !has_repeated;
                let is_possible = is_now || at > applied && self.wanted.len() < DIGESTS_WAITING_MAX;
                self.wanted.extend(is_possible.then_some(at));
                line.tell(&News::Asked { at, is_possible }, &[]);
                self.answer_digests();
            }
            Order::Announce => ports::announce(&self.warm.guest, line),
            Order::Leave => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    /// Runs the repeats up to `horizon`, and then the `entry` if there is one.
    fn run(&mut self, horizon: u8, entry: Option<&Entry>, order: (u64, bool)) {
        let (ran, line) = (self.apply(horizon, entry, order), self.line);
        self.ports.follow(&self.warm.guest, line);
        line.tell_given_back();
        line.tell(&News::Ran(Box::new(ran)), &[]);
        line.flush();
        self.answer_digests();
        self.pictures.capture.ran(entry.into_iter().flat_map(Entry::seats_used));
        self.warm.look_ahead();
    }

    fn apply(&mut self, horizon: u8, entry: Option<&Entry>, (received, is_silent): (u64, bool)) -> Ran {
        let (start, index) = (Instant::now(), self.warm.guest.applied().next());
        let inputs = entry.map_or(&[][..], |entry| &entry.inputs);
        let had_timed_out = self.warm.guest.machine().has_watchdog_timed_out();
        let before = Counts::of(self.warm.guest.machine());
        let done = self.execute(horizon, entry, (received, is_silent));
        let is_first = !std::mem::replace(&mut self.has_run, true);
        let observed = before.observe(&self.warm.guest, (inputs, &done), is_first);
        self.vote_late(start.elapsed()); // it is a part of the guest's speed, by which the nodes keep in step
        let (ran_ns, mut outcome) = (
            u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX),
            done.outcome,
        );
        append_serial(&mut self.printed, std::mem::take(&mut outcome.serial));
        if entry.is_some() {
            outcome.serial = std::mem::take(&mut self.printed);
        }
        self.record(index, inputs, &outcome);
        if !had_timed_out {
            self.report_watchdog(index, received);
        }
        let (vote, (snapshot_ns, differs)) = entry.map_or_else(Default::default, |entry| {
            let stands = Instant::now();
            let (digest, vote) = self.begin_vote(entry.index, &outcome);
            (vote, self.conclude(entry, &outcome.turns, digest, stands))
        });
        if outcome.vote {
            self.line.tell(&News::Unsaved(self.warm.unsaved()), &[]);
        }
        let views = self.changed_views();
        let (guest, machine) = (&self.warm.guest, self.warm.guest.machine());
        let is_held = |held: &Held| held.newest() > Some(guest.applied());
        Ran {
            activity: outcome.activity,
            wants_entry: guest.gateway_pending() || !self.printed.is_empty() || self.held.iter().any(is_held),
            executed: outcome.executed,
            ran_ns,
            time: guest.time(),
            serial: outcome.serial,
            dropped: outcome.dropped,
            drops: outcome.drops,
            wrong_source: outcome.wrong_source,
            views,
            vote,
            snapshot_ns,
            differs,
            stopped: guest.stopped().cloned(),
            disks: machine.disks().map(disk_status).collect(),
            named_snapshots: machine.snapshots(),
            written: self.warm.written(),
            cpus: machine.cpu_count(),
            memory: machine.ram_size().map(|size| (size, machine.ram_used_bytes())),
            network_failure: outcome.network_failure,
            observed,
        }
    }

    fn changed_views(&mut self) -> Vec<(u8, ViewChange)> {
        let mut changes = Vec::new();
        for (nic, nat) in self.warm.guest.translations() {
            let before = self.views.get(&nic);
            if before.is_none_or(|before| before.generation() != nat.view_generation()) {
                let view = nat.view();
                changes.push((nic, view.change_since(before)));
                self.views.insert(nic, view);
            }
        }
        changes
    }

    /// The digest after the entry at `index` if it is voted on, and the vote if that is known at once.
    fn begin_vote(&mut self, index: Index, outcome: &Outcome) -> (Option<LateDigest>, Option<StateDigest>) {
        let RunningGuest { guest, digests, .. } = &mut *self.warm;
        // What waits for a majority is voted on.
        let waits = self.held.as_ref().is_some_and(|held| held.newest() == Some(index));
        let Some(part) = digests.part(guest, outcome).or(waits.then_some(Part::ALL)) else {
            return (None, None);
        };
        let digest = digests.begin(guest, part);
        // After a crash of the engine, the node must know its digest before it reads the votes of others.
        let is_doubtful = self.crashes.abstains(index) || self.crashes.has_given_up();
        if waits || is_doubtful || !self.votes_late || outcome.turns.contains(&ClusterEvent::Switched) {
            guest.machine_mut().hash_some(usize::MAX);
        }
        let mut votes = self.votes(Duration::ZERO);
        let vote = votes.pop_if(|vote| vote.index == index);
        votes
            .into_iter()
            .for_each(|vote| self.line.tell(&News::Vote(vote), &[]));
        (Some(digest), vote)
    }

    fn votes(&mut self, ran: Duration) -> Vec<StateDigest> {
        let mut votes = self.warm.digests.work(&mut self.warm.guest, ran);
        votes.iter().for_each(|vote| self.own.note(*vote));
        votes.retain(|vote| !self.crashes.abstains(vote.index));
        votes
    }

    fn vote_late(&mut self, ran: Duration) {
        for vote in self.votes(ran) {
            self.line.tell(&News::Vote(vote), &[]);
        }
    }

    fn execute(&mut self, horizon: u8, entry: Option<&Entry>, (received, is_silent): (u64, bool)) -> Done {
        let mut outlet = Outlet {
            me: self.me,
            line: self.line,
            held: self.held.as_mut(),
            index: self.warm.guest.applied().next(),
            received,
            is_silent,
            has_unsent: false,
            woken_at: None,
        };
        let done = outlet.run(&mut self.warm.guest, &mut self.crashes, horizon, entry);
        if outlet.has_unsent && (done.outcome.vote || self.warm.digests.are_waiting()) {
            self.line.flush();
        }
        done
    }

    fn report_watchdog(&mut self, index: Index, now_ns: u64) {
        if now_ns >= self.watchdog_quiet_until && self.warm.guest.machine().has_watchdog_timed_out() {
            self.watchdog_quiet_until = now_ns + WATCHDOG_QUIET_NS;
            tracing::warn!(index = index.0, "the guest's watchdog has timed out");
        }
    }

    /// What follows here from what an entry says of the cluster. `vote`: the digest after it; the guest `stands` still since then. Returns
    /// how long it has stood for a draft, and the entry after which this node's state is not the majority's.
    fn conclude(
        &mut self,
        entry: &Entry,
        turns: &[ClusterEvent],
        vote: Option<LateDigest>,
        stands: Instant,
    ) -> (Option<u64>, Option<Index>) {
        let is_other = |index, digest| self.own.is(index, digest) == Some(false);
        let (mut draft_ns, mut wrong, mut differs) = (None, None, self.crashes.outlived_at(entry, is_other));
        for turn in turns {
            match turn {
                ClusterEvent::Snapshot(uploader) => {
                    let digest = vote.clone().expect("a draft is voted on");
                    // An uploader votes when it is done.
                    let uploads = *uploader == self.me && !self.crashes.abstains(entry.index);
                    self.warm.draft((entry, digest), uploads, &mut self.record);
                    draft_ns = Some(u64::try_from(stands.elapsed().as_nanos()).unwrap_or(u64::MAX));
                }
                ClusterEvent::Stored(index, _) => {
                    self.warm.forget_before(*index);
                    self.record.forget(*index);
                }
                // Others may agree before this node's vote is in the log.
                ClusterEvent::Agreed(index, digest) | ClusterEvent::Unopposed(index, digest) => {
                    match self.own.is(*index, *digest) {
                        Some(true) => self.release(*index),
                        // Its vote must not stop a node whose engine has not crashed.
                        Some(false) if self.crashes.has_given_up() => differs = Some(*index),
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
        (draft_ns, differs)
    }

    /// Most nodes, or all that are there, have the same state after the entry at `agreed`: what it and earlier ones sent may leave.
    fn release(&mut self, agreed: Index) {
        for (received, output) in self.held.iter_mut().flat_map(|held| held.until(agreed)) {
            self.line.tell(&News::Released(received), &[]);
            tell_output(self.line, &output);
        }
    }

    /// Note what the next checkpoint shows to people.
    fn record(&mut self, index: Index, inputs: &[Input], outcome: &Outcome) {
        let at = self.warm.guest.time();
        for input in inputs {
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

    fn answer_digests(&mut self) {
        let applied = self.warm.guest.applied();
        if self.wanted.extract_if(.., |at| *at == applied).count() > 0 {
            let digest = self.warm.guest.current_digest().digest;
            self.line.tell(&News::Digest(digest), &[]);
        }
    }
}

fn disk_status(disk: &Overlay) -> DiskStatus {
    DiskStatus {
        written_bytes: disk.written_bytes(),
        written_bytes_max: disk.written_bytes_max(),
    }
}
