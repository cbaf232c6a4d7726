//! Offers that wait until the sequencer appends them, with one lane for each node.
//!
//! The offers of one node stay in order, and each is appended whole, because its node signed it as a whole. The lanes take
//! turns, one offer at a time, so a flood at one node neither delays nor displaces the inputs of other nodes. A lane that
//! contains a control input (a vote, the membership: see [`offers`](super::offers)) goes before lanes that contain only
//! frames, because the control input has to wait for the frames before it in its own lane.

use std::collections::VecDeque;

use crate::log::{Input, NodeId, Offer, Payload};

use super::offers::ON_OFFER_BYTES_MAX;

/// The offers of one node, oldest first.
#[derive(Debug)]
struct NodeQueue {
    origin: NodeId,
    offers: VecDeque<Offer>,
    bytes: usize,
    control: usize,
}

/// The lanes that hold something, whose turn it is first. There are no more than nodes, and each is bounded.
#[derive(Debug, Default)]
pub(super) struct Queue(VecDeque<NodeQueue>);

impl Queue {
    /// Nothing waits.
    #[must_use]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Of all that waits.
    #[must_use]
    pub(super) fn bytes(&self) -> usize {
        self.0.iter().map(|of_node| of_node.bytes).sum()
    }

    /// Whether there is room. There always is for what a node has on offer, unless inputs of its previous process still
    /// wait.
    #[must_use]
    pub(super) fn has_room(&self, origin: NodeId, offer: &Offer) -> bool {
        let of_node = self.0.iter().find(|of_node| of_node.origin == origin);
        of_node.map_or(0, |of_node| of_node.bytes) + offer.encoded_bytes_max() <= ON_OFFER_BYTES_MAX
    }

    /// Add the next offer of its node.
    pub(super) fn push(&mut self, origin: NodeId, offer: Offer) {
        let position = self.0.iter().position(|of_node| of_node.origin == origin);
        let position = position.unwrap_or_else(|| {
            self.0.push_back(NodeQueue {
                origin,
                offers: VecDeque::new(),
                bytes: 0,
                control: 0,
            });
            self.0.len() - 1
        });
        let of_node = &mut self.0[position];
        of_node.bytes += offer.encoded_bytes_max();
        of_node.control += control_inputs(&offer);
        of_node.offers.push_back(offer);
    }

    /// Take the next offer, if that is wanted.
    pub(super) fn pop_if(&mut self, wanted: impl FnOnce(&Offer) -> bool) -> Option<Offer> {
        let position = self.0.iter().position(|of_node| of_node.control > 0).unwrap_or(0);
        let of_node = self.0.get_mut(position)?;
        let offer = of_node.offers.pop_front_if(|offer| wanted(offer))?;
        of_node.bytes -= offer.encoded_bytes_max();
        of_node.control -= control_inputs(&offer);
        let of_node = self.0.remove(position).expect("it was there");
        if !of_node.offers.is_empty() {
            self.0.push_back(of_node);
        }
        Some(offer)
    }
}

/// How many there are in it.
fn control_inputs(offer: &Offer) -> usize {
    let is_control = |input: &&Input| !matches!(input.payload, Payload::Frame { .. });
    offer.inputs.iter().filter(is_control).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Button;
    use crate::log::InputId;

    fn offer(origin: u16, sequence: u64, payload: Payload) -> Offer {
        let id = InputId {
            origin: NodeId(origin),
            incarnation: 1,
            sequence,
        };
        Offer {
            inputs: vec![Input { id, payload }],
            signature: None,
        }
    }

    fn frame(origin: u16, sequence: u64) -> Offer {
        offer(origin, sequence, Payload::frame(vec![0; 60_000]))
    }

    fn push(queue: &mut Queue, offer: Offer) {
        queue.push(offer.inputs[0].id.origin, offer);
    }

    fn order(queue: &mut Queue) -> Vec<(u16, u64)> {
        let taken = std::iter::from_fn(|| queue.pop_if(|_| true));
        taken
            .map(|offer| (offer.inputs[0].id.origin.0, offer.inputs[0].id.sequence))
            .collect()
    }

    #[test]
    fn nodes_take_turns() {
        let mut queue = Queue::default();
        (1..=3).for_each(|sequence| push(&mut queue, frame(0, sequence)));
        (1..=2).for_each(|sequence| push(&mut queue, frame(1, sequence)));
        assert!(queue.pop_if(|_| false).is_none());
        assert_eq!(order(&mut queue), [(0, 1), (1, 1), (0, 2), (1, 2), (0, 3)]);
        assert!(queue.is_empty());
    }

    #[test]
    fn one_nodes_frames_take_no_room_from_another() {
        let mut queue = Queue::default();
        let mut sequence = 1;
        while queue.has_room(NodeId(0), &frame(0, sequence)) {
            push(&mut queue, frame(0, sequence));
            sequence += 1;
        }
        assert!(queue.has_room(NodeId(1), &offer(1, 1, Payload::Button(Button::Reset))));
    }

    #[test]
    fn a_vote_brings_its_queue_forward() {
        let mut queue = Queue::default();
        (1..=3).for_each(|sequence| push(&mut queue, frame(0, sequence)));
        push(&mut queue, frame(1, 1));
        push(&mut queue, offer(1, 2, Payload::Button(Button::Reset)));
        push(&mut queue, frame(1, 3));
        assert_eq!(order(&mut queue), [(1, 1), (1, 2), (0, 1), (1, 3), (0, 2), (0, 3)]);
    }
}
