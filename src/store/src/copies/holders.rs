//! Reads a database's hollow checkpoints: from this host's copy, or else from another node's [`Service`](super::Service).

use std::fmt;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use machine::state::parts::ZERO_BLOCK;
use quorate_membership::keeping::Keeps;
use quorate_protocol::log::{Index, LogError};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::service::{METHOD, Question};
use super::{Checkpoints, lacking_hosts};
use crate::checkpoints::Named;
use crate::gathering::{Gathering, hashes, mend};
use crate::rpc::channel::{CallError, Channel, framed};
use crate::rpc::tls::{Identity, IdentityError};
use crate::rpc::{Refusal, encode};
use crate::{ChangeKey, Place, StoredBlock};

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const SETTINGS_WITHIN: Duration = Duration::from_secs(2);

/// A node with a copy.
#[derive(Debug, Clone)]
pub struct Holder {
    pub name: String,
    pub address: SocketAddr,
}

/// Where the copies of a machine are.
#[derive(Clone)]
pub struct Holders {
    pub own: Checkpoints,
    /// This host's node comes first.
    pub nodes: Vec<Holder>,
    /// What they share, or why this process lacks it.
    pub keys: Result<Vec<[u8; 32]>, String>,
}

impl fmt::Debug for Holders {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_list().entries(&self.nodes).finish()
    }
}

impl Holders {
    /// The names of the nodes that answer, each with the shared settings that it runs with.
    pub async fn settings(&self) -> Vec<(String, String)> {
        let ask = async |(holder, channel): (&Holder, Channel)| {
            let call = channel.call(METHOD, framed(&encode(&Question::Settings)));
            let answer = timeout(SETTINGS_WITHIN, call).await.ok()?.ok()?;
            let text = postcard::from_bytes::<Result<String, Refusal>>(&answer).ok()?.ok()?;
            Some((holder.name.clone(), text))
        };
        let asked = Vec::from_iter(self.nodes.iter().zip(self.channels().unwrap_or_default()).map(ask));
        Vec::from_iter(join_all(asked).await.into_iter().flatten())
    }

    pub(crate) fn channels(&self) -> Result<Vec<Channel>, IdentityError> {
        let tls = self.identity(false)?.client()?;
        Ok(self.nodes.iter().map(|it| Channel::new(it.address, &tls)).collect())
    }

    pub(super) fn identity(&self, is_server: bool) -> Result<Identity, IdentityError> {
        let address = self.nodes.first().filter(|_| is_server).map(|own| own.address.ip());
        Identity::of_keys(&self.keys.clone().map_err(IdentityError::NodeKeys)?, address)
            .map_err(|why| IdentityError::ForCopies(why.into()))
    }
}

/// The connections of one handle to the holders.
#[derive(Debug)]
pub(crate) struct Reach {
    holders: Holders,
    channels: OnceLock<Result<Vec<Channel>, IdentityError>>,
    /// The other host that has answered last. It is asked before the rest, of which each may cost a timeout.
    answered: AtomicUsize,
}

impl Reach {
    pub(crate) fn new(holders: Holders) -> Reach {
        Reach {
            holders,
            channels: OnceLock::new(),
            answered: AtomicUsize::new(0),
        }
    }

    fn channel(&self, at: usize) -> Result<&Channel, CallError> {
        let channels = self.channels.get_or_init(|| self.holders.channels());
        Ok(&channels.as_ref().map_err(CallError::passing)?[at])
    }

    async fn ask<T: DeserializeOwned>(&self, at: usize, question: &Question) -> Result<T, CallError> {
        let answer = match at {
            0 => {
                let own = question.clone().answer(self.holders.own.clone());
                own.await.map_err(CallError::passing)?.into()
            }
            _ => {
                let call = timeout(ANSWER_WITHIN, self.channel(at)?.call(METHOD, framed(&encode(question))));
                call.await.map_err(|_| CallError::passing("no answer"))??
            }
        };
        let answer = postcard::from_bytes::<Result<T, Refusal>>(&answer).map_err(CallError::passing)?;
        answer.map_err(CallError::passing).inspect(|_| {
            if at > 0 {
                self.answered.store(at, Ordering::Relaxed);
            }
        })
    }

    fn order(&self) -> Vec<usize> {
        let (mut order, answered) = (
            Vec::from_iter(0..self.holders.nodes.len()),
            self.answered.load(Ordering::Relaxed),
        );
        order.sort_by_key(|at| (*at != 0, *at != answered));
        order
    }

    async fn ask_any<T: DeserializeOwned>(&self, index: Index, question: Question) -> Result<T, LogError> {
        let mut refusals = Vec::new();
        for at in self.order() {
            match self.ask(at, &question).await {
                Ok(answer) => return Ok(answer),
                Err(error) => refusals.push(format!("{}: {}", self.holders.nodes[at].name, error.what)),
            }
        }
        Err(LogError::Unavailable(format!(
            "only the nodes have the blocks of the checkpoint at entry {}, and none sends them ({}); see docs/how-to/recovery.md",
            index.0,
            refusals.join("; ")
        )))
    }

    /// A block that is damaged on one host comes from another.
    pub(crate) async fn blocks(&self, of: Named, after: (i64, i64), limit: u32) -> Result<Vec<StoredBlock>, LogError> {
        let mut blocks: Vec<StoredBlock> = self.ask_any(of.0, Question::Blocks(of, after, limit)).await?;
        let is_damaged = |block: &&mut StoredBlock| block.data.is_none() && block.place.hash != ZERO_BLOCK;
        let damaged = Vec::from_iter(blocks.iter_mut().filter(is_damaged));
        let places = Vec::from_iter(damaged.iter().map(|it| it.place));
        mend(damaged, &self.gather(of.0, places).await.finish()?);
        Ok(blocks)
    }

    pub(crate) async fn changes(
        &self,
        of: Named,
        after: ChangeKey,
        limit: u32,
    ) -> Result<Vec<(Index, Place)>, LogError> {
        self.ask_any(of.0, Question::Changes(of, after, limit)).await
    }

    pub(crate) async fn gather(&self, index: Index, places: Vec<Place>) -> Gathering {
        let mut gathering = Gathering::of(hashes(&places));
        for at in self.order() {
            if gathering.lacking.is_empty() {
                break;
            }
            let answer = self
                .ask(at, &Question::ContentsAt(index, gathering.among(&places)))
                .await;
            let name = &self.holders.nodes[at].name;
            gathering
                .take(answer.map_err(|error| LogError::Unavailable(format!("the copy of {name}: {}", error.what))));
        }
        gathering
    }

    /// The names of the nodes that lack the checkpoint; `None`: enough have it. The caller has `waited` so long already.
    pub(crate) async fn lacking(&self, named: Named, waited: Duration) -> Option<String> {
        let ask = |at: usize| async move {
            match self.ask(at, &Question::Has(named)).await {
                Ok(true) => Some(Keeps::InCopy),
                Ok(false) => Some(Keeps::Coming),
                Err(error) => error.is_closed.then_some(Keeps::Never),
            }
        };
        let lacking = lacking_hosts(Vec::from_iter((0..self.holders.nodes.len()).map(ask)), waited).await?;
        Some(Vec::from_iter(lacking.iter().map(|at| &*self.holders.nodes[*at].name)).join(", "))
    }
}
