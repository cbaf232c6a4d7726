//! Doorbells without a node's own frames, and those of liars.

use super::super::commit_notice::commit_notice_for;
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
    let PeerMessage::Abridged(abridged) = commit_notice_for(NodeId(1), &entry, &entry.to_row()) else {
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

fn follower() -> Node {
    make_follower(Node::new(1, 3).with_keys())
}

fn next(end: &Entry) -> Entry {
    let mut entry = Entry::by(NodeId(0), end, (Term(1), end.id + 1), vec![], end.grant);
    keys(0).sign_entry(&mut entry, vec![]);
    entry
}

fn bell(index: u64, term: u64, inputs: &[Input]) -> PeerMessage {
    let omitted = inputs.iter().map(|input| (0, input.id)).collect();
    PeerMessage::Abridged(Abridged {
        index: Index(index),
        term: Term(term),
        id: 0,
        rest: vec![],
        omitted,
    })
}

/// The log's end after the doorbells of 3 and 2.
fn after_a_gap(mut node: Node) -> Index {
    let second = next(node.replica.follower.end());
    node.peer(0, commit_notice(&next(&second).to_row()));
    node.peer(0, commit_notice(&second.to_row()));
    node.replica.committed()
}

#[test]
fn a_liar_does_not_fill_the_stash_for_ever() {
    let mut node = follower();
    for n in 0..512 {
        node.peer(2, bell(u64::MAX - n, 0, &[]));
    }
    node.settle();
    node.run_until(node.now_ms + 100);
    assert_eq!(after_a_gap(node), Index(3));
}

#[test]
fn an_older_read_does_not_cancel_a_doorbell() {
    let mut node = follower();
    let second = next(node.replica.follower.end());
    let before_restart = [input(1, 99, Payload::frame(vec![]))];
    now_or_never(node.log.append(second.to_row())).expect("memory");
    node.peer(0, bell(2, 1, &before_restart));
    let (tag, request) = node.asked.pop().expect("it reads");
    let reply = node.answer(&request);
    now_or_never(node.log.append(next(&second).to_row())).expect("memory");
    node.peer(0, bell(3, 1, &before_restart));
    node.event(Event::Log(tag, Ok(reply)));
    node.settle();
    node.run_until(node.now_ms + 50);
    assert_eq!(node.replica.committed(), Index(3));
}

#[test]
fn a_refuted_liar_does_not_hold_up_execution() {
    let mut node = follower();
    node.peer(2, bell(9, 9, &[]));
    node.settle();
    node.run_until(node.now_ms + 110);
    node.peer(2, bell(9, 0, &[])); // an empty read: the next one waits HOLE_PAUSE_NS
    node.settle();
    node.peer(2, bell(9, 9, &[]));
    node.peer(0, commit_notice(&next(node.replica.follower.end()).to_row()));
    node.settle();
    node.run_until(node.now_ms + 9);
    assert_eq!(node.only(&["execute"]), "execute 2");
}

#[test]
fn a_row_with_spare_signatures_is_refused() {
    let mut node = follower();
    let mut entry = next(node.replica.follower.end());
    let spare = || crate::log::OfferSignature {
        inputs: 1,
        signature: keys(2).sign_offer(&[]),
    };
    entry.signatures.as_mut().expect("signed").offers = vec![spare(); 50_000];
    node.peer(2, commit_notice(&entry.to_row()));
    assert_eq!(node.only(&["execute"]), "");
}

#[test]
fn only_the_sequencer_makes_a_node_copy_its_frames() {
    let (mut node, _, abridged) = offered();
    node.peer(2, PeerMessage::Abridged(abridged));
    assert_eq!(node.only(&["execute"]), "");
}
