//! The names of flows that expired or made room, if the guest's next packet would not get the same name in the world by itself.
//! A client would answer a segment from another address with a reset.

use std::net::Ipv4Addr;

use super::worth::Worth;
use super::{Ends, Flow, Phase, Progress, Side};
use crate::ledger::{self, Recent};

/// Names kept of each kind: some 2 MiB in all.
const NAMES_MAX: usize = 4096;

/// The name in the world, and who began the flow.
type Former = (Ends, Side);

/// By their names at the guest. Connections, answered datagrams and the rest are kept apart, so that a flood of one kind leaves
/// the others.
#[derive(Debug, Clone)]
pub(crate) struct Forgotten([Recent<Ends, Former>; 3]);

pub(crate) type Saved = [ledger::Saved<Ends, Former>; 3];

impl Default for Forgotten {
    fn default() -> Self {
        Forgotten(std::array::from_fn(|_| Recent::new(NAMES_MAX)))
    }
}

impl Forgotten {
    /// `flow` leaves the table. The guest's own flows leave from the address `usual`.
    pub(super) fn note(&mut self, flow: &Flow, usual: Ipv4Addr) {
        let (world, guest) = (flow.world, flow.guest);
        let is_usual = (world.local.address.is_ipv6() || world.local.address == usual)
            && (world.local.port, world.peer.port) == (guest.local.port, guest.peer.port);
        let kind = match (flow.progress, Worth::of(flow)) {
            _ if is_usual => return,
            (Progress::Echo | Progress::Tcp(Phase::Closing | Phase::Refused { .. }), _) => return,
            (_, Worth::Established) => 0,
            (_, Worth::Stream | Worth::Finished) => 1,
            (_, Worth::UnknownSource | Worth::Waiting) => 2,
        };
        self.0[kind].insert(guest, (world, flow.started));
    }

    /// What was known of the flow that the guest calls `name`.
    pub(super) fn take(&mut self, name: &Ends) -> Option<Former> {
        self.0.iter_mut().find_map(|kind| kind.remove(name))
    }

    /// Keeps those whose names in the world and at the guest are `wanted`.
    pub(crate) fn retain(&mut self, wanted: impl Fn(&Ends, &Ends) -> bool) {
        let unwanted = self.names().filter(|(world, guest)| !wanted(world, guest));
        for guest in unwanted.map(|(_, guest)| *guest).collect::<Vec<_>>() {
            self.take(&guest);
        }
    }

    /// The names in the world and at the guest.
    pub(crate) fn names(&self) -> impl Iterator<Item = (&Ends, &Ends)> {
        let all = self.0.iter().flat_map(Recent::iter);
        all.map(|(guest, (world, _))| (world, guest))
    }

    pub(crate) fn save(&self) -> Saved {
        self.0.each_ref().map(Recent::save)
    }

    pub(crate) fn restore(saved: Saved) -> Option<Forgotten> {
        let mut forgotten = Forgotten::default();
        let mut kinds = forgotten.0.iter_mut().zip(saved);
        kinds.try_for_each(|(kind, saved)| kind.restore(saved))?;
        Some(forgotten)
    }

    pub(crate) fn settle(&mut self) {
        self.0.iter_mut().for_each(Recent::settle);
    }

    pub(crate) fn digests(&self) -> [[u8; 32]; 3] {
        self.0.each_ref().map(Recent::digest)
    }
}
