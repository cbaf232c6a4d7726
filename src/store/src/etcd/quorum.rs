//! etcd's requests about itself: its members, alarms and hashes. Each is one attempt at one member, because a repetition may do harm.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_membership::{Listed, View};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::client::Client;
use super::keys::{self, EPOCH, GENERATION, PROVISIONAL, ROSTER, decode_checked};
use super::proto::{Fields, Message, Outcome, Pair, Txn};
use super::url::{Member, PORT_STEP};
use crate::rpc::channel::CallError;

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Reads the keys that say which store this is.
pub(crate) fn identity(is_local: bool) -> Txn {
    Txn::local(is_local).get(GENERATION).get(EPOCH).get(PROVISIONAL)
}

/// What [`identity`] has read.
pub(crate) fn identified(found: &mut Outcome) -> Result<View, CallError> {
    let generation = keys::number(found.one());
    Ok(View {
        generation,
        epoch: checked(found.one(), generation)?.unwrap_or_default(),
        is_provisional: found.one().is_some(),
        ..View::default()
    })
}

fn checked<T: DeserializeOwned>(pair: Option<Pair>, context: u64) -> Result<Option<T>, CallError> {
    let damaged = |pair: &Pair| CallError::passing(format!("etcd's key {} is damaged", pair.key));
    pair.map(|pair| decode_checked(&pair, context).ok_or_else(|| damaged(&pair)))
        .transpose()
}

/// By this, etcd's list names the member whose clients connect to `address`.
pub(crate) fn raft_url(address: SocketAddr) -> String {
    let name = String::new();
    format!("https://{}", Member { name, address }.raft())
}

fn listed(member: &Fields) -> Listed {
    let raft = member.text(3).trim_start_matches("https://").parse();
    let mut address = raft.unwrap_or(SocketAddr::from(([0; 4], 0)));
    address.set_port(address.port().saturating_sub(PORT_STEP));
    Listed {
        id: member.number(1),
        address,
        is_learner: member.number(5) != 0,
        has_started: !member.bytes(2).is_empty(),
    }
}

/// One member's etcd.
pub(crate) struct At<'a>(pub &'a Client, pub usize);

impl At<'_> {
    async fn call(&self, method: &str, request: &Message) -> Result<Fields, CallError> {
        let answer = timeout(
            ANSWER_WITHIN,
            self.0.call_at(self.1, &format!("etcdserverpb.{method}"), request),
        )
        .await;
        answer.map_err(|_| CallError::passing("no answer"))?
    }

    pub(crate) async fn txn(&self, txn: &Txn) -> Result<Outcome, CallError> {
        Outcome::of(&self.call("KV/Txn", txn.message()).await?)
    }

    /// Unless it `is_local`, a quorum confirms it. etcd lists its members without one, so the list is read last.
    pub(crate) async fn view(&self, is_local: bool) -> Result<View, CallError> {
        let mut found = self.txn(&identity(is_local).get(ROSTER)).await?;
        let (view, list) = (
            identified(&mut found)?,
            self.call("Cluster/MemberList", &Message::default()).await?,
        );
        Ok(View {
            roster: checked(found.one(), 0)?,
            members: list.messages(2)?.iter().map(listed).collect(),
            ..view
        })
    }

    pub(crate) async fn add_learner(&self, address: SocketAddr) -> Result<(), CallError> {
        let request = Message::default().bytes(1, raft_url(address)).number(2, 1);
        self.call("Cluster/MemberAdd", &request).await.map(drop)
    }

    pub(crate) async fn promote(&self, id: u64) -> Result<(), CallError> {
        self.call("Cluster/MemberPromote", &Message::default().number(1, id))
            .await
            .map(drop)
    }

    pub(crate) async fn remove(&self, id: u64) -> Result<(), CallError> {
        self.call("Cluster/MemberRemove", &Message::default().number(1, id))
            .await
            .map(drop)
    }

    /// Only for a voter: some versions would list a learner as one afterwards.
    pub(crate) async fn readdress(&self, id: u64, address: SocketAddr) -> Result<(), CallError> {
        let request = Message::default().number(1, id).bytes(2, raft_url(address));
        self.call("Cluster/MemberUpdate", &request).await.map(drop)
    }

    pub(crate) async fn disarm(&self) -> Result<(), CallError> {
        const DEACTIVATE: u64 = 2;
        for alarm in self.call("Maintenance/Alarm", &Message::default()).await?.messages(2)? {
            let request = Message::default().number(1, DEACTIVATE).number(2, alarm.number(1));
            self.call("Maintenance/Alarm", &request.number(3, alarm.number(2)))
                .await?;
        }
        Ok(())
    }

    /// The revision at which it has applied all that is committed, if it has the store of this `generation`.
    pub(crate) async fn revision(&self, generation: u64) -> Option<u64> {
        let answer = self
            .call("KV/Txn", Txn::default().get(GENERATION).message())
            .await
            .ok()?;
        let (header, found) = (answer.message(1).ok()?, Outcome::of(&answer).ok()?.one());
        (keys::number(found) == generation).then(|| header.number(3))
    }

    /// The hash of all keys and values up to `revision`, and the revision of the last compaction, on which the hash depends.
    pub(crate) async fn hash(&self, revision: u64) -> Result<(u64, u64), CallError> {
        let answer = self
            .call("Maintenance/HashKV", &Message::default().number(1, revision))
            .await?;
        Ok((answer.number(2), answer.number(3)))
    }
}
