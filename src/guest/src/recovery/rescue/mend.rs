//! Mends the copy with blocks that an earlier checkpoint and the log give again. Their hashes prove them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use machine::disk::BLOCK_BYTES;
use quorate_protocol::log::{Entry, Log};
use quorate_store::{Header, Place, Store};

use super::Rescue;
use super::watch::Watched;
use crate::checkpoint::{Loaded, has_contents, load};
use crate::files::images::networks;
use crate::recovery::{PAGE, following};
use crate::state::Guest;

/// So many of the damaged blocks choose the checkpoint.
const SAMPLE: usize = 16;

impl Rescue<'_> {
    pub(super) fn recompute(&self, blocks: &File) -> io::Result<()> {
        let (mut slots, mut sample) = (BTreeMap::<_, Vec<u32>>::new(), Vec::new());
        for block in self.kept.blocks()? {
            let (place, slot) = block?;
            if has_contents(&place) && self.kept.read(place, slot).is_none() {
                slots.entry(place.hash).or_default().push(slot);
                sample.extend((sample.len() < SAMPLE).then_some(place));
            }
        }
        for block in self
            .replayed(&sample)
            .iter()
            .flat_map(|guest| guest.changed_since(None))
        {
            for slot in slots.remove(&block.hash).unwrap_or_default() {
                let contents = block.contents.ok_or(io::ErrorKind::InvalidData)?.bytes();
                blocks.write_all_at(&contents[..], u64::from(slot) * BLOCK_BYTES as u64)?;
            }
        }
        blocks.sync_data()
    }

    /// The guest at the copy's checkpoint, from the newest one that needs none of the `damaged` blocks.
    fn replayed(&self, damaged: &[Place]) -> Option<Guest> {
        let (store, end) = (
            self.store.as_ref().filter(|_| !damaged.is_empty())?,
            self.kept.entry.index,
        );
        let needs = |header: &Header, place: &Place| {
            let found = self
                .runtime
                .block_on(store.blocks(header.index, Some((place.space, place.number - 1)), 1));
            found.is_ok_and(|found| found.iter().any(|it| it.place == *place))
        };
        let agreed = self.runtime.block_on(store.agreed()).ok()?;
        let usable = agreed.partition_point(|it| it.index < end && !damaged.iter().any(|place| needs(it, place)));
        let (cluster, first) = (&self.config.cluster, agreed[..usable].last()?.index);
        let mut definition = self.files.definition(cluster, &self.genesis);
        for disk in &mut definition.disks {
            disk.image = Arc::new(Watched(Arc::clone(&disk.image), Arc::default()));
        }
        let Loaded { mut guest, mut start } = self
            .runtime
            .block_on(load::at(store, &definition, &networks(cluster), first))
            .ok()?;
        while start.end.index < end {
            let rows = self.runtime.block_on(store.tail(start.end.index.next(), PAGE)).ok()?;
            let mut entries = following(&start.end, rows.iter().map_while(|row| Entry::decode(row).ok())).peekable();
            entries.peek()?;
            for entry in entries.take_while(|it| it.index <= end) {
                guest.check_supply().ok()?;
                guest.apply(&entry);
                start.end = entry;
            }
        }
        guest.current_digest();
        Some(guest)
    }
}
