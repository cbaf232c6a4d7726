//! A hash over all memory that is cheap to keep current.
//!
//! Each page has a hash, each group of [`GROUP_PAGES`] pages has a hash over their hashes, and the memory has one over all
//! groups. Pages of zeroes have no hash: memory that was never written costs nothing, and cannot be distinguished from
//! memory that was set to zero. [`Tree`] stores the hashes and recomputes only those of changed pages; [`root`] computes
//! everything from the contents. Both give the same result.
//!
//! The hashes are stored by **branch**, 16 MiB of memory. In a large memory each branch also has a hash over its groups, and the
//! memory's hash is over those.

use super::{Changes, PAGE_BYTES, Ram, is_zero};
use crate::Digest;
use std::collections::BTreeMap;
use std::ops::Range;

/// Pages that share a hash.
const GROUP_PAGES: usize = 16;
/// A branch's hash is then over 10 KiB, and that of 64 GiB over 160 KiB.
const BRANCH_GROUPS: usize = 256;
const BRANCH_PAGES: usize = BRANCH_GROUPS * GROUP_PAGES;
/// Released versions hash memory of up to this length without branches, and its digests must stay.
const FLAT_BYTES_MAX: usize = 16 << 30;
/// Stands for the hash of a page of zeroes.
const ZERO_PAGE: Digest = [0; 32];
/// Begins what a memory's hash is made from, so that no other hash of ours is over the same bytes.
const TAG: &[u8] = b"quorate memory 1";

/// A point in a memory's history: see [`Tree::mark`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark(u32);

impl Mark {
    /// No mark is earlier.
    pub const FIRST: Mark = Mark(1);
}

/// The hashes of one block of memory, and when each page last changed.
pub struct Tree {
    changes: Changes,
    /// Only those in which a page has ever held something, by their numbers.
    branches: BTreeMap<usize, Branch>,
    root: Digest,
    /// What pages that are found changed now are marked with.
    now: u32,
    /// How many pages are not zero.
    used: u64,
}

/// The same of [`BRANCH_PAGES`] pages.
struct Branch {
    pages: Vec<Digest>,
    changed: Vec<u32>,
    /// The highest of `changed`.
    last_changed: u32,
    /// Of the groups that hold something, ascending.
    groups: Vec<Record>,
    /// Over `groups`, if the memory [has such hashes](has_branch_hashes).
    hash: Option<Record>,
}

/// The number of a group or branch, in eight bytes, and its hash.
type Record = [u8; 8 + size_of::<Digest>()];

impl Tree {
    /// Nothing is known of `ram` yet: the first [`Tree::update`] looks at all of it.
    pub fn new(ram: &Ram) -> Self {
        Self::with(Changes::new(ram))
    }

    /// With another way to find changes.
    pub fn with(changes: Changes) -> Self {
        Tree {
            changes,
            branches: BTreeMap::new(),
            root: blake3::hash(TAG).into(),
            now: 0,
            used: 0,
        }
    }

    /// Updates the hashes of all pages that changed since the last call. Returns pages of zeroes that the host may have back.
    pub fn update(&mut self, ram: &Ram) -> Vec<Range<usize>> {
        let (mut zeroes, mut groups) = (Vec::<Range<usize>>::new(), Vec::new());
        for number in self.changes.take(ram).into_iter().flatten() {
            let hash = page_hash(&ram.bytes()[number * PAGE_BYTES..][..PAGE_BYTES]);
            let before = self.page_hash(number).copied().unwrap_or(ZERO_PAGE);
            // If the host does not say which pages it has, all are read each time: to give those back would be work in vain.
            if hash == ZERO_PAGE && (ram.pagemap.is_some() || before != hash) {
                let run = zeroes.pop_if(|run| run.end == number);
                zeroes.push(run.map_or(number, |run| run.start)..number + 1);
            }
            if before == hash {
                continue;
            }
            self.used = self.used + u64::from(hash != ZERO_PAGE) - u64::from(before != ZERO_PAGE);
            let branch = self.branches.entry(number / BRANCH_PAGES).or_insert_with(Branch::new);
            branch.pages[number % BRANCH_PAGES] = hash;
            (branch.changed[number % BRANCH_PAGES], branch.last_changed) = (self.now, self.now);
            if groups.last() != Some(&(number / GROUP_PAGES)) {
                groups.push(number / GROUP_PAGES);
            }
        }
        if !groups.is_empty() {
            self.hash_above(&groups, has_branch_hashes(ram));
        }
        zeroes
    }

    /// Pages of these `groups` have other hashes. They are in ascending order.
    fn hash_above(&mut self, groups: &[usize], has_branch_hashes: bool) {
        for groups in groups.chunk_by(|a, b| a / BRANCH_GROUPS == b / BRANCH_GROUPS) {
            let branch = self
                .branches
                .get_mut(&(groups[0] / BRANCH_GROUPS))
                .expect("it has a changed page");
            groups.iter().for_each(|group| branch.hash_group(*group));
            branch.hash = has_branch_hashes.then(|| branch_record(&branch.groups)).flatten();
        }
        let mut hasher = blake3::Hasher::new();
        hasher.update(TAG);
        for branch in self.branches.values() {
            hasher.update(branch.hash.as_ref().map_or(branch.groups.as_flattened(), |hash| hash));
        }
        self.root = hasher.finalize().into();
    }

    /// The size of the pages that are not zero, as of the last update.
    pub fn used_bytes(&self) -> u64 {
        self.used * PAGE_BYTES as u64
    }

    /// A mark of this moment: [`Tree::changed_since`] gives what is found changed by later updates. Marks are this tree's
    /// own.
    pub fn mark(&mut self) -> Mark {
        self.now += 1;
        Mark(self.now)
    }

    /// The pages that changed after `mark` (`None`: that are not zero), as of the last update, ascending: their
    /// numbers, and their hashes; `None` for pages of zeroes.
    pub fn changed_since(&self, mark: Option<Mark>) -> impl Iterator<Item = (usize, Option<&Digest>)> {
        let branches = self.branches.iter();
        let branches = branches.filter(move |(_, branch)| mark.is_none_or(|mark| branch.last_changed >= mark.0));
        branches.flat_map(move |(number, branch)| {
            let changed = (0..BRANCH_PAGES).filter(move |page| match mark {
                Some(mark) => branch.changed[*page] >= mark.0,
                None => branch.pages[*page] != ZERO_PAGE,
            });
            changed.map(move |page| (number * BRANCH_PAGES + page, branch.page_hash(page)))
        })
    }

    /// The hash of a page as of the last update; `None` for a page of zeroes.
    pub fn page_hash(&self, number: usize) -> Option<&Digest> {
        self.branches.get(&(number / BRANCH_PAGES))?.page_hash(number)
    }

    /// The pages from `first` on that are not zero, as of the last update, ascending.
    pub fn used_from(&self, first: usize) -> impl Iterator<Item = usize> {
        self.branches
            .range(first / BRANCH_PAGES..)
            .flat_map(move |(number, branch)| {
                (first.max(number * BRANCH_PAGES)..(number + 1) * BRANCH_PAGES)
                    .filter(|page| branch.page_hash(*page).is_some())
            })
    }

    /// The hash of the memory as of the last update.
    pub fn root(&self) -> Digest {
        self.root
    }
}

impl Branch {
    fn new() -> Branch {
        Branch {
            pages: vec![ZERO_PAGE; BRANCH_PAGES],
            changed: vec![0; BRANCH_PAGES],
            last_changed: 0,
            groups: Vec::new(),
            hash: None,
        }
    }

    fn page_hash(&self, number: usize) -> Option<&Digest> {
        Some(&self.pages[number % BRANCH_PAGES]).filter(|hash| **hash != ZERO_PAGE)
    }

    fn hash_group(&mut self, group: usize) {
        let pages = group * GROUP_PAGES..(group + 1) * GROUP_PAGES;
        let hash = group_hash(pages.filter_map(|number| Some((number, *self.page_hash(number)?))));
        let place = self.groups.binary_search_by_key(&group, number_in);
        let place = place.map_or_else(|at| at..at, |at| at..at + 1);
        self.groups.splice(place, hash.map(|hash| record(group, &hash)));
    }
}

/// The hash of the memory, from its contents alone.
pub fn root(ram: &Ram) -> Digest {
    let pages: Vec<_> = ram
        .nonzero_pages()
        .map(|(number, page)| (number, page_hash(page)))
        .collect();
    root_of(ram, &pages)
}

/// The same if it had these ascending `pages`, by their numbers and hashes.
pub fn root_of(ram: &Ram, pages: &[(usize, Digest)]) -> Digest {
    let groups = pages.chunk_by(|(a, _), (b, _)| a / GROUP_PAGES == b / GROUP_PAGES);
    let mut records: Vec<Record> = groups
        .filter_map(|group| Some(record(group[0].0 / GROUP_PAGES, &group_hash(group.iter().copied())?)))
        .collect();
    if has_branch_hashes(ram) {
        let branches = records.chunk_by(|a, b| number_in(a) / BRANCH_GROUPS == number_in(b) / BRANCH_GROUPS);
        records = branches.filter_map(branch_record).collect();
    }
    blake3::Hasher::new()
        .update(TAG)
        .update(records.as_flattened())
        .finalize()
        .into()
}

fn has_branch_hashes(ram: &Ram) -> bool {
    ram.length > FLAT_BYTES_MAX
}

fn record(number: usize, hash: &Digest) -> Record {
    let mut record = [0; size_of::<Record>()];
    record[..8].copy_from_slice(&(number as u64).to_le_bytes());
    record[8..].copy_from_slice(hash);
    record
}

fn number_in(record: &Record) -> usize {
    u64::from_le_bytes(*record.first_chunk().expect("a record is longer")) as usize
}

/// Of the branch with these `groups`; `None` if it has none.
fn branch_record(groups: &[Record]) -> Option<Record> {
    let number = number_in(groups.first()?) / BRANCH_GROUPS;
    Some(record(number, blake3::hash(groups.as_flattened()).as_bytes()))
}

/// The hash of one page; [`ZERO_PAGE`] if it is all zero.
fn page_hash(page: &[u8]) -> Digest {
    if is_zero(page) {
        ZERO_PAGE
    } else {
        blake3::hash(page).into()
    }
}

/// The hash over those of the pages of a group that hold something; `None` if none does.
fn group_hash(pages: impl Iterator<Item = (usize, Digest)>) -> Option<Digest> {
    let mut hasher = blake3::Hasher::new();
    let mut any = false;
    for (number, hash) in pages {
        any = true;
        hasher.update(&[(number % GROUP_PAGES) as u8]).update(&hash);
    }
    any.then(|| hasher.finalize().into())
}

#[cfg(test)]
mod test {
    use super::super::changes::Method;
    use super::*;

    /// A generator of numbers that is good enough to scatter writes (Vigna's xorshift64*).
    fn random(state: &mut u64) -> usize {
        *state ^= *state >> 12;
        *state ^= *state << 25;
        *state ^= *state >> 27;
        (state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize
    }

    #[test]
    fn kept_current_it_is_what_the_contents_say() {
        for method in [Method::WriteProtect, Method::Look] {
            let mut ram = Ram::new(1000 * PAGE_BYTES);
            let mut tree = Tree::with(Changes::by(method, &ram));
            let mut seed = 7;
            for round in 0..50 {
                for _ in 0..random(&mut seed) % 40 {
                    let (page, byte) = (random(&mut seed) % 1000, random(&mut seed) % PAGE_BYTES);
                    // Often back to zero, and often the same again.
                    ram.bytes_mut()[page * PAGE_BYTES + byte] = (random(&mut seed) % 3) as u8;
                    if random(&mut seed).is_multiple_of(4) {
                        ram.bytes_mut()[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
                    }
                }
                let zeroes = tree.update(&ram);
                if round % 2 == 1 {
                    zeroes.into_iter().for_each(|pages| ram.give_back(pages));
                }
                assert_eq!(tree.root(), root(&ram), "{method:?}, round {round}");
                assert_eq!(tree.used_bytes(), (ram.nonzero_pages().count() * PAGE_BYTES) as u64);
            }
        }
    }

    #[test]
    fn a_large_memory_has_hashes_only_where_it_is_used() {
        for bytes in [FLAT_BYTES_MAX, 64 << 30] {
            let mut ram = Ram::new(bytes);
            let mut tree = Tree::new(&ram);
            let pages = [0, BRANCH_PAGES - 1, BRANCH_PAGES, bytes / PAGE_BYTES - 1];
            for (value, page) in [1, 0].into_iter().flat_map(|value| pages.map(|page| (value, page))) {
                let (mark, before) = (tree.mark(), tree.root());
                ram.bytes_mut()[page * PAGE_BYTES] = value;
                tree.update(&ram);
                assert!(tree.root() == root(&ram) && tree.root() != before);
                assert!(tree.changed_since(Some(mark)).map(|(number, _)| number).eq([page]));
                assert!(
                    tree.used_from(1)
                        .eq(ram.nonzero_pages().map(|it| it.0).filter(|page| *page >= 1))
                );
            }
            assert_eq!(
                (tree.branches.len(), tree.root()),
                (3, Tree::with(Changes::Look).root())
            );
        }
    }

    #[test]
    fn the_longest_memory_of_released_versions_keeps_its_hash() {
        let mut ram = Ram::new(16 << 30);
        ram.bytes_mut()[(1 << 30) + PAGE_BYTES..][..PAGE_BYTES].fill(7);
        let group = blake3::hash(&[&[1][..], blake3::hash(&[7; PAGE_BYTES]).as_bytes()].concat());
        let all = [b"quorate memory 1", &16384_u64.to_le_bytes()[..], group.as_bytes()].concat();
        assert_eq!(blake3::hash(&all), root(&ram));
    }

    #[test]
    fn what_changed_since_a_mark_makes_the_later_memory() {
        let mut ram = Ram::new(64 * PAGE_BYTES);
        let mut tree = Tree::new(&ram);
        ram.bytes_mut()[3 * PAGE_BYTES] = 1;
        ram.bytes_mut()[4 * PAGE_BYTES] = 1;
        tree.update(&ram);
        let mark = tree.mark();
        ram.bytes_mut()[3 * PAGE_BYTES] = 0;
        ram.bytes_mut()[9 * PAGE_BYTES] = 2;
        ram.bytes_mut()[4 * PAGE_BYTES] = 1; // as it was
        tree.update(&ram);
        let changed: Vec<_> = tree
            .changed_since(Some(mark))
            .map(|(number, hash)| (number, hash.is_some()))
            .collect();
        assert_eq!(changed, [(3, false), (9, true)]);
        let all: Vec<_> = tree.changed_since(None).map(|(number, _)| number).collect();
        assert_eq!(all, [4, 9]);
        let later = tree.mark();
        assert_eq!(tree.changed_since(Some(later)).count(), 0);
    }

    #[test]
    fn a_page_is_given_back_once() {
        for has_pagemap in [true, false] {
            let mut ram = Ram::new(64 * PAGE_BYTES);
            ram.keep_pages_small();
            ram.pagemap.take_if(|_| !has_pagemap);
            let mut tree = Tree::with(Changes::Look);
            ram.bytes_mut()[..16 * PAGE_BYTES].fill(1);
            assert_eq!(tree.update(&ram), []);
            ram.bytes_mut()[..16 * PAGE_BYTES].fill(0);
            assert_eq!(tree.update(&ram).pop(), Some(0..16));
            ram.give_back(0..16);
            assert_eq!(tree.update(&ram), []);
        }
    }

    #[test]
    fn one_bit_anywhere_is_another_memory() {
        let mut ram = Ram::new(40 * PAGE_BYTES);
        let before = root(&ram);
        for place in [0, 17 * PAGE_BYTES + 4095, 40 * PAGE_BYTES - 1] {
            ram.bytes_mut()[place] ^= 0x10;
            assert_ne!(root(&ram), before);
            ram.bytes_mut()[place] ^= 0x10;
        }
        assert_eq!(root(&ram), before);
    }
}
