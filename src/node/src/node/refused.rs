//! Addresses that the guest may not begin to talk to: those of this host, of the other nodes, of the database, link-local ones,
//! and what the settings name.
//!
//! Whoever takes over the guest could otherwise attack the hosts from inside, through their own routing. Answers to somebody on
//! these hosts who talks to the guest do pass. Each node decides this for itself when it sends, because the addresses of hosts
//! differ and change; the guest's state does not depend on it.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ipnetwork::IpNetwork;
use nat::packet::{Datagram, Payload, Segment};
use nix::ifaddrs::getifaddrs;

use crate::lan::ip;

/// Where name servers listen.
const DNS_PORT: u16 = 53;
/// Hosts get and lose addresses; so often they are looked up again.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Addresses of hosts: what was looked up, and what other nodes say of theirs.
#[derive(Debug, Default)]
pub(crate) struct Known([Mutex<BTreeSet<IpAddr>>; 2]);

impl Known {
    /// The other nodes say that their hosts have these addresses.
    pub(crate) fn hear(&self, addresses: Vec<IpAddr>) {
        *self.part(1) = addresses.into_iter().collect();
    }

    fn contains(&self, address: &IpAddr) -> bool {
        self.part(0).contains(address) || self.part(1).contains(address)
    }

    fn part(&self, place: usize) -> MutexGuard<'_, BTreeSet<IpAddr>> {
        self.0[place].lock().expect("nobody panics with the lock")
    }
}

/// What the settings say of the hosts.
#[derive(Debug, Clone, Default)]
pub(super) struct Hosts {
    /// The other nodes.
    pub nodes: Vec<IpAddr>,
    /// Names or addresses of the database's hosts.
    pub database: Vec<String>,
}

/// The addresses of one network card.
#[derive(Debug)]
pub(crate) struct Refused {
    refuse: Vec<IpNetwork>,
    reach: Vec<IpNetwork>,
    name_servers: Vec<IpAddr>,
    hosts: Arc<Known>,
}

impl Refused {
    /// `refuse`: further networks; `reach`: exceptions from all. `hosts`: what [`watch`] finds.
    #[must_use]
    pub(crate) fn new(refuse: Vec<IpNetwork>, reach: Vec<IpNetwork>, hosts: Arc<Known>) -> Refused {
        Refused {
            refuse,
            reach,
            name_servers: Vec::new(),
            hosts,
        }
    }

    /// The same, but the guest may ask these name servers, wherever they run: it was told to.
    #[must_use]
    pub(crate) fn but_for(self, name_servers: Vec<IpAddr>) -> Refused {
        Refused { name_servers, ..self }
    }

    /// Whether the guest may not begin to talk to where this IP packet goes.
    #[must_use]
    pub(crate) fn refuses(&self, packet: &[u8]) -> bool {
        let Ok((datagram, _)) = Datagram::read(packet, nat::Revision::Second) else {
            return false; // nothing leaves that is none
        };
        let to = datagram.destination;
        let may_be_a_query = match datagram.payload {
            Payload::Udp { destination, .. } | Payload::Tcp(Segment { destination, .. }) => destination == DNS_PORT,
            Payload::Rest => true, // it is of no use without its first fragment
            _ => false,
        };
        if may_be_a_query && self.name_servers.contains(&to) {
            return false;
        }
        let is_in = |networks: &[IpNetwork]| networks.iter().any(|network| network.contains(to));
        !is_in(&self.reach) && (is_in(&self.refuse) || self.hosts.contains(&to) || is_link_local(to))
    }
}

/// No router forwards to such an address (RFC 3927, section 7), and a cloud hands out the host's credentials at one.
fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// Looks the hosts' addresses up, now and again and again, on a thread of its own: names are asked for, and the kernel lets who
/// asks for interfaces wait. The thread ends when nobody else has the result.
///
/// # Errors
/// The host cannot make a thread.
pub(super) fn watch(hosts: Hosts) -> io::Result<Arc<Known>> {
    let known = Arc::new(Known::default());
    known.part(0).extend(local().chain(hosts.nodes.iter().copied()));
    let told = Arc::downgrade(&known);
    std::thread::Builder::new().name("addresses".into()).spawn(move || {
        let mut database = BTreeSet::new();
        loop {
            let names = hosts
                .database
                .iter()
                .filter_map(|name| (name.as_str(), 0).to_socket_addrs().ok());
            let addresses: BTreeSet<IpAddr> = names.flatten().map(|address| address.ip()).collect();
            if !addresses.is_empty() {
                database = addresses; // otherwise the name service is away
            }
            let Some(known) = told.upgrade() else { return };
            let all = local()
                .chain(hosts.nodes.iter().copied())
                .chain(database.iter().copied());
            let all = all.collect();
            *known.part(0) = all;
            drop(known);
            std::thread::sleep(LOOK_EVERY);
        }
    })?;
    Ok(known)
}

/// Where this host takes packets: its addresses, and those to which all hosts of its networks listen (broadcast; for routers the
/// first address of an IPv6 network, RFC 4291 section 2.6.1).
fn local() -> impl Iterator<Item = IpAddr> {
    let interfaces = getifaddrs().into_iter().flatten();
    interfaces.flat_map(|interface| {
        let address = ip(interface.address);
        let shared = match (address, ip(interface.netmask)) {
            // On a link of two addresses, the other one is the neighbour's own.
            (Some(IpAddr::V4(address)), Some(IpAddr::V4(mask))) if !mask.to_bits() > 1 => {
                Some(IpAddr::V4(address | !mask))
            }
            (Some(IpAddr::V6(address)), Some(IpAddr::V6(mask))) if !mask.to_bits() > 1 => {
                Some(IpAddr::V6(address & mask))
            }
            _ => None,
        };
        address.into_iter().chain(shared)
    })
}

/// What other nodes have to know of this host's addresses; those of a link mean another host to them.
pub(super) fn told() -> impl Iterator<Item = IpAddr> {
    local().filter(|address| !address.is_loopback() && !is_link_local(*address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(to: [u8; 4]) -> Vec<u8> {
        packet_to(to, 2)
    }

    fn packet_to(to: [u8; 4], port: u16) -> Vec<u8> {
        let mut packet = Vec::new();
        let datagram = etherparse::PacketBuilder::ipv4([203, 0, 113, 1], to, 64).udp(1, port);
        datagram.write(&mut packet, &[]).unwrap();
        packet
    }

    #[test]
    fn link_local_addresses_are_refused_unless_the_settings_say_otherwise() {
        let refused = |reach| Refused::new(Vec::new(), reach, Arc::default());
        let (usual, excepted) = (refused(Vec::new()), refused(vec!["169.254.7.0/24".parse().unwrap()]));
        for (to, verdicts) in [
            ([169, 254, 0, 1], [true, true]),
            ([169, 254, 255, 254], [true, true]),
            ([169, 254, 7, 7], [true, false]),
            ([169, 253, 255, 255], [false, false]),
            ([169, 255, 0, 0], [false, false]),
        ] {
            assert_eq!(
                [&usual, &excepted].map(|it| it.refuses(&packet(to))),
                verdicts,
                "{to:?}"
            );
        }
        let [from, to] = ["2001:db8::1", "fe80::7"].map(|it| it.parse::<std::net::Ipv6Addr>().unwrap().octets());
        let mut packet = Vec::new();
        let datagram = etherparse::PacketBuilder::ipv6(from, to, 64).udp(1, 2);
        datagram.write(&mut packet, &[]).unwrap();
        assert!(usual.refuses(&packet));
    }

    #[test]
    fn hosts_are_refused_unless_the_settings_say_otherwise() {
        let hosts = Hosts {
            nodes: vec![[192, 0, 2, 2].into()],
            database: vec!["192.0.2.9".into()],
        };
        let known = watch(hosts).unwrap();
        known.hear(vec![[192, 0, 2, 77].into()]);
        let networks = |text: &str| vec![text.parse().unwrap()];
        let refused = Refused::new(
            networks("198.51.100.0/24"),
            networks("198.51.100.7/32"),
            Arc::clone(&known),
        );
        while !refused.refuses(&packet([192, 0, 2, 9])) {
            std::thread::sleep(Duration::from_millis(1)); // the thread looks it up
        }
        for to in [
            [192, 0, 2, 2],
            [192, 0, 2, 77],
            [127, 0, 0, 1],
            [127, 255, 255, 255],
            [198, 51, 100, 8],
        ] {
            assert!(refused.refuses(&packet(to)), "{to:?}");
        }
        for to in [[192, 0, 2, 3], [198, 51, 100, 7]] {
            assert!(!refused.refuses(&packet(to)), "{to:?}");
        }
        assert!(!refused.refuses(&[]));
        let refused = refused.but_for(vec![[192, 0, 2, 2].into()]);
        assert_eq!(
            [53, 22].map(|port| refused.refuses(&packet_to([192, 0, 2, 2], port))),
            [false, true]
        );
    }
}
