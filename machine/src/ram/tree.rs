//! A hash over all memory that is cheap to keep current.
//!
//! Each page has a hash, each group of [`GROUP_PAGES`] pages has a hash over their hashes, and the memory has one over all
//! groups. Pages of zeroes have no hash: memory that was never written costs nothing, and cannot be distinguished from
//! memory that was set to zero. [`Tree`] stores the hashes and recomputes only those of changed pages; [`root`] computes
//! everything from the contents. Both give the same result.
//!
//! The hashes are stored by **branch**, 16 MiB of memory. In a large memory each branch also has a hash over its groups, and the
//! memory's hash is over those.
//!
//! An **update** brings the tree to the moment at which it began, while the guest goes on. Updates end in their order.

use super::frozen::Wanted;
use super::leaf::{LEAF_PAGES, Leaf, Mark, ZERO_PAGE, bit, page_hash};
use super::pages::{View, in_word};
use super::written::{Part, Written};
use super::{PAGE_BYTES, Ram};
use crate::Digest;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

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
const PART_TAG: &[u8] = b"quorate part of memory 1";
/// Hashing a branch's groups takes as long as so many pages.
const BRANCH_WORK: usize = 3;

/// It is there when its update has ended.
pub(crate) type LateHash = Arc<OnceLock<Digest>>;

/// The hashes of one block of memory, and when each page last changed.
pub struct Tree {
    pub(crate) written: Written,
    updates: VecDeque<Update>,
    /// Only those in which a page has ever held something, by their numbers.
    branches: BTreeMap<usize, Branch>,
    /// `None`: a page has changed since.
    root: Option<Digest>,
    /// What pages that are found changed now are marked with.
    now: Mark,
    /// How many pages are not zero.
    used: u64,
}

struct Update {
    part: Part,
    mark: Mark,
    /// Its remaining pages, by ascending leaves.
    pages: VecDeque<(usize, u64)>,
    /// It has the branches before `next_branch`.
    hasher: blake3::Hasher,
    next_branch: usize,
    hash: LateHash,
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
            written: Written::new(ram),
            updates: VecDeque::new(),

            branches: BTreeMap::new(),
            root: None,
            now: Mark(0),
            used: 0,
        }
    }

    /// Begins an update of `part`, whose written pages were just [collected](Written::collect).
    pub(crate) fn begin_update(&mut self, ram: &Ram, part: Part) -> LateHash {
        let stale = &mut self.written.stale;
        let pages = VecDeque::from_iter(part.leaves(ram).map(|leaf| (leaf, stale[leaf])).filter(|it| it.1 != 0));
        for (leaf, bits) in &pages {
            ram.pages.owed.add(*leaf, *bits);
            stale[*leaf] = 0;
        }
        let (hash, mut hasher) = (LateHash::default(), blake3::Hasher::new());
        hasher.update(if part == Part::ALL { TAG } else { PART_TAG });
        self.updates.push_back(Update {
            part,
            mark: self.now,
            pages,
            hasher,
            next_branch: 0,
            hash: Arc::clone(&hash),
        });
        hash
    }

    /// Spends `work`, in pages, on its updates. Some is left only if all have ended. Returns the hashed pages that are zero now.
    pub fn go_on(&mut self, ram: &Ram, work: &mut usize) -> Vec<usize> {
        let mut zeroes = Vec::new();
        while let Some(mut update) = self.updates.pop_front_if(|_| *work > 0) {
            let mut groups = Vec::new();
            while let Some((leaf, bits)) = update.pages.pop_front_if(|_| *work > 0) {
                *work = work.saturating_sub(bits.count_ones() as usize);
                for page in in_word(leaf, bits) {
                    let hash = ram.pages.owed.take(page, || page_hash(ram.page(page)));
                    zeroes.extend((hash == ZERO_PAGE && self.is_current(ram, page)).then_some(page));
                    groups.extend(self.set(page, hash, update.mark).then_some(page / GROUP_PAGES));
                }
            }
            groups.dedup();
            self.hash_above(&groups, has_branch_hashes(ram));
            match (*work > 0).then(|| self.hash_top(ram, &mut update, work)).flatten() {
                Some(hash) => update.hash.set(hash).expect("an update ends once"),
                None => self.updates.push_front(update),
            }
        }
        zeroes
    }

    /// Returns whether the page has changed.
    fn set(&mut self, page: usize, hash: Digest, mark: Mark) -> bool {
        let before = self.page_hash(page).copied().unwrap_or(ZERO_PAGE);
        if before != hash {
            self.used = self.used + u64::from(hash != ZERO_PAGE) - u64::from(before != ZERO_PAGE);
            self.branches
                .entry(page / BRANCH_PAGES)
                .or_insert_with(Branch::new)
                .set(page, hash, mark);
        }
        before != hash
    }

    /// The hash of an `update` that has all its pages. `None`: that takes more `work`.
    fn hash_top(&mut self, ram: &Ram, update: &mut Update, work: &mut usize) -> Option<Digest> {
        if update.part != Part::ALL {
            let leaves = update
                .part
                .leaves(ram)
                .filter_map(|number| Some((number, &self.leaf(number)?.0)));
            for (number, leaf) in leaves.filter(|(_, leaf)| leaf.hashes != Leaf::EMPTY.hashes) {
                update
                    .hasher
                    .update(&record(number, blake3::hash(leaf.hashes.as_flattened()).as_bytes()));
            }
            return Some(update.hasher.finalize().into());
        }
        if self.root.is_none() {
            for (number, branch) in self.branches.range(update.next_branch..) {
                (*work, update.next_branch) = (work.saturating_sub(BRANCH_WORK), number + 1);
                update
                    .hasher
                    .update(branch.hash.as_ref().map_or(branch.groups.as_flattened(), |hash| hash));
                (*work > 0).then_some(())?;
            }
            self.root = Some(update.hasher.finalize().into());
        }
        self.root
    }

    fn leaf(&self, number: usize) -> Option<&(Arc<Leaf>, Mark)> {
        self.branches.get(&(number / BRANCH_LEAVES))?.leaves[number % BRANCH_LEAVES].as_ref()
    }

    /// Whether the tree has the hash of the page as it is now.
    fn is_current(&self, ram: &Ram, page: usize) -> bool {
        let leaf = page / LEAF_PAGES;
        (ram.pages.written[leaf].load(Relaxed) | self.written.stale[leaf] | ram.pages.owed.in_leaf(leaf)) & bit(page)
            == 0
    }

    /// That hash in any case; `None` for a page of zeroes, and beyond the memory.
    pub(crate) fn current_hash(&self, ram: &Ram, page: usize) -> Option<Digest> {
        match page >= ram.length / PAGE_BYTES || self.is_current(ram, page) {
            true => self.page_hash(page).copied(),
            false => Some(page_hash(ram.page(page))).filter(|hash| *hash != ZERO_PAGE),
        }
    }

    /// Reads the next `count` pages that are not zero. One that has changed without a write counts as written.
    pub fn scrub(&mut self, ram: &Ram, count: usize) {
        let first = ram.pages.scrubbed.load(Relaxed);
        let pages = Vec::from_iter(self.used_from(first).take(count));
        let next = pages.last().filter(|_| pages.len() == count).map_or(0, |last| last + 1);
        let _ = ram.pages.scrubbed.compare_exchange(first, next, Relaxed, Relaxed); // a view has found a damaged page
        pages
            .into_iter()
            .filter(|page| !self.accounts_for(ram, *page))
            .for_each(|page| ram.pages.before_write(page));
    }

    fn accounts_for(&self, ram: &Ram, page: usize) -> bool {
        !self.is_current(ram, page) || *self.page_hash(page).unwrap_or(&ZERO_PAGE) == page_hash(ram.page(page))
    }

    /// A page that has changed without a write. This reads all of them.
    pub fn untracked(&self, ram: &Ram) -> Option<usize> {
        super::resident::look(ram)
            .into_iter()
            .flatten()
            .find(|page| !self.accounts_for(ram, *page))
    }

    /// The pages that [`Tree::changed_since`] gives after an update of all memory that has just begun, and perhaps more that were written.
    /// An earlier view must be gone.
    pub fn freeze(&self, ram: &Ram, mark: Option<Mark>) -> View {
        let mut changed = self.leaves_since(mark).peekable();
        let leaves = Part::ALL.leaves(ram).filter_map(|number| {
            let hashes = changed.next_if(|it| it.0 == number).map(|it| Arc::clone(it.1));
            let unhashed = ram.pages.owed.in_leaf(number);
            (hashes.is_some() || unhashed != 0).then_some(Wanted {
                number,
                hashes,
                unhashed,
                saved: 0,
            })
        });
        ram.pages.frozen.begin(leaves.collect(), mark);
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
            self.root = None;
        }
    }

    /// The hash of the memory, for a caller of [`Engine::current_trees`](crate::cpu::Engine::current_trees).
    pub fn root(&self) -> Digest {
        self.root.expect("the last update covered all memory, and has ended")
    }

    /// The size of the pages that are not zero, as of the last update.
    pub fn used_bytes(&self) -> u64 {
        self.used * PAGE_BYTES as u64
    }

    /// A mark of this moment: [`Tree::changed_since`] gives what is found changed by updates that begin later. Marks are this tree's
    /// own.
    pub fn mark(&mut self) -> Mark {
        self.written.mark();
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
    pub(crate) fn page_hash(&self, number: usize) -> Option<&Digest> {
        self.branches.get(&(number / BRANCH_PAGES))?.page_hash(number)
    }

    /// The pages from `first` on that are not zero, as of the last update, ascending.
    pub(crate) fn used_from(&self, first: usize) -> impl Iterator<Item = usize> {
        self.branches
            .range(first / BRANCH_PAGES..)
            .flat_map(move |(number, branch)| {
                (first.max(number * BRANCH_PAGES)..(number + 1) * BRANCH_PAGES)
                    .filter(|page| branch.page_hash(*page).is_some())
            })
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
pub(crate) fn root(ram: &Ram) -> Digest {
    let pages: Vec<_> = ram
        .nonzero_pages()
        .map(|(number, page)| (number, page_hash(page)))
        .collect();
    root_of(ram, &pages)
}

/// The same if it had these ascending `pages`, by their numbers and hashes.
pub(crate) fn root_of(ram: &Ram, pages: &[(usize, Digest)]) -> Digest {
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
mod test;
