//! Random conversations with members of the cluster who say anything. cargo-fuzz has a target that looks for worse ones
//! (`tests/fuzz/targets/conversation.rs`).

use proptest::prelude::*;

use super::orders::{operator, session};
use super::words::{Said, Word, listen};
use super::*;
use crate::log::{Act, Anchor, Button};

/// Numbers near which something happens.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0..6_u64, Just(u64::MAX), Just(u64::MAX - 1), Just(1 << 40)]
}

fn term() -> impl Strategy<Value = Option<Term>> {
    prop::option::of(number().prop_map(Term))
}

fn nodes() -> impl Strategy<Value = Vec<NodeId>> {
    prop::collection::vec((0..5_u16).prop_map(NodeId), 0..5)
}

fn payload() -> impl Strategy<Value = Payload> {
    prop_oneof![
        (
            any::<u8>(),
            any::<Option<u16>>(),
            prop::collection::vec(any::<u8>(), 0..80)
        )
            .prop_map(|(nic, proved, bytes)| Payload::Frame { nic, proved, bytes }),
        (any::<u8>(), prop::collection::vec(any::<u8>(), 0..80))
            .prop_map(|(port, bytes)| Payload::Serial { port, bytes }),
        Just(Payload::Button(Button::Reset)),
        (number(), any::<bool>()).prop_map(|(index, one)| Payload::Digest {
            index: Index(index),
            digest: [u8::from(one); 32],
            nodes: 3,
        }),
        (number(), any::<bool>()).prop_map(|(index, one)| Payload::Stored {
            index: Index(index),
            digest: [u8::from(one); 32]
        }),
        (0..5_u16).prop_map(|node| Payload::Readmit { node: NodeId(node) }),
        (0..5_u16).prop_map(|node| Payload::Snapshot { uploader: NodeId(node) }),
        any::<i64>().prop_map(|ahead_ns| Payload::RealTime { ahead_ns }),
        (0..3_u8).prop_map(|secret| Payload::Operators(vec![operator("alice", secret)])),
        (0..3_u8, number(), number()).prop_map(|(secret, number, index)| {
            let (index, chain) = (Index(index), genesis().chain);
            let order = session("alice", secret, number).sign(Anchor { index, chain }, Act::Press(Button::Reset));
            Payload::Order(Box::new(order))
        }),
        (nodes(), nodes(), any::<u16>()).prop_map(|(ready, witnesses, nodes)| Payload::Membership {
            ready,
            witnesses,
            nodes
        }),
    ]
}

prop_compose! {
    /// Mostly in order, as a node would number them that wants to be heard.
    fn inputs()(
        origin in 0..4_u16,
        incarnation in number(),
        first in number(),
        in_order in prop::bool::weighted(0.8),
        payloads in prop::collection::vec((number(), payload()), 0..5),
    ) -> Vec<Input> {
        let input = |(at, (odd, payload)): (u64, (u64, Payload))| {
            let sequence = if in_order { first.wrapping_add(at) } else { odd };
            let id = InputId { origin: NodeId(origin), incarnation, sequence };
            Input { id, payload }
        };
        (0..).zip(payloads).map(input).collect()
    }
}

fn word() -> impl Strategy<Value = Word> {
    let placement = (any::<Option<u32>>(), prop::option::of(0..5_u16), term());
    let placement = placement.prop_map(|(write_us, nominee, holds)| Placement {
        write_us,
        nominee: nominee.map(NodeId),
        holds,
    });
    let numbers = [number(), number(), number()];
    let status = (numbers, [term(), term(), term()], nodes(), 0..4_u8, placement).prop_map(
        |([applied, known, ticks_per_s], [sequencing, hears, suspects], links, readiness, placement)| {
            let all = [
                Readiness::Ready,
                Readiness::CatchingUp,
                Readiness::Draining,
                Readiness::Split,
            ];
            Word::Message(PeerMessage::Status {
                applied: Index(applied),
                known: Index(known),
                placement,
                readiness: all[usize::from(readiness)],
                ticks_per_s,
                sequencing,
                hears,
                suspects,
                links,
            })
        },
    );
    let junk = (
        number(),
        number(),
        any::<u128>(),
        prop::collection::vec(any::<u8>(), 0..80),
    )
        .prop_map(|(index, term, id, entry)| {
            let (index, term) = (Index(index), Term(term));
            Word::Message(PeerMessage::Committed { index, term, id, entry })
        });
    let entry = (
        inputs(),
        number(),
        number(),
        number(),
        prop::option::weighted(0.2, number()),
    )
        .prop_map(|(inputs, term, ticks, until, elsewhere)| Word::Entry {
            inputs,
            term,
            ticks,
            until,
            elsewhere,
        });
    let abridged = (number(), number(), inputs(), 0..50_u32).prop_map(|(index, term, inputs, between)| {
        Word::Message(PeerMessage::Abridged(Abridged {
            index: Index(index),
            term: Term(term),
            id: 7,
            rest: vec![0; 80],
            omitted: inputs.iter().map(|input| (between, input.id)).collect(),
        }))
    });
    prop_oneof![
        4 => status,
        1 => junk,
        1 => abridged,
        3 => (inputs(), any::<bool>()).prop_map(|(inputs, overdue)| Word::Offer(inputs, overdue)),
        3 => entry,
        2 => (0..2_000_u64).prop_map(Word::Pause),
    ]
}

fn said() -> impl Strategy<Value = Said> {
    (0..2_u16, any::<bool>(), word()).prop_map(|(peer, settles, word)| Said { peer, settles, word })
}

proptest! {
    #[test]
    fn a_sequencer_goes_on_whatever_nodes_say(
        words in prop::collection::vec(said(), 1..40),
    ) {
        listen(0, words);
    }

    #[test]
    fn a_follower_goes_on_whatever_nodes_say(
        words in prop::collection::vec(said(), 1..40),
    ) {
        listen(1, words);
    }
}
