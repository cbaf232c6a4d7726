//! A copy whose guest is in another process. That process only reads the file of blocks. The node writes it, and lends its slots.

#![allow(clippy::must_use_candidate)] // only our own crates use it

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use machine::disk::{Hashed, Lender, Loans, Scratch, Slot, Slots};

use super::{IN_MEMORY_MAX, LocalCopy};
use crate::files::scratch::ScratchFile;

/// The guest may wait for the lock of the loans meanwhile.
const COMPACTED_AT_ONCE: usize = 1024;

/// The node's side.
pub struct Lending {
    copy: Arc<LocalCopy>,
    loans: Mutex<Loans>,
}

impl Lending {
    /// Nothing of `copy` is lent yet.
    pub fn of(copy: Arc<LocalCopy>) -> Lending {
        let loans = Mutex::new(Loans::of(Arc::clone(&copy.slots)));
        Lending { copy, loans }
    }

    /// Whose slots it lends.
    pub fn copy(&self) -> &Arc<LocalCopy> {
        &self.copy
    }

    /// The slots that the guest has.
    pub fn loans(&self) -> MutexGuard<'_, Loans> {
        self.loans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The file for [`Borrowed::new`].
    ///
    /// # Errors
    /// It cannot be opened again.
    pub fn reader(&self) -> io::Result<File> {
        self.copy.file.reader()
    }

    /// Lends a slot that has its contents. Returns its number and checksum, for [`Borrowed::adopt`].
    pub fn lend(&self, slot: Slot) -> (u32, u32) {
        let number = self.loans().lend(slot);
        (number, self.copy.file.expected(number))
    }

    /// Lends a slot with the contents of each block.
    pub fn store(&self, blocks: &[Hashed<'_>]) -> Vec<(u32, u32)> {
        let slots = self.copy.slots.store(blocks);
        slots.into_iter().map(|slot| self.lend(slot)).collect()
    }

    /// See [`Loans::compact`].
    pub fn compact(&self) {
        let mut next = Some(0);
        while let Some(first) = next {
            next = self.loans().compact(first, COMPACTED_AT_ONCE);
        }
    }
}

/// The guest's way to a [`Lending`].
pub trait Owner: Send + Sync {
    /// See [`Lending::store`].
    fn store(&self, blocks: &[Hashed<'_>]) -> Vec<(u32, u32)>;

    /// See [`Loans::take_back`].
    fn give_back(&self, number: u32);

    /// Reads slots that are damaged. The node mends them first.
    fn read(&self, first: u32, buffer: &mut [u8]);
}

/// The guest's side.
#[derive(Clone)]
pub struct Borrowed {
    /// For its disks.
    pub slots: Arc<Slots>,
    file: Arc<ScratchFile>,
}

impl Borrowed {
    /// `file` is the [reader](Lending::reader) of `owner`.
    pub fn new(file: File, owner: Arc<dyn Owner>) -> Borrowed {
        let file = Arc::new(ScratchFile::over(file, Path::new("")));
        let access = || {
            let (file, owner) = (Arc::clone(&file), Arc::clone(&owner));
            Box::new(Access { file, owner })
        };
        let slots = Slots::borrowed(access(), IN_MEMORY_MAX, access());
        Borrowed { slots, file }
    }

    /// See [`Lending::lend`].
    pub fn adopt(&self, (number, sum): (u32, u32)) -> Slot {
        self.file.expect(number, sum);
        self.slots.adopt(number)
    }
}

struct Access {
    file: Arc<ScratchFile>,
    owner: Arc<dyn Owner>,
}

impl Scratch for Access {
    fn read(&self, first: u32, buffer: &mut [u8]) {
        if self.file.load(first, buffer).is_err() {
            self.owner.read(first, buffer);
        }
    }

    fn write(&self, _first: u32, _contents: &[u8]) {
        unreachable!("the lender writes borrowed slots");
    }
}

impl Lender for Access {
    fn store(&self, blocks: &[Hashed<'_>]) -> Vec<u32> {
        let lent = self.owner.store(blocks);
        lent.iter().for_each(|(number, sum)| self.file.expect(*number, *sum));
        lent.into_iter().map(|(number, _)| number).collect()
    }

    fn give_back(&self, number: u32) {
        self.owner.give_back(number);
    }
}
