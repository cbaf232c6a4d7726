//! Floating addresses: external addresses in a network of the hosts' own, which need no router.
//!
//! The host of one node, the **speaker**, answers ARP and neighbour solicitations for them, and forwards their packets to its TAP
//! like any others. A node has no privileges, so a **responder** does this beside it: `quorate-lan@.service`, or a thread of a node
//! that runs as root. It answers only for addresses that both the log and the settings name, or have named while it ran. So an edit
//! does nothing until it is applied, and a node that was taken over cannot claim other addresses.

mod groups;
mod interfaces;
mod probing;
mod responder;
mod routers;

use std::net::IpAddr;

use netbridge::LinkWatch;
use netbridge::discovery::Prefix;
use netbridge::lan::Claim;
use nix::net::if_::{if_indextoname, if_nameindex, if_nametoindex};

pub(crate) use interfaces::ip;
pub use interfaces::{Interface, interfaces};
pub use probing::probe_tag;
pub use responder::{Beside, Responder};
pub use routers::Router;

use quorate_guest::settings::{Config, all_external, routed_prefix};

/// The addresses of one of the guest's NICs that float on one interface of this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Floating {
    /// Of which NIC.
    pub nic: usize,
    /// Where.
    pub interface: Interface,
    /// Which. A routed prefix goes with the first interface: a router may take it for a network of the segment.
    pub claim: Claim,
}

/// The external addresses of one of the guest's NICs, without the dummy address of one that has only IPv6.
#[must_use]
pub fn external(config: &Config, nic: usize) -> Vec<IpAddr> {
    let network = &config.cluster.networks[nic];
    let nat = network.translation();
    let all = nat.into_iter().flat_map(|nat| all_external(nat, &network.options));
    all.filter(|address| *address != netbridge::probe::NO_ADDRESS).collect()
}

/// What floats on this host's interfaces now. A TAP in a bridge answers for itself, and a node's own address does not float.
#[must_use]
pub fn floating(config: &Config) -> Vec<Floating> {
    floating_among(config, |nic| external(config, nic))
}

/// The same, where each NIC has these `external` addresses.
#[must_use]
pub fn floating_among(config: &Config, external: impl Fn(usize) -> Vec<IpAddr>) -> Vec<Floating> {
    let mut interfaces = interfaces();
    let is_tap = |name: &String| {
        config
            .taps
            .iter()
            .any(|tap| tap.name == *name || tap.announce.as_ref() == Some(name))
    };
    interfaces.retain(|interface| !is_tap(&interface.name));
    let mut own = Vec::new();
    own.extend(
        config
            .cluster
            .nodes
            .iter()
            .flat_map(|node| &node.external)
            .copied()
            .map(IpAddr::V4),
    );
    let mut found: Vec<Floating> = Vec::new();
    for (nic, nat) in config.cluster.translated() {
        let options = &config.cluster.networks[nic].options;
        let prefix = routed_prefix(nat, options).map(|prefix| prefix.ip());
        let mut prefix = prefix.filter(|prefix| !interfaces.iter().any(|other| other.is_near((*prefix).into())));
        let mut addresses = external(nic);
        addresses.retain(|address| !own.contains(address) && !interfaces.iter().any(|other| other.has(*address)));
        for interface in &interfaces {
            let near: Vec<IpAddr> = addresses
                .extract_if(.., |address| interface.is_near(*address))
                .collect();
            if !near.is_empty() && !is_bridged(&config.taps[nic].name) {
                let claim = Claim {
                    addresses: near,
                    prefix: prefix.take().map(Prefix::of),
                };
                let interface = interface.clone();
                found.push(Floating { nic, interface, claim });
            }
        }
    }
    found
}

/// The interfaces through which this host's clients come, as far as it can tell: those with floating addresses, and the only port
/// of the guest's bridge.
#[must_use]
pub fn uplinks(config: &Config) -> Vec<String> {
    let only_port = |bridge: &String| {
        let (watch, index) = (LinkWatch::new().ok()?, if_nametoindex(bridge.as_str()).ok()?);
        let all = if_nameindex().ok()?;
        let names = all.iter().filter_map(|interface| interface.name().to_str().ok());
        // The TAPs of other machines come and go.
        let is_port = |name: &&str| {
            watch.bridge_of(name).is_ok_and(|bridge| bridge == Some(index))
                && watch.driver(name).is_ok_and(|driver| driver != "tun")
        };
        let [port] = names.filter(is_port).collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(port.to_owned())
    };
    let ports = config.taps.iter().filter_map(|tap| only_port(tap.bridge.as_ref()?));
    ports
        .chain(floating(config).into_iter().map(|floating| floating.interface.name))
        .collect()
}

/// Whether this interface is a port of a bridge that is up.
#[must_use]
pub fn is_bridged(name: &str) -> bool {
    bridge_of(name).is_some()
}

/// The name of that bridge.
#[must_use]
pub fn bridge_of(name: &str) -> Option<String> {
    let index = LinkWatch::new().and_then(|watch| watch.bridge_of(name)).ok()??;
    if_indextoname(index).ok()?.into_string().ok()
}
