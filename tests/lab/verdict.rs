//! The verdict against reality, on hosts with firewalls. `verdict_life` has the same in a simulation, with many more clusters.

use std::cell::RefCell;
use std::collections::BTreeSet;

use harness::hosts::Lab;
use harness::lab::lan::nft;
use harness::lab::rounds;
use harness::network::{HOSTS, number};
use harness::seed;
use quorate_store::etcd::status::MemberState;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use crate::changes::{start, wait_until_protected};
use crate::outages::{answer, wait_for_member};

const RAFT: u16 = 7300;

/// Between two hosts, or on the second one.
#[derive(Debug, Clone, Copy)]
enum Fault {
    ClosedPort(u16),
    /// As a path with a smaller MTU that sends no ICMP.
    DropsLarge(u16),
    /// Nothing comes from the first host.
    OneWay,
    Stopped(&'static str),
}

/// Drops the packets from the host `from` that `match_`, on the host `to`.
fn drop_on(to: &str, from: &str, match_: &str) {
    let rule = format!("ip saddr 10.9.0.{} {match_} drop;", number(from));
    let chain = format!("chain input {{ type filter hook input priority 0; {rule} }};");
    nft(to, &format!("table inet fault {{ {chain} }}"));
}

fn strike(lab: &Lab, fault: Fault, [one, other]: [&str; 2]) {
    match fault {
        Fault::ClosedPort(port) => {
            drop_on(one, other, &format!("tcp dport {port}"));
            drop_on(other, one, &format!("tcp dport {port}"));
        }
        Fault::DropsLarge(port) => drop_on(other, one, &format!("tcp dport {port} meta length > 1300")),
        Fault::OneWay => drop_on(other, one, ""),
        Fault::Stopped(unit) => drop(lab.on(other, &format!("systemctl stop {unit}@door"))),
    }
}

fn mend(lab: &Lab, fault: Fault, [one, other]: [&str; 2]) {
    for host in [one, other] {
        nft(host, "table inet fault; delete table inet fault");
    }
    if let Fault::Stopped(unit) = fault {
        lab.on(other, &format!("systemctl start {unit}@door"));
    }
}

/// The hosts that may fail according to any host, once all that answer have noticed the fault.
fn may_fail(lab: &Lab) -> BTreeSet<String> {
    let verdicts = RefCell::new(Vec::new());
    lab.wait("the verdict to change", |lab| {
        let status = |host: &&str| serde_json::from_str::<Value>(&lab.try_on(host, "quorate status --json").ok()?).ok();
        *verdicts.borrow_mut() = Vec::from_iter(HOSTS.iter().filter_map(status).map(|it| it["tolerance"].clone()));
        let is_warning = |verdict: &Value| verdict["spare_hosts"].as_i64().is_some_and(|spare| spare < 1);
        verdicts.borrow().iter().all(is_warning)
    });
    let verdicts = verdicts.into_inner();
    verdicts
        .iter()
        .for_each(|verdict| eprintln!("  {}", verdict["summary"]));
    let names = verdicts
        .iter()
        .flat_map(|verdict| verdict["may_fail"].as_array().unwrap());
    names.map(|name| name.as_str().unwrap().to_owned()).collect()
}

/// Lets each host fail that may, while the `pair` has the `fault`.
fn try_verdict(lab: &mut Lab, fault: Fault, pair: [&str; 2]) {
    eprintln!("{pair:?}: {fault:?}");
    for turn in 0.. {
        strike(lab, fault, pair);
        let hosts = may_fail(lab);
        if let Some(host) = hosts.iter().nth(turn) {
            let before = answer(lab);
            lab.power_off(host);
            assert!(answer(lab) > before, "without {host}");
            lab.power_on(host);
            wait_for_member(lab, host);
        }
        mend(lab, fault, pair);
        HOSTS.iter().for_each(|host| wait_until_protected(lab, host));
        if turn + 1 >= hosts.len() {
            return;
        }
    }
}

/// The followers do not use that port until the leader fails.
#[test]
fn a_closed_port_between_the_followers_is_named_and_the_leader_must_not_fail() {
    let Some(mut lab) = start(3) else { return };
    wait_until_protected(&lab, "a");
    let members = lab.status("a").unwrap().store_members;
    let leads = |host: &&str| {
        members
            .iter()
            .any(|it| it.member == *host && it.state == MemberState::Leader)
    };
    let (leader, followers): (Vec<&str>, Vec<&str>) = HOSTS.into_iter().partition(leads);
    let (fault, pair) = (Fault::ClosedPort(RAFT), followers.try_into().unwrap());
    strike(&lab, fault, pair);
    assert_eq!(may_fail(&lab), pair.map(str::to_owned).into());
    let named = format!("{} does not reach {} on TCP port {RAFT}", pair[0], pair[1]);
    for host in HOSTS {
        assert!(lab.on(host, "quorate check --json").contains(&named));
        assert_eq!(lab.on(host, "quorate check 2>&1 | sed -n '/.\\{101\\}/p'"), "");
    }
    crate::procedures::refuses(&lab, leader[0], "quorate wait --timeout 1", &named);
    mend(&lab, fault, pair);
    wait_until_protected(&lab, "a");

    // The third node passes their states on, so both stay ready.
    strike(&lab, Fault::ClosedPort(7100), pair);
    let named = format!("The nodes {} and {} have no link on TCP port 7100", pair[0], pair[1]);
    let is_named = |lab: &Lab| HOSTS.iter().all(|host| lab.on(host, "quorate status").contains(&named));
    lab.wait("the link to be missed", is_named);
    lab.wait("both to stay ready", |lab| {
        let nodes = lab.status(pair[0]).unwrap().nodes;
        nodes.iter().all(|node| node.state.follows())
    });
    assert!(is_named(&lab));
    crate::procedures::refuses(
        &lab,
        "a",
        "quorate node replace b=10.9.0.12:65535",
        "nothing was changed",
    );
    let added = r#"[[node]]\nname = "d"\npeer = "10.9.0.14:65535"\nstore_member = true\n"#;
    let apply = format!(
        "cd; (quorate config show; printf '{added}'; quorate key node d.key) >new.toml; quorate config apply new.toml"
    );
    crate::procedures::refuses(&lab, "a", &apply, "cannot be the members of the built-in store");
    let before = answer(&lab);
    lab.power_off(pair[0]);
    assert!(answer(&lab) > before);
}

#[test]
#[ignore = "make test-all"]
fn the_guest_outlasts_each_host_that_may_fail() {
    let mut random = StdRng::seed_from_u64(seed());
    let Some(mut lab) = start(random.random_range(2..=3)) else {
        return;
    };
    wait_until_protected(&lab, "a");
    for _ in 0..rounds(2) {
        let mut hosts = HOSTS;
        hosts.shuffle(&mut random);
        let (pair, of_store) = ([hosts[0], hosts[1]], 7200 + 100 * random.random_range(0..3));
        let are_nodes = pair.iter().all(|host| lab.nodes.contains(host));
        let fault = match random.random_range(0..7) {
            0 if are_nodes => Fault::ClosedPort(7100),
            1 if are_nodes => Fault::Stopped("quorate"),
            2 => Fault::Stopped("quorate-store"),
            3 => Fault::OneWay,
            4 => Fault::DropsLarge(of_store),
            _ => Fault::ClosedPort(of_store),
        };
        try_verdict(&mut lab, fault, pair);
    }
}
