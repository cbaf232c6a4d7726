//! Executes the log beside the nodes that wrote it, and compares the digests with their votes.

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use quorate_guest::checkpoint::Built;
use quorate_protocol::log::{Entry, Index, Keys, LogError, Row};
use quorate_protocol::replica::cluster_state::{ClusterEvent, ClusterState};
use tokio::sync::mpsc;
use tracing::warn;

use super::Origin;
use crate::node::executor::{Compared, GuestProcess};
use crate::node::{NodeError, tail};

/// Rows in one read.
pub(super) const PAGE: u32 = 64;
/// At the switch, a shadow that needs longer for the rest takes its node's state instead.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// A guest, the thread that serves its executor, and how far it has been given the log.
pub(super) struct Shadow {
    pages: mpsc::Sender<Vec<Entry>>,
    compared: mpsc::Receiver<Compared>,
    thread: JoinHandle<GuestProcess>,
    pub end: Entry,
    cluster_state: ClusterState,
    shadow_since: Index,
    pub is_at_cutover: bool,
}

impl Shadow {
    pub(super) fn start(mut warm: GuestProcess, end: Entry, shadow_since: Index) -> io::Result<Shadow> {
        let ((pages, mut queue), (tell, compared)) = (mpsc::channel::<Vec<Entry>>(1), mpsc::channel(1));
        let cluster_state = warm.cluster_state().clone();
        let thread = std::thread::Builder::new().name("shadow".into()).spawn(move || {
            while let Some(page) = queue.blocking_recv() {
                let _ = tell.blocking_send(warm.try_entries(page, shadow_since)); // nobody waits any more
            }
            warm.ask_for_facts();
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
    pub(super) async fn execute(&mut self, rows: &[Row], keys: &Keys) -> Result<Compared, NodeError> {
        let mut page = Vec::new();
        for row in rows {
            let damaged = |what: String| LogError::Damaged { index: row.index, what };
            let entry = Entry::decode(row).map_err(|error| damaged(error.to_string()))?;
            let cut = self.cluster_state.check_next(&self.end, &entry);
            cut.map_err(|error| damaged(error.to_string()))?;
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
    pub(super) fn discard(self) {
        drop(self.pages);
        drop(self.thread.join());
    }

    /// The guest after the switch `end`, if it has this `digest` there.
    pub(super) async fn finish(mut self, origin: &Origin<'_>, end: &Entry, digest: [u8; 32]) -> Option<GuestProcess> {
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
        let own = warm.current_digest();
        if (own.index, own.digest) != (end.index, digest) {
            warn!("the shadow process has a different state at the cutover");
            return None;
        }
        Some(warm)
    }
}
