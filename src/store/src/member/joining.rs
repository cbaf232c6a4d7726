//! How a member gets into etcd's quorum: it begins a cluster, or the others add it as a learner until it has caught up.

use std::time::Duration;

use quorate_protocol::log::{Index, Lease, Log, LogError};
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use super::{LOOK_EVERY, Member, MemberError, TIMEOUT, archive_file};
use crate::etcd::checkpoints::State;
use crate::etcd::client::unavailable;
use crate::etcd::keys::{GENERATION, Keys, Marker, encode};
use crate::etcd::log::put_whole;
use crate::etcd::proto::{EtcdStatus, Listed, Message, Txn};
use crate::etcd::status::MemberState;
use crate::etcd::{lease, updatable};
use crate::heartbeats::Heartbeats;
use crate::{Missing, Sqlite, Store};

const START_WITHIN: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// etcd takes one learner at a time. One that has not caught up after this time is removed, and joins again when it runs.
const LEARNER_MAX: Duration = Duration::from_secs(30);
/// Starts of a node that the archive may not have seen.
const STARTS_UNSEEN: u64 = 1000;

/// Has the others add this member. Returns all members, as etcd wants them at its start, and their generation.
pub(super) async fn join(member: &Member) -> Result<(Vec<String>, u64), LogError> {
    let (client, members, begun) = (&member.client, &member.settings.url.members, Instant::now());
    let (own, mut has_added) = (members[member.me].raft_url(), false);
    while begun.elapsed() < 2 * LEARNER_MAX {
        let (listed, generation) = client.listed(TIMEOUT).await?;
        let is_late = begun.elapsed() > LEARNER_MAX;
        let in_the_way = listed.iter().find(|it| it.raft_url == own || it.is_learner && is_late);
        let (method, request) = match in_the_way {
            Some(added) if has_added && added.raft_url == own => {
                let name = |it: &Listed| {
                    let known = members.iter().find(|known| known.raft_url() == it.raft_url);
                    let name = known.map_or_else(|| format!("{:x}", it.id), |known| known.name.clone());
                    format!("{name}={}", it.raft_url)
                };
                return Ok((listed.iter().map(name).collect(), generation));
            }
            Some(former) => ("MemberRemove", Message::default().number(1, former.id)),
            None if listed.iter().any(|it| it.is_learner) => {
                sleep(RETRY_AFTER).await;
                continue;
            }
            None => ("MemberAdd", Message::default().bytes(1, &own).number(2, 1)),
        };
        has_added = in_the_way.is_none();
        // These fail when they are repeated, so the next list decides.
        let method = format!("etcdserverpb.Cluster/{method}");
        if let Err(error) = client.call(&method, &request, LOOK_EVERY).await {
            tracing::debug!(%error, method, "a change of etcd's members may have failed");
        }
    }
    Err(LogError::Unavailable("the other members do not add it".to_owned()))
}

/// Notes what this member's etcd says, and takes the next step into the quorum if it is not there yet.
pub(super) async fn look(member: &Member, status: &EtcdStatus, generation: u64) {
    let (client, nothing) = (&member.client, Message::default());
    if status.is_learner {
        let promote = Message::default().number(1, status.origin.member);
        // etcd refuses until the learner has caught up.
        let _ = client
            .call("etcdserverpb.Cluster/MemberPromote", &promote, LOOK_EVERY)
            .await;
    } else if status.leads() && member.board.get().state != MemberState::Leader {
        let first = Txn::default().if_revision(GENERATION, 0);
        let first = first.put(GENERATION, generation.to_be_bytes());
        if !matches!(timeout(TIMEOUT, client.txn_at(member.me, &first)).await, Ok(Ok(_))) {
            return;
        }
    }
    let listed = timeout(
        LOOK_EVERY,
        client.call_at(member.me, "etcdserverpb.Cluster/MemberList", &nothing),
    )
    .await;
    let listed = listed.ok().and_then(|answer| Listed::all(&answer.ok()?, 2).ok());
    let state = match status {
        EtcdStatus { is_learner: true, .. } => MemberState::Joining,
        EtcdStatus { leader: 0, .. } => MemberState::NoQuorum,
        _ if status.leads() => MemberState::Leader,
        _ => MemberState::Follower,
    };
    let mut board = member.board.get();
    if std::mem::replace(&mut board.state, state) != state {
        info!("this member of the store is now: {state}");
    }
    (board.fault, board.database_bytes) = (None, status.file_bytes);
    board.version.clone_from(&status.version);
    if let Some(listed) = listed {
        let votes = |url: String| listed.iter().any(|it| it.raft_url == url && !it.is_learner);
        let voters = member.settings.url.members.iter().filter(|it| votes(it.raft_url()));
        board.voters = voters.map(|it| it.name.clone()).collect();
    }
}

/// Fills a new cluster with what the archive has of the machine. Clients wait until [`look`] has written the generation.
pub(super) async fn found(member: &Member, generation: u64) -> Result<(), MemberError> {
    let until = Instant::now() + START_WITHIN;
    while !member
        .client
        .status_at(member.me)
        .await
        .is_ok_and(|status| status.leads())
    {
        if Instant::now() > until {
            return Err(MemberError::Settings("the new etcd does not start".to_owned()));
        }
        sleep(RETRY_AFTER).await;
    }
    let (path, machine) = (
        &archive_file(&member.settings.state_dir, &member.settings.machine),
        &member.settings.machine,
    );
    match Sqlite::open(path, machine, TIMEOUT, Missing::Refuse).await {
        Ok(archive) => {
            for txn in seed(&archive, &Keys::of(machine)).await? {
                member.client.txn_at(member.me, &txn).await.map_err(unavailable)?;
            }
        }
        Err(error) if error.is_missing() => {}
        Err(error) => return Err(error.into()),
    }
    info!("this host has begun a new store");
    member.directory.founded(generation)
}

/// The transactions that put the machine of `archive` into an empty etcd. Its nodes wait there for `quorate db recover`.
async fn seed(archive: &Sqlite, keys: &Keys) -> Result<Vec<Txn>, LogError> {
    let (Some((marker, first)), Some(genesis)) = (archive.origin().await?, archive.tail(Index(0), 1).await?.pop())
    else {
        return Ok(Vec::new());
    };
    let head = archive.head().await?;
    let mut all = vec![put_whole(Txn::default(), keys, &genesis)];
    all.extend(
        archive
            .tail(head.index, 1)
            .await?
            .iter()
            .map(|last| put_whole(Txn::default(), keys, last)),
    );
    let mut agreed = archive.agreed().await?;
    // The other archives may have gone further, so they have to begin again. So does this one, if a checkpoint is beyond its log.
    let is_sound = agreed.last().is_none_or(|newest| newest.index <= head.index);
    agreed.retain(|header| is_sound && header.index >= first);
    let put = |header: &crate::Header| Txn::default().put(&keys.agreed(header.index), encode(header));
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
    let mut last = Txn::default().put(&keys.state(), updatable(&State { newest, pending }));
    let mut term = head.term;
    for seen in archive.heartbeats().await? {
        let (node, starts) = (seen.heartbeat.node, seen.heartbeat.incarnation + STARTS_UNSEEN);
        last = last.put(&keys.of_node("node", node), updatable(&starts));
        term = term.max(seen.heartbeat.term);
    }
    let closed = Lease {
        term,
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
