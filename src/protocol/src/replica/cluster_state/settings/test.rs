//! Which settings count.

use super::*;
use crate::log::{AgreedTime, Entry, Finding, Grant, Input, InputId, Payload, Step, Term};

/// Node 0 appends.
struct Log {
    state: ClusterState,
    last: Entry,
    sequences: [u64; 8],
}

impl Log {
    fn new(nodes: u16, ready: &[u16]) -> Log {
        let mut log = Log {
            state: ClusterState::default(),
            last: Entry::genesis([0; 32], AgreedTime(0)),
            sequences: [0; 8],
        };
        log.list(nodes, ready);
        log
    }

    fn append(&mut self, origin: u16, payloads: Vec<Payload>) -> Vec<ClusterEvent> {
        let sequence = &mut self.sequences[usize::from(origin)];
        let input = |payload| {
            *sequence += 1;
            let id = InputId {
                origin: NodeId(origin),
                incarnation: 1,
                sequence: *sequence,
            };
            Input { id, payload }
        };
        let inputs = payloads.into_iter().map(input).collect();
        self.last = Entry::after(&self.last, Term(1), 1, inputs, Grant::default());
        self.last = Entry::decode(&self.last.to_row()).unwrap();
        let turns = self.state.take_in(&self.last).unwrap();
        let saved = postcard::to_stdvec(&self.state).unwrap();
        assert_eq!(postcard::from_bytes(&saved).as_ref(), Ok(&self.state));
        turns
    }

    fn list(&mut self, nodes: u16, ready: &[u16]) {
        let (ready, witnesses) = (ready.iter().copied().map(NodeId).collect(), Vec::new());
        self.append(
            0,
            vec![Payload::Membership {
                ready,
                witnesses,
                nodes,
            }],
        );
    }

    /// Returns the step that would adopt them.
    fn propose(&mut self, (places, removed): (u16, &[u16]), backers: &[u16]) -> Payload {
        let proposal = Proposal {
            after: self.state.settings_entry().map_or(Index(0), |it| it.entry),
            text: format!("{places} {removed:?}"),
            outline: None,
            places,
            removed: removed.iter().copied().map(NodeId).collect(),
        };
        self.append(0, vec![Payload::Upgrade(Step::Propose(Box::new(proposal)))]);
        let (since, finding) = (self.last.index, Finding::Same(Index(0)));
        for node in backers {
            self.append(*node, vec![Payload::Tried { since, finding }]);
        }
        Payload::Upgrade(Step::Adopt { since })
    }

    fn change(&mut self, nodes: (u16, &[u16]), backers: &[u16]) -> Result<u16, Obstacle> {
        let adopt = self.propose(nodes, backers);
        let verdict = self.state.may_adopt(self.state.active_proposal().unwrap().since);
        assert_eq!(
            self.append(0, vec![adopt]).contains(&ClusterEvent::Adopted),
            verdict.is_ok()
        );
        verdict.map(|()| self.state.nodes())
    }
}

#[test]
fn nodes_come_and_go_one_at_a_time() {
    let (mut log, all) = (Log::new(3, &[0, 1, 2]), &[0, 1, 2]);
    for wrong in [(5, &[][..]), (2, &[]), (3, &[1, 2]), (4, &[1]), (3, &[3]), (3, &[1, 1])] {
        assert_eq!(log.change(wrong, all), Err(Obstacle::Nodes), "{wrong:?}");
    }
    assert_eq!(log.change((4, &[]), all), Ok(4));
    assert_eq!(log.change((4, &[1]), all), Ok(3));
    assert_eq!(log.state.ready(), [NodeId(0), NodeId(2)]);
    assert_eq!(log.change((4, &[]), &[0, 2]), Err(Obstacle::Nodes));
    log.append(0, vec![Payload::Readmit { node: NodeId(1) }]);
    log.list(3, all);
    assert!(log.state.is_evicted(NodeId(1)) && !log.state.ready().contains(&NodeId(1)));
}

#[test]
fn late_votes_do_not_bring_the_former_number_of_nodes_back() {
    let mut log = Log::new(3, &[0, 1, 2]);
    assert_eq!(log.change((3, &[2]), &[0, 1, 2]), Ok(2));
    let (index, digest, nodes) = (log.last.index, [7; 32], 3);
    for node in 0..2 {
        log.append(node, vec![Payload::Digest { index, digest, nodes }]);
    }
    assert_eq!(log.state.nodes(), 2);
}

#[test]
fn a_sequencer_that_lists_only_itself_changes_nothing() {
    let mut log = Log::new(3, &[0]);
    for nodes in [(3, &[][..]), (4, &[]), (3, &[1]), (3, &[0])] {
        assert_eq!(log.change(nodes, &[0]), Err(Obstacle::TooFew), "{nodes:?}");
    }
}

#[test]
fn the_survivor_of_two_removes_the_other_and_then_decides_alone() {
    let mut log = Log::new(2, &[0]);
    assert_eq!(log.change((2, &[1]), &[0]), Ok(1));
    assert_eq!(log.change((2, &[0, 1]), &[0]), Err(Obstacle::Nodes));
    let vote = |digest, nodes| {
        vec![Payload::Digest {
            index: Index(1),
            digest,
            nodes,
        }]
    };
    assert_eq!(log.append(1, vote([2; 32], 2)), []);
    assert_eq!(
        log.append(0, vote([1; 32], 1)),
        [ClusterEvent::Agreed(Index(1), [1; 32])]
    );
}

#[test]
fn settings_are_no_version_and_no_checkpoint_is_at_their_cutover() {
    let mut log = Log::new(1, &[0]);
    let (adopt, draft) = (log.propose((1, &[]), &[0]), Payload::Snapshot { uploader: NodeId(0) });
    assert_eq!(
        log.state.may_cut_over(&"0".parse().unwrap(), false),
        Err(Obstacle::Untried)
    );
    let turns = log.append(0, vec![draft.clone(), adopt.clone()]);
    assert_eq!(turns, [ClusterEvent::Snapshot(NodeId(0))]);
    assert_eq!(
        log.append(0, vec![adopt.clone(), draft]).last(),
        Some(&ClusterEvent::Switched)
    );
    assert_eq!(log.append(0, vec![adopt]), []);
}
