//! The node's side of the browser console.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_guest::settings::Config;
use quorate_host::clock;
use quorate_protocol::log::{Log, Payload};
use quorate_protocol::replica::Event;
use quorate_protocol::replica::cluster_state::ClusterState;
use tokio::sync::oneshot;

use super::backend::{Backend, Call, allowed, stopping};
use super::executor::Report;
use super::history::Totals;
use super::{Node, NodeError};
use crate::admin::{CONSOLE_PORT, Refusal, WebSite};
use crate::web::{Host, Sample, Server, Standing, WebError, page};

impl Host for Backend {
    async fn standing(&self, id: String) -> Result<Standing, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Standing(id, reply)).await?;
        answer.await.map_err(|_| stopping())
    }

    async fn history(&self, after_s: u64) -> Result<Vec<Sample>, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::History(after_s, reply)).await?;
        answer.await.map_err(|_| stopping())
    }

    async fn try_offer(&self, order: Payload) -> Result<bool, Refusal> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::TryOffer(order, reply)).await?;
        answer.await.map_err(|_| stopping())?
    }
}

/// The main loop's part of [`Host::try_offer`].
pub(super) fn try_offer<L: Log>(
    node: &mut Node<L>,
    order: Payload,
    reply: oneshot::Sender<Result<bool, Refusal>>,
) -> Option<Event> {
    let cluster_state = node.replica.cluster_state();
    let has_counted = matches!(&order, Payload::Order(order) if cluster_state.web_users().has_counted(order));
    let is_full = node
        .admin
        .config()
        .cluster
        .checkpoint
        .is_log_too_long(cluster_state.uncovered_bytes());
    let offered = match node.viewers.has_room(node.replica.pending_control()) {
        _ if has_counted => Ok(true),
        _ if is_full => Err(Refusal(
            "the log is longer than log_max_mb; `quorate console` still works".into(),
        )),
        true => allowed(node, &order).map(|()| true),
        false => Ok(false),
    };
    let event = (offered == Ok(true) && !has_counted).then_some(Event::Local(order));
    drop(reply.send(offered)); // the page is gone: nobody to tell
    event.inspect(|_| node.executor.hurry()) // somebody waits for the echo
}

/// Takes note of latency and traffic, if there is a page to show them.
pub(super) fn look<L: Log>(node: &mut Node<L>) {
    if node.admin.web.is_some() {
        let totals = Totals {
            appends: node.statistics.appends.0,
            append_ns: node.statistics.appends.1,
            bytes_in: node.executor.meter.get().usage.received_bytes,
            bytes_out: node.sent.bytes.load(Ordering::Relaxed),
        };
        node.history.look(clock::wall_ns() / 1_000_000_000, totals);
    }
}

/// Starts the server, if the settings want one.
pub(super) fn start(config: &Config, backend: &Arc<Backend>) -> Result<Option<Server>, NodeError> {
    let Some(settings) = &config.cluster.web else {
        return Ok(None);
    };
    match Server::start(config, settings, Arc::clone(backend)) {
        Ok(server) => Ok(Some(server)),
        Err(WebError::Config(error)) => Err(error.into()),
        Err(WebError::Io(error)) => {
            let what = format!("listen on {} for [web]", settings.nodes[&config.node].listen);
            Err(NodeError::Io { what, error })
        }
    }
}

/// Tells the `server` of an applied entry.
pub(super) fn applied(server: Option<&Server>, report: &Report) {
    let Some(server) = server else { return };
    let console = report.serial.iter().filter(|out| out.port == CONSOLE_PORT);
    let bytes: Vec<u8> = console.flat_map(|out| &out.bytes).copied().collect();
    server.applied(report.applied.index, report.time, &bytes);
}

pub(super) fn standing(cluster_state: &ClusterState, id: &str) -> Standing {
    Standing {
        log: cluster_state.web_users().log(),
        began: cluster_state.web_users().began(),
        operators: cluster_state.operators().in_force().to_vec(),
        anchor: cluster_state.web_users().anchor(),
        sessions: cluster_state.web_users().sessions(id).collect(),
    }
}

pub(super) fn site(config: &Config, cluster_state: &ClusterState) -> Option<WebSite> {
    Some(WebSite {
        urls: config.cluster.web.as_ref()?.urls(),
        log: cluster_state.web_users().log(),
        has_page: page::is_built(),
    })
}
