//! The roll: the state of the cluster as recorded in the log. It contains which inputs are in the log, which nodes are
//! ready, whose state is correct, what is stored, who the operators are, and the real time.
//!
//! Each node has two copies of the roll. One is at the log's end, for the agreement (`replica`). The other is at the last
//! applied entry; like the machine, it is replicated state (`guest`) and part of every checkpoint. Both copies process the
//! same entries, so a roll is a pure function of the log.

mod anchors;
mod ballot;
mod marks;
mod operators;
mod split;
mod versions;
mod web_users;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::log::{ActRef, AgreedTime, Button, Entry, Index, Input, InputId, NodeId, Order, Payload, Size};

pub use ballot::{Ballot, Verdict};
pub use marks::{Marks, Place};
pub use operators::{Ignored, Operators};
use split::Doubt;
use versions::Versions;
pub use versions::{Obstacle, Trial};
pub use web_users::WebUsers;

// Names of release 0.1.0.
#[doc(hidden)]
pub use self::{AuditAction as Deed, ClusterEvent as Turn, ClusterState as Roll, WebUsers as Visitors};

/// A snapshot that the log asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requested {
    /// At the end of this entry.
    pub index: Index,
    /// Agreed time there.
    pub at: AgreedTime,
    /// The node that stores it.
    pub uploader: NodeId,
    /// [`ClusterState::written`] there.
    written: u64,
}

/// The state of the cluster according to the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    marks: Marks,
    ready: Vec<NodeId>,
    /// Who computes and votes, and lets nothing out.
    witnesses: Vec<NodeId>,
    /// How many nodes there are, ready or not, as most of them say: a state counts by most of them. 0: nobody said so yet.
    nodes: u16,
    /// What the last membership said of that, and in which entry it was.
    listed_nodes: u16,
    listed_at: Option<Index>,
    /// What each node's last vote said of it, and when.
    counted: BTreeMap<NodeId, (u16, AgreedTime)>,
    /// Agreed time at the end of the last entry.
    now: AgreedTime,
    /// Who wrote the last membership.
    leader: Option<NodeId>,
    /// Who was put out, and at which index its state was wrong.
    evicted: BTreeMap<NodeId, Index>,
    split: Option<Doubt>,
    /// The newest index that most agreed on. What was open before is no question any more.
    settled: Option<Index>,
    ballot: Ballot,
    requested: Option<Requested>,
    /// What its uploader says is stored, before enough nodes voted on it.
    claimed: Option<(Index, [u8; 32])>,
    /// What was agreed on at the newest snapshot. Who came back since has no vote on it, and is not waited for.
    sealed: Option<(Index, [u8; 32])>,
    /// The newest that is stored whole, and agreed on.
    stored: Option<Index>,
    /// How far real time is ahead of agreed time; 0 until the log says it.
    ahead_ns: i64,
    /// Bytes of the log so far, as rows of the database.
    written: u64,
    /// The same at `stored`.
    covered: u64,
    operators: Operators,
    web_users: WebUsers,
    versions: Versions,
}

/// Before nodes that disagree stop, they wait for the votes of others who voted so long ago, in nanoseconds of agreed time.
const AWAITED_NS: u64 = 3_000_000_000;

/// What a row of the log takes beside its inputs: header, hashes, signature and index.
const ROW_BYTES: u64 = 300;

/// What an operator did, for people.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditAction {
    /// Began to type at the console, or at a seat.
    Typed,
    /// Pressed a button of the board.
    Pressed(Button),
    /// Changed the guest's size.
    Resized(Size),
    /// Let this node come back.
    Readmitted(NodeId),
    /// Took a step of an upgrade.
    Upgraded,
}

/// The result of a vote on a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Agreement {
    /// Most said the same at this index.
    Agrees(Index),
    /// Most said something else.
    Differs(Index),
    /// Nobody knows who was right.
    Split(Index),
}

/// What an entry changed in the roll, besides inputs that are for the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterEvent {
    /// These nodes let outputs out from here on.
    Membership {
        /// Ascending.
        ready: Vec<NodeId>,
        /// [`ClusterState::leader`].
        leader: Option<NodeId>,
    },
    /// Every node takes a snapshot of its state at the end of this entry; this one stores it.
    Snapshot(NodeId),
    /// The snapshot at this index, the newest, is stored whole by this node, and most nodes agree with it.
    Stored(Index, NodeId),
    /// Most nodes agree on the digest at this index.
    Agreed(Index, [u8; 32]),
    /// All that are there do, but they are too few to know: nothing is put out, stored or removed by this.
    Unopposed(Index, [u8; 32]),
    /// This node's state was another one at this index: it is out.
    Evicted(NodeId, Index),
    /// Nobody knows whose state was right at this index: everything stands still.
    Split(Index),
    /// This node may come back.
    Readmitted(NodeId),
    /// A trial has begun, or was ended. It changes the guest's outline to this one, or not at all.
    Trial(Option<crate::log::EncodedDeviceConfig>),
    /// Another process executes the entries after this one: that of [`ClusterState::version`].
    Switched,
    /// The operator of this name did something.
    Ordered(String, AuditAction),
    /// An input does not count: neither for the roll nor for the machine.
    Ignored {
        /// Its place among the entry's inputs, from 0.
        place: usize,
        /// Who took it in.
        origin: NodeId,
        /// Why.
        why: Ignored,
    },
}

impl ClusterState {
    /// Processes the next entry. Returns the resulting changes, in order.
    ///
    /// # Errors
    /// One of its inputs is already in the log or comes too early. Then nothing is changed.
    pub fn take_in(&mut self, entry: &Entry) -> Result<Vec<ClusterEvent>, InputId> {
        let mut marks = self.marks.clone();
        for input in &entry.inputs {
            if marks.place(input.id) != Place::Next {
                return Err(input.id);
            }
            marks.advance(input.id);
        }
        self.marks = marks;
        self.now = entry.grant.until;
        self.written += ROW_BYTES + entry.input_bytes();
        let mut turns = Vec::new();
        let mut forgers = BTreeSet::new();
        for (place, input) in entry.inputs.iter().enumerate() {
            let origin = input.id.origin;
            match self.admit(input, entry.author, &mut forgers) {
                Ok(()) => self.take_in_one(entry, input, &mut turns),
                Err(why) => turns.push(ClusterEvent::Ignored { place, origin, why }),
            }
        }
        self.operators.end(entry);
        self.web_users.end(entry, self.ahead_ns);
        Ok(turns)
    }

    /// Whether an input counts that only an operator may bring. `forgers`: who passed on a forged order in this entry. To check a
    /// signature takes long, so nobody can have more than one checked in vain.
    fn admit(&mut self, input: &Input, author: NodeId, forgers: &mut BTreeSet<NodeId>) -> Result<(), Ignored> {
        let origin = input.id.origin;
        match &input.payload {
            // A former sequencer has offered it again.
            Payload::DiskPause { .. } if origin != author => Err(Ignored::Repeated),
            Payload::Order(_) if forgers.contains(&origin) => Err(Ignored::Forged),
            Payload::Order(order) => self.admit_order(order, origin).inspect_err(|why| {
                if *why == Ignored::Forged {
                    forgers.insert(origin);
                }
            }),
            payload if payload.act().is_some() && !self.operators.in_force().is_empty() => Err(Ignored::Unsigned),
            _ => Ok(()),
        }
    }

    fn admit_order(&mut self, order: &Order, origin: NodeId) -> Result<(), Ignored> {
        let operators = self.operators.in_force();
        match &order.pass {
            None => self.operators.take_in(order),
            // Without operators, it is only the word of its node.
            Some(_) if operators.is_empty() && self.is_evicted(origin) => Err(Ignored::Unsigned),
            Some(pass) => self.web_users.take_in(order, pass, operators),
        }
    }

    /// Whether a node may offer `order` to the log.
    ///
    /// # Errors
    /// It would not count.
    pub fn check(&self, order: &Order) -> Result<(), Ignored> {
        match &order.pass {
            None => self.operators.check(order),
            Some(pass) => self.web_users.check(order, pass, self.operators.in_force()),
        }
    }

    fn take_in_one(&mut self, entry: &Entry, input: &Input, turns: &mut Vec<ClusterEvent>) {
        let origin = input.id.origin;
        match &input.payload {
            Payload::Order(order) => self.obey(order, entry.index, turns),
            // It may still append: it knows how to reach the database.
            _ if self.evicted.contains_key(&origin) => {}
            // Only the sequencer says these, in its own entries.
            Payload::Membership { .. } | Payload::Snapshot { .. } | Payload::RealTime { .. }
                if origin != entry.author => {}
            // One in each entry: all votes are counted again.
            Payload::Membership { .. } if self.listed_at == Some(entry.index) => {}
            Payload::Membership {
                ready,
                witnesses,
                nodes,
            } => {
                (self.leader, self.listed_at) = (Some(origin), Some(entry.index));
                self.list(ready, witnesses, *nodes);
                turns.push(self.membership());
                // Whoever left is not waited for any more.
                self.count(turns);
            }
            // One in each entry: a node copies its state for it.
            Payload::Snapshot { .. } if self.requested.is_some_and(|requested| requested.index == entry.index) => {}
            Payload::Snapshot { uploader } => {
                let (index, at, uploader) = (entry.index, entry.grant.until, *uploader);
                self.requested = Some(Requested {
                    index,
                    at,
                    uploader,
                    written: self.written,
                });
                self.claimed = None; // whoever stores this one removes what was not agreed on
                turns.push(ClusterEvent::Snapshot(uploader));
            }
            Payload::Digest { index, digest, nodes }
                if *index < entry.index && !self.is_doubted(origin, input.id.incarnation) =>
            {
                // A checkpoint may take long, and counts only if these votes are still there.
                let requested = self.requested.map(|requested| requested.index);
                self.ballot.vote(origin, *index, *digest, requested);
                self.counted.insert(origin, (*nodes, self.now));
                self.count_one(*index, turns);
            }
            Payload::Stored { index, digest } => self.claim(origin, *index, *digest, turns),
            Payload::Tried { since, finding } => self.tried(input.id, *since, *finding),
            Payload::Operators(operators) => self.operators.state(origin, operators, self.marks.nodes()),
            Payload::RealTime { ahead_ns } => self.ahead_ns = *ahead_ns,
            Payload::Digest { .. } | Payload::Frame { .. } | Payload::DiskPause { .. } => {}
            unsigned => {
                if let Some(act) = unsigned.act() {
                    self.perform(act, entry.index, turns);
                }
            }
        }
    }

    /// `origin` says that it has stored the state at `index`.
    fn claim(&mut self, origin: NodeId, index: Index, digest: [u8; 32], turns: &mut Vec<ClusterEvent>) {
        let newest = |requested: Requested| (requested.index, requested.uploader) == (index, origin);
        if self.requested.is_some_and(newest) {
            self.claimed = Some((index, digest));
        }
        let agreed = match self.verdict(index) {
            Verdict::Agreed { digest, .. } => Some(digest),
            Verdict::Open => self.sealed.filter(|(at, _)| *at == index).map(|(_, digest)| digest),
            Verdict::Unopposed(_) | Verdict::Split => None,
        };
        if let Some(digest) = agreed {
            self.confirm(index, digest, turns);
        }
    }

    /// The sequencer says who is there, and how many nodes there are.
    fn list(&mut self, ready: &[NodeId], witnesses: &[NodeId], nodes: u16) {
        // Later, only votes change it: a sequencer that lies could otherwise decide alone what the right state is.
        if self.nodes == 0 {
            self.nodes = nodes;
        }
        self.listed_nodes = nodes;
        let in_office = |node: &&NodeId| !self.evicted.contains_key(node);
        self.ready = ready.iter().filter(in_office).copied().collect();
        self.witnesses = witnesses.iter().filter(in_office).copied().collect();
    }

    /// An order counts: it is carried out and reported. Of typing, only the beginning is reported.
    fn obey(&mut self, order: &Order, index: Index, turns: &mut Vec<ClusterEvent>) {
        let action = self.perform(ActRef::from(&order.act), index, turns);
        if action != AuditAction::Typed || order.count <= 1 {
            turns.push(ClusterEvent::Ordered(order.giver(), action));
        }
    }

    /// Carries out an action, signed or not, and says what it was. What is for the machine reaches it elsewhere.
    fn perform(&mut self, act: ActRef<'_>, index: Index, turns: &mut Vec<ClusterEvent>) -> AuditAction {
        match act {
            ActRef::Type { .. } | ActRef::Seat(_) => AuditAction::Typed,
            ActRef::Press(button) => AuditAction::Pressed(button),
            ActRef::Resize(size) => AuditAction::Resized(size),
            ActRef::Upgrade(step) => {
                self.step(step, index, turns);
                AuditAction::Upgraded
            }
            ActRef::Readmit { node } => {
                self.readmit(node, turns);
                AuditAction::Readmitted(node)
            }
        }
    }

    fn readmit(&mut self, node: NodeId, turns: &mut Vec<ClusterEvent>) {
        if self.evicted.remove(&node).is_some() {
            turns.push(ClusterEvent::Readmitted(node));
        }
    }

    /// Most agree on `digest` at `index`: if that is what was stored, it counts.
    fn confirm(&mut self, index: Index, digest: [u8; 32], turns: &mut Vec<ClusterEvent>) {
        let Some(Requested { uploader, written, .. }) = self.requested else {
            return;
        };
        if self.claimed.take_if(|claimed| *claimed == (index, digest)).is_some() && self.stored < Some(index) {
            (self.stored, self.covered) = (Some(index), written);
            turns.push(ClusterEvent::Stored(index, uploader));
        }
    }

    fn membership(&self) -> ClusterEvent {
        ClusterEvent::Membership {
            ready: self.ready.clone(),
            leader: self.leader,
        }
    }

    fn count(&mut self, turns: &mut Vec<ClusterEvent>) {
        for index in self.ballot.indexes().collect::<Vec<_>>() {
            self.count_one(index, turns);
        }
    }

    /// See what the votes on `index` say, and do it.
    fn count_one(&mut self, index: Index, turns: &mut Vec<ClusterEvent>) {
        match self.verdict(index) {
            Verdict::Open => {}
            Verdict::Agreed { digest, wrong } => {
                self.recount(index, &wrong);
                self.settled = self.settled.max(Some(index));
                self.split.take_if(|doubt| doubt.index() <= index);
                turns.push(ClusterEvent::Agreed(index, digest));
                if self.requested.is_some_and(|requested| requested.index == index) {
                    self.sealed = Some((index, digest));
                }
                self.confirm(index, digest, turns);
                for node in wrong {
                    self.evicted.insert(node, index);
                    self.ballot.strike(node);
                    self.counted.remove(&node);
                    self.ready.retain(|member| *member != node);
                    self.witnesses.retain(|member| *member != node);
                    turns.extend([ClusterEvent::Evicted(node, index), self.membership()]);
                }
            }
            Verdict::Unopposed(digest) => {
                self.recount(index, &[]);
                self.split.take_if(|doubt| doubt.index() == index);
                turns.push(ClusterEvent::Unopposed(index, digest));
            }
            Verdict::Split => {
                if self.split.is_none() && self.settled < Some(index) {
                    self.split = Some(Doubt::new(index, self.ballot.voters(index), &self.marks));
                    // Whoever said it computes it again.
                    self.ballot.forget_from(index);
                    turns.push(ClusterEvent::Split(index));
                }
            }
        }
    }

    /// Those who agree on the state at `index` also decide how many nodes there are, if enough of them say the same, or if there was
    /// never anybody else.
    fn recount(&mut self, index: Index, wrong: &[NodeId]) {
        let right = self.ballot.voters(index).filter(|node| !wrong.contains(node));
        let said = right.filter_map(|node| self.counted.get(&node));
        let said: Vec<u16> = said.map(|(nodes, _)| *nodes).collect();
        let enough = |nodes: u16| {
            let same = 2 * said.iter().filter(|said| **said == nodes).count();
            let all = usize::from(self.nodes);
            let all_say_it = same == 2 * said.len();
            same > all || all_say_it && (same == all || said.len() == self.marks.nodes())
        };
        if let Some(nodes) = said.iter().copied().find(|nodes| *nodes > 0 && enough(*nodes)) {
            self.nodes = nodes;
        }
    }

    fn verdict(&self, index: Index) -> Verdict {
        let mut present: Vec<NodeId> = self.present().collect();
        if self.split() == Some(index) {
            // Who left is not waited for, and its vote counts again when it is back.
            let count = |node| present.contains(&node);
            return self.ballot.verdict_of(index, &present, self.nodes, count);
        }
        let verdict = self.ballot.verdict(index, &present, self.nodes);
        if verdict != Verdict::Split {
            return verdict;
        }
        // A sequencer that lies may list too few: who voted a moment ago may decide it.
        let recent = |at: AgreedTime| self.now.0.saturating_sub(at.0) <= AWAITED_NS;
        let recent = self.counted.iter().filter(|(_, (_, at))| recent(*at));
        present.extend(recent.map(|(node, _)| *node));
        self.ballot.verdict(index, &present, self.nodes)
    }

    /// Inputs that are in.
    #[must_use]
    pub fn marks(&self) -> &Marks {
        &self.marks
    }

    /// The nodes that send outputs, ascending.
    #[must_use]
    pub fn ready(&self) -> &[NodeId] {
        &self.ready
    }

    /// The nodes that execute entries and vote: those that send outputs, and those that lack an uplink or are being
    /// drained.
    pub fn present(&self) -> impl Iterator<Item = NodeId> {
        self.ready.iter().chain(&self.witnesses).copied()
    }

    /// The last membership, as an input that would repeat it.
    #[must_use]
    pub fn listed(&self) -> Payload {
        Payload::Membership {
            ready: self.ready.clone(),
            witnesses: self.witnesses.clone(),
            nodes: self.listed_nodes,
        }
    }

    /// How many nodes the cluster has, as most of them say; 0: nobody said so yet.
    #[must_use]
    pub fn nodes(&self) -> u16 {
        self.nodes
    }

    /// The sequencer that wrote the last membership, ready or not; `None`: there was none yet.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Whether `node` was evicted.
    #[must_use]
    pub fn is_evicted(&self, node: NodeId) -> bool {
        self.evicted.contains_key(&node)
    }

    /// The evicted nodes, ascending, each with the index at which its state was wrong.
    #[must_use]
    pub fn evicted(&self) -> &BTreeMap<NodeId, Index> {
        &self.evicted
    }

    /// During a split: the index at which no state has a majority.
    #[must_use]
    pub fn split(&self) -> Option<Index> {
        self.split.as_ref().map(Doubt::index)
    }

    /// Whether there is a split, and this process of a node voted in it: its state may be the wrong one.
    #[must_use]
    pub fn is_doubted(&self, node: NodeId, incarnation: u64) -> bool {
        let doubt = self.split.as_ref();
        doubt.is_some_and(|doubt| doubt.concerns(node, incarnation))
    }

    /// The newest snapshot.
    #[must_use]
    pub fn requested(&self) -> Option<Requested> {
        self.requested
    }

    /// The newest snapshot that is stored completely.
    #[must_use]
    pub fn stored(&self) -> Option<Index> {
        self.stored
    }

    /// Whether the newest snapshot is in the database, with or without enough votes.
    #[must_use]
    pub fn is_uploaded(&self) -> bool {
        self.claimed.is_some() || self.stored.is_some() && self.stored == self.requested.map(|last| last.index)
    }

    /// The newest snapshot on which most nodes agree, and its digest.
    #[must_use]
    pub fn sealed(&self) -> Option<(Index, [u8; 32])> {
        self.sealed
    }

    /// Bytes of the log since the stored snapshot: they must be kept.
    #[must_use]
    pub fn uncovered_bytes(&self) -> u64 {
        self.written.saturating_sub(self.covered)
    }

    /// How far real time is ahead of agreed time, in nanoseconds.
    #[must_use]
    pub fn ahead_ns(&self) -> i64 {
        self.ahead_ns
    }

    /// Who may type at the console, reset the machine and readmit nodes.
    #[must_use]
    pub fn operators(&self) -> &Operators {
        &self.operators
    }

    /// The last orders of people at the browser console.
    #[must_use]
    pub fn web_users(&self) -> &WebUsers {
        &self.web_users
    }

    #[doc(hidden)]
    pub fn visitors(&self) -> &WebUsers {
        self.web_users()
    }

    /// The result of the newest vote of `node` that is decided; `None`: there is no such vote in memory.
    #[must_use]
    pub fn agreement(&self, node: NodeId) -> Option<Agreement> {
        if let Some(doubt) = self.split.as_ref().filter(|doubt| doubt.voted(node)) {
            return Some(Agreement::Split(doubt.index()));
        }
        self.ballot
            .votes_of(node)
            .find_map(|(index, vote)| match self.verdict(index) {
                Verdict::Open | Verdict::Unopposed(_) => None,
                Verdict::Agreed { digest, .. } if digest == vote => Some(Agreement::Agrees(index)),
                Verdict::Agreed { .. } => Some(Agreement::Differs(index)),
                Verdict::Split => Some(Agreement::Split(index)),
            })
    }

    /// The newest vote of `node` that is remembered.
    #[must_use]
    pub fn vote(&self, node: NodeId) -> Option<(Index, [u8; 32])> {
        self.ballot.votes_of(node).next()
    }

    /// The newest index on which most nodes agree, and the digest there.
    #[must_use]
    pub fn agreed(&self) -> Option<(Index, [u8; 32])> {
        let mut newest = None;
        for index in self.ballot.indexes() {
            if let Verdict::Agreed { digest, .. } = self.verdict(index) {
                newest = Some((index, digest));
            }
        }
        newest
    }
}

#[cfg(test)]
mod test;
