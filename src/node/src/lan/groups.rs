//! The host joins the solicited-node group of each floating IPv6 address: a switch that snoops MLD sends neighbour solicitations only to
//! members. All hosts stay members, so a new speaker waits for no switch.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use socket2::{Domain, Socket, Type};

/// The memberships last as long as this.
#[derive(Default)]
pub(super) struct Groups {
    socket: Option<Socket>,
    /// With the index of their interface.
    joined: BTreeSet<(Ipv6Addr, u32)>,
}

impl Groups {
    /// Is a member for these addresses, each on the interface with that index, and for no others. What fails is tried at the next call.
    pub(super) fn join(&mut self, addresses: impl Iterator<Item = (Ipv6Addr, u32)>) {
        // RFC 4291 2.7.1
        let group = |address: Ipv6Addr| Ipv6Addr::from(0xff02 << 112 | 0x1ff << 24 | address.to_bits() & 0xff_ffff);
        let wanted: BTreeSet<(Ipv6Addr, u32)> = addresses.map(|(address, index)| (group(address), index)).collect();
        if self.socket.is_none() && !wanted.is_empty() {
            self.socket = Socket::new(Domain::IPV6, Type::DGRAM, None).ok();
        }
        let Some(socket) = &self.socket else { return };
        for (group, index) in self.joined.extract_if(.., |joined| !wanted.contains(joined)) {
            let _ = socket.leave_multicast_v6(&group, index); // the interface is gone
        }
        for (group, index) in wanted {
            if !self.joined.contains(&(group, index)) && socket.join_multicast_v6(&group, index).is_ok() {
                self.joined.insert((group, index));
            }
        }
    }
}
