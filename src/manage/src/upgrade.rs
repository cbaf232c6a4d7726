//! Tries another version of the program on the running machine, and cuts over to it.
//!
//! The procedure gives orders, and watches a node's status. Whether a cutover counts is decided by the log, on all nodes alike.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_guest::settings::Config;
use quorate_membership::budget::Work;
use quorate_membership::survey::StoreKind;
use quorate_node::admin::{AdminError, Client, Process, ProposalStatus, UpgradeStatus};
use quorate_protocol::log::{Act, Finding, Step, Version};

use crate::operator::OperatorKey;
use crate::report::{note, step};
use crate::{Exit, Failure, versions};

/// How often the procedure asks how far the nodes are.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// One run of `quorate upgrade`.
pub struct Upgrade {
    pub socket: PathBuf,
    pub version: Version,
    pub operator: OperatorKey,
    /// For each step.
    pub wait: Duration,
}

fn status(socket: &Path) -> Result<UpgradeStatus, AdminError> {
    Ok(Client::connect(socket)?.status()?.upgrade)
}

impl Upgrade {
    /// Refuses a version, a node or members that are too old. `config`: this host's settings, unless the node was named by its socket.
    pub fn check_versions(&self, config: Option<&Config>) -> Result<(), Failure> {
        versions::check_target(&self.version)?;
        let status = Client::connect(&self.socket)?.status()?;
        versions::check_node(&status)?;
        match (status.store_kind(), config) {
            (StoreKind::BuiltIn, Some(config)) => versions::check_members(&config.cluster)?,
            (StoreKind::BuiltIn, None) => {
                note("note: with --socket, the versions of the store's members are not checked")
            }
            (StoreKind::File | StoreKind::Database, _) => {}
        }
        Ok(())
    }

    fn order(&self, order: Step) -> Result<(), Failure> {
        let signer = self.operator.signer(&self.socket)?;
        let signed = signer.map(|mut signer| signer.sign(Act::Upgrade(order.clone())));
        let is_cutover = matches!(order, Step::Switch { .. });
        match Client::connect(&self.socket)?.upgrade(order, signed) {
            Err(AdminError::Refused(why)) if is_cutover => Err(Failure::new(
                Exit::Temporary,
                format!("no cutover to version {}: {why}", self.version),
                match status(&self.socket) {
                    Ok(now) if now.trial.is_none() && now.version.as_ref() == Some(&self.version) => {
                        "the machine already runs this version: install a newer package first".to_owned()
                    }
                    _ => format!("run `quorate upgrade --try {}`, and follow its advice", self.version),
                },
            )),
            result => Ok(result?),
        }
    }

    /// The node does not answer while it hands over.
    fn wait_until(&self, otherwise: &str, is_done: impl Fn(&UpgradeStatus) -> bool) -> Result<UpgradeStatus, Failure> {
        let start = Instant::now();
        loop {
            match status(&self.socket) {
                Ok(status) if is_done(&status) => return Ok(status),
                _ if start.elapsed() < self.wait => std::thread::sleep(LOOK_EVERY),
                Ok(_) => return Err(Failure::new(Exit::Temporary, otherwise, "see `quorate status`")),
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub fn cancel(&self) -> Result<(), Failure> {
        self.order(Step::Cancel)?;
        self.wait_until("the shadow run has not stopped", |status| status.trial.is_none())
            .map(drop)
    }

    /// Begins a shadow run, and prints what the nodes find.
    pub fn try_it(&self) -> Result<(), Failure> {
        let before = status(&self.socket)?.trial.map(|shadow_run| shadow_run.since);
        self.order(Step::Try(self.version.clone()))?;
        let is_decided = |shadow_run: &ProposalStatus| {
            let mut ready = shadow_run.nodes.iter().filter(|node| node.is_ready).peekable();
            let all_know =
                ready.peek().is_some() && ready.all(|node| node.finding.is_some_and(|it| it != Finding::Behind));
            Some(shadow_run.since) > before && shadow_run.version == self.version && all_know
        };
        let otherwise = "the shadow run continues, but it has not caught up on all ready nodes";
        let status = self.wait_until(otherwise, |status| status.trial.as_ref().is_some_and(is_decided))?;
        let nodes = status.trial.map(|shadow_run| shadow_run.nodes).unwrap_or_default();
        let mut text = String::new();
        nodes.iter().for_each(|node| _ = writeln!(text, "{node}"));
        step(text)?;
        let findings = nodes
            .iter()
            .filter(|node| node.is_ready)
            .filter_map(|node| node.finding);
        let mut failures: Vec<Failure> = findings.filter_map(|finding| self.failure(finding)).collect();
        // A difference is the only thing that the operator may accept.
        failures.sort_by_key(|failure| failure.exit == Exit::Divergence);
        failures.into_iter().next().map_or(Ok(()), Err)
    }

    fn failure(&self, finding: Finding) -> Option<Failure> {
        let (exit, what, fix) = match finding {
            Finding::Same(_) | Finding::Behind => return None,
            Finding::OtherSettings | Finding::Declined => {
                let what = "not all ready nodes have these settings";
                let fix = "copy cluster.toml and new images to every host, and try again";
                return Some(Failure::new(Exit::Config, what, fix));
            }
            Finding::Missing => (
                Exit::Config,
                "is not installed on every ready node",
                "install its package there, and try again; or run `quorate upgrade --cancel`",
            ),
            Finding::NoRoom => return Some(self.no_room()),
            Finding::Failed => (
                Exit::Data,
                "does not run on every ready node",
                "that node's log says why; `quorate upgrade --cancel` cancels the shadow run",
            ),
            Finding::Differs { .. } => (
                Exit::Divergence,
                "diverges from the running version",
                "if the new version's how-to/upgrade.md announces a difference, cut over with --allow-divergence; otherwise run `quorate upgrade --cancel`",
            ),
        };
        Some(Failure::new(exit, format!("version {} {what}", self.version), fix))
    }

    fn no_room(&self) -> Failure {
        let status = Client::connect(&self.socket).and_then(Client::status);
        let lacks = status.map_or(Vec::new(), |status| crate::room::lacks(&status, Work::ShadowRun));
        let details = String::from_iter(lacks.iter().map(|lack| format!("; {lack}")));
        let what = format!(
            "version {} needs room for a second copy of the guest{details}",
            self.version
        );
        let remedy = lacks.first().map_or("free memory there", |lack| lack.resource.remedy());
        Failure::new(Exit::Temporary, what, format!("{remedy}, and try again"))
    }

    pub fn cut_over(&self, may_differ: bool) -> Result<(), Failure> {
        let version = self.version.clone();
        self.order(Step::Switch { version, may_differ })?;
        let is_over = |status: &UpgradeStatus| {
            status.trial.is_none() && matches!(status.process, Process::Running | Process::StandsIn)
        };
        let status = self.wait_until(
            "the cutover was not committed: a node's shadow process may have failed or fallen behind",
            is_over,
        )?;
        let version = &self.version;
        match status.process {
            _ if status.version.as_ref() != Some(version) => Err(Failure::new(
                Exit::Temporary,
                "the shadow run was cancelled before the cutover",
                "see `quorate status`",
            )),
            Process::StandsIn => Err(Failure::new(
                Exit::Data,
                format!("version {version} failed to take over on this node, so the old program keeps running"),
                "the node's log says why; roll back before a node is restarted",
            )),
            _ => Ok(()),
        }
    }
}
