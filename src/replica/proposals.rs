//! Connects the sequencer with the other parts: passes this node's inputs to it, keeps the membership current, and appends
//! entries.

use std::collections::BTreeSet;

use super::pace::Share;
use super::pipeline::{Pending, Pipeline};
use super::roles::RoleState;
use super::sequencer::{Due, Outlook};
use super::{Action, Activity, Mono, PeerMessage, Readiness, Replica, grants, ns};
use crate::log::{Entry, Index, Input, NodeId, Offer, OfferSignature, Payload};

/// A checkpoint that is not stored after this much agreed time is given up. The next one gets twice as long, by another node: a
/// first one of gigabytes takes minutes, and a node may not reach the tables.
const STORED_WITHIN_NS: u64 = 20_000_000_000;
/// How often that is doubled at most: 3 hours.
const DOUBLED_MAX: u32 = 9;
/// The same, when the node that should store it is not ready any more.
const UPLOADER_LOST_NS: u64 = 1_000_000_000;

/// Who voted in a split has so long to compute its state again; then it is not waited for any more.
const SPLIT_WAITS_NS: u64 = 60_000_000_000;

impl Replica {
    /// Instructions a second to grant.
    pub(super) fn rate(&self) -> u64 {
        // This node is not waited for as one that catches up: it would hand over.
        let readiness = match self.own_readiness {
            witness if witness.is_witness() => witness,
            _ => Readiness::Ready,
        };
        let own = (readiness, self.work.ticks_per_s());
        let speeds = || self.peers.speeds(self.now.mono).chain([own]);
        let behind = || speeds().filter(|(readiness, _)| *readiness == Readiness::CatchingUp);
        let keeping_up = || speeds().filter(|(readiness, _)| *readiness != Readiness::CatchingUp);
        let speed = |(_, speed)| speed;
        let share = match &self.role_state {
            RoleState::Sequencer(own) => own.share.permille(),
            _ => Share::default().permille(),
        };
        // Who cannot serve must not leave those behind that do, or could.
        let serving = || keeping_up().filter(|(readiness, _)| readiness.takes_part());
        if serving().next().is_some() {
            grants::rate(serving().map(speed), behind().map(speed), share)
        } else if behind().next().is_some() {
            grants::rate(behind().map(speed), behind().map(speed), share)
        } else {
            grants::rate(keeping_up().map(speed), [], share)
        }
    }

    /// As a sequencer: [`grants::busy_ns`] of the next entry.
    fn busy_ns(&self, rate: u64) -> u64 {
        let RoleState::Sequencer(own) = &self.role_state else {
            return 0;
        };
        let (pipeline, depth) = (&own.sequencer.pipeline, u64::from(self.depth()));
        // What wakes a guest may be all that it gets until the log shows it busy: this grant must be enough for a whole request.
        let is_alone = self.work.activity() != Activity::Busy && !pipeline.has_guest_input();
        let between = grants::Between {
            usual_ns: self.latency.average_ns() / if is_alone { 1 } else { depth },
            shortest_ns: pipeline.distance().lately_ns().unwrap_or(0) / depth,
        };
        grants::busy_ns(rate, between, own.sequencer.is_quiet(self.now.mono))
    }

    fn early_ns(&self) -> u64 {
        Pipeline::early_ns(self.depth(), self.latency.average_ns())
    }

    /// As a sequencer of a busy guest: a ready node has applied the entry at `applied`, and had those up to `known`. What was still
    /// on its way to the node is no sign that it is slow.
    pub(super) fn note_progress(&mut self, applied: Index, known: Index) {
        let rate = self.rate();
        let busy_ns = self.busy_ns(rate);
        let reserve_ns = self.early_ns().saturating_sub(self.latency.average_ns());
        if let (RoleState::Sequencer(own), Activity::Busy) = (&mut self.role_state, self.work.activity()) {
            let behind = own.backlog.after(applied).saturating_sub(own.backlog.after(known));
            let behind_ns = grants::duration_ns(rate, behind).saturating_sub(reserve_ns);
            own.share.note(behind_ns, grants::takes_ns(rate, busy_ns));
        }
    }

    /// As a sequencer: put the ready nodes into the log when they are not those the log says. A new sequencer does so anyway: that
    /// makes it the speaker, long before a silent predecessor leaves the membership.
    pub(super) fn propose_membership(&mut self) {
        let now = self.now.mono;
        if self.follower.roll().split().is_none() {
            self.split_at = None;
        } else {
            let again_at = *self.split_at.get_or_insert(now) + SPLIT_WAITS_NS;
            if now < again_at {
                return self.wake(again_at);
            }
        }
        if self.sequencing_term().is_none() {
            return;
        }
        if let Some(at) = self.peers.expires_at(now) {
            self.wake(at);
        }
        let (membership, roll) = (self.membership(), self.follower.roll());
        let is_new = roll.leader().is_some_and(|leader| leader != self.settings.me);
        if (is_new || membership != roll.listed()) && !self.offers.membership_waits() {
            // Filled in when it is appended. If the queue is full, a later event tries again.
            let _ = self.offers.push(membership);
        }
    }

    /// As a sequencer: let all nodes take a snapshot of their state when the last checkpoint is old enough, or will not be stored.
    pub(super) fn propose_snapshot(&mut self) {
        let Some(every) = self.settings.checkpoint_every else {
            return;
        };
        let roll = self.follower.roll();
        // With less than half of the nodes it would not count.
        let present = roll.present().count();
        let enough = present > 0 && 2 * present >= usize::from(roll.nodes());
        if self.sequencing_term().is_none() || roll.split().is_some() || !enough {
            return;
        }
        let is_lost = |uploader: NodeId| !roll.present().any(|node| node == uploader) || !self.is_there(uploader);
        let lost = roll
            .requested()
            .is_some_and(|last| roll.stored() != Some(last.index) && is_lost(last.uploader));
        // It took over from nobody yet: a node that leaves for a moment comes back.
        let lost_at = lost.then(|| self.uploader_lost_at.unwrap_or(self.now.mono));
        let given_up = lost_at.is_some_and(|at| self.now.mono.since(at) >= UPLOADER_LOST_NS);
        let due = roll.requested().is_none_or(|last| {
            let age_ns = self.follower.end().grant.until.0.saturating_sub(last.at.0);
            let least_ns = if roll.stored() == Some(last.index) {
                ns(every)
            } else if given_up {
                0
            } else {
                ns(every).max(self.storing_ns_max())
            };
            age_ns >= least_ns
        });
        let unstored = roll.requested().is_some_and(|last| roll.stored() != Some(last.index));
        self.uploader_lost_at = lost_at;
        if due && !self.offers.snapshot_waits() {
            let uploader = self.uploader(unstored);
            // If the queue is full, a later event tries again.
            let _ = self.offers.push(Payload::Snapshot { uploader });
        }
    }

    /// As a sequencer: put real time into the log when the log says another one.
    pub(super) fn propose_real_time(&mut self) {
        let roll = self.follower.roll();
        let RoleState::Sequencer(own) = &self.role_state else {
            return;
        };
        if roll.split().is_some() {
            return;
        }
        if let Some(real_time) = own.sequencer.real_time(roll.ahead_ns(), self.now.mono)
            && !self.offers.real_time_waits()
        {
            // If the queue is full, a later event tries again.
            let _ = self.offers.push(real_time);
        }
    }

    /// Says in the log whom this node's settings list as operators, when the log does not know it.
    pub(super) fn state_operators(&mut self) {
        let operators = &self.settings.operators;
        let lacks = self.follower.roll().operators().lacks(self.settings.me, operators);
        if self.caught_up && lacks && !self.offers.operators_wait() {
            // If the queue is full, a later event tries again.
            let _ = self.offers.push(Payload::Operators(operators.clone()));
        }
    }

    /// How long the newest snapshot may take to be stored, in agreed time: no less than twice what the last one took. Where that is
    /// known, the tables are away rather than the checkpoint much larger than the last, and it is tried again soon after they are
    /// back.
    fn storing_ns_max(&self) -> u64 {
        let doubled = self.unstored.saturating_sub(1).min(DOUBLED_MAX);
        let within_ns = STORED_WITHIN_NS << doubled;
        match self.storing_took_ns {
            // The next one may have to contain everything.
            _ if self.unstored > 2 * u32::from(self.settings.nodes) => within_ns,
            0 => within_ns,
            took_ns => {
                let usual_ns = (8 * took_ns).max(STORED_WITHIN_NS);
                within_ns.min(usual_ns << (doubled / 2)).max(2 * took_ns)
            }
        }
    }

    /// Whether a node's executor has been at `index`, as far as is known here.
    fn has_applied(&self, node: NodeId, index: Index) -> bool {
        if node == self.settings.me {
            return self.follower.applied() >= index;
        }
        let status = self.peers.get(node).and_then(|peer| peer.status);
        status.is_some_and(|status| status.applied >= index)
    }

    /// Who should store the next checkpoint: the one that stored the last, or else the next one; this node, which has
    /// enough to do, only if there is no other, or none of them could. `unstored`: the last one was not.
    fn uploader(&self, unstored: bool) -> NodeId {
        let (me, roll) = (self.settings.me, self.follower.roll());
        let last = roll.requested().map_or(me, |requested| requested.uploader);
        let others = || {
            let others = roll.present().filter(|node| *node != me && self.is_there(*node));
            others.collect::<BTreeSet<NodeId>>().into_iter()
        };
        if unstored && self.unstored as usize >= others().count() && last != me {
            return me;
        }
        others()
            .find(|node| *node > last || *node == last && !unstored)
            .or_else(|| others().next())
            .unwrap_or(me)
    }

    /// Whether a listed node can be expected to do something: of a fixed set, only those that are seen.
    fn is_there(&self, node: NodeId) -> bool {
        self.settings.detect.enabled || self.seen_ready().contains(&node)
    }

    /// Offer what waits to the sequencer, a peer or this node.
    pub(super) fn offer(&mut self, actions: &mut Vec<Action>) {
        let Some((_, node)) = self.holder.sequencer().filter(|(term, _)| self.may_offer_in(*term)) else {
            return;
        };
        let now = self.now.mono;
        let is_sequencer = matches!(self.role_state, RoleState::Sequencer(_));
        if !is_sequencer && !self.peers.reaches(node, now) {
            return; // a link, or a way round, is an event
        }
        let next_at = self.offers.next_at(now);
        if !is_sequencer && next_at > now {
            return self.wake(next_at);
        }
        loop {
            let room_at = self
                .peers
                .get(node)
                .map_or(Mono::default(), |peer| peer.bandwidth.room_at());
            if room_at > now {
                return self.wake(room_at);
            }
            let Some(inputs) = self.offers.next_offer(now) else {
                break;
            };
            if let RoleState::Sequencer(own) = &mut self.role_state {
                let signature = None; // the whole entry gets one
                own.sequencer
                    .enqueue(self.settings.me, Offer { inputs, signature }, |_| true);
            } else {
                let offer = self.signed_offer(inputs);
                self.send_own(node, PeerMessage::Offer(offer), actions);
            }
        }
        if let Some(at) = self.offers.again_at() {
            self.wake(at);
        }
    }

    pub(super) fn signed_offer(&self, inputs: Vec<Input>) -> Offer {
        let keys = self.settings.keys.as_ref();
        let signature = keys.map(|keys| keys.sign_offer(&inputs));
        Offer { inputs, signature }
    }

    /// Signs an entry that this node built.
    pub(super) fn signed(&self, mut entry: Entry, offers: Vec<OfferSignature>) -> Entry {
        if let Some(keys) = &self.settings.keys {
            keys.sign_entry(&mut entry, offers);
        }
        entry
    }

    /// As a sequencer: append the next entry if it is due, and repeat those in doubt.
    pub(super) fn sequence(&mut self, actions: &mut Vec<Action>) {
        if self.follower.is_switched() {
            return;
        }
        while !self.may_be_switching() && self.build_entry() {}
        self.ask_pending(actions);
    }

    /// Puts the next entry into the pipeline. False: it is not due, or there is no room.
    fn build_entry(&mut self) -> bool {
        let Some(outlook) = self.outlook() else { return false };
        let RoleState::Sequencer(own) = &mut self.role_state else {
            return false;
        };
        let purpose = match own.sequencer.due(&outlook) {
            Due::Now(purpose) => purpose,
            Due::At(at) => {
                self.wake(at);
                return false;
            }
            Due::WhenApplied => return false,
        };
        let (id, membership) = (self.append_id(), self.membership());
        let RoleState::Sequencer(own) = &mut self.role_state else {
            return false;
        };
        let (end, bytes_max) = (self.follower.end(), self.settings.entry_bytes_max);
        let term = own.reign.term;
        assert_eq!(
            end.term, term,
            "a sequencer's own entries are the newest, or review_part() ended its term"
        );
        let (entry, offers) = own
            .sequencer
            .build((end, term, id), purpose, &outlook, bytes_max, &membership);
        let pending = Pending::new(self.signed(entry, offers), self.now.mono);
        if let RoleState::Sequencer(own) = &mut self.role_state {
            own.sequencer.pipeline.push(pending);
        }
        true
    }

    /// What the log should say of the nodes, as this one sees them.
    fn membership(&self) -> Payload {
        let ready = self.ready();
        let in_office = |node: &NodeId| !ready.contains(node) && !self.follower.roll().is_evicted(*node);
        let mut witnesses = self.peers.voting(self.now.mono);
        if self.own_readiness.is_witness() {
            witnesses.push(self.settings.me);
            witnesses.sort_unstable();
        }
        witnesses.retain(in_office);
        Payload::Membership {
            ready,
            witnesses,
            nodes: self.settings.nodes,
        }
    }

    /// Who should be listed as ready, ascending: those that are, as this node sees them, or a fixed set.
    fn ready(&self) -> Vec<NodeId> {
        let mut ready = if self.settings.detect.enabled {
            self.seen_ready()
        } else {
            (0..self.settings.nodes).map(NodeId).collect()
        };
        ready.retain(|node| !self.follower.roll().is_evicted(*node));
        if let (Some(split), Some(since)) = (self.follower.roll().split(), self.split_at)
            && self.now.mono >= since + SPLIT_WAITS_NS
        {
            // Who has not come back, or crawls, is not waited for.
            ready.retain(|node| self.has_applied(*node, split));
        }
        ready
    }

    /// The nodes that are ready as this one sees them, ascending.
    fn seen_ready(&self) -> Vec<NodeId> {
        self.peers.ready(self.now.mono, self.own_readiness.takes_part())
    }

    /// What decides about the next entry. `None`: this node may not build one now.
    fn outlook(&mut self) -> Option<Outlook> {
        let (now, depth) = (self.now.mono, self.depth());
        let RoleState::Sequencer(own) = &mut self.role_state else {
            return None;
        };
        let (pipeline, end) = (&mut own.sequencer.pipeline, self.follower.end());
        let room_at = pipeline.room_at(depth, self.latency.average_ns(), now);
        let room_at = room_at.filter(|_| own.reign.holds(now, ns(self.settings.lease)))?;
        if room_at > now {
            self.wake(room_at);
            return None;
        }
        let frozen = pipeline.ends_in_split(end.index, self.follower.roll());
        let (until, until_max) = (
            pipeline.newest().unwrap_or(end).grant.until,
            pipeline.until_max(end.grant.until),
        );
        let (activity, (ahead_entries, ahead_ticks)) = (self.work.activity(), self.follower.ahead());
        // A guest that waits will use little of the grants under way.
        let coming_ticks = if activity == Activity::Busy {
            pipeline.ticks()
        } else {
            0
        };
        let rate = self.rate();
        Some(Outlook {
            now: self.now,
            end: until,
            until_max,
            ahead_entries,
            work_ns: self.work.left_ns(now) + grants::duration_ns(rate, ahead_ticks + coming_ticks),
            early_ns: self.early_ns(),
            activity,
            gateway_pending: self.work.gateway_pending(),
            frozen,
            busy_ns: self.busy_ns(rate),
            rate,
            rate_min: self.work.lowest_rate(rate),
            cpus_per_core: self.settings.cpus_per_core,
            lead_ns_max: ns(self.settings.lead_max),
        })
    }
}
