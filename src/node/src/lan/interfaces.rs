//! This host's Ethernet interfaces, and their networks.

use std::net::IpAddr;

use ipnetwork::IpNetwork;
use netbridge::Mac;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

/// An interface on which neighbours find each other by ARP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// Its index, which changes if it is created again.
    pub index: u32,
    /// Its MAC address.
    pub mac: Mac,
    /// The host's addresses there, with their networks.
    pub networks: Vec<IpNetwork>,
}

impl Interface {
    /// Whether `address` is in one of its networks.
    #[must_use]
    pub fn is_near(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(address))
    }

    /// Whether the host has `address` there.
    #[must_use]
    pub fn has(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.ip() == address)
    }
}

/// All that have an address, in the kernel's order.
#[must_use]
pub fn interfaces() -> Vec<Interface> {
    let mut all = ethernet_interfaces();
    all.retain(|interface| !interface.networks.is_empty());
    all
}

/// Also those without one.
pub(super) fn ethernet_interfaces() -> Vec<Interface> {
    let all: Vec<InterfaceAddress> = getifaddrs().into_iter().flatten().collect();
    let interface = |own: &InterfaceAddress| {
        let link = own.address.as_ref()?.as_link_addr()?;
        let has_arp = !own
            .flags
            .intersects(InterfaceFlags::IFF_NOARP | InterfaceFlags::IFF_LOOPBACK);
        // An address may have a label, as in eth0:1.
        let is_its = |other: &&InterfaceAddress| other.interface_name.split(':').next() == Some(&own.interface_name);
        let networks: Vec<IpNetwork> = all.iter().filter(is_its).filter_map(network).collect();
        (has_arp && link.hatype() == libc::ARPHRD_ETHER).then_some(Interface {
            name: own.interface_name.clone(),
            index: u32::try_from(link.ifindex()).ok()?,
            mac: Mac(link.addr()?),
            networks,
        })
    };
    all.iter().filter_map(interface).collect()
}

fn network(of: &InterfaceAddress) -> Option<IpNetwork> {
    IpNetwork::with_netmask(ip(of.address)?, ip(of.netmask)?).ok()
}

/// The IP address that the kernel reports, if it is one.
pub(crate) fn ip(storage: Option<SockaddrStorage>) -> Option<IpAddr> {
    let storage = storage?;
    let ipv4 = storage.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    ipv4.or_else(|| storage.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}
