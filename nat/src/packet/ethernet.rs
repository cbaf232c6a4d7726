//! Ethernet II frames without preamble and check sequence (IEEE 802.3 clause 3).

use std::net::IpAddr;

use etherparse::{EtherType, Ethernet2Header, Ethernet2Slice};

use crate::DropReason;

/// Destination, source, type.
pub const HEADER_BYTES: usize = Ethernet2Header::LEN;
/// Every station.
pub const BROADCAST: [u8; 6] = [0xff; 6];

/// A frame, taken apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// To which station or group.
    pub destination: [u8; 6],
    /// From which station.
    pub source: [u8; 6],
    /// What the payload is (values below 0x0600 are IEEE 802.3 lengths, which nothing here understands).
    pub ethertype: EtherType,
    /// The rest, padding included.
    pub payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Reads a frame.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, DropReason> {
        let frame = Ethernet2Slice::from_slice_without_fcs(bytes).map_err(|_| DropReason::Malformed)?;
        Ok(Self {
            destination: frame.destination(),
            source: frame.source(),
            ethertype: frame.ether_type(),
            payload: frame.payload_slice(),
        })
    }

    /// Writes the frame.
    pub fn emit(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + self.payload.len());
        bytes.extend_from_slice(&self.destination);
        bytes.extend_from_slice(&self.source);
        bytes.extend_from_slice(&self.ethertype.0.to_be_bytes());
        bytes.extend_from_slice(self.payload);
        bytes
    }
}

/// The type of a frame that carries packets of this address's version.
pub(crate) fn type_for(address: IpAddr) -> EtherType {
    match address {
        IpAddr::V4(_) => EtherType::IPV4,
        IpAddr::V6(_) => EtherType::IPV6,
    }
}

/// A group of stations, not one.
pub fn is_group(address: [u8; 6]) -> bool {
    address[0] & 1 != 0
}
