//! A guest with all that an executor needs beside it. It can pass from a shadow to an executor, and from one executor to the next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;

use machine::state::parts::{BLOCK_BYTES, Mark};
use machine::whole::Definition;
use quorate_guest::checkpoint::{Draft, Record};
use quorate_guest::copy::drafter::{Begun, Drafter, Progress, Wait};
use quorate_guest::copy::{Keeping, LocalCopy, Taken};
use quorate_guest::files::helpers;
use quorate_guest::state::{Effect, Guest, GuestError, LateDigest, NetworkConfig, Outcome};
use quorate_protocol::log::{AgreedTime, Entry, Index, StateDigest};
use quorate_protocol::replica::{Unsaved, Written};
use tokio::sync::mpsc::UnboundedSender;

use super::digests::Digests;
use super::{Crashes, confine_this_thread};

/// Snapshots that are remembered until a later one is stored.
const MARKS_MAX: usize = 16;

/// What an executor finds out between its reports.
pub(in crate::node) enum Notice {
    Vote(StateDigest),
    Unsaved(Unsaved),
}

/// A guest that is ready to run.
pub struct RunningGuest {
    /// The guest.
    pub guest: Guest,
    /// Where memory and disks were at snapshots that a later one may build on.
    marks: BTreeMap<Index, Mark>,
    /// The threads of its further processors.
    pub(super) helpers: Vec<JoinHandle<()>>,
    /// The copy that its disks write into.
    pub(in crate::node) copy: Option<Arc<LocalCopy>>,
    /// The way to the thread of that copy, while this process is the node.
    pub(in crate::node) keeping: Option<Keeping>,
    pub(in crate::node) crashes: Crashes,
    drafter: Option<Drafter>,
    /// The entry of its draft, and the digest that the nodes have confirmed there.
    drafted: (Index, Option<[u8; 32]>),
    pub(in crate::node) digests: Digests,
    /// `None`: the guest waits for each digest, which is in the report of its entry.
    pub(in crate::node) notices: Option<UnboundedSender<Notice>>,
    /// The newest snapshot, until the nodes confirm it.
    taken: Option<Taken>,
    /// It is for this node to store.
    uploads: bool,
    /// The checkpoint that the next snapshot should build on is not in the database.
    base_lost: bool,
    /// That checkpoint, or the entry of the state that it began with.
    lost_at: Index,
    /// Agreed time of the newest checkpoint that counts, or of that state.
    stored_at: AgreedTime,
}

impl RunningGuest {
    /// Call this on a thread that is not confined.
    #[must_use]
    pub fn new(mut guest: Guest) -> RunningGuest {
        // The first digest reads all memory: now, not while a client waits. A guest from a checkpoint is what is stored.
        let start = guest.current_digest().index;
        RunningGuest {
            marks: BTreeMap::from([(start, guest.mark())]),
            digests: Digests::new(&mut guest),
            lost_at: start,
            stored_at: guest.time(),
            helpers: helpers::start(guest.machine(), confine_this_thread),
            guest,
            copy: None,
            keeping: None,
            crashes: Crashes::default(),
            drafter: None,
            drafted: (start, None),
            notices: None,
            taken: None,
            uploads: false,
            base_lost: false,
        }
    }

    /// The same for a guest whose disks write into `copy`.
    #[must_use]
    pub fn with_copy(guest: Guest, copy: Arc<LocalCopy>) -> RunningGuest {
        RunningGuest {
            drafter: Some(Drafter::start(Arc::clone(&copy))),
            copy: Some(copy),
            ..RunningGuest::new(guest)
        }
    }

    /// See [`Guest::resupply`]. Call this on a thread that is not confined.
    pub(in crate::node) fn resupply(
        &mut self,
        definition: &Definition,
        networks: &[NetworkConfig],
    ) -> Result<(), GuestError> {
        let fitted = self.copy.as_ref().map(|copy| copy.fitted(definition));
        self.helpers.retain(|helper| !helper.is_finished());
        if let Some(next) = self.guest.resupply(fitted.as_ref().unwrap_or(definition), networks)? {
            self.helpers.extend(helpers::start(next, confine_this_thread));
        }
        Ok(())
    }

    /// See [`Guest::apply_with`]. A crash meanwhile is recorded.
    pub(super) fn apply(&mut self, entry: &Entry, show: &mut dyn FnMut(&Effect)) -> Outcome {
        let (care, watch) = (self.crashes.begin(entry), &self.crashes.watch);
        let outcome = self.guest.apply_with_care(entry, care, &mut |effect| {
            if let (Effect::Emit(_), Some(watch)) = (effect, watch) {
                watch.count_output();
            }
            show(effect);
        });
        watch.iter().for_each(|watch| watch.end());
        outcome
    }

    /// The last entry asked for a snapshot, and the digest after it is computed.
    pub fn mark(&mut self) {
        self.marks.insert(self.guest.applied(), self.guest.mark());
        let needed = [self.guest.cluster_state().stored(), self.kept()];
        while self.marks.len() > MARKS_MAX {
            let oldest = self.marks.keys().copied().find(|index| !needed.contains(&Some(*index)));
            self.marks.remove(&oldest.expect("more than two"));
        }
    }

    /// The next snapshot cannot build on the newest checkpoint, and has to bring everything.
    pub(in crate::node) fn lose_base(&mut self) {
        self.base_lost = true;
        self.lost_at = self
            .lost_at
            .max(self.guest.cluster_state().stored().unwrap_or_default());
    }

    /// The checkpoint at `stored` counts.
    pub fn forget_before(&mut self, stored: Index) {
        let oldest = self.kept().map_or(stored, |kept| kept.min(stored));
        self.marks.retain(|index, _| *index >= oldest);
        self.base_lost &= stored <= self.lost_at;
        let requested = self
            .guest
            .cluster_state()
            .requested()
            .filter(|requested| requested.index == stored);
        self.stored_at = requested.map_or(self.stored_at, |requested| requested.at);
        if let Some((_, digest)) = self
            .guest
            .cluster_state()
            .sealed()
            .filter(|it| it.0 == stored && stored == self.drafted.0)
        {
            self.drafted.1 = Some(digest);
            self.collect(Wait::Briefly);
        }
    }

    /// Passes a finished draft on to the copy's thread: at once, and again when it is confirmed.
    pub(super) fn collect(&mut self, wait: Wait) {
        if let Some(taken) = self.drafter.as_mut().and_then(|drafter| drafter.collect(wait)) {
            self.taken = Some(taken);
            self.prepare();
        }
        let confirmed = self
            .taken
            .take_if(|taken| self.drafted.1 == Some(taken.snapshot.digest));
        if let (Some(taken), Some(keeping)) = (confirmed, &self.keeping) {
            keeping.keep(taken);
        }
    }

    pub(super) fn draft_progress(&self) -> Arc<Progress> {
        self.drafter.as_ref().map(Drafter::progress).unwrap_or_default()
    }

    /// Call this between two entries. It does a slice of the next digest's work, if one is due.
    pub fn look_ahead(&mut self) {
        self.digests.look_ahead(&mut self.guest);
    }

    pub(super) fn tell(&self, notice: Notice) {
        let _ = self.notices.as_ref().map(|to| to.send(notice)); // the main loop has ended
    }

    pub(super) fn tell_unsaved(&mut self) {
        let [fresh_bytes, rewritten_bytes] = self.guest.machine_mut().memory_written_bytes();
        // A draft that has to bring everything protects what no checkpoint has.
        let rewritten_bytes = if self.base_lost { 0 } else { rewritten_bytes };
        let unsynced_bytes = self.copy.as_ref().map_or(0, |copy| copy.unsynced_bytes());
        self.tell(Notice::Unsaved(Unsaved {
            at: self.guest.applied(),
            fresh_bytes,
            rewritten_bytes,
            unsynced_bytes,
        }));
    }

    /// `entry` asks every node for its state, which has this `digest`. A draft that `is_mine` to store comes with the drafter's news.
    /// Only a guest without a copy returns it here.
    pub(super) fn draft(
        &mut self,
        (entry, digest): (&Entry, LateDigest),
        is_mine: bool,
        record: &mut Record,
    ) -> Option<Arc<Draft>> {
        // After the final draft, and during a pause, the guest has nothing to wait for.
        let mut wait = Wait::Briefly;
        if entry.grant.ticks == 0 {
            self.guest.machine_mut().hash_some(usize::MAX);
            self.guest.machine_mut().free_deleted();
            wait = Wait::UntilDone;
        }
        self.collect(wait);
        let (stored, kept) = (self.guest.cluster_state().stored(), self.kept());
        let base = stored.filter(|stored| self.marks.contains_key(stored) && !self.base_lost);
        // Without a mark where the last one is, this node leaves it to others: everything is a lot.
        // But after a switch at which all nodes took over a whole state, none has such a mark.
        let is_newer = stored < self.marks.keys().next().copied();
        let uploads = is_mine && (self.base_lost || is_newer || base.is_some() == stored.is_some());
        let marked = |index: Index| (index, &self.marks[&index]);
        let draft = match self.copy.as_ref().zip(self.drafter.as_mut()) {
            None => {
                let digest = self.guest.current_digest();
                uploads.then(|| Arc::new(Draft::take(&self.guest, digest, base.map(marked), record)))
            }
            // Its next draft has these changes, too. If too many nodes leave this one out, the sequencer asks again.
            Some((_, drafter)) if drafter.is_busy() => None,
            Some((copy, drafter)) => {
                // One snapshot serves both: what changed since an earlier mark includes what changed since a later one.
                let base = if uploads { base } else { kept };
                let since = base.zip(kept.min(base).map(|since| marked(since).1));
                drafter.finish(
                    Begun::new(copy, (&mut self.guest, entry), since, record),
                    digest,
                    uploads,
                );
                (self.drafted, self.taken, self.uploads) = ((entry.index, None), None, uploads);
                None
            }
        };
        self.mark();
        draft
    }

    /// See [`Keeping::prepare`].
    pub(in crate::node) fn prepare(&self) {
        if let (Some(taken), Some(keeping)) = (&self.taken, &self.keeping) {
            keeping.prepare(taken);
        }
    }

    /// The draft that this node was storing when its last main loop ended.
    pub(in crate::node) fn unfinished(&self) -> Option<Arc<Draft>> {
        let taken = self.taken.as_ref().filter(|_| self.uploads)?;
        Some(Arc::clone(&taken.snapshot))
    }

    pub(in crate::node) fn stored_at(&self) -> AgreedTime {
        self.stored_at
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

    /// The newest mark that is not after the copy's checkpoint.
    fn kept(&self) -> Option<Index> {
        let kept = self.copy.as_ref()?.base()?;
        self.marks.range(..=kept).next_back().map(|(index, _)| *index)
    }
}
