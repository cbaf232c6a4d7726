//! The main loop's part in checkpoints: votes on snapshots, what the uploader says, and the checkpoint that the last node leaves.
//!
//! A node that ends while no other one serves **parts**: it lets no more time pass, and stores a snapshot of the log's end. Whoever
//! starts next then need not execute anything, which a later version with another CPU engine could not do.

use std::time::{Duration, Instant};

use quorate_guest::copy::drafter::News;
use quorate_guest::copy::{Condition, Copier};
use quorate_protocol::log::{AgreedTime, Index, Log, Payload};
use quorate_protocol::replica::{Event, Readiness, Written};
use quorate_store::heartbeats::Heartbeats;
use quorate_store::{AGREED, Store};
use tokio::sync::mpsc;
use tracing::{error, info, warn};

use super::executor::{Command, GuestProcess, Notice, Report};
use super::uploader::{Uploaded, Uploader};
use super::wishes::Wishes;
use super::{Node, Stop, watched};
use crate::admin::CheckpointsStatus;

/// A node that parts waits so long for a sequencer that parts, too, or until it is one itself.
const DRAFT_WITHIN: Duration = Duration::from_secs(3);
/// Then for each sign that the checkpoint is being stored,
const GETS_ON_WITHIN: Duration = Duration::from_secs(15);
/// and at last for the votes of others.
const VOTES_WITHIN: Duration = Duration::from_secs(1);

/// What the main loop knows of checkpoints beside the roll.
pub(super) struct Checkpoints {
    /// `None`: no checkpoints.
    pub(super) uploader: Option<Uploader>,
    pub(super) uploads: mpsc::UnboundedReceiver<Uploaded>,
    /// `None`: the node is ending.
    pub(super) copier: Option<Copier>,
    written: Written,
    /// Agreed time of the newest one that counts, or of the log's first entry.
    pub(super) newest_at: AgreedTime,
    /// The node parts, and last got on with that then.
    parts_since: Option<Instant>,
    uploaded_at: Option<Instant>,
    pub(super) notices: mpsc::UnboundedReceiver<Notice>,
    pub(super) wishes: Wishes,
}

impl Checkpoints {
    /// Of a node that starts with `warm`.
    pub(super) fn new(
        warm: &mut GuestProcess,
        copier: Copier,
        (uploader, uploads): (Option<Uploader>, mpsc::UnboundedReceiver<Uploaded>),
    ) -> Checkpoints {
        let (to, notices) = mpsc::unbounded_channel(); // two for each entry at most, and the replica bounds those
        warm.notices = Some(to);
        Checkpoints {
            uploader,
            uploads,
            copier: Some(copier),
            notices,
            wishes: Wishes::default(),
            written: Written::default(),
            newest_at: warm.stored_at(),
            parts_since: None,
            uploaded_at: None,
        }
    }

    pub(super) fn is_parting(&self) -> bool {
        self.parts_since.is_some()
    }
}

impl<L: Log> Node<L> {
    /// Why the node's copy of the machine is incomplete.
    pub(super) fn copy_fault(&self) -> Option<String> {
        match self.checkpoints.copier.as_ref().map(Copier::condition)? {
            Condition::Incomplete(why) => Some(why),
            Condition::Whole | Condition::Removed => None,
        }
    }

    pub(super) fn look_at_copy(&self) -> Result<(), Stop> {
        match self.checkpoints.copier.as_ref().map(Copier::condition) {
            Some(Condition::Removed) => Err(Stop::CopyRemoved),
            _ => Ok(()),
        }
    }

    pub(super) fn checkpoints_status(&self) -> Option<CheckpointsStatus> {
        let every = self.replica.checkpoint_interval()?;
        let age_ns = self
            .statistics
            .committed_time
            .0
            .saturating_sub(self.checkpoints.newest_at.0);
        let copy = self
            .checkpoints
            .copier
            .as_ref()
            .and_then(|copier| copier.copy().checkpoint());
        Some(CheckpointsStatus {
            every_s: every.as_secs(),
            age_ms: age_ns / 1_000_000,
            unstored_bytes: self.checkpoints.written.unstored_bytes,
            copy: copy.map(|index| index.0),
        })
    }
}

impl<L: Log + Store + Heartbeats> Node<L> {
    /// Takes from the executor's `report` what is for checkpoints.
    pub(super) fn follow_checkpoints(&mut self, report: &Report) -> Result<(), Stop> {
        match std::mem::replace(&mut self.checkpoints.written, report.written) == report.written {
            true => Ok(()),
            false => self.handle(Event::Written(report.written)),
        }
    }

    pub(super) fn noticed(&mut self, notice: Notice) -> Result<(), Stop> {
        match notice {
            Notice::Vote(vote) => return self.vote(vote),
            Notice::Unsaved(unsaved) => self.replica.note_unsaved(unsaved),
        }
        Ok(())
    }

    pub(super) fn look_at_drafts(&mut self) -> Result<(), Stop> {
        let (news, newest) = (
            self.executor.drafts.news().take(),
            self.replica.cluster_state().requested(),
        );
        match news {
            Some(News::More) => self.uploaded(Uploaded::More),
            Some(News::Done(draft)) => {
                let draft = draft.filter(|draft| Some(draft.index) >= newest.map(|it| it.index));
                if let Some((uploader, draft)) = self.checkpoints.uploader.as_ref().zip(draft) {
                    uploader.store(draft);
                }
                // After any command, the executor collects it.
                Ok(self.executor.command(Command::Pictures)?)
            }
            None => Ok(()),
        }
    }

    /// A node that is catching up does not vote on the past. But a checkpoint waits for this vote.
    pub(super) fn vote_on_draft(&mut self, index: Index, digest: [u8; 32]) -> Result<(), Stop> {
        match self.replica.vote_on_draft(index, digest) {
            Some(vote) => self.handle(Event::Local(vote)),
            None => Ok(()),
        }
    }

    /// More of a checkpoint is in the database, or all, or it will not be.
    pub(super) fn uploaded(&mut self, uploaded: Uploaded) -> Result<(), Stop> {
        match uploaded {
            // Perhaps of an earlier snapshot, whose contents the newest one needs, too.
            Uploaded::More => {
                self.gets_on();
                let requested = self.replica.cluster_state().requested();
                requested.map_or(Ok(()), |newest| self.handle(Event::Storing(newest.index)))
            }
            Uploaded::Whole {
                index,
                digest,
                blocks,
                ms,
            } => {
                self.statistics.stored(index, blocks, ms);
                self.vote_on_draft(index, digest)?; // in case the first vote was lost
                self.handle(Event::Local(Payload::Stored { index, digest }))
            }
            Uploaded::GivenUp(_) => Ok(()), // said already; the sequencer asks for another one
            Uploaded::BaseLost(index) => {
                error!(
                    entry = index.0,
                    "the last checkpoint is no longer in the database: this node's next checkpoint will be a full one"
                );
                Ok(self.executor.command(Command::SnapshotAll)?)
            }
        }
    }

    /// Somebody has stored more of a checkpoint.
    pub(super) fn gets_on(&mut self) {
        self.checkpoints.wishes.got_on_at = Some(Instant::now());
        if let Some(since) = &mut self.checkpoints.parts_since {
            *since = Instant::now();
            watched::ends_within(GETS_ON_WITHIN);
        }
    }

    /// This node is about to end. True: it can, because it has left a checkpoint, or need not, or cannot.
    pub(super) fn part(&mut self) -> Result<bool, Stop> {
        if self.others_serve() && self.awaits_checkpoint() {
            watched::ends_within(GETS_ON_WITHIN);
            return Ok(false);
        }
        let readiness = self.replica.readiness();
        let can = readiness.votes() || readiness == Readiness::CatchingUp;
        let (Some(uploader), true) = (&self.checkpoints.uploader, can && !self.others_serve()) else {
            return Ok(true);
        };
        let Some(since) = self.checkpoints.parts_since else {
            info!("no other node is ready: storing a final checkpoint");
            uploader.hurry();
            self.checkpoints.parts_since = Some(Instant::now());
            self.gets_on();
            return self.handle(Event::Part).map(|()| false);
        };
        let (cluster_state, is_last) = (self.replica.cluster_state(), self.replica.is_draft_last());
        if is_last && cluster_state.is_uploaded() {
            let counts = cluster_state.stored() == cluster_state.requested().map(|last| last.index);
            let may_count = 2 * cluster_state.present().count() >= usize::from(cluster_state.nodes());
            let waits = self.checkpoints.uploaded_at.get_or_insert_with(Instant::now).elapsed() < VOTES_WITHIN;
            let has_all = self.replica.applied() == self.replica.committed();
            return Ok(!waits || has_all && (counts || !may_count));
        }
        let gives_up = since.elapsed() > if is_last { GETS_ON_WITHIN } else { DRAFT_WITHIN };
        if gives_up && (is_last || cluster_state.present().all(|node| node == self.me)) {
            warn!("this node exits without a checkpoint of its last entry");
        }
        Ok(gives_up)
    }

    /// The main loop has ended. The uploader may not get to this.
    pub(super) async fn finish_parting(&mut self) {
        self.peers.flush();
        if let Some(stored) = self
            .replica
            .cluster_state()
            .stored()
            .filter(|_| self.checkpoints.is_parting())
        {
            // If that fails, the next checkpoint does it.
            let _ = tokio::time::timeout(VOTES_WITHIN, self.log.raise(stored, AGREED)).await;
        }
    }
}
