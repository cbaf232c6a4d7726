//! Hosts and a client on one Ethernet switch, without a router: where the guest has a floating address, or is on the segment itself.
//!
//! ```text
//!   client: c0 10.9.0.200 --+
//!   node0: up0 10.9.0.1 ----+-- bridge in "peers", 10.9.0.254 (a database may listen there)
//!   node1: up0 10.9.0.2 ----+
//! ```
//! Where the kernel has IPv6, each has the same number in 2001:db8:a::/64. The hosts have TAPs, but neither forward packets nor have
//! a route to the guest: that is left to `quorate tap`.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::{
    ANNOUNCE, PEERS, TAP, Topology, TopologyError, UPLINK, add_namespace, add_peers, add_tap, check_tun, has_ipv6, ip,
    node, peer_address, run, write_settings,
};

/// An address of the hosts' network that no host has.
pub const FLOATING: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 150);
/// The same of IPv6.
pub const FLOATING_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0xa, 0, 0, 0, 0, 0x150);
/// The client's address.
pub const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 200);
/// The client's interface.
pub const CLIENT_NIC: &str = "c0";
/// The bridge of a host that has one.
pub const BRIDGE: &str = "br0";

/// How a host is attached to the switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attachment {
    /// Its NIC has its addresses.
    Plain,
    /// [`BRIDGE`] has them, and its NIC is a port of that. The TAP is not.
    Bridge,
    /// The TAP is a port of the bridge, too.
    BridgeWithTap,
}

/// Build it in the calling thread's namespaces (see [`isolate`](super::isolate)), with 1 to 100 hosts. Of the methods of [`Topology`],
/// those about the router, uplinks and doors do not apply.
///
/// # Errors
/// A command failed.
pub fn build(nodes: usize, attachment: Attachment) -> Result<Topology, TopologyError> {
    check_tun()?;
    add_peers()?;
    plug_in("client", CLIENT_NIC, "pc")?;
    add_addresses("client", CLIENT_NIC, CLIENT)?;
    for index in 0..nodes {
        let name = node(index);
        plug_in(&name, UPLINK, &format!("p{index}"))?;
        // As systemd sets it.
        write_settings(&name, "ipv4", &[("conf/all/rp_filter", "2")])?;
        add_tap(index, ANNOUNCE)?;
        add_tap(index, TAP)?;
        if attachment == Attachment::Plain {
            add_addresses(&name, UPLINK, peer_address(index))?;
            continue;
        }
        // Without a MAC address of its own, a bridge has the lowest of its ports, and changes it when they change.
        let mac = format!("02:00:00:00:09:{:02x}", index + 1);
        ip(&["-n", &name, "link", "add", BRIDGE, "address", &mac, "type", "bridge"])?;
        ip(&["-n", &name, "link", "set", UPLINK, "master", BRIDGE])?;
        ip(&["-n", &name, "link", "set", BRIDGE, "up"])?;
        add_addresses(&name, BRIDGE, peer_address(index))?;
        if attachment == Attachment::BridgeWithTap {
            ip(&["-n", &name, "link", "set", TAP, "master", BRIDGE])?;
        }
    }
    Ok(Topology { nodes })
}

/// Let nothing pass the switch port of node `index`'s host, or everything. Nobody's carrier changes.
///
/// # Errors
/// A command failed.
pub fn set_silent(index: usize, silent: bool) -> Result<(), TopologyError> {
    let (port, state) = (format!("p{index}"), if silent { "0" } else { "3" }); // disabled, forwarding
    run("bridge", &["-n", PEERS, "link", "set", "dev", &port, "state", state])
}

fn plug_in(name: &str, nic: &str, port: &str) -> Result<(), TopologyError> {
    add_namespace(name)?;
    ip(&[
        "-n", name, "link", "add", nic, "type", "veth", "peer", "name", port, "netns", PEERS,
    ])?;
    ip(&["-n", name, "link", "set", nic, "up"])?;
    ip(&["-n", PEERS, "link", "set", port, "master", "br0", "up"])
}

fn add_addresses(name: &str, device: &str, address: Ipv4Addr) -> Result<(), TopologyError> {
    ip(&["-n", name, "addr", "add", &format!("{address}/24"), "dev", device])?;
    if !has_ipv6() {
        return Ok(());
    }
    let ipv6 = format!("2001:db8:a::{}/64", address.octets()[3]);
    ip(&["-n", name, "addr", "add", &ipv6, "dev", device])
}
