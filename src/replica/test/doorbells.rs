//! A node does not get its own frames back.

use super::super::doorbell::doorbell_for;
use super::*;

/// A follower that has offered three frames; the entry with these and one of another node; and its doorbell for this follower.
fn offered() -> (Node, Entry, Abridged) {
    let mut node = make_follower(Node::new(1, 3));
    let mut inputs = vec![input(2, 1, Payload::frame(vec![9; 1_000]))];
    for (sequence, bytes) in (1..).zip([20_000, 60, 1_500]) {
        let frame = Payload::frame(vec![sequence; bytes]);
        node.now_ms += 1;
        node.event(Event::Local(frame.clone()));
        inputs.push(input(1, sequence.into(), frame));
    }
    let end = node.replica.follower.end();
    let entry = Entry::by(NodeId(0), end, (Term(1), 77), inputs, end.grant);
    let PeerMessage::Abridged(abridged) = doorbell_for(NodeId(1), &entry, &entry.to_row()) else {
        panic!("the whole row");
    };
    (node, entry, abridged)
}

#[test]
fn a_node_puts_its_own_frames_in_again() {
    let (mut node, entry, abridged) = offered();
    assert_eq!(abridged.rest.len(), entry.encode().len() - 21_500);
    node.peer(0, PeerMessage::Abridged(abridged));
    assert_eq!(node.only(&["execute", "tail"]), "execute 2");
    assert_eq!((node.replica.follower.end(), node.replica.pending()), (&entry, 0));
}

#[test]
fn what_cannot_be_put_together_is_read_from_the_store() {
    let faults: [fn(&mut Abridged); 7] = [
        |abridged| abridged.omitted[0].1.incarnation = 0,
        |abridged| abridged.omitted[0].1.sequence = 0,
        |abridged| abridged.omitted[1].1.sequence = u64::MAX,
        |abridged| abridged.omitted[1].1.sequence = 2,
        |abridged| abridged.omitted[0].0 = u32::MAX,
        |abridged| abridged.omitted[0].0 += 1,
        |abridged| abridged.omitted = vec![(0, abridged.omitted[0].1); 1_000_000],
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let (mut node, entry, mut abridged) = offered();
        fault(&mut abridged);
        node.peer(0, PeerMessage::Abridged(abridged));
        assert_eq!(node.only(&["execute", "fatal", "reload"]), "", "fault {number}");
        now_or_never(node.log.append(entry.to_row())).expect("memory");
        node.settle();
        node.run_until(node.now_ms + 20);
        assert_eq!(node.replica.follower.end(), &entry, "fault {number}");
    }
}
