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

/// What an earlier process has left in the file of blocks. It is freed when all of its checkpoints are gone.
#[derive(Default)]
struct Inherited {
    checkpoints: BTreeSet<Index>,
    numbers: Vec<u32>,
}

impl History {
    /// Of the file of blocks with this `id` and `length`. Marks the slots as `used` that its checkpoints may have.
    pub fn open(directory: &Directory, (id, length): (&str, u64), used: &mut Vec<bool>) -> History {
        let (mut inherited, mut runs) = (Inherited::default(), BTreeSet::new());
        for (index, listing) in directory.listings().into_iter().filter(|(_, it)| it.id == id) {
            inherited.checkpoints.insert(index);
            runs.extend(listing.runs);
        }
        // What cannot be read is of no use to the member either.
        let runs = runs
            .into_iter()
            .filter_map(|name| directory.checkpoints().runs(&[name]).ok()?.from(0).ok());
        for record in runs.flat_map(|run| run.map_while(Result::ok)) {
            let slot = record.slot as usize;
            if record.is_filled() && u64::from(record.slot) < length && used.get(slot) != Some(&true) {
                used.resize(used.len().max(slot + 1), false);
                used[slot] = true;
                inherited.numbers.push(record.slot);
            }
        }
        History {
            inherited,
            ..History::default()
        }
    }

    /// These slots belong only to the checkpoint that the directory had before this process.
    pub fn inherit(&mut self, numbers: BTreeSet<u32>) {
        self.inherited.numbers.extend(numbers);
    }

    /// Frees what it has inherited, unless a checkpoint needs it. The directory names the one that this process has loaded, or a later one.
    pub fn release(&mut self, slots: &Arc<Slots>) {
        if self.inherited.checkpoints.is_empty() {
            let numbers = std::mem::take(&mut self.inherited.numbers);
            numbers.into_iter().for_each(|number| drop(slots.adopt(number)));
        }
    }

    /// The process has loaded `head`, whose blocks have this `hold`. It is added if it `is_listed`.
    pub fn begin_with(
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

    pub fn has(&self, index: Index) -> bool {
        self.holds.contains_key(&index)
    }

    /// The blocks of `head` are on the disk.
    pub fn add(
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

    pub fn confirm(&mut self, index: Index) {
        self.unconfirmed.remove(&index);
    }

    fn remove(&mut self, directory: &Directory, index: Index) -> io::Result<()> {
        unless_gone(std::fs::remove_file(directory.path().join(file_name(index))))?;
        self.holds.remove(&index);
        self.unconfirmed.remove(&index);
        self.inherited.checkpoints.remove(&index);
        Ok(())
    }

    /// Removes the checkpoints that the store has given up. It has the `agreed` ones, ascending; `None`: it needs no copy's.
    pub fn retire(&mut self, directory: &Directory, agreed: Option<&[Header]>) -> io::Result<()> {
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
