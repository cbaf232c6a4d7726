//! Reads the entries that etcd has given up, and finds out what is left when the hosts with the newest checkpoint are gone.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_membership::backlog::is_bridged;
use quorate_protocol::log::{Entry, Index, LogError, Row};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::keys::Marker;
use super::payloads::HEDGE_AFTER;
use super::service::{Ask, HOLDING_WITHIN, Holding, RETRY_AFTER, StoredRow};
use super::{Etcd, archives};
use crate::AtHand;
use crate::payloads::Name;
use crate::rpc::Refusal;

/// Hosts that start together answer within this time. Loading their checkpoint is faster than executing the log.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// Then a handle does without them, until it has not needed them for so long.
const LOST_FOR: Duration = Duration::from_secs(60);

/// What a handle remembers of the archives.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The other member that has sent rows last.
    sender: AtomicUsize,
    /// The log for which it has found [`AtHand::Own`], and when it has relied on that last.
    own: Mutex<Option<(Marker, Index, Instant)>>,
}

/// A payload is checked when it is fetched.
pub(crate) fn is_sound(row: &Row) -> bool {
    Name::in_stub(&row.entry).is_some() || Entry::decode(row).is_ok()
}

impl Etcd {
    async fn rows_of(&self, member: usize, marker: Marker, (from, limit): (Index, u32)) -> Result<Vec<Row>, Refusal> {
        let rows: Vec<StoredRow> = self.ask(member, marker, Ask::Rows { from, limit }).await?;
        let rows = crate::before_hole(from, rows.into_iter().map(Row::from).collect());
        Some(rows).filter(|rows| !rows.is_empty()).ok_or(Refusal::Lacks)
    }

    /// At least one of the `wanted` rows. A damaged one comes only if no host has another. Hosts that have failed get the sound ones.
    pub(crate) async fn archived_rows(
        &self,
        marker: Marker,
        wanted: (Index, u32),
        retries_for: Duration,
    ) -> Result<Vec<Row>, LogError> {
        let (until, mut order) = (Instant::now() + retries_for, self.client.nearest().to_vec());
        let sender = self.sources.sender.load(Ordering::Relaxed);
        order[1..].sort_by_key(|member| *member != sender);
        loop {
            let (mut members, mut asked) = (order.iter().copied(), FuturesUnordered::new());
            let (mut failed, mut refusals, mut damaged) = (Vec::new(), Vec::new(), None);
            let ask = |member: usize| async move { (member, self.rows_of(member, marker, wanted).await) };
            for _ in &order {
                let (member, answer) = loop {
                    asked.extend(members.next().map(ask));
                    if let Ok(Some(answered)) = timeout(HEDGE_AFTER, asked.next()).await {
                        break answered;
                    }
                };
                match answer {
                    Ok(mut rows) if is_sound(&rows[0]) => {
                        rows.truncate(rows.iter().take_while(|row| is_sound(row)).count());
                        if member != order[0] {
                            self.sources.sender.store(member, Ordering::Relaxed);
                        }
                        self.tell(&failed, marker, &rows).await;
                        return Ok(rows);
                    }
                    // Two disks do not fail alike, so that is what was appended.
                    Ok(rows) if damaged.as_ref() == Some(&rows) => return Ok(rows),
                    Ok(rows) => {
                        damaged = Some(rows);
                        failed.push(member);
                    }
                    Err(refusal) => {
                        failed.extend((member == order[0]).then_some(member));
                        refusals.push(format!("{}: {refusal}", self.client.name(member)));
                    }
                }
            }
            if damaged.is_some() || Instant::now() >= until {
                return damaged
                    .ok_or_else(|| LogError::Unavailable(format!("no archive answers ({})", refusals.join("; "))));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn tell(&self, members: &[usize], marker: Marker, rows: &[Row]) {
        for member in members {
            let mend = Ask::Mend(rows.iter().cloned().map(StoredRow::from).collect());
            let _ = timeout(HOLDING_WITHIN, self.ask::<()>(*member, marker, mend)).await; // its scrub tries again
        }
    }

    /// Whether this host needs the log `from` an entry on that the store has given up, and can get it.
    pub(super) async fn reaches_back(&self, marker: Marker, from: Index) -> Result<bool, LogError> {
        let AtHand::Own(own) = self.find_at_hand().await? else {
            return Ok(false);
        };
        // The node may have gone down before it learnt that the archive's newest checkpoint counts.
        Ok(own <= from || self.rows_of(self.client.nearest()[0], marker, (from, 1)).await.is_ok())
    }

    /// See [`Store::at_hand`](crate::Store::at_hand).
    pub(super) async fn find_at_hand(&self) -> Result<AtHand, LogError> {
        let (mut known, until) = (self.sources.own.lock().await, Instant::now() + LOST_AFTER);
        loop {
            let (marker, state, _) = self.find(Index(0)).await?;
            if let Some((_, index, at)) = known.as_mut().filter(|it| it.0 == marker && it.2.elapsed() < LOST_FOR) {
                *at = Instant::now();
                return Ok(AtHand::Own(*index));
            }
            let (members, mut own) = (archives(&self.client, self.time_limit).await?, None);
            // Without a witness, every quorum has an archive with all that counts.
            if members.len() == self.client.nearest().len() {
                return Ok(AtHand::Newest);
            }
            let ask = |member: usize| async move { (member, self.holding(member, marker, None).await) };
            let mut answers = FuturesUnordered::from_iter(members.iter().copied().map(ask));
            while let Some((member, answer)) = answers.next().await {
                match answer {
                    Ok(it) if it.checkpoint.map(|(index, _)| index) >= state.newest => return Ok(AtHand::Newest),
                    answer if member == members[0] => own = answer.ok(),
                    _ => {}
                }
            }
            if Instant::now() >= until {
                let found = self.bridge(&members, own).await?;
                if let AtHand::Own(index) = found {
                    *known = Some((marker, index, Instant::now()));
                }
                return Ok(found);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Whether the log leads from the checkpoint of the first of the `archives`, which has answered with its `own` holding, to its end.
    async fn bridge(&self, archives: &[usize], own: Option<Holding>) -> Result<AtHand, LogError> {
        let silent = |who: &str| {
            LogError::Unavailable(format!(
                "no host sends the newest checkpoint, and {who} does not answer"
            ))
        };
        let own = Holding::archived(&[own])
            .remove(0)
            .ok_or_else(|| silent("this host's archive"))?;
        let extent = self.extent().await?;
        for witness in self.client.nearest().iter().filter(|it| !archives.contains(it)) {
            let backlog = self.ask::<Range<u64>>(*witness, extent.marker, Ask::Backlog).await;
            let backlog = backlog.map_err(|_| silent(self.client.name(*witness)))?;
            let before = (Index(backlog.start.saturating_sub(1)), 1);
            let is_past_skip = own.entries.start > own.start() && own.entries.contains(&before.0.0);
            let meets = own.checkpoint.is_some()
                && !is_past_skip
                && self.rows_of(archives[0], extent.marker, before).await.is_ok();
            if is_bridged(&own, (backlog, meets), extent.floor.0) {
                return Ok(AtHand::Own(Index(own.checkpoint.unwrap_or_default())));
            }
        }
        Ok(AtHand::Gap)
    }
}
