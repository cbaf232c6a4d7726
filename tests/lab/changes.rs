//! Hosts get other roles, addresses and keys, with the commands of docs/how-to/nodes.md.

use harness::by_seed;
use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout, number};
use harness::shell::sh;

use crate::events::recorded;
use crate::hosts::{wait_for_nodes, wait_for_verdict};
use crate::manual::{clear_all, paste, steps};
use crate::procedures::refuses;

const PAGE: &str = "how-to/nodes";

/// With two `nodes`, c is a witness.
pub fn start(nodes: usize) -> Option<Lab> {
    let mut lab = Lab::boot_all(Layout::Floating)?;
    lab.nodes = &HOSTS[..nodes];
    lab.install();
    Some(lab)
}

pub fn wait_until_protected(lab: &Lab, host: &str) {
    lab.on(host, "quorate wait --any --timeout 90");
}

#[test]
#[ignore = "make test-all"]
fn a_witness_is_removed_added_and_made_a_node() {
    let Some(mut lab) = start(2) else { return };
    let ([add, remove], [promote, join]) = (
        steps(PAGE, "Add or remove a witness"),
        steps(PAGE, "Make the witness a node"),
    );
    lab.survives(FLOATING[0], "the witness changes", |lab, _, _| {
        refuses(lab, "a", "quorate node add --witness d=10.9.0.14", "has the witness c");
        refuses(lab, "c", "quorate leave --yes", "quorate node remove c");
        lab.on("b", &remove);
        wait_for_nodes(lab, 2);
        clear_all(lab, "c", "quorate leave");
        lab.on("a", "quorate db move built-in --witness c=10.9.0.13");
        paste(lab, "c", &join, &lab.on("a", "quorate invite c"));
        wait_for_verdict(lab, "any one host may fail");
        paste(lab, "c", &join, &lab.on("b", &promote));
        wait_for_nodes(lab, 3);
        wait_until_protected(lab, "c");
        lab.on("c", "quorate check && quorate leave --yes");
        paste(lab, "c", &join, &lab.on("a", &add));
        wait_until_protected(lab, "b");
    });
    lab.survives(FLOATING[0], "powered off", |lab, host, _| lab.power_off(host));
}

/// Host b has both addresses for a while, and the others lose theirs first.
#[test]
#[ignore = "make test-all"]
fn hosts_get_new_addresses_in_turn_and_at_once() {
    let nodes = by_seed([2, 3]);
    let Some(mut lab) = start(nodes) else { return };
    let ([readdress], [of_all, recover]) = (
        steps(PAGE, "Give a host a new address"),
        steps(PAGE, "Move all hosts to another network"),
    );
    let swap = |host: &str, old: &str, new: &str| {
        sh(&format!(
            "ip -n {host} addr del {old}/24 dev m0; ip -n {host} addr replace {new}/24 dev m0"
        ))
    };
    let second = |host: &str| format!("10.9.0.{}", number(host) + 30);
    lab.survives(FLOATING[0], "readdressed", |lab, _, _| {
        refuses(lab, "b", &readdress, "lacks the address");
        refuses(lab, "a", &readdress, "needs its new address first");
        lab.on(
            "b",
            "ip addr add 10.9.0.42/24 dev m0; echo 1 >/proc/sys/net/ipv4/conf/m0/promote_secondaries",
        );
        lab.on("b", &readdress);
        swap("b", "10.9.0.12", "10.9.0.42");
        for host in ["c", "a"] {
            wait_until_protected(lab, "b");
            swap(host, &format!("10.9.0.{}", number(host)), &second(host));
            for on in ["b", host] {
                println!(
                    "{}",
                    lab.on(on, &format!("quorate node readdress {host}={}", second(host)))
                );
            }
        }
        wait_until_protected(lab, "a");
    });
    assert_eq!(HOSTS.map(|host| recorded(&lab, "a", &format!("repair {host}"))), [0; 3]);

    let before = lab.status("a").unwrap().applied;
    for (last, host) in (1..).zip(HOSTS) {
        swap(host, &second(host), &format!("198.51.100.{last}"));
    }
    HOSTS.iter().for_each(|host| lab.reboot(host));
    for host in HOSTS {
        lab.wait("its services", |lab| {
            lab.try_on(host, "systemctl is-active quorate-store@door").is_ok()
        });
        assert!(lab.on(host, &of_all).contains("quorate db recover"));
    }
    if let Err(why) = lab.try_on("a", &recover) {
        let named = lab.nodes.iter().find(|it| why.contains(&format!("node {it} has")));
        lab.on(named.unwrap_or_else(|| panic!("{why}")), &recover);
    }
    for host in lab.nodes {
        lab.wait("the nodes to follow the log", |lab| {
            lab.status(host).is_some_and(|it| it.readiness.votes())
        });
    }
    lab.on("b", "EDITOR='sed -i s/10.9.0.50/198.51.100.50/' quorate config edit");
    sh("ip -n client addr add 198.51.100.100/24 dev m0");
    wait_until_protected(&lab, "c");
    lab.wait_answering("198.51.100.50");
    assert!(lab.status("a").unwrap().applied > before);
    lab.survives("198.51.100.50", "powered off", |lab, host, _| lab.power_off(host));
}

/// Host b first gets the line of another change.
fn change_keys(lab: &mut Lab) {
    let [generate, change, finish] = steps(PAGE, "Change the keys");
    lab.on(
        "a",
        "cp -a /etc/quorate/door /root/stolen && quorate -c /root/stolen/node.toml db check",
    );
    let (said, other) = (lab.on("a", &generate), lab.on("a", &generate));
    lab.survives(FLOATING[0], "new keys", |lab, _, _| {
        for (host, said) in [("a", &said), ("c", &said), ("b", &other)] {
            paste(lab, host, &change, said);
        }
        refuses(lab, "a", &finish, "would not reach b");
        assert!(
            lab.on("c", "quorate check --json; true")
                .contains("the former keys still count")
        );
        paste(lab, "b", &change, &said);
        let (lab, finish) = (&*lab, &finish);
        // With the built-in store, the hosts take turns by themselves.
        for hosts in HOSTS.chunks(if lab.nodes.len() == 2 { 3 } else { 1 }) {
            std::thread::scope(|threads| {
                hosts
                    .iter()
                    .for_each(|host| drop(threads.spawn(move || lab.on(host, finish))))
            });
        }
        wait_until_protected(lab, "c");
    });
    assert_eq!(["repair a", "quorum-lost a"].map(|it| recorded(lab, "a", it)), [0, 0]);
    lab.on("a", "quorate log verify && systemctl stop quorate@door");
    lab.on(
        "a",
        "cp /root/stolen/secrets/cluster.key /etc/quorate/door/secrets; systemctl start --no-block quorate@door",
    );
    let refusal =
        "journalctl _SYSTEMD_INVOCATION_ID=$(systemctl show -P InvocationID quorate@door) | grep 'another cluster key'";
    lab.wait("a refused link", |lab| lab.try_on("a", refusal).is_ok());
}

#[test]
#[ignore = "make test-all"]
fn after_a_change_of_the_keys_the_former_ones_get_in_nowhere() {
    let Some(mut lab) = start(2) else { return };
    change_keys(&mut lab);
    lab.on("a", "! quorate -c /root/stolen/node.toml db check");
}

#[test]
#[ignore = "make test-all"]
fn the_key_of_a_cluster_beside_a_database_changes() {
    let Some(mut lab) = Lab::start_beside_database() else {
        return;
    };
    change_keys(&mut lab);
}

#[test]
#[ignore = "make test-all"]
fn a_restore_invites_the_witness_again() {
    let Some(lab) = start(2) else { return };
    lab.on("a", "quorate backup /root/backups");
    HOSTS
        .iter()
        .for_each(|host| drop(lab.on(host, "quorate destroy door --yes")));
    let said = lab.on("a", "quorate restore /root/backups");
    ["b", "c"]
        .iter()
        .for_each(|host| paste(&lab, host, "quorate join", &said));
    wait_until_protected(&lab, "c");
}
