//! Heartbeats: this node writes its own status into the database, and reads the status of the other nodes there.
//!
//! Only one heartbeat is in flight at a time, on a separate connection. If the database does not answer, there are fewer
//! heartbeats, but nothing else is delayed.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::time::{Duration, Instant};

use quorate_host::clock;
use quorate_protocol::log::{ActRef, AgreedTime, Entry, Index, Log, LogError, NodeId};
use quorate_protocol::replica::{Beat, Event, Mono};
use quorate_store::Store;
use quorate_store::heartbeats::{Heartbeat, Heartbeats, Seen};
use tokio::sync::oneshot;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tracing::{info, warn};

use super::{Node, Stop, build};
use crate::admin::{NodeRole, Readmitted, word};

/// Entries whose agreed times are remembered, to tell how far another node is behind: a minute of an idle log.
const TIMES_MAX: usize = 1024;

/// How many nanoseconds the write took, and the rows of all nodes, when they were read, too.
type Beaten = Result<(u64, Option<Vec<Seen>>), LogError>;
type Beating = Pin<Box<dyn Future<Output = Beaten> + Send>>;

/// What can happen.
pub(super) enum Happened {
    /// The next heartbeat is due.
    Due,
    /// One was written, or not.
    Beaten(Beaten),
}

/// All that `quorate status` shows besides what the replica knows.
pub(super) struct Health {
    every: Interval,
    /// The rows are read with one beat in so many, and with the next one.
    read_every: u64,
    beats: u64,
    beating: Option<Beating>,
    /// Whether the last one was written.
    well: bool,
    /// The newest heartbeats of all nodes.
    pub(super) rows: Vec<Seen>,
    /// When this node's was written last (monotonic ns).
    pub(super) beaten_at: Option<Mono>,
    /// The newest agreed checkpoint, and its agreed time if this node was there.
    pub(super) checkpoint: Option<(Index, Option<AgreedTime>)>,
    /// When this node saw that one and the newest one being requested.
    pub(super) requested_at: BTreeMap<Index, Instant>,
    /// Agreed times at the ends of the newest entries, ascending.
    times: VecDeque<(Index, AgreedTime)>,
    /// Whether the TAP has a carrier.
    pub(super) carrier: bool,
    /// Who waits for a node to be readmitted.
    readmissions: Vec<(NodeId, oneshot::Sender<Readmitted>)>,
}

impl Health {
    /// A heartbeat `every` so often. One that stands still for `max` is noticed, so they are read twice in that time.
    pub(super) fn new(every: Duration, max: Duration) -> Health {
        let read_every = (max / 2).as_millis().div_ceil(every.as_millis().max(1));
        let mut every = interval(every);
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Health {
            every,
            read_every: u64::try_from(read_every).unwrap_or(u64::MAX).max(1),
            beats: 0,
            beating: None,
            well: true,
            rows: Vec::new(),
            beaten_at: None,
            checkpoint: None,
            requested_at: BTreeMap::new(),
            times: VecDeque::new(),
            carrier: false,
            readmissions: Vec::new(),
        }
    }

    /// What happens next. Cancel safe.
    pub(super) async fn next(&mut self) -> Happened {
        let Some(beating) = &mut self.beating else {
            self.every.tick().await;
            return Happened::Due;
        };
        let result = beating.await;
        self.beating = None;
        Happened::Beaten(result)
    }

    /// An entry is committed and handed to the executor; `name`: what the settings call a node.
    /// `is_out`: whether a node is evicted now.
    pub(super) fn committed<'a>(
        &mut self,
        entry: &Entry,
        name: impl Fn(NodeId) -> Cow<'a, str>,
        is_out: impl Fn(NodeId) -> bool,
    ) {
        if self.times.len() == TIMES_MAX {
            self.times.pop_front();
        }
        self.times.push_back((entry.index, entry.grant.until));
        if self.readmissions.is_empty() {
            return;
        }
        for input in &entry.inputs {
            let Some(ActRef::Readmit { node }) = input.payload.act() else {
                continue;
            };
            if is_out(node) {
                continue; // it did not count
            }
            let (waiting, others) = std::mem::take(&mut self.readmissions)
                .into_iter()
                .partition(|(of, _)| *of == node);
            self.readmissions = others;
            for (_, reply) in waiting {
                let readmitted = Readmitted {
                    node: name(node).into_owned(),
                    index: entry.index.0,
                    term: entry.term.0,
                };
                let _ = reply.send(readmitted); // the client hung up: nobody to tell
            }
        }
    }

    /// Tell `reply` when `node` is readmitted.
    pub(super) fn await_readmission(&mut self, node: NodeId, reply: oneshot::Sender<Readmitted>) {
        self.readmissions.retain(|(_, reply)| !reply.is_closed());
        self.readmissions.push((node, reply));
    }

    /// Names a node that runs another build, if this one has to make way. After all hosts started at once, or one was paused, nodes
    /// with several builds may run; they would compute different states. The build of most nodes stays, or that of the first.
    fn preferred_build(&self, me: NodeId, rows: &[Seen]) -> Option<String> {
        let others = rows.iter().filter(|seen| seen.heartbeat.node != me);
        let run = others.filter(|seen| seen.wrote_since(&self.rows));
        let run: Vec<&Heartbeat> = run.map(|seen| &seen.heartbeat).collect();
        // More nodes are better, then a lower first one.
        let support = |version: &str, with: Option<NodeId>| {
            let same = run.iter().filter(|other| !build::differs(version, &other.version));
            let nodes: Vec<NodeId> = same.map(|other| other.node).chain(with).collect();
            (nodes.len(), nodes.into_iter().min().map(Reverse))
        };
        let own = support(build::name(), Some(me));
        let others = run.iter().filter(|other| build::differs(build::name(), &other.version));
        let mut better = others.filter(|other| support(&other.version, None) > own);
        Some(better.next()?.name.clone())
    }

    /// The newest entry's grant has repeated `until` then.
    pub(super) fn repeated(&mut self, until: AgreedTime) {
        self.times.back_mut().into_iter().for_each(|(_, time)| *time = until);
    }

    /// Agreed time at the end of an entry and its repeats, if it is remembered.
    pub(super) fn time_of(&self, index: Index) -> Option<AgreedTime> {
        let at = self.times.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        Some(self.times[at].1)
    }
}

impl<L: Log + Store + Heartbeats> Node<L> {
    pub(super) fn health(&mut self, happened: Happened) -> Result<(), Stop> {
        match happened {
            Happened::Due => self.beat(),
            Happened::Beaten(Err(error)) => {
                if std::mem::replace(&mut self.health.well, false) {
                    warn!(%error, "the heartbeat cannot be written");
                }
            }
            Happened::Beaten(Ok((took_ns, rows))) => {
                self.reporting.store.end(Duration::from_nanos(took_ns));
                self.handle(Event::Wrote(took_ns))?;
                return self.beaten(rows);
            }
        }
        Ok(())
    }

    /// Write a heartbeat.
    fn beat(&mut self) {
        let (statistics, cluster_state) = (&self.statistics, self.replica.cluster_state());
        let name = |node: &NodeId| self.admin.node_name(*node).into_owned();
        let heartbeat = Heartbeat {
            node: self.me,
            name: name(&self.me),
            incarnation: self.incarnation,
            applied: statistics.applied,
            time: statistics.time,
            readiness: word(&self.replica.readiness()),
            role: word(&NodeRole::from(self.replica.role())),
            term: statistics.term,
            carrier: self.health.carrier,
            voted: self.votes.newest(),
            evicted: cluster_state.evicted().keys().map(name).collect(),
            split: cluster_state.split(),
            version: build::name().to_owned(),
        };
        self.statistics.statements += 1;
        let log = std::sync::Arc::clone(&self.log);
        let reads = self.health.beats.is_multiple_of(self.health.read_every);
        self.health.beats += 1;
        self.reporting.store.begin();
        self.statistics.statements += u64::from(reads);
        self.health.beating = Some(Box::pin(async move {
            let started = clock::mono_ns();
            log.beat(&heartbeat).await?;
            let took_ns = clock::mono_ns() - started;
            let rows = if reads { Some(log.heartbeats().await?) } else { None };
            Ok((took_ns, rows))
        }));
    }

    fn beaten(&mut self, rows: Option<Vec<Seen>>) -> Result<(), Stop> {
        if !std::mem::replace(&mut self.health.well, true) {
            info!("writing the heartbeat works again");
        }
        self.health.beaten_at = Some(Mono(clock::mono_ns()));
        let Some(rows) = rows else { return Ok(()) };
        if let Some(other) = self.health.preferred_build(self.me, &rows) {
            return Err(Stop::OtherBuild(other));
        }
        let beats = rows.iter().map(|seen| Beat {
            node: seen.heartbeat.node,
            counter: seen.counter,
            age_ns: seen.age_ms.saturating_mul(1_000_000),
        });
        let beats = beats.collect();
        self.look_for_starting_nodes(&rows);
        self.health.rows = rows;
        self.handle(Event::Heartbeats(beats))
    }

    /// Remember the newest agreed checkpoint; the log forgets its agreed time when the next one is made.
    pub(super) fn note_checkpoint(&mut self) {
        let cluster_state = self.replica.cluster_state();
        if let Some(requested) = cluster_state
            .requested()
            .filter(|it| it.index == self.statistics.applied && self.is_at_the_end())
        {
            self.health
                .requested_at
                .retain(|index, _| Some(*index) == cluster_state.stored());
            self.health.requested_at.insert(requested.index, Instant::now());
        }
        let Some(stored) = cluster_state.stored() else { return };
        let known = self.health.checkpoint.filter(|(index, _)| *index == stored);
        let requested = cluster_state.requested().filter(|requested| requested.index == stored);
        let at = requested.map(|requested| requested.at).or(known.and_then(|(_, at)| at));
        self.health.checkpoint = Some((stored, at));
        self.checkpoints.newest_at = self.checkpoints.newest_at.max(at.unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(node: u16, counter: u64, version: &str) -> Seen {
        let heartbeat = Heartbeat {
            node: NodeId(node),
            name: node.to_string(),
            version: version.into(),
            ..Heartbeat::default()
        };
        Seen {
            heartbeat,
            counter,
            age_ms: 0,
        }
    }

    #[tokio::test]
    async fn one_of_several_builds_stays() {
        let other = |hash| format!("{}+{}.{hash}", build::version(), std::env::consts::ARCH);
        let (x, y, own) = (other("00"), other("01"), build::name().to_owned());
        // Versions of the nodes 0 to 2; what this node is; who makes it go.
        for (versions, me, expected) in [
            ([&own, &own, &own], 1, None),
            ([&own, &own, &x], 2, None),
            ([&x, &own, &own], 1, None),
            ([&own, &x, &x], 0, Some("1")),
            ([&x, &x, &own], 2, Some("0")),
            ([&own, &x, &y], 0, None),
            ([&x, &own, &y], 1, Some("0")),
            ([&x, &y, &own], 2, Some("0")),
        ] {
            let mut health = Health::new(Duration::from_secs(1), Duration::from_secs(2));
            let rows = |counter| [0, 1, 2].map(|node| seen(node, counter, versions[usize::from(node)]));
            assert_eq!(health.preferred_build(NodeId(me), &rows(1)), None, "seen once");
            health.rows = rows(1).to_vec();
            let other = health.preferred_build(NodeId(me), &rows(2));
            assert_eq!(other.as_deref(), expected, "{versions:?}, node {me}");
            health.rows = rows(2).to_vec();
            assert_eq!(
                health.preferred_build(NodeId(me), &rows(2)),
                None,
                "the others stand still"
            );
        }
    }
}
