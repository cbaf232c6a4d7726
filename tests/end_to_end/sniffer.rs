//! The frames on the client's cable to the switch, in both directions.

use std::io::Read;
use std::net::IpAddr;
use std::os::fd::AsRawFd;

use nix::ifaddrs::getifaddrs;
use quorate_demo::topology::inside;
use quorate_demo::topology::switch::CLIENT_NIC;
use socket2::{Domain, Protocol, Socket, Type};

/// A MAC address.
pub type Mac = [u8; 6];

/// A packet socket on the client's NIC.
pub struct Sniffer(Socket);

/// Address resolution for one IP address: ARP (RFC 826), or neighbour discovery (RFC 4861).
#[derive(Debug, Default)]
pub struct Resolution {
    /// How often somebody asked from an address. The speaker's probes for duplicates have none, and want no answer.
    pub requests: usize,
    /// The source of each unicast answer.
    pub answers: Vec<Mac>,
    /// The source of each announcement to everybody.
    pub announcements: Vec<Mac>,
}

impl Sniffer {
    /// Records from now on.
    pub fn start() -> Sniffer {
        let all = Protocol::from(i32::from((libc::ETH_P_ALL as u16).to_be()));
        let socket = inside("client", || Socket::new(Domain::PACKET, Type::RAW, Some(all))).unwrap();
        nix::sys::socket::bind(socket.as_raw_fd(), &link("client", CLIENT_NIC)).unwrap();
        nix::sys::socket::setsockopt(&socket, nix::sys::socket::sockopt::RcvBufForce, &(64 << 20)).unwrap();
        socket.set_nonblocking(true).unwrap();
        Sniffer(socket)
    }

    /// The frames since the last call.
    pub fn frames(&self) -> Vec<Vec<u8>> {
        let mut buffer = vec![0; 1 << 16];
        let next = || (&self.0).read(&mut buffer).ok().map(|length| buffer[..length].to_vec());
        std::iter::from_fn(next).collect()
    }

    /// What the frames since the last call say about `address`.
    pub fn resolution(&self, address: IpAddr) -> Resolution {
        let mut seen = Resolution::default();
        for frame in self.frames() {
            let has = |at: usize, bytes: &[u8]| frame.get(at..).is_some_and(|rest| rest.starts_with(bytes));
            let (asks, claims) = match address {
                IpAddr::V4(address) if has(12, &[0x08, 0x06]) => {
                    let claims = has(28, &address.octets());
                    let asks = has(20, &[0, 1]) && has(38, &address.octets()) && !has(28, &[0; 4]);
                    (asks && !claims, claims)
                }
                IpAddr::V6(address) if has(12, &[0x86, 0xdd]) && has(20, &[58]) && has(62, &address.octets()) => {
                    (has(54, &[135]) && !has(22, &[0; 16]), has(54, &[136]))
                }
                _ => continue,
            };
            let (is_multicast, source) = (frame[0] & 1 == 1, frame[6..12].try_into().unwrap());
            match (claims, is_multicast) {
                (true, true) => seen.announcements.push(source),
                (true, false) => seen.answers.push(source),
                (false, _) => seen.requests += usize::from(asks),
            }
        }
        seen
    }
}

/// The MAC address of `nic` on `host`.
pub fn mac(host: &str, nic: &str) -> Mac {
    link(host, nic).addr().unwrap()
}

fn link(host: &str, nic: &str) -> nix::sys::socket::LinkAddr {
    inside(host, || {
        let mut of_nic = getifaddrs().unwrap().filter(|entry| entry.interface_name == nic);
        of_nic.find_map(|entry| entry.address?.as_link_addr().copied()).unwrap()
    })
}
