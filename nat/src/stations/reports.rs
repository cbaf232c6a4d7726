//! Reads and writes the reports with which a host joins a multicast group: IGMP (RFC 2236, RFC 3376) and MLD (RFC 2710, RFC 3810).

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use etherparse::{EtherType, IpNumber, IpSlice};
use serde::{Deserialize, Serialize};

use super::Mac;
use crate::packet::checksum;
use crate::packet::ethernet::{Frame, type_for};

/// A member that names more sources is taken to want all.
const SOURCES_MAX: usize = 16;

/// The types of messages.
const IGMP_1: u8 = 0x12;
const IGMP_2: u8 = 0x16;
const IGMP_LEAVE: u8 = 0x17;
const IGMP_3: u8 = 0x22;
const MLD_1: u8 = 131;
const MLD_DONE: u8 = 132;
const MLD_2: u8 = 143;

/// The types of records (RFC 3376 4.2.12).
const IS_INCLUDE: u8 = 1;
const IS_EXCLUDE: u8 = 2;
const TO_INCLUDE: u8 = 3;
const TO_EXCLUDE: u8 = 4;
const ALLOW: u8 = 5;
const BLOCK: u8 = 6;

/// One station's membership in one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Membership {
    /// The type of its last report, and the address that sent it.
    kind: u8,
    sender: IpAddr,
    /// None: all. Sources that it excludes are not kept: the guest drops their packets itself.
    sources: BTreeSet<IpAddr>,
}

/// What a message says of one group.
pub(super) struct Report {
    record: u8,
    said: Membership,
}

impl Report {
    /// What follows from it for the membership `before`.
    pub(super) fn follow(self, before: Option<Membership>) -> Option<Membership> {
        let Report { record, mut said } = self;
        match (record, before) {
            (IS_EXCLUDE | TO_EXCLUDE, _) => said.sources.clear(),
            (ALLOW | BLOCK, Some(before)) if before.sources.is_empty() => return Some(before),
            (ALLOW, Some(before)) => said.sources.extend(before.sources),
            (BLOCK, Some(before)) => {
                said.sources = &before.sources - &said.sources;
                said.sources.first()?;
            }
            (IS_INCLUDE | TO_INCLUDE | ALLOW, _) if said.sources.is_empty() => return None,
            (IS_INCLUDE | TO_INCLUDE | ALLOW, _) => {}
            (_, before) => return before,
        }
        if said.sources.len() > SOURCES_MAX {
            said.sources.clear();
        }
        Some(said)
    }
}

/// The reports in a frame, with their groups.
pub(super) fn parse(frame: &Frame<'_>) -> Vec<(IpAddr, Report)> {
    let is_ip = matches!(frame.ethertype, EtherType::IPV4 | EtherType::IPV6);
    let Some(ip) = IpSlice::from_slice(frame.payload).ok().filter(|_| is_ip) else {
        return Vec::new();
    };
    let (sender, message) = (ip.source_addr(), ip.payload().payload);
    let kind = message.first().copied().unwrap_or_default();
    let report = |record, sources| Report {
        record,
        said: Membership { kind, sender, sources },
    };
    let single = |record, at: usize| Some((address(sender, message.get(at..)?)?.0, report(record, BTreeSet::new())));
    let mut reports: Vec<(IpAddr, Report)> = Vec::new();
    match (sender.is_ipv6(), ip.payload().ip_number, kind) {
        _ if ip.payload().fragmented => {}
        (false, IpNumber::IGMP, IGMP_1 | IGMP_2) => reports.extend(single(IS_EXCLUDE, 4)),
        (false, IpNumber::IGMP, IGMP_LEAVE) => reports.extend(single(TO_INCLUDE, 4)),
        (true, IpNumber::IPV6_ICMP, MLD_1) => reports.extend(single(IS_EXCLUDE, 8)),
        (true, IpNumber::IPV6_ICMP, MLD_DONE) => reports.extend(single(TO_INCLUDE, 8)),
        (false, IpNumber::IGMP, IGMP_3) | (true, IpNumber::IPV6_ICMP, MLD_2) => {
            let mut rest = message.get(8..).unwrap_or_default();
            while let Some((group, kind, sources)) = record(sender, &mut rest) {
                reports.push((group, report(kind, sources)));
            }
        }
        _ => {}
    }
    reports.retain(|(group, _)| group.is_multicast());
    reports
}

/// Takes a record from `bytes`: its group, its type and its sources.
fn record(like: IpAddr, bytes: &mut &[u8]) -> Option<(IpAddr, u8, BTreeSet<IpAddr>)> {
    let ([kind, further_words, high, low], rest) = bytes.split_first_chunk()?;
    let ((group, mut rest), mut sources) = (address(like, rest)?, BTreeSet::new());
    for _ in 0..u16::from_be_bytes([*high, *low]) {
        let (source, after) = address(like, rest)?;
        sources.insert(source);
        rest = after;
    }
    *bytes = rest.get(4 * usize::from(*further_words)..)?;
    Some((group, *kind, sources))
}

/// The address at the start of `bytes`, of the same version as another; and the rest.
fn address(like: IpAddr, bytes: &[u8]) -> Option<(IpAddr, &[u8])> {
    match like {
        IpAddr::V4(_) => bytes.split_first_chunk::<4>().map(|(it, rest)| ((*it).into(), rest)),
        IpAddr::V6(_) => bytes.split_first_chunk::<16>().map(|(it, rest)| ((*it).into(), rest)),
    }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

/// RFC 1112 6.4, RFC 2464 7.
pub(super) fn mac_of(group: IpAddr) -> Mac {
    match group {
        IpAddr::V4(group) => {
            let [_, b, c, d] = group.octets();
            [0x01, 0x00, 0x5e, b & 0x7f, c, d]
        }
        IpAddr::V6(group) => {
            let [.., a, b, c, d] = group.octets();
            [0x33, 0x33, a, b, c, d]
        }
    }
}

impl Membership {
    pub(super) fn is_sound(&self, group: IpAddr) -> bool {
        let is_alike = |address: &IpAddr| address.is_ipv6() == group.is_ipv6();
        self.sources.len() <= SOURCES_MAX && self.sources.iter().chain([&self.sender]).all(is_alike)
    }

    /// The frame with which station `mac` says that it is in `group`.
    pub(super) fn report(&self, mac: Mac, group: IpAddr) -> Vec<u8> {
        let mode = if self.sources.is_empty() {
            IS_EXCLUDE
        } else {
            IS_INCLUDE
        };
        let (mut message, to): (Vec<u8>, IpAddr) = match self.kind {
            IGMP_3 | MLD_2 => {
                let header = vec![self.kind, 0, 0, 0, 0, 0, 0, 1, mode, 0, 0, self.sources.len() as u8];
                match group {
                    IpAddr::V4(_) => (header, Ipv4Addr::new(224, 0, 0, 22).into()),
                    IpAddr::V6(_) => (header, Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x16).into()),
                }
            }
            MLD_1 => (vec![MLD_1, 0, 0, 0, 0, 0, 0, 0], group),
            kind => (vec![kind, 0, 0, 0], group),
        };
        message.extend([&group].into_iter().chain(&self.sources).flat_map(|it| octets(*it)));
        let frame = Frame {
            destination: mac_of(to),
            source: mac,
            ethertype: type_for(to),
            payload: &packet(self.sender, to, message),
        };
        frame.emit()
    }
}

/// The packet for a `message` without its checksum. It has a time to live of 1, and the option "router alert".
fn packet(from: IpAddr, to: IpAddr, mut message: Vec<u8>) -> Vec<u8> {
    let addresses = [octets(from), octets(to)].concat();
    let length = |headers: usize| ((headers + message.len()) as u16).to_be_bytes();
    let (header, sum) = if to.is_ipv4() {
        let mut header = [
            &[0x46, 0xc0][..],
            &length(24),
            &[0, 0, 0x40, 0, 1, 2, 0, 0],
            &addresses,
            &[0x94, 4, 0, 0],
        ]
        .concat();
        let sum = checksum::of(&header);
        header[10..12].copy_from_slice(&sum.to_be_bytes());
        (header, checksum::of(&message))
    } else {
        let header = [
            &[0x60, 0, 0, 0][..],
            &length(8),
            &[0, 1],
            &addresses,
            &[58, 0, 5, 2, 0, 0, 1, 0],
        ]
        .concat();
        (header, checksum::with_pseudo_header(from, to, 58, &message))
    };
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    [header, message].concat()
}
