//! Joins GSO packets of one TCP connection that wait for the same entry, as a NIC's large receive offload does.
//!
//! A sender with a low rate makes GSO packets of two segments. A guest's own GRO does not join those, and takes about as long for
//! each as for one of 64 KiB. They have no TCP checksum: its field has the size of their segments (`netbridge::tso`).

use etherparse::{IpNumber, IpSlice, TcpSlice};

/// A longer TCP packet is a GSO packet.
const MTU_BYTES: usize = 1500;
/// An Ethernet header still fits into 64 KiB.
const JOINED_BYTES_MAX: usize = 65_000;
const PSH: u8 = 0x08;
const ACK: u8 = 0x10;
const FLAGS_AT: usize = 13;
/// Two NOPs and a timestamp option (RFC 7323 appendix A).
const TIMESTAMPS: [u8; 4] = [1, 1, 8, 10];

/// A GSO packet that brings nothing but data.
struct Data<'a> {
    ip: IpSlice<'a>,
    /// The IP header without length, identification and checksum.
    fixed: [&'a [u8]; 3],
    tcp: TcpSlice<'a>,
}

impl Data<'_> {
    fn of(packet: &[u8]) -> Option<Data<'_>> {
        let ip = IpSlice::from_slice(packet.get(MTU_BYTES).map(|_| packet)?).ok()?;
        let (carried, tcp) = (ip.payload(), TcpSlice::from_slice(ip.payload().payload).ok()?);
        let (header_bytes, fixed) = match ip {
            IpSlice::Ipv4(_) => (20, [&packet[..2], &packet[6..10], &packet[12..20]]),
            IpSlice::Ipv6(_) => (40, [&packet[..4], &packet[6..8], &packet[8..40]]),
        };
        let is_plain = carried.ip_number == IpNumber::TCP
            && !carried.fragmented
            && header_bytes + carried.payload.len() == packet.len()
            && tcp.slice()[FLAGS_AT] & !PSH == ACK
            && (tcp.options().is_empty() || tcp.options().len() == 12 && tcp.options().starts_with(&TIMESTAMPS));
        is_plain.then_some(Data { ip, fixed, tcp })
    }

    fn is_continued_by(&self, next: &Data) -> bool {
        let fixed = |tcp: &TcpSlice| {
            let ports = (tcp.source_port(), tcp.destination_port());
            (ports, tcp.acknowledgment_number(), tcp.slice()[12], tcp.checksum())
        };
        let distance = next.tcp.sequence_number().wrapping_sub(self.tcp.sequence_number());
        self.fixed == next.fixed
            && fixed(&self.tcp) == fixed(&next.tcp)
            && distance as usize == self.tcp.payload().len()
    }
}

/// Appends the data of the IP packet `next` to `packet`, if it continues that. The result has the later window and timestamps.
pub(super) fn join(packet: &mut Vec<u8>, next: &[u8]) -> bool {
    let Some((first, second)) = Data::of(packet).zip(Data::of(next)) else {
        return false;
    };
    let data = second.tcp.payload();
    if !first.is_continued_by(&second) || packet.len() + data.len() > JOINED_BYTES_MAX {
        return false;
    }
    let bytes = u16::try_from(packet.len() + data.len()).expect("it is bounded");
    if let IpSlice::Ipv4(ip) = &first.ip {
        let mut header = ip.header().to_header();
        header.total_len = bytes;
        header.header_checksum = header.calc_header_checksum();
        packet[..20].copy_from_slice(&header.to_bytes());
    } else {
        packet[4..6].copy_from_slice(&(bytes - 40).to_be_bytes());
    }
    let (flags_at, data_at) = (
        next.len() - second.tcp.slice().len() + FLAGS_AT,
        next.len() - data.len(),
    );
    packet[flags_at] |= next[flags_at];
    packet[flags_at + 1..data_at].copy_from_slice(&next[flags_at + 1..data_at]);
    packet.extend_from_slice(data);
    true
}

#[cfg(test)]
pub(super) mod tests {
    use etherparse::{PacketBuilder, TcpOptionElement};
    use proptest::prelude::*;

    use super::*;

    /// These bytes of a stream whose sequence numbers wrap at byte 1000.
    pub(crate) fn packet(is_ipv6: bool, bytes: std::ops::Range<u32>) -> Vec<u8> {
        let ip = match is_ipv6 {
            false => PacketBuilder::ipv4([1; 4], [2; 4], 9),
            true => PacketBuilder::ipv6([1; 16], [2; 16], 9),
        };
        let options = [
            TcpOptionElement::Noop,
            TcpOptionElement::Noop,
            TcpOptionElement::Timestamp(bytes.end, 7),
        ];
        let tcp = ip
            .tcp(1, 2, bytes.start.wrapping_sub(1000), bytes.end as u16)
            .ack(5)
            .psh();
        let (mut packet, data) = (Vec::new(), Vec::from_iter(bytes.map(|at| (at % 251) as u8)));
        tcp.options(&options).unwrap().write(&mut packet, &data).unwrap();
        let checksum_at = packet.len() - data.len() - 16;
        packet[checksum_at..][..2].copy_from_slice(&1400_u16.to_be_bytes());
        packet
    }

    #[test]
    fn only_the_next_bytes_are_joined_and_only_those_without_a_checksum() {
        let cases = [
            (0..2800, 2800..5000, true),
            (0..2800, 2801..5000, false),
            (0..2800, 0..2800, false),
            (0..1400, 1400..5000, false),
            (0..2800, 2800..4200, false),
            (0..62_000, 62_000..65_000, false),
        ];
        for is_ipv6 in [false, true] {
            for (first, next, joins) in cases.clone() {
                let expected = packet(is_ipv6, 0..if joins { next.end } else { first.end });
                let mut joined = packet(is_ipv6, first);
                assert_eq!(join(&mut joined, &packet(is_ipv6, next)), joins);
                assert!(joined == expected);
            }
        }
    }

    #[test]
    fn headers_may_differ_only_in_what_a_receiver_does_not_miss() {
        // Identification and checksum; PSH, window, the unused urgent pointer and the timestamps.
        for (is_ipv6, tcp_at, of_ip) in [(false, 20, &[4, 5, 10, 11][..]), (true, 40, &[])] {
            for (at, bit) in (0..8 * (tcp_at + 32)).map(|it: usize| (it / 8, 1 << (it % 8))) {
                let mut next = packet(is_ipv6, 2800..5000);
                next[at] ^= bit;
                let of_tcp = matches!(
                    (at.saturating_sub(tcp_at), bit),
                    (13, PSH) | (14 | 15 | 18 | 19 | 24.., _)
                );
                assert_eq!(
                    join(&mut packet(is_ipv6, 0..2800), &next),
                    of_tcp || of_ip.contains(&at),
                    "{at} {bit}"
                );
            }
        }
    }

    proptest! {
        #[test]
        fn odd_headers_lose_no_data(is_ipv6: bool, changes in prop::collection::vec((0..52_usize, any::<u8>()), 1..4)) {
            let [mut first, mut next] = [0..2800, 2800..5600].map(|bytes| packet(is_ipv6, bytes));
            changes.into_iter().for_each(|(at, byte)| (first[at], next[at]) = (byte, byte));
            let before = first.clone();
            let is_whole = match join(&mut first, &next) {
                true => first[72..] == packet(is_ipv6, 0..5600)[72..],
                false => first == before,
            };
            prop_assert!(is_whole);
        }
    }
}
