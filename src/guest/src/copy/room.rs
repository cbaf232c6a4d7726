//! Gives earlier checkpoints up before the disk is full, and keeps new ones out of its reserve. Each host decides that for itself, so it
//! needs no store.

use std::io;
use std::sync::atomic::Ordering;

use machine::disk::BLOCK_BYTES;
use quorate_host::space::{Space, is_short};
use quorate_membership::budget::checkpoint_limit;
use tracing::warn;

use super::load::reopen;
use super::{Directory, LocalCopy, State};
use crate::checkpoint::evidence;
use crate::settings::Config;

/// A checkpoint with fewer blocks is always written: it costs the reserve next to nothing, and lets the log go.
const FEW_BLOCKS: usize = 256;

/// For a node that starts: on a full disk, the store for which it would wait cannot run either.
pub fn make_room(config: &Config) {
    let directory = Directory::of(&config.state_dir, &config.cluster.machine);
    if !is_short(directory.path(), 0) {
        return;
    }
    directory.remove_unused("", &[]);
    // What is wrong with the copy shows when it is loaded.
    if let Some(head) = directory.head()
        && let Ok(opened) = reopen(&directory, &head.listing(), false)
    {
        opened.copy.index.store(head.index().0, Ordering::Release);
        let _ = opened.copy.give_way(&mut opened.copy.state(), 0);
    }
}

impl LocalCopy {
    pub(super) fn free_bytes(&self) -> u64 {
        Space::at(self.directory.path()).map_or(0, |space| space.free_bytes)
    }

    /// Whether a checkpoint may write so many more `blocks`. So many bytes were free when it began.
    pub(super) fn check_space(&self, blocks: usize, free_bytes: u64) -> io::Result<()> {
        let needed = |space: Space| checkpoint_limit(free_bytes, space.floor_bytes) + (blocks * BLOCK_BYTES) as u64;
        match Space::at(self.directory.path()) {
            Some(space) if blocks >= FEW_BLOCKS && space.free_bytes < needed(space) => {
                let what = format!(
                    "the disk has only {} MiB left, which the store needs",
                    space.free_bytes >> 20
                );
                Err(io::Error::new(io::ErrorKind::StorageFull, what))
            }
            _ => Ok(()),
        }
    }

    /// The same, but earlier checkpoints give way first.
    pub(super) fn find_space(&self, blocks: usize, free_bytes: u64) -> io::Result<()> {
        self.check_space(blocks, free_bytes).or_else(|_| {
            self.give_way(&mut self.state(), (blocks * BLOCK_BYTES) as u64)?;
            self.check_space(blocks, free_bytes)
        })
    }

    /// Frees space until so many further `bytes` fit, or only its newest checkpoint is left.
    pub(super) fn give_way(&self, state: &mut State, bytes: u64) -> io::Result<()> {
        let is_short = || is_short(self.directory.path(), bytes);
        if is_short() {
            evidence::give_way(self.directory.path());
        }
        while is_short() && state.fetched.is_none() {
            state.history.release(&self.slots);
            self.slots.shrink(0, usize::MAX, |numbers| self.file.discard(numbers));
            let oldest = self.directory.checkpoints().indexes().first().copied();
            let Some(oldest) = oldest.filter(|oldest| Some(*oldest) < self.checkpoint() && is_short()) else {
                break;
            };
            if !std::mem::replace(&mut state.has_given_way, true) {
                warn!("this host is short of space, so it keeps fewer checkpoints than the settings ask for");
            }
            state.history.remove(&self.directory, oldest)?;
        }
        Ok(())
    }
}
