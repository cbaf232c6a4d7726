//! Gives a node the settings of its place in the log: when it starts, and at the cutover to other settings.

use std::time::Instant;

use quorate_guest::checkpoint::Built;
use quorate_guest::copy::Copier;
use quorate_guest::copy::load::newest_description;
use quorate_guest::files::images::networks;
use quorate_guest::settings::{Config, SharedSettings};
use quorate_guest::state::{DeviceConfig, DeviceConfigError, Guest, GuestError};
use quorate_protocol::log::Entry;
use quorate_protocol::replica::Start;
use quorate_store::AnyLog;
use tokio::sync::watch;
use tracing::{info, warn};

use super::hearsay::{Halt, asking};
use super::succession::{close, stand_in};
use super::{Begun, Prepared, loading, patiently};
use crate::node::executor::GuestProcess;
use crate::node::setup::NodeSetup;
use crate::node::upgrade::{Leaving, Line};
use crate::node::{Node, NodeError, watched};

impl NodeSetup {
    /// These with other `shared` settings. `tried`: a setup whose files may be the right ones.
    async fn with(
        &self,
        shared: &SharedSettings,
        line: &Line,
        tried: Option<&NodeSetup>,
    ) -> Result<NodeSetup, NodeError> {
        let mut config = self.config.revised(line.settings_file(), shared)?;
        // Only a restart or a move changes the store.
        config.cluster.use_store(self.config.cluster.store.clone());
        let known: Vec<&NodeSetup> = [self].into_iter().chain(tried).collect();
        let setup = patiently(async || NodeSetup::open(config.clone(), &known).await).await?;
        let heard = self.heard.clone();
        Ok(NodeSetup { heard, ..setup })
    }

    /// The guest of the newest checkpoint. A newer one with other hardware may be confirmed while it is loaded.
    pub(super) async fn load(&mut self, begun: &Begun, line: &Line) -> Result<(GuestProcess, Start), Halt> {
        self.fit_checkpoint(begun, line).await?;
        loop {
            let error = match asking(&self.config, line, async || loading::build(self, begun, line).await).await {
                Err(error @ Halt::Failed(_)) => error,
                ended => return ended,
            };
            let before = self.config.shared.clone();
            if self.fit_checkpoint(begun, line).await.is_err() || self.config.shared == before {
                return Err(error);
            }
        }
    }

    /// Takes the guest of the newest checkpoint, if the settings have other hardware. The checkpoint's digest confirms it later.
    async fn fit_checkpoint(&mut self, begun: &Begun, line: &Line) -> Result<(), Halt> {
        let trust = self.trust(&begun.keys);
        let newest = async || Ok(newest_description(&self.directory, &begun.log, trust).await?);
        let description = asking(&self.config, line, newest).await?;
        let (device_config, logged) = match &description {
            Some(description) => (
                Guest::device_config_in(description).unwrap_or_default(),
                Guest::cluster_state_in(description)
                    .ok()
                    .and_then(|state| state.settings_entry().cloned()),
            ),
            None => (DeviceConfig::first(&begun.genesis).unwrap_or_default(), None),
        };
        if logged.is_none() && self.config.cluster.revision.is_none() || self.supplies(device_config.as_ref()) {
            return Ok(());
        }
        let of_then = logged.as_ref().map(SharedSettings::in_force).transpose()?;
        let of_then = of_then.or_else(|| self.config.logged_settings().first());
        let of_then = of_then.ok_or(GuestError::from(DeviceConfigError::Fixed))?;
        warn!("the newest checkpoint has other hardware than this host's settings: using that of the checkpoint");
        *self = self
            .with(&self.config.shared.clone().with_guest_of(&of_then), line, None)
            .await?;
        Ok(())
    }

    /// Takes the settings of `warm` if they are newer, and its hardware in any case, which ends all hearsay. Returns whether anything has
    /// changed.
    pub(super) async fn apply_settings(
        &mut self,
        (warm, genesis): (&mut GuestProcess, &Entry),
        line: &Line,
        tried: Option<&NodeSetup>,
    ) -> Result<bool, NodeError> {
        let (own, was_heard) = (self.own().clone(), self.heard.take().is_some());
        let logged = warm.cluster_state().settings_entry();
        let logged = logged.map(SharedSettings::in_force).transpose()?;
        let is_newer = logged.as_ref().is_some_and(|logged| is_newer(logged, &own));
        let shared = match logged {
            Some(logged) if is_newer => logged,
            _ if was_heard && own.cluster.has_guest_of(&self.config.cluster) => own.shared.clone(),
            _ if was_heard => own.shared.clone().with_guest_of(&self.config.shared),
            None => return Ok(false),
            Some(_) if self.supplies(warm.device_config()) => own.shared.clone(),
            Some(logged) => own.shared.clone().with_guest_of(&logged),
        };
        let is_changed = was_heard || shared != own.shared;
        if is_changed {
            let next = self.with(&shared, line, tried).await?;
            if is_newer && let Err(error) = next.config.record_cutover(&own) {
                warn!(%error, "the new settings cannot be written into state_dir: commands on this host do not see them");
            }
            *self = next;
        }
        let cluster = &self.config.cluster;
        if let Some(device_config) = warm.device_config() {
            device_config
                .check_supply(&self.files.device_config(cluster, Some(device_config)))
                .map_err(GuestError::from)?;
        }
        warm.resupply(&self.files.definition(cluster, genesis), &networks(cluster))?;
        Ok(is_changed)
    }

    /// Lets the commands on this host know what the node runs with.
    pub(super) fn record_start(&self) {
        if let Err(error) = self.config.record_start() {
            warn!(%error, "state_dir cannot be written: commands on this host take edits of cluster.toml for applied");
        }
    }

    /// Whether the cluster has removed this node.
    pub(super) fn is_removed(&self) -> bool {
        let is_removed = self.config.cluster.node(self.config.me).removed;
        if is_removed {
            info!("this node was removed from the cluster, and ends; `quorate leave` clears its host");
            watched::is_ready(); // systemd restarts a service that ends before that
        }
        is_removed
    }
}

/// Settings without this node's number are from before it was added, whatever its file says. A removed node may have its name there.
fn is_newer(logged: &SharedSettings, own: &Config) -> bool {
    let nodes = logged.0.get("node").and_then(|nodes| nodes.as_array());
    let entry = logged.revised().map_or(0, |revised| revised.entry);
    entry > own.cluster.revised_at().0 && usize::from(own.me.0) < nodes.map_or(0, Vec::len)
}

/// Prepares what the node keeps of its settings for a start with `config`. A successor starts beside a node that still runs.
pub(super) fn record_launch(config: &Config, is_successor: bool) {
    let launched = if is_successor { Ok(()) } else { config.record_launch() };
    if let Err(error) = config.logged_settings().mend().and(launched) {
        warn!(%error, "the settings in state_dir cannot be written");
    }
}

/// Closes `node`, which has executed the cutover to other settings, and prepares it again with those. `None`: they remove it.
pub(super) async fn cut_over(
    setup: &mut NodeSetup,
    (mut node, stop): (Node<AnyLog>, watch::Sender<()>),
    (mut leaving, genesis): (Leaving, &Entry),
    line: &Line,
) -> Result<Option<Prepared>, NodeError> {
    let (begun, tried) = (Instant::now(), node.settings_change.take_checked());
    node.ring_last().await;
    // The next one stores its snapshot again.
    let uploader = node.checkpoints.uploader.take().map(|uploader| uploader.give_up());
    tokio::task::spawn_blocking(|| drop(uploader));
    node.checkpoints.copier.take().into_iter().for_each(Copier::close);
    let (is_database, was_on_nodes) = (
        matches!(*node.log, AnyLog::Postgres(_)),
        setup.config.cluster.keeps_blocks_on_nodes(),
    );
    close(node, stop, &mut leaving).await;
    setup
        .apply_settings((&mut leaving.warm, genesis), line, tried.as_ref())
        .await?;
    if is_database && was_on_nodes && !setup.config.cluster.keeps_blocks_on_nodes() {
        leaving.warm.lose_base();
    }
    if setup.is_removed() {
        return Ok(None);
    }
    let entry = leaving.end.index.0;
    let prepared = stand_in(setup, leaving).await?;
    info!(
        entry,
        ms = begun.elapsed().as_millis(),
        "the node has cut over to other settings"
    );
    Ok(Some(prepared))
}
