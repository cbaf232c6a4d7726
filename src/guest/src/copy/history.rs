//! The checkpoints that a copy keeps for a store without blocks, each as a file `checkpoint.N`. They share slots with the running disks.
//!
//! A checkpoint is added before it is confirmed, and is removed when the store lists later ones, but not this one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use machine::disk::{Hold, Slots};
use quorate_protocol::log::Index;
use quorate_store::copies::{file_contents, file_name};
use quorate_store::{Header, ReadableState};

use super::Directory;
use super::directory::Head;
use super::index::{Record, Runs};
use super::journal::unless_gone;

/// So many checkpoints that were not confirmed stay when another one is added.
const UNCONFIRMED_MAX: usize = 1;

#[derive(Default)]
pub(super) struct History {
    /// What keeps the blocks of each checkpoint that this process has added or loaded.
    holds: BTreeMap<Index, Vec<Arc<Hold>>>,
    unconfirmed: BTreeSet<Index>,
    inherited: Inherited,
}

/// What an earlier process has left in the file of blocks.
#[derive(Default)]
struct Inherited {
    checkpoints: BTreeSet<Index>,
    /// Slots, by the newest checkpoint that may have them. They are freed when that and all older ones are gone.
    numbers: BTreeMap<Index, Vec<u32>>,
}

impl History {
    /// Of the file of blocks with this `id` and `length`. The slots of `runs` are `used`, and it adds those of its checkpoints.
    pub(super) fn open(directory: &Directory, (id, length): (&str, u64), runs: &Runs, used: &mut Vec<bool>) -> History {
        let (mut inherited, mut known) = (Inherited::default(), runs.clone());
        for (index, listing) in directory.listings().into_iter().rev().filter(|(_, it)| it.id == id) {
            inherited.checkpoints.insert(index);
            let take = |record: Record| {
                let slot = record.slot as usize;
                if record.is_filled() && u64::from(record.slot) < length && used.get(slot) != Some(&true) {
                    used.resize(used.len().max(slot + 1), false);
                    used[slot] = true;
                    inherited.numbers.entry(index).or_default().push(record.slot);
                }
            };
            // What cannot be read is of no use to the member either.
            if let Ok(runs) = directory.checkpoints().runs(&listing.runs)
                && runs.beyond(&known, take).is_ok()
            {
                known = runs;
            }
        }
        History {
            inherited,
            ..History::default()
        }
    }

    /// These slots belong only to the checkpoint that the directory had before this process.
    pub(super) fn inherit(&mut self, numbers: BTreeSet<u32>) {
        let newest = self.inherited.checkpoints.last().copied().unwrap_or_default();
        self.inherited.numbers.entry(newest).or_default().extend(numbers);
    }

    /// Frees what it has inherited, unless a checkpoint needs it. The directory names the one that this process has loaded, or a later one.
    pub(super) fn release(&mut self, slots: &Arc<Slots>) {
        let oldest = self.inherited.checkpoints.first().copied().unwrap_or(Index(u64::MAX));
        let freed = self.inherited.numbers.extract_if(..oldest, |_, _| true);
        freed
            .flat_map(|(_, numbers)| numbers)
            .for_each(|number| drop(slots.adopt(number)));
    }

    /// The process has loaded `head`, whose blocks have this `hold`. It is added if it `is_listed`.
    pub(super) fn begin_with(
        &mut self,
        directory: &Directory,
        head: &Head,
        is_listed: bool,
        hold: Option<Arc<Hold>>,
    ) -> io::Result<()> {
        if directory.checkpoints().listing(head.index()) == Some(head.listing()) {
            self.holds.insert(head.index(), Vec::from_iter(hold));
        } else if is_listed {
            self.add(directory, (head, ReadableState::default()), Vec::from_iter(hold))?;
        }
        self.confirm(head.index());
        Ok(())
    }

    pub(super) fn has(&self, index: Index) -> bool {
        self.holds.contains_key(&index)
    }

    /// The blocks of `head` are on the disk.
    pub(super) fn add(
        &mut self,
        directory: &Directory,
        (head, readable): (&Head, ReadableState),
        holds: Vec<Arc<Hold>>,
    ) -> io::Result<()> {
        while self.unconfirmed.len() > UNCONFIRMED_MAX
            && let Some(oldest) = self.unconfirmed.first()
        {
            self.remove(directory, *oldest)?;
        }
        // First, because the file may exist although its write fails.
        self.holds.entry(head.index()).or_default().extend(holds);
        self.unconfirmed.insert(head.index());
        let contents = file_contents(&head.listing(), head.description.clone(), readable);
        directory.publish(&file_name(head.index()), &contents)
    }

    pub(super) fn confirm(&mut self, index: Index) {
        self.unconfirmed.remove(&index);
    }

    pub(super) fn remove(&mut self, directory: &Directory, index: Index) -> io::Result<()> {
        unless_gone(std::fs::remove_file(directory.path().join(file_name(index))))?;
        self.holds.remove(&index);
        self.unconfirmed.remove(&index);
        self.inherited.checkpoints.remove(&index);
        Ok(())
    }

    /// Removes the checkpoints that the store has given up. It has the `agreed` ones, ascending; `None`: it needs no copy's.
    pub(super) fn retire(&mut self, directory: &Directory, agreed: Option<&[Header]>) -> io::Result<()> {
        let is_needed = |index: Index| {
            agreed.is_some_and(|agreed| {
                agreed.last().is_none_or(|newest| index > newest.index) || agreed.iter().any(|it| it.index == index)
            })
        };
        let mut all = directory.checkpoints().indexes();
        all.extend(self.holds.keys().chain(&self.inherited.checkpoints));
        all.into_iter()
            .filter(|index| !is_needed(*index))
            .try_for_each(|index| self.remove(directory, index))
    }
}
