//! A map by number whose digest costs by what has changed, not by its size. Nodes compute a digest every second, and the
//! guest stands still meanwhile.

use std::collections::BTreeMap;

use serde::Serialize;

/// Numbers that differ only in so many low bits are hashed together.
const PAGE_BITS: u32 = 6;

/// Invariant: `pages` has exactly the pages in which there are items, each with its hash unless it has changed since.
#[derive(Debug, Clone)]
pub(crate) struct Ledger<T> {
    items: BTreeMap<u64, T>,
    pages: BTreeMap<u64, Option<[u8; 32]>>,
}

impl<T> Default for Ledger<T> {
    fn default() -> Self {
        Self {
            items: BTreeMap::new(),
            pages: BTreeMap::new(),
        }
    }
}

impl<T: Serialize> Ledger<T> {
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn get(&self, number: u64) -> Option<&T> {
        self.items.get(&number)
    }

    /// The items from `number` on, ascending.
    pub(crate) fn from(&self, number: u64) -> impl Iterator<Item = (u64, &T)> {
        self.items.range(number..).map(|(number, item)| (*number, item))
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        let item = self.items.get_mut(&number)?;
        self.pages.insert(number >> PAGE_BITS, None);
        Some(item)
    }

    pub(crate) fn insert(&mut self, number: u64, item: T) {
        self.items.insert(number, item);
        self.pages.insert(number >> PAGE_BITS, None);
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<T> {
        let (item, page) = (self.items.remove(&number)?, number >> PAGE_BITS);
        match in_page(&self.items, page).next() {
            Some(_) => self.pages.insert(page, None),
            None => self.pages.remove(&page),
        };
        Some(item)
    }

    /// Hashes what has changed, so that [`Ledger::digest`] need not.
    pub(crate) fn settle(&mut self) {
        for (page, hash) in &mut self.pages {
            hash.get_or_insert_with(|| hash_page(&self.items, *page));
        }
    }

    /// A hash over all items and their numbers.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let hashes = self.pages.iter();
        let hashes = hashes.map(|(page, hash)| hash.unwrap_or_else(|| hash_page(&self.items, *page)));
        *blake3::hash(hashes.collect::<Vec<_>>().as_flattened()).as_bytes()
    }
}

fn in_page<T>(items: &BTreeMap<u64, T>, page: u64) -> impl Iterator<Item = (&u64, &T)> {
    let first = page << PAGE_BITS;
    items.range(first..=first | ((1 << PAGE_BITS) - 1))
}

fn hash_page<T: Serialize>(items: &BTreeMap<u64, T>, page: u64) -> [u8; 32] {
    let items: Vec<_> = in_page(items, page).collect();
    let bytes = postcard::to_stdvec(&items).expect("plain data in memory always serializes");
    *blake3::hash(&bytes).as_bytes()
}

/// Values by key, of which the oldest makes room.
///
/// Invariant: `numbers` has the key of each entry, with its number.
#[derive(Debug, Clone)]
pub(crate) struct Recent<K, V> {
    entries: Ledger<(K, V)>,
    numbers: BTreeMap<K, u64>,
    room: usize,
}

impl<K: Copy + Ord + Serialize, V: Clone + Serialize> Recent<K, V> {
    pub(crate) fn new(room: usize) -> Self {
        Self {
            entries: Ledger::default(),
            numbers: BTreeMap::new(),
            room,
        }
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(*self.numbers.get(key)?).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.entries.get_mut(*self.numbers.get(key)?).map(|(_, value)| value)
    }

    /// The entries, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.entries.from(0).map(|(_, entry)| entry)
    }

    /// Returns the key that had to make room.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<K> {
        self.remove(&key);
        let newest = self.entries.items.last_key_value();
        let number = newest.map_or(0, |(number, _)| number + 1);
        self.entries.insert(number, (key, value));
        self.numbers.insert(key, number);
        let oldest = self.iter().next().filter(|_| self.entries.len() > self.room)?.0;
        self.remove(&oldest).map(|_| oldest)
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.entries.remove(self.numbers.remove(key)?).map(|(_, value)| value)
    }

    pub(crate) fn save(&self) -> Saved<K, V> {
        let entries = self.entries.from(0);
        entries.map(|(number, entry)| (number, entry.clone())).collect()
    }

    /// Fills an empty one with what was saved; `None`: that breaks an invariant.
    pub(crate) fn restore(&mut self, saved: Saved<K, V>) -> Option<()> {
        for (number, (key, value)) in saved {
            let is_new = self.entries.get(number).is_none() && self.numbers.insert(key, number).is_none();
            (is_new && number <= crate::counters::COUNT_MAX && self.entries.len() < self.room).then_some(())?;
            self.entries.insert(number, (key, value));
        }
        Some(())
    }

    pub(crate) fn settle(&mut self) {
        self.entries.settle();
    }

    pub(crate) fn digest(&self) -> [u8; 32] {
        self.entries.digest()
    }
}

/// The entries of a [`Recent`], with their numbers.
pub(crate) type Saved<K, V> = Vec<(u64, (K, V))>;

#[cfg(test)]
mod test {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_digest_follows_from_the_items_alone(steps in prop::collection::vec((0u8..4, 0u64..200), 0..200)) {
            let mut ledger = Ledger::default();
            for (step, (kind, number)) in steps.into_iter().enumerate() {
                let (items, digest) = (ledger.items.clone(), ledger.digest());
                match kind {
                    0 => ledger.insert(number, step),
                    1 => drop(ledger.remove(number)),
                    2 => ledger.get_mut(number).into_iter().for_each(|item| *item += 1),
                    _ => ledger.settle(),
                }
                let mut fresh = Ledger::default();
                ledger.from(0).for_each(|(number, item)| fresh.insert(number, *item));
                prop_assert_eq!(ledger.digest(), fresh.digest());
                prop_assert_eq!(ledger.digest() == digest, ledger.items == items);
            }
        }
    }
}
