//! A node's part in a proposal of other settings: it checks them on a thread, and says in the log whether it can run with them.
//!
//! At their switch the main loop ends, and this process opens everything again (`start/settings.rs`).

use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_guest::files::fetched;
use quorate_guest::files::stored::GuestFile;
use quorate_guest::settings::{Cluster, ClusterNode, Config, ConfigError, Files, SharedSettings, Tap};
use quorate_guest::state::{DeviceConfig, GuestError};
use quorate_protocol::log::{Entry, Finding, Index, Log, Payload, Proposal, Step};
use quorate_protocol::replica::Activity;
use quorate_store::Store;
use quorate_store::heartbeats::Heartbeats;
use tracing::{info, warn};

use super::executor::GuestProcess;
use super::scheduling::yield_to_others;
use super::setup::NodeSetup;
use super::{Node, NodeError, Stop, check_hooks};
use crate::admin::{Refusal, Service, SettingsStatus};

/// `quorate lan` looks every second.
const TAPS_WITHIN: Duration = Duration::from_secs(10);

/// What the node runs with.
#[derive(Clone)]
struct Present {
    setup: NodeSetup,
    /// Its node.toml.
    file: PathBuf,
    genesis: Entry,
    device_config: Option<DeviceConfig>,
}

/// Settings with which the node can run.
struct Checked {
    setup: NodeSetup,
    /// The machine is made anew, so the guest must be off.
    is_rebuild: bool,
}

/// The main loop's state.
pub(super) struct SettingsChange {
    present: Present,
    /// The check that is under way, and the entry that began its trial. It may outlast the trial.
    checking: Option<(Index, JoinHandle<Result<Checked, Finding>>)>,
    checked: Option<(Index, Result<Checked, Finding>)>,
    /// The node has drained itself, because the settings on trial remove it.
    is_leaving: bool,
    /// It has no files but those of its settings.
    is_tidy: bool,
}

impl SettingsChange {
    pub(super) fn new(setup: &NodeSetup, file: &Path, genesis: &Entry, guest: &GuestProcess) -> SettingsChange {
        let present = Present {
            setup: setup.clone(),
            file: file.to_owned(),
            genesis: genesis.clone(),
            device_config: guest.device_config().cloned(),
        };
        SettingsChange {
            present,
            checking: None,
            checked: None,
            is_leaving: false,
            is_tidy: false,
        }
    }

    /// The node's own settings.
    pub(super) fn file(&self) -> &Path {
        &self.present.file
    }

    /// The files of the settings that were on trial last, opened.
    pub(super) fn take_checked(&mut self) -> Option<NodeSetup> {
        Some(self.checked.take()?.1.ok()?.setup)
    }

    /// The result for the trial that began at `since`; `None`: there is none yet.
    fn result(&mut self, since: Index, proposal: &Proposal) -> Option<&Result<Checked, Finding>> {
        if let Some((of, thread)) = self.checking.take_if(|(_, thread)| thread.is_finished()) {
            self.checked = Some((of, thread.join().unwrap_or(Err(Finding::Failed))));
        }
        self.checked.take_if(|(of, _)| *of != since);
        if self.checked.is_none() && self.checking.is_none() {
            let (present, proposal) = (self.present.clone(), proposal.clone());
            let thread = std::thread::Builder::new().name("settings".into());
            match thread.spawn(move || present.try_on_thread(&proposal)) {
                Ok(thread) => self.checking = Some((since, thread)),
                Err(_) => self.checked = Some((since, Err(Finding::Failed))),
            }
            self.is_tidy = false;
        }
        self.checked.as_ref().map(|(_, result)| result)
    }

    /// What this node finds in that trial. `lags`: the guest's last stop or start may be among the entries that are not executed yet.
    fn finding(&mut self, since: Index, proposal: &Proposal, is_off: bool, lags: bool) -> Finding {
        match self.result(since, proposal) {
            None => Finding::Behind,
            Some(Err(finding)) => *finding,
            Some(Ok(checked)) if checked.is_rebuild && lags => Finding::Behind,
            Some(Ok(checked)) if checked.is_rebuild && !is_off => Finding::OtherSettings,
            Some(Ok(_)) => Finding::Same(since),
        }
    }

    /// Forgets the last trial. Once a checkpoint with the present settings `is_stored`, it removes the files of other settings.
    fn rest(&mut self, is_stored: bool) {
        self.checked = None;
        self.checking.take_if(|(_, thread)| thread.is_finished());
        if is_stored && self.checking.is_none() && !std::mem::replace(&mut self.is_tidy, true) {
            let config = self.present.setup.config.clone();
            let needed = config.shared.hashes().into_iter().chain(config.own.hashes()).collect();
            // As a check, so that no other one fetches meanwhile.
            let tidy = move || {
                fetched::remove_others(&config, &needed);
                Err(Finding::Failed)
            };
            let thread = std::thread::Builder::new().name("settings".into()).spawn(tidy);
            self.checking = thread.ok().map(|thread| (Index(0), thread));
        }
    }
}

impl Present {
    fn try_on_thread(&self, proposal: &Proposal) -> Result<Checked, Finding> {
        yield_to_others();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let checked = runtime.map_err(|_| Finding::Failed)?.block_on(self.check(proposal));
        match checked {
            Ok(Some(checked)) => Ok(checked),
            Ok(None) => Err(Finding::Declined),
            Err(error) => {
                warn!(%error, "this node cannot run with the proposed settings");
                Err(Finding::Failed)
            }
        }
    }

    /// `None`: the host's own file says something else, and it takes settings from nowhere else.
    async fn check(&self, proposal: &Proposal) -> Result<Option<Checked>, NodeError> {
        let (before, shared) = (&self.setup.config, proposal.text.parse::<SharedSettings>()?);
        let config = before.revised(&self.file, &shared)?;
        if !config.settings_from_log && !is_own(&self.file, &config)? {
            return Ok(None);
        }
        if !Files::read(&self.file)?.root_follows(&before.shared, &shared)? {
            return Err(misfit("the addresses and bridges have no approval that fits this host's root.pub").into());
        }
        check_successor(&before.cluster, &config.cluster, proposal)?;
        if (&config.state_dir, config.me) != (&before.state_dir, before.me) {
            return Err(misfit("node.toml names another node or state_dir than the running node has").into());
        }
        if !config.cluster.node(config.me).removed {
            wait_for_new_taps(before, &config)?;
            check_host(before, &config, &self.genesis)?;
        }
        let setup = NodeSetup::open(config, &[&self.setup]).await?;
        let (cluster, files) = (&setup.config.cluster, &setup.files);
        let wanted = proposal.outline.as_ref().map(DeviceConfig::decode).transpose();
        let is_rebuild = match (&self.device_config, wanted.map_err(GuestError::from)?) {
            (None, None) => files.check(cluster, &self.genesis).map(|()| false)?,
            (Some(present), Some(wanted)) if *present == wanted && setup.supplies(Some(present)) => false,
            (Some(present), Some(wanted)) if wanted.says_the_same(&files.device_config(cluster, Some(present))) => {
                present.kept_in(&wanted).map_err(GuestError::from)?;
                present.changes_to(&wanted).is_err()
            }
            _ => return Err(misfit("a file of the guest has other contents on this host").into()),
        };
        Ok(Some(Checked { setup, is_rebuild }))
    }
}

fn misfit(what: &str) -> ConfigError {
    let (what, fix) = (what.to_owned(), "");
    ConfigError::Misfit { what, fix }
}

/// Whether the host's own file says what `config` does. Files that come by their hash must have the contents of its own.
fn is_own(file: &Path, config: &Config) -> Result<bool, NodeError> {
    let mut own = config.own.clone().with_revised(config.shared.revised());
    let (mut paths, mut others) = (Config::with(file, &own)?.cluster.guest, config.cluster.guest.clone());
    let fetched = config.logged_settings().fetched();
    let is_alike = |(own, other): (&mut PathBuf, &mut PathBuf)| match other.strip_prefix(&fetched) {
        Ok(hash) if own != other => GuestFile::read(own).is_ok_and(|file| hash == Path::new(&hex::encode(file.digest))),
        _ => own == other,
    };
    let are_alike = paths.files_mut().zip(others.files_mut()).all(is_alike);
    let mut proposed = config.shared.clone();
    own.replace_paths(|_| PathBuf::new());
    proposed.replace_paths(|_| PathBuf::new());
    Ok(are_alike && own.differences(&proposed).is_empty())
}

/// Checks what the log cannot see in the text: entries of before must stay readable, and the board stays.
fn check_successor(before: &Cluster, after: &Cluster, proposal: &Proposal) -> Result<(), ConfigError> {
    let continues = |(old, new): (&ClusterNode, &ClusterNode)| {
        old.name == new.name && (old.keys == new.keys || old.keys.iter().any(|key| new.keys.contains(key)))
    };
    match () {
        () if (after.nodes.len(), after.removed()) != (proposal.places.into(), proposal.removed.clone()) => {
            Err(misfit("the settings list other nodes than their proposal says"))
        }
        () if !before.nodes.iter().zip(&after.nodes).all(continues) => {
            Err(misfit("a node must keep its name, and one of its keys"))
        }
        () if before.guest.board != after.guest.board || after.guest.mode != before.guest.mode => {
            Err(misfit("guest.board and guest.mode cannot change"))
        }
        () if after.revision.is_none() => Err(misfit("the settings lack [revision]")),
        () => Ok(()),
    }
}

/// Lets `quorate lan` make the TAPs of NICs that node.toml does not name, and put them into their bridges, before the cutover.
fn wait_for_new_taps(before: &Config, config: &Config) -> Result<(), NodeError> {
    let new = || config.usual_further_taps().filter(|tap| !before.taps.contains(tap));
    let index = |name: &String| nix::net::if_::if_nametoindex(name.as_str()).ok();
    if let Some(bridge) = new()
        .filter_map(|tap| tap.bridge.as_ref())
        .find(|it| index(it).is_none())
    {
        return Err(misfit(&format!("this host has no bridge {bridge}")).into());
    }
    let is_made = |tap: &Tap| {
        let has_joined = tap.bridge.is_none() || crate::lan::bridge_of(&tap.name) == tap.bridge;
        has_joined && tap.announce.iter().chain([&tap.name]).all(|name| index(name).is_some())
    };
    if new().all(is_made) {
        return Ok(());
    }
    let io = |error| NodeError::Io {
        what: "ask for the TAPs of a new NIC".to_owned(),
        error,
    };
    before.ask_for_taps(Some(&config.shared)).map_err(io)?;
    let begun = Instant::now();
    while !new().all(is_made) && begun.elapsed() < TAPS_WITHIN {
        std::thread::sleep(TAPS_WITHIN / 100);
    }
    before.ask_for_taps(None).map_err(io)?;
    let fault = || misfit("quorate-lan@.service has not made the TAPs of the new NIC: restart it").into();
    new().all(is_made).then_some(()).ok_or_else(fault)
}

/// Checks what the node will open.
fn check_host(before: &Config, config: &Config, genesis: &Entry) -> Result<(), NodeError> {
    config.keys(genesis.chain.0)?;
    check_hooks(&config.hooks)?;
    if let Some(web) = &config.cluster.web {
        crate::web::acceptor_of(config, web)?;
    }
    let sockets = |config: &Config| {
        let web = config.cluster.web.as_ref().and_then(|web| web.nodes.get(&config.node));
        [Some(config.listen), web.map(|it| it.listen), config.metrics.listen]
    };
    let open: Vec<_> = sockets(before).into_iter().flatten().collect();
    for mut address in sockets(config).into_iter().flatten() {
        if open.iter().any(|other| other.port() == address.port()) {
            address.set_port(0);
        }
        let what = format!("listen on {address}");
        std::net::TcpListener::bind(address).map_err(|error| NodeError::Io { what, error })?;
    }
    let mut taps = config
        .taps
        .iter()
        .flat_map(|tap| [Some(&tap.name), tap.announce.as_ref()])
        .flatten();
    match taps.find(|name| nix::net::if_::if_nametoindex(name.as_str()).is_err()) {
        Some(name) => Err(misfit(&format!("this host has no TAP {name}: reload quorate-tap@.service")).into()),
        None => Ok(()),
    }
}

impl<L: Log + Store + Heartbeats> Node<L> {
    /// What this node finds in the trial of settings that began at `since`.
    pub(super) fn try_settings(&mut self, since: Index) -> Result<Finding, Stop> {
        let proposal = self.replica.cluster_state().proposal().expect("the caller has seen it");
        let is_removed = proposal.removed.contains(&self.me);
        let is_off = self.statistics.activity == Some(Activity::Stopped);
        let lags = self.replica.applied() < since;
        let finding = self.settings_change.finding(since, proposal, is_off, lags);
        if !is_removed || finding != Finding::Same(since) {
            return self.stay().map(|()| finding);
        }
        if self.drain.service() == Service::In && !std::mem::replace(&mut self.settings_change.is_leaving, true) {
            info!("the proposed settings remove this node");
            self.drain(None, false)?;
        }
        Ok(match self.drain.service() {
            Service::In => Finding::Failed, // no other node serves
            Service::Draining => Finding::Behind,
            Service::Drained => finding,
        })
    }

    /// No settings are on trial.
    pub(super) fn rest_from_settings(&mut self) -> Result<(), Stop> {
        let state = self.replica.cluster_state();
        let is_stored = state.stored() > state.settings_entry().map(|logged| logged.entry);
        self.settings_change.rest(is_stored);
        self.stay()
    }

    fn stay(&mut self) -> Result<(), Stop> {
        match std::mem::take(&mut self.settings_change.is_leaving) {
            true => self.undrain(),
            false => Ok(()),
        }
    }
}

impl<L: Log> Node<L> {
    /// Whether `payload` would count, if it is about settings.
    pub(super) fn may_apply_settings(&self, payload: &Payload) -> Result<(), Refusal> {
        let state = self.replica.cluster_state();
        match payload.step() {
            Some(Step::Propose(proposal)) => {
                payload.check().map_err(|error| Refusal(error.to_string()))?;
                state.check_proposal(proposal).map(drop)
            }
            Some(Step::Adopt { since }) => state.may_adopt(*since),
            _ => Ok(()),
        }
        .map_err(|obstacle| self.refusal(obstacle))
    }

    pub(super) fn settings_status(&self) -> Result<SettingsStatus, Refusal> {
        let (state, config) = (self.replica.cluster_state(), self.admin.config());
        let logged = state.settings_entry().map(|logged| logged.entry);
        if !self.replica.readiness().votes() || self.replica.cutover_at().is_some() {
            return Err(Refusal("it does not follow the log at the moment".into()));
        }
        let name = |node: &ClusterNode| (!node.removed).then(|| node.name.clone());
        Ok(SettingsStatus {
            text: config.shared.to_string(),
            revision: logged.unwrap_or_default().0,
            is_stored: state.stored() > logged,
            nodes: config.cluster.nodes.iter().map(name).collect(),
        })
    }
}
