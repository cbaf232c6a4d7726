use super::*;
use crate::log::order::Session;
use crate::log::signing::NodeKey;
use crate::log::{Act, Button, Grant, Operator, Term};

struct Log {
    cluster_state: ClusterState,
    last: Entry,
    /// The newest start of each node, and its last input.
    sequences: [(u64, u64); 4],
    /// How many there are.
    nodes: u16,
}

impl Log {
    fn new() -> Log {
        Log {
            cluster_state: ClusterState::default(),
            last: Entry::genesis([0; 32], AgreedTime(0)),
            sequences: [(1, 0); 4],
            nodes: 3,
        }
    }

    fn append(&mut self, inputs: &[(u16, Payload)]) -> Vec<ClusterEvent> {
        let inputs = inputs.iter().map(|(origin, payload)| {
            let (incarnation, sequence) = &mut self.sequences[usize::from(*origin)];
            *sequence += 1;
            Input {
                id: InputId {
                    origin: NodeId(*origin),
                    incarnation: *incarnation,
                    sequence: *sequence,
                },
                payload: payload.clone(),
            }
        });
        let grant = Grant {
            ticks: 1,
            until: AgreedTime(self.last.grant.until.0 + 1),
        };
        let id = u128::from(self.last.index.0);
        self.last = Entry::after(&self.last, Term(1), id, inputs.collect(), grant);
        self.cluster_state.take_in(&self.last).unwrap()
    }

    fn restart(&mut self, node: u16) {
        let (incarnation, sequence) = &mut self.sequences[usize::from(node)];
        (*incarnation, *sequence) = (*incarnation + 1, 0);
    }

    fn ready(&mut self, nodes: &[u16]) -> Vec<ClusterEvent> {
        let ready = nodes.iter().copied().map(NodeId).collect();
        let membership = Payload::Membership {
            ready,
            witnesses: vec![],
            nodes: self.nodes,
        };
        self.append(&[(0, membership)])
    }
}

fn digest(index: u64, of: u8) -> Payload {
    counted(index, of, 3)
}

/// A vote of a node that knows so many.
fn counted(index: u64, of: u8, nodes: u16) -> Payload {
    Payload::Digest {
        index: Index(index),
        digest: [of; 32],
        nodes,
    }
}

#[test]
fn the_minority_is_put_out_and_stays_out_until_readmitted() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    assert_eq!(log.append(&[(0, digest(1, 7)), (1, digest(1, 8))]), []);
    let turns = log.append(&[(2, digest(1, 7))]);
    let membership = |ready: &[u16]| ClusterEvent::Membership {
        ready: ready.iter().copied().map(NodeId).collect(),
        leader: Some(NodeId(0)), // also where another one's vote decided
    };
    let expected = [
        ClusterEvent::Agreed(Index(1), [7; 32]),
        ClusterEvent::Evicted(NodeId(1), Index(1)),
        membership(&[0, 2]),
    ];
    assert_eq!(turns, expected);
    // A sequencer that has not heard of it yet cannot bring it back, nor does its vote count.
    assert_eq!(log.ready(&[0, 1, 2])[0], membership(&[0, 2]));
    assert_eq!(log.append(&[(1, digest(4, 8))]), []);
    assert!(log.cluster_state.is_evicted(NodeId(1)));
    assert_eq!(
        log.append(&[(0, Payload::Readmit { node: NodeId(1) })]),
        [ClusterEvent::Readmitted(NodeId(1))]
    );
    assert_eq!(log.ready(&[0, 1, 2])[0], membership(&[0, 1, 2]));
}

/// An evicted node cannot even do it with help from another one that lies.
#[test]
fn where_there_are_operators_only_they_readmit() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    log.append(&[(0, digest(1, 7)), (1, digest(1, 8)), (2, digest(1, 7))]);
    let key = || NodeKey::new([1; 32]);
    let (name, public) = ("alice".to_owned(), key().public());
    let listed = Payload::Operators(vec![Operator { name, key: public }]);
    log.append(&[(0, listed.clone()), (2, listed)]);
    let (place, origin, why) = (0, NodeId(0), Ignored::Unsigned);
    let node = NodeId(1);
    assert_eq!(
        log.append(&[(0, Payload::Readmit { node })]),
        [ClusterEvent::Ignored { place, origin, why }]
    );
    assert!(log.cluster_state.is_evicted(node));
    let anchor = log.cluster_state.operators().anchor().unwrap();
    let order = Session::new("alice".to_owned(), key(), 1).sign(anchor, Act::Readmit { node });
    let ordered = ClusterEvent::Ordered("alice".to_owned(), AuditAction::Readmitted(node));
    assert_eq!(
        log.append(&[(0, Payload::Order(Box::new(order)))]),
        [ClusterEvent::Readmitted(node), ordered]
    );
}

#[test]
fn no_majority_is_a_split_until_somebody_votes_again() {
    let mut log = Log::new();
    log.ready(&[0, 1]);
    let turns = log.append(&[(0, digest(1, 7)), (1, digest(1, 8))]);
    assert_eq!(turns, [ClusterEvent::Split(Index(1))]);
    assert_eq!(log.cluster_state.split(), Some(Index(1)));
    assert_eq!(log.append(&[(1, digest(1, 7))]), [], "it may be the wrong one still");
    [0, 1].into_iter().for_each(|node| log.restart(node));
    let turns = log.append(&[(0, digest(1, 7)), (1, digest(1, 7))]);
    assert_eq!(
        (turns, log.cluster_state.split()),
        (vec![ClusterEvent::Agreed(Index(1), [7; 32])], None)
    );
}

/// A bit that turned over does not do so again when the log is replayed.
#[test]
fn in_a_split_the_processes_that_voted_are_doubted() {
    let mut log = Log::new();
    log.ready(&[0, 1]);
    assert!(!log.cluster_state.is_doubted(NodeId(0), 1));
    log.append(&[(0, digest(1, 7)), (1, digest(1, 8))]);
    let doubted = |log: &Log| {
        [(0, 1), (1, 1), (1, 2), (2, 1)].map(|(node, start)| log.cluster_state.is_doubted(NodeId(node), start))
    };
    assert_eq!(doubted(&log), [true, true, false, false]);
    log.restart(1);
    assert_eq!(log.append(&[(1, digest(1, 8))]), [], "it was right");
    log.restart(0);
    log.append(&[(0, digest(1, 8))]);
    assert_eq!((log.cluster_state.split(), doubted(&log)), (None, [false; 4]));
}

/// Neither a state to start from, nor one to put others out for.
#[test]
fn a_node_alone_does_not_know_whether_it_is_right() {
    let mut log = Log::new();
    log.ready(&[0]);
    log.append(&[(0, Payload::Snapshot { uploader: NodeId(0) })]);
    let stored = Payload::Stored {
        index: Index(2),
        digest: [7; 32],
    };
    let turns = log.append(&[(0, digest(2, 7)), (0, stored)]);
    assert_eq!(turns, [ClusterEvent::Unopposed(Index(2), [7; 32])]);
    assert_eq!((log.cluster_state.stored(), log.cluster_state.agreed()), (None, None));
    let turns = log.append(&[(1, digest(2, 8))]);
    assert_eq!(turns, [ClusterEvent::Split(Index(2))]);
    assert!(log.cluster_state.evicted().is_empty());
}

#[test]
fn a_draft_counts_as_stored_when_more_than_half_have_its_digest() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    assert_eq!(
        log.append(&[(0, Payload::Snapshot { uploader: NodeId(2) })]),
        [ClusterEvent::Snapshot(NodeId(2))]
    );
    let requested = log.cluster_state.requested().unwrap();
    assert_eq!((requested.index, requested.uploader), (Index(2), NodeId(2)));
    let stored = |of: u8| Payload::Stored {
        index: Index(2),
        digest: [of; 32],
    };
    log.append(&[(0, digest(2, 7)), (1, digest(2, 7))]);
    assert_eq!(log.append(&[(2, stored(8))]), [], "another one's");
    assert_eq!(log.append(&[(0, stored(7))]), [], "it does not store it");
    let frame = (0, Payload::frame(vec![0; 10_000]));
    log.append(&[frame]);
    let since_genesis = log.cluster_state.uncovered_bytes();
    assert_eq!(
        log.append(&[(2, stored(7))]),
        [ClusterEvent::Stored(Index(2), NodeId(2))]
    );
    assert_eq!(log.append(&[(2, stored(7))]), [], "already");
    assert_eq!(log.cluster_state.stored(), Some(Index(2)));
    let since_stored = log.cluster_state.uncovered_bytes();
    assert!(
        (10_000..13_000).contains(&since_stored),
        "{since_stored}: with the frame"
    );
    assert!(since_stored < since_genesis + 1_000, "two entries more, and two less");
}

/// A node copies its state for each, and a lying node could ask for thousands at once.
#[test]
fn an_entry_asks_for_one_draft_at_most() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    let asks = |origin, uploader| {
        let uploader = NodeId(uploader);
        (origin, Payload::Snapshot { uploader })
    };
    assert_eq!(
        log.append(&[asks(0, 2), asks(0, 0), asks(0, 2)]),
        [ClusterEvent::Snapshot(NodeId(2))]
    );
    assert_eq!(log.append(&[asks(0, 0)]), [ClusterEvent::Snapshot(NodeId(0))]);
    assert_eq!(log.append(&[asks(1, 2)]), [], "it is not the sequencer");
}

#[test]
fn what_is_stored_before_enough_voted_counts_when_they_did() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    log.append(&[(0, Payload::Snapshot { uploader: NodeId(2) })]);
    let stored = Payload::Stored {
        index: Index(2),
        digest: [7; 32],
    };
    assert_eq!(log.append(&[(2, digest(2, 7)), (2, stored)]), []);
    let turns = log.append(&[(0, digest(2, 7))]);
    assert_eq!(
        turns,
        [
            ClusterEvent::Agreed(Index(2), [7; 32]),
            ClusterEvent::Stored(Index(2), NodeId(2))
        ]
    );
}

/// Votes of before a restart stay; once all nodes go on from a later state, nobody could vote on them again.
#[test]
fn what_is_older_than_an_agreement_is_no_split() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    log.append(&[]);
    assert_eq!(log.append(&[(1, digest(1, 8)), (2, digest(1, 7))]), []);
    let turns = log.append(&[(1, digest(2, 7)), (2, digest(2, 7))]);
    assert_eq!(turns, [ClusterEvent::Agreed(Index(2), [7; 32])]);
    log.ready(&[1, 2]);
    assert_eq!(log.cluster_state.split(), None);
    // An agreement on a later state ends a split, too.
    assert_eq!(
        log.append(&[(1, digest(3, 8)), (2, digest(3, 7))]),
        [ClusterEvent::Split(Index(3))]
    );
    [1, 2].into_iter().for_each(|node| log.restart(node));
    log.append(&[(1, digest(4, 7)), (2, digest(4, 7))]);
    assert_eq!(log.cluster_state.split(), None);
}

/// Whoever stores the second removes the first from the database.
#[test]
fn a_draft_that_was_given_up_does_not_count_any_more() {
    let mut log = Log::new();
    log.ready(&[0, 1]);
    let stored = |index: u64| Payload::Stored {
        index: Index(index),
        digest: [7; 32],
    };
    log.append(&[(0, Payload::Snapshot { uploader: NodeId(0) })]);
    assert_eq!(log.append(&[(0, stored(2))]), []);
    log.append(&[(0, Payload::Snapshot { uploader: NodeId(1) })]);
    let turns = log.append(&[(0, digest(2, 7)), (1, digest(2, 7))]);
    assert_eq!(turns, [ClusterEvent::Agreed(Index(2), [7; 32])]);
    assert_eq!(log.append(&[(0, stored(2))]), []);
    log.append(&[(0, digest(4, 7)), (1, digest(4, 7))]);
    assert_eq!(
        log.append(&[(1, stored(4))]),
        [ClusterEvent::Stored(Index(4), NodeId(1))]
    );
}

#[test]
fn a_node_that_left_is_not_waited_for() {
    let mut log = Log::new();
    log.nodes = 2;
    log.ready(&[0, 1]);
    log.append(&[(0, counted(1, 7, 2))]);
    assert_eq!(log.cluster_state.agreed(), None);
    assert_eq!(log.ready(&[0])[1], ClusterEvent::Agreed(Index(1), [7; 32]));
    assert_eq!(log.cluster_state.agreed(), Some((Index(1), [7; 32])));
}

#[test]
fn a_vote_on_what_is_yet_to_come_does_not_count() {
    let mut log = Log::new();
    log.ready(&[0]);
    assert_eq!(log.append(&[(0, digest(2, 7))]), [], "its own entry");
    assert_eq!(log.append(&[(0, digest(900, 7))]), []);
    assert_eq!(log.cluster_state.agreed(), None);
}

#[test]
fn an_input_twice_changes_nothing() {
    let mut log = Log::new();
    log.append(&[(0, Payload::Button(Button::Reset))]);
    let before = log.cluster_state.clone();
    let again = Entry::after(&log.last, Term(1), 99, log.last.inputs.clone(), log.last.grant);
    assert_eq!(log.cluster_state.take_in(&again), Err(log.last.inputs[0].id));
    assert_eq!(log.cluster_state, before);
}

#[test]
fn what_is_saved_is_the_same_again() {
    let mut log = Log::new();
    log.ready(&[0, 1]);
    log.append(&[
        (0, digest(1, 7)),
        (1, digest(1, 8)),
        (0, Payload::Snapshot { uploader: NodeId(1) }),
    ]);
    let bytes = postcard::to_stdvec(&log.cluster_state).unwrap();
    assert_eq!(postcard::from_bytes::<ClusterState>(&bytes).unwrap(), log.cluster_state);
}

#[test]
fn a_node_is_shown_by_its_newest_vote_that_was_decided_on() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    let shown = |log: &Log| [0, 1, 2].map(|node| log.cluster_state.agreement(NodeId(node)));
    log.append(&[(0, digest(1, 7))]);
    assert_eq!(shown(&log), [None; 3]);
    assert_eq!(log.cluster_state.vote(NodeId(0)), Some((Index(1), [7; 32])));
    log.append(&[(1, digest(1, 7)), (1, digest(2, 7))]);
    let first = Some(Agreement::Agrees(Index(1)));
    assert_eq!(shown(&log), [first, first, None], "index 2 is open");
    log.append(&[(0, digest(3, 1)), (1, digest(3, 2)), (2, digest(3, 3))]);
    assert_eq!(shown(&log), [Some(Agreement::Split(Index(3))); 3]);
}

/// Where each output is voted on, several indexes are before the first split is in the log.
#[test]
fn votes_of_before_a_split_do_not_bring_it_back() {
    let mut log = Log::new();
    log.ready(&[0, 1]);
    log.append(&[]);
    let turns = log.append(&[
        (0, digest(1, 7)),
        (1, digest(1, 8)),
        (0, digest(2, 7)),
        (1, digest(2, 8)),
    ]);
    assert_eq!(turns, [ClusterEvent::Split(Index(1))]);
    [0, 1].into_iter().for_each(|node| log.restart(node));
    let turns = log.append(&[(0, digest(1, 7)), (1, digest(1, 7))]);
    assert_eq!(turns, [ClusterEvent::Agreed(Index(1), [7; 32])]);
    log.ready(&[0, 1]);
    assert_eq!(log.cluster_state.split(), None);
}

/// It says that it is alone, and that its wrong state is the right one.
#[test]
fn a_sequencer_that_lies_decides_nothing_alone() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    log.append(&[0, 1, 2].map(|node| (node, digest(1, 7))));
    log.nodes = 1;
    log.ready(&[0]);
    let turns = log.append(&[(0, counted(2, 8, 1))]);
    assert_eq!(turns, [ClusterEvent::Unopposed(Index(2), [8; 32])]);
    assert_eq!(log.append(&[(1, digest(2, 7))]), [], "the third one decides");
    let turns = log.append(&[(2, digest(2, 7))]);
    assert!(turns.contains(&ClusterEvent::Evicted(NodeId(0), Index(2))), "{turns:?}");
}

#[test]
fn most_nodes_decide_how_many_there_are() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    let votes = |index, [a, b]: [u16; 2]| [(0, counted(index, 7, a)), (1, counted(index, 7, b))];
    for (said, expected) in [([5, 3], 3), ([5, 5], 5), ([2, 2], 5)] {
        let index = log.last.index.0;
        log.append(&votes(index, said));
        assert_eq!(log.cluster_state.nodes(), expected, "{said:?}");
    }
    log.ready(&[0, 1, 2]);
    let index = log.last.index.0;
    log.append(&[votes(index, [2, 2]).as_slice(), &[(2, counted(index, 7, 2))]].concat());
    assert_eq!(log.cluster_state.nodes(), 2);
    log.ready(&[0]);
    log.append(&[(0, counted(log.last.index.0, 7, 1))]);
    assert_eq!(log.cluster_state.nodes(), 1, "half of them, and nobody else is there");
}

/// A sequencer that lies lists a node as absent, and as present again.
#[test]
fn a_vote_in_a_split_is_not_lost_when_its_node_is_not_listed() {
    let mut log = Log::new();
    log.ready(&[0, 1]);
    log.append(&[(0, digest(1, 7)), (1, digest(1, 8))]);
    assert_eq!(log.cluster_state.split(), Some(Index(1)));
    [0, 1, 2].into_iter().for_each(|node| log.restart(node));
    log.append(&[(1, digest(1, 7))]);
    log.ready(&[0]);
    log.append(&[(2, digest(1, 7))]);
    assert_eq!(log.cluster_state.split(), Some(Index(1)));
    log.ready(&[0, 1, 2]);
    assert_eq!(log.cluster_state.split(), None);
}

#[test]
fn a_node_that_is_out_says_nothing_more_of_the_cluster() {
    let mut log = Log::new();
    log.ready(&[0, 1, 2]);
    log.append(&[(0, digest(1, 8)), (1, digest(1, 7)), (2, digest(1, 7))]);
    assert!(log.cluster_state.is_evicted(NodeId(0)));
    let nobody = Payload::Membership {
        ready: vec![],
        witnesses: vec![],
        nodes: 1,
    };
    let said = [
        nobody,
        Payload::RealTime { ahead_ns: 5 },
        Payload::Snapshot { uploader: NodeId(0) },
    ];
    assert_eq!(log.append(&said.map(|payload| (0, payload))), []);
    assert_eq!(
        (log.cluster_state.ready(), log.cluster_state.ahead_ns()),
        (&[NodeId(1), NodeId(2)][..], 0)
    );
}
