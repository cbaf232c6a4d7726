//! Nodes that lie, and somebody who writes to the database. Each of these once executed what nobody had said.

use super::*;
use crate::log::{Offer, OfferSignature};

/// A door controller opens the door for this.
fn open_the_door(origin: u16) -> Input {
    input(origin, 1, Payload::frame(b"open the door".to_vec()))
}

/// By the sequencer, node 0, after the follower's last entry. `signers`: who signed each of the inputs.
fn entry(node: &Node, inputs: Vec<Input>, signers: &[u16]) -> Entry {
    let end = node.replica.follower.end();
    let sign = |(signer, input): (&u16, &Input)| OfferSignature {
        inputs: 1,
        signature: keys(*signer).sign_offer(std::slice::from_ref(input)),
    };
    let offers = signers.iter().zip(&inputs).map(sign).collect();
    let mut entry = Entry::by(NodeId(0), end, (Term(1), 77), inputs, end.grant);
    keys(0).sign_entry(&mut entry, offers);
    entry
}

#[test]
fn a_doorbell_with_words_that_nobody_said_is_not_executed() {
    let mut node = make_follower(Node::new(1, 3).with_keys());
    let forged = entry(&node, vec![open_the_door(2)], &[0]);
    node.peer(0, commit_notice(&forged.to_row()));
    // Another node says that the sequencer said it.
    let mut of_sequencer = entry(&node, vec![open_the_door(0)], &[]);
    keys(2).sign_entry(&mut of_sequencer, vec![]);
    node.peer(2, commit_notice(&of_sequencer.to_row()));
    assert_eq!(node.only(&["execute", "fatal", "reload"]), "");
    let said = entry(&node, vec![open_the_door(2)], &[2]);
    node.peer(0, commit_notice(&said.to_row()));
    assert_eq!(node.only(&["execute"]), "execute 2");
}

#[test]
fn a_row_that_no_node_wrote_is_not_executed() {
    let mut node = make_follower(Node::new(1, 3).with_keys());
    let mut forged = entry(&node, vec![open_the_door(0)], &[]);
    forged.signatures = None;
    now_or_never(node.log.append(forged.to_row())).expect("memory");
    node.replica.follower.note_head(forged.index);
    node.event(Event::Tick);
    node.settle();
    let lines = node.only(&["execute", "reload"]);
    let expected = "reload: the log does not go on from entry 1: entry 2: the entry or message is not signed";
    assert_eq!(lines, expected);
}

#[test]
fn a_node_cannot_vote_for_others_nor_list_itself_alone() {
    let mut node = make_follower(Node::new(1, 3).with_keys());
    let (index, digest) = (Index(1), [6; 32]);
    let votes = [0, 1, 2].map(|origin| input(origin, 1, vote(index, digest)));
    let forged = entry(&node, votes.to_vec(), &[2, 2, 2]);
    node.peer(0, commit_notice(&forged.to_row()));
    assert_eq!(node.only(&["execute"]), "");
    let alone = Payload::Membership {
        ready: vec![NodeId(2)],
        witnesses: vec![],
        nodes: 1,
    };
    let said = entry(&node, vec![input(2, 1, alone)], &[2]);
    node.peer(0, commit_notice(&said.to_row()));
    assert_eq!(node.only(&["execute", "now"]), "execute 2");
    assert_eq!(
        node.replica.ready_nodes(),
        [0, 1, 2].map(NodeId),
        "only the sequencer says that"
    );
}

#[test]
fn a_sequencer_appends_only_what_the_offering_node_signed() {
    let mut node = make_sequencer(Node::new(0, 3).with_keys());
    for peer in [1, 2] {
        node.event(Event::PeerUp(NodeId(peer)));
        node.peer(peer, status(None));
    }
    node.settle();
    node.transcript();
    let offer = |from: u16, signer: u16| {
        let inputs = vec![open_the_door(from)];
        let signature = Some(keys(signer).sign_offer(&inputs));
        PeerMessage::Offer(Offer { inputs, signature })
    };
    node.peer(1, offer(1, 2));
    node.peer(1, offer(2, 1));
    node.settle();
    assert_eq!(node.replica.dropped().0, 2);
    assert_eq!(node.only(&["append"]), "");
    node.peer(1, offer(2, 2)); // another node's, passed on
    node.settle();
    assert!(node.only(&["append"]).contains("[2.1.1]"));
    let end = node.replica.follower.end();
    assert_eq!(keys(2).check_entry(end), Ok(()));
}

/// Anybody can say that it is the sequencer of a term that nobody has heard of.
#[test]
fn one_node_cannot_talk_the_others_into_a_term() {
    let huge = Some(u64::MAX / 2);
    let mut node = make_sequencer(Node::new(0, 3).with_keys());
    node.event(Event::PeerUp(NodeId(2)));
    node.settle();
    node.transcript();
    node.peer(2, status(huge));
    node.settle();
    assert_eq!(node.only(&["role"]), "", "it stays in office");
    let mut node = follower();
    node.peer(2, status(huge));
    node.run_until(node.now_ms + 10);
    node.peer(2, status(huge));
    node.peer(0, status(Some(1)));
    node.settle();
    assert_eq!(
        node.replica.role(),
        Role::Follower(Some(NodeId(0))),
        "the store knows better"
    );
}

/// It takes most nodes to vote a sequencer out.
#[test]
fn one_node_cannot_talk_a_sequencer_out_of_office() {
    let mut node = follower();
    let accuses = |term| {
        let mut said = hears(1);
        if let PeerMessage::Status { suspects, .. } = &mut said {
            *suspects = Some(Term(term));
        }
        said
    };
    for _ in 0..20 {
        node.peer(2, accuses(1));
        node.peer(0, status(Some(1)));
        now_or_never(node.log.renew(Term(1), NodeId(0), Duration::ZERO)).expect("memory");
        node.run_until(node.now_ms + 100);
    }
    assert_eq!(node.only(&["take"]), "");
}

#[test]
fn a_vote_on_a_removed_entry_is_proved_by_the_oldest_one_in_the_store() {
    let mut node = make_follower(Node::new(1, 3).with_keys());
    let [asked, oldest] = [(); 2].map(|()| {
        let row = entry(&node, vec![], &[]).to_row();
        now_or_never(node.log.append(row.clone())).expect("memory");
        node.peer(0, commit_notice(&row));
        row.index
    });
    let next_read = |node: &mut Node| {
        node.now_ms += 60;
        node.event(Event::Tick);
        let reads = node.asked.iter().rev().find_map(|(tag, request)| match request {
            LogRequest::Tail { from, .. } => Some((*tag, *from)),
            _ => None,
        });
        reads.expect("the vote needs a proof")
    };
    node.event(Event::Local(vote(asked, [6; 32])));
    let (tag, from) = next_read(&mut node);
    assert_eq!(from, asked);

    let trimmed = |oldest| LogError::Trimmed { asked, oldest };
    assert!(node.replica.is_left_behind(&trimmed(oldest.next())));
    assert!(!node.replica.is_left_behind(&trimmed(oldest)));
    node.event(Event::Log(tag, Err(trimmed(oldest))));
    assert_eq!((next_read(&mut node).1, node.replica.pending_control()), (oldest, 0));
    node.settle();
    assert_eq!(node.replica.pending_control(), 1, "the vote is offered");
}
