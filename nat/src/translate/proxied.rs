//! Connections that a node's edge accepted for the guest (see [`Proxied`]).

use super::Nat;
use crate::config::MTU_BYTES;
use crate::flow::{Ends, Flow, Phase, Progress, Proxied, Side, Syn};
use crate::packet::bytes::{set_word, word};
use crate::packet::checksum::Change;
use crate::packet::tcp::{ACKNOWLEDGMENT_AT, CHECKSUM_AT, Kind, Made, SEQUENCE_AT, mss_for, shift, window_of};
use crate::packet::{Datagram, Payload, Quoted, Segment, icmp};
use crate::{AgreedTime, Discard, DropReason, NodeId, Translated};

/// A question of two segments is kept, as TLS clients with post-quantum keys send one; what is longer is sent again.
const HELD_BYTES_MAX: usize = 4096;
/// While more connections wait, only what has no data is kept of each.
const HOLDING_MAX: usize = 1024;
const BARE_BYTES_MAX: usize = 128;
/// SYNs repeated at once: an entry must not take long.
const REPEATED_MAX: usize = 64;

impl Nat {
    /// Translates the packet with which a client completes its handshake with the edge of node `origin`, as it came. The client
    /// takes segments with `mss` bytes of payload. The guest gets a SYN now, and this packet after its answer.
    pub fn accept(&mut self, packet: &[u8], mss: u16, origin: NodeId, now: AgreedTime) -> Translated {
        self.pass(now);
        let translated = self.begin_proxied(packet, mss, origin);
        self.counted(translated)
    }

    fn begin_proxied(&mut self, packet: &[u8], mss: u16, origin: NodeId) -> Result<Translated, Discard> {
        let datagram = Datagram::parse(packet)?;
        self.settings.check_arrival(&datagram)?;
        let (Payload::Tcp(segment), Some(tuple)) = (&datagram.payload, datagram.tuple()) else {
            return Err(DropReason::Protocol.into());
        };
        let name = Ends::toward_guest(&tuple);
        let goes_on = |flow: &Flow| match &flow.proxied {
            Some(Proxied::Waiting { expected, .. }) => *expected == segment.acknowledgment,
            _ => !flow.is_half_open() && !matches!(flow.progress, Progress::Tcp(Phase::Refused { .. })),
        };
        if self.table.by_world(&name).is_some_and(goes_on) {
            return self.translate_inbound(packet, origin); // a later packet of a connection that was accepted
        }
        let id = self.flow_from_world(&name, Some(origin))?.id;
        let mss = match self.settings.options().mtu_bytes {
            mtu_bytes if usize::from(mtu_bytes) < MTU_BYTES => mss.min(mss_for(datagram.source, mtu_bytes)),
            _ => mss,
        };
        self.table
            .touch(id, Progress::Tcp(Phase::Opening), Some(origin), self.now);
        let syn = Syn {
            sequence: segment.sequence.wrapping_sub(1),
            window: window_of(packet, &datagram),
            mss,
            at: self.now,
            times: 1,
        };
        let waiting = Proxied::Waiting {
            syn,
            expected: segment.acknowledgment,
            held: Vec::new(),
        };
        self.table.set_proxied(id, Some(waiting));
        self.holds(id, packet, &datagram);
        let flow = self.table.get(id).expect("found or opened above");
        Ok(Translated {
            guest: vec![self.made(&flow.guest, syn.sequence, syn.window, Kind::Syn { mss })],
            moved: Some(id),
            ..Translated::default()
        })
    }

    /// SYNs that the guest has not answered in time: it may have had no room for them.
    pub(super) fn repeat_syns(&mut self) -> Vec<Vec<u8>> {
        let mut frames = Vec::new();
        while frames.len() < REPEATED_MAX
            && let Some(id) = self.table.unanswered(self.now)
        {
            let flow = self.table.get(id).expect("invariant 6: it is there");
            let Some(Proxied::Waiting { syn, expected, held }) = flow.proxied.clone() else {
                unreachable!("invariant 6: only these have a time");
            };
            let mss = syn.mss;
            frames.push(self.made(&flow.guest, syn.sequence, syn.window, Kind::Syn { mss }));
            let syn = Syn {
                at: self.now,
                times: syn.times + 1,
                ..syn
            };
            self.table
                .set_proxied(id, Some(Proxied::Waiting { syn, expected, held }));
        }
        frames
    }

    /// A segment of our own, as if the client had sent it.
    fn made(&self, flow: &Ends, sequence: u32, window: u16, kind: Kind) -> Vec<u8> {
        let segment = Made {
            source: (flow.peer.address, flow.peer.port),
            destination: (flow.local.address, flow.local.port),
            sequence,
            acknowledgment: None,
            window,
            kind,
        };
        self.frame_for_guest(&segment.emit(), flow.peer.address)
    }

    /// Whether a packet of the client cannot reach the guest before the guest has answered. One is kept: with data, or the
    /// client's end, rather than a mere acknowledgment. The client repeats the others.
    pub(super) fn holds(&mut self, id: u64, packet: &[u8], datagram: &Datagram) -> bool {
        let flow = self.table.get(id).expect("the caller has just found this flow");
        let Some(Proxied::Waiting { syn, expected, held }) = &flow.proxied else {
            return false;
        };
        let bytes_max = match self.table.waiting() {
            ..=HOLDING_MAX => HELD_BYTES_MAX,
            _ => BARE_BYTES_MAX,
        };
        let is_over = matches!(datagram.payload, Payload::Tcp(Segment { rst: true, .. }));
        let is_better = held.is_empty() || is_over || datagram.len > held.len();
        if datagram.len <= bytes_max && is_better {
            let waiting = Proxied::Waiting {
                syn: *syn,
                expected: *expected,
                held: packet[..datagram.len].to_vec(),
            };
            self.table.set_proxied(id, Some(waiting));
        }
        true
    }

    /// What the guest says to a client that has an answer already. Its answer to our SYN gets what the client has sent since;
    /// what belongs to another connection of the same name is refused, as the client itself would do (RFC 9293 section
    /// 3.10.7.3). `None`: this is for the client.
    pub(super) fn answer_proxied(&mut self, datagram: &Datagram) -> Option<Result<Translated, Discard>> {
        let Payload::Tcp(segment) = &datagram.payload else {
            return None;
        };
        let flow = self.table.by_guest(&Ends::toward_world(&datagram.tuple()?))?;
        let Some(Proxied::Waiting { syn, expected, held }) = &flow.proxied else {
            return None;
        };
        let id = flow.id;
        if segment.rst {
            return None;
        }
        if !segment.ack || segment.acknowledgment != syn.sequence.wrapping_add(1) {
            let refusal = self.made(&flow.guest, segment.acknowledgment, 0, Kind::Reset);
            return Some(Ok(Translated {
                guest: vec![refusal],
                ..Translated::default()
            }));
        }
        if !segment.syn {
            return Some(Ok(Translated::default())); // the guest repeats its answer first
        }
        let (held, owner) = (held.clone(), flow.owner);
        let by = expected.wrapping_sub(segment.sequence.wrapping_add(1));
        let progress = flow.after(Side::Guest, &datagram.payload, self.now, self.revision());
        self.table.touch(id, progress, None, self.now);
        self.table.set_proxied(id, Some(Proxied::Shifted(by)));
        if held.is_empty() {
            return Some(Ok(Translated::default()));
        }
        Some(self.translate_inbound(&held, owner.unwrap_or(NodeId(0))))
    }

    /// The guest refused a client that had an answer already: the next connection of this name is another one.
    pub(super) fn forget_refused(&mut self, id: u64, datagram: &Datagram) {
        let is_refusal = matches!(datagram.payload, Payload::Tcp(Segment { rst: true, .. }));
        let flow = self.table.get(id).expect("the caller has just found this flow");
        if is_refusal && matches!(flow.proxied, Some(Proxied::Waiting { .. })) {
            self.table.set_proxied(id, None);
        }
    }
}

/// The client acknowledges the guest's data by shifted numbers; the guest, and `datagram`, get the guest's own.
pub(super) fn acknowledge(flow: &Flow, packet: &mut [u8], datagram: &mut Datagram) {
    let by = flow.proxied.as_ref().map_or(0, Proxied::shift).wrapping_neg();
    let at = datagram.header_len;
    let is_large = datagram.is_large_segment();
    if let (1.., Payload::Tcp(segment)) = (by, &mut datagram.payload)
        && segment.ack
    {
        segment.acknowledgment = segment.acknowledgment.wrapping_add(by);
        renumber(&mut packet[at..], ACKNOWLEDGMENT_AT, by, is_large);
    }
}

/// The guest numbers its data; the client gets the shifted numbers.
pub(super) fn number(flow: &Flow, packet: &mut [u8], datagram: &Datagram) {
    let by = match &flow.proxied {
        // The guest refuses the connection: the client must believe that it is the next thing the guest says.
        Some(Proxied::Waiting { expected, .. }) => match &datagram.payload {
            Payload::Tcp(segment) => expected.wrapping_sub(segment.sequence),
            _ => 0,
        },
        proxied => proxied.as_ref().map_or(0, Proxied::shift),
    };
    if by != 0 {
        renumber(
            &mut packet[datagram.header_len..],
            SEQUENCE_AT,
            by,
            datagram.is_large_segment(),
        );
    }
}

/// An ICMP error quotes the shifted number of a segment that the guest sent.
pub(super) fn quote(flow: &Flow, packet: &mut [u8], datagram: &Datagram, quoted: &Quoted) {
    let by = flow.proxied.as_ref().map_or(0, Proxied::shift).wrapping_neg();
    if by != 0 {
        let change = shift(&mut packet[quoted.transport_at..], SEQUENCE_AT, by);
        repair(&mut packet[datagram.header_len..], icmp::CHECKSUM_AT, change);
    }
}

/// A large segment has no checksum: another number is in its place.
fn renumber(message: &mut [u8], at: usize, by: u32, is_large: bool) {
    let change = shift(message, at, by);
    if !is_large {
        repair(message, CHECKSUM_AT, change);
    }
}

fn repair(message: &mut [u8], at: usize, change: Change) {
    let checksum = change.repair(word(message, at));
    set_word(message, at, checksum);
}
