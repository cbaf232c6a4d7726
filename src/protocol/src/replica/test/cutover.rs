//! A node at a cutover of versions.

use super::*;
use crate::log::{Finding, Grant, Step, Version};

/// What is offered to a sequencer of after the cutover gets into a part of the log that this process never reads.
#[test]
fn nothing_is_offered_in_a_term_that_may_begin_after_a_cutover() {
    for knows_of_cutover in [false, true] {
        let mut node = follower();
        let rows = now_or_never(node.log.tail(node.replica.committed(), 1)).unwrap();
        let mut end = Entry::decode(&rows[0]).unwrap();
        let version: Version = "2".parse().unwrap();
        let tried = Payload::Tried {
            since: end.index.next(),
            finding: Finding::Same(Index(0)),
        };
        let listed = Payload::Membership {
            ready: vec![NodeId(0), NodeId(2)],
            witnesses: vec![],
            nodes: 3,
        };
        let proposal = vec![
            input(0, 2, listed),
            input(0, 3, Payload::Upgrade(Step::Try(version.clone()))),
        ];
        let cutover = Payload::Upgrade(Step::Switch {
            version,
            may_differ: false,
        });
        let cutover = vec![input(0, 4, tried.clone()), input(2, 1, tried), input(0, 5, cutover)];
        for (id, inputs) in (100..).zip([proposal, cutover]).take(1 + usize::from(knows_of_cutover)) {
            end = Entry::by(NodeId(0), &end, (end.term, id), inputs, Grant { ticks: 0, ..end.grant });
            node.peer(0, commit_notice(&end.to_row()));
        }
        assert!(node.replica.cluster_state().active_proposal().is_some() != knows_of_cutover);
        assert_eq!(node.replica.cutover_at().is_some(), knows_of_cutover);
        node.peer(0, status(Some(2)));
        let typed = Payload::Serial {
            port: 0,
            bytes: b"x\n".to_vec(),
        };
        node.event(Event::Local(typed.clone()));
        assert_eq!(node.only(&["offer"]), "");
        assert_eq!(node.replica.leave_inputs(), [typed]);
    }
}
