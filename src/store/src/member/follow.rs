//! Fills a shelf: with the log from etcd, and with checkpoints from its node's copy or the other archives.
//!
//! An archive that is new, or was away for longer than checkpoints are kept, begins at the newest checkpoint. Otherwise it fetches all
//! that it has missed. Contents stay when a fetch is interrupted, so the next one goes on from there.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::space;
use quorate_membership::keeping::Keeps;
use quorate_protocol::log::{Index, Log, LogError, NodeId};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::LOOK_EVERY;
use super::archived::ArchivedMachine;
use super::fetch::{Fetch, interrupted};
use crate::checkpoints::Named;
use crate::etcd::archives;
use crate::etcd::reading::Extent;
use crate::etcd::service::Holding;
use crate::heartbeats::{Heartbeats, Seen};
use crate::payloads::Name;
use crate::{AGREED, Removal};

/// A commit writes some 40 KB beside its rows, so it waits for this many bytes of them, within these limits. etcd has them meanwhile.
const BATCH_BYTES: usize = 128 << 10;
const PAUSES: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
const HEARTBEATS_EVERY: Duration = Duration::from_secs(30);
/// An older heartbeat is of a node that has ended.
const HEARTBEAT_AGE_MS_MAX: u64 = 2000;
/// Pages of old data that are removed between two looks at the checkpoints.
const PAGES_AT_ONCE: usize = 8;

/// When the heartbeat of each node was copied, and its incarnation, readiness and role then.
type Copies = BTreeMap<NodeId, (Instant, (u64, String, String))>;

/// Follows the log.
pub(super) async fn log(archived: Arc<ArchivedMachine>) {
    let (mut is_idle, mut pause, mut copies) = (false, PAUSES.0, Copies::new());
    loop {
        let changed = match is_idle {
            true => Some(archived.store.client().watch(&archived.store.keys().data).await),
            false => None,
        };
        let copied = archived.archive_rows().await;
        is_idle = copied == Ok(0);
        pause = match copied {
            Ok(bytes @ 1..) => pause
                .mul_f64((BATCH_BYTES as f64 / bytes as f64).min(2.0))
                .clamp(PAUSES.0, PAUSES.1),
            _ => PAUSES.0,
        };
        if matches!(copied, Ok(1..)) {
            let _ = archived.copy_heartbeats(&mut copies).await; // they are for people, and for a recovery
        }
        archived.note(Holding::LOG, copied.err()).await;
        if let Some(changed) = changed.filter(|_| is_idle) {
            changed.await;
        }
        // A new checkpoint is of no use without its entry.
        let (mut holding, known) = (archived.holding.subscribe(), archived.holding.borrow().checkpoint);
        if timeout(pause, holding.wait_for(|it| it.checkpoint != known))
            .await
            .is_ok()
        {
            pause = PAUSES.0;
        }
    }
}

/// Follows the checkpoints, and removes those that etcd has given up.
pub(super) async fn checkpoints(archived: Arc<ArchivedMachine>) {
    let mut removal = Removal::default();
    loop {
        let changed = archived
            .store
            .client()
            .watch(&archived.store.keys().named("checkpoint/"))
            .await;
        let mut expected = Vec::new();
        let done = async {
            Ok::<_, LogError>(!archived.fetch_next(&mut expected).await? & archived.remove_old(&mut removal).await?)
        }
        .await;
        let is_done = done == Ok(true);
        archived.note(Holding::CHECKPOINTS, done.err()).await;
        if is_done {
            tokio::select! {
                () = changed => {}
                () = archived.until_in_copy(&expected) => {}
            }
        }
    }
}

impl ArchivedMachine {
    /// Notes how a round has ended, and rests after a failure.
    async fn note(&self, kind: usize, failure: Option<LogError>) {
        let fault = failure
            .as_ref()
            .filter(|error| !error.is_missing())
            .map(ToString::to_string);
        self.holding.send_if_modified(|holding| {
            if let Some(fault) = fault.as_ref().filter(|_| holding.faults[kind].is_none()) {
                warn!(fault, "the archive cannot follow the store");
            }
            holding.faults[kind] = fault;
            false
        });
        if failure.is_some() {
            sleep(LOOK_EVERY).await;
        }
    }

    fn own(&self, extent: Extent) -> Result<Extent, LogError> {
        let replaced = || LogError::Machine("the machine was replaced".to_owned());
        Some(extent).filter(|it| it.marker == self.marker).ok_or_else(replaced)
    }

    /// Goes on at the newest checkpoint if the entries that follow the archive's are gone, or it has none and etcd lacks them.
    async fn skip_past(&self, extent: Extent, is_stuck: bool) -> Result<(), LogError> {
        let next = self.holding.borrow().last.next();
        if next >= extent.oldest && !is_stuck && (next > Index(1) || extent.floor == Index(1)) {
            return Ok(());
        }
        let first = match extent.floor <= extent.oldest {
            true => extent.oldest,
            false => self.store.state().await?.newest.unwrap_or_default().max(extent.oldest),
        };
        let is_in_log = extent.head.is_some_and(|head| first <= head.index);
        if is_in_log && first > next && self.holding.borrow().last.next() == next {
            self.holding
                .send_modify(|it| (it.first, it.last) = (first, Index(first.0 - 1)));
            self.file.set_origin(self.marker, first).await?;
        }
        Ok(())
    }

    /// Stores the rows that the archive lacks. Returns their bytes, of which a payload counts as a whole batch.
    async fn archive_rows(&self) -> Result<usize, LogError> {
        if self.file.tail(Index(0), 1).await?.is_empty() {
            let (extent, genesis) = self.store.page(Index(0), 1, None).await?;
            self.own(extent)?;
            self.file.put_rows(genesis).await?;
        }
        if self.holding.borrow().last == Index(0) {
            self.skip_past(self.own(self.store.extent().await?)?, false).await?;
        }
        let mut bytes = 0;
        loop {
            let next = self.holding.borrow().last.next();
            let (extent, mut rows) = match self.store.page(next, u64::MAX, Some(self.me)).await {
                Ok(page) => page,
                Err(error) => {
                    let extent = self.own(self.store.extent().await?)?;
                    self.skip_past(extent, next < extent.floor).await?;
                    return Err(error);
                }
            };
            self.skip_past(self.own(extent)?, false).await?;
            let Some(last) = rows.last().map(|row| row.index) else {
                return Ok(bytes);
            };
            for row in &mut rows {
                self.payloads.keep(&self.store, self.marker, row).await?;
                bytes += Name::in_stub(&row.entry).map_or(row.entry.len(), |_| BATCH_BYTES);
            }
            self.file.put_rows(rows).await?;
            self.holding
                .send_modify(|it| (it.last, it.faults[Holding::LOG]) = (it.last.max(last), None));
            if extent.head.is_none_or(|head| head.index <= last) {
                return Ok(bytes);
            }
        }
    }

    async fn copy_heartbeats(&self, copies: &mut Copies) -> Result<(), LogError> {
        for Seen { heartbeat, age_ms, .. } in self.store.heartbeats().await? {
            let says = (
                heartbeat.incarnation,
                heartbeat.readiness.clone(),
                heartbeat.role.clone(),
            );
            let is_due = copies
                .get(&heartbeat.node)
                .is_none_or(|(at, said)| *said != says || at.elapsed() >= HEARTBEATS_EVERY);
            if is_due && age_ms <= HEARTBEAT_AGE_MS_MAX {
                self.file.beat(&heartbeat).await?;
                copies.insert(heartbeat.node, (Instant::now(), says));
            }
        }
        Ok(())
    }

    /// Gets the next checkpoint that the archive lacks. Returns whether there was one. Those that only its node can bring are `expected`.
    async fn fetch_next(&self, expected: &mut Vec<Named>) -> Result<bool, LogError> {
        let _writing = self.writing.lock().await;
        let extent = self.own(self.store.extent().await?)?;
        self.skip_past(extent, false).await?;
        self.drop_lost().await?;
        // In this order, or a checkpoint that is agreed in between would be fetched again.
        let state = self.store.state().await?;
        let base = self.settle().await?;
        let is_local = state.pending.as_ref().is_some_and(|it| it.archive.is_empty());
        if state.pending.is_some() && !is_local && state.newest == base {
            self.fill(base).await?;
        }
        let mut wanted = Vec::new();
        if let Some(newest) = state.newest.filter(|newest| Some(*newest) > base) {
            let next = base.map_or(Index(0), Index::next).max(self.holding.borrow().first);
            let is_kept = base.is_none_or(|base| base >= extent.oldest);
            let next = self.store.agreed_from(next).await?;
            wanted.extend(next.filter(|it| is_kept && it.index < newest));
            wanted.extend(self.store.agreed_from(newest).await?);
        }
        if let Some(pending) = state
            .pending
            .filter(|it| is_local || it.is_uploaded && state.newest == base)
        {
            if self.holding.borrow().checkpoint == Some((pending.header.index, pending.header.digest)) {
                return Ok(false);
            }
            wanted.extend(Some(pending.header).filter(|it| Some(it.index) > base));
        }
        let mut failure = None;
        for header in &wanted {
            let named = (header.index, header.digest);
            if self.adopt(header, base).await? {
                return Ok(true);
            }
            // No block of a pending checkpoint in the nodes' copies crosses the network.
            match is_local && header.state < AGREED {
                true => expected.push(named),
                false => match self.fetch(named, base).await {
                    Ok(true) => return Ok(true),
                    Ok(false) => expected.push(named),
                    Err(error) => failure = Some((named, error)),
                },
            }
        }
        match failure {
            // One that was replaced meanwhile is no failure.
            Some((named, error)) => match self.store.find(named.0).await?.2.is_some_and(|it| it.digest == named.1) {
                true => Err(error),
                false => Ok(true),
            },
            None => Ok(false),
        }
    }

    /// Fetches a checkpoint from the tables of another archive. Returns false if it is hollow there.
    async fn fetch(&self, named: Named, base: Option<Index>) -> Result<bool, LogError> {
        let (archived, mut failure, mut is_hollow) = (self, None, self.is_hollow(base).await?);
        for source in archives(self.store.client(), super::TIMEOUT).await? {
            if source == self.me {
                continue;
            }
            let keeps = self.store.keeps(source, self.marker, named, false).await;
            is_hollow |= keeps == Ok(Keeps::InCopy);
            if keeps == Ok(Keeps::InTables) {
                self.fill(base).await?;
                let fetched = Fetch {
                    archived,
                    source,
                    named,
                }
                .run(base)
                .await;
                self.holding.send_modify(|holding| holding.fetching = None);
                match fetched {
                    Ok(()) => return Ok(true),
                    Err(error) => failure = Some(error),
                }
            }
        }
        let failure = failure.or_else(|| (!is_hollow).then(|| interrupted("no other archive has the checkpoint")));
        failure.map_or(Ok(false), Err)
    }

    /// Removes some of what is not kept any more. Returns whether nothing of that is left.
    async fn remove_old(&self, removal: &mut Removal) -> Result<bool, LogError> {
        let (extent, holding) = (self.own(self.store.extent().await?)?, self.holding.borrow().clone());
        let mut oldest = extent.oldest.max(holding.first);
        if space::is_short(&self.file.copy().0, 0)
            && let Some((newest, _)) = self.file.newest(AGREED, holding.last).await?
        {
            oldest = oldest.max(Index(newest.0.saturating_sub(1))); // its node may still start from the one before
        }
        let kept = self.file.newest(AGREED, oldest.min(holding.last)).await?;
        let Some((oldest, _)) = kept else { return Ok(true) };
        if oldest > holding.first {
            self.holding
                .send_modify(|holding| holding.first = holding.first.max(oldest));
            self.file.set_origin(self.marker, oldest).await?;
        }
        let is_done = removal.run(&*self.file, oldest, PAGES_AT_ONCE, |_| ready(())).await?;
        Ok(is_done && self.file.drop_leftovers().await?)
    }
}
