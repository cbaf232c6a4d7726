//! Mends the copy with blocks that other hosts send, or that an earlier checkpoint and the log give again. Their hashes prove them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use machine::disk::BLOCK_BYTES;
use quorate_protocol::log::{Entry, Index, Log};
use quorate_store::checkpoints::contents;
use quorate_store::member::archive_url;
use quorate_store::transfer::available;
use quorate_store::{AnyLog, Header, Missing, Place, Store};
use tokio::runtime::Runtime;

use super::{Block, Rescue};
use crate::checkpoint::{Loaded, has_contents, load};
use crate::copy::open_store;
use crate::recovery::{PAGE, following};
use crate::state::Guest;

/// How long a store is tried for so many blocks.
const TIMEOUT: Duration = Duration::from_secs(5);
const PAGE_BLOCKS: usize = 2048;

/// The damaged contents in a copy's `file`: a block that has each, and its slots.
struct Damage<'a> {
    file: &'a File,
    by_hash: BTreeMap<[u8; 32], (Place, Vec<u32>)>,
}

impl Damage<'_> {
    fn places(&self) -> Vec<Place> {
        self.by_hash.values().map(|it| it.0).collect()
    }

    fn offer(&mut self, contents: &[u8]) -> io::Result<()> {
        let mut slots = self
            .by_hash
            .remove(blake3::hash(contents).as_bytes())
            .into_iter()
            .flat_map(|it| it.1);
        slots.try_for_each(|slot| self.file.write_all_at(contents, u64::from(slot) * BLOCK_BYTES as u64))
    }
}

impl Rescue<'_> {
    pub(super) fn mend(&self, file: &File) -> io::Result<()> {
        let mut damage = Damage {
            file,
            by_hash: BTreeMap::new(),
        };
        for block in self.kept.blocks()? {
            let (place, slot) = block?;
            if has_contents(&place) && self.kept.read(place, slot).is_none() {
                damage
                    .by_hash
                    .entry(place.hash)
                    .or_insert((place, Vec::new()))
                    .1
                    .push(slot);
            }
        }
        if damage.by_hash.is_empty() {
            return Ok(());
        }
        let (runtime, machine) = (
            &tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            &self.config.cluster.machine,
        );
        // The archive answers without a quorum, too.
        let archive = archive_url(&self.config.state_dir, machine);
        let stores = [
            runtime.block_on(open_store(self.config, TIMEOUT, Missing::Refuse)).ok(),
            runtime
                .block_on(quorate_store::open(&archive, machine, TIMEOUT, Missing::Refuse))
                .ok(),
        ];
        for store in stores.iter().flatten() {
            for places in damage.places().chunks(PAGE_BLOCKS) {
                let sent = runtime.block_on(available(store, self.kept.entry.index, places.to_vec()));
                sent.iter()
                    .flatten()
                    .flatten()
                    .try_for_each(|block| damage.offer(&block.bytes))?;
            }
            let replayed = self.replayed(&History { store, runtime }, &damage.places());
            for block in replayed.iter().flat_map(|guest| guest.changed_since(None)) {
                if let Some(contents) = block.contents.filter(|_| damage.by_hash.contains_key(&block.hash)) {
                    damage.offer(&contents.bytes()[..])?;
                }
            }
        }
        file.sync_data()
    }

    /// The guest at the copy's checkpoint. It differs from that if it has read a block that is lost.
    fn replayed(&self, history: &History<'_>, damaged: &[Place]) -> Option<Guest> {
        let (&History { store, runtime }, end) = (history, self.kept.entry.index);
        let first = history.before(damaged, end)?;
        let header = runtime.block_on(store.header(first)).ok()??;
        let (guest, ..) = self
            .assemble(&header.description, history.blocks(first), &Arc::default())
            .ok()?;
        let Loaded { mut guest, mut start } = runtime.block_on(load::in_log(store, guest, first)).ok()?;
        while start.end.index < end {
            let rows = runtime.block_on(store.tail(start.end.index.next(), PAGE)).ok()?;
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

struct History<'a> {
    store: &'a AnyLog,
    runtime: &'a Runtime,
}

impl History<'_> {
    /// The newest checkpoint before `end` that has as few of the `damaged` blocks as the oldest. `None`: that has all of them.
    fn before(&self, damaged: &[Place], end: Index) -> Option<Index> {
        let any = damaged.first()?;
        let has = |header: &Header, place: &Place| {
            let found = self.runtime.block_on(self.store.blocks(
                header.index,
                Some((place.space, place.number - 1)),
                1,
            ));
            found.map(|found| found.iter().any(|it| it.place == *place))
        };
        let agreed = self.runtime.block_on(self.store.agreed()).ok()?;
        // A damaged index spoils all checkpoints up to the one that has replaced it.
        let agreed = &agreed[agreed.partition_point(|it| has(it, any).is_err())..];
        let oldest = agreed.first()?;
        if damaged.len() > PAGE_BLOCKS {
            return Some(oldest.index);
        }
        let mut newer = Vec::new();
        for place in damaged {
            newer.extend((!has(oldest, place).ok()?).then_some(place));
        }
        newer.first()?;
        let usable =
            agreed.partition_point(|it| it.index < end && newer.iter().all(|place| has(it, place) == Ok(false)));
        Some(agreed[..usable].last()?.index)
    }

    fn blocks(&self, index: Index) -> impl Iterator<Item = io::Result<Block>> {
        let (mut page, mut after) = (Vec::new().into_iter(), None);
        std::iter::from_fn(move || {
            if page.len() == 0 {
                match self
                    .runtime
                    .block_on(self.store.blocks(index, after, PAGE_BLOCKS as u32))
                {
                    Ok(blocks) => page = blocks.into_iter(),
                    Err(error) => return Some(Err(io::Error::other(error))),
                }
            }
            let block = page.next()?;
            after = Some((block.place.space, block.place.number));
            Some(Ok((block.place, contents(&block).unwrap_or_default().map(Vec::from))))
        })
    }
}
