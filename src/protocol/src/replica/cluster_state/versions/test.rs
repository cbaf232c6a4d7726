//! Which switches count.

use super::*;
use crate::log::order::Session;
use crate::log::signing::NodeKey;
use crate::log::{Act, AgreedTime, Grant, Input, Operator, Term};

const SAME: Finding = Finding::Same(Index(0));

/// A log of three nodes that began with version 1. Node 0 appends.
struct Log {
    cluster_state: ClusterState,
    last: Entry,
    ids: [(u64, u64); 3],
}

fn version(name: &str) -> Version {
    name.parse().unwrap()
}

fn cutover(name: &str, may_differ: bool) -> Step {
    let version = version(name);
    Step::Switch { version, may_differ }
}

impl Log {
    fn new() -> Log {
        let last = Entry::genesis([0; 32], AgreedTime(0)).naming(version("1"));
        let last = Entry::decode(&last.to_row()).unwrap();
        let (cluster_state, ids) = (ClusterState::at(&last), [(1, 0); 3]);
        let mut log = Log {
            cluster_state,
            last,
            ids,
        };
        log.list(&[0, 1, 2]);
        log
    }

    /// Whether that switched.
    fn say(&mut self, node: u16, payload: Payload) -> bool {
        let (incarnation, sequence) = &mut self.ids[usize::from(node)];
        *sequence += 1;
        let id = InputId {
            origin: NodeId(node),
            incarnation: *incarnation,
            sequence: *sequence,
        };
        self.last = Entry::after(&self.last, Term(1), 1, vec![Input { id, payload }], Grant::default());
        self.cluster_state
            .take_in(&self.last)
            .unwrap()
            .contains(&ClusterEvent::Switched)
    }

    fn list(&mut self, ready: &[u16]) {
        let (ready, witnesses, nodes) = (ready.iter().copied().map(NodeId).collect(), Vec::new(), 3);
        self.say(
            0,
            Payload::Membership {
                ready,
                witnesses,
                nodes,
            },
        );
    }

    fn find(&mut self, nodes: &[u16], finding: Finding) {
        let since = self.cluster_state.active_proposal().unwrap().since;
        for node in nodes {
            self.say(*node, Payload::Tried { since, finding });
        }
    }

    fn refuses(&mut self, name: &str, obstacle: Obstacle) {
        assert_eq!(self.cluster_state.may_cut_over(&version(name), false), Err(obstacle));
        assert!(!self.say(0, Payload::Upgrade(cutover(name, false))));
        assert_eq!(self.cluster_state.version(), Some(&version("1")));
    }
}

#[test]
fn a_cutover_needs_every_ready_node() {
    let mut log = Log::new();
    log.refuses("2", Obstacle::Untried);
    log.say(1, Payload::Upgrade(Step::Try(version("2"))));
    log.find(&[0, 1], SAME);
    log.refuses("2", Obstacle::Node(NodeId(2), None));
    let (after, at) = (Index(1), Index(2));
    let differs = Finding::Differs { after, at };
    for finding in [
        Finding::Missing,
        Finding::NoRoom,
        Finding::Failed,
        Finding::Behind,
        differs,
    ] {
        log.find(&[2], finding);
        log.refuses("2", Obstacle::Node(NodeId(2), Some(finding)));
        assert_eq!(
            log.cluster_state.may_cut_over(&version("2"), true).is_ok(),
            finding == differs
        );
    }
    log.find(&[2], SAME);
    log.refuses("3", Obstacle::Untried);
    assert!(log.say(2, Payload::Upgrade(cutover("2", false))));
    assert_eq!(
        (log.cluster_state.version(), log.cluster_state.active_proposal()),
        (Some(&version("2")), None)
    );
    assert!(!log.say(2, Payload::Upgrade(cutover("2", false))), "once");
}

#[test]
fn a_sequencer_that_lists_only_itself_cannot_cut_over() {
    let mut log = Log::new();
    log.say(0, Payload::Upgrade(Step::Try(version("666"))));
    log.list(&[0]);
    log.find(&[0, 0, 0], SAME);
    log.find(&[1, 2], Finding::Missing);
    log.refuses("666", Obstacle::TooFew);
    log.find(&[1], SAME);
    assert!(log.say(0, Payload::Upgrade(cutover("666", false))));
}

#[test]
fn a_finding_ends_with_its_proposal_and_with_its_process() {
    let mut log = Log::new();
    log.say(0, Payload::Upgrade(Step::Try(version("3"))));
    let since = log.last.index;
    log.find(&[0, 1, 2], SAME);
    log.say(0, Payload::Upgrade(Step::Try(version("2"))));
    log.say(0, Payload::Tried { since, finding: SAME });
    log.refuses("2", Obstacle::Node(NodeId(0), None));
    log.find(&[0, 1, 2], SAME);
    log.ids[1] = (2, 0);
    log.say(1, Payload::frame(vec![0]));
    log.refuses("2", Obstacle::Node(NodeId(1), None));
    log.find(&[1], SAME);
    log.say(0, Payload::Upgrade(Step::Cancel));
    log.refuses("2", Obstacle::Untried);
}

#[test]
fn with_operators_only_orders_count() {
    let mut log = Log::new();
    let key = NodeKey::new([7; 32]);
    let (name, public) = ("alice".to_owned(), key.public());
    log.say(0, Payload::Operators(vec![Operator { name, key: public }]));
    log.say(0, Payload::Upgrade(Step::Try(version("2"))));
    assert_eq!(log.cluster_state.active_proposal(), None);
    let (mut session, anchor) = (
        Session::new("alice".into(), key, 1),
        log.cluster_state.operators().anchor().unwrap(),
    );
    let mut order = |step| Payload::Order(Box::new(session.sign(anchor, Act::Upgrade(step))));
    log.say(0, order(Step::Try(version("2"))));
    log.find(&[0, 1, 2], SAME);
    assert!(!log.say(0, Payload::Upgrade(cutover("2", false))));
    assert!(log.say(0, order(cutover("2", false))));
}

/// No process after a cutover knows a digest from before it, so nobody could ever end such a split.
#[test]
fn no_split_is_about_an_entry_before_a_cutover() {
    let mut log = Log::new();
    log.list(&[0, 1]); // node 2 is away
    log.say(0, Payload::Upgrade(Step::Try(version("2"))));
    log.find(&[0, 1], SAME);
    let index = log.last.index;
    let vote = |byte| Payload::Digest {
        index,
        digest: [byte; 32],
        nodes: 3,
    };
    log.say(0, vote(1));
    assert!(log.say(0, Payload::Upgrade(cutover("2", false))));
    log.say(1, vote(2)); // late: inherited by its successor, or held back on purpose
    assert_eq!(log.cluster_state.split(), None);
}
