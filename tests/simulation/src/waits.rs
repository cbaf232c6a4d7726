//! How long a client waits for an answer when something fails. Its one TCP connection goes on in all cases.

use quorate_protocol::log::NodeId;

use crate::dice::MS;
use crate::partial::{calm, run};
use crate::world::World;

const SEEDS: u64 = 20;
/// So long the client's TCP waits for an acknowledgement at least (RFC 6298, 2.4): what was under way to a host dies with it.
const REPEATS_AFTER_MS: u64 = 1_000;
/// An answer may wait for the guest, which may be busy, and for a slow link.
const USUAL_MS: u64 = 200;

fn next_to(node: NodeId) -> NodeId {
    NodeId((node.0 + 1) % 3)
}

/// The longest wait, in ms, when `strike` hits the sequencer, which the client's packets reach, or not (`serving`).
fn longest_wait_ms(what: &str, serving: bool, strike: fn(&mut World, NodeId)) -> u64 {
    let wait = |seed| {
        let mut world = calm(seed);
        let sequencer = world.sequencer().expect("one sequences");
        world.visit(seed, 20 * MS);
        world.reroute(if serving { sequencer } else { next_to(sequencer) });
        run(&mut world, 1_000);
        strike(&mut world, sequencer);
        run(&mut world, 10_000);
        let client = world.client().expect("it came");
        assert!(client.answers > 100, "{what}, seed {seed}: {} answers", client.answers);
        client.longest_wait_ns / MS
    };
    let mut waits: Vec<u64> = (0..SEEDS).map(wait).collect();
    waits.sort_unstable();
    println!("{what}: {waits:?} ms");
    waits[waits.len() - 1]
}

#[test]
fn a_client_hardly_notices_that_another_node_sequences() {
    let killed = longest_wait_ms("killed", false, |world, node| world.crash(node, false));
    assert!(killed <= USUAL_MS, "{killed} ms");
    let silent = longest_wait_ms("silent", false, |world, node| world.crash(node, true));
    assert!(silent <= 250 + USUAL_MS, "{silent} ms");
}

#[test]
#[ignore = "make test-all"]
fn a_client_is_led_to_another_node() {
    let moved = longest_wait_ms("another way", true, |world, node| world.reroute(next_to(node)));
    assert!(moved <= USUAL_MS, "{moved} ms");
    let unfit = longest_wait_ms("no uplink", true, |world, node| world.set_edge(node, false));
    assert!(unfit <= USUAL_MS, "{unfit} ms");
    let drained = longest_wait_ms("drained", true, |world, node| world.drain(node, true));
    assert!(drained <= USUAL_MS, "{drained} ms");
}

#[test]
fn a_client_repeats_what_died_with_a_host() {
    let killed = longest_wait_ms("killed, and served the client", true, |world, node| {
        world.crash(node, false)
    });
    assert!(killed <= REPEATS_AFTER_MS + USUAL_MS, "{killed} ms");
    let silent = longest_wait_ms("silent, and served the client", true, |world, node| {
        world.crash(node, true)
    });
    assert!(silent <= REPEATS_AFTER_MS + USUAL_MS, "{silent} ms");
}

/// The sequencer's peers hear it all the time, so the lease has to run out.
#[test]
fn a_client_waits_for_the_lease_of_a_sequencer_without_store() {
    let lease_ms = 1_000;
    let waits = longest_wait_ms("no store", true, |world, node| {
        world.log.outages[usize::from(node.0)] = u64::MAX
    });
    assert!(waits <= lease_ms + REPEATS_AFTER_MS, "{waits} ms");
}
