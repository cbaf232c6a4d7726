//! Frames that wait to be offered, fairly by flow: who sends little does not wait behind who sends a lot.
//!
//! This is the scheduler of fq_codel (RFC 8290 sections 4.1 and 4.2) without its dropping: the edge limits what comes in. A flow
//! that begins to send goes first until it has sent [`QUANTUM_BYTES`]; after that, flows take turns by bytes. The frames of one
//! flow stay in order.

use std::collections::{BTreeMap, VecDeque};

use super::coalesce;
use crate::log::Payload;

/// So many queues there are: a sender that takes another port for each packet is many flows, but no more than these, and the others
/// still get their turns.
pub(super) const QUEUES: u64 = 1024;
/// What a flow may send in its turn. Large segments have up to 64 KiB, so a flow may need several turns for one.
const QUANTUM_BYTES: i64 = 16 << 10;
/// Longer frames are those of a bulk transfer.
pub(crate) const SMALL_BYTES_MAX: usize = 2 << 10;

/// Where the frames of one flow wait.
#[derive(Debug)]
struct Flow {
    waiting: VecDeque<Payload>,
    /// What it may still send in this turn; negative after a large frame.
    credit: i64,
}

impl Flow {
    fn pop_if(&mut self, wanted: impl FnOnce(&Payload) -> bool) -> Option<Payload> {
        let frame = self.waiting.pop_front_if(|frame| wanted(frame))?;
        self.credit -= i64::try_from(frame.encoded_bytes_max()).expect("frames are short");
        Some(frame)
    }

    fn has_short_next(&self) -> bool {
        let next = self.waiting.front();
        next.is_some_and(|frame| frame.encoded_bytes_max() <= SMALL_BYTES_MAX)
    }
}

/// The queue.
///
/// Invariant: every flow is once in `new` or `old`, and nothing else is.
#[derive(Debug, Default)]
pub(super) struct Fair {
    flows: BTreeMap<u64, Flow>,
    /// Flows that began to send lately, whose turn it is first; and all others.
    new: VecDeque<u64>,
    old: VecDeque<u64>,
}

impl Fair {
    /// Adds a frame to its flow. `transparent`: it is an Ethernet frame, not an IP packet.
    pub(super) fn push(&mut self, frame: Payload, transparent: bool) {
        let key = flow_of(&frame, transparent);
        let flow = self.flows.entry(key).or_insert_with(|| {
            self.new.push_back(key);
            Flow {
                waiting: VecDeque::new(),
                credit: QUANTUM_BYTES,
            }
        });
        flow.waiting.push_back(frame);
    }

    /// [Joins](coalesce) the IP packet of `frame` to the last one of its flow. Returns by how many bytes that has grown.
    pub(super) fn join(&mut self, frame: &Payload) -> Option<usize> {
        let last = self.flows.get_mut(&flow_of(frame, false))?.waiting.back_mut()?;
        let (
            Payload::Frame {
                nic,
                proved: None,
                bytes,
            },
            Payload::Frame {
                nic: next_nic,
                proved: None,
                bytes: next,
            },
        ) = (last, frame)
        else {
            return None;
        };
        let before = bytes.len();
        (nic == next_nic && coalesce::join(bytes, next)).then(|| bytes.len() - before)
    }

    /// Takes the frame whose turn it is, if that is wanted. A long one that is not does not hold up the short ones of other flows.
    pub(super) fn pop_if(&mut self, mut wanted: impl FnMut(&Payload) -> bool) -> Option<Payload> {
        loop {
            let is_new = !self.new.is_empty();
            let list = if is_new { &mut self.new } else { &mut self.old };
            let key = *list.front()?;
            let flow = self.flows.get_mut(&key).expect("listed flows exist");
            let has_credit = flow.credit > 0;
            if has_credit && !flow.waiting.is_empty() {
                let frame = flow.pop_if(&mut wanted);
                if frame.is_some() || flow.has_short_next() {
                    return frame;
                }
                // Credit grows only with turns, so short frames cannot keep the long one out for ever.
                let mut flows = self.flows.values_mut();
                return flows
                    .find(|flow| flow.credit > 0 && flow.has_short_next())?
                    .pop_if(wanted);
            }
            list.pop_front();
            if has_credit && !is_new {
                self.flows.remove(&key); // it had its turn, and sends nothing more
                continue;
            }
            if !has_credit {
                flow.credit += QUANTUM_BYTES;
            }
            self.old.push_back(key);
        }
    }
}

/// The IP packet in `bytes`, which are an Ethernet frame if `transparent`; empty if there is none.
pub(crate) fn packet_in(bytes: &[u8], transparent: bool) -> &[u8] {
    match (transparent, bytes.get(12..14)) {
        (false, _) => bytes,
        (true, Some([0x08, 0x00] | [0x86, 0xdd])) => &bytes[14..],
        (true, Some([0x81, 0x00] | [0x88, 0xa8])) => bytes.get(18..).unwrap_or_default(), // of a VLAN
        (true, _) => &[],
    }
}

/// Names the flow of a packet, or of a frame (`transparent`): a hash of its addresses and ports. Flows with the same name share their
/// turns, and so do all frames without an IP packet.
#[must_use]
pub fn flow_of(payload: &Payload, transparent: bool) -> u64 {
    let Payload::Frame { nic, bytes, .. } = payload else {
        return 0;
    };
    let packet = packet_in(bytes, transparent);
    // Where addresses and ports are in a header without options or extensions.
    let names = match packet.first().map(|first| first >> 4) {
        Some(4) => packet.get(12..24),
        Some(6) => packet.get(8..44),
        _ => None,
    };
    let seed = u64::from(*nic) ^ 0xcbf2_9ce4_8422_2325; // FNV-1a
    let names = names.unwrap_or_default().iter();
    let hash = names.fold(seed, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    (hash ^ hash >> 32) % QUEUES
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A frame of `bytes` bytes from a client with this port.
    fn frame(port: u16, bytes: usize, number: u8) -> Payload {
        let mut packet = vec![number; bytes.max(25)];
        packet[..12].copy_from_slice(&[0x45, 0, 0, 0, 0, 0, 0, 0, 64, 6, 0, 0]);
        packet[12..20].copy_from_slice(&[192, 0, 2, 1, 192, 0, 2, 7]);
        packet[20..22].copy_from_slice(&port.to_be_bytes());
        packet[22..24].copy_from_slice(&[0, 80]);
        Payload::frame(packet)
    }

    /// Port and number of each frame, in the order in which they leave.
    fn order(fair: &mut Fair) -> Vec<(u16, u8)> {
        std::iter::from_fn(|| fair.pop_if(|_| true))
            .map(|payload| match payload {
                Payload::Frame { bytes, .. } => (u16::from_be_bytes([bytes[20], bytes[21]]), bytes[24]),
                other => panic!("{other:?}"),
            })
            .collect()
    }

    #[test]
    fn a_small_message_goes_before_what_a_bulk_transfer_left() {
        let mut fair = Fair::default();
        (0..10).for_each(|number| fair.push(frame(1, 60_000, number), false));
        assert!(fair.pop_if(|_| true).is_some());
        fair.push(frame(2, 100, 0), false);
        fair.push(frame(2, 100, 1), false);
        assert!(fair.pop_if(|_| false).is_none());
        let order = order(&mut fair);
        assert_eq!(order[..2], [(2, 0), (2, 1)]);
        assert_eq!(order[2..], (1..10).map(|number| (1, number)).collect::<Vec<_>>());
        assert!(fair.flows.is_empty() && fair.old.is_empty() && fair.new.is_empty());
    }

    #[test]
    fn short_frames_pass_a_long_one_that_finds_no_room_while_they_have_credit() {
        let is_short = |frame: &Payload| frame.encoded_bytes_max() <= SMALL_BYTES_MAX;
        let mut fair = Fair::default();
        fair.push(frame(1, 60_000, 0), false);
        fair.push(frame(1, 100, 1), false);
        for number in 0..17 {
            assert_eq!(fair.pop_if(is_short), None, "a flow stays in order");
            let short = frame(2, 1000, number);
            fair.push(short.clone(), false);
            assert_eq!(fair.pop_if(is_short), (number < 16).then_some(short));
        }
        assert_eq!(order(&mut fair), [(1, 0), (2, 16), (1, 1)]);
    }

    #[test]
    fn bulk_transfers_share_by_bytes() {
        let mut fair = Fair::default();
        for number in 0..60 {
            fair.push(frame(1, 60_000, number), false);
            (0..4).for_each(|part| fair.push(frame(2, 15_000, 4 * number + part), false));
        }
        let order = order(&mut fair);
        let half = &order[..order.len() / 2];
        let bytes = |port, each| each * half.iter().filter(|(of, _)| *of == port).count();
        let (large, small) = (bytes(1, 60_000), bytes(2, 15_000));
        assert!(large.abs_diff(small) <= 120_000, "{large} and {small} bytes");
    }

    /// A client that begins again and again gets no more than its share.
    #[test]
    fn beginning_anew_is_no_advantage() {
        let mut fair = Fair::default();
        (0..100).for_each(|number| fair.push(frame(1, 15_000, number), false));
        let mut taken = [0, 0];
        for number in 0..100 {
            fair.push(frame(2, 15_000, number), false);
            let Some(Payload::Frame { bytes, .. }) = fair.pop_if(|_| true) else {
                panic!("frames wait");
            };
            taken[usize::from(bytes[21]) - 1] += 1;
        }
        assert!(taken[0] >= 40, "{taken:?}");
    }

    /// Each packet from another port: an old connection still gets its turns.
    #[test]
    fn a_flood_of_flows_starves_nobody() {
        let mut fair = Fair::default();
        (0..100).for_each(|number| fair.push(frame(1, 15_000, number), false));
        let mut taken = 0;
        for port in 2..60_000 {
            fair.push(frame(port, 1_400, 0), false);
            fair.push(frame(port, 1_400, 1), false);
            let Some(Payload::Frame { bytes, .. }) = fair.pop_if(|_| true) else {
                panic!("frames wait");
            };
            taken += u32::from(bytes[20..22] == [0, 1]);
        }
        assert!(taken >= 4, "{taken} frames of it left");
        assert!(fair.flows.len() <= QUEUES as usize && fair.new.len() + fair.old.len() == fair.flows.len());
    }

    #[test]
    fn a_connection_is_one_flow_in_both_modes() {
        let Payload::Frame { bytes: packet, .. } = frame(1, 100, 0) else {
            panic!("a frame");
        };
        let in_frame = |station: u8, packet: &[u8]| {
            Payload::frame([&[station, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 8, 0][..], packet].concat())
        };
        let longer = [&packet[..], &[9; 500]].concat();
        for station in [0x02, 0x42, 0x66] {
            let flows = [&packet, &longer].map(|packet| flow_of(&in_frame(station, packet), true));
            assert_eq!(flows[0], flows[1]);
        }
        let of_vlan = |packet: &[u8]| {
            Payload::frame([&[2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 0x81, 0, 0, 7, 8, 0][..], packet].concat())
        };
        assert_eq!(flow_of(&of_vlan(&packet), true), flow_of(&in_frame(2, &packet), true));
        assert_ne!(flow_of(&frame(1, 100, 0), false), flow_of(&frame(2, 100, 0), false));
    }
}
