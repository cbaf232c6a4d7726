//! Sets of names that the flows keep up to date, and that views share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::ends::{Endpoint, Ends};

/// Names in the world, each with something that is known of it.
///
/// They are kept in parts, which views share until they change. So a view copies the list of parts, and a change copies one of
/// them: with the square root of all names in each, both are short.
#[derive(Debug, Clone)]
pub struct Names<T> {
    parts: Vec<Arc<BTreeMap<Ends, T>>>,
    /// Clients must not be able to choose a name's part: the largest part is what a change costs.
    seed: u64,
    generation: u64,
}

impl<T: Clone + PartialEq> Names<T> {
    /// None yet, at most `most`.
    pub fn new(most: u32, seed: u64) -> Self {
        Self {
            parts: vec![Arc::default(); most.isqrt().max(1) as usize],
            seed,
            generation: 0,
        }
    }

    /// Adds a name, or changes what is known of it.
    pub fn insert(&mut self, name: Ends, known: T) {
        let part = self.part(&name);
        Arc::make_mut(&mut self.parts[part]).insert(name, known);
        self.generation += 1;
    }

    /// Removes a name.
    pub fn remove(&mut self, name: &Ends) {
        let part = self.part(name);
        Arc::make_mut(&mut self.parts[part]).remove(name);
        self.generation += 1;
    }

    /// Removes all names.
    pub fn clear(&mut self) {
        self.parts.fill(Arc::default());
        self.generation += 1;
    }

    /// What is known of a name.
    pub fn get(&self, name: &Ends) -> Option<&T> {
        self.parts[self.part(name)].get(name)
    }

    /// Changes with every change of the set.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// From now on its generation is one that `before` never had.
    pub fn follow(&mut self, before: &Self) {
        self.generation += before.generation + 1;
    }

    pub(crate) fn part_count(&self) -> usize {
        self.parts.len()
    }

    /// Whether this part may differ from that of `before`.
    pub(crate) fn has_changed(&self, before: &Self, part: usize) -> bool {
        before
            .parts
            .get(part)
            .is_none_or(|old| !Arc::ptr_eq(old, &self.parts[part]))
    }

    /// FNV-1a, from a start that strangers do not know.
    pub(crate) fn part(&self, name: &Ends) -> usize {
        const PRIME: u64 = 0x0100_0000_01b3;
        let mix = |hash: u64, bytes: &[u8]| {
            let each = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
            bytes.iter().fold(hash, each)
        };
        let end = |hash, end: &Endpoint| {
            let hash = match end.address {
                IpAddr::V4(address) => mix(hash, &address.octets()),
                IpAddr::V6(address) => mix(hash, &address.octets()),
            };
            mix(hash, &end.port.to_be_bytes())
        };
        let hash = end(end(self.seed, &name.peer), &name.local);
        usize::try_from(hash >> 32).expect("32 bits") % self.parts.len()
    }
}

/// What a client must say that the guest has answered, and that has not completed its handshake: its acknowledgment is this
/// number, or a little more. `None`: the connection is complete.
pub type Answer = Option<u32>;
