//! What a member's own service can be asked, and the client's side of it. Requests and answers are postcard.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_membership::Rank;
use quorate_membership::backlog::Archived;
use quorate_membership::keeping::Keeps;
use quorate_protocol::log::{Index, LogError, Row, Term};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::Etcd;
use super::client::Client;
use super::keys::Marker;
use crate::checkpoints::{Named, Readable};
use crate::payloads::Name;
use crate::rpc::channel::framed;
use crate::rpc::{Refusal, encode};
use crate::{ChangeKey, Content, Header, Place};

/// Has the version of the messages.
pub(crate) const METHOD: &str = "quorate.Member1/Ask";
/// How long an archive may take to say what it holds.
pub(super) const HOLDING_WITHIN: Duration = Duration::from_millis(1500);
/// Between two rounds of questions to all archives.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Holds the number of a request that nobody may send, because postcard numbers variants by their position.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reserved {}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Is refused as a request of another version.
    Number0(Reserved),
    /// Returns a `Piece` of one of the guest's files, of which the client `has` this hash.
    File { name: String, number: u64, has: [u8; 32] },
    /// For the archive.
    Archive {
        machine: String,
        marker: Marker,
        ask: Box<Ask>,
    },
    /// Returns a `Reported`.
    Report {
        machine: String,
        /// The member that asks.
        from: Option<(SocketAddr, Rank)>,
    },
    /// Its bytes follow the request. Returns when they are on the disk of a member of this `generation`.
    PutPayload { generation: u64, name: Name },
    /// Its bytes follow the answer.
    GetPayload(Name),
    /// The member and its etcd stand still for the [`OUTAGE`](quorate_protocol::drill::OUTAGE) of a drill.
    Pause,
    /// Returns the confirmed [`Hashes`](crate::checked::Hashes) of one of the guest's files.
    Hashes { name: String },
    /// The same.
    Number8(Reserved),
    /// See [`Watch::next`](crate::watch::Watch::next). A node's `NodeReport` follows the request, in JSON.
    Health {
        node: Option<quorate_membership::health::NodeVitals>,
        known: crate::watch::Gist,
    },
    /// See [`Watch::outbox`](crate::watch::Watch::outbox).
    Datagrams(quorate_membership::health::HostId),
    /// See [`relay`](crate::rpc::relay::relay).
    Recorder,
    /// A `HostReport` follows the answer, in JSON. Releases before 0.5.0 refuse this: see [`outdated`](super::reports::outdated).
    HostReport { machine: String, tries_paths: bool },
    /// Returns a [`Page`](super::remains::Page) of the rows that the member's disk has from this entry on, also of those that
    /// are not committed.
    Remains { machine: String, from: Index },
}

/// Unless said otherwise, each returns what the method of [`Store`](crate::Store) with its name does.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// Returns a [`Holding`]; after a second at most if it `awaits` a checkpoint.
    Holding {
        awaits: Option<Named>,
    },
    /// Returns [`StoredRow`]s, at least one.
    Rows {
        from: Index,
        limit: u32,
    },
    Header(Named),
    /// Returns a [`Readable`] with the output after `since`.
    Readable {
        of: Named,
        since: Index,
    },
    Blocks {
        of: Named,
        after: Option<(i64, i64)>,
        limit: u32,
    },
    Changes {
        of: Named,
        after: ChangeKey,
        limit: u32,
    },
    /// Returns only contents that match their hashes.
    Contents(Vec<[u8; 32]>),
    Begin {
        header: Header,
        base: Option<Index>,
        claim: u64,
    },
    PutContents(Index, Vec<Content>),
    Reuse(Index, Vec<[u8; 32]>),
    PutPlaces(Named, Vec<Place>),
    PutReadable(Index, Readable),
    /// Returns whether the checkpoint is whole here.
    Finish(Index),
    /// Returns a `Keeps`; only if it `waits`, for a second at most, can that be `Coming`.
    Keeps {
        of: Named,
        waits: bool,
    },
    /// Returns only contents that match their hashes.
    ContentsAt(Index, Vec<Place>),
    /// Returns the indexes of the checkpoints that it can send.
    Checkpoints,
    /// For a witness. Returns when its backlog has etcd's rows before this one.
    Keep(Index),
    /// For a witness. Returns the range of entries in its backlog.
    Backlog,
    /// Replaces those of these rows that the archive should have, and lacks or has damaged.
    Mend(Vec<StoredRow>),
}

/// What an archive has of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holding {
    /// It has the entries from this one on,
    pub first: Index,
    /// up to this one.
    pub last: Index,
    /// Its newest whole checkpoint.
    pub checkpoint: Option<Named>,
    /// While it fetches a checkpoint: which one, and so many bytes of so many.
    pub fetching: Option<(Index, u64, u64)>,
    /// Counts the steps of all its fetches.
    pub steps: u64,
    /// Why it cannot follow the log, and why not the checkpoints.
    pub faults: [Option<String>; 2],
}

impl Holding {
    /// Positions in `faults`.
    pub(crate) const LOG: usize = 0;
    pub(crate) const CHECKPOINTS: usize = 1;

    pub(crate) fn archived(holdings: &[Option<Holding>]) -> Vec<Option<Archived>> {
        let archived = |it: &Holding| Archived {
            entries: it.first.0..it.last.next().0,
            checkpoint: it.checkpoint.map(|(index, _)| index.0),
        };
        holdings.iter().map(|it| it.as_ref().map(archived)).collect()
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredRow(pub Index, pub Term, pub u128, pub Vec<u8>);

impl From<Row> for StoredRow {
    fn from(row: Row) -> StoredRow {
        StoredRow(row.index, row.term, row.id, row.entry)
    }
}

impl From<StoredRow> for Row {
    fn from(StoredRow(index, term, id, entry): StoredRow) -> Row {
        Row { index, term, id, entry }
    }
}

/// One attempt, at one member.
pub(crate) async fn request<T: DeserializeOwned>(
    client: &Client,
    member: usize,
    request: &Request,
    time_limit: Duration,
) -> Result<T, Refusal> {
    Ok(exchange(client, member, framed(&encode(request)), time_limit).await?.0)
}

/// The same with a [`framed`] request. Also returns the bytes that follow the answer.
pub(super) async fn exchange<T: DeserializeOwned>(
    client: &Client,
    member: usize,
    message: Bytes,
    time_limit: Duration,
) -> Result<(T, Bytes), Refusal> {
    let answer = timeout(time_limit, client.service(member).call(METHOD, message)).await;
    let answer = answer.map_err(|_| Refusal::Failed("no answer".to_owned()))?;
    let answer = answer.map_err(|error| Refusal::Failed(error.what))?;
    let (value, rest) = postcard::take_from_bytes::<Result<T, Refusal>>(&answer).map_err(unreadable)?;
    Ok((value?, answer.slice_ref(rest)))
}

pub(super) fn unreadable(error: impl std::fmt::Display) -> Refusal {
    Refusal::Failed(format!("its answer cannot be read: {error}"))
}

impl Etcd {
    fn request(&self, marker: Marker, ask: Ask) -> Request {
        let (machine, ask) = (self.machine.clone(), Box::new(ask));
        Request::Archive { machine, marker, ask }
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, member: usize, marker: Marker, ask: Ask) -> Result<T, Refusal> {
        request(&self.client, member, &self.request(marker, ask), self.time_limit).await
    }

    /// The answer of the nearest archive that has one. This waits for one that fetches its first checkpoint here: unlike its reader, an
    /// archive resumes after an interruption.
    pub(crate) async fn ask_any<T: DeserializeOwned>(&self, marker: Marker, ask: Ask) -> Result<T, LogError> {
        let (ask, until) = (self.request(marker, ask), Instant::now() + self.time_limit);
        loop {
            let mut refusals = Vec::new();
            for &member in self.client.nearest() {
                let refusal = match request(&self.client, member, &ask, self.time_limit).await {
                    Ok(answer) => return Ok(answer),
                    Err(refusal) => refusal,
                };
                refusals.push(format!("{}: {refusal}", self.client.name(member)));
                if matches!(refusal, Refusal::Fetching(..)) && refusals.len() == 1 {
                    break;
                }
            }
            if Instant::now() >= until {
                let refusals = refusals.join("; ");
                return Err(LogError::Unavailable(format!("no archive answers ({refusals})")));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    pub(crate) async fn holding(
        &self,
        member: usize,
        marker: Marker,
        awaits: Option<Named>,
    ) -> Result<Holding, Refusal> {
        let ask = self.request(marker, Ask::Holding { awaits });
        request(&self.client, member, &ask, HOLDING_WITHIN).await
    }

    pub(crate) async fn keeps(&self, member: usize, marker: Marker, of: Named, waits: bool) -> Result<Keeps, Refusal> {
        request(
            &self.client,
            member,
            &self.request(marker, Ask::Keeps { of, waits }),
            HOLDING_WITHIN,
        )
        .await
    }

    /// What each of these archives has now; `None`: it does not answer.
    pub(crate) async fn holdings(&self, members: &[usize], marker: Marker) -> Vec<Option<Holding>> {
        let answers = join_all(members.iter().map(|member| self.holding(*member, marker, None))).await;
        answers.into_iter().map(Result::ok).collect()
    }
}
