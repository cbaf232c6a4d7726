//! A guest that changes its memory faster than votes can cover it, with the settings that `init` writes.

use harness::flip::flip_bits;
use harness::lab::Lab;
use harness::lab::busy::BusyGuest;
use harness::lab::guests::in_default_guest;
use quorate_protocol::replica::Readiness;

use crate::evict::DIVERGENCE;

fn checkpoint(lab: &Lab, node: usize) -> u64 {
    lab.cluster.status(node).unwrap().checkpoint.unwrap().index
}

fn run_for(seconds: u64) {
    in_default_guest(&format!("sleep {seconds}"));
}

#[test]
#[ignore = "make test-all"]
fn votes_in_turns_find_wrong_bits_and_checkpoints_come_when_somebody_needs_one() {
    let guest = BusyGuest::new(1024);
    let Some(mut lab) = guest.start(3) else { return };
    in_default_guest("load store 300 30000");
    lab.wait_for_checkpoint();

    // Without a third node, both have to reload, and to vote on the same part again.
    lab.cluster.kill(2);
    run_for(2);
    flip_bits(lab.cluster.pid(1).unwrap());
    lab.wait("a split", || lab.log(0).contains("loading the last agreed state again"));
    lab.wait_answering();
    lab.wait_for_checkpoint();

    // With traffic, the replay would have many entries.
    let (status, before) = (|lab: &Lab| lab.cluster.status(0).unwrap(), checkpoint(&lab, 0));
    let is_long = || status(&lab).committed > before + 1100 && status(&lab).checkpoints.unwrap().age_ms > 20_000;
    lab.call(|| lab.wait("a long replay", is_long));
    lab.cluster.start_node(2).unwrap();
    lab.wait_readiness(2, Readiness::Ready);
    assert!(checkpoint(&lab, 2) > before + 1100);

    // Without traffic, few entries hold much work.
    lab.cluster.kill(2);
    in_default_guest("load compute");
    lab.wait_for_checkpoint();
    lab.wait("a long replay", || status(&lab).checkpoints.unwrap().age_ms > 20_000);
    let end = status(&lab).committed;
    assert!(end < checkpoint(&lab, 0) + 1000);
    lab.cluster.start_node(2).unwrap();
    lab.wait_readiness(2, Readiness::Ready);
    assert!(checkpoint(&lab, 2) > end);

    flip_bits(lab.cluster.pid(2).unwrap());
    assert_eq!(lab.wait_for_end(2), Some(DIVERGENCE));
    lab.assert_digests_equal();
}

#[test]
#[ignore = "make test-all"]
fn a_backup_and_a_planned_stop_get_a_checkpoint_that_the_budget_would_not_give() {
    let guest = BusyGuest::new(1024);
    let Some(mut lab) = guest.start(2) else { return };
    in_default_guest("load store 600 -1");
    lab.wait_for_checkpoint();
    let (backups, first) = (tempfile::tempdir().unwrap(), checkpoint(&lab, 0));
    let work = |lab: &Lab| {
        run_for(20);
        lab.cluster.status(0).unwrap().committed
    };
    let end = work(&lab);
    assert_eq!((checkpoint(&lab, 0), lab.withdrawals()), (first, 0));
    lab.prints(1, &["backup", backups.path().to_str().unwrap()]);
    assert!(checkpoint(&lab, 1) > end);
    assert!(lab.json(0, "status")["writes"][0]["bytes_per_day"].as_u64() > Some(0));
    let end = work(&lab);
    lab.cluster.terminate(1);
    assert_eq!(lab.wait_for_end(1), Some(0));
    assert!(checkpoint(&lab, 0) > end);
}
