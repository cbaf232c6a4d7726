//! The node's side of the admin socket: requests become calls to the main loop, which answers between two events.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use machine::board::Board;
use quorate_guest::settings::Config;
use quorate_guest::state::Stopped;
use quorate_host::recorder::Directory;
use quorate_protocol::log::moving::MoveNotice;
use quorate_protocol::log::{
    Act, ActRef, Button, EncodedDeviceConfig, Index, Log, NodeId, Order, Payload, StateDigest,
};
use quorate_protocol::replica::cluster_state::Ignored;
use quorate_protocol::replica::{Activity, Event};
use quorate_store::Store;
use quorate_store::heartbeats::Heartbeats;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use super::overview::{peers, status};
use super::{Node, NodeError, Stop, flows, web};
use crate::admin::drill::{Consent, DrillRequest};
use crate::admin::probes::Probes;
use crate::admin::{
    AdminBackend, AdminServer, Authority, CONSOLE_PORT, DigestAt, Feed, FlowStatus, MoveChecks, Readmitted, Refusal,
    SettingsStatus, Speaking, Status,
};
use crate::metrics::{self, Durations};
use crate::node::capture::Capture;
use crate::node::executor::{Command, DigestError};
use crate::screen::Seats;
use crate::web::{Host, Sample, Server, Standing};

/// Calls that wait for the main loop: it answers within one round, so more means it is stuck.
const CALLS_MAX: usize = 64;

/// How long a client waits for an entry; less than its patience for an answer.
const COMMIT_MAX: Duration = Duration::from_secs(8);

/// Inputs that do not count are reported no more often.
const IGNORED_EVERY: Duration = Duration::from_secs(10);

/// How often the order of a viewer is offered while there is no room for it.
const OFFER_EVERY: Duration = Duration::from_millis(10);

/// A request on its way to the main loop.
pub(super) enum Call {
    Status(oneshot::Sender<Status>),
    Digest(Option<Index>, oneshot::Sender<Result<StateDigest, DigestError>>),
    Flows(Option<(u8, u64)>, oneshot::Sender<Vec<FlowStatus>>),
    Operators(oneshot::Sender<Authority>),
    Snapshots(oneshot::Sender<Result<Vec<machine::SnapshotInfo>, Refusal>>),
    Settings(oneshot::Sender<Result<SettingsStatus, Refusal>>),
    BackedUp(u64),
    History(u64, oneshot::Sender<Vec<Sample>>),
    Standing(String, oneshot::Sender<Standing>),
    TryOffer(Payload, oneshot::Sender<Result<bool, Refusal>>),
    Offer(Payload, oneshot::Sender<Result<(), Refusal>>),
    Drain(Option<Duration>, bool, oneshot::Sender<Result<(), Refusal>>),
    Undrain,
    Checkpoint(bool, oneshot::Sender<bool>),
    Drill(DrillRequest, oneshot::Sender<Result<Consent, Refusal>>),
    Move(Box<MoveNotice>, oneshot::Sender<Result<MoveChecks, Refusal>>),
    Readmit(String, Option<Box<Order>>, ReadmitReply),
}

/// The client waits for the log, if the node may be readmitted.
type ReadmitReply = oneshot::Sender<Result<oneshot::Receiver<Readmitted>, Refusal>>;

impl fmt::Debug for Call {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Call::Status(_) => to.write_str("status"),
            Call::Digest(at, _) => write!(to, "digest at {at:?}"),
            Call::Flows(after, _) => write!(to, "flows after {after:?}"),
            Call::Snapshots(_) => to.write_str("snapshots"),
            Call::Settings(_) => to.write_str("settings"),
            Call::BackedUp(index) => write!(to, "a backup after entry {index}"),
            Call::History(..) => to.write_str("the last minutes"),
            Call::Operators(_) => to.write_str("operators"),
            Call::Standing(id, _) => write!(to, "the status of token {id}"),
            Call::Offer(Payload::Serial { bytes, .. }, _) => write!(to, "{} bytes typed", bytes.len()),
            Call::Offer(Payload::Order(order), _) => write!(to, "a signed command of {}", order.operator),
            Call::Offer(Payload::Button(button), _) => write!(to, "the button {button}"),
            Call::Offer(..) | Call::TryOffer(..) => to.write_str("an input"),
            Call::Drain(back_after, ..) => write!(to, "drain, back after {back_after:?}"),
            Call::Move(notice, _) => write!(to, "{notice:?}"),
            Call::Undrain => to.write_str("undrain"),
            Call::Checkpoint(..) => to.write_str("checkpoint"),
            Call::Drill(request, _) => write!(to, "{request:?}"),
            Call::Readmit(node, ..) => write!(to, "readmit {node}"),
        }
    }
}

/// What the admin server holds.
pub(super) struct Backend {
    calls: mpsc::Sender<Call>,
    console: Arc<Feed>,
    capture: Capture,
    seats: Option<Seats>,
    /// The guest's. It stays the same as long as one process is the node.
    device_config: Option<EncodedDeviceConfig>,
    speaking: watch::Sender<Speaking>,
    probes: Arc<Probes>,
    recorder: Directory,
}

impl Backend {
    pub(super) async fn call(&self, call: Call) -> Result<(), Refusal> {
        self.calls.send(call).await.map_err(|_| stopping())
    }
}

pub(super) fn stopping() -> Refusal {
    Refusal("the node is stopping".into())
}

impl AdminBackend for Backend {
    async fn status(&self) -> Result<Status, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Status(reply)).await?;
        answer.await.map_err(|_| stopping())
    }

    async fn digest(&self, at: Option<Index>) -> Result<DigestAt, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Digest(at, reply)).await?;
        let StateDigest { index, digest } = answer
            .await
            .map_err(|_| stopping())?
            .map_err(|error| Refusal(error.to_string()))?;
        Ok(DigestAt {
            index: index.0,
            digest: hex::encode(digest),
        })
    }

    async fn flows(&self, after: Option<(u8, u64)>) -> Result<Vec<FlowStatus>, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Flows(after, reply)).await?;
        answer.await.map_err(|_| stopping())
    }

    async fn snapshots(&self) -> Result<Vec<machine::SnapshotInfo>, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Snapshots(reply)).await?;
        answer.await.map_err(|_| stopping())?
    }

    async fn settings(&self) -> Result<SettingsStatus, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Settings(reply)).await?;
        answer.await.map_err(|_| stopping())?
    }

    async fn backed_up(&self, index: u64) -> Result<(), Refusal> {
        self.call(Call::BackedUp(index)).await
    }

    fn speaking(&self) -> Option<watch::Receiver<Speaking>> {
        Some(self.speaking.subscribe())
    }

    fn recorder(&self) -> Option<&Directory> {
        Some(&self.recorder)
    }

    fn probes(&self) -> Option<&Probes> {
        Some(&self.probes)
    }

    async fn operators(&self) -> Result<Authority, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Operators(reply)).await?;
        answer.await.map_err(|_| stopping())
    }

    async fn offer(&self, payload: Payload) -> Result<(), Refusal> {
        // A moving mouse would soon take the room of votes. And after one order that was dropped, no later one counts.
        if matches!(&payload, Payload::Order(order) if order.count > 0 && matches!(order.act, Act::Seat(_))) {
            while !self.try_offer(payload.clone()).await? {
                sleep(OFFER_EVERY).await;
            }
            return Ok(());
        }
        let (reply, answer) = oneshot::channel();
        self.call(Call::Offer(payload, reply)).await?;
        answer.await.map_err(|_| stopping())?
    }

    async fn drain(&self, back_after: Option<Duration>, force: bool) -> Result<(), Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Drain(back_after, force, reply)).await?;
        answer.await.map_err(|_| stopping())?
    }

    async fn undrain(&self) -> Result<(), Refusal> {
        self.call(Call::Undrain).await
    }

    async fn checkpoint(&self, always: bool) -> Result<bool, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Checkpoint(always, reply)).await?;
        answer.await.map_err(|_| stopping())
    }

    async fn drill(&self, request: DrillRequest) -> Result<Consent, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Drill(request, reply)).await?;
        answer.await.map_err(|_| stopping())?
    }

    async fn announce_move(&self, notice: MoveNotice) -> Result<MoveChecks, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Move(Box::new(notice), reply)).await?;
        answer.await.map_err(|_| stopping())?
    }

    async fn readmit(&self, node: String, order: Option<Box<Order>>) -> Result<Readmitted, Refusal> {
        let (reply, offered) = oneshot::channel();
        self.call(Call::Readmit(node, order, reply)).await?;
        let committed = offered.await.map_err(|_| stopping())??;
        match timeout(COMMIT_MAX, committed).await {
            Ok(readmitted) => readmitted.map_err(|_| stopping()),
            Err(_) => Err(Refusal(format!(
                "the readmission is not in the log after {} s: there is no sequencer, or the database is not available",
                COMMIT_MAX.as_secs()
            ))),
        }
    }

    fn outline(&self) -> Option<EncodedDeviceConfig> {
        self.device_config.clone()
    }

    fn console(&self) -> &Feed {
        &self.console
    }

    fn seats(&self) -> Option<&Seats> {
        self.seats.as_ref()
    }

    fn capture(&self) -> &Feed {
        self.capture.feed()
    }
}

/// The main loop's end.
pub(super) struct Admin {
    calls: mpsc::Receiver<Call>,
    console: Arc<Feed>,
    config: Config,
    pub(super) started: Instant,
    pub(super) stopped: Option<Stopped>,
    pub(super) backups: super::backups::Backups,
    /// When an input that does not count was last reported.
    ignored_at: Option<Instant>,
    /// The browser console, if the settings want one.
    pub(super) web: Option<Server>,
    /// What the responders are told.
    pub(super) speaking: watch::Sender<Speaking>,
    pub(super) probes: Arc<Probes>,
    pub(super) responder: super::network::Presence,
}

impl Admin {
    /// Bind the socket and serve it until `stopped` changes or its sender is gone; on `metrics`, too, if it is given.
    pub(super) fn start(
        config: &Config,
        capture: Capture,
        seats: Option<Seats>,
        device_config: Option<EncodedDeviceConfig>,
        metrics: Option<(TcpListener, Durations)>,
        mut stopped: watch::Receiver<()>,
    ) -> Result<Admin, NodeError> {
        let server = AdminServer::bind(&config.admin.socket)?;
        let (to, calls) = mpsc::channel(CALLS_MAX);
        let console = Arc::new(Feed::console());
        let external = (0..config.taps.len()).flat_map(|nic| crate::lan::external(config, nic));
        let speaking = watch::Sender::new(Speaking {
            external: external.collect(),
            ..Speaking::default()
        });
        let probes = Arc::<Probes>::default();
        let backend = Arc::new(Backend {
            calls: to,
            console: Arc::clone(&console),
            capture,
            seats,
            device_config,
            speaking: speaking.clone(),
            probes: Arc::clone(&probes),
            recorder: Directory::of(&config.state_dir, &config.cluster.machine),
        });
        let web = web::start(config, &backend)?;
        if let Some((listener, durations)) = metrics {
            let (backend, mut stopped) = (Arc::clone(&backend), stopped.clone());
            let until = async move { drop(stopped.changed().await) };
            tokio::spawn(metrics::serve(listener, backend, durations, until));
        }
        tokio::spawn(async move {
            let until = async move { drop(stopped.changed().await) }; // an error: the sender is gone, which is the signal
            server.serve(backend, until).await;
        });
        Ok(Admin {
            calls,
            console,
            config: config.clone(),
            started: Instant::now(),
            stopped: None,
            backups: super::backups::Backups::of(config),
            ignored_at: None,
            web,
            speaking,
            probes,
            responder: super::network::Presence::default(),
        })
    }

    /// The next call. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Call> {
        self.calls.recv().await
    }

    /// Whether a responder follows this node because some of its addresses float.
    pub(super) fn has_responder(&self) -> bool {
        let floats = || self.probes.get().findings.as_ref().map(|(findings, _)| findings.floats);
        let is_translated = || self.config.cluster.translated().next().is_some();
        self.speaking.receiver_count() > 0 && floats().unwrap_or_else(is_translated)
    }

    /// This node's settings.
    pub(super) fn config(&self) -> &Config {
        &self.config
    }

    /// What the settings call `node`.
    pub(super) fn node_name(&self, node: NodeId) -> Cow<'_, str> {
        self.config.cluster.name_of(node)
    }

    /// Whether the machine failed, after one more entry.
    pub(super) fn stopped(&mut self, stopped: Option<Stopped>) {
        if stopped == self.stopped {
            return;
        }
        match &stopped {
            Some(Stopped { index, why }) => error!(
                entry = index.0,
                why, "the machine failed and is off; its disks are unchanged; `quorate reset` starts it again"
            ),
            None => info!("the machine was restarted"),
        }
        self.stopped = stopped;
    }

    /// An input does not count. A node that lies can bring many, so not each is reported; `quorate status` counts them.
    pub(super) fn ignored(&mut self, origin: NodeId, why: Ignored) {
        if self.ignored_at.is_none_or(|at| at.elapsed() >= IGNORED_EVERY) {
            self.ignored_at = Some(Instant::now());
            let node = self.node_name(origin);
            warn!(%node, %why, "ignored an input without a valid operator's signature; unless an operator sent it, that node may be compromised");
        }
    }

    /// The guest wrote to its serial ports.
    pub(super) fn serial(&mut self, written: &[machine::SerialOut]) {
        for out in written.iter().filter(|out| out.port == CONSOLE_PORT) {
            self.console.publish(out.bytes.clone());
        }
    }
}

/// Carry out a call; the event it becomes, if it changes anything.
pub(super) fn answer<L: Log + Store + Heartbeats>(node: &mut Node<L>, call: Call) -> Result<Option<Event>, Stop> {
    match call {
        Call::Status(reply) => drop(reply.send(status(node))), // the client hung up: nobody to tell
        Call::Digest(at, reply) => node.executor.command(Command::Digest { at, reply })?,
        Call::Flows(after, reply) => flows::list(node, after, reply)?,
        Call::Snapshots(reply) => {
            let is_current = node.replica.readiness().votes() && node.statistics.activity.is_some();
            let all = is_current.then(|| {
                node.reporting
                    .snapshot_times
                    .correct(node.statistics.named_snapshots.clone())
            });
            drop(reply.send(all.ok_or_else(|| Refusal("it does not follow the log at the moment".into()))));
        }
        Call::Settings(reply) => drop(reply.send(node.settings_status())),
        Call::BackedUp(index) => node.admin.backups.note(index),
        Call::History(after_s, reply) => drop(reply.send(node.history.after(after_s))),
        Call::Operators(reply) => {
            let operators = node.replica.cluster_state().operators();
            let (anchor, operators) = (operators.anchor(), operators.in_force().to_vec());
            let web = web::site(&node.admin.config, node.replica.cluster_state());
            drop(reply.send(Authority { operators, anchor, web })); // the client hung up: nobody to tell
        }
        Call::TryOffer(order, reply) => return Ok(web::try_offer(node, order, reply)),
        Call::Standing(id, reply) => drop(reply.send(web::standing(node.replica.cluster_state(), &id))),
        Call::Offer(payload, reply) => {
            let allowed = allowed(node, &payload);
            let is_dry_run = matches!(&payload, Payload::Order(order) if order.count == 0);
            let offered = (allowed.is_ok() && !is_dry_run).then_some(Event::Local(payload));
            drop(reply.send(allowed)); // the client hung up: nobody to tell
            return Ok(offered);
        }
        Call::Drain(back_after, force, reply) => {
            let refused = !force && !node.others_serve();
            let why =
                "no other node is ready, so the guest would become unreachable; use --force to drain this node anyway";
            drop(reply.send(if refused { Err(Refusal(why.into())) } else { Ok(()) })); // the client hung up: nobody to tell
            if !refused {
                node.drain(back_after, force)?;
            }
        }
        Call::Undrain => node.undrain()?,
        Call::Checkpoint(true, reply) => {
            node.replica.wish_checkpoint();
            let _ = reply.send(true); // the client hung up: nobody to tell
        }
        Call::Checkpoint(false, reply) => drop(reply.send(node.awaits_checkpoint())),
        Call::Drill(request, reply) => node.ask_for_round(request, reply),
        Call::Move(notice, reply) => {
            let linked = peers(node).into_iter().filter(|peer| peer.link_up);
            let linked: Vec<_> = linked
                .filter_map(|peer| node.admin.config.cluster.node_id(&peer.node))
                .collect();
            drop(reply.send(node.announce_move(&notice, &linked))); // the client hung up: nobody to tell
        }
        Call::Readmit(name, order, reply) => return Ok(readmit(node, &name, order, reply)),
    }
    Ok(None)
}

/// Whether console input, a button, a readmission or an order would count. All nodes decide that again when it is in the log.
pub(super) fn allowed<L: Log>(node: &Node<L>, payload: &Payload) -> Result<(), Refusal> {
    let operators = node.replica.cluster_state().operators();
    let button = match payload.act() {
        Some(ActRef::Press(button)) => Some(button),
        _ => None,
    };
    let name = &node.admin.config.cluster.guest.board;
    let lacks = |has: fn(&Board) -> bool| Board::find(name).is_some_and(|board| !has(board));
    match button {
        Some(Button::Power) if lacks(Board::has_power_button) => {
            let fix = "`quorate guest stop --force` cuts its power";
            return Err(Refusal(format!("the board {name} has no power button; {fix}")));
        }
        Some(Button::Power) if node.statistics.activity == Some(Activity::Stopped) => {
            return Err(Refusal("the guest is off; `quorate guest start` starts it".into()));
        }
        Some(Button::Clear) if lacks(Board::has_flash) => {
            return Err(Refusal(format!("board {name} has no firmware variables to clear")));
        }
        _ => {}
    }
    node.may_cut_over(payload)?;
    node.may_apply_settings(payload)?;
    match payload {
        Payload::Order(order) => node
            .replica
            .cluster_state()
            .check(order)
            .map_err(|why| Refusal(why.to_string())),
        _ if operators.in_force().is_empty() => Ok(()),
        _ => Err(Refusal("only an operator may do this, with a signature".into())),
    }
}

/// Whether a node may be readmitted; then it is offered to the log.
fn readmit<L: Log>(node: &mut Node<L>, name: &str, order: Option<Box<Order>>, reply: ReadmitReply) -> Option<Event> {
    let known = node.admin.config.cluster.node_id(name);
    let Some(id) = known.filter(|id| node.replica.cluster_state().is_evicted(*id)) else {
        let why = if known.is_some() {
            "is not evicted"
        } else {
            "is not a node of this cluster"
        };
        drop(reply.send(Err(Refusal(format!("{name} {why}"))))); // the client hung up: nobody to tell
        return None;
    };
    let payload = order.map_or(Payload::Readmit { node: id }, Payload::Order);
    let is_of_another = matches!(&payload, Payload::Order(order) if order.act != Act::Readmit { node: id });
    let allowed = if is_of_another {
        Err(Refusal(format!("the signed command does not readmit {name}")))
    } else {
        allowed(node, &payload)
    };
    if let Err(refusal) = allowed {
        drop(reply.send(Err(refusal)));
        return None;
    }
    let (committed, waiting) = oneshot::channel();
    node.health.await_readmission(id, committed);
    drop(reply.send(Ok(waiting)));
    Some(Event::Local(payload))
}
