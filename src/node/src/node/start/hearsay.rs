//! Asks the other nodes for their settings when a node cannot start with its own.
//!
//! A host's files may be of any age: they may name addresses that the others have given up, images that no host has any more, and the
//! keys of nodes that were replaced. The cluster's key proves who answers, so one running node is enough. Its settings serve only to
//! load the guest. What the node runs with afterwards comes from the log.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_guest::checkpoint::{Trust, load};
use quorate_guest::copy::{nodes, open_store};
use quorate_guest::settings::{Config, SharedSettings};
use quorate_guest::state::Guest;
use quorate_protocol::log::Keys;
use quorate_store::copies::Holder;
use quorate_store::etcd::url::Member;
use quorate_store::{AnyLog, Missing, Store};
use tokio::task::JoinSet;
use tracing::{debug, warn};

use super::{patiently, wait_if_unavailable};
use crate::node::NodeError;
use crate::node::setup::{Heard, NodeSetup};
use crate::node::upgrade::Line;
use crate::node::waiting::ForStore;

/// How long the store has to say where the nodes are.
const HINT_WITHIN: Duration = Duration::from_secs(2);

/// Later settings, and the node that runs with them.
pub(super) struct Hearsay {
    teller: String,
    config: Box<Config>,
}

/// Why a start does not go on with the settings that it has.
pub(super) enum Halt {
    Failed(NodeError),
    Heard(Hearsay),
}

impl<E: Into<NodeError>> From<E> for Halt {
    fn from(error: E) -> Halt {
        Halt::Failed(error.into())
    }
}

/// Like [`patiently`], but it ends when another node has later settings than `config`.
pub(super) async fn asking<T>(
    config: &Config,
    line: &Line,
    attempt: impl AsyncFn() -> Result<T, NodeError>,
) -> Result<T, Halt> {
    let (mut wait, mut inquiry) = (ForStore::default(), JoinSet::new());
    loop {
        let error = match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        if inquiry.is_empty() {
            inquiry.spawn(inquire(config.clone(), line.settings_file().to_owned()));
        }
        let may_be_outdated = matches!(error, NodeError::Checkpoint(_) | NodeError::Config(_));
        let waited = wait_if_unavailable(&mut wait, error).await;
        let answer = match waited {
            Err(_) if may_be_outdated => inquiry.join_next().await,
            _ => inquiry.try_join_next(),
        };
        match answer {
            Some(Ok(Some(hearsay))) => return Err(Halt::Heard(hearsay)),
            _ => waited?,
        }
    }
}

async fn inquire(config: Config, file: std::path::PathBuf) -> Option<Hearsay> {
    let known = config.cluster.current_nodes().filter(|(id, _)| *id != config.me);
    let known = Vec::from_iter(known.map(|(_, node)| (node.name.clone(), node.peer)));
    let mut told = ask(&config, known.clone()).await;
    if told.is_none() {
        let mut hinted = tokio::time::timeout(HINT_WITHIN, hints(&config)).await.ok()??;
        hinted.retain(|host| host.0 != config.node && !known.contains(host));
        told = ask(&config, hinted).await;
    }
    let (teller, settings) = told?;
    let mut later = config
        .revised(&file, &settings)
        .inspect_err(|error| debug!(teller, %error, "the settings of another node do not fit this host"))
        .ok()?;
    later.cluster.use_store(config.cluster.store.clone());
    // Otherwise another host may run this node now, and a start here would shut that one out.
    let place = |it: &Config| (it.me, it.cluster.node(it.me).peer, it.cluster.node(it.me).removed);
    (place(&later) == place(&config)).then(|| Hearsay {
        teller,
        config: Box::new(later),
    })
}

/// The latest settings of these `hosts`, if they are later than those of `config`.
async fn ask(config: &Config, hosts: Vec<(String, SocketAddr)>) -> Option<(String, SharedSettings)> {
    let mut holders = nodes(config);
    holders.nodes = Vec::from_iter(hosts.into_iter().map(|(name, address)| Holder { name, address }));
    let answers = holders.settings().await.into_iter();
    let answers = answers.filter_map(|(name, text)| Some((name, text.parse::<SharedSettings>().ok()?)));
    let entry = |settings: &SharedSettings| settings.revised().map_or(0, |revised| revised.entry);
    let latest = answers.max_by_key(|(_, settings)| entry(settings));
    latest.filter(|(_, settings)| entry(settings) > config.cluster.revised_at().0)
}

/// Where the store says that the nodes are. Nothing confirms that, so the addresses are only asked.
async fn hints(config: &Config) -> Option<Vec<(String, SocketAddr)>> {
    let store = open_store(config, HINT_WITHIN, Missing::Refuse).await.ok()?;
    if let AnyLog::Etcd(store) = &store {
        let members = store.roster().await.ok()?.members.into_iter();
        return Some(Vec::from_iter(
            members.map(|(name, address)| Member { name, address }.host()),
        ));
    }
    let newest = store.agreed().await.ok()?.pop()?;
    let (_, description) = load::described(&store, newest.index).await.ok()?;
    let settings = SharedSettings::in_force(Guest::cluster_state_in(&description).ok()?.settings_entry()?).ok()?;
    let hosts = settings.0.get("node")?.as_array()?.iter().filter_map(|node| {
        let text = |key: &str| node.get(key)?.as_str();
        Some((text("name")?.to_owned(), text("peer")?.parse().ok()?))
    });
    Some(hosts.collect())
}

impl NodeSetup {
    /// That of a process that begins.
    pub(super) async fn first(config: Config, line: &Line) -> Result<NodeSetup, NodeError> {
        match asking(&config, line, async || NodeSetup::open(config.clone(), &[]).await).await {
            Ok(setup) => Ok(setup),
            Err(Halt::Heard(hearsay)) => NodeSetup::by_hearsay(hearsay, config, &[]).await,
            Err(Halt::Failed(error)) => Err(error),
        }
    }

    /// Goes on with `hearsay` in the place of the host's `own` settings.
    pub(super) async fn by_hearsay(
        hearsay: Hearsay,
        own: Config,
        known: &[&NodeSetup],
    ) -> Result<NodeSetup, NodeError> {
        let Hearsay { teller, config } = hearsay;
        warn!(
            teller,
            "this host's settings are out of date: loading the guest with those of another node"
        );
        let setup = patiently(async || NodeSetup::open((*config).clone(), known).await).await?;
        let heard = Some(Heard { teller, own });
        Ok(NodeSetup { heard, ..setup })
    }

    /// The settings that this host has itself.
    pub(super) fn own(&self) -> &Config {
        self.heard.as_ref().map_or(&self.config, |heard| &heard.own)
    }

    /// The settings whose keys count. Without operators any node may change the keys, so its word is enough; with them it is not.
    pub(super) fn believed(&self) -> &Config {
        match self.own().cluster.operators.is_empty() {
            true => &self.config,
            false => self.own(),
        }
    }

    /// Whose votes confirm a checkpoint. A node whose word is enough stands for the inviter.
    pub(super) fn trust<'a>(&self, keys: &'a Keys) -> Trust<'a> {
        let config = self.believed();
        let heard = self.heard.as_ref().filter(|it| it.own.cluster.operators.is_empty());
        let inviter = heard.map(|it| &*it.teller).or(config.invited_by.as_deref());
        let inviter = inviter.and_then(|name| config.cluster.node_id(name));
        Trust { keys, inviter }
    }
}
