//! If the link between two nodes is permanently broken, they talk through a third node that has a link to both.
//!
//! Each node lists its links in its status. A relayed message counts as a message of its original sender, who signs it: the
//! relaying node can only withhold it. One hop is enough: if no node has a link to both, more than a single link is broken.

use super::failure_detector::Peers;
use super::{Action, PeerMessage, Settings};
use crate::log::NodeId;
use crate::log::signing::Relayed;

/// Wraps this node's messages for a relay, and numbers them.
#[derive(Debug, Default)]
pub(super) struct Relay {
    /// Messages that other nodes were to pass on.
    sent: u64,
}

impl Relay {
    /// What another node is asked to pass on, so that `message` reaches `to`.
    pub(super) fn wrap(&mut self, settings: &Settings, to: NodeId, message: &PeerMessage) -> PeerMessage {
        self.sent += 1;
        let (from, at) = (settings.me, (settings.incarnation, self.sent));
        let message = postcard::to_stdvec(message).expect("numbers and bytes can be encoded");
        let bytes = &message;
        let relayed = Relayed { from, to, at, bytes };
        let signature = settings.keys.as_ref().map(|keys| keys.sign_relayed(&relayed));
        PeerMessage::Relay {
            from,
            to,
            at,
            signature,
            message,
        }
    }
}

/// `node` passes something on, or wants it passed on. Returns the sender and its message, if that is for this node.
pub(super) fn receive(
    settings: &Settings,
    peers: &mut Peers,
    node: NodeId,
    relay: PeerMessage,
    actions: &mut Vec<Action>,
) -> Option<(NodeId, PeerMessage)> {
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
    if to != settings.me {
        if from == node && peers.linked(to) {
            actions.push(Action::Send(to, relay));
        }
        return None;
    }
    let bytes = message.as_slice();
    let relayed = Relayed { from, to, at, bytes };
    let keys = settings.keys.as_ref();
    let is_signed = keys.is_none_or(|keys| keys.check_relayed(&relayed, signature.as_ref()).is_ok());
    let peer = peers.get_mut(from).filter(|peer| !peer.linked)?;
    if !is_signed || at <= peer.relayed_at {
        return None;
    }
    peer.relayed_at = at;
    match postcard::from_bytes(message) {
        Ok(PeerMessage::Relay { .. }) | Err(_) => None,
        Ok(message) => Some((from, message)),
    }
}
