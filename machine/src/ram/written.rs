//! What follows from the written pages of a memory before anybody hashes them.

use std::sync::atomic::Ordering::Relaxed;

use super::leaf::{LEAF_PAGES, bit};
use super::pages::in_word;
use super::{PAGE_BYTES, Ram};

/// One page in so many is a sample. It is a prime, so no aligned table has all or none of them.
pub(crate) const SAMPLE_EVERY: usize = 509;

/// One of several equal parts of a memory. They are interleaved, so each has its share of the busy pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    pub(crate) number: usize,
    pub(crate) of: usize,
}

impl Part {
    /// All memory.
    pub const ALL: Part = Part { number: 0, of: 1 };

    pub(super) fn leaves(self, ram: &Ram) -> impl Iterator<Item = usize> + use<> {
        (self.number..ram.pages.written.len()).step_by(self.of)
    }
}

/// Each set of pages has a word for each leaf, and lacks those that were written after the last [`Written::collect`].
pub(crate) struct Written {
    /// No digest has asked for them yet.
    pub(super) stale: Vec<u64>,
    /// They may differ from those of the snapshot that is being taken.
    uncopied: Vec<u64>,
    /// Those since the last mark, and those before it.
    unmarked: Vec<u64>,
    marked: Vec<u64>,
    /// The checksum of each sample, and the one that it had at the last [`Written::sample`].
    samples: Vec<[u32; 2]>,
    zero_sum: u32,
}

impl Written {
    pub(super) fn new(ram: &Ram) -> Written {
        let (none, zero_sum) = (|| vec![0; ram.pages.written.len()], crc32fast::hash(&[0; PAGE_BYTES]));
        Written {
            stale: none(),
            uncopied: none(),
            unmarked: none(),
            marked: none(),
            samples: vec![[zero_sum; 2]; ram.length.div_ceil(PAGE_BYTES * SAMPLE_EVERY)],
            zero_sum,
        }
    }

    /// Takes the written pages of `part`, and returns them in ascending order. Each engine must learn of them before it runs again.
    pub(crate) fn collect(&mut self, ram: &Ram, part: Part) -> Vec<u32> {
        let mut pages = Vec::new();
        for leaf in part
            .leaves(ram)
            .filter(|leaf| ram.pages.written[*leaf].load(Relaxed) != 0)
        {
            let bits = ram.pages.written[leaf].swap(0, Relaxed);
            for set in [&mut self.stale, &mut self.uncopied, &mut self.unmarked] {
                set[leaf] |= bits;
            }
            pages.extend(in_word(leaf, bits).map(|page| page as u32));
            let sample = (leaf * LEAF_PAGES).next_multiple_of(SAMPLE_EVERY);
            if sample / LEAF_PAGES == leaf && bits & bit(sample) != 0 {
                self.samples[sample / SAMPLE_EVERY][0] = crc32fast::hash(ram.page(sample));
            }
        }
        pages
    }

    /// How many samples have changed since the last call, and how many are not zero. Both follow from the contents alone.
    pub(crate) fn sample(&mut self, ram: &Ram) -> [usize; 2] {
        let (mut changed, mut used) = (0, 0);
        for (page, [now, before]) in (0..).step_by(SAMPLE_EVERY).zip(&mut self.samples) {
            if ram.pages.written[page / LEAF_PAGES].load(Relaxed) & bit(page) != 0 {
                *now = crc32fast::hash(ram.page(page));
            }
            changed += usize::from(std::mem::replace(before, *now) != *now);
            used += usize::from(*now != self.zero_sum);
        }
        [changed, used]
    }

    pub(super) fn mark(&mut self) {
        for (unmarked, marked) in self.unmarked.iter_mut().zip(&mut self.marked).filter(|it| *it.0 != 0) {
            *marked |= std::mem::take(unmarked);
        }
    }

    /// How many pages were written since the last mark: for the first time, and again.
    pub(crate) fn since_mark(&self, ram: &Ram) -> [u64; 2] {
        let since = ram
            .pages
            .written
            .iter()
            .zip(&self.unmarked)
            .map(|(new, old)| new.load(Relaxed) | old);
        let count = |bits: u64| u64::from(bits.count_ones());
        since
            .zip(&self.marked)
            .filter(|(since, _)| *since != 0)
            .fold([0; 2], |[first, again], (since, before)| {
                [first + count(since & !before), again + count(since & before)]
            })
    }

    /// Any page may differ from a snapshot that has the pages `kept`.
    pub(crate) fn forget_copies(&mut self, kept: impl Iterator<Item = usize>) {
        self.uncopied = self
            .marked
            .iter()
            .zip(&self.unmarked)
            .map(|(one, other)| one | other)
            .collect();
        for page in kept {
            // The snapshot may be of a larger memory.
            self.uncopied.resize(self.uncopied.len().max(page / LEAF_PAGES + 1), 0);
            self.uncopied[page / LEAF_PAGES] |= bit(page);
        }
    }

    /// The lowest such page from `first` on.
    pub(crate) fn next_uncopied(&self, first: usize) -> Option<usize> {
        let words = self.uncopied.iter().enumerate().skip(first / LEAF_PAGES);
        words
            .flat_map(|(leaf, bits)| in_word(leaf, *bits))
            .find(|page| *page >= first)
    }

    pub(crate) fn note_copied(&mut self, page: usize) {
        self.uncopied[page / LEAF_PAGES] &= !bit(page);
    }
}
