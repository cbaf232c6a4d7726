//! Executes the log beside the nodes that wrote it, and compares the digests with their votes.

use std::collections::BTreeMap;
use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use quorate_protocol::log::{Entry, Index, Input, Keys, LogError, Payload, Row};
use quorate_protocol::replica::cluster_state::{ClusterEvent, ClusterState};
use tokio::sync::mpsc;
use tracing::warn;

use super::Origin;
use crate::node::executor::{RunningGuest, confine_this_thread};
use crate::node::{NodeError, tail};

/// Rows in one read.
pub(super) const PAGE: u32 = 64;
/// Own digests that wait for the nodes' votes.
const OWN_MAX: usize = 64;
/// At the switch, a shadow that needs longer for the rest takes its node's state instead.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// A guest on a confined thread, and how far it has been given the log.
pub(super) struct Shadow {
    pages: mpsc::Sender<Vec<Entry>>,
    compared: mpsc::Receiver<Compared>,
    thread: JoinHandle<RunningGuest>,
    pub end: Entry,
    cluster_state: ClusterState,
    shadow_since: Index,
    pub is_at_cutover: bool,
}

/// How the shadow's digests compare with the votes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Compared {
    /// The newest entry after which they were equal.
    pub after: Index,
    /// How many were equal since the trial began.
    pub equal: u32,
    /// The first entry after which they differed.
    pub differs_at: Option<Index>,
    /// The newest entry on which the nodes have voted, and whether they were equal there.
    pub newest: Option<(Index, bool)>,
    /// The newest entry with a frame.
    pub frame_at: Option<Index>,
    /// The host's settings have what the guest needs, and say what the trial says.
    pub agrees: bool,
}

impl Shadow {
    pub fn start(mut warm: RunningGuest, end: Entry, shadow_since: Index) -> io::Result<Shadow> {
        let ((pages, mut queue), (tell, compared)) = (mpsc::channel::<Vec<Entry>>(1), mpsc::channel(1));
        let cluster_state = warm.guest.cluster_state().clone();
        let mut state = Compared {
            after: end.index,
            equal: 0,
            differs_at: None,
            newest: None,
            frame_at: None,
            agrees: true,
        };
        let thread = std::thread::Builder::new().name("shadow".into()).spawn(move || {
            confine_this_thread();
            let mut own = BTreeMap::new();
            while let Some(page) = queue.blocking_recv() {
                page.iter()
                    .for_each(|entry| state.apply(&mut warm, entry, &mut own, shadow_since));
                let _ = tell.blocking_send(state); // nobody waits any more
            }
            warm
        })?;
        Ok(Shadow {
            pages,
            compared,
            thread,
            end,
            cluster_state,
            shadow_since,
            is_at_cutover: false,
        })
    }

    /// Checks `rows` as a node does, and executes them up to the switch.
    pub async fn execute(&mut self, rows: &[Row], keys: &Keys) -> Result<Compared, NodeError> {
        let mut page = Vec::new();
        for row in rows {
            let damaged = |what: String| LogError::Damaged { index: row.index, what };
            let entry = Entry::decode(row).and_then(|entry| entry.follows(&self.end).map(|()| entry));
            let entry = entry.map_err(|error| damaged(error.to_string()))?;
            keys.check_entry(&entry).map_err(|error| damaged(error.to_string()))?;
            let turns = self.cluster_state.take_in(&entry);
            let turns = turns.map_err(|input| damaged(format!("input {input} out of order")))?;
            // The checkpoint may be from before an earlier switch.
            self.is_at_cutover = entry.index > self.shadow_since && turns.contains(&ClusterEvent::Switched);
            page.push(entry.clone());
            self.end = entry;
            if self.is_at_cutover {
                break;
            }
        }
        let _ = self.pages.send(page).await; // the next line finds that the thread is gone
        let compared = self.compared.recv().await;
        compared.ok_or_else(|| NodeError::Stopped("the shadow process's thread has exited".into()))
    }

    /// Returns when the guest's memory and files are free.
    pub fn discard(self) {
        drop(self.pages);
        drop(self.thread.join());
    }

    /// The guest after the switch `end`, if it has this `digest` there.
    pub async fn finish(mut self, origin: &Origin<'_>, end: &Entry, digest: [u8; 32]) -> Option<RunningGuest> {
        let catch_up = async {
            while !self.is_at_cutover {
                let rows = tail(origin.log, self.end.index.next(), PAGE).await?;
                self.execute(&rows, origin.trust.keys).await?;
            }
            Ok::<(), NodeError>(())
        };
        if !matches!(tokio::time::timeout(CATCH_UP_MAX, catch_up).await, Ok(Ok(()))) {
            warn!("the shadow process has not reached the cutover");
            return None;
        }
        drop(self.pages);
        let mut warm = self.thread.join().ok()?;
        let own = warm.guest.current_digest();
        if (own.index, own.digest) != (end.index, digest) {
            warn!("the shadow process has a different state at the cutover");
            return None;
        }
        Some(warm)
    }
}

impl Compared {
    /// `own`: the shadow's digests on which the nodes have not agreed yet.
    fn apply(
        &mut self,
        warm: &mut RunningGuest,
        entry: &Entry,
        own: &mut BTreeMap<Index, [u8; 32]>,
        shadow_since: Index,
    ) {
        self.agrees &= warm.guest.check_supply().is_ok();
        if !self.agrees {
            return;
        }
        warm.look_ahead();
        let outcome = warm.guest.apply(entry);
        self.agrees = entry.index < shadow_since || warm.guest.agrees_to_proposal();
        let is_frame = |input: &Input| matches!(input.payload, Payload::Frame { .. });
        if entry.inputs.iter().any(is_frame) {
            self.frame_at = Some(entry.index);
        }
        if warm.digests.part(&mut warm.guest, &outcome) == Some(machine::state::Part::ALL) {
            own.insert(entry.index, warm.guest.current_digest().digest);
        }
        if own.len() > OWN_MAX {
            own.pop_first();
        }
        for turn in &outcome.turns {
            match *turn {
                ClusterEvent::Snapshot(_) => warm.mark(),
                ClusterEvent::Stored(index, _) => warm.forget_before(index),
                ClusterEvent::Agreed(index, digest) | ClusterEvent::Unopposed(index, digest) => {
                    if let Some(own) = own.remove(&index) {
                        self.count(index, own == digest, shadow_since);
                    }
                }
                _ => {}
            }
        }
    }

    fn count(&mut self, index: Index, is_equal: bool, shadow_since: Index) {
        self.newest = self.newest.max(Some((index, is_equal)));
        match self.differs_at {
            Some(_) => {}
            None if is_equal => {
                self.after = self.after.max(index);
                self.equal += u32::from(index >= shadow_since);
            }
            None => self.differs_at = Some(index),
        }
    }
}
