//! Sends requests to etcd's leader, and finds the next one when it is lost.
//!
//! A request that went to a silent leader gets no answer, also through a follower. So while one is late, the client asks all members who
//! leads, and sends the request again as soon as that changes. Repeating it blindly would multiply the load of a store that is only busy.
//!
//! `quorate db recover` may begin a new etcd cluster. A client takes the one of the highest [`Rank`], and never goes back to a lower one.
//! Until that command has opened it, only the command and the member that began it use it.

use std::net::UdpSocket;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_membership::Rank;
use quorate_protocol::log::LogError;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::proto::{EtcdStatus, Fields, Message, Origin, Outcome, Txn, after_prefix};
use super::quorum::{identified, identity};
use super::url::Url;
use crate::rpc::channel::{CallError, Channel};
use crate::rpc::tls::Identity;

const TXN: &str = "etcdserverpb.KV/Txn";
/// A request is late after this time.
const LATE_AFTER: Duration = Duration::from_millis(40);
/// Least time between two questions to one member, and between two attempts of a request.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a member has to say who leads.
const PROBE_WITHIN: Duration = Duration::from_secs(2);
/// A request is repeated after this time although the leader is the same: a follower may have lost it. The time doubles.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// A leader is new for so long.
const NEW_FOR: Duration = Duration::from_millis(1200);
/// A member is asked for the rank of its store no more often.
const RANK_EVERY: Duration = Duration::from_secs(1);
/// Added to a URL before a member's name, it makes the client act for that member.
pub(super) const AS_MEMBER: &str = "&as_member=";
/// A watch may miss changes while its member is cut off, so it ends after this time.
const WATCH_MAX: Duration = Duration::from_secs(5);

/// The member that gets the requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Target {
    rank: Rank,
    term: u64,
    standing: Standing,
    cluster: u64,
    member: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Silent,
    Follower,
    Leader,
}

#[derive(Debug)]
struct Probe {
    next: Instant,
    /// Why the member cannot be the target.
    fault: String,
    /// Its cluster, the rank of that, and when it has said so.
    known: Option<(u64, Rank, Instant)>,
}

/// The connections of one handle to all members. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Client(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    url: Url,
    own: Option<usize>,
    etcd: Vec<Channel>,
    services: Vec<Channel>,
    /// The members' positions, this host's first.
    nearest: Vec<usize>,
    probes: Vec<Mutex<Probe>>,
    target: watch::Sender<Option<Target>>,
    /// When the term has last risen.
    elected_at: watch::Sender<Option<Instant>>,
}

impl Client {
    /// Reads the key, and connects to nothing yet. `own`: the position of this process's member, if it is one.
    pub(crate) fn new(url: Url, own: Option<usize>) -> Result<Client, LogError> {
        let tls = Identity::new(&url.key_file, None).and_then(|identity| identity.client());
        let (tls, members) = (tls.map_err(|error| LogError::Url(error.to_string()))?, &url.members);
        let mut nearest: Vec<usize> = (0..members.len()).collect();
        // Only an address of this host can be bound.
        nearest.sort_by_key(|at| {
            (
                Some(*at) != own,
                UdpSocket::bind((members[*at].address.ip(), 0)).is_err(),
            )
        });
        let probe = || Probe {
            next: Instant::now(),
            fault: "no answer".to_owned(),
            known: None,
        };
        Ok(Client(Arc::new(Shared {
            etcd: members.iter().map(|it| Channel::new(it.address, &tls)).collect(),
            services: members.iter().map(|it| Channel::new(it.service(), &tls)).collect(),
            probes: members.iter().map(|_| Mutex::new(probe())).collect(),
            target: watch::Sender::new(None),
            elected_at: watch::Sender::new(None),
            nearest,
            own,
            url,
        })))
    }

    pub(crate) fn of(url: &str) -> Result<Client, LogError> {
        let (url, own) = url.rsplit_once(AS_MEMBER).unwrap_or((url, ""));
        let url = Url::parse(url).map_err(|what| LogError::Url(format!("not a URL of the built-in store: {what}")))?;
        match url.position(own) {
            Some(at) => Client::new(
                Url {
                    members: vec![url.members[at].clone()],
                    ..url
                },
                Some(0),
            ),
            None => Client::new(url, None),
        }
    }

    pub(crate) fn url(&self) -> &Url {
        &self.0.url
    }

    pub(crate) fn name(&self, member: usize) -> &str {
        &self.0.url.members[member].name
    }

    pub(crate) fn nearest(&self) -> &[usize] {
        &self.0.nearest
    }

    pub(crate) fn service(&self, member: usize) -> &Channel {
        &self.0.services[member]
    }

    /// One attempt, at one member.
    pub(crate) async fn call_at(&self, member: usize, method: &str, request: &Message) -> Result<Fields, CallError> {
        Fields::parse(&self.0.etcd[member].call(method, request.framed()).await?)
    }

    pub(crate) async fn status_at(&self, member: usize) -> Result<EtcdStatus, CallError> {
        let request = Message::default();
        let asked = self.call_at(member, "etcdserverpb.Maintenance/Status", &request);
        let answer = timeout(PROBE_WITHIN, asked).await;
        EtcdStatus::of(&answer.map_err(|_| CallError::passing("no answer"))??)
    }

    pub(crate) async fn txn_at(&self, member: usize, txn: &Txn) -> Result<Outcome, CallError> {
        Outcome::of(&self.call_at(member, TXN, txn.message()).await?)
    }

    /// Runs `txn`, perhaps more than once.
    pub(crate) async fn txn(&self, txn: &Txn, time_limit: Duration) -> Result<Outcome, LogError> {
        Outcome::of(&self.call(TXN, txn.message(), time_limit).await?).map_err(unavailable)
    }

    /// Returns when there has just been an election.
    pub(super) async fn newly_led(&self) {
        let is_new = |at: &Option<Instant>| at.is_some_and(|at| at.elapsed() < NEW_FOR);
        let _ = self.0.elected_at.subscribe().wait_for(is_new).await; // it owns the sender
    }

    /// The member that has answered last, if any has.
    pub(crate) fn target(&self) -> Option<usize> {
        self.0.target.borrow().map(|target| target.member)
    }

    /// Sends a request that may be repeated, until it has an answer.
    pub(crate) async fn call(&self, method: &str, request: &Message, time_limit: Duration) -> Result<Fields, LogError> {
        let (mut targets, mut repeat_after, mut last) = (self.0.target.subscribe(), REPEAT_AFTER, None);
        let attempts = async {
            loop {
                let target = *targets.borrow_and_update();
                if let Some(target) = target {
                    let answer = tokio::select! {
                        answer = self.call_at(target.member, method, request) => answer,
                        _ = targets.changed() => continue,
                        _ = timeout(repeat_after, self.probe_when_late()) => {
                            repeat_after *= 2;
                            continue;
                        }
                    };
                    match answer.and_then(|answer| self.accept(target, answer)) {
                        Ok(answer) => return Ok(answer),
                        Err(error) if error.is_final => return Err(LogError::Refused(error.what)),
                        Err(error) => last = Some(format!("member {}: {}", self.name(target.member), error.what)),
                    }
                }
                self.probe_all();
                let _ = timeout(PAUSE, targets.changed()).await; // either way it is time for the next attempt
            }
        };
        let answer = timeout(time_limit, attempts).await;
        answer.unwrap_or_else(|_| Err(self.why_unavailable(last)))
    }

    fn accept(&self, target: Target, answer: Fields) -> Result<Fields, CallError> {
        let origin = Origin::of(&answer)?;
        if origin.cluster != target.cluster {
            return Err(CallError::passing("it belongs to another generation of the store"));
        }
        if origin.term > target.term || target.standing != Standing::Leader {
            self.probe_all();
        }
        Ok(answer)
    }

    fn why_unavailable(&self, last: Option<String>) -> LogError {
        let faults = (0..self.0.probes.len()).map(|member| (self.name(member), self.probe(member).fault.clone()));
        let faults = faults.filter(|(_, fault)| !fault.is_empty());
        let faults: Vec<String> = faults.map(|(name, fault)| sentence(name, &fault)).collect();
        LogError::Unavailable(match faults.len() == self.0.probes.len() {
            true => format!("the store has no quorum. {}", faults.join(". ")),
            false => last.unwrap_or_else(|| "the store's leader does not answer in time".to_owned()),
        })
    }

    async fn probe_when_late(&self) {
        sleep(LATE_AFTER).await;
        loop {
            self.probe_all();
            sleep(PAUSE).await;
        }
    }

    fn probe(&self, member: usize) -> MutexGuard<'_, Probe> {
        self.0.probes[member].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks each member who leads, unless it is being asked.
    fn probe_all(&self) {
        for member in 0..self.0.probes.len() {
            let (mut probe, now) = (self.probe(member), Instant::now());
            if now < probe.next {
                continue;
            }
            probe.next = now + PROBE_WITHIN;
            let client = self.clone();
            tokio::spawn(async move {
                let found = timeout(PROBE_WITHIN, client.candidate(member)).await;
                let found = found.unwrap_or_else(|_| Err(CallError::passing("it does not answer")));
                let mut probe = client.probe(member);
                probe.next = Instant::now() + PAUSE;
                probe.fault = found.as_ref().err().map_or(String::new(), |error| error.what.clone());
                drop(probe);
                client.consider(member, found.ok());
            });
        }
    }

    async fn candidate(&self, member: usize) -> Result<Target, CallError> {
        let status = self.status_at(member).await?;
        if status.is_learner || status.leader == 0 {
            return Err(CallError::passing("it runs, but without a majority"));
        }
        let (cluster, known) = (status.origin.cluster, self.probe(member).known);
        let rank = match known.filter(|known| known.0 == cluster && known.2.elapsed() < RANK_EVERY) {
            Some((_, rank, _)) => rank,
            None => {
                let view = identified(&mut self.txn_at(member, &identity(true)).await?)?;
                if view.generation == 0 || view.is_provisional && self.0.own != Some(member) {
                    return Err(CallError::passing("it is being set up"));
                }
                self.probe(member).known = Some((cluster, view.rank(), Instant::now()));
                view.rank()
            }
        };
        let standing = if status.leads() {
            Standing::Leader
        } else {
            Standing::Follower
        };
        Ok(Target {
            rank,
            term: status.origin.term,
            standing,
            cluster,
            member,
        })
    }

    /// Takes note of what `member` has said. Requests are sent again only if the member or the term changes.
    fn consider(&self, member: usize, found: Option<Target>) {
        self.0.target.send_if_modified(|target| {
            let rank = |it: Target| (it.rank, it.term, it.standing);
            let place = |it: Target| (it.cluster, it.term, it.member);
            let before = *target;
            match (found, target.as_mut()) {
                (Some(found), _) if Some(rank(found)) > before.map(rank) => *target = Some(found),
                (None, Some(target)) if target.member == member => target.standing = Standing::Silent,
                _ => {}
            }
            if before.zip(*target).is_some_and(|(old, new)| new.term > old.term) {
                self.0.elected_at.send_replace(Some(Instant::now()));
            }
            target.map(place) != before.map(place)
        });
    }

    /// Begins to watch the keys with `prefix`. The result is ready when one of them may have changed since.
    pub(crate) async fn watch(&self, prefix: &str) -> impl Future<Output = ()> + use<> {
        let member = self.target().unwrap_or(self.0.nearest[0]);
        let range = Message::default().bytes(1, prefix).bytes(2, after_prefix(prefix));
        let create = Message::default().bytes(1, range).framed();
        let created = timeout(PROBE_WITHIN, async {
            let (requests, mut events) = self.0.etcd[member]
                .open("etcdserverpb.Watch/Watch", create, false)
                .await?;
            events.next().await.map(|_| (requests, events))
        });
        let (created, mut targets) = (created.await, self.0.target.subscribe());
        async move {
            let Ok(Ok((_requests, mut events))) = created else {
                return sleep(REPEAT_AFTER).await;
            };
            tokio::select! {
                _ = timeout(WATCH_MAX, events.next()) => {}
                _ = targets.changed() => {}
            }
        }
    }

    /// Lets another member lead, if `member` does. Members that `prefers` names come first. Returns whether it has handed over.
    pub(crate) async fn hand_over(&self, member: usize, prefers: impl Fn(&str) -> bool, unfit: &[String]) -> bool {
        if !self.status_at(member).await.is_ok_and(|own| own.leads()) {
            return false;
        }
        let mut others: Vec<usize> = (0..self.0.etcd.len()).filter(|other| *other != member).collect();
        others.retain(|other| unfit.iter().all(|name| name != self.name(*other)));
        others.sort_by_key(|other| !prefers(self.name(*other)));
        for other in others {
            if let Ok(Ok(status)) = timeout(REPEAT_AFTER / 2, self.status_at(other)).await
                && !status.is_learner
                && status.leader != 0
            {
                let request = Message::default().number(1, status.origin.member);
                let moved = self.call_at(member, "etcdserverpb.Maintenance/MoveLeader", &request);
                return matches!(timeout(REPEAT_AFTER, moved).await, Ok(Ok(_)));
            }
        }
        false
    }
}

pub(crate) fn unavailable(error: CallError) -> LogError {
    LogError::Unavailable(error.what)
}

/// Why the member on `host` cannot serve. Our own faults call the member "it".
fn sentence(host: &str, fault: &str) -> String {
    match fault.strip_prefix("it ") {
        Some(predicate) => format!("The member on {host} {predicate}"),
        None => format!("The call to the member on {host} failed with \"{fault}\""),
    }
}
