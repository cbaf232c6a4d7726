//! A node whose state is wrong is found, outvoted and put out. Bits of its guest's memory are turned over from outside.

use std::time::{Duration, Instant};

use harness::by_seed;
use harness::echo::assert_whole;
use harness::flip::flip_bits;
use harness::lab::{Lab, Setup, StoreKind};

use crate::checkpoints::{directory_client, ended_well, goes_on};

/// Exit code of a node whose state differs.
pub const DIVERGENCE: i32 = 70;

#[test]
fn a_node_with_wrong_memory_is_put_out() {
    let Some(mut lab) = Lab::start(&Setup::debian()) else {
        return;
    };
    let client = directory_client();
    goes_on(&lab, &client, 20);
    lab.wait_for_checkpoint();
    let victim = by_seed([lab.sequencer(), lab.follower(None)]);
    flip_bits(lab.cluster.pid(victim).unwrap());
    assert_eq!(lab.wait_for_end(victim), Some(DIVERGENCE), "{}", lab.log(victim));
    goes_on(&lab, &client, 20);
    let name = format!("node{victim}");
    for index in lab.cluster.running() {
        let log = lab.log(index);
        assert!(log.contains("evicted") && log.contains(&name), "node {index}: {log}");
    }
    lab.assert_digests_equal();
    // It does not come back by itself.
    lab.cluster.start_node(victim).unwrap();
    assert_eq!(lab.wait_for_end(victim), Some(DIVERGENCE), "{}", lab.log(victim));

    // What was wrong with it is known.
    let diff = lab.prints(victim, &["digest", "diff", &name]); // so large a state stays on its host
    eprintln!("{diff}");
    assert!(
        diff.contains("memory at 0x") && diff.contains("evicted for its vote"),
        "{diff}"
    );
    ended_well(&lab, client);
}

/// With one node down, nobody can say which of the other two is wrong: both compute their states again, by themselves.
#[test]
fn one_node_down_and_wrong_memory_need_no_person() {
    let Some(mut lab) = Lab::start(&Setup::debian()) else {
        return;
    };
    let client = directory_client();
    goes_on(&lab, &client, 20);
    lab.wait_for_checkpoint();
    lab.cluster.kill(lab.follower(None));
    goes_on(&lab, &client, 20);
    let victim = lab.sequencer();
    flip_bits(lab.cluster.pid(victim).unwrap());
    let since = Instant::now();
    let loads_again = |index: &usize| lab.log(*index).contains("loading the last agreed state again");
    lab.wait("a node to go back", || lab.cluster.running().iter().any(loads_again));
    goes_on(&lab, &client, 20);
    eprintln!("it goes on {:.1?} after the bits turned over", since.elapsed());
    assert_eq!(lab.cluster.running().len(), 2, "nobody stopped");
    lab.assert_digests_equal();
    ended_well(&lab, client);
}

/// A node that cannot replay the log tries once more, as a failover may have changed it meanwhile, and says what is wrong.
#[test]
fn a_damaged_row_stops_the_node_that_needs_it() {
    let setup = Setup {
        cluster_extra: "\n[checkpoint]\nevery_s = 0\n",
        ..Setup::on(StoreKind::Postgres)
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let victim = lab.follower(None);
    lab.cluster.kill(victim);
    lab.sql("UPDATE log SET entry = (SELECT entry FROM log WHERE pos = 7) WHERE pos = 8");
    lab.cluster.start_node(victim).unwrap();
    let code = lab.wait_for_end(victim);
    let log = lab.log(victim);
    assert_eq!(code, Some(DIVERGENCE), "{log}");
    assert!(
        log.contains("the log is damaged: the log does not go on from entry 7"),
        "{log}"
    );
    assert_eq!(lab.cluster.running().len(), 2, "the others need no old rows");
    lab.assert_digests_equal();
}

/// Outputs wait for a majority: a conversation is slower, and goes on when a node dies.
#[test]
fn outputs_that_wait_for_votes_come() {
    let setup = Setup {
        cluster_extra: "release = \"vote\"\n",
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let conversation = lab.converse();
    (0..3).for_each(|_| lab.goes_on(&conversation));
    let begun = Instant::now();
    lab.goes_on(&conversation);
    lab.cluster.kill_node(lab.follower(None));
    lab.goes_on(&conversation);
    let took = begun.elapsed();
    (0..3).for_each(|_| lab.goes_on(&conversation));

    let transcript = assert_whole(conversation);
    let gap = transcript.longest_gap(None);
    assert!(gap < Duration::from_secs(5), "{gap:?}");
    assert!(
        took < Duration::from_secs(6),
        "two rounds of echoes and a failover took {took:?}"
    );
    // Without `release`, nodes vote once a second: an output that waited for such a vote would take half a second in the median.
    let (median, _) = transcript.round_trips(None).unwrap();
    assert!(median < Duration::from_millis(60), "{median:?}");
    lab.assert_digests_equal();
}
