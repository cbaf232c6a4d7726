//! Sets of names that the flows keep up to date, and that views share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ends::{Endpoint, Ends};

/// More parts than any number of flows has.
const PARTS_MAX: usize = 1 << 16;

/// What makes one set of [`Names`] out of another.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Change<T> {
    part_count: usize,
    parts: Vec<(usize, Arc<BTreeMap<Ends, T>>)>,
    seed: u64,
    generation: u64,
}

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

    pub(crate) fn change_since(&self, before: Option<&Self>) -> Change<T> {
        let is_new = |part: &usize| before.is_none_or(|before| self.has_changed(before, *part));
        let parts = (0..self.parts.len()).filter(is_new);
        Change {
            part_count: self.parts.len(),
            parts: parts.map(|part| (part, Arc::clone(&self.parts[part]))).collect(),
            seed: self.seed,
            generation: self.generation,
        }
    }

    /// The reverse of [`Names::change_since`]. `None`: `change` is impossible.
    pub(crate) fn changed(before: Option<&Self>, change: Change<T>) -> Option<Self> {
        (1..=PARTS_MAX).contains(&change.part_count).then_some(())?;
        let mut parts = before.map_or_else(Vec::new, |before| before.parts.clone());
        parts.resize_with(change.part_count, Arc::default);
        for (part, names) in change.parts {
            *parts.get_mut(part)? = names;
        }
        Some(Self {
            parts,
            seed: change.seed,
            generation: change.generation,
        })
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
