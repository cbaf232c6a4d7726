//! Fills a new etcd cluster with what the archive has of the machine.

use quorate_membership::Roster;
use quorate_protocol::log::{Index, Lease, Log, LogError, Term};

use super::{Member, TIMEOUT, archive_file};
use crate::etcd::checkpoints::State;
use crate::etcd::client::unavailable;
use crate::etcd::keys::{Keys, Marker, PROVISIONAL, ROSTER, encode_checked};
use crate::etcd::log::put_whole;
use crate::etcd::proto::Txn;
use crate::etcd::quorum::At;
use crate::etcd::{lease, updatable};
use crate::heartbeats::Heartbeats;
use crate::rpc::encode;
use crate::{Missing, Sqlite, Store};

/// Starts of a node that the archive may not have seen.
const STARTS_UNSEEN: u64 = 1000;

/// Clients wait until a later step has written the generation. An archive that cannot be read gives nothing: `quorate db recover` then
/// writes the node's copy.
pub(super) async fn fill(member: &Member, roster: &Roster, is_provisional: bool) -> Result<(), LogError> {
    let (machine, mut roster) = (&member.settings.machine, roster.clone());
    let path = archive_file(&member.settings.state_dir, machine);
    let read = async {
        let archive = Sqlite::open(&path, machine, TIMEOUT, Missing::Refuse).await?;
        roster.entry = roster.entry.min(archive.head().await?.index.0);
        seed(&archive, &Keys::of(machine)).await
    };
    let mut all = read.await.unwrap_or_else(|error| {
        if !error.is_missing() {
            tracing::warn!(%error, "the new store begins without this host's archive");
        }
        Vec::new()
    });
    let last = unseeded().put(ROSTER, encode_checked(&roster, 0));
    all.push(if is_provisional {
        last.put(PROVISIONAL, [])
    } else {
        last
    });
    for txn in &all {
        At(&member.client, member.me).txn(txn).await.map_err(unavailable)?;
    }
    Ok(())
}

/// A transaction that does nothing once the seed is whole: one that was thought lost may arrive late.
fn unseeded() -> Txn {
    Txn::default().if_revision(ROSTER, 0)
}

/// The transactions that put the machine of `archive` into an empty etcd. Its nodes wait there for `quorate db recover`.
async fn seed(archive: &Sqlite, keys: &Keys) -> Result<Vec<Txn>, LogError> {
    let (Some((marker, first)), Some(genesis)) = (archive.origin().await?, archive.tail(Index(0), 1).await?.pop())
    else {
        return Ok(Vec::new());
    };
    let head = archive.head().await?;
    let mut all = vec![put_whole(unseeded(), keys, &genesis)];
    all.extend(
        archive
            .tail(head.index, 1)
            .await?
            .iter()
            .map(|last| put_whole(unseeded(), keys, last)),
    );
    let mut agreed = archive.agreed().await?;
    // The other archives may have gone further, so they have to begin again. So does this one, if a checkpoint is beyond its log.
    let is_sound = agreed.last().is_none_or(|newest| newest.index <= head.index);
    agreed.retain(|header| is_sound && header.index >= first);
    let put = |header: &crate::Header| unseeded().put(&keys.agreed(header.index), encode(header));
    all.extend(agreed.iter().map(put));
    let (newest, pending) = (agreed.last().map(|header| header.index), None);
    let marker = Marker {
        contents: marker.contents,
        ..Marker::new()?
    };
    let oldest = if is_sound { first } else { head.index };
    if is_sound {
        archive.set_origin(marker, first).await?;
    }
    let mut last = unseeded().put(&keys.state(), updatable(&State { newest, pending }));
    let mut term = head.term;
    for seen in archive.heartbeats().await? {
        let (node, starts) = (seen.heartbeat.node, seen.heartbeat.incarnation + STARTS_UNSEEN);
        last = last.put(&keys.of_node("node", node), updatable(&starts));
        term = term.max(seen.heartbeat.term);
    }
    let closed = Lease {
        term: Term(term.0 + 1), // so that the last sequencer cannot renew it
        incarnation: Lease::RECOVERING,
        ..Lease::default()
    };
    let last = last.put(&keys.named("lease"), updatable(&lease::stored(closed)));
    let last = last.put(&keys.floor(), head.index.0.max(1).to_be_bytes());
    all.push(
        last.put(&keys.oldest(), oldest.0.to_be_bytes())
            .put(&keys.marker, encode(&marker)),
    );
    Ok(all)
}
