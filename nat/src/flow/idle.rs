//! The flows in the order of their last packets: which one expires next, and which one makes room.

use std::collections::BTreeSet;

use super::sources::Sources;
use super::worth::{OLD_NS, Victims, Worth};
use super::{Class, Flow};
use crate::{AgreedTime, Revision};

/// Where there is no room, an address with more than this part of all flows as established connections gives one up.
const FAIR_PART: u32 = 16;

/// Where a flow stands in the order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place(Class, Worth, AgreedTime, u64);

impl Place {
    pub(super) fn of(flow: &Flow) -> Place {
        Place(Class::of(flow), Worth::of(flow), flow.last, flow.id)
    }
}

/// The time of a flow's last packet, and its id.
type Oldest = Option<(AgreedTime, u64)>;

/// Invariant: `counts` counts `places` by worth, and `established` holds exactly those of class `TcpEstablished`.
#[derive(Debug, Clone, Default)]
pub(super) struct Idle {
    places: BTreeSet<Place>,
    counts: [u32; Worth::ALL.len()],
    established: Sources,
}

impl Idle {
    /// `peer`: the flow's address in the world.
    pub(super) fn insert(&mut self, peer: std::net::IpAddr, place: Place) {
        let Place(class, worth, last, id) = place;
        self.places.insert(place);
        self.counts[worth as usize] += 1;
        if class == Class::TcpEstablished {
            self.established.insert(peer, last, id);
        }
    }

    pub(super) fn remove(&mut self, peer: std::net::IpAddr, place: Place) {
        let Place(class, worth, last, id) = place;
        self.places.remove(&place);
        self.counts[worth as usize] -= 1;
        if class == Class::TcpEstablished {
            self.established.remove(peer, last, id);
        }
    }

    /// Of the flows that have one of these classes and worths, the one that is idle for longest.
    pub(super) fn oldest(&self, classes: &[Class], worths: &[Worth]) -> Oldest {
        let first = |class, worth| {
            let all = Place(class, worth, AgreedTime(0), 0)..=Place(class, worth, AgreedTime(u64::MAX), u64::MAX);
            self.places.range(all).next().map(|&Place(_, _, last, id)| (last, id))
        };
        let of_class = |&class| worths.iter().filter_map(move |&worth| first(class, worth));
        classes.iter().flat_map(of_class).min()
    }

    /// The flow that makes room in a full table of `flows_max` flows.
    ///
    /// Of the established connections, whoever has very many gives way before the others do. Otherwise a client that opens them
    /// and falls silent would shut everybody out for two hours.
    pub(super) fn victim(&self, revision: Revision, flows_max: u32, now: AgreedTime) -> Option<u64> {
        let cheap = match revision {
            Revision::First => Class::DISPLACED
                .iter()
                .find_map(|group| self.oldest(group, &Worth::ALL)),
            Revision::Second => Worth::DISPLACED
                .iter()
                .find_map(|victims| self.first_of(*victims, flows_max, now)),
        };
        let fair = (flows_max / FAIR_PART).max(1) as usize;
        let victim = cheap
            .or_else(|| self.established.oldest_of_greediest(fair))
            .or_else(|| self.oldest(&[Class::TcpEstablished], &Worth::ALL));
        victim.map(|(_, id)| id)
    }

    fn first_of(&self, victims: Victims, flows_max: u32, now: AgreedTime) -> Oldest {
        let oldest = |worths| self.oldest(&Class::ALL, worths);
        match victims {
            Victims::Old(worths) => oldest(worths).filter(|(last, _)| now.0.saturating_sub(last.0) >= OLD_NS),
            Victims::Beyond(worth, part) if self.counts[worth as usize] > flows_max / part => oldest(&[worth]),
            Victims::Beyond(..) => None,
            Victims::Any(worths) => oldest(worths),
        }
    }
}
