//! Executors that die of a signal while they run an entry, as they would of a bug in the CPU engine.

use std::net::UdpSocket;
use std::time::Instant;

use harness::echo::assert_whole;
use harness::lab::gray::start_preloaded;
use harness::lab::{Lab, Setup, TIMEOUT};
use quorate_demo::topology::inside;
use quorate_protocol::replica::Readiness;
use tempfile::TempDir;

use crate::evict::DIVERGENCE;

/// Each node crashes on `a` always, on `f` in its first process, and on its own number.
fn start(nodes: usize) -> Option<(Lab, TempDir)> {
    let lines = "export LD_CRASH_ON=a${node##*node}\n[ -e \"$node/has-run\" ] || LD_CRASH_ON=f$LD_CRASH_ON\n[ $1 != run ] || touch \"$node/has-run\"";
    start_preloaded(
        Setup {
            nodes,
            ..Setup::default()
        },
        "tests/end_to_end/crashes.c",
        lines,
    )
}

/// Lets the guest echo `crash KIND`, and restarts nodes that crash, as systemd does, until `is_over`. Returns how often each has crashed.
fn crash(lab: &mut Lab, kind: char, is_over: impl Fn(&mut Lab, &[usize]) -> bool) -> Vec<usize> {
    let socket = inside("client", || UdpSocket::bind("0.0.0.0:0")).unwrap();
    socket
        .send_to(format!("crash {kind}").as_bytes(), lab.guest(7))
        .unwrap();
    let (begun, mut crashes) = (Instant::now(), vec![0; lab.cluster.running().len()]);
    while !is_over(lab, &crashes) {
        assert!(begun.elapsed() < 2 * TIMEOUT, "{crashes:?} {}", lab.cluster.describe());
        for (index, count) in crashes.iter_mut().enumerate() {
            if lab
                .cluster
                .ended(index)
                .is_some_and(|it| it.code() == Some(128 + libc::SIGSEGV))
            {
                *count += 1;
                lab.cluster.start_node(index).unwrap();
            }
        }
        std::thread::sleep(TIMEOUT / 1000);
    }
    crashes
}

fn is_ready(lab: &Lab, index: usize) -> bool {
    lab.cluster
        .status(index)
        .is_some_and(|it| it.readiness == Readiness::Ready)
}

#[test]
fn the_guest_outlives_one_crash_of_all_nodes_and_after_two_it_waits_for_a_reset() {
    let Some((mut lab, _files)) = start(3) else { return };
    let conversation = lab.converse();
    lab.goes_on(&conversation);
    let all_back = |lab: &mut Lab, crashes: &[usize]| (0..3).all(|index| crashes[index] > 0 && is_ready(lab, index));
    assert_eq!(crash(&mut lab, 'f', all_back), [1; 3]);
    lab.goes_on(&conversation);
    assert_whole(conversation);
    assert!((0..3).all(|index| lab.log(index).contains("portable code")));
    lab.assert_digests_equal();

    lab.prints(0, &["snapshot", "create", "well"]);
    for cure in [&["reset"][..], &["snapshot", "revert", "well"]] {
        let stopped = |lab: &Lab, index| lab.cluster.status(index).and_then(|status| status.stopped);
        let all_off =
            |lab: &mut Lab, crashes: &[usize]| all_back(lab, crashes) && (0..3).all(|it| stopped(lab, it).is_some());
        assert_eq!(crash(&mut lab, 'a', all_off), [2; 3]);
        assert!(stopped(&lab, 0).unwrap().why.contains("the CPU engine has crashed"));
        lab.assert_digests_equal();
        lab.prints(0, cure);
        lab.wait_answering();
        lab.assert_digests_equal();
    }
}

#[test]
fn a_node_that_crashes_alone_does_not_stop_the_other_one() {
    let Some((mut lab, _files)) = start(2) else { return };
    let conversation = lab.converse();
    lab.goes_on(&conversation);
    // Right after a vote, so that the node is back before the next one.
    let voted = |lab: &Lab| lab.cluster.status(1).map(|status| status.nodes[1].digest);
    let before = voted(&lab);
    lab.wait("a vote", || voted(&lab) != before);
    // A new checkpoint of the other node may take it past the entry.
    crash(&mut lab, '0', |lab, crashes| {
        let has_left = lab.cluster.ended(0).is_some_and(|it| it.code() == Some(DIVERGENCE));
        has_left || crashes[0] > 0 && is_ready(lab, 0) && lab.cluster.status(0).is_some_and(|it| it.stopped.is_none())
    });
    lab.goes_on(&conversation);
    assert_whole(conversation);
    let status = lab.cluster.status(1).unwrap();
    assert_eq!((status.split, status.stopped), (None, None));
}
