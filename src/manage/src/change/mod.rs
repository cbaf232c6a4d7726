//! Puts other settings into force: proposes them, waits until the nodes have checked them, and orders the cutover.

mod blocks;
pub mod cdrom;
mod facts;
pub mod files;
pub(crate) mod growth;
mod guest;
mod majority;
mod minority;
pub mod nic;
pub mod nodes;
pub mod readdress;
pub mod resize;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_guest::settings::APPROVAL;
use quorate_guest::settings::{Cluster, Config, Difference, Files, Revised, SharedSettings};
use quorate_node::admin::{self, AdminError, Client, Process, ProposalStatus, SettingsStatus, Status, TriedStatus};
use quorate_protocol::log::{Act, EncodedDeviceConfig, Finding, Index, Proposal, Step};
use serde::Serialize;

use crate::neighbours::{self, Claims};
use crate::operator::OperatorKey;
use crate::report::{note, progress, step};
use crate::waiting::{ask_soon, poll};
use crate::{Exit, Failure, versions};
use guest::{Host, Planned};

/// An order that has not counted after this time is given again.
const REPEAT_AFTER: Duration = Duration::from_secs(3);
/// On busy hosts, most nodes may be not ready for a moment.
const MOST_ANSWER_WITHIN: Duration = Duration::from_secs(30);
const START_AGAIN: &str = "start again from `quorate config show`, so that you undo no other change";
const NEW_SECRET: &str = "a node sees new files in secrets/ only after `systemctl restart quorate@NAME`: restart the nodes one after \
                          the other, and run this command again; `journalctl -u 'quorate@*'` on a host shows other reasons";

/// How a change is made.
pub struct ChangeOptions {
    /// Only the difference is reported.
    pub dry_run: bool,
    /// The guest gets more than its hosts have room for.
    pub force: bool,
    /// The timeout for each step of the nodes.
    pub wait: Duration,
    /// No step is reported.
    pub quiet: bool,
    /// `None`: that of this host's node.
    pub socket: Option<PathBuf>,
    pub operator: OperatorKey,
}

impl ChangeOptions {
    /// The defaults, for a short form that has other options.
    pub fn by(operator: &OperatorKey) -> ChangeOptions {
        ChangeOptions {
            dry_run: false,
            force: false,
            wait: Duration::from_secs(300),
            quiet: false,
            socket: None,
            operator: operator.clone(),
        }
    }
}

/// What a command brings up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only what a short form, such as `guest resize`, asks for.
    ShortForm,
    /// The keys that differ from those that the node runs with, and the edits of disks and NICs that it has started with.
    Keys,
    /// Also disks and NICs that differ from the log's for any other reason.
    Devices,
    /// Also the revisions and the ports. The nodes read their own files again even if nothing differs.
    Everything,
}

/// What has changed.
#[derive(Debug, Default, Serialize)]
pub struct Changed {
    pub changes: Vec<Difference>,
    /// The entry after which the settings hold; `None`: nothing was changed.
    pub entry: Option<u64>,
    /// What each node has found.
    pub nodes: Vec<TriedStatus>,
    /// The guest has other hardware, and is off.
    pub rebuilt: bool,
}

impl Changed {
    /// How the change has ended, for people.
    pub fn summary(&self) -> String {
        match self.entry {
            _ if self.changes.is_empty() => "the settings stay as they are\n".to_owned(),
            None => String::new(),
            Some(_) if self.rebuilt => "the guest has its new hardware; `quorate guest start` starts it\n".to_owned(),
            Some(entry) => format!("the new settings are in force since entry {entry}\n"),
        }
    }
}

/// One run of such a command.
pub struct Change<'a> {
    pub arguments: &'a ChangeOptions,
    pub socket: PathBuf,
    /// `None`: the node is reached through `--socket`, perhaps from another computer.
    pub host: Option<Host>,
    /// The settings that the node runs with.
    pub present: SharedSettings,
    /// The entry that has put them into force; 0: they are only in files.
    entry: u64,
    /// Writable disks may be removed or replaced.
    pub discards: bool,
    pub scope: Scope,
    /// What is wanted was made from earlier settings.
    is_outdated: bool,
    /// What to try first if a node cannot run with the new settings.
    pub likely_cause: Option<String>,
}

/// What the node that serves `socket` runs with.
pub fn settings(socket: &Path) -> Result<SettingsStatus, Failure> {
    ask_soon("the settings", || Client::connect(socket)?.settings())
}

impl<'a> Change<'a> {
    /// `file`: this host's node.toml.
    pub fn begin(
        arguments: &'a ChangeOptions,
        file: impl FnOnce() -> Result<PathBuf, Failure>,
    ) -> Result<Change<'a>, Failure> {
        let mut host = None;
        let socket = match &arguments.socket {
            Some(socket) => socket.clone(),
            None => {
                let file = file()?;
                let config = Config::at_start(&file)?;
                host.insert(Host { file, config }).config.admin.socket.clone()
            }
        };
        versions::check_node(&ask_soon("its version", || admin::client::status(&socket))?)?;
        let SettingsStatus { text, revision, .. } = settings(&socket)?;
        let (present, discards) = (text.parse()?, false);
        Ok(Change {
            arguments,
            socket,
            host,
            present,
            entry: revision,
            discards,
            scope: Scope::ShortForm,
            is_outdated: false,
            likely_cause: None,
        })
    }

    /// Takes the settings that the node runs with now. Returns whether somebody else has changed them.
    pub(super) fn refresh(&mut self) -> Result<bool, Failure> {
        let now = settings(&self.socket)?;
        self.present = now.text.parse()?;
        Ok(std::mem::replace(&mut self.entry, now.revision) != now.revision)
    }

    /// This host, for a change that reads the guest's files.
    pub(super) fn host_with_files(&self) -> Result<&Host, Failure> {
        let what = "a change of [guest] or [network] needs the guest's files";
        let fix = "run this command on a node's host, without --socket";
        self.host.as_ref().ok_or_else(|| Failure::new(Exit::Usage, what, fix))
    }

    pub fn status(&self) -> Result<Status, Failure> {
        Ok(admin::client::status(&self.socket)?)
    }

    /// Reports a step, unless the change is quiet.
    pub fn say(&self, text: &str) -> Result<(), Failure> {
        if self.arguments.quiet { Ok(()) } else { step(text) }
    }

    /// Goes on with the settings that are `wanted`. A relative path in them is one from `directory`.
    pub fn make(&mut self, wanted: SharedSettings, directory: &Path) -> Result<Changed, Failure> {
        let revised = Revised {
            entry: 0,
            ..self.present.revised().unwrap_or_default()
        };
        let status = self.status()?;
        let mut planned = guest::plan(
            self,
            (&self.socket, &status),
            wanted.with_revised(Some(revised)),
            directory,
        )?;
        let mut changed = Changed {
            changes: self.present.differences(&planned.settings),
            rebuilt: planned.is_rebuild,
            ..Changed::default()
        };
        changed.changes.extend(planned.unapplied.take());
        if self.scope != Scope::ShortForm || !changed.changes.is_empty() {
            changed.changes.extend(self.spread(&planned, &changed.changes));
        }
        if self.scope == Scope::Everything {
            changed.changes.extend(planned.open_ports()?);
            changed.changes.extend(planned.modernize()?);
        }
        let files = self.host.as_ref().map(|host| Files::read(&host.file)).transpose()?;
        planned.settings = planned.settings.approved(&self.present, files.as_ref())?;
        if planned.settings.0.contains_key(APPROVAL) && !planned.settings.has_claims_of(&self.present) {
            self.likely_cause
                .get_or_insert("all hosts need the same root.key and root.pub".to_owned());
        }
        let proposal = self.proposal(&planned.settings, &planned.cluster, planned.device_config.clone())?;
        self.say(&(show(&changed.changes) + &planned.notes))?;
        if self.is_outdated && !changed.changes.is_empty() {
            let what = "the file is outdated: the settings have changed since it was saved";
            return Err(Failure::unchanged(Exit::Temporary, what, START_AGAIN));
        }
        if let Some(host) = &self.host {
            Config::with(&host.file, &planned.settings)?;
            let [wanted, before] = [&planned.settings, &self.present].map(Claims::of_shared);
            neighbours::check(&host.config.cluster.machine, &wanted?, &before?)?;
            self.say(blocks::check(
                &host.config,
                &planned.cluster.checkpoint,
                &changed.changes,
            )?)?;
        }
        if self.arguments.dry_run {
            return growth::check(self, &status, &planned).map(|()| changed);
        }
        planned.refusal.clone().map_or(Ok(()), Err)?;
        growth::check(self, &status, &planned)?;
        let _offered = self.host.as_ref().map(|host| host.send(&planned)).transpose()?;
        if changed.changes.is_empty() && self.scope != Scope::Everything {
            return Ok(changed);
        }
        if let Some(proposed) = status.upgrade.trial.filter(|proposed| !proposed.of_settings) {
            let what = format!("a shadow run of version {} is in progress", proposed.version);
            let fix = "wait until it finishes, or cancel it with `quorate upgrade --cancel`";
            return Err(Failure::new(Exit::Temporary, what, fix));
        }
        self.put_into_force(proposal, &planned, &mut changed)?;
        Ok(changed)
    }

    /// The edits that this host's node has started with, and that the other hosts get beside these `changes`.
    fn spread(&self, planned: &Planned, changes: &[Difference]) -> Vec<Difference> {
        let kept = self.host.iter().map(|host| host.config.logged_settings());
        let mut edits = Vec::from_iter(kept.flat_map(|it| it.unshared(&planned.settings, self.entry)));
        edits.retain(|edit| changes.iter().all(|it| it.key != edit.key));
        for Difference { key, .. } in edits.iter().filter(|_| self.arguments.quiet) {
            note(format!("note: this also gives all hosts this host's edit of {key}"));
        }
        edits
    }

    fn proposal(
        &self,
        wanted: &SharedSettings,
        cluster: &Cluster,
        device_config: Option<EncodedDeviceConfig>,
    ) -> Result<Proposal, Failure> {
        let before = self.present.cluster()?;
        let mut pairs = before.nodes.iter().zip(&cluster.nodes);
        if cluster.nodes.len() < before.nodes.len()
            || pairs
                .clone()
                .any(|(old, new)| old.name != new.name || old.removed && !new.removed)
        {
            let what = "[[node]] must list all nodes of the settings in force, also the removed ones, in their order";
            let fix = "start from `quorate config show`; `quorate node add`, `remove` and `replace` change the nodes";
            return Err(Failure::new(Exit::Config, what, fix));
        }
        if let Some((old, _)) =
            pairs.find(|(old, new)| old.keys != new.keys && !old.keys.iter().any(|key| new.keys.contains(key)))
        {
            let what = format!(
                "node {} would lose all its keys, and the log could not be read",
                old.name
            );
            let fix = "list the new key beside the old one first, and remove the old one an hour later; or use `quorate node replace`";
            return Err(Failure::new(Exit::Config, what, fix));
        }
        Ok(Proposal {
            after: Index(self.entry),
            text: wanted.to_string(),
            outline: device_config,
            places: u16::try_from(cluster.nodes.len()).expect("the settings bound their number"),
            removed: cluster.removed(),
        })
    }

    fn put_into_force(&mut self, proposal: Proposal, planned: &Planned, changed: &mut Changed) -> Result<(), Failure> {
        let own = self.status()?.node;
        let is_own_removed = planned.cluster.node_id(&own).is_none();
        // Of two commands at once, each may adopt the other one's proposal. So only the settings afterwards say what has happened.
        let adopted = self.propose_and_adopt(proposal, is_own_removed, changed);
        let before = std::mem::replace(&mut self.present, planned.settings.clone());
        self.wait_for_cutover();
        let refreshed = self.refresh();
        let is_in_force = self.present.differences(&planned.settings).is_empty();
        match (adopted, refreshed) {
            (adopted, Err(_)) if is_own_removed && self.is_own_removed().unwrap_or(adopted.is_ok()) => return Ok(()),
            // Another change explains every failure but a node's refusal.
            (Err(failure), Ok(true)) if is_in_force || failure.exit != Exit::Config => {}
            (adopted, refreshed) => adopted.and(refreshed.map(drop))?,
        }
        changed.entry.get_or_insert(self.entry);
        if !is_in_force {
            let what = "somebody else has changed the settings at the same time, or has cancelled the proposal";
            return Err(Failure::new(Exit::Temporary, what, START_AGAIN));
        }
        if planned.loses_files {
            // Until then, a node that restarts needs the former files.
            let is_stored = || {
                Client::connect(&self.socket)
                    .and_then(Client::settings)
                    .ok()
                    .filter(|it| it.is_stored)
            };
            self.wait("waiting for a checkpoint", is_stored)?;
            self.host.iter().for_each(|host| host.withdraw(&before, &self.present));
        }
        Ok(())
    }

    fn propose_and_adopt(&self, proposal: Proposal, ends: bool, changed: &mut Changed) -> Result<(), Failure> {
        let Some(proposed) = self.propose(proposal)? else {
            return Ok(());
        };
        let adopted = self
            .judge(&proposed, &changed.changes)
            .and_then(|()| self.adopt(Index(proposed.since), ends));
        let is_open = || self.is_open(proposed.since);
        // The first failure is the one to tell.
        if adopted.is_err() && is_open() && self.order(Step::Cancel).is_ok() {
            poll(REPEAT_AFTER, || (!is_open()).then_some(()));
        }
        (changed.entry, changed.nodes) = (Some(adopted?), proposed.nodes);
        Ok(())
    }

    /// Whether the proposal of entry `since` is still being checked.
    fn is_open(&self, since: u64) -> bool {
        self.status()
            .is_ok_and(|status| status.upgrade.trial.is_some_and(|now| now.since == since))
    }

    /// Whether this host's settings say that its node is removed; `None`: the node is reached through `--socket`.
    fn is_own_removed(&self) -> Option<bool> {
        let config = Config::at_start(&self.host.as_ref()?.file);
        Some(config.is_ok_and(|config| config.cluster.node(config.me).removed))
    }

    /// Waits while the node opens everything again after a cutover, or ends there.
    fn wait_for_cutover(&self) {
        let is_back = || Client::connect(&self.socket).and_then(Client::settings).is_ok();
        poll(REPEAT_AFTER, || {
            (is_back() || self.is_own_removed() == Some(true)).then_some(())
        });
    }

    fn order(&self, step: Step) -> Result<(), Failure> {
        let signer = self.arguments.operator.signer(&self.socket)?;
        let order = signer.map(|mut signer| signer.sign(Act::Upgrade(step.clone())));
        // A node ends its main loop at the cutover, and may do so before it has answered.
        let adopts = if let Step::Adopt { since } = step {
            Some(since)
        } else {
            None
        };
        let is_unchanged = || {
            Client::connect(&self.socket)
                .and_then(Client::settings)
                .is_ok_and(|now| now.revision == self.entry)
        };
        Client::connect(&self.socket)?
            .upgrade(step, order)
            .or_else(|error| match error {
                AdminError::Refused(_) if adopts.is_some() && !is_unchanged() => Ok(()),
                error => Err(error),
            })
            .map_err(|error| match error {
                AdminError::Refused(why) => {
                    let is_overtaken = || adopts.is_some_and(|since| !self.is_open(since.0));
                    let fix = match self.status().is_ok_and(|now| !most_follow(&now)) {
                        _ if is_overtaken() => START_AGAIN,
                        true => "see `quorate status`: more than half of the nodes must be ready; wait for those that catch up, and remove or replace dead ones",
                        false => "see `quorate status`: another change may be under way",
                    };
                    Failure::unchanged(Exit::Temporary, why, fix)
                }
                error => error.into(),
            })
    }

    pub fn wait<T>(&self, what: &'static str, mut look: impl FnMut() -> Option<T>) -> Result<T, Failure> {
        let progress = progress(what, None);
        let found = poll(self.arguments.wait, || {
            progress(0);
            look()
        });
        drop(progress);
        let what = format!("timeout after {} s of {what}", self.arguments.wait.as_secs());
        found.ok_or_else(|| {
            Failure::new(
                Exit::Temporary,
                what,
                "see `quorate status`, and run this command again with a longer --wait",
            )
        })
    }

    /// The failure of a command whose node somebody else has removed.
    fn if_removed(&self, error: &AdminError) -> Option<Failure> {
        let (what, fix) = (
            "this host's node was removed meanwhile",
            "see `quorate config show` on another host, and go on there",
        );
        let is_removed = matches!(error, AdminError::NotRunning(_)) && self.is_own_removed()?;
        is_removed.then(|| Failure::new(Exit::Temporary, what, fix))
    }

    /// Returns when all ready nodes, and those that are about to leave, have checked `proposal`. `None`: another command has ended the
    /// proposal, and may have put it into force.
    fn propose(&self, proposal: Proposal) -> Result<Option<ProposalStatus>, Failure> {
        let status = self.status()?;
        let (before, begun, mut has_begun) = (status.committed, Instant::now(), false);
        self.order(Step::Propose(Box::new(proposal)))?;
        if !most_follow(&status) {
            let away = status.nodes.iter().filter(|it| !it.state.follows());
            let away = Vec::from_iter(away.map(|it| format!("{} is {}", it.node, it.state)));
            note(format!(
                "warning: this may have to wait for more nodes: {}",
                away.join(", ")
            ));
        }
        let checked = || {
            let status = match admin::client::status(&self.socket) {
                Ok(status) => status,
                Err(error) => return self.if_removed(&error).map(Err),
            };
            let is_following = |name: &str| status.nodes.iter().any(|it| it.node == name && it.state.follows());
            let is_open = |node: &TriedStatus| {
                (node.is_ready || is_following(&node.node)) && node.finding.is_none_or(|it| it == Finding::Behind)
            };
            let Some(proposed) = status.upgrade.trial.clone() else {
                let runs = matches!(status.upgrade.process, Process::Running | Process::StandsIn);
                let now = Client::connect(&self.socket).and_then(Client::settings).ok()?;
                return (runs && (has_begun || now.revision != self.entry)).then_some(Ok(None));
            };
            has_begun |= proposed.since > before;
            let answers = proposed.nodes.iter().filter(|node| node.finding.is_some()).count();
            let is_early = 2 * answers < proposed.nodes.len() && begun.elapsed() < MOST_ANSWER_WITHIN;
            let is_over = !is_early && !proposed.nodes.iter().any(is_open);
            (proposed.of_settings && proposed.since > before && is_over).then_some(Ok(Some(proposed)))
        };
        self.wait("waiting for the nodes to check the settings", checked)?
    }

    /// Reports what the nodes have found, and refuses if one cannot go on.
    fn judge(&self, proposed: &ProposalStatus, changes: &[Difference]) -> Result<(), Failure> {
        let has_secret = |change: &Difference| change.after.as_ref().is_some_and(|it| it.contains("secrets/"));
        let unfit = match changes.iter().any(has_secret) {
            true => NEW_SECRET,
            false => "that node's log says why: `journalctl -u 'quorate@*'` on its host",
        };
        let unfit = Vec::from_iter(self.likely_cause.as_deref().into_iter().chain([unfit])).join("; ");
        let (mut text, mut failure) = (String::new(), None);
        for TriedStatus { node, finding, .. } in &proposed.nodes {
            let (found, fix) = match finding {
                None => (
                    "away or behind; it takes the settings when it has caught up with the log",
                    None,
                ),
                Some(Finding::Behind) => ("behind; it takes the settings when it has caught up with the log", None),
                Some(Finding::Same(_)) => ("checked", None),
                Some(Finding::OtherSettings) => ("the guest is running", Some("run `quorate guest stop` first")),
                Some(Finding::Declined) => (
                    "it takes settings only from its own files",
                    Some(
                        "write the same settings into its cluster.toml, or remove settings_from_log from its node.toml",
                    ),
                ),
                Some(_) => ("it cannot run with these settings", Some(unfit.as_str())),
            };
            let _ = writeln!(text, "{node}: {found}");
            let what = format!("node {node} refuses: {found}");
            failure = failure.or(fix.map(|fix| Failure::unchanged(Exit::Config, what, fix)));
        }
        self.say(&text)?;
        failure.map_or(Ok(()), Err)
    }

    /// Returns the entry of the cutover when this node has executed it. A node that `ends` there cannot say which one it was.
    fn adopt(&self, since: Index, ends: bool) -> Result<u64, Failure> {
        self.order(Step::Adopt { since })?;
        let mut ordered_at = Instant::now();
        let is_adopted = || match admin::client::status(&self.socket) {
            Err(AdminError::NotRunning(_)) if ends && self.is_own_removed() != Some(false) => {
                let kept = self.host.as_ref().and_then(|host| Config::at_start(&host.file).ok());
                Some(Ok(kept
                    .map_or(since, |config| config.cluster.revised_at().max(since))
                    .0))
            }
            Ok(Status { upgrade, .. }) if upgrade.trial.as_ref().is_some_and(|proposed| proposed.since == since.0) => {
                let is_due = ordered_at.elapsed() > REPEAT_AFTER;
                is_due.then(|| ordered_at = Instant::now())?;
                self.order(Step::Adopt { since }).err().map(Err)
            }
            Ok(Status { upgrade, .. }) if matches!(upgrade.process, Process::Running | Process::StandsIn) => {
                let entry = Client::connect(&self.socket).and_then(Client::settings).ok()?.revision;
                let lost = || {
                    Failure::unchanged(
                        Exit::Temporary,
                        "somebody else has cancelled the proposal",
                        "run this command again",
                    )
                };
                Some(Some(entry).filter(|entry| *entry > since.0).ok_or_else(lost))
            }
            Ok(_) => None,
            Err(error) => self.if_removed(&error).map(Err),
        };
        self.wait("waiting for the cutover", is_adopted)?
    }
}

pub fn show(changes: &[Difference]) -> String {
    let mut text = String::new();
    for Difference { key, before, after } in changes {
        for (sign, value) in [('-', before), ('+', after)] {
            value
                .iter()
                .for_each(|value| _ = writeln!(text, "{sign} {key} = {value}"));
        }
    }
    text
}

/// Whether enough nodes check proposals for a change.
fn most_follow(status: &Status) -> bool {
    2 * status.nodes.iter().filter(|node| node.state.follows()).count() > status.nodes.len()
}
