//! Nodes in different cities.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etherparse::{SlicedPacket, TransportSlice};
use harness::echo::assert_whole;
use harness::lab::{Lab, Setup, guest};
use quorate_demo::client::{Conversation, Pace};

use crate::demo;

/// The sequencer moves, and is killed while it has several appends under way.
#[test]
fn the_demo_tells_what_a_client_in_each_city_sees() {
    let directory = tempfile::tempdir().unwrap();
    let Some(child) = demo::start(directory.path(), &["--json", "--rtt", "20ms"]) else {
        return;
    };
    let output = child.wait_with_output().unwrap();
    let object: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(output.status.success() && object["held"] == true, "{object}");
    assert_eq!(
        object["killed_node"], "node2",
        "it is nearest to the database: {object}"
    );
    let after_move = |city: usize| {
        let phases = object["cities"][city]["phases"].as_array().unwrap();
        phases[phases.len() - 2]["echo_p50_ms"].as_f64().unwrap()
    };
    // One append and no further round trip. A busy disk makes that append longer, too.
    let append_ms = object["append_p50_ms"].as_f64().unwrap();
    assert!((20.0..append_ms + 20.0).contains(&after_move(2)), "{object}");
    // From the other cities also the way there and back.
    assert!(after_move(0) >= 40.0 && after_move(0) > after_move(2), "{object}");
}

#[test]
fn a_packet_that_is_lost_between_two_cities_holds_nothing_up() {
    const APART_MS: u64 = 40;
    const LOST_ONE_IN: u64 = 12;
    const ECHOES: u64 = 40;
    let Some(lab) = Lab::start(&Setup::apart(APART_MS)) else {
        return;
    };
    let (sequencer, follower) = (lab.sequencer(), lab.follower(None));
    lab.prefer(follower);
    let peers = || lab.cluster.status(follower).unwrap().peers;
    let is_measured = || {
        peers()
            .iter()
            .all(|peer| peer.traffic.round_trip_us >= Some(APART_MS * 1000))
    };
    lab.wait("round trips", is_measured);
    let is_deep = || lab.cluster.status(sequencer).unwrap().append_depth == 16;
    lab.wait("sessions", is_deep);
    let status = lab.prints(follower, &["status"]);
    assert!(
        status.contains("round trip 4") && status.contains("Mbit/s out"),
        "{status}"
    );

    // A stall of the host's disk would count as a repetition.
    lab.sql("ALTER SYSTEM SET fsync = off");
    lab.sql("SELECT pg_reload_conf()");
    // How many echoes waited for TCP to repeat something, which takes a round trip at least.
    let held_up = |has_udp: bool| {
        let segments = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&segments);
        let network = lab.cluster.network.as_ref().unwrap();
        network.lose(
            move |frame| match SlicedPacket::from_ethernet(frame).unwrap().transport {
                Some(TransportSlice::Tcp(tcp)) if !tcp.payload().is_empty() => {
                    count.fetch_add(1, Ordering::Relaxed).is_multiple_of(LOST_ONE_IN)
                }
                Some(TransportSlice::Udp(_)) => !has_udp,
                _ => false,
            },
        );
        let conversation = Conversation::start(guest(7), 64, Pace::WhenBack).unwrap();
        lab.wait("echoes", || conversation.echoes() >= ECHOES);
        let transcript = assert_whole(conversation);
        assert!(segments.load(Ordering::Relaxed) > 10 * LOST_ONE_IN, "few were lost");
        let late = Duration::from_millis(3 * APART_MS - 5);
        transcript.echoes.iter().filter(|echo| echo.round_trip > late).count()
    };
    let (with_copies, without) = (held_up(true), held_up(false));
    assert!(
        without >= 4 && 3 * with_copies <= without,
        "{with_copies} echoes were late, and {without} without UDP"
    );
    lab.assert_digests_equal();
}
