//! A guest with all that an executor needs beside it. It can pass from a shadow to an executor, and from one executor to the next.

use std::collections::BTreeMap;

use machine::Definition;
use machine::state::parts::{BLOCK_BYTES, Mark};
use quorate_guest::checkpoint::Record;
use quorate_guest::copy::drafter::Wait;
use quorate_guest::files::helpers;
use quorate_guest::state::{Guest, GuestError, LateDigest, NetworkConfig};
use quorate_host::crash;
use quorate_protocol::log::{Entry, Index};
use quorate_protocol::replica::{Unsaved, Written};

use super::digests::Digests;
use super::drafts::{self, Drafts};
use super::line::Line;
use crate::node::executor::messages::{Ask, CopyState};

/// Snapshots that are remembered until a later one is stored.
const MARKS_MAX: usize = 16;

/// A guest that is ready to run.
pub(super) struct RunningGuest {
    /// The guest.
    pub guest: Guest,
    /// Where memory and disks were at snapshots that a later one may build on.
    marks: BTreeMap<Index, Mark>,
    drafts: Drafts,
    pub(super) digests: Digests,
    /// The checkpoint that the next snapshot should build on is not in the database.
    base_lost: bool,
    /// That checkpoint, or the entry of the state that it began with.
    lost_at: Index,
}

impl RunningGuest {
    /// Call this on an executor's thread, whose process has so many `cores`.
    pub(super) fn new(mut guest: Guest, drafts: Drafts, cores: usize) -> RunningGuest {
        helpers::start_for(cores, guest.machine(), crash::runs_guest);
        // The first digest reads all memory: now, not while a client waits. A guest from a checkpoint is what is stored.
        let start = guest.current_digest().index;
        RunningGuest {
            marks: BTreeMap::from([(start, guest.mark())]),
            digests: Digests::new(&mut guest),
            lost_at: start,
            guest,
            drafts,
            base_lost: false,
        }
    }

    /// See [`Guest::resupply`].
    pub(super) fn resupply(
        &mut self,
        definition: &Definition,
        networks: &[NetworkConfig],
        cores: usize,
    ) -> Result<(), GuestError> {
        if let Some(next) = self.guest.resupply(definition, networks)? {
            helpers::start_for(cores, next, crash::runs_guest);
        }
        Ok(())
    }

    /// The last entry asked for a snapshot, and the digest after it is computed.
    pub(super) fn mark(&mut self) {
        self.marks.insert(self.guest.applied(), self.guest.mark());
        while self.marks.len() > MARKS_MAX {
            let needed = [self.guest.cluster_state().stored(), self.kept(&self.copy(Wait::Never))];
            let oldest = self.marks.keys().copied().find(|index| !needed.contains(&Some(*index)));
            self.marks.remove(&oldest.expect("more than two"));
        }
    }

    /// The next snapshot cannot build on the newest checkpoint, and has to bring everything.
    pub(super) fn lose_base(&mut self) {
        self.base_lost = true;
        self.lost_at = self
            .lost_at
            .max(self.guest.cluster_state().stored().unwrap_or_default());
    }

    /// The checkpoint at `stored` counts.
    pub(crate) fn forget_before(&mut self, stored: Index) {
        let oldest = self
            .kept(&self.copy(Wait::Never))
            .map_or(stored, |kept| kept.min(stored));
        self.marks.retain(|index, _| *index >= oldest);
        self.base_lost &= stored <= self.lost_at;
    }

    /// Call this between two entries. It does a slice of the next digest's work, if one is due.
    pub(crate) fn look_ahead(&mut self) {
        self.digests.look_ahead(&mut self.guest);
    }

    /// Only the node knows what is not synced.
    pub(super) fn unsaved(&mut self) -> Unsaved {
        let [fresh_bytes, rewritten_bytes] = self.guest.machine_mut().memory_written_bytes();
        Unsaved {
            at: self.guest.applied(),
            fresh_bytes,
            // A draft that has to bring everything protects what no checkpoint has.
            rewritten_bytes: if self.base_lost { 0 } else { rewritten_bytes },
            unsynced_bytes: 0,
        }
    }

    /// `entry` asks every node for its state, which has this `digest`. The draft `is_mine` if this node is to store it.
    pub(super) fn draft(&mut self, (entry, digest): (&Entry, LateDigest), is_mine: bool, record: &mut Record) {
        // After the final draft, and during a pause, the guest has nothing to wait for.
        let mut wait = Wait::Briefly;
        if entry.grant.ticks == 0 {
            self.guest.machine_mut().hash_some(usize::MAX);
            self.guest.machine_mut().free_deleted();
            wait = Wait::UntilDone;
        }
        let copy = self.copy(wait);
        let (stored, kept) = (self.guest.cluster_state().stored(), self.kept(&copy));
        let base = stored.filter(|stored| self.marks.contains_key(stored) && !self.base_lost);
        // Without a mark where the last one is, this node leaves it to others: everything is a lot.
        // But after a switch at which all nodes took over a whole state, none has such a mark.
        let is_newer = stored < self.marks.keys().next().copied();
        let uploads = is_mine && (self.base_lost || is_newer || base.is_some() == stored.is_some());
        // The next draft of a busy copy has these changes, too. If too many nodes leave this one out, the sequencer asks again.
        if !copy.is_busy {
            // One snapshot serves both: what changed since an earlier mark includes what changed since a later one.
            let base = if uploads { base } else { kept };
            let since = base.zip(kept.min(base).map(|since| &self.marks[&since]));
            self.drafts.begin(&mut self.guest, since, (digest, uploads), record);
        }
        self.mark();
    }

    /// Sends all of its state.
    pub(super) fn send_whole(&mut self, line: &Line, record: &mut Record) {
        drafts::send_whole(line, &mut self.guest, &self.drafts.slots, record);
    }

    /// What the guest has written to its disks.
    pub(super) fn written(&self) -> Written {
        let (stored, changes) = (self.guest.cluster_state().stored(), self.guest.machine().disk_changes());
        let since = self.marks.range(stored.unwrap_or_default()..).next();
        Written {
            held_bytes: self.guest.machine().disks_written_bytes(),
            bytes: changes * BLOCK_BYTES as u64,
            unstored_bytes: since.map_or(0, |(_, mark)| changes - mark.disk_changes()) * BLOCK_BYTES as u64,
            stored,
        }
    }

    fn copy(&self, wait: Wait) -> CopyState {
        self.drafts.line.ask(Ask::Copy(wait), &[], &mut [])
    }

    /// The newest mark that is not after the checkpoint of the `copy`.
    fn kept(&self, copy: &CopyState) -> Option<Index> {
        self.marks.range(..=copy.base?).next_back().map(|(index, _)| *index)
    }
}
