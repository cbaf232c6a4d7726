//! Sends [payloads](crate::payloads) to the members, and fetches them.
//!
//! An entry goes into etcd itself whenever its payload cannot be used. That is slow, and always safe.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_membership::payloads::{Tally, holders};
use quorate_protocol::log::{APPENDS_MAX, LogError, Row};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::Etcd;
use super::client::Client;
use super::keys::{EPOCH, GENERATION, Marker, encode_checked};
use super::proto::Txn;
use super::quorum::At;
use super::service::{RETRY_AFTER, Request, exchange};
use crate::payloads::{BYTES_MIN, Name};
use crate::rpc::channel::framed_parts;
use crate::rpc::{Refusal, encode};

/// How long a member may take to store a payload.
const STORED_WITHIN: Duration = Duration::from_secs(1);
/// After a failure, the members are not asked again before this time.
const PLAN_EVERY: Duration = Duration::from_secs(1);
/// One more member is asked after this time.
pub(super) const HEDGE_AFTER: Duration = Duration::from_millis(200);
/// A member that has so many payloads to answer gets no further one. Its archive fetches what it has missed.
const UNDER_WAY_MAX: usize = 2 * APPENDS_MAX as usize;
/// A member keeps up while it has no more payloads than this to answer.
const KEEPS_UP_MAX: usize = 3;

/// A voter.
#[derive(Debug)]
struct Holder {
    /// Its position in the URL.
    member: usize,
    /// For payloads under way.
    room: Semaphore,
    /// It has taken the last payload that it has answered.
    takes: AtomicBool,
}

/// Where payloads go during one epoch.
#[derive(Debug)]
struct Plan {
    generation: u64,
    /// The value of [`EPOCH`], if there is one.
    epoch: Option<Vec<u8>>,
    /// `None`: the URL lacks it.
    holders: Vec<Option<Arc<Holder>>>,
}

/// What a handle knows about sending payloads. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Sender(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    plan: Option<Arc<Plan>>,
    is_planning: bool,
    planned_at: Option<Instant>,
    /// The last payloads of this plan, by the ids of their appends.
    sent: VecDeque<(u128, Name)>,
}

/// A payload that most voters have.
pub(super) struct Durable {
    pub name: Name,
    plan: Arc<Plan>,
}

impl Durable {
    /// Makes `txn` depend on these voters.
    pub(super) fn guard(&self, txn: Txn) -> Txn {
        let txn = txn.if_equal(GENERATION, &self.plan.generation.to_be_bytes());
        match &self.plan.epoch {
            Some(epoch) => txn.if_equal(EPOCH, epoch),
            None => txn.if_revision(EPOCH, 0),
        }
    }
}

impl Sender {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The voters may have changed.
    pub(super) fn forget_plan(&self) {
        self.state().plan = None;
    }

    /// Never waits for a new plan: a host that is off makes that slow.
    fn plan(&self, client: &Client) -> Option<Arc<Plan>> {
        let mut state = self.state();
        if state.plan.is_none() && !state.is_planning && state.planned_at.is_none_or(|at| at.elapsed() >= PLAN_EVERY) {
            state.is_planning = true;
            let (sender, client) = (self.clone(), client.clone());
            tokio::spawn(async move {
                let plan = plan(&client).await.map(Arc::new);
                *sender.state() = State {
                    plan,
                    planned_at: Some(Instant::now()),
                    ..State::default()
                };
            });
        }
        state.plan.clone()
    }

    /// The payload of the append `id`, if this `member` has it or will most likely have it in a moment.
    pub(super) fn sent_to(&self, member: usize, id: u128) -> Option<Name> {
        let state = self.state();
        let holder = state
            .plan
            .as_ref()?
            .holders
            .iter()
            .flatten()
            .find(|it| it.member == member)?;
        let keeps_up =
            holder.takes.load(Ordering::Relaxed) && holder.room.available_permits() + KEEPS_UP_MAX >= UNDER_WAY_MAX;
        state.sent.iter().find(|it| keeps_up && it.0 == id).map(|it| it.1)
    }

    /// `None`: the entry has to go into etcd.
    pub(super) async fn send(&self, client: &Client, marker: Marker, row: &Row) -> Option<Durable> {
        if row.entry.len() < BYTES_MIN {
            return None;
        }
        let plan = self.plan(client)?;
        let (name, generation) = (Name::of(marker.contents, row.index, &row.entry), plan.generation);
        let message = framed_parts(&[&encode(&Request::PutPayload { generation, name }), &row.entry]);
        // Tasks, because the slowest member gets its payload after the append has returned.
        let put = |holder: &Option<Arc<Holder>>| {
            let (client, holder, message) = (client.clone(), holder.clone(), message.clone());
            tokio::spawn(async move {
                let Holder {
                    member,
                    ref room,
                    ref takes,
                } = *holder?;
                let _place = room.try_acquire().ok()?;
                let stored = exchange::<()>(&client, member, message, STORED_WITHIN).await;
                takes.store(stored.is_ok(), Ordering::Relaxed);
                let log = |why: &Refusal| debug!(member = client.name(member), %why, "a member lacks a payload");
                stored.inspect_err(log).ok()
            })
        };
        let mut answers: FuturesUnordered<_> = plan.holders.iter().map(put).collect();
        let mut tally = Tally::of(plan.holders.len());
        while let Some(answer) = answers.next().await {
            match tally.count(matches!(answer, Ok(Some(_)))) {
                Some(true) => {
                    let sent = &mut self.state().sent;
                    sent.push_front((row.id, name));
                    sent.truncate(UNDER_WAY_MAX);
                    return Some(Durable { name, plan });
                }
                Some(false) => break,
                None => {}
            }
        }
        let mut state = self.state();
        (state.plan, state.planned_at) = (None, Some(Instant::now()));
        None
    }
}

async fn plan(client: &Client) -> Option<Plan> {
    let view = At(client, client.target()?).view(false).await.ok()?;
    let holder = |address| {
        let member = client.url().members.iter().position(|it| it.address == address)?;
        Some(Arc::new(Holder {
            member,
            room: Semaphore::new(UNDER_WAY_MAX),
            takes: AtomicBool::new(false),
        }))
    };
    Some(Plan {
        generation: view.generation,
        epoch: (view.epoch.number > 0).then(|| encode_checked(&view.epoch, view.generation)),
        holders: holders(&view)?.into_iter().map(holder).collect(),
    })
}

async fn get(client: &Client, member: usize, name: Name) -> Result<Bytes, Refusal> {
    let message = framed_parts(&[&encode(&Request::GetPayload(name))]);
    let ((), entry) = exchange(client, member, message, Duration::MAX).await?;
    name.matches(&entry).then_some(entry).ok_or(Refusal::Lacks)
}

impl Etcd {
    /// The payload, from the nearest member that has it.
    pub(crate) async fn fetch(&self, name: Name) -> Result<Bytes, LogError> {
        let (client, mut refusals) = (&self.client, Vec::new());
        let rounds = async {
            loop {
                let (mut members, mut asked, mut lacking) = (client.nearest().iter(), FuturesUnordered::new(), 0);
                let ask = async |member: usize| (member, get(client, member, name).await);
                refusals.clear();
                while refusals.len() < client.nearest().len() {
                    asked.extend(members.next().copied().map(ask));
                    match timeout(HEDGE_AFTER, asked.next()).await {
                        Ok(Some((_, Ok(entry)))) => return Some(entry),
                        Ok(Some((member, Err(refusal)))) => {
                            lacking += usize::from(refusal == Refusal::Lacks);
                            refusals.push(format!("{}: {refusal}", client.name(member)));
                        }
                        _ => {}
                    }
                }
                (lacking < refusals.len()).then_some(())?;
                sleep(RETRY_AFTER).await;
            }
        };
        let found = timeout(self.time_limit, rounds).await.ok().flatten();
        let (entry, refusals) = (name.index.0, refusals.join("; "));
        found.ok_or_else(|| LogError::Unavailable(format!("no member sends entry {entry} ({refusals})")))
    }
}
