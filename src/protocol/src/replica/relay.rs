//! If the link between two nodes is permanently broken, they talk through a third node that has a link to both.
//!
//! Each node lists its links in its status. A relayed message counts as a message of its original sender, who signs it: the
//! relaying node can only withhold it. One hop is enough: if no node has a link to both, more than a single link is broken.

use super::{Action, PeerMessage, Replica};
use crate::log::NodeId;
use crate::log::signing::Relayed;

impl Replica {
    /// Send to a peer, over its link or through another one. Lost silently if there is neither.
    pub(super) fn send(&mut self, to: NodeId, message: PeerMessage, actions: &mut Vec<Action>) {
        if self.peers.linked(to) {
            actions.push(Action::Send(to, message));
        } else if let Some(between) = self.peers.between(to, self.now.mono) {
            self.relayed += 1;
            let (from, at) = (self.settings.me, (self.settings.incarnation, self.relayed));
            let message = postcard::to_stdvec(&message).expect("numbers and bytes can be encoded");
            let bytes = &message;
            let relayed = Relayed { from, to, at, bytes };
            let signature = self.settings.keys.as_ref().map(|keys| keys.sign_relayed(&relayed));
            let relay = PeerMessage::Relay {
                from,
                to,
                at,
                signature,
                message,
            };
            actions.push(Action::Send(between, relay));
        }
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

    /// `node` passes something on, or wants it passed on.
    pub(super) fn relayed(&mut self, node: NodeId, relay: PeerMessage, actions: &mut Vec<Action>) {
        let PeerMessage::Relay {
            from,
            to,
            at,
            signature,
            message,
        } = &relay
        else {
            unreachable!("the caller has seen what it is")
        };
        let (from, to, at) = (*from, *to, *at);
        if to != self.settings.me {
            if from == node && self.peers.linked(to) {
                actions.push(Action::Send(to, relay));
            }
            return;
        }
        let bytes = message.as_slice();
        let relayed = Relayed { from, to, at, bytes };
        let keys = self.settings.keys.as_ref();
        let is_signed = keys.is_none_or(|keys| keys.check_relayed(&relayed, signature.as_ref()).is_ok());
        let Some(peer) = self.peers.get_mut(from).filter(|peer| !peer.linked) else {
            return;
        };
        if !is_signed || at <= peer.relayed_at {
            return;
        }
        peer.relayed_at = at;
        match postcard::from_bytes(message) {
            Ok(PeerMessage::Relay { .. }) | Err(_) => {}
            Ok(message) => self.peer_said(from, message, actions),
        }
    }
}
