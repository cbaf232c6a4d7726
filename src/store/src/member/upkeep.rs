//! Keeps etcd small. Only the leader's member does this, so no two defragmentations overlap.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_membership::backlog::first_needed;
use quorate_protocol::log::{APPENDS_MAX, Index, LogError};
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::process::QUOTA_BYTES;
use super::{LOOK_EVERY, Member, TIMEOUT};
use crate::etcd::client::unavailable;
use crate::etcd::keys::{FULL, Marker};
use crate::etcd::log::remove_before;
use crate::etcd::proto::{EtcdStatus, Message, Txn};
use crate::etcd::service::{Ask, Holding};
use crate::etcd::{Etcd, archives, hand_over, is_enough, machines};

/// The newest rows stay in etcd: appends build on them.
const ROWS_KEPT: u64 = 2 * APPENDS_MAX as u64;
/// etcd is trimmed and compacted after so many rows or writes, or when it holds so many bytes. Rows that name payloads go at once.
const TRIM_ROWS: u64 = 512;
const COMPACT_WRITES: u64 = 1024;
const SMALL_BYTES: u64 = 16 << 20;
/// A file is defragmented if it is larger than this, while its data is small and so copied quickly.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// etcd sends a snapshot only to a member that is more than 5,000 entries behind.
const BEHIND_ENTRIES_MAX: u64 = 1000;
const DEFRAGMENT_WITHIN: Duration = Duration::from_secs(60);
/// Appends wait above the first, until etcd is below the second again.
const FULL_BYTES: u64 = QUOTA_BYTES / 2;
const ROOMY_BYTES: u64 = QUOTA_BYTES / 4;
/// A larger etcd is trimmed although a witness has not taken the rows.
const WAITING_BYTES_MAX: u64 = 64 << 20;
/// What is not urgent is done with one look in so many.
const LOOKS_PER_ROUND: u64 = 10;

/// All of it is about one etcd cluster: a recovery begins another one, whose revisions start anew.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    cluster: u64,
    looks: u64,
    compacted: u64,
    /// What enough archives had at the last look. Trimming lags by that, so that the others need not ask them.
    archived: BTreeMap<String, (Marker, Index)>,
}

impl Upkeep {
    pub(super) async fn look(&mut self, member: &Member, status: &EtcdStatus) {
        if !status.leads() {
            return;
        }
        let cluster = status.origin.cluster;
        if self.cluster != cluster {
            *self = Upkeep {
                cluster,
                ..Upkeep::default()
            };
        }
        self.looks += 1;
        // Without a quorum, its requests wait for their timeouts, while the member still reports that it leads.
        let deposed = async {
            sleep(LOOK_EVERY).await;
            while member.client.status_at(member.me).await.map_or(true, |it| it.leads()) {
                sleep(LOOK_EVERY).await;
            }
        };
        tokio::select! {
            led = self.lead(member, status) => led.unwrap_or_else(|error| debug!(%error, "the upkeep was interrupted")),
            () = deposed => {}
        }
    }

    async fn lead(&mut self, member: &Member, status: &EtcdStatus) -> Result<(), LogError> {
        let (client, is_round) = (&member.client, self.looks.is_multiple_of(LOOKS_PER_ROUND));
        let (archives, is_large) = (archives(client, TIMEOUT).await?, status.used_bytes > SMALL_BYTES);
        let before = std::mem::take(&mut self.archived);
        for name in machines(client, TIMEOUT).await? {
            let store = Etcd::new(client.clone(), &name, TIMEOUT);
            let extent = store.extent().await?;
            let end = Index(extent.head.map_or(0, |head| head.index.0.saturating_sub(ROWS_KEPT)));
            let has_payloads = member
                .server
                .as_ref()
                .is_some_and(|it| it.payloads.has_untrimmed(extent.marker));
            if end.0 >= extent.floor.0 + if is_large || has_payloads { 1 } else { TRIM_ROWS } {
                let holdings = store.holdings(&archives, extent.marker).await;
                let archived = archived(&holdings);
                let earlier = before.get(&name).filter(|(marker, _)| *marker == extent.marker);
                let earlier = earlier.map_or(Index(0), |(_, earlier)| archived.min(*earlier));
                let floor = earlier.max(extent.oldest).min(end);
                let is_needed =
                    name == member.settings.machine && first_needed(&Holding::archived(&holdings)) < floor.0;
                let may_wait = status.used_bytes < WAITING_BYTES_MAX;
                if !is_needed || hand_to_witnesses(member, &store, &archives, (extent.marker, floor)).await || !may_wait
                {
                    trim(&store, extent.marker, floor).await?;
                }
                self.archived.insert(name, (extent.marker, archived));
            }
            if is_round {
                forget_lost(&store, &archives).await?;
            }
        }
        let revision = client.status_at(member.me).await.map_err(unavailable)?.origin.revision;
        if revision >= self.compacted + if is_large { 1 } else { COMPACT_WRITES } {
            self.compacted = revision;
            let request = Message::default().number(1, revision);
            let _ = timeout(TIMEOUT, client.call_at(member.me, "etcdserverpb.KV/Compact", &request)).await; // the next one makes up for it
        }
        if status.used_bytes > FULL_BYTES {
            let full = Txn::default().if_revision(FULL, 0).put(FULL, []);
            if client.txn(&full, TIMEOUT).await?.succeeded {
                warn!("the store is full, because most archives do not keep up: the guest is paused");
            }
        } else if is_round && status.used_bytes < ROOMY_BYTES {
            client
                .txn(&Txn::default().if_exists(FULL).delete(FULL, ""), TIMEOUT)
                .await?;
        }
        if is_round && !is_large {
            defragment_one(member).await;
        }
        // A witness may be a small host.
        if member.settings.guest_files.is_none() && is_round {
            hand_over(client, member.me, &member.unfit_hosts()).await;
        }
        Ok(())
    }
}

/// The first entry that too few of the archives have.
fn archived(holdings: &[Option<Holding>]) -> Index {
    let working = holdings.iter().flatten().filter(|it| it.faults[Holding::LOG].is_none());
    let mut lasts: Vec<Index> = working.map(|holding| holding.last).collect();
    lasts.sort_unstable_by(|one, other| other.cmp(one));
    let have = (1..=lasts.len()).find(|have| is_enough(*have, lasts.len() - have, holdings.len()));
    have.map_or(Index(0), |have| lasts[have - 1].next())
}

/// Whether each voter without an archive has put the rows before `end` into its backlog.
async fn hand_to_witnesses(member: &Member, store: &Etcd, archives: &[usize], (marker, end): (Marker, Index)) -> bool {
    let voters = member.board.get().report.voters.clone();
    let voters = voters.iter().filter_map(|name| member.client.url().position(name));
    let ask = |at| store.ask::<()>(at, marker, Ask::Keep(end));
    let answers = join_all(voters.filter(|at| !archives.contains(at)).map(ask)).await;
    answers.iter().all(Result::is_ok)
}

async fn trim(store: &Etcd, marker: Marker, floor: Index) -> Result<(), LogError> {
    let (key, value) = (store.keys().floor(), floor.0.to_be_bytes());
    let txn = store.unless_cleared(marker).if_below(&key, &value).put(&key, value);
    store.run(&remove_before(txn, store.keys(), floor)).await.map(drop)
}

/// Takes off the list what no archive has any more, because their disks were replaced one after the other, or at once. Nodes store a full
/// checkpoint when the newest one is gone.
async fn forget_lost(store: &Etcd, archives: &[usize]) -> Result<(), LogError> {
    let (marker, state, _) = store.find(Index(0)).await?;
    let holdings: Option<Vec<Holding>> = store.holdings(archives, marker).await.into_iter().collect();
    let (Some(holdings), Some(newest)) = (holdings.filter(|all| !all.is_empty()), state.newest) else {
        return Ok(());
    };
    let held = holdings.iter().filter_map(|it| Some(it.checkpoint?.0)).max();
    if held < Some(newest) {
        warn!(entry = newest.0, "no archive has the newest checkpoint any more");
        return store.forget_after(held, newest).await;
    }
    let first = holdings.iter().map(|it| it.first).min().unwrap_or_default();
    if store
        .agreed_from(Index(0))
        .await?
        .is_some_and(|oldest| oldest.index < first)
        && first > Index(1)
    {
        store.forget_before(marker, first.min(newest)).await?;
    }
    let count = store.forget_missing(marker, archives, newest).await?;
    if count > 0 {
        warn!(count, "no host has some older checkpoints any more: they are given up");
    }
    Ok(())
}

/// The place of the member among `all` voters whose file is next, with `me` last.
///
/// Before 3.4.38 and 3.5.23, etcd can corrupt a file that it defragments while it receives a snapshot. So nobody may be behind.
fn next_to_defragment(all: &[(usize, EtcdStatus)], me: usize) -> Option<usize> {
    let newest = all.iter().map(|(_, it)| it.committed).max()?;
    let keep_up = all.iter().all(|(_, it)| it.committed + BEHIND_ENTRIES_MAX >= newest);
    let large = all.iter().filter(|(_, it)| it.file_bytes > FILE_BYTES_MAX);
    let (at, status) = large.min_by_key(|(at, _)| *at == me)?;
    (keep_up && status.has_applied_all).then_some(*at)
}

/// Defragments one member that needs it, if all are there. The leader hands over instead, and is the next one's turn.
async fn defragment_one(member: &Member) {
    let (client, mut all) = (&member.client, Vec::new());
    let voters = member.board.get().report.voters.clone();
    for at in voters.iter().filter_map(|name| client.url().position(name)) {
        let Ok(status) = client.status_at(at).await else { return };
        all.push((at, status));
    }
    let Some(at) = next_to_defragment(&all, member.me) else {
        return;
    };
    if at == member.me && hand_over(client, at, &member.unfit_hosts()).await {
        return;
    }
    let request = Message::default();
    let done = timeout(
        DEFRAGMENT_WITHIN,
        client.call_at(at, "etcdserverpb.Maintenance/Defragment", &request),
    )
    .await;
    match done {
        Ok(Ok(_)) => info!(member = client.name(at), "etcd's file was defragmented"),
        _ => warn!(member = client.name(at), "etcd's file could not be defragmented"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_may_get_a_snapshot_is_not_defragmented() {
        let next = |members: [(u64, u64, bool); 3]| {
            let status = |(megabytes, committed, has_applied_all): (u64, u64, bool)| EtcdStatus {
                file_bytes: megabytes << 20,
                committed,
                has_applied_all,
                ..EtcdStatus::default()
            };
            next_to_defragment(&Vec::from_iter(members.map(status).into_iter().enumerate()), 0)
        };
        let (small, large) = ((9, 9000, true), (300, 8990, true));
        assert_eq!(next([small; 3]), None);
        assert_eq!(next([large, small, large]), Some(2), "the leader is last");
        assert_eq!(next([small, small, (300, 2000, true)]), None, "it has just returned");
        assert_eq!(next([small, small, (300, 9000, false)]), None, "it applies a snapshot");
        assert_eq!(
            next([small, large, (9, 2000, true)]),
            None,
            "the quorum needs the large one"
        );
    }

    #[test]
    fn only_what_enough_archives_have_is_trimmed() {
        let floor = |lasts: &[Option<u64>]| {
            let holding = |last| Holding {
                last: Index(last),
                ..Holding::default()
            };
            archived(&lasts.iter().map(|last| last.map(holding)).collect::<Vec<_>>()).0
        };
        assert_eq!(floor(&[Some(9), Some(3), Some(7)]), 8);
        assert_eq!(floor(&[Some(9), None, Some(3)]), 4);
        assert_eq!(floor(&[Some(9), None, None]), 0);
        assert_eq!(floor(&[Some(9), Some(3)]), 4, "both of two");
        assert_eq!(floor(&[Some(9), None]), 10, "unless one is gone");
        assert_eq!(floor(&[]), 0);
    }
}
