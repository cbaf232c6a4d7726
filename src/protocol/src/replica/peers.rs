//! Handles messages from the other nodes.

use super::*;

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
        actions.push(Action::Send(node, self.status()));
        if self.upheld_term().is_some() {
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
    pub(super) fn note_loss(&mut self, node: NodeId) {
        if node != self.settings.me && !self.peers.reaches(node, self.now.mono) {
            self.holder.lost(node, self.now.mono);
        }
    }

    pub(super) fn peer_said(&mut self, node: NodeId, message: PeerMessage, actions: &mut Vec<Action>) {
        let now = self.now.mono;
        let Some(peer) = self.peers.get_mut(node) else { return };
        peer.heard_at = now;
        self.holder.heard(node, now, ns(self.settings.lease));
        match message {
            PeerMessage::Offer(offer) => self.take_offer(offer),
            PeerMessage::Overdue(offer) => self.overdue(node, offer, actions),
            relay @ PeerMessage::Relay { .. } => self.relayed(node, relay, actions),
            PeerMessage::Committed { index, term, id, entry } => {
                self.rung(node, Row { index, term, id, entry }, actions)
            }
            PeerMessage::Abridged(abridged) => self.rung_abridged(node, &abridged, actions),
            PeerMessage::Bare { index, term } => self.rung_bare(node, index, term),
            PeerMessage::Room(_) => {}
            PeerMessage::Storing(index) => self.note_storing(node, index),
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
    pub(super) fn note_sequencer(&mut self, term: Term, node: NodeId) {
        let (now, known) = (self.now.mono, self.holder.term());
        let reign = self.role_state.reign();
        if reign.is_some_and(|reign| term > reign.term && reign.holds(now, CONFIRMED_NS)) {
            return;
        }
        if self.holder.appends(term, node, now) {
            self.offers.start_over();
            if term > known {
                (self.watched_at, self.watch_at) = (None, self.watch_at.max(now + 1)); // an answer counts if it was asked later
            }
        }
    }

    /// These entries are committed now: own inputs among them have arrived.
    pub(super) fn acknowledge(&mut self, entries: &[Arc<Entry>], actions: &mut Vec<Action>) {
        for entry in entries {
            if self.kept.ran_another(entry) {
                return self.misfit(
                    format_args!("this node has run another entry {}", entry.index.0),
                    actions,
                );
            }
            self.offers.log_moved(self.now.mono);
            self.snapshots.committed(entry);
            for input in &entry.inputs {
                self.offers.observe(&input.payload, self.now.mono);
                match self.offers.acknowledge(input.id, self.now.mono) {
                    Ok(true) => actions.push(acknowledged(input.id, entry.index)),
                    Ok(false) => {}
                    Err(what) => return self.fatal(what, actions),
                }
            }
        }
    }
}
