//! Which digests the nodes vote on, and those that are not complete yet.
//!
//! A vote on a part of the memory is cast one entry later than a vote on all of it would be. So no two kinds of digests ever meet in one
//! ballot, and a release that knows no parts finds nothing to compare.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use machine::state::{Part, Turns};
use quorate_guest::state::{Guest, LateDigest, Outcome, VOTE_EVERY_NS};
use quorate_protocol::log::StateDigest;
use quorate_protocol::replica::cluster_state::ClusterEvent;

/// An entry that arrives waits for so many pages: a fifth of a millisecond.
const SLICE_PAGES: usize = 64;
/// Beside a busy guest, each waiting digest gets this part of an entry's time, and all together no more than `WORK_MAX`.
const WORK_DIVISOR: u32 = 8;
const WORK_MAX: Duration = Duration::from_millis(4);
/// The ballot forgets a vote after 64 later ones, so the guest has to wait beyond this.
const WAITING_MAX: usize = 32;
/// Disks are hashed ahead, and the memory is scrubbed, at most this often.
const AHEAD_EVERY: Duration = Duration::from_millis(5);
const AHEAD_BLOCKS: usize = 256;
/// A quarter of a snapshot's step.
const SPILLED_BLOCKS: usize = 512;
/// The scrub reads 8 MiB a second. It does not make up for a long pause.
const SCRUBBED_PAGES_PER_MS: u64 = 2;
const SCRUBBED_PAGES_MAX: u64 = 320;

pub(super) struct Digests {
    turns: Turns,
    /// The next entry is voted on, with this part.
    postponed: Option<Part>,
    waiting: VecDeque<LateDigest>,
    looked_at: Instant,
}

impl Digests {
    /// `guest` is at a draft, at a cutover, or at the log's first entry.
    pub(super) fn new(guest: &mut Guest) -> Digests {
        Digests {
            turns: Turns::new(guest.machine_mut()),
            postponed: None,
            waiting: VecDeque::new(),
            looked_at: Instant::now(),
        }
    }

    /// What the vote on the entry with this `outcome` covers; `None`: there is no vote. Call this after each entry. The answers follow
    /// from the log, so a node that reloads after a split votes on the same digests again.
    pub(super) fn part(&mut self, guest: &mut Guest, outcome: &Outcome) -> Option<Part> {
        let postponed = self.postponed.take();
        if !outcome.vote {
            return postponed;
        }
        // Nodes start from these entries, and a shadow process may be of a release that knows no parts.
        let is_start = |turn: &ClusterEvent| matches!(turn, ClusterEvent::Snapshot(_) | ClusterEvent::Switched);
        let has_shadows =
            guest.cluster_state().active_proposal().is_some() && guest.cluster_state().proposal().is_none();
        if outcome.turns.iter().any(is_start) || has_shadows || postponed.is_some() || guest.stopped().is_some() {
            self.turns = Turns::new(guest.machine_mut());
            return Some(Part::ALL);
        }
        let number = guest.time().0 / VOTE_EVERY_NS;
        self.postponed = Some(self.turns.next(guest.machine_mut(), number));
        self.postponed.take_if(|part| *part == Part::ALL)
    }

    pub(super) fn begin(&mut self, guest: &mut Guest, part: Part) -> LateDigest {
        let digest = guest.begin_digest(part);
        self.waiting.push_back(digest.clone());
        digest
    }

    pub(super) fn are_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Does a slice of their work, or their share after an entry that `ran` for so long. Returns the digests that are complete.
    pub(super) fn work(&mut self, guest: &mut Guest, ran: Duration) -> Vec<StateDigest> {
        let (until, mut complete) = (
            Instant::now() + (ran * self.waiting.len() as u32 / WORK_DIVISOR).min(WORK_MAX),
            Vec::new(),
        );
        while self.are_waiting() {
            guest.machine_mut().hash_some(SLICE_PAGES);
            while let Some(digest) = self.waiting.front().and_then(LateDigest::get) {
                self.waiting.pop_front();
                complete.push(digest);
            }
            if Instant::now() >= until && self.waiting.len() <= WAITING_MAX {
                break;
            }
        }
        complete
    }

    pub(super) fn look_ahead(&mut self, guest: &mut Guest) {
        let (passed, machine) = (self.looked_at.elapsed(), guest.machine_mut());
        if passed >= AHEAD_EVERY {
            machine.hash_disks_ahead(AHEAD_BLOCKS);
            machine.spill_snapshots(SPILLED_BLOCKS);
            machine.scrub_memory((passed.as_millis() as u64 * SCRUBBED_PAGES_PER_MS).min(SCRUBBED_PAGES_MAX));
            self.looked_at = Instant::now();
        }
    }
}
