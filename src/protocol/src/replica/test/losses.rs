//! A store that has lost entries, a node that parts, and a guest that writes faster than checkpoints can follow.

use super::*;
use crate::log::{Chain, Term};

/// Node 0 is gone, and node 2 says for `ms` that it is `readiness` and knows an entry which the store lacks.
fn take_over_beside(node: &mut Node, readiness: Readiness, ms: u64) {
    node.event(Event::PeerDown(NodeId(0)));
    for _ in 0..ms / 100 {
        node.peer(2, PeerMessage::waiting(readiness, Index(0), Index(1000)));
        node.settle();
        node.run_until(node.now_ms + 100);
    }
}

#[test]
fn a_barrier_waits_while_a_peer_without_the_store_knows_more() {
    let mut node = follower();
    take_over_beside(&mut node, Readiness::Unconfirmed, 15_000); // it gives the lease up three times meanwhile
    assert!(matches!(node.replica.role(), Role::Candidate(_)));
    node.event(Event::PeerDown(NodeId(2)));
    node.run_until(node.now_ms + 2_800);
    assert_eq!(node.only(&["barrier"]), "", "the peer may be starting again");
    node.run_until(node.now_ms + 200);
    assert_eq!(node.only(&["barrier"]), "barrier 2 of term 5 []");
}

#[test]
fn a_peer_that_says_it_serves_from_a_longer_log_is_waited_for_once() {
    let mut node = follower();
    take_over_beside(&mut node, Readiness::Ready, 2_900);
    assert_eq!(node.only(&["barrier"]), "");
    take_over_beside(&mut node, Readiness::Ready, 5_000);
    assert_eq!(node.only(&["barrier"]).lines().count(), 1);
    // Somebody takes the lease and is not heard of again.
    let (lease, _) = now_or_never(node.log.watch()).unwrap();
    now_or_never(node.log.take(lease, NodeId(0), 1, Duration::ZERO)).unwrap();
    take_over_beside(&mut node, Readiness::Ready, 2_000);
    assert_eq!(node.replica.role(), Role::Sequencer(Term(lease.term.0 + 2)));
}

#[test]
fn a_sequencer_stops_serving_while_a_peer_waits_with_later_entries() {
    let mut node = sequencer(3);
    node.event(Event::PeerUp(NodeId(1)));
    let waiting = |known| PeerMessage::waiting(Readiness::DatabaseBehind, Index(0), known);
    node.peer(1, waiting(node.replica.committed()));
    node.settle();
    assert_eq!(node.only(&["now", "role"]), "", "this log has that entry");
    for _ in 0..100 {
        node.peer(1, waiting(Index(1000)));
        node.settle();
        node.run_until(node.now_ms + 100);
    }
    let said = node.only(&["now", "role", "take", "barrier"]);
    assert_eq!(said, "now DatabaseBehind\nrole Follower(None)");
    node.peer(1, status(None));
    assert_eq!(node.only(&["now"]), "now CatchingUp", "the store may have more by now");
    node.run_until(node.now_ms + 600);
    assert_eq!(node.replica.readiness(), Readiness::Ready);
}

#[test]
fn a_node_that_has_run_more_than_the_store_has_writes_no_barrier() {
    let mut node = Node::new(0, 1);
    node.replica = node.replica.having_run(Index(5), Chain([1; 32]));
    node.event(Event::Edge { fit: true });
    node.settle();
    node.run_until(3_000);
    let expected = "reload: the database lost committed entries, up to entry 5";
    assert_eq!(node.only(&["take", "barrier", "reload"]), expected);
}

#[test]
fn a_node_does_not_run_another_entry_in_the_place_of_its_highest() {
    let mut node = Node::new(1, 3);
    node.replica = node.replica.having_run(Index(1), Chain([1; 32]));
    node.usurp(0);
    node.event(Event::Tick);
    node.settle();
    let expected =
        "reload: the log does not go on from entry 1: entry 1 differs from the entry that this node executed";
    assert_eq!(node.only(&["execute", "reload"]), expected);
}

#[test]
fn the_only_candidate_finds_out_that_its_last_entry_is_lost() {
    let mut node = Node::new(0, 1);
    node.usurp(3);
    node.event(Event::Edge { fit: true });
    node.settle();
    node.now_ms += 1_100;
    node.event(Event::Tick);
    while !matches!(node.asked[0].1, LogRequest::Take { .. }) {
        let (tag, request) = node.asked.remove(0);
        let reply = node.answer(&request);
        node.event(Event::Log(tag, Ok(reply)));
    }
    let (lease, _) = now_or_never(node.log.watch()).unwrap();
    node.log.take_back(Index(1), lease);
    node.settle();
    node.run_until(node.now_ms + 2_000);
    let expected = "take after 1.0\nreload: the database lost committed entries, up to entry 1";
    assert_eq!(node.only(&["take", "barrier", "reload"]), expected);
}

/// The only node of a machine with checkpoints, which has asked for the first one.
fn with_checkpoints() -> Node {
    let mut node = Node::new(0, 1);
    let settings = Settings {
        checkpoint_every: Some(Duration::from_secs(60)),
        ..settings(0, 1)
    };
    node.replica = Replica::new(settings, &Start::at(&genesis()));
    make_sequencer(node)
}

/// The entries that `act` and the next `ms` bring.
fn entries_of(node: &mut Node, ms: u64, act: Event) -> Vec<Entry> {
    let from = node.replica.committed().next();
    node.event(act);
    node.settle();
    node.run_until(node.now_ms + ms);
    let rows = now_or_never(node.log.tail(from, 1000)).unwrap();
    rows.iter().map(|row| Entry::decode(row).unwrap()).collect()
}

fn payloads(entries: &[Entry]) -> Vec<Payload> {
    let inputs = entries.iter().flat_map(|entry| &entry.inputs);
    inputs.map(|input| input.payload.clone()).collect()
}

#[test]
fn a_sequencer_that_parts_asks_for_one_draft_and_lets_no_time_pass() {
    let mut node = with_checkpoints();
    let before = entries_of(&mut node, 200, frame(1));
    let until = before.last().unwrap().grant.until;
    assert!(!node.replica.is_draft_last());
    let after = entries_of(&mut node, 500, Event::Part);
    assert_eq!(payloads(&after), [Payload::Snapshot { uploader: NodeId(0) }]);
    assert!(
        after
            .iter()
            .all(|entry| (entry.grant.ticks, entry.grant.until) == (0, until))
    );
    assert!(node.replica.is_draft_last());
}

#[test]
fn disks_pause_only_beyond_the_free_backlog_and_only_with_checkpoints() {
    let written = |mib: u64, unstored_mib: u64| {
        Event::Written(Written {
            bytes: mib << 20,
            held_bytes: 0,
            unstored_bytes: unstored_mib << 20,
            stored: None,
        })
    };
    let mut node = with_checkpoints();
    assert_eq!(payloads(&entries_of(&mut node, 100, written(255, 255))), []);
    // 48 MiB at 64 MiB a second.
    let pauses = [500, 250].map(|ms| Payload::DiskPause { ms });
    assert_eq!(payloads(&entries_of(&mut node, 1_000, written(303, 303))), pauses);
    assert_eq!(payloads(&entries_of(&mut node, 100, written(400, 97))), []);
    assert_eq!(payloads(&entries_of(&mut sequencer(1), 100, written(400, 400))), []);
}

#[test]
fn disks_pause_when_the_disk_of_the_host_falls_behind() {
    use crate::replica::{Budget, Unsaved};
    for (unsynced_mib, pauses) in [(60, false), (70, true)] {
        let mut node = with_checkpoints();
        node.replica = node.replica.with_budget(Some(Budget {
            bytes_per_day: 1 << 30,
            log_bytes_max: None,
        }));
        node.replica.note_unsaved(Unsaved {
            at: node.replica.committed(),
            unsynced_bytes: unsynced_mib << 20,
            ..Unsaved::default()
        });
        let written = Event::Written(Written {
            bytes: 16 << 20,
            ..Written::default()
        });
        assert_eq!(
            payloads(&entries_of(&mut node, 100, written)).contains(&Payload::DiskPause { ms: 250 }),
            pauses
        );
    }
}
