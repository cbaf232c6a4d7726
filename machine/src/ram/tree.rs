//! A hash over all memory that is cheap to keep current.
//!
//! Each page has a hash, each group of [`GROUP_PAGES`] pages has a hash over their hashes, and the memory has one over all
//! groups. Pages of zeroes have no hash: memory that was never written costs nothing, and cannot be distinguished from
//! memory that was set to zero. [`Tree`] stores the hashes and recomputes only those of changed pages; [`root`] computes
//! everything from the contents. Both give the same result.
//!
//! The hashes are stored by **branch**, 16 MiB of memory. In a large memory each branch also has a hash over its groups, and the
//! memory's hash is over those.

use super::leaf::{LEAF_PAGES, Leaf, Mark, ZERO_PAGE};
use super::pages::{View, in_word};
use super::{PAGE_BYTES, Ram, is_zero};
use crate::Digest;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Pages that share a hash.
const GROUP_PAGES: usize = 16;
/// A branch's hash is then over 10 KiB, and that of 64 GiB over 160 KiB.
const BRANCH_GROUPS: usize = 256;
const BRANCH_PAGES: usize = BRANCH_GROUPS * GROUP_PAGES;
/// Released versions hash memory of up to this length without branches, and its digests must stay.
const FLAT_BYTES_MAX: usize = 16 << 30;
const BRANCH_LEAVES: usize = BRANCH_PAGES / LEAF_PAGES;
/// Begins what a memory's hash is made from, so that no other hash of ours is over the same bytes.
const TAG: &[u8] = b"quorate memory 1";

/// The hashes of one block of memory, and when each page last changed.
pub struct Tree {
    /// A bit for each page that was hashed since the last update began. If the guest writes one again, it mostly goes on doing so.
    hot: Vec<u64>,
    /// The next page to [scrub](Tree::scrub).
    scrubbed: usize,
    /// Only those in which a page has ever held something, by their numbers.
    branches: BTreeMap<usize, Branch>,
    root: Digest,
    is_root_stale: bool,
    /// What pages that are found changed now are marked with.
    now: Mark,
    /// How many pages are not zero.
    used: u64,
}

/// The same of [`BRANCH_PAGES`] pages.
struct Branch {
    /// Those in which a page has ever held something, each with its last change.
    leaves: Vec<Option<(Arc<Leaf>, Mark)>>,
    /// Of the groups that hold something, ascending.
    groups: Vec<Record>,
    /// Over `groups`, if the memory [has such hashes](has_branch_hashes).
    hash: Option<Record>,
}

/// The number of a group or branch, in eight bytes, and its hash.
type Record = [u8; 8 + size_of::<Digest>()];

impl Tree {
    /// The only tree that `ram` ever gets.
    pub fn new(ram: &Ram) -> Self {
        ram.keep_from_children();
        Tree {
            hot: vec![0; ram.pages.written.len()],
            scrubbed: 0,
            branches: BTreeMap::new(),
            root: blake3::hash(TAG).into(),
            is_root_stale: false,
            now: Mark(0),
            used: 0,
        }
    }

    /// Hashes all written pages, and returns them in ascending order. Each engine must learn of them before it runs again.
    pub fn update(&mut self, ram: &Ram) -> Vec<u32> {
        self.hot.fill(0);
        let pages = self.hash_ahead(ram, usize::MAX);
        if std::mem::take(&mut self.is_root_stale) {
            let mut hasher = blake3::Hasher::new();
            hasher.update(TAG);
            for branch in self.branches.values() {
                hasher.update(branch.hash.as_ref().map_or(branch.groups.as_flattened(), |hash| hash));
            }
            self.root = hasher.finalize().into();
        }
        pages
    }

    /// The written pages that are not hot.
    pub fn backlog(&self, ram: &Ram) -> impl Iterator<Item = usize> {
        let words = ram
            .pages
            .written
            .iter()
            .zip(&self.hot)
            .map(|(written, hot)| written.load(Relaxed) & !hot);
        words
            .enumerate()
            .filter(|(_, bits)| *bits != 0)
            .flat_map(|(number, bits)| in_word(number, bits))
    }

    /// Does a part of the next update's work: at most `count` pages of the backlog. It returns them in the same way.
    pub fn hash_ahead(&mut self, ram: &Ram, count: usize) -> Vec<u32> {
        let (pages, mut groups) = (
            Vec::from_iter(self.backlog(ram).take(count).map(|page| page as u32)),
            Vec::new(),
        );
        for number in pages.iter().map(|page| *page as usize) {
            let (hash, before) = (
                hash_in(ram, number),
                self.page_hash(number).copied().unwrap_or(ZERO_PAGE),
            );
            ram.pages.written[number / LEAF_PAGES].fetch_and(!(1 << (number % LEAF_PAGES)), Relaxed);
            // A system clears a page before a program fills it.
            self.hot[number / LEAF_PAGES] |= u64::from(hash != ZERO_PAGE) << (number % LEAF_PAGES);
            if before == hash {
                continue;
            }
            self.used = self.used + u64::from(hash != ZERO_PAGE) - u64::from(before != ZERO_PAGE);
            self.branches
                .entry(number / BRANCH_PAGES)
                .or_insert_with(Branch::new)
                .set(number, hash, self.now);
            if groups.last() != Some(&(number / GROUP_PAGES)) {
                groups.push(number / GROUP_PAGES);
            }
        }
        self.hash_above(&groups, has_branch_hashes(ram));
        pages
    }

    /// Reads the next `count` pages that are not zero. One that has changed without a write counts as written.
    pub fn scrub(&mut self, ram: &Ram, count: usize) {
        let pages = Vec::from_iter(self.used_from(self.scrubbed).take(count));
        self.scrubbed = pages.last().filter(|_| pages.len() == count).map_or(0, |last| last + 1);
        pages
            .into_iter()
            .filter(|page| !self.accounts_for(ram, *page))
            .for_each(|page| ram.pages.before_write(page));
    }

    fn accounts_for(&self, ram: &Ram, page: usize) -> bool {
        ram.pages.is_written(page) || *self.page_hash(page).unwrap_or(&ZERO_PAGE) == hash_in(ram, page)
    }

    /// A page that has changed without a write. This reads all of them.
    pub fn untracked(&self, ram: &Ram) -> Option<usize> {
        super::resident::look(ram)
            .into_iter()
            .flatten()
            .find(|page| !self.accounts_for(ram, *page))
    }

    /// The pages of [`Tree::changed_since`]. Nothing may have been written since the last update, and an earlier view must be gone.
    pub fn freeze(&self, ram: &Ram, mark: Option<Mark>) -> View {
        assert!(ram.pages.written.iter().all(|bits| bits.load(Relaxed) == 0));
        ram.pages.frozen.begin(
            self.leaves_since(mark).map(|(number, leaf)| (number, Arc::clone(leaf))),
            mark,
        );
        View(Arc::clone(&ram.pages))
    }

    fn leaves_since(&self, mark: Option<Mark>) -> impl Iterator<Item = (usize, &Arc<Leaf>)> {
        let leaves = self
            .branches
            .iter()
            .flat_map(|(number, branch)| (number * BRANCH_LEAVES..).zip(&branch.leaves));
        leaves.filter_map(move |(number, leaf)| Some((number, &leaf.as_ref().filter(|it| Some(it.1) >= mark)?.0)))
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
            self.is_root_stale = true;
        }
    }

    /// The size of the pages that are not zero, as of the last update.
    pub fn used_bytes(&self) -> u64 {
        self.used * PAGE_BYTES as u64
    }

    /// A mark of this moment: [`Tree::changed_since`] gives what is found changed by later updates. Marks are this tree's
    /// own.
    pub fn mark(&mut self) -> Mark {
        self.now.0 += 1;
        self.now
    }

    /// The pages that changed after `mark` (`None`: that are not zero), as of the last update, ascending: their
    /// numbers, and their hashes; `None` for pages of zeroes.
    pub fn changed_since(&self, mark: Option<Mark>) -> impl Iterator<Item = (usize, Option<&Digest>)> {
        self.leaves_since(mark).flat_map(move |(number, leaf)| {
            let changed = in_word(number, u64::MAX).filter(move |page| leaf.has_changed(*page, mark));
            changed.map(|page| (page, Some(leaf.hash(page)).filter(|hash| **hash != ZERO_PAGE)))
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
            leaves: vec![None; BRANCH_LEAVES],
            groups: Vec::new(),
            hash: None,
        }
    }

    fn page_hash(&self, number: usize) -> Option<&Digest> {
        let (leaf, _) = self.leaves[number / LEAF_PAGES % BRANCH_LEAVES].as_ref()?;
        Some(leaf.hash(number)).filter(|hash| **hash != ZERO_PAGE)
    }

    fn set(&mut self, number: usize, hash: Digest, now: Mark) {
        let (leaf, changed) =
            self.leaves[number / LEAF_PAGES % BRANCH_LEAVES].get_or_insert_with(|| (Arc::new(Leaf::EMPTY), now));
        Arc::make_mut(leaf).set(number, hash, now);
        *changed = now;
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

fn hash_in(ram: &Ram, page: usize) -> Digest {
    page_hash(&ram.bytes()[page * PAGE_BYTES..][..PAGE_BYTES])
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
    use super::super::frozen::SAVED_MAX;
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
        for ahead in [0, 7] {
            let mut ram = Ram::new(1000 * PAGE_BYTES);
            let mut tree = Tree::new(&ram);
            let mut seed = 7;
            for round in 0..50 {
                for _ in 0..random(&mut seed) % 40 {
                    let (page, byte) = (random(&mut seed) % 1000, random(&mut seed) % PAGE_BYTES);
                    // Often back to zero, and often the same again.
                    ram.write(page * PAGE_BYTES + byte, &[(random(&mut seed) % 3) as u8]);
                    if random(&mut seed).is_multiple_of(4) {
                        ram.write(page * PAGE_BYTES, &[0; PAGE_BYTES]);
                    }
                    tree.hash_ahead(&ram, ahead);
                }
                tree.update(&ram);
                assert_eq!(tree.root(), root(&ram), "{ahead}, round {round}");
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
                ram.write(page * PAGE_BYTES, &[value]);
                tree.update(&ram);
                assert!(tree.root() == root(&ram) && tree.root() != before);
                assert!(tree.changed_since(Some(mark)).map(|(number, _)| number).eq([page]));
                assert!(
                    tree.used_from(1)
                        .eq(ram.nonzero_pages().map(|it| it.0).filter(|page| *page >= 1))
                );
            }
            assert_eq!((tree.branches.len(), tree.root()), (3, root(&Ram::new(PAGE_BYTES))));
        }
    }

    #[test]
    fn the_longest_memory_of_released_versions_keeps_its_hash() {
        let mut ram = Ram::new(16 << 30);
        ram.write((1 << 30) + PAGE_BYTES, &[7; PAGE_BYTES]);
        let group = blake3::hash(&[&[1][..], blake3::hash(&[7; PAGE_BYTES]).as_bytes()].concat());
        let all = [b"quorate memory 1", &16384_u64.to_le_bytes()[..], group.as_bytes()].concat();
        assert_eq!(blake3::hash(&all), root(&ram));
    }

    #[test]
    fn what_changed_since_a_mark_makes_the_later_memory() {
        let mut ram = Ram::new(64 * PAGE_BYTES);
        let mut tree = Tree::new(&ram);
        ram.write(3 * PAGE_BYTES, &[1]);
        ram.write(4 * PAGE_BYTES, &[1]);
        tree.update(&ram);
        let mark = tree.mark();
        ram.write(3 * PAGE_BYTES, &[0]);
        ram.write(9 * PAGE_BYTES, &[2]);
        ram.write(4 * PAGE_BYTES, &[1]); // as it was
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
    fn a_page_that_keeps_changing_waits_for_the_update() {
        let mut ram = Ram::new(64 * PAGE_BYTES);
        let mut tree = Tree::new(&ram);
        for (value, hashed) in [(0, 1), (1, 1), (2, 0)] {
            ram.write(PAGE_BYTES, &[value]);
            assert_eq!(tree.hash_ahead(&ram, 9).len(), hashed);
        }
        assert_eq!([tree.update(&ram), tree.update(&ram)], [vec![1], vec![]]);
    }

    #[test]
    fn a_scrub_finds_a_bit_that_has_flipped_by_itself() {
        let mut ram = Ram::new(64 * PAGE_BYTES);
        let mut tree = Tree::new(&ram);
        ram.write(0, &[1; 10 * PAGE_BYTES]);
        tree.update(&ram);
        for page in [9, 8] {
            // SAFETY: it is in the mapping, and nobody else uses that.
            unsafe { ram.as_ptr().add(page * PAGE_BYTES).write(3) };
            assert_eq!(tree.untracked(&ram), Some(page));
            let found = [(); 3].map(|()| {
                tree.scrub(&ram, 4);
                tree.update(&ram).len()
            });
            assert_eq!((found, tree.root()), ([0, 0, 1], root(&ram)));
        }
    }

    #[test]
    fn a_view_has_its_moment_and_holds_a_fast_writer_back() {
        const PAGES: usize = SAVED_MAX + 500;
        let mut ram = Ram::new(PAGES * PAGE_BYTES);
        let (mut tree, pages) = (Tree::new(&ram), Arc::clone(&ram.pages));
        (0..PAGES).for_each(|page| ram.write(page * PAGE_BYTES, &[1]));
        tree.update(&ram);
        let (view, hash) = (tree.freeze(&ram, None), hash_in(&ram, 0));
        let mut found = std::thread::scope(|scope| {
            scope.spawn(move || (0..PAGES).for_each(|page| ram.write(page * PAGE_BYTES, &[2])));
            while !pages.is_written(SAVED_MAX - 1) {
                std::thread::yield_now();
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
            assert!(!pages.is_written(SAVED_MAX));
            Vec::from_iter(
                view.flatten()
                    .map(|page| (page.number, page.hash, page.contents.unwrap()[0])),
            )
        });
        found.sort_unstable();
        assert!(found.into_iter().eq((0..PAGES as u64).map(|page| (page, hash, 1))));
    }

    #[test]
    fn one_bit_anywhere_is_another_memory() {
        let mut ram = Ram::new(40 * PAGE_BYTES);
        let before = root(&ram);
        for place in [0, 17 * PAGE_BYTES + 4095, 40 * PAGE_BYTES - 1] {
            ram.write(place, &[0x10]);
            assert_ne!(root(&ram), before);
            ram.write(place, &[0]);
        }
        assert_eq!(root(&ram), before);
    }
}
