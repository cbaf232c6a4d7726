//! Takes snapshots in bounded memory, and without a long pause.
//!
//! A snapshot copies at most [`COPIED_MAX`] pages of the guest's memory. If more have changed, they go into the copy's file. Those that
//! have stayed the same for a second go there ahead of the snapshot, so the guest stands still only for the pages that it keeps writing.

use std::collections::BTreeMap;
use std::sync::Arc;

use machine::disk::{Contents, Slot};
use machine::state::parts::{Block, Mark, Space};
use quorate_protocol::log::{Entry, Index, StateDigest};
use quorate_store::{Place, space_number};
use tracing::debug;

use super::{LocalCopy, Taken};
use crate::checkpoint::{Draft, Record};
use crate::state::Guest;

/// 32 MiB.
const COPIED_MAX: usize = 8192;
/// Between two looks at the memory, in nanoseconds of agreed time. Votes come once a second, a little sooner or later.
const LOOK_EVERY_NS: u64 = 500_000_000;

/// Pages of the guest's memory that are in the file already.
#[derive(Default)]
pub struct Ahead {
    /// By their numbers, with their hashes.
    written: BTreeMap<i64, ([u8; 32], Arc<Slot>)>,
    /// The other changed pages at the last look, ascending, with a part of their hashes.
    seen: Vec<(i64, u64)>,
    looked_at_ns: u64,
}

impl Ahead {
    /// Writes some of the pages that changed `since`. The guest's digest was just computed.
    pub fn look(&mut self, copy: &LocalCopy, guest: &Guest, since: Option<&Mark>) {
        if guest.time().0 < self.looked_at_ns + LOOK_EVERY_NS {
            return;
        }
        self.looked_at_ns = guest.time().0;
        let mut pages = self.unwritten(copy, guest, since);
        let seen = std::mem::take(&mut self.seen);
        if pages.len() > COPIED_MAX / 2 {
            let short = |(number, hash, _): &Page<'_>| (*number, u64::from_le_bytes(*hash.first_chunk().expect("32")));
            self.seen = pages.iter().map(short).collect();
            self.seen.sort_unstable();
            pages.retain(|page| seen.binary_search(&short(page)).is_ok());
            self.write(copy, &pages);
        }
    }

    /// The draft of `guest` after `entry`; see [`Draft::take`].
    pub fn take(
        &mut self,
        copy: &LocalCopy,
        (guest, entry): (&mut Guest, &Entry),
        digest: StateDigest,
        base: Option<(Index, &Mark)>,
        record: &mut Record,
    ) -> Taken {
        guest.machine_mut().spill_to(&copy.slots);
        let pages = self.unwritten(copy, guest, base.map(|(_, mark)| mark));
        self.write(copy, pages.get(COPIED_MAX..).unwrap_or_default());
        let in_file = |place: &Place| {
            let (hash, slot) = self.written.get(&place.number)?;
            (place.space == space_number(Space::Memory) && *hash == place.hash).then_some(slot)
        };
        let draft = Draft::take_with(guest, digest, base, record, |place| {
            in_file(place).map(|slot| slot.lend())
        });
        let lent = draft
            .lent
            .iter()
            .filter_map(|(place, _)| Some((place, Arc::clone(in_file(place)?))));
        let lent: Vec<(&Place, Arc<Slot>)> = lent.collect();
        let again = |(place, slot): &(&Place, Arc<Slot>)| (place.number, (place.hash, Arc::clone(slot)));
        self.written = lent.iter().map(again).collect();
        Taken {
            pages: lent.into_iter().map(|(place, slot)| (place.number, slot)).collect(),
            snapshot: Arc::new(draft),
            row: entry.to_row_again(),
            hold: Arc::new(copy.slots.hold()),
        }
    }

    /// The pages that changed `since`, are not zero, and are not in the file.
    fn unwritten<'a>(&mut self, copy: &LocalCopy, guest: &'a Guest, since: Option<&Mark>) -> Vec<Page<'a>> {
        let page = |block: Block<'a>| {
            let (number, Some(Contents::Memory(bytes))) = (block.number.cast_signed(), block.contents) else {
                return None;
            };
            let is_written = self.written.get(&number).is_some_and(|(hash, _)| *hash == block.hash);
            (!is_written).then_some((number, block.hash, bytes.as_slice()))
        };
        let memory = guest
            .changed_since(since)
            .take_while(|block| block.space == Space::Memory);
        let mut pages: Vec<Page<'a>> = memory.filter_map(page).collect();
        // Release 0.2.0 takes a slot with two owners for damage, and runs with no listed copy.
        if copy.is_listed() && !pages.is_empty() {
            self.share(copy, guest.changed_since(since), &mut pages);
        }
        pages
    }

    /// Takes out the `pages` that are in the file as one of the `changed` blocks of a disk. The guest's page cache has what it has written.
    fn share<'a>(&mut self, copy: &LocalCopy, changed: impl Iterator<Item = Block<'a>>, pages: &mut Vec<Page<'_>>) {
        let in_file = |block: Block<'a>| match block.contents? {
            Contents::Scratch(slot) => Some((block.hash, slot)),
            Contents::Memory(_) => None,
        };
        let on_disks: BTreeMap<[u8; 32], &Slot> = changed.filter_map(in_file).collect();
        pages.retain(|(number, hash, _)| {
            let slot = on_disks
                .get(hash)
                .filter(|slot| slot.lend().number_in(&copy.slots).is_some());
            self.written
                .extend(slot.map(|slot| (*number, (*hash, Arc::new(slot.share())))));
            slot.is_none()
        });
    }

    /// If the disk is full, they are copied like the others, and keeping the checkpoint says so.
    fn write(&mut self, copy: &LocalCopy, pages: &[Page<'_>]) {
        let contents: Vec<&[u8]> = pages.iter().map(|(_, _, bytes)| *bytes).collect();
        match copy.store(&contents) {
            Ok(slots) => {
                copy.offer(pages.iter().map(|(_, hash, _)| *hash).zip(&slots));
                let written = |((number, hash, _), slot): (&Page<'_>, Slot)| (*number, (*hash, Arc::new(slot)));
                self.written.extend(pages.iter().zip(slots).map(written));
            }
            Err(error) => debug!(%error, "the guest's memory pages cannot be written ahead of the checkpoint"),
        }
    }
}

/// Number, hash and contents.
type Page<'a> = (i64, [u8; 32], &'a [u8]);
