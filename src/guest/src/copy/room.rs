//! Gives earlier checkpoints up before the disk is full. Each host decides that for itself, so it needs no store.

use std::io;
use std::sync::atomic::Ordering;

use quorate_host::space::is_short;
use tracing::warn;

use super::load::reopen;
use super::{Directory, LocalCopy, State};
use crate::settings::Config;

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
    /// Frees space until so many further `bytes` fit, or only its newest checkpoint is left.
    pub(super) fn give_way(&self, state: &mut State, bytes: u64) -> io::Result<()> {
        let is_short = || is_short(self.directory.path(), bytes);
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
