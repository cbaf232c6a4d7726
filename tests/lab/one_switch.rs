//! Three hosts on one switch, set up with `quorate init` and `quorate join` and nothing else.

use harness::by_seed;
use harness::hosts::Lab;
use harness::network::{BRIDGED, FLOATING, HOSTS, Layout};
use harness::shell::sh;

/// `quorate check` finds nothing wrong on any host, and each of them reaches the guest at `addresses`.
pub fn assert_hosts_well(lab: &Lab, addresses: &[&str]) {
    for host in HOSTS {
        let checked = lab.on(host, "quorate check");
        assert!(!checked.contains("WRONG"), "{host}: {checked}");
        for address in addresses {
            lab.on(host, &format!("ping -c 1 -w 20 {address}"));
        }
    }
}

/// The host that the client uses reboots under a connection to `address`. Returns it when it serves again.
fn reboot(lab: &mut Lab, address: &str) -> &'static str {
    let mut rebooted = HOSTS[0];
    lab.survives(address, "rebooted", |lab, host, _| {
        lab.reboot(host);
        rebooted = host;
    });
    lab.settle();
    rebooted
}

/// With the other nodes drained, the guest's traffic can only pass through `host`.
fn assert_serves_alone(lab: &Lab, host: &str, address: &str) {
    let others = || HOSTS.into_iter().filter(|other| *other != host);
    // The first drain may move the sequencer, whose first list lacks a node that has just returned.
    others().for_each(|other| lab.wait("the drain", |lab| lab.try_on(other, "quorate node drain").is_ok()));
    lab.wait_answering(address);
    others().for_each(|other| drop(lab.on(other, "quorate node undrain")));
    lab.settle();
}

#[test]
fn a_floating_address_needs_no_setting_of_the_hosts_and_outlives_them() {
    let Some(mut lab) = Lab::start(Layout::Floating) else {
        return;
    };
    lab.wait_answering(FLOATING[1]);
    assert_hosts_well(&lab, &FLOATING);
    let mut stopped = HOSTS[0];
    lab.survives(FLOATING[1], "stopped", |lab, host, _| {
        lab.on(host, "systemctl stop quorate@door");
        stopped = host;
    });
    for address in FLOATING {
        lab.on(stopped, &format!("ping -c 1 -w 20 {address}"));
    }
    lab.on(stopped, "systemctl start quorate@door");
    lab.settle();
    for (address, signal) in FLOATING.into_iter().zip(by_seed([["KILL", "STOP"], ["STOP", "KILL"]])) {
        let command = format!("systemctl kill --kill-whom=main -s {signal} quorate@door");
        lab.survives(address, signal, |lab, host, _| drop(lab.on(host, &command)));
        lab.settle();
    }
    let rebooted = reboot(&mut lab, FLOATING[0]);
    FLOATING
        .iter()
        .for_each(|address| assert_serves_alone(&lab, rebooted, address));
    lab.survives_power_cut(FLOATING[1]);
    assert_hosts_well(&lab, &FLOATING);
}

/// The client finds `address` anew.
fn wait_found(lab: &Lab, address: &str) {
    sh("ip -n client neigh flush all");
    lab.wait_answering(address);
}

/// Waits until the responder on `host` has read cluster.toml and acted on it. It reads the file once in each turn of its loop.
fn wait_settings_read(lab: &Lab, host: &str) {
    let number = |command: &str| lab.on(host, command).trim().parse::<u64>().unwrap();
    let pid = number("systemctl show --value --property MainPID quorate-lan@door");
    let file_bytes = number("wc -c </etc/quorate/door/cluster.toml");
    let read_bytes = || number(&format!("sed -n 's/^rchar: //p' /proc/{pid}/task/{pid}/io"));
    for _ in 0..3 {
        let before = read_bytes();
        lab.wait("the responder to read", |_| read_bytes() >= before + file_bytes);
    }
}

#[test]
#[ignore = "make test-all"]
fn a_floating_address_outlives_mistakes_on_its_host_and_changes_only_when_applied() {
    let Some(lab) = Lab::start(Layout::Floating) else {
        return;
    };
    let speaker = |lab: &Lab| lab.status("a").and_then(|status| status.speaker);
    let (old, new) = (FLOATING[0], "10.9.0.51");
    for (mistake, remedy) in [
        ("systemctl stop quorate-lan@door", "systemctl start quorate-lan@door"),
        ("ip link set door down", "ip link set door up"),
    ] {
        let host = speaker(&lab).unwrap();
        lab.on(&host, mistake);
        lab.wait("another speaker", |lab| speaker(lab).is_some_and(|other| other != host));
        wait_found(&lab, old);
        lab.on(&host, remedy);
        lab.settle();
        wait_found(&lab, old);
    }
    for mistake in [
        &format!("ip rule del to {old}"),
        "echo 0 >/proc/sys/net/ipv4/ip_forward",
    ] {
        lab.on(&speaker(&lab).unwrap(), mistake);
        wait_found(&lab, old);
    }

    let is_filtered = |lab: &Lab| lab.on("a", "nft list tables").contains("quorate_forwarding");
    lab.on("a", "nft flush ruleset");
    lab.wait("the filter", is_filtered);
    lab.on("a", "sysctl net.ipv6.conf.all.forwarding=1 net.ipv4.ip_forward=1");
    lab.wait("the router that was asked for", |lab| !is_filtered(lab));

    let edit = |from: &str, to: &str| {
        let sed = format!("sed -i 's/{from}/{to}/' /etc/quorate/door/cluster.toml");
        HOSTS.iter().for_each(|host| drop(lab.on(host, &sed)));
    };
    let switch = "\"10.9.0.254\"";
    edit(&format!("\"{old}\""), switch);
    let refused = lab.try_on("a", "quorate guest apply").unwrap_err();
    assert!(refused.contains("is not free"), "{refused}");
    edit(switch, &format!("\"{new}\""));
    HOSTS.iter().for_each(|host| wait_settings_read(&lab, host));
    wait_found(&lab, old);
    let blamed = || {
        HOSTS.map(|host| {
            lab.on(host, "journalctl -u quorate@door")
                .matches("clients cannot reach")
                .count()
        })
    };
    let before = blamed();
    lab.on("a", "quorate guest apply");
    wait_found(&lab, new);
    for host in HOSTS {
        lab.wait("the old route to go", |lab| !lab.on(host, "ip rule").contains(old));
    }
    assert_hosts_well(&lab, &[new]);
    for host in HOSTS {
        lab.wait("probes of the new address", |lab| {
            lab.on(host, "quorate check").contains("probes get through")
        });
    }
    assert_eq!(blamed(), before);

    // Now the files are out of date, and the routes follow the log.
    lab.on(
        "b",
        &format!("quorate config show | sed 's/{new}/{old}/' | quorate config apply -"),
    );
    wait_found(&lab, old);
    lab.wait("the route to go", |lab| !lab.on("c", "ip rule").contains(new));
    let rules = lab.on(
        "c",
        "systemctl stop quorate-lan@door; systemctl reload quorate-tap@door; ip rule",
    );
    assert!(rules.contains(old) && !rules.contains(new), "{rules}");
}

#[test]
#[ignore = "make test-all"]
fn a_tap_joins_its_bridge_at_every_boot() {
    let Some(mut lab) = Lab::start(Layout::Bridged) else {
        return;
    };
    assert_hosts_well(&lab, &[]);
    let rebooted = reboot(&mut lab, BRIDGED);
    assert!(lab.on(rebooted, "ip link show master br0").contains("door:"));
    assert_serves_alone(&lab, rebooted, BRIDGED);
    lab.survives_power_cut(BRIDGED);
    assert_hosts_well(&lab, &[]);
}
