//! Whether anybody has changed the host's links, routes or firewall. Asking this is cheap, and looking at them is not.

use std::os::fd::{AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, socket};

const ROUTING: [u32; 9] = [
    libc::RTNLGRP_LINK,
    libc::RTNLGRP_IPV4_IFADDR,
    libc::RTNLGRP_IPV4_ROUTE,
    libc::RTNLGRP_IPV4_RULE,
    libc::RTNLGRP_IPV4_NETCONF,
    libc::RTNLGRP_IPV6_IFADDR,
    libc::RTNLGRP_IPV6_ROUTE,
    libc::RTNLGRP_IPV6_RULE,
    libc::RTNLGRP_IPV6_NETCONF,
];
const FIREWALL: [u32; 1] = [libc::NFNLGRP_NFTABLES.cast_unsigned()];
/// More than a socket holds.
const MESSAGES_MAX: usize = 4096;

/// The kernel's notifications, as far as it grants them (netlink(7)).
pub(super) struct Changes(Vec<OwnedFd>);

impl Changes {
    pub(super) fn new() -> Changes {
        let subscribe = |(protocol, groups): (SockProtocol, &[u32])| {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, protocol).ok()?;
            let groups = groups.iter().map(|group| 1 << (group - 1)).sum();
            bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups)).ok()?;
            Some(socket)
        };
        let all = [
            (SockProtocol::NetlinkRoute, &ROUTING[..]),
            (SockProtocol::NetlinkNetFilter, &FIREWALL[..]),
        ];
        Changes(all.into_iter().filter_map(subscribe).collect())
    }

    /// Whether there was one since the last call.
    pub(super) fn take(&self) -> bool {
        let count = |socket: &OwnedFd| {
            // ENOBUFS: there were more than the socket holds.
            let next = |_: &usize| recv(socket.as_raw_fd(), &mut [0], MsgFlags::empty()) != Err(Errno::EAGAIN);
            (0..MESSAGES_MAX).take_while(next).count()
        };
        self.0.iter().map(count).sum::<usize>() > 0
    }
}
