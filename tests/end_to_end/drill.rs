//! `quorate drill`: on the hosts that the README installs, with anycast, and in a bridge.

use std::process::Stdio;

use harness::echo::assert_whole;
use harness::echo::stream;
use harness::lab::{GuestKind, Lab, Setup};
use quorate_demo::topology::switch::FLOATING;
use quorate_demo::topology::{node, spawn};
use serde_json::Value;

use crate::networks::FALLBACK;
use crate::switch::{bridged_on, floating};

const USAGE: i32 = 64;
const TEMPORARY: i32 = 75;
const STOPS_NODE: &str = "`quorate drill` stops this node";

/// Each node has stood still once, and the others have served meanwhile.
fn assert_passed(lab: &Lab, outcome: &Value) {
    eprintln!("{outcome}");
    let (turns, running) = (outcome["hosts"].as_array().unwrap(), lab.cluster.running());
    assert_eq!(turns.len(), running.len());
    for index in running {
        let turn = turns.iter().find(|turn| turn["host"] == node(index)).unwrap();
        assert!(turn["served"] == true && turn["back_ms"].is_u64());
        assert_eq!(lab.log(index).matches(STOPS_NODE).count(), 1);
    }
    assert_eq!(turns[0]["roles"][0], "speaker");
    lab.assert_digests_equal();
}

#[test]
fn each_host_is_taken_out_once_and_nothing_else_may_be_out_meanwhile() {
    let Some(lab) = floating(&Setup::floating()) else {
        return;
    };
    lab.prints(1, &["node", "drain"]);
    lab.fails(0, &["drill"], TEMPORARY, "not safe now: node node1 is drained");
    lab.prints(1, &["node", "undrain"]);
    lab.wait_reached();
    lab.wait("all hosts to be well", || {
        lab.json(0, "status")["tolerance"]["summary"] == "any one host may fail"
    });

    let (conversation, term) = (stream((FLOATING, 7)), lab.json(0, "status")["term"].as_u64());
    let mut first = lab.quorate(0, &["drill", "--json"]);
    let first = spawn(&node(0), first.stdout(Stdio::piped())).unwrap();
    lab.wait("an outage", || (0..3).any(|index| lab.log(index).contains(STOPS_NODE)));
    lab.fails(lab.follower(None), &["drill"], TEMPORARY, "nothing was changed");
    let ended = first.wait_with_output().unwrap();
    assert!(ended.status.success(), "{}", lab.cluster.describe());
    assert_passed(&lab, &serde_json::from_slice(&ended.stdout).unwrap());
    assert!(lab.json(0, "status")["term"].as_u64() > term);
    assert_whole(conversation);
}

#[test]
fn elsewhere_a_guest_with_anycast_gets_syns_and_no_other_computer_does() {
    let Some(lab) = Lab::start(&Setup::default()) else {
        return;
    };
    lab.fails(
        0,
        &["drill", "--address", "10.1.0.2"],
        USAGE,
        "not an address of the guest",
    );
    let outcome = serde_json::from_str(&lab.prints(0, &["drill", "--port", "7", "--json"]));
    assert_passed(&lab, &outcome.unwrap());
    lab.prints(0, &["guest", "stop", "--force"]);
    lab.fails(0, &["drill", "--port", "7"], TEMPORARY, "no answer");
}

#[test]
fn elsewhere_a_bridged_guest_is_found_at_its_own_address() {
    let Some(lab) = bridged_on(3, GuestKind::Freertos) else {
        return;
    };
    lab.wait_answering_at((FALLBACK, 80).into());
    harness::shell::sh("ip -n node0 addr add 10.77.0.201/24 dev br0");
    lab.wait_reached();
    lab.prints(0, &["wait"]);
    let outcome = lab.json(0, "drill");
    assert_eq!(outcome["address"], FALLBACK.to_string());
    assert_passed(&lab, &outcome);
}
