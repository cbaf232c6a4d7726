//! What the probes have found of the path from clients to this node, and whether the host's firewall is in that path.

use netbridge::LinkWatch;
use quorate_guest::config::Config;
use quorate_node::admin::probes::PathStatus;
use quorate_node::lan::{bridge_of, floating};
use quorate_protocol::reach::Hop;
use quorate_store::{Finding, Verdict};

use crate::tap::{bridged, bypass};

/// One finding for each NIC at which this node has been probed. `paths`: of all nodes.
pub(super) fn probes(config: &Config, paths: &[PathStatus]) -> Vec<Finding> {
    let finding = |own: &PathStatus| {
        let tap = &config.taps.get(usize::from(own.nic))?.name;
        let about = format!("path to {tap}");
        Some(match (own.hop, own.reached?) {
            (Some(hop), _) => {
                let found = format!("clients cannot reach this node: {hop}");
                Finding::new(&about, found, Verdict::Wrong, remedy(hop, tap))
            }
            (None, true) => Finding::good(&about, "probes get through"),
            (None, false) => Finding::new(
                &about,
                "no probe gets through, and no other node is better off, so this one serves",
                Verdict::Look,
                "check that the hosts reach each other on the guest's network, and that their firewalls forward ICMP to the TAP",
            ),
        })
    };
    let own = paths.iter().filter(|path| path.node == config.node);
    own.filter_map(finding).collect()
}

fn remedy(hop: Hop, tap: &str) -> &'static str {
    let bridge = LinkWatch::new().and_then(|watch| Ok(watch.bridge_of(tap)?.map(|bridge| watch.has_stp(bridge))));
    let is_filtered = bridge_of(tap).is_some_and(|bridge| !bridged::filters(&bridge).is_empty());
    match (hop, bridge.ok().flatten()) {
        (Hop::Interface, _) => {
            "restore the host's network settings, renew its DHCP lease, or see to its routing daemon"
        }
        (Hop::Network, _) => "check the cable, the VLAN of the switch port, and the host's addresses and routes",
        (_, Some(true)) => "the bridge runs STP, which blocks a new port for 30 s; if this lasts, see `bridge link`",
        (_, Some(false)) if is_filtered => {
            "br_netfilter passes the bridge's packets to the firewall: let the chain `forward` accept them"
        }
        (_, Some(false)) => {
            "look for a filter or a VLAN at the TAP: `bridge -d link`, `bridge vlan`, `nft list ruleset`"
        }
        (_, None) => "let the host's firewall forward packets to and from the TAP, or see the line `firewall`",
    }
}

/// Whether the guest's packets pass the firewall by. With anycast that depends on the host's routes, and is no fault if they do not.
pub(super) fn firewall(config: &Config) -> Vec<Finding> {
    let floating = floating(config);
    let taps = config.taps.iter().enumerate();
    let finding = |(nic, tap): (usize, &quorate_guest::config::Tap)| {
        let about = format!("firewall and {}", tap.name);
        if bypass::is_in_force(&tap.name) {
            let found = format!("the table {} bypasses it", bypass::name(&tap.name));
            return Some(Finding::good(&about, found));
        }
        floating.iter().any(|it| it.nic == nic).then(|| {
            Finding::new(
                &about,
                "the guest's packets pass the host's forwarding rules and its connection tracking",
                Verdict::Look,
                "if the host has a firewall, install nftables, and read `journalctl -u quorate-lan@MACHINE`",
            )
        })
    };
    let wanted = taps.filter(|(nic, _)| config.bypasses_firewall(*nic));
    wanted.filter_map(finding).collect()
}
