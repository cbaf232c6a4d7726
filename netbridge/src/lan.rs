//! ARP and neighbour discovery on one of the host's own interfaces, for addresses that the host does not have: it forwards their
//! packets to a TAP. The answers name the interface's own MAC address, so switches, Wi-Fi and hypervisors see nothing unusual.
//!
//! Opening a [`Lan`] needs CAP_NET_RAW.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use etherparse::{EtherType, Ethernet2Slice};

use crate::counters::Reason;
use crate::discovery::{self, Owned, Prefix};
use crate::mac::Mac;
use crate::{arp, tap};

/// ARP and neighbour discovery fit into this.
const FRAME_BYTES_MAX: usize = 256;
/// Frames taken from a socket at once: a flood must not hold up an announcement.
const FRAMES_AT_ONCE: usize = 256;

/// A neighbour answers within this time.
const PROBE: Duration = Duration::from_millis(300);

/// What a host answers for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claim {
    /// Single addresses; at most one of IPv6.
    pub addresses: Vec<IpAddr>,
    /// All addresses of this network.
    pub prefix: Option<Prefix>,
}

/// What a frame of the segment means for a [`Claim`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Heard {
    /// Somebody asks: this is the answer.
    Question(Vec<u8>),
    /// The host with this MAC address says that it has one of the addresses.
    Rival(Mac),
}

impl Claim {
    /// What `frame` means to the interface with the address `mac`.
    pub fn hear(&self, frame: &[u8], mac: Mac) -> Option<Heard> {
        let frame = Ethernet2Slice::from_slice_without_fcs(frame).ok()?;
        let (from, packet) = (Mac(frame.source()), frame.payload_slice());
        let (mut ipv4, mut owned): (Vec<Ipv4Addr>, _) = (Vec::new(), Owned::on_lan(self.prefix));
        for address in &self.addresses {
            match *address {
                IpAddr::V4(address) => ipv4.push(address),
                IpAddr::V6(address) => owned.address = Some(address),
            }
        }
        let answer = match frame.ether_type() {
            _ if !from.is_station() => return None,
            EtherType::ARP => arp::hear(packet, from, mac, &ipv4).ok()?.answer,
            EtherType::IPV6 => discovery::hear(packet, from, mac, owned)?.ok()?.answer,
            _ => return None,
        };
        match answer {
            Ok(answer) => Some(Heard::Question(answer)),
            Err(Reason::AddressConflict) => Some(Heard::Rival(from)),
            Err(_) => None,
        }
    }
}

/// The packet sockets of one interface. They never wait.
#[derive(Debug)]
pub struct Lan {
    mac: Mac,
    sockets: Vec<File>,
}

impl Lan {
    /// Opens the interface with this index and MAC address, for ARP, and for neighbour discovery if it `has_ipv6`.
    ///
    /// # Errors
    /// EPERM without CAP_NET_RAW, ENODEV if the interface is gone.
    pub fn open(index: u32, mac: Mac, has_ipv6: bool) -> io::Result<Lan> {
        let mut sockets = vec![tap::arp_socket(index)?];
        sockets.extend(has_ipv6.then(|| tap::discovery_socket(index)).transpose()?);
        Ok(Lan { mac, sockets })
    }

    /// What to wait for.
    pub fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.sockets.iter().map(File::as_fd)
    }

    /// Reads what has arrived, and says what it means for `claim`.
    pub fn hear(&self, claim: &Claim) -> Vec<Heard> {
        let (mut buffer, mut heard) = ([0; FRAME_BYTES_MAX], Vec::new());
        for mut socket in &self.sockets {
            for _ in 0..FRAMES_AT_ONCE {
                // An interface that is down reports that once, and works again when it is up.
                let Ok(length) = socket.read(&mut buffer) else { break };
                heard.extend(claim.hear(&buffer[..length], self.mac));
            }
        }
        heard
    }

    /// Sends a frame. One that is lost is asked for again, or repeated.
    pub fn send(&self, frame: &[u8]) {
        let is_ipv6 = frame.get(12..14) == Some(&EtherType::IPV6.0.to_be_bytes());
        if let Some(mut socket) = self.sockets.get(usize::from(is_ipv6)) {
            let _ = socket.write(frame);
        }
    }

    /// Tells the segment that `address` is at this interface now.
    pub fn announce(&self, address: IpAddr) {
        self.send(&match address {
            IpAddr::V4(address) => arp::announcement(address, self.mac),
            IpAddr::V6(address) => discovery::announcement_of(address, self.mac),
        });
    }

    /// Asks who has `address`. Whoever answers is a [`Heard::Rival`].
    pub fn ask(&self, address: IpAddr) {
        self.send(&match address {
            IpAddr::V4(address) => arp::probe(address, self.mac),
            IpAddr::V6(address) => discovery::probe(address, self.mac),
        });
    }

    /// Asks who has `address`, and listens for a moment. Returns the other hosts that answer.
    pub fn probe(&self, address: IpAddr) -> BTreeSet<Mac> {
        const TIMES: u32 = 3;
        let claim = Claim {
            addresses: vec![address],
            prefix: None,
        };
        let (began, mut owners) = (Instant::now(), BTreeSet::new());
        for round in 1..=TIMES {
            self.ask(address);
            while began.elapsed() < PROBE * round / TIMES {
                std::thread::sleep(PROBE / 30);
                owners.extend(self.hear(&claim).into_iter().filter_map(|heard| match heard {
                    Heard::Rival(mac) => Some(mac),
                    Heard::Question(_) => None,
                }));
            }
        }
        owners
    }
}

/// When a node that has taken over says so: at once, again in case that was lost or a rival spoke later, and then now and then, so
/// that no switch forgets it.
#[derive(Debug, Clone, Copy)]
pub struct Announcements {
    due_ns: u64,
    pause_ns: u64,
}

const FIRST_PAUSE_NS: u64 = 25_000_000;
const PAUSE_NS_MAX: u64 = 30_000_000_000;

impl Announcements {
    /// The first one is due.
    pub fn begin() -> Announcements {
        Announcements {
            due_ns: 0,
            pause_ns: FIRST_PAUSE_NS,
        }
    }

    /// The first one is due shortly after `now_ns`: a node that has just been replaced learns of that meanwhile.
    pub fn after(now_ns: u64) -> Announcements {
        Announcements {
            due_ns: now_ns + FIRST_PAUSE_NS,
            ..Announcements::begin()
        }
    }

    /// When the next one is due.
    pub fn due_ns(&self) -> u64 {
        self.due_ns
    }

    /// Whether one is due at `now_ns`. It then counts as sent.
    pub fn take(&mut self, now_ns: u64) -> bool {
        let is_due = now_ns >= self.due_ns;
        if is_due {
            self.due_ns = now_ns + self.pause_ns;
            self.pause_ns = (2 * self.pause_ns).min(PAUSE_NS_MAX);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: Mac = Mac([2, 0, 0, 0, 0, 1]);
    const NEIGHBOUR: Mac = Mac([2, 0, 0, 0, 0, 2]);

    fn probe(address: &str) -> Vec<u8> {
        match address.parse().unwrap() {
            IpAddr::V4(address) => arp::probe(address, NEIGHBOUR),
            IpAddr::V6(address) => discovery::probe(address, NEIGHBOUR),
        }
    }

    #[test]
    fn a_probe_gets_an_answer_that_names_the_host() {
        let claim = Claim {
            addresses: ["192.0.2.50", "2001:db8::50"].map(|text| text.parse().unwrap()).into(),
            prefix: Some(Prefix::of("2001:db8:77::".parse().unwrap())),
        };
        for address in ["192.0.2.50", "2001:db8::50", "2001:db8:77::9"] {
            let Some(Heard::Question(answer)) = claim.hear(&probe(address), HOST) else {
                panic!("{address}")
            };
            assert_eq!(claim.hear(&answer, NEIGHBOUR), Some(Heard::Rival(HOST)));
        }
        // A router may well have the link-local address that the edge has on its TAP.
        for address in ["192.0.2.51", "2001:db8::51", "fe80::1"] {
            assert_eq!(claim.hear(&probe(address), HOST), None, "{address}");
        }
    }
}
