//! Whether another interface, usually the uplink, has a link; and whether one is in a bridge.

use std::fs::File;
use std::io::{self, Read, Write};

use crate::tap::{Control, route_socket};

/// `struct nlmsghdr` and `struct ifinfomsg` (rtnetlink(7)), and where the fields that matter here are.
const HEADERS_BYTES: usize = 32;
const TYPE_AT: usize = 4;
const FLAGS_AT: usize = 6;
const INDEX_AT: usize = 20;
const LINK_FLAGS_AT: usize = 24;
/// An answer has some 1,500 bytes. The attributes that matter come first.
const ANSWER_BYTES_MAX: usize = 4096;
/// linux/if_link.h: an attribute, and `tx_dropped` in `struct rtnl_link_stats64`.
const IFLA_BR_STP_STATE: u16 = 5;
const UNSENT_AT: usize = 56;

/// Asks the kernel about interfaces of the network namespace in which it was made.
#[derive(Debug)]
pub struct LinkWatch(Control, File);

impl LinkWatch {
    /// Binds to the calling thread's network namespace.
    ///
    /// # Errors
    /// No socket could be opened.
    pub fn new() -> io::Result<Self> {
        Ok(LinkWatch(Control::new()?, route_socket()?))
    }

    /// The interface is administratively up and has a carrier, at this moment.
    ///
    /// The driver is asked first (ETHTOOL_GLINK): the flag IFF_RUNNING follows the carrier by up to a second, because
    /// the kernel groups link events. It is the answer only for drivers that do not tell.
    ///
    /// # Errors
    /// ENODEV if there is no such interface (it may come back).
    pub fn is_up(&self, name: &str) -> io::Result<bool> {
        let flags = self.0.flags(name)?;
        if flags & libc::IFF_UP as u16 == 0 {
            return Ok(false);
        }
        match self.0.ethtool_link(name) {
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(flags & libc::IFF_RUNNING as u16 != 0),
            result => result,
        }
    }

    /// Whether the interface is there and administratively up, with or without a carrier.
    pub fn is_enabled(&self, name: &str) -> bool {
        self.0.flags(name).is_ok_and(|flags| flags & libc::IFF_UP as u16 != 0)
    }

    /// The index of the bridge whose port the interface is, if that bridge is up.
    ///
    /// # Errors
    /// ENODEV if there is no such interface.
    pub fn bridge_of(&self, name: &str) -> io::Result<Option<u32>> {
        let Some(bridge) = self.describe(self.0.index(name)?)?.master else {
            return Ok(None);
        };
        Ok(self.describe(bridge)?.is_up.then_some(bridge))
    }

    /// Whether the bridge with this index runs the spanning tree protocol. It then blocks a port that gets a carrier, for half a minute.
    pub fn has_stp(&self, bridge: u32) -> bool {
        self.describe(bridge).is_ok_and(|bridge| bridge.has_stp)
    }

    /// How many frames the kernel has not sent on this interface. On a TAP, these are frames for its reader. `None`: it has no carrier.
    pub fn unsent_frames(&self, name: &str) -> Option<u64> {
        self.describe(self.0.index(name).ok()?).ok()?.unsent_frames
    }

    /// Whether the host has an IPv4 address on the interface.
    pub fn has_address(&self, name: &str) -> bool {
        self.0.has_address(name)
    }

    /// The name of the interface's driver, such as `bridge`.
    ///
    /// # Errors
    /// There is no such interface, or it does not tell.
    pub fn driver(&self, name: &str) -> io::Result<String> {
        self.0.driver(name).map(|(driver, _)| driver)
    }

    /// The interface's MTU.
    ///
    /// # Errors
    /// ENODEV if there is no such interface.
    pub fn mtu_bytes(&self, name: &str) -> io::Result<u32> {
        self.0.mtu_bytes(name)
    }

    fn describe(&self, index: u32) -> io::Result<Described> {
        let mut request = [0; HEADERS_BYTES];
        request[..4].copy_from_slice(&(HEADERS_BYTES as u32).to_ne_bytes());
        request[TYPE_AT..][..2].copy_from_slice(&libc::RTM_GETLINK.to_ne_bytes());
        request[FLAGS_AT..][..2].copy_from_slice(&(libc::NLM_F_REQUEST as u16).to_ne_bytes());
        request[INDEX_AT..][..4].copy_from_slice(&index.to_ne_bytes());
        (&self.1).write_all(&request)?;
        let mut answer = [0; ANSWER_BYTES_MAX];
        let length = (&self.1).read(&mut answer)?;
        Described::read(&answer[..length]).ok_or_else(|| io::Error::from_raw_os_error(libc::ENODEV))
    }
}

struct Described {
    is_up: bool,
    master: Option<u32>,
    has_stp: bool,
    unsent_frames: Option<u64>,
}

impl Described {
    /// `None`: the kernel answers with an error.
    fn read(answer: &[u8]) -> Option<Described> {
        let word = |bytes: &[u8]| bytes.first_chunk().copied().map(u32::from_ne_bytes);
        let (headers, attributes) = answer.split_at_checked(HEADERS_BYTES)?;
        (headers[TYPE_AT..][..2] == libc::RTM_NEWLINK.to_ne_bytes()).then_some(())?;
        let stp = [libc::IFLA_LINKINFO, libc::IFLA_INFO_DATA, IFLA_BR_STP_STATE];
        let flags = word(&headers[LINK_FLAGS_AT..])?;
        let unsent = attribute(attributes, libc::IFLA_STATS64).and_then(|all| all.get(UNSENT_AT..)?.first_chunk());
        Some(Described {
            is_up: flags & libc::IFF_UP as u32 != 0,
            unsent_frames: unsent
                .filter(|_| flags & libc::IFF_LOWER_UP as u32 != 0)
                .copied()
                .map(u64::from_ne_bytes),
            master: attribute(attributes, libc::IFLA_MASTER).and_then(word),
            has_stp: stp.into_iter().try_fold(attributes, attribute).and_then(word) > Some(0),
        })
    }
}

/// The value of the one of this `kind`. Each attribute has its length, its type, and a value that is padded to four bytes.
fn attribute(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let [a, b, c, d] = *attributes.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b])).max(4);
        if u16::from_ne_bytes([c, d]) & libc::NLA_TYPE_MASK as u16 == kind {
            return attributes.get(4..length);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}
