//! The main loop of a node: it connects the replica with the store, the peers, the TAPs and the executor.
//!
//! Everything here runs on one thread (a tokio current-thread runtime). Each event becomes a
//! [`replica::Event`](quorate_protocol::replica::Event), the replica returns actions, and the main loop carries them out in order. The
//! executor has its own process; ARCHITECTURE.md lists what the main loop shares with the relay.
//!
//! ```text
//!   TAPs ---> Edges -Local--> +---------+ --Log-----> store
//!   console --------Local---> | Replica | --Send----> peers
//!   peers ------------Peer--> |         | --Execute-> executor --> Egress --> TAP
//!   store -------------Log--> +---------+ --Readiness-> Gate, carrier
//!   executor -------Applied------^
//! ```

mod admission;
mod backend;
mod backups;
pub(crate) mod capture;
mod checkpoints;
mod commit_notices;
mod crash;
mod descriptors;
mod drain;
mod drill;
pub(crate) mod edge;
mod edges;
pub mod egress;
mod error;
mod events;
pub mod executor;
pub mod flows;
mod gauges;
mod health;
mod history;
mod hook;
mod horizons;
mod hosts;
pub mod log_id;
mod members;
mod moving;
mod network;
mod overview;
mod process;
mod reach;
mod readiness;
mod refused;
mod replay;
mod report;
mod resources;
mod room;
pub mod scheduling;
mod settings_change;
mod setup;
mod snapshot_times;
mod start;
mod statistics;
mod transitions;
mod upgrade;
mod uplinks;
pub(crate) mod uploader;
mod viewers;
mod waiting;
mod watched;
mod web;
mod wire;
mod wishes;

pub use quorate_host::{build, confine, lifetime};

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_host::clock;
use quorate_protocol::log::{Index, Log, LogError, NodeId, Row, StateDigest};
use quorate_protocol::replica::cluster_state::Ignored;
use quorate_protocol::replica::{
    Action, Event, LogReply, LogRequest, Mono, Now, PeerMessage, ReloadCause, Replica, Role, Votes,
};
use quorate_store::Store;
use quorate_store::heartbeats::Heartbeats;
use tokio::sync::mpsc;
use tokio::time::{Instant, interval, sleep_until};
use tracing::{debug, error, info, warn};

use crate::node::egress::{Gate, Sent};
use crate::node::executor::{Command, Executor, ExecutorGone, Report};
use crate::node::uplinks::{LOOK_EVERY, QUIET_LOOK_EVERY};
use crate::peers::{PeerEvent, PeersHandle};

pub use error::NodeError;
pub use hook::check_hooks;
pub use process::run;
pub use resources::free_bytes;
pub use resources::{Sizes, of_host};
pub use snapshot_times::snapshot_times_file;
pub use upgrade::Launch;
pub use watched::HANGS_AFTER;

/// After so long without an input for the guest, the loop looks around less often.
const QUIET_AFTER: Duration = Duration::from_secs(1);
/// A loop that is later than this was held up, in nanoseconds. Shorter delays are usual, and count for a sequencer's silence.
const DELAY_NS_MIN: u64 = 20_000_000;
/// Frames taken from the TAP before anything else is looked at again.
const FRAMES_AT_ONCE: usize = 64;

/// How a node is told to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shutdown {
    /// When the others have what it did for the world.
    Drained,
    /// At once.
    Now,
}

type Answer = (u64, u64, Result<LogReply, LogError>);

/// The node's parts, opened by [`start`] and owned by the loop.
struct Node<L> {
    me: NodeId,
    incarnation: u64,
    /// The entry of the state that it loaded.
    started_after: Index,
    log: Arc<L>,
    /// For how many appends at once it has sessions, as the replica was told.
    sessions: u8,
    answers: FuturesUnordered<Pin<Box<dyn Future<Output = Answer> + Send>>>,
    replica: Replica,
    executor: Executor,
    reports: mpsc::UnboundedReceiver<Report>,
    peers: PeersHandle,
    peer_events: mpsc::Receiver<PeerEvent>,
    edges: edges::Edges,
    edge_fit: bool,
    reach: reach::Reach,
    gate: Arc<Gate>,
    sent: Arc<Sent>,
    admin: backend::Admin,
    health: health::Health,
    hosts: hosts::Hosts,
    members: members::Members,
    moving: moving::Moving,
    reporting: report::Reporting,
    replaying: replay::Replaying,
    room: room::Room,
    statistics: statistics::Statistics,
    checkpoints: checkpoints::Checkpoints,
    votes: Votes,
    drain: drain::Drain,
    drill: drill::Drill,
    watched: watched::Watched,
    actions: Vec<Action>,
    commit_notices: commit_notices::CommitNotices,
    /// To whom the guest may not begin to talk.
    known: Arc<refused::Known>,
    _responder: crate::lan::Beside,
    viewers: viewers::Viewers,
    upgrade: upgrade::Upgrade,
    settings_change: settings_change::SettingsChange,
    history: history::History,
    events: events::Events,
    /// When the log last had an input for the guest.
    guest_input_at: std::time::Instant,
    /// When the loop is to look around next.
    look_due: Mono,
}

/// Read the log's tail; an end that is none, because the rest was removed, is an error.
async fn tail(log: &(impl Log + Store), from: Index, limit: u32) -> Result<Vec<Row>, LogError> {
    let rows = log.tail(from, limit).await?;
    if rows.is_empty()
        && log.head().await?.index >= from
        && let Some(oldest) = log.agreed().await?.first()
        && oldest.index > from
    {
        let (asked, oldest) = (from, oldest.index);
        return Err(LogError::Trimmed { asked, oldest });
    }
    Ok(rows)
}

/// Why the main loop ended by itself.
#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error("{0}")]
    Fatal(String),
    #[error("this node's state differed from the majority's at entry {}", .0.0)]
    Evicted(Index),
    #[error("{0}")]
    Reload(ReloadCause),
    #[error(transparent)]
    Trimmed(LogError),
    #[error(transparent)]
    Missing(LogError),
    #[error("this host {0}")]
    Short(quorate_membership::report::Shortage),
    #[error("the TAP is gone")]
    Tap,
    #[error("files of the node's copy of the machine were removed")]
    CopyRemoved,
    #[error("{0} runs a different build")]
    OtherBuild(String),
    #[error("the log has cut over to another process")]
    Cutover,
    #[error(transparent)]
    Executor(#[from] ExecutorGone),
}

impl<L: Log + Store + Heartbeats> Node<L> {
    /// Run until `shutdown`, or until an invariant breaks.
    async fn run(&mut self, shutdown: &mut mpsc::Receiver<Shutdown>) -> Result<(), Stop> {
        let (mut looks, mut horizons) = (interval(LOOK_EVERY), self.peers.horizons());
        self.handle(Event::Drain(!self.drain.announces()))?;
        loop {
            if !self.commit_notices.unsent.is_empty() {
                self.ring().await?;
            }
            let wake = self.replica.deadline().map_or(Duration::from_secs(1), |deadline| {
                Duration::from_nanos(deadline.since(Mono(clock::mono_ns())))
            });
            tokio::select! {
                biased;
                Some(how) = shutdown.recv() => {
                    watched::say(&[sd_notify::NotifyState::Stopping]);
                    if how == Shutdown::Now || self.drain_to_end()? {
                        return Ok(());
                    }
                }
                Some(report) = self.reports.recv() => self.applied(report)?,
                Some(notice) = self.checkpoints.notices.recv() => self.noticed(notice)?,
                Some((tag, started, answer)) = self.answers.next() => self.answered(tag, started, answer)?,
                Some(event) = self.commit_notices.received.next() => self.handle(event)?,
                Some(event) = self.peer_events.recv() => self.peer(event)?,
                Ok(()) = horizons.changed() => self.hear_horizon(&mut horizons)?,
                Some(call) = self.admin.next() => self.call(call)?,
                Some(uploaded) = self.checkpoints.uploads.recv() => self.uploaded(uploaded)?,
                happened = self.health.next() => self.health(happened)?,
                told = &mut self.hosts.next => {
                    self.follow_hosts(told);
                    self.handle(Event::Tick)?;
                }
                _ = looks.tick() => {
                    let is_quiet = self.guest_input_at.elapsed() >= QUIET_AFTER;
                    self.note_delay(Mono(clock::mono_ns()));
                    if self.look_around(is_quiet)? {
                        return Ok(());
                    }
                    self.edges.set_quiet(is_quiet);
                    let pause = if is_quiet { QUIET_LOOK_EVERY } else { LOOK_EVERY };
                    self.note_delay(Mono(clock::mono_ns())); // a drill's outage is a part of a look
                    self.look_due = Mono(clock::mono_ns()) + pause.as_nanos() as u64;
                    looks.reset_after(pause);
                }
                () = sleep_until(Instant::now() + wake) => self.handle(Event::Tick)?,
                input = self.viewers.next(self.replica.pending_control()) => {
                    self.handle(self.viewers.take(input, &self.executor))?;
                }
                // Last: under a flood there is always something.
                result = self.edges.readable(), if !self.checkpoints.is_parting() => self.frames(result)?,
            }
        }
    }

    /// Tell the replica, and do what it says; vote again where the log does not know who is right.
    fn handle(&mut self, event: Event) -> Result<(), Stop> {
        self.tell(event)?;
        match self.votes.answer(self.replica.cluster_state().split()) {
            Some(vote) => self.tell(Event::Local(vote)),
            None => Ok(()),
        }
    }

    fn tell(&mut self, event: Event) -> Result<(), Stop> {
        let mut actions = std::mem::take(&mut self.actions);
        let now = Now {
            mono: Mono(clock::mono_ns()),
            wall: clock::wall_ns(),
        };
        self.note_delay(now.mono);
        self.replica.handle(event, now, &mut actions);
        for action in actions.drain(..) {
            self.act(action)?;
        }
        self.actions = actions;
        self.follow_horizons()?;
        self.look_at_speaker();
        Ok(())
    }

    fn note_delay(&mut self, now: Mono) {
        if now > self.look_due + DELAY_NS_MIN {
            self.replica.note_delay(std::mem::replace(&mut self.look_due, now), now);
        }
    }

    fn act(&mut self, action: Action) -> Result<(), Stop> {
        match action {
            Action::Log(tag, request) => self.ask(tag, request),
            Action::Send(to, message) => self.send(to, message),
            Action::Execute(entry) => {
                self.statistics.committed(&entry);
                self.note_entry(&entry);
                if entry.inputs.iter().any(|input| input.payload.is_for_guest()) {
                    self.guest_input_at = std::time::Instant::now();
                }
                self.viewers
                    .committed(&entry, self.replica.cluster_state(), &mut self.executor);
                let is_out = |node| self.replica.cluster_state().is_evicted(node);
                self.health.committed(&entry, |node| self.admin.node_name(node), is_out);
                self.executor.command(Command::Apply {
                    entry,
                    received: clock::mono_ns(),
                })?;
            }
            Action::Refused(input) => {
                self.statistics.refused += 1;
                self.edges.note_refused(&input);
            }
            Action::Acknowledged(..) => self.statistics.acknowledged += 1,
            Action::Readiness(readiness) => self.readiness(readiness),
            Action::Stored(index) => {
                if let Some(uploader) = &self.checkpoints.uploader {
                    uploader.agree(
                        index,
                        self.replica.cluster_state().evicted().values().copied().collect(),
                    );
                }
            }
            Action::Role(role, cause) => {
                transitions::log_role(&self.admin.config().cluster, role, cause);
                self.note_role(role, cause);
                self.look_at_executor();
            }
            Action::Evicted(index) => return Err(Stop::Evicted(index)),
            Action::PeerEvicted(node, index) => self.peer_evicted(node, index),
            Action::Ordered(operator, deed) => self.note_order(&operator, deed),
            Action::Ignored(_, Ignored::Repeated) => {}
            Action::Ignored(origin, why) => {
                self.statistics.ignored += 1;
                self.admin.ignored(origin, why);
            }
            Action::Reload(cause) => return Err(Stop::Reload(cause)),
            Action::Fatal(why) => return Err(Stop::Fatal(why)),
        }
        Ok(())
    }

    /// Send a request to the store; its answer comes back through `answers`.
    fn ask(&mut self, tag: u64, request: LogRequest) {
        let (log, me, incarnation) = (Arc::clone(&self.log), self.me, self.incarnation);
        self.statistics.asked(&request);
        let started = clock::mono_ns();
        self.answers.push(Box::pin(async move {
            let answer = match request {
                LogRequest::Tail { from, limit } => tail(&*log, from, limit).await.map(LogReply::Tail),
                LogRequest::Watch => log.watch().await.map(|(lease, head)| LogReply::Watch(lease, head)),
                LogRequest::Take { seen, lease } => log.take(seen, me, incarnation, lease).await.map(LogReply::Take),
                LogRequest::Renew { term, lease } => log.renew(term, me, lease).await.map(LogReply::Renew),
                LogRequest::Barrier(row) => log.barrier(row).await.map(LogReply::Appended),
                LogRequest::Append { row, ahead } => log.append_ahead(row, ahead).await.map(LogReply::Appended),
            };
            (tag, started, answer)
        }));
    }

    fn answered(&mut self, tag: u64, started: u64, answer: Result<LogReply, LogError>) -> Result<(), Stop> {
        if answer.is_ok() {
            self.statistics.last_log_error = None;
        }
        match &answer {
            Ok(LogReply::Appended(_)) => {
                self.gate.confirm(started);
                self.statistics.appended(clock::mono_ns() - started);
            }
            Ok(_) => self.gate.confirm(started),
            Err(error) if self.replica.is_left_behind(error) => return Err(Stop::Trimmed(error.clone())),
            Err(LogError::Trimmed { .. }) => {}
            Err(error) if error.is_missing() => return Err(Stop::Missing(error.clone())),
            Err(error) => self.statistics.log_failed(error),
        }
        self.handle(Event::Log(tag, answer))
    }

    fn applied(&mut self, mut report: Report) -> Result<(), Stop> {
        self.executor.reported(report.applied.index);
        self.look_at_executor();
        self.note_new_snapshot(&report);
        if let Some(index) = report.differs {
            return Err(Stop::Evicted(index));
        }
        self.note_guest(&report);
        self.statistics.applied(&report);
        web::applied(self.admin.web.as_ref(), &report);
        self.follow_networks(&mut report);
        self.admin.stopped(report.stopped.take());
        self.follow_checkpoints(&report)?;
        self.handle(Event::Applied(report.applied))?;
        self.note_checkpoint();
        match report.vote {
            _ if report.is_switch => Err(Stop::Cutover),
            Some(vote) => self.vote(vote),
            None => Ok(()),
        }
    }

    /// Put the digest of this node's state into the log, for all to compare, unless it is of the past.
    fn vote(&mut self, vote: StateDigest) -> Result<(), Stop> {
        let split = self.replica.cluster_state().split();
        match self.votes.note(vote, self.replica.readiness(), split) {
            Some(vote) => self.handle(Event::Local(vote)),
            None => self.vote_on_draft(vote.index, vote.digest),
        }
    }

    fn peer(&mut self, event: PeerEvent) -> Result<(), Stop> {
        let event = match event {
            PeerEvent::Up(node) => {
                self.known.hear(self.peers.addresses());
                self.tell_report();
                self.peers.broadcast_stance(self.drill.told);
                if let Some(moved) = self.moving.greeting() {
                    self.peers.send(node, &moved);
                }
                Event::PeerUp(node)
            }
            PeerEvent::Down(node) => {
                self.executor.hurry(); // its connections may come here
                self.commit_notices.received = Default::default(); // a late one would be a sign of life
                Event::PeerDown(node)
            }
            PeerEvent::Message(node, PeerMessage::Move(notice)) => {
                self.check_move(node, *notice);
                return Ok(());
            }
            PeerEvent::Message(node, PeerMessage::MoveChecked { notice, fault }) => {
                self.moving.hear(node, notice, fault.as_deref());
                return Ok(());
            }
            PeerEvent::Message(node, message @ PeerMessage::Storing(_)) => {
                self.gets_on();
                Event::Peer(node, message)
            }
            PeerEvent::Message(node, message) => match self.commit_notices.receive(node, message) {
                Some(event) => event,
                None => return Ok(()),
            },
        };
        self.handle(event)
    }

    fn frames(&mut self, readable: std::io::Result<()>) -> Result<(), Stop> {
        if let Err(error) = readable {
            warn!(%error, "a TAP cannot be read");
            return self.set_edge_fit(false);
        }
        let (mut frames_left, mut some) = (FRAMES_AT_ONCE, false);
        while let Some(payload) = {
            let queue_left_permille = self.replica.frames_left_permille();
            self.edges
                .receive(clock::mono_ns(), queue_left_permille, &mut frames_left)
        } {
            if !self.room.is_paused() {
                self.tell(Event::Frame(payload))?;
                some = true;
            }
        }
        if some { self.handle(Event::Tick) } else { Ok(()) }
    }

    /// True: it was told to end, and can.
    fn look_around(&mut self, is_quiet: bool) -> Result<bool, Stop> {
        if self.watched.beat(self.edges.announcing()) {
            self.handle(Event::Tick)?; // after a pause, it may not be ready any more
            self.set_carrier(self.is_ready());
        }
        self.look_at_executor();
        if !self.edges.are_there() {
            return Err(Stop::Tap);
        }
        self.look_at_copy()?;
        self.look_at_drafts()?;
        self.look_at_repairs();
        self.look_at_log();
        self.look_at_networks();
        self.look_at_replay();
        self.look_at_room()?;
        self.look_at_report();
        self.look_at_events();
        self.look_at_move();
        web::look(self);
        self.look_at_upgrade()?;
        let sessions = self.log.keep_sessions(self.replica.sessions_wanted());
        if std::mem::replace(&mut self.sessions, sessions) != sessions {
            self.handle(Event::Sessions(sessions))?;
        }
        self.look_at_edges(is_quiet)?;
        self.look_at_drill();
        self.look_at_drain()
    }

    /// Strangers are refused first when the database may run full.
    fn look_at_log(&mut self) {
        let bytes = self.replica.cluster_state().uncovered_bytes();
        let close = self.admin.config().cluster.checkpoint.is_log_too_long(bytes);
        if self.edges.close_to_unknown_sources(close) {
            let log_mb = bytes / 1_000_000;
            match close {
                true => error!(
                    log_mb,
                    "refusing new clients: the log since the last agreed checkpoint exceeds log_max_mb, and the database may fill up"
                ),
                false => info!(log_mb, "accepting new clients again"),
            }
        }
    }

    /// The executor goes first when somebody waits for it, and when it does not get on.
    fn look_at_executor(&mut self) {
        let leads = matches!(self.replica.role(), Role::Sequencer(_));
        self.executor.look(self.sent.emitted.load(Ordering::Relaxed), leads);
    }

    /// Nobody knows whose state is right.
    fn split(&self) {
        error!(
            "the nodes' states differ and none has a majority: the guest is paused and sends nothing until the nodes have \
             recomputed their states"
        );
        let config = self.admin.config();
        if let (Some(program), Some(index)) = (&config.hooks.split, self.replica.cluster_state().split()) {
            hook::Run::split(program, &config.cluster.machine, &config.node, index.0).start();
        }
    }

    /// Another node's state is wrong: it is out.
    fn peer_evicted(&self, node: NodeId, index: Index) {
        let name = self.admin.node_name(node);
        warn!(
            node = %name,
            index = index.0,
            "another node was evicted: its state differs from the majority's"
        );
        let config = self.admin.config();
        if let Some(program) = &config.hooks.evicted {
            hook::Run::evicted(program, &config.cluster.machine, &config.node, &name, index.0).start();
        }
    }

    fn call(&mut self, call: backend::Call) -> Result<(), Stop> {
        debug!(?call, "admin request");
        match backend::answer(self, call)? {
            Some(event) => self.handle(event),
            None => Ok(()),
        }
    }
}
