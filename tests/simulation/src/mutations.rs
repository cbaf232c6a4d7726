//! The invariants can fail: each broken variant is noticed, by the invariant that is there for it.

use crate::run;
use crate::world::Mutation;

/// Within so many seeds.
const SEEDS: u64 = 200;

/// Seeds until `mutation` breaks `invariant`.
fn notices(mutation: Mutation, invariant: &str) {
    notices_from(0, mutation, invariant);
}

pub fn notices_from(first_seed: u64, mutation: Mutation, invariant: &str) {
    let mut others = Vec::new();
    for seed in first_seed..first_seed + SEEDS {
        match run(seed, mutation, false) {
            Err(failure) if failure.violation.invariant == invariant => return,
            Err(failure) => others.push(failure.violation),
            Ok(_) => {}
        }
    }
    panic!("{mutation:?} does not break \"{invariant}\" in {SEEDS} seeds; others: {others:?}");
}

#[test]
fn a_store_without_fencing_splits_the_history() {
    notices(Mutation::Unfenced, "one history");
}

#[test]
fn skipping_a_hole_is_noticed() {
    notices(Mutation::SkipsHole, "execution order");
}

#[test]
fn executing_before_the_commit_is_noticed() {
    notices(Mutation::ExecutesUncommitted, "execution order");
}

#[test]
fn a_machine_that_differs_is_noticed() {
    notices(Mutation::Diverges, "equal digests");
}

#[test]
fn an_output_of_a_node_that_is_not_ready_is_noticed() {
    notices(Mutation::EmitsUnready, "outputs");
}

#[test]
fn an_incarnation_used_twice_is_noticed() {
    notices(Mutation::ForgetsIncarnation, "no node stops itself");
}

#[test]
fn a_healthy_node_that_is_put_out_is_noticed() {
    notices(Mutation::VotesWrongly, "healthy nodes stay");
}

#[test]
fn a_bit_that_nobody_finds_is_noticed() {
    notices(Mutation::NeverVotes, "found in time");
}

#[test]
fn an_evicted_node_that_goes_on_is_noticed() {
    notices(Mutation::IgnoresEviction, "evicted nodes are silent");
}

#[test]
fn a_guest_that_is_not_the_checkpoints_is_noticed() {
    notices(Mutation::LoadsAnother, "loaded checkpoints");
}

#[test]
fn a_checkpoint_that_is_removed_too_early_is_noticed() {
    notices(Mutation::RetiresTooMuch, "kept checkpoints");
}

#[test]
fn entries_that_are_removed_too_early_are_noticed() {
    notices(Mutation::TrimsTooFar, "kept entries");
}

#[test]
fn a_candidate_that_replaces_what_its_peers_know_is_noticed() {
    let broken =
        (0..10).find_map(|seed| crate::disasters::lagging_follower_comes_first(seed, Mutation::IgnoresPeers).err());
    assert_eq!(broken.map(|violation| violation.invariant), Some("kept answers"));
}

#[test]
fn a_node_that_goes_back_in_silence_is_noticed() {
    let mut world = crate::disasters::with_disks(0, 3, Mutation::GoesBack);
    let violation =
        crate::disasters::fail_over(&mut world, 500).and_then(|()| crate::disasters::pass(&mut world, 5_000));
    let violation = violation.expect_err("the nodes go back");
    assert_eq!(violation.invariant, "kept answers");
    assert!(violation.what.contains("forgets"), "{violation:?}");
}
