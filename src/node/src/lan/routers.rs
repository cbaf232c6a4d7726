//! The probes of anycast. Only routers choose a host for the guest's address, so a host probes its own node, as BFD's echo does (RFC 5881).
//!
//! It sends a probe for its own address to each router, which returns it. A rule of `quorate lan` then gives it the guest's address, and
//! the router's as its source. From there it takes a client's path to the TAP, and the answer takes the path back to the router.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::BorrowedFd;

use netbridge::Mac;
use netbridge::probe::{Answer, Sockets, Tag};
use quorate_protocol::log::NodeId;
use quorate_protocol::reach::{Prober, Seen};
use quorate_protocol::replica::Mono;

use super::Interface;

/// A router for whose probes that rule is in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Router {
    /// Of which of the guest's NICs.
    pub nic: usize,
    /// Where it is.
    pub interface: Interface,
    /// The host's address there.
    pub own: Ipv4Addr,
    /// The router's.
    pub address: Ipv4Addr,
}

struct Leg {
    router: Router,
    sockets: Sockets,
    mac: Option<Mac>,
}

/// The prober of one NIC.
#[derive(Default)]
pub(super) struct Routers {
    legs: Vec<Leg>,
    prober: Prober,
    returned_at: Option<Mono>,
}

impl Routers {
    /// From now on it probes through these `routers`.
    pub(super) fn open(&mut self, routers: &[&Router], tag: Tag) -> io::Result<()> {
        self.legs.retain(|leg| routers.contains(&&leg.router));
        if self.legs.is_empty() {
            *self = Routers::default(); // the next ones may return no probes
        }
        for &router in routers {
            if self.legs.iter().all(|leg| leg.router != *router) {
                match Sockets::open_both_ways(router.interface.index, (router.own.into(), router.interface.mac), tag) {
                    Err(error) if error.raw_os_error() == Some(libc::ENODEV) => {} // it was removed just now
                    sockets => self.legs.push(Leg {
                        router: router.clone(),
                        sockets: sockets?,
                        mac: None,
                    }),
                }
            }
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.legs.is_empty()
    }

    pub(super) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.legs.iter().flat_map(|leg| leg.sockets.descriptors())
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.prober.deadline()
    }

    /// Reads the answers of node `me`, and sends what is due. `None`: the host has no router.
    pub(super) fn turn(&mut self, me: NodeId, now: Mono) -> Option<Seen> {
        let own_mac = self.legs.first()?.router.interface.mac;
        self.prober.aim(&[me], false);
        for leg in &mut self.legs {
            for answer in leg.sockets.answers() {
                match answer {
                    Answer::Node(node) => self.prober.answered(NodeId(node), now),
                    Answer::Neighbour(address, mac) if address == leg.router.address => leg.mac = Some(mac),
                    Answer::Neighbour(..) => {}
                    Answer::Returned => self.returned_at = Some(now),
                }
            }
        }
        let due = self.prober.take_due(now);
        for Leg { router, sockets, mac } in &self.legs {
            if due.asks_neighbours || mac.is_none() && !due.probes.is_empty() {
                sockets.ask(router.address.into());
            }
            if let Some(((_, stamp), mac)) = due.probes.first().zip(*mac) {
                sockets.probe(me.0, (router.own.into(), mac), (me.0, *stamp), 0);
            }
        }
        Some(self.prober.seen_through_router(own_mac.0, self.returned_at, now))
    }
}
