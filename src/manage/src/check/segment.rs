//! Whether clients on the hosts' own network find the guest: floating addresses, and bridges.

use std::net::IpAddr;

use netbridge::LinkWatch;
use netbridge::lan::Lan;
use quorate_guest::settings::{Config, Tap};
use quorate_node::admin::Status;
use quorate_node::lan::{Floating, bridge_of};
use quorate_store::{Finding, Verdict};

/// Asks the network who has a floating `address`. A host does not hear its own answer.
pub(super) fn floating(config: &Config, floating: &Floating, address: IpAddr, status: Option<&Status>) -> Finding {
    let machine = &config.cluster.machine;
    let (about, interface) = (format!("floating address {address}"), &floating.interface);
    let found = |found: String, verdict, remedy| Finding::new(&about, found, verdict, remedy);
    let name = &interface.name;
    // Without its log, a node neither answers nor knows who does.
    let status = status.filter(|status| status.store_available && status.behind.is_none());
    if status.is_some_and(|status| !status.edge.responder) {
        let remedy = &format!(
            "`systemctl start quorate-lan@{machine}`; without systemd, run `quorate lan` as root beside the node"
        );
        return found(
            format!("this host cannot answer for the address on {name}"),
            Verdict::Wrong,
            remedy,
        );
    }
    let owners = match Lan::open(interface.index, interface.mac, address.is_ipv6()) {
        Ok(lan) => Vec::from_iter(lan.probe(address).iter().map(ToString::to_string)),
        Err(error) => {
            return found(
                format!("{name} cannot be probed: {error}"),
                Verdict::Unknown,
                "run this command as root",
            );
        }
    };
    let speaker = status.and_then(|status| status.speaker.as_deref());
    let remedy = "give the other host, or the guest, another address";
    match (speaker, &owners[..]) {
        (Some(speaker), []) if speaker == config.node => {
            Finding::good(&about, format!("this host answers for the address on {name}"))
        }
        (Some(speaker), [_, ..]) if speaker == config.node => found(
            format!("{} also claims the address on {name}", owners.join(", ")),
            Verdict::Wrong,
            remedy,
        ),
        (_, [owner]) => Finding::good(&about, format!("{owner} answers for the address on {name}")),
        (_, [_, _, ..]) => found(
            format!("{} all claim the address on {name}", owners.join(", ")),
            Verdict::Wrong,
            remedy,
        ),
        (Some(speaker), []) => {
            let remedy = "run `quorate check` on that node; all hosts must be on this network";
            found(
                format!("node {speaker} does not answer for the address on {name}"),
                Verdict::Wrong,
                remedy,
            )
        }
        (None, []) => found(
            format!("no host answers for the address on {name}"),
            Verdict::Look,
            "normal while no node is ready",
        ),
    }
}

/// Whether a TAP of mode `l2` leads anywhere.
pub(super) fn bridge(machine: &str, tap: &Tap, watch: &LinkWatch) -> Finding {
    let about = format!("bridge of {}", tap.name);
    let (found, remedy) = match (bridge_of(&tap.name), &tap.bridge) {
        (Some(bridge), Some(wanted)) if bridge != *wanted => (
            format!("the TAP is in {bridge}, not in {wanted}"),
            format!("`systemctl reload quorate-tap@{machine}` moves the TAP"),
        ),
        (Some(bridge), _) => return Finding::good(&about, format!("the TAP is in {bridge}")),
        (None, None) if watch.has_address(&tap.name) => {
            return Finding::good(&about, "none; the host has an address on the TAP");
        }
        (None, None) => (
            "the TAP is in no bridge that is up, so this node is not ready".to_owned(),
            format!("set bridge = \"br0\" in [tap] of node.toml, and run `systemctl reload quorate-tap@{machine}`"),
        ),
        (None, Some(wanted)) => (
            format!("the TAP is not in {wanted}, or {wanted} is down, so this node is not ready"),
            format!("create the bridge and bring it up, then run `systemctl reload quorate-tap@{machine}`"),
        ),
    };
    Finding::new(&about, found, Verdict::Wrong, &remedy)
}
