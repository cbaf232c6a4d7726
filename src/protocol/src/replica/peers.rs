//! Handles messages from the other nodes, and sends this node's own.

use std::sync::Arc;

use super::cluster_state::Place;
use super::commit_notice::{Abridged, commit_notice};
use super::context::context;
use super::roles::RoleState;
use super::status::{self, Said};
use super::{Action, PeerMessage, PeerStatus, Readiness, Replica, relay};
use crate::log::{Entry, Index, NodeId, Offer, Row, Term};

/// A sequencer whose question the store answered so recently need not believe that it was replaced: the next answer says so, and it
/// appends several times in this time.
const CONFIRMED_NS: u64 = 250_000_000;

impl Replica {
    pub(super) fn peer_up(&mut self, node: NodeId, actions: &mut Vec<Action>) {
        let now = self.now.mono;
        // What came through another node still holds: it was there all the time.
        let reached = self.peers.reaches(node, now);
        let Some(peer) = self.peers.get_mut(node) else { return };
        peer.linked = true;
        peer.status = peer.status.filter(|_| reached);
        peer.heard_at = now;
        self.holder.found(node);
        actions.push(Action::Send(node, self.status(self.said())));
        if self.role_state.upheld_term(now, self.lease_ns()).is_some() {
            actions.push(Action::Send(node, commit_notice(&self.follower.end().to_row())));
        }
        if self.holder.sequencer().is_some_and(|(_, sequencer)| sequencer == node) {
            self.offers.start_over();
        }
    }

    pub(super) fn peer_down(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.linked = false;
            self.note_loss(node);
        }
    }

    /// A link to `node` broke, here or at a peer: maybe nobody reaches it any more.
    fn note_loss(&mut self, node: NodeId) {
        if node != self.settings.me && !self.peers.reaches(node, self.now.mono) {
            self.holder.lost(node, self.now.mono);
        }
    }

    pub(super) fn peer_said(&mut self, node: NodeId, message: PeerMessage, actions: &mut Vec<Action>) {
        let (now, lease_ns) = (self.now.mono, self.lease_ns());
        let Some(peer) = self.peers.get_mut(node) else { return };
        peer.heard_at = now;
        self.holder.heard(node, now, lease_ns);
        match message {
            PeerMessage::Offer(offer) => self.take_offer(offer),
            PeerMessage::Overdue(offer) => self.overdue(node, offer, actions),
            relay @ PeerMessage::Relay { .. } => {
                if let Some((from, message)) = relay::receive(&self.settings, &mut self.peers, node, relay, actions) {
                    self.peer_said(from, message, actions);
                }
            }
            PeerMessage::Committed { index, term, id, entry } => {
                self.rung(node, Row { index, term, id, entry }, actions)
            }
            PeerMessage::Abridged(abridged) => self.rung_abridged(node, &abridged, actions),
            PeerMessage::Bare { index, term } => self.rung_bare(node, index, term),
            PeerMessage::Room(_) | PeerMessage::Move(_) | PeerMessage::MoveChecked { .. } | PeerMessage::Moved(_) => {}
            PeerMessage::Storing(index) => self.drafts.note_storing(context!(self), node, index),
            PeerMessage::Status {
                applied,
                known,
                readiness,
                ticks_per_s,
                sequencing,
                hears,
                suspects,
                links,
                placement,
            } => {
                let lost = peer.note_links(links);
                let status = PeerStatus {
                    applied,
                    known,
                    readiness,
                    ticks_per_s,
                    sequencing,
                    hears,
                    suspects,
                    placement,
                    at: now,
                };
                let before = peer.status.replace(status).and_then(|before| before.sequencing);
                lost.into_iter().for_each(|node| self.note_loss(node));
                self.follower.note_rumour(applied);
                self.kept.hear(node, known, readiness, now);
                if readiness == Readiness::Ready && applied <= self.follower.end().index {
                    self.note_progress(applied, known);
                }
                match sequencing {
                    Some(term) => self.note_sequencer(term, node),
                    None if before.is_some() => self.holder.lost(node, now),
                    None => {}
                }
            }
        }
    }

    /// `node` says that it is the sequencer of `term`. Anybody can say that, and only the store knows.
    fn note_sequencer(&mut self, term: Term, node: NodeId) {
        let (now, known) = (self.now.mono, self.holder.term());
        let reign = self.role_state.reign();
        if reign.is_some_and(|reign| term > reign.term && reign.holds(now, CONFIRMED_NS)) {
            return;
        }
        if self.holder.appends(term, node, now) {
            self.offers.start_over();
            if term > known {
                self.reads.forget_lease();
                self.reads.watch_after(now); // an answer counts if it was asked later
            }
        }
    }

    /// These entries are committed now: own inputs among them have arrived.
    pub(super) fn acknowledge(&mut self, entries: &[Arc<Entry>], actions: &mut Vec<Action>) {
        for entry in entries {
            if self.kept.ran_another(entry) {
                return self.misfit(
                    format_args!("entry {} differs from the entry that this node executed", entry.index.0),
                    actions,
                );
            }
            self.offers.log_moved(self.now.mono);
            self.drafts.committed(entry);
            for input in &entry.inputs {
                self.offers.observe(&input.payload, self.now.mono);
                match self.offers.acknowledge(input.id, self.now.mono) {
                    Ok(true) => actions.push(Action::Acknowledged(input.id, entry.index)),
                    Ok(false) => {}
                    Err(what) => return self.fatal(what, actions),
                }
            }
        }
    }

    /// `node` says that the sequencer does not append this. It is offered once more, from here.
    fn overdue(&mut self, node: NodeId, offer: Offer, actions: &mut Vec<Action>) {
        let marks = self.follower.cluster_state().marks();
        let first = offer.inputs.first().map(|input| input.id);
        // What no sequencer could append says nothing against this one.
        let Some(first) = first.filter(|id| marks.place(*id) == Place::Next && offer.is_sound(node)) else {
            return;
        };
        if matches!(self.role_state, RoleState::Sequencer(_)) {
            return self.take_offer(offer);
        }
        if let Some(sequencer) = self.censorship.hear(context!(self), node, first, &offer) {
            self.send(sequencer, PeerMessage::Offer(offer), actions);
        }
    }

    /// As the sequencer: append this, whoever passed it on.
    fn take_offer(&mut self, offer: Offer) {
        let Some(origin) = offer.inputs.first().map(|input| input.id.origin) else {
            return;
        };
        if let RoleState::Sequencer(own) = &mut self.role_state
            && !self.follower.cluster_state().is_evicted(origin)
        {
            let keys = self.settings.keys.as_ref();
            let is_signed = |offer: &Offer| keys.is_none_or(|keys| keys.check_offer(origin, offer).is_ok());
            own.sequencer.enqueue(origin, offer, is_signed);
        }
    }

    /// `node` says that `row` is committed.
    fn rung(&mut self, node: NodeId, row: Row, actions: &mut Vec<Action>) {
        self.note_ringer(node, row.term);
        // What does not fit is not believed; the store is asked, and it decides.
        if let Ok(taken) = self.follower.take_in_told(row, &self.offers) {
            self.acknowledge(&taken, actions);
        }
    }

    /// The same, without this node's frames.
    fn rung_abridged(&mut self, node: NodeId, abridged: &Abridged, actions: &mut Vec<Action>) {
        let is_sequencer = node == self.follower.end().author;
        match abridged.complete(|input| self.offers.frame(input).filter(|_| is_sequencer)) {
            Some(row) => self.rung(node, row, actions),
            None => self.rung_bare(node, abridged.index, abridged.term),
        }
    }

    /// The same, without the entry: it has to be read.
    fn rung_bare(&mut self, node: NodeId, index: Index, term: Term) {
        self.note_ringer(node, term);
        self.follower.note_rumour(index);
    }

    fn note_ringer(&mut self, node: NodeId, term: Term) {
        self.note_sequencer(term, node);
        if term > self.follower.end().term && self.reads.doubt(self.now.mono) {
            self.follower.doubt();
        }
    }

    /// Send to a peer, over its link or through another one. Lost silently if there is neither.
    fn send(&mut self, to: NodeId, message: PeerMessage, actions: &mut Vec<Action>) {
        actions.extend(self.peers.route(&self.settings, to, message, self.now.mono));
    }

    /// The same for this node's own entries and inputs, which use its bandwidth. What it sends for others must not: they could use it up.
    pub(super) fn send_own(&mut self, to: NodeId, message: PeerMessage, actions: &mut Vec<Action>) {
        if let Some(peer) = self.peers.get_mut(to) {
            let bytes_per_s = self.settings.apart.link_bytes_per_s;
            peer.bandwidth
                .spend(message.carried_bytes(), bytes_per_s, self.now.mono);
        }
        self.send(to, message, actions);
    }

    /// Send to every peer that can be reached.
    pub(super) fn send_all(&mut self, message: &PeerMessage, actions: &mut Vec<Action>) {
        let nodes: Vec<NodeId> = self.peers.nodes().collect();
        for node in nodes {
            self.send(node, message.clone(), actions);
        }
    }

    /// What this node's status says now, besides progress.
    pub(super) fn said(&self) -> Said {
        let context = context!(self);
        Said {
            readiness: context.readiness,
            sequencing: self.role_state.upheld_term(context.now, context.lease_ns()),
            hears: status::heard_term(context),
            suspects: self.censorship.suspects(context),
            links: self.peers.links().collect(),
            placement: self.locality.placement(&self.role_state),
        }
    }

    fn status(&self, said: Said) -> PeerMessage {
        PeerMessage::Status {
            applied: self.follower.applied(),
            known: self.kept.highest(self.follower.end().index),
            readiness: said.readiness,
            ticks_per_s: self.work.ticks_per_s(),
            sequencing: said.sequencing,
            hears: said.hears,
            suspects: said.suspects,
            links: said.links,
            placement: said.placement,
        }
    }

    /// Sends the status if it is due, and asks for a tick when it would change by itself.
    pub(super) fn tell_status(&mut self, actions: &mut Vec<Action>) {
        let (now, lease_ns, said) = (self.now.mono, self.lease_ns(), self.said());
        if let (Some(_), Some(reign)) = (said.sequencing, self.role_state.reign()) {
            self.schedule.wake(reign.confirmed_at + lease_ns + 1);
        }
        if let (Some(_), Some((_, at))) = (said.hears, context!(self).lost_holder()) {
            self.schedule.wake(at);
        }
        if self.reports.take_due(&said, now, &mut self.schedule) {
            self.send_all(&self.status(said), actions);
        }
    }
}
