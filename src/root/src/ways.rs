//! Through which of the host's interfaces the clients of a translated NIC come, and what the host does with their packets there.

use std::net::{IpAddr, Ipv4Addr};

use ipnetwork::IpNetwork;
use netbridge::LinkWatch;
use netbridge::probe::Tag;
use quorate_guest::settings::{Config, routed_prefix};
use quorate_node::lan::{self, Floating, Interface, Router};

use super::routes::{self, Route};

/// Each route through an interface becomes a rule.
const ROUTES_MAX: usize = 64;
const ROUTERS_MAX: usize = 8;

/// What the host's path is made from.
#[derive(PartialEq, Eq)]
pub(super) struct Wanted {
    pub config: Config,
    pub floating: Vec<Floating>,
    /// The external addresses that the log names; none until the node has said so.
    pub agreed: Vec<IpAddr>,
}

/// All of one NIC.
#[derive(Debug, Default)]
pub(super) struct Ways {
    /// The guest's addresses.
    pub guest: Vec<IpNetwork>,
    /// The interfaces at which its packets pass the firewall by, each with its routes, the most specific first.
    pub bypassed: Vec<(String, Vec<Route>)>,
    /// With anycast: those that return probes, which then get this address of the guest.
    pub routers: Vec<Router>,
    pub probed: Option<(Ipv4Addr, Tag)>,
}

impl Ways {
    pub(super) fn of(wanted: &Wanted, nic: usize) -> Ways {
        let Wanted { config, agreed, .. } = wanted;
        let (tap, network) = (&config.taps[nic], &config.cluster.networks[nic]);
        let is_routed = is_quotable(&tap.name) && !lan::is_bridged(&tap.name);
        let Some(nat) = network.translation().filter(|_| is_routed) else {
            return Ways::default();
        };
        let floating = || wanted.floating.iter().filter(|it| it.nic == nic);
        let mut addresses = lan::external(config, nic);
        addresses.retain(|address| floating().all(|it| !it.claim.addresses.contains(address)));
        let routes = routes::all(&config.uplinks);
        let of = |interface: &Interface| {
            let all = routes.as_ref()?.iter().filter(|it| it.interface == interface.name);
            Some(all.cloned().collect()).filter(|all: &Vec<_>| all.len() <= ROUTES_MAX)
        };
        let mut uplinks = lan::interfaces();
        uplinks.retain(|it| {
            let has_default = of(it).is_some_and(|all| all.iter().any(|route| route.to.prefix() == 0));
            let is_uplink = tap.watch_links.contains(&it.name) || has_default;
            is_uplink && !addresses.is_empty() && is_quotable(&it.name)
        });

        let on_switch = floating().map(|it| (&it.interface, of(&it.interface).unwrap_or_else(|| near(&it.interface))));
        let mut bypassed: Vec<(&Interface, Vec<Route>)> = on_switch.collect();
        // A firewall that sees only one direction would drop it.
        let is_known = |it: &Interface| of(it).is_some_and(|all| all.iter().all(|route| route.is_plain));
        if uplinks.iter().all(is_known) {
            let others = uplinks
                .iter()
                .filter(|it| floating().all(|near| near.interface != **it));
            bypassed.extend(others.filter_map(|it| Some((it, of(it)?))));
        }
        bypassed.retain(|(Interface { name, .. }, _)| {
            let mtu = LinkWatch::new().and_then(|watch| watch.mtu_bytes(name));
            let fits = mtu.is_ok_and(|mtu| mtu >= u32::from(network.options.mtu_bytes));
            fits && is_quotable(name) && config.bypasses_firewall(nic)
        });

        // An address that is only in the settings yet has no route. Without a second TAP, no probe gets in after a withdrawal.
        let probed = nat.external.iter().min_by_key(|it| !agreed.contains(&IpAddr::V4(**it)));
        let probed = probed.filter(|_| tap.announce.is_some() && floating().next().is_none());
        let of_uplink = |it: &Interface| routers(nic, it, &of(it).unwrap_or_default());
        let routers = uplinks.iter().filter(|_| probed.is_some()).flat_map(of_uplink);
        addresses.extend(floating().flat_map(|it| &it.claim.addresses));
        let prefix = routed_prefix(nat, &network.options).map(IpNetwork::V6);
        Ways {
            guest: addresses.iter().copied().map(IpNetwork::from).chain(prefix).collect(),
            bypassed: Vec::from_iter(bypassed.into_iter().map(|(it, routes)| (it.name.clone(), routes))),
            routers: routers.take(ROUTERS_MAX).collect(),
            probed: probed.map(|address| (*address, lan::probe_tag(config, nic))),
        }
    }
}

/// nft has no way to quote other names.
pub(super) fn is_quotable(name: &str) -> bool {
    !name.contains(['"', '\\', '*'])
}

/// The routes to the host's own networks.
fn near(interface: &Interface) -> Vec<Route> {
    let route = |own: &IpNetwork| {
        Some(Route {
            from: None,
            to: IpNetwork::new(own.network(), own.prefix()).ok()?,
            interface: interface.name.clone(),
            gateway: None,
            is_plain: true,
        })
    };
    interface.networks.iter().filter_map(route).collect()
}

/// The IPv4 gateways of the default routes among `routes`.
fn routers(nic: usize, interface: &Interface, routes: &[Route]) -> Vec<Router> {
    let router = |route: &Route| {
        let gateway = route.gateway.filter(|_| route.to.prefix() == 0)?;
        let own = interface.networks.iter().find(|network| network.contains(gateway))?;
        let (IpAddr::V4(own), IpAddr::V4(address)) = (own.ip(), gateway) else {
            return None;
        };
        let interface = interface.clone();
        Some(Router {
            nic,
            interface,
            own,
            address,
        })
    };
    let mut all: Vec<Router> = routes.iter().filter_map(router).collect();
    all.dedup();
    all
}
