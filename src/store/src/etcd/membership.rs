//! Keeps etcd's members in step with the nodes that are added and removed. A new member joins by itself; the nodes do the rest.

use std::net::SocketAddr;

use quorate_membership::quorum::next_to_leave;
use quorate_membership::{Listed, Roster};
use quorate_protocol::log::{Log, LogError};
use serde::{Deserialize, Serialize};
use tracing::info;

use super::Etcd;
use super::client::{Client, unavailable};
use super::keys::{ARCHIVES, ROSTER, TURN, decode, decode_checked, encode_checked};
use super::proto::Txn;
use super::quorum::At;
use super::reports::ranks;
use super::url::{Member, Url};

/// The members according to the cluster's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The entry that put these settings into force.
    pub entry: u64,
    /// Names and addresses.
    pub members: Vec<(String, SocketAddr)>,
    /// The same of the nodes that were removed.
    pub removed: Vec<(String, SocketAddr)>,
}

impl Membership {
    fn roster(&self) -> Roster {
        Roster {
            entry: self.entry,
            members: self.members.clone(),
            removed: self.removed.clone(),
        }
    }
}

impl Etcd {
    /// Announces `wanted`, unless there is a newer one, and takes the members of removed nodes out of etcd's quorum.
    ///
    /// # Errors
    /// The store is away, or it would lose its quorum. Try again later.
    pub async fn follow(&self, wanted: &Membership) -> Result<(), LogError> {
        self.follow_beside(wanted, &[]).await
    }

    /// The same, but these `witnesses` keep an address that [`Etcd::readdress`] has given them.
    ///
    /// # Errors
    /// See [`Etcd::follow`].
    pub async fn follow_beside(&self, wanted: &Membership, witnesses: &[String]) -> Result<(), LogError> {
        let mut wanted = wanted.roster();
        let later = |known: &Roster| {
            wanted.keep_moves(known, witnesses);
            (known.entry < wanted.entry).then_some(wanted)
        };
        self.announce(later).await?;
        let at = self.leader();
        loop {
            let view = at.view(false).await.map_err(unavailable)?;
            let is_unwanted = |address| view.roster.as_ref().is_some_and(|roster| roster.evicts(address));
            if !view.members.iter().any(|member| is_unwanted(member.address)) {
                return Ok(());
            }
            // The URL lacks the removed members, and the quorum may rest on one of them.
            let member = |it: &Listed| Member {
                name: it.address.to_string(),
                address: it.address,
            };
            let listed = Url {
                members: view.members.iter().map(member).collect(),
                ..self.client.url().clone()
            };
            let reports = ranks(&Client::new(listed, None)?, &self.machine, None).await;
            let Some(next) = next_to_leave(&view, &reports, is_unwanted) else {
                return Err(LogError::Unavailable(
                    "the quorum needs the member of a removed node".to_owned(),
                ));
            };
            at.remove(next.id).await.map_err(unavailable)?;
            info!(member = %next.address, "the member of a removed node has left the store");
        }
    }

    /// Announces that the member called `name` has this `address` now, while the nodes cannot agree on new settings.
    ///
    /// # Errors
    /// The store is away, or somebody else was faster.
    pub async fn readdress(&self, name: &str, address: SocketAddr) -> Result<(), LogError> {
        let (entry, members) = (self.head().await?.index.0, self.client.url().hosts());
        let readdressed = |known: &Roster| {
            let mut roster = Roster {
                members,
                ..Roster::default()
            };
            roster.follow(known);
            roster.readdress(name, address, entry);
            Some(roster)
        };
        self.announce(readdressed).await
    }

    /// Whether [`Etcd::readdress`] has given the place of the member called `name`, as this handle's URL has it, to another host.
    ///
    /// # Errors
    /// The store is away.
    pub async fn has_moved(&self, name: &str) -> Result<bool, LogError> {
        let roster = self.roster().await?;
        Ok(self
            .client
            .url()
            .hosts()
            .iter()
            .any(|host| host.0 == name && roster.has_moved(host)))
    }

    /// Whether settings after the `known` ones have removed the node of this `host`.
    ///
    /// # Errors
    /// The store is away.
    pub async fn has_removed(&self, host: &(String, SocketAddr), known: &Membership) -> Result<bool, LogError> {
        Ok(self.roster().await?.has_removed(host, &known.roster()))
    }

    /// As it was announced last.
    ///
    /// # Errors
    /// The store is away.
    pub async fn roster(&self) -> Result<Roster, LogError> {
        let pair = self.run(&Txn::default().get(ROSTER)).await?.one();
        Ok(pair.and_then(|pair| decode_checked(&pair, 0)).unwrap_or_default())
    }

    /// The last turn that a host has taken to restart.
    pub async fn last_turn(&self) -> Result<u64, LogError> {
        Ok(self
            .run(&Txn::default().get(TURN))
            .await?
            .one()
            .map_or(0, |pair| pair.revision))
    }

    /// Takes the turn after the `last` one. False: another host has taken it.
    pub async fn take_turn(&self, last: u64) -> Result<bool, LogError> {
        Ok(self
            .run(&Txn::default().if_revision(TURN, last).put(TURN, Vec::new()))
            .await?
            .succeeded)
    }

    /// The etcd that has answered last.
    fn leader(&self) -> At<'_> {
        At(&self.client, self.client.target().unwrap_or_default())
    }

    async fn announce(&self, change: impl FnOnce(&Roster) -> Option<Roster>) -> Result<(), LogError> {
        let pair = self.run(&Txn::default().get(ROSTER)).await?.one();
        let known: Roster = pair.as_ref().map(decode).transpose()?.unwrap_or_default();
        let Some(mut wanted) = change(&known) else {
            return Ok(());
        };
        wanted.succeed(&self.leader().view(false).await.map_err(unavailable)?);
        let mut txn = Txn::default().if_revision(ROSTER, pair.map_or(0, |pair| pair.revision));
        let has_left = |name: &&String| wanted.members.iter().all(|(other, _)| other != *name);
        let left: std::collections::BTreeSet<_> = wanted.removed.iter().map(|it| &it.0).filter(has_left).collect();
        for name in left {
            txn = txn.delete(&format!("{ARCHIVES}{name}"), "");
        }
        let encoded = encode_checked(&wanted, 0);
        if self.run(&txn.put(ROSTER, encoded.clone())).await?.succeeded {
            return Ok(());
        }
        // A transaction that the client has sent again loses against its own first attempt.
        let stored = self.run(&Txn::default().get(ROSTER)).await?.one();
        match stored.is_some_and(|pair| pair.value[..] == encoded[..]) {
            true => Ok(()),
            false => Err(LogError::Unavailable(
                "another host has just announced the members".to_owned(),
            )),
        }
    }
}
