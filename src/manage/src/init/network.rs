//! The guest's network as `quorate init` sets it up: from the options, and from what this host knows of its own network.

use std::net::{IpAddr, Ipv4Addr};

use ipnetwork::{Ipv4Network, Ipv6Network};
use netbridge::lan::Lan;
use quorate_node::lan::{Interface, interfaces};

use super::{Exit, Failure};
use crate::install::{NetworkSpec, name_servers};
use crate::report::note;

/// How the guest meets the network. What is missing comes from this host.
#[derive(Default)]
pub struct NewNetwork {
    pub external: Vec<IpAddr>,
    /// One for each NIC, instead of all else.
    pub bridge: Vec<String>,
    pub prefix: Option<Ipv6Network>,
    pub forward: Vec<String>,
    pub dns: Vec<IpAddr>,
    pub mtu: Option<u16>,
}

impl NewNetwork {
    /// The IPv4 addresses among the external ones. The NAT needs one, even if it leads nowhere.
    pub(crate) fn external_ipv4(&self) -> Vec<Ipv4Addr> {
        let ipv4 = |address: &IpAddr| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        };
        let is_ipv6_only = !self.external.is_empty() && self.external.iter().all(IpAddr::is_ipv6);
        self.external
            .iter()
            .filter_map(ipv4)
            .chain(is_ipv6_only.then_some(netbridge::probe::NO_ADDRESS))
            .collect()
    }

    /// How many NICs the guest gets.
    pub fn nics(&self) -> usize {
        self.bridge.len().max(1)
    }

    /// The text of a `cluster.toml` that has the first NIC, with the others.
    pub(super) fn with_further_nics(&self, cluster: String) -> String {
        let table = |bridge: &String| {
            format!(
                "\n[[network]]\nmode = \"l2\"\nbridge = {}\n",
                toml::Value::from(bridge.as_str())
            )
        };
        match self.nics() {
            1 => cluster,
            _ => {
                cluster.replacen("\n[network]\n", "\n[[network]]\n", 1)
                    + &self.bridge[1..].iter().map(table).collect::<String>()
            }
        }
    }

    /// Checks the options against this host's network, and fills in the rest. `nodes`: their addresses.
    pub(crate) fn spec(&self, nodes: &[IpAddr]) -> Result<NetworkSpec, Failure> {
        self.bridge.iter().try_for_each(|bridge| check_bridge(bridge))?;
        if let Some(bridge) = self.bridge.first() {
            return Ok(NetworkSpec {
                bridge: Some(bridge.clone()),
                ..NetworkSpec::default()
            });
        }
        self.check_usage()?;
        let (interfaces, mut mtu) = (interfaces(), self.mtu);
        for address in &self.external {
            if let Some(interface) = interfaces.iter().find(|interface| interface.is_near(*address)) {
                check_free("--external", *address, interface, nodes)?;
                mtu = mtu.or_else(|| mtu_of(&interface.name).filter(|mtu| (576..1500).contains(mtu)));
            }
        }
        let is_near = |prefix: &Ipv6Network| interfaces.iter().any(|interface| interface.is_near(prefix.ip().into()));
        if let Some(prefix) = self.prefix.filter(is_near) {
            let what =
                format!("--prefix {prefix} is this host's own network, but the guest claims every address of a prefix");
            let fix = format!(
                "name one free address of it instead, as in --external {}50",
                prefix.network()
            );
            return Err(Failure::new(Exit::Usage, what, fix));
        }
        let external_ipv6: Vec<IpAddr> = self.external.iter().copied().filter(IpAddr::is_ipv6).collect();
        let dns = match &self.dns[..] {
            [] => own_name_servers(self.prefix.is_some() || !external_ipv6.is_empty()),
            named => named.to_vec(),
        };
        let taken: Vec<IpAddr> = self.external.iter().chain(&dns).chain(nodes).copied().collect();
        Ok(NetworkSpec {
            guest: free_network(&interfaces, &taken),
            external_ipv6,
            dns,
            mtu,
            bridge: None,
        })
    }

    /// What the settings would refuse, too, but in the words of a file that does not exist yet.
    fn check_usage(&self) -> Result<(), Failure> {
        let wrong = |what: String, fix| Err(Failure::new(Exit::Usage, what, fix));
        match self.dns.iter().find(|server| !nat::config::is_unicast(**server)) {
            Some(server) => wrong(
                format!("--dns {server} cannot be reached from the guest"),
                "name an address of your network",
            ),
            None => Ok(()),
        }
    }
}

pub fn address(text: &str) -> Result<IpAddr, &'static str> {
    text.trim().parse().map_err(|_| match text.contains('/') {
        true => "write the address without a prefix length",
        false => "this is not an IP address",
    })
}

pub(crate) fn check_bridge(name: &str) -> Result<(), Failure> {
    let what = match netbridge::LinkWatch::new().and_then(|watch| watch.driver(name)) {
        Ok(driver) if driver == "bridge" => return Ok(()),
        Ok(_) => format!("--bridge {name}: this interface is not a Linux bridge"),
        Err(_) => format!("--bridge {name}: this host has no such bridge"),
    };
    let fix = "create a bridge with the host's uplink in the network settings of every host, or use --external, which needs none";
    Err(Failure::new(Exit::Config, what, fix))
}

/// Refuses an address of the host's own network that somebody has. `place`: where the user has written it.
pub(crate) fn check_free(place: &str, address: IpAddr, interface: &Interface, nodes: &[IpAddr]) -> Result<(), Failure> {
    let is_reserved = |network: &ipnetwork::IpNetwork| {
        network.is_ipv4() && network.prefix() < 31 && [network.network(), network.broadcast()].contains(&address)
    };
    let probed = || Lan::open(interface.index, interface.mac, address.is_ipv6()).map(|lan| lan.probe(address));
    let owner = if interface.has(address) || nodes.contains(&address) {
        "one of the hosts".to_owned()
    } else if interface.networks.iter().any(is_reserved) {
        "the network itself".to_owned()
    } else {
        // Without root the next step fails, and says so.
        match probed().unwrap_or_default().first() {
            Some(mac) => format!("the host with the MAC address {mac}"),
            None => return Ok(()),
        }
    };
    let what = format!(
        "{place} {address} is not free on {}: it belongs to {owner}",
        interface.name
    );
    Err(Failure::new(
        Exit::Config,
        what,
        "choose an unused address outside the range of your DHCP server",
    ))
}

fn mtu_of(interface: &str) -> Option<u16> {
    let mtu = netbridge::LinkWatch::new().and_then(|watch| watch.mtu_bytes(interface));
    u16::try_from(mtu.ok()?).ok()
}

fn own_name_servers(has_ipv6: bool) -> Vec<IpAddr> {
    let mut servers = name_servers();
    servers.retain(|server| has_ipv6 || server.is_ipv4());
    if servers.is_empty() {
        note(
            "this host has no name server that the guest can reach, so the guest gets none: add `dns` to [network] later, \
             with `quorate config edit`",
        );
    }
    servers
}

/// The guest's private network. The guest could not reach anybody who is in it, so it overlaps nothing that this host knows of.
fn free_network(interfaces: &[Interface], taken: &[IpAddr]) -> Ipv4Network {
    let usual = NetworkSpec::default().guest;
    let others = [[172, 31, 77, 2], [192, 168, 77, 2], [100, 127, 77, 2]];
    let others =
        others.map(|address| Ipv4Network::new(address.into(), usual.prefix()).expect("as long as the usual one"));
    let is_free = |network: &Ipv4Network| {
        let own = interfaces
            .iter()
            .flat_map(|interface| &interface.networks)
            .map(|network| network.ip());
        let mut known = own.chain(taken.iter().copied());
        !known.any(|address| ipnetwork::IpNetwork::V4(*network).contains(address))
            && !interfaces
                .iter()
                .any(|interface| interface.is_near(network.ip().into()))
    };
    std::iter::once(usual).chain(others).find(is_free).unwrap_or(usual)
}

/// A mistyped floating address is a valid anycast address, so the user must hear which kind it is.
pub(crate) fn tell_of_anycast(external: &[IpAddr]) {
    let interfaces = interfaces();
    let is_far = |address: &&IpAddr| !interfaces.iter().any(|interface| interface.is_near(**address));
    for address in external.iter().filter(is_far) {
        note(format!(
            "{address} is in no network of this host, so your routers must route it to the hosts: see network.md"
        ));
    }
}
