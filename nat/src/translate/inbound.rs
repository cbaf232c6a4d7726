//! From the world to the guest.

use super::{Nat, change, proxied, rewrite};
use crate::flow::{Endpoint, Ends, Flow, Side};
use crate::fragments::Passage;
use crate::packet::fragment::Fragment;
use crate::packet::{Datagram, Payload, Quoted, ethernet};
use crate::{Discard, NodeId, Translated};

impl Nat {
    pub(super) fn translate_inbound(&mut self, packet: &[u8], origin: NodeId) -> Result<Translated, Discard> {
        let (datagram, fragment) = Datagram::read(packet, self.revision())?;
        self.settings.check_arrival(&datagram)?;
        self.deliver(packet, (datagram, fragment), Some(origin))
    }

    /// Translates a packet that may come in. Without `origin`, the guest itself has sent it.
    pub(super) fn deliver(
        &mut self,
        packet: &[u8],
        (mut datagram, fragment): (Datagram, Option<Fragment>),
        origin: Option<NodeId>,
    ) -> Result<Translated, Discard> {
        let mut frame = self.frame_for_guest(&packet[..datagram.len], datagram.source);
        let copy = &mut frame[ethernet::HEADER_BYTES..];
        let (mut translated, mut waited) = (Translated::default(), Vec::new());
        match (&datagram.payload, datagram.tuple()) {
            (Payload::Error(quoted), _) => self.error_to_guest(copy, &datagram, quoted)?,
            (_, None) => {
                if self.follow_first(Side::World, copy, fragment)?.is_none() {
                    return Ok(translated);
                }
            }
            (_, Some(tuple)) => {
                let (now, revision) = (self.now, self.revision());
                let flow = self.flow_from_world(&Ends::toward_guest(&tuple), origin)?;
                let (id, name) = (flow.id, flow.guest.tuple_toward_guest());
                let passage = Passage::of(flow, &name, false, now);
                translated.moved = (origin.is_some() && flow.owner != origin).then_some(id);
                translated.acknowledged = match &datagram.payload {
                    Payload::Tcp(segment) if segment.ack => Some((id, segment.acknowledgment)),
                    _ => None,
                };
                proxied::acknowledge(flow, copy, &mut datagram);
                let progress = flow.after(Side::World, &datagram.payload, now, revision);
                self.table.touch(id, progress, origin, now);
                if self.holds(id, packet, &datagram) {
                    return Ok(translated);
                }
                rewrite::replace(copy, &datagram, &tuple, &name);
                self.clamp(copy, &datagram);
                waited = self.lead_others(Side::World, fragment, passage);
            }
        }
        rewrite::decrement_ttl(copy, &datagram);
        translated.guest.push(frame);
        let others = waited.iter().map(|other| self.frame_for_guest(other, datagram.source));
        translated.guest.extend(others);
        Ok(translated)
    }

    /// Gives a later `fragment` the addresses that the first one got. `None`: it waits for that one.
    pub(super) fn follow_first(
        &mut self,
        side: Side,
        packet: &mut [u8],
        fragment: Option<Fragment>,
    ) -> Result<Option<Passage>, Discard> {
        let fragment = fragment.expect("all but errors and later fragments have a tuple");
        let key = (side, fragment.of);
        match self.fragments.passage(&key).copied() {
            Some(passage) => {
                rewrite::replace_addresses(packet, (passage.source, passage.destination));
                self.fragments.count(side, &fragment);
                Ok(Some(passage))
            }
            None if self.fragments.keep(key, packet, self.now) => Ok(None),
            None => Err(Discard::FragmentAlone),
        }
    }

    /// If a packet is a first `fragment`, the others may follow it. Returns those that have waited for it, translated.
    pub(super) fn lead_others(&mut self, side: Side, fragment: Option<Fragment>, passage: Passage) -> Vec<Vec<u8>> {
        let Some(first @ Fragment { of, .. }) = fragment else {
            return Vec::new();
        };
        let (revision, waited) = (self.revision(), self.fragments.open((side, of), passage));
        self.fragments.count(side, &first);
        let translate = |mut packet: Vec<u8>| {
            // Saved state may hold anything.
            let (datagram, fragment) = Datagram::read(&packet, revision).ok()?;
            self.fragments.count(side, &fragment?);
            (datagram.source == of.source && datagram.ttl > 1).then_some(())?;
            rewrite::replace_addresses(&mut packet, (passage.source, passage.destination));
            rewrite::decrement_ttl(&mut packet, &datagram);
            Some(packet)
        };
        waited.into_iter().filter_map(translate).collect()
    }

    pub(super) fn flow_from_world(&mut self, name: &Ends, origin: Option<NodeId>) -> Result<&Flow, Discard> {
        let id = match self.table.by_world(name) {
            Some(flow) => flow.id,
            None => {
                let guest = Endpoint {
                    port: self.settings.guest_port(name)?,
                    address: self.chosen.guest_for(name.local.address, &self.settings),
                };
                let opened = self.table.open_from_world(*name, guest, origin, self.now)?;
                self.counters.displaced += u64::from(opened.displaced);
                opened.id
            }
        };
        change::unless_closed(&self.settings, self.table.get(id).expect("found or opened above"))
    }

    /// An error about a packet that the guest sent. It neither keeps a flow alive nor ends it (RFC 4787 REQ-12,
    /// RFC 5508 REQ-6), and it may come from any router.
    fn error_to_guest(&self, copy: &mut [u8], datagram: &Datagram, quoted: &Quoted) -> Result<(), Discard> {
        let flow = self.table.by_world(&Ends::toward_world(&quoted.tuple));
        let flow = flow.ok_or(Discard::NoFlow)?;
        let inner = flow.guest.tuple_toward_world();
        let mut outer = flow.guest.tuple_toward_guest();
        outer.source = datagram.source;
        proxied::quote(flow, copy, datagram, quoted);
        rewrite::replace_quoted(copy, datagram, &outer, quoted, &inner);
        Ok(())
    }
}
