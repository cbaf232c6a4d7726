//! Which version of the program executes the log, and which one is on trial.
//!
//! A switch counts only if the nodes said in the log that the new version runs on their hosts: all ready nodes, and more than half
//! of all nodes. So neither an operator's mistake nor a node that lies can switch to a version that most nodes cannot run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::settings::LoggedSettings;
use super::{ClusterEvent, ClusterState, Quiet};
use crate::log::{Entry, Finding, Index, InputId, NodeId, Payload, Proposal, Step, Version};

/// The versions that the log names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub(super) struct Versions {
    running: Option<Version>,
    pub active: Option<ActiveProposal>,
    pub settings: LoggedSettings,
    /// `None`: the log has no open grants.
    pub quiet: Option<Quiet>,
}

type Encoded = (Option<Version>, Rest);

/// While the log has no settings, this is encoded like the `Option<Trial>` of earlier releases.
#[derive(Serialize, Deserialize)]
enum Rest {
    Nothing,
    ActiveProposal(ActiveProposal),
    WithSettings(Option<ActiveProposal>, Box<LoggedSettings>),
    WithOpenGrants(Option<ActiveProposal>, Box<LoggedSettings>, Quiet),
}

impl From<Encoded> for Versions {
    fn from((running, rest): Encoded) -> Versions {
        let (active, settings, quiet) = match rest {
            Rest::Nothing => Default::default(),
            Rest::ActiveProposal(active) => (Some(active), LoggedSettings::default(), None),
            Rest::WithSettings(active, settings) => (active, *settings, None),
            Rest::WithOpenGrants(active, settings, quiet) => (active, *settings, Some(quiet)),
        };
        Versions {
            running,
            active,
            settings,
            quiet,
        }
    }
}

impl From<Versions> for Encoded {
    fn from(
        Versions {
            running,
            active,
            settings,
            quiet,
        }: Versions,
    ) -> Encoded {
        match (quiet, settings == LoggedSettings::default()) {
            (Some(quiet), _) => (running, Rest::WithOpenGrants(active, Box::new(settings), quiet)),
            (None, true) => (running, active.map_or(Rest::Nothing, Rest::ActiveProposal)),
            (None, false) => (running, Rest::WithSettings(active, Box::new(settings))),
        }
    }
}

/// A version that the nodes run in the shadow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveProposal {
    /// Which.
    pub version: Version,
    /// The entry that began the trial.
    pub since: Index,
    /// What each node said last, and in which incarnation: a shadow ends with its node.
    findings: BTreeMap<NodeId, (u64, Finding)>,
}

/// Why a switch would not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// There is no trial, or one of another version.
    #[error("nobody has tried this version in a shadow run")]
    Untried,
    /// Nobody knows whose state is right.
    #[error("the nodes' states differ and none has a majority")]
    Split,
    /// A ready node has found something else than it should, or nothing yet.
    #[error("a ready node cannot cut over")]
    Node(NodeId, Option<Finding>),
    /// The others could not go on by themselves.
    #[error("the shadow run has not succeeded on a majority of the nodes")]
    TooFew,
    /// Somebody else was faster.
    #[error("the settings have changed in the meantime")]
    Outdated,
    /// Two majorities could have no node in common.
    #[error("only one node can be added or removed at a time, a removed one cannot come back, and one must stay")]
    Nodes,
}

impl ClusterState {
    /// The roll after the first entry of a log.
    #[must_use]
    pub fn at(genesis: &Entry) -> ClusterState {
        let mut cluster_state = ClusterState::default();
        if let Some(Payload::Upgrade(Step::Switch { version, .. })) = genesis.inputs.first().map(|input| &input.payload)
        {
            cluster_state.versions.running = Some(version.clone());
        }
        let mut steps = genesis.inputs.iter().filter_map(|input| input.payload.step());
        cluster_state.configure_grants(steps.find_map(Step::device_config), genesis.grant.until);
        cluster_state
    }

    /// The version that executes the next entry; `None`: the log names none, so any may.
    #[must_use]
    pub fn version(&self) -> Option<&Version> {
        self.versions.running.as_ref()
    }

    /// The version on trial.
    #[must_use]
    pub fn active_proposal(&self) -> Option<&ActiveProposal> {
        self.versions.active.as_ref()
    }

    /// What the present process of `node` has found in the trial.
    #[must_use]
    pub fn finding(&self, node: NodeId) -> Option<Finding> {
        let (incarnation, finding) = self.active_proposal()?.findings.get(&node)?;
        (*incarnation == self.marks.incarnation(node) && !self.is_evicted(node)).then_some(*finding)
    }

    /// Whether a cutover to `version` would count now.
    ///
    /// # Errors
    /// It would not.
    pub fn may_cut_over(&self, version: &Version, may_differ: bool) -> Result<(), Obstacle> {
        let is_tried =
            self.proposal().is_none() && self.active_proposal().is_some_and(|active| active.version == *version);
        is_tried.then_some(()).ok_or(Obstacle::Untried)?;
        self.is_backed(may_differ, None)
    }

    /// Whether all ready nodes have succeeded in the trial, and more than half of the nodes besides the one that is `leaving`.
    pub(super) fn is_backed(&self, may_differ: bool, leaving: Option<NodeId>) -> Result<(), Obstacle> {
        let active = self.active_proposal().ok_or(Obstacle::Untried)?;
        if self.split.is_some() {
            return Err(Obstacle::Split);
        }
        let can = |node: &&NodeId| match self.finding(**node) {
            Some(Finding::Same(_)) => true,
            Some(Finding::Differs { .. }) => may_differ,
            _ => false,
        };
        if let Some(node) = self.ready.iter().find(|node| !can(node)) {
            return Err(Obstacle::Node(*node, self.finding(*node)));
        }
        // A sequencer that lies may list only itself.
        let staying = active.findings.keys().filter(|node| Some(**node) != leaving);
        let nodes = usize::from(self.nodes).saturating_sub(leaving.iter().len());
        match nodes > 0 && 2 * staying.filter(can).count() > nodes {
            true => Ok(()),
            false => Err(Obstacle::TooFew),
        }
    }

    /// A step in the entry at `index`, of somebody who may take it.
    pub(super) fn step(&mut self, step: &Step, index: Index, turns: &mut Vec<ClusterEvent>) {
        match step {
            Step::Try(version) | Step::Change { version, .. } => {
                self.begin_proposal(step, version.clone(), index, turns)
            }
            Step::Propose(_) => {
                let unnamed = || "0".parse().expect("it is a digit");
                self.begin_proposal(step, self.version().cloned().unwrap_or_else(unnamed), index, turns);
            }
            Step::Adopt { since } => self.adopt(*since, index, turns),
            Step::Cancel => {
                turns.push(ClusterEvent::Trial(None));
                (self.versions.active, self.versions.settings.proposed) = (None, None);
            }
            Step::Switch { version, may_differ } if self.may_cut_over(version, *may_differ).is_ok() => {
                (self.versions.running, self.versions.active) = (Some(version.clone()), None);
                // No process that sees later entries could compute an earlier state again, so a split about one would never end.
                self.settled = self.settled.max(Some(index));
                // A shadow that differs has not compared the outline with its host's settings.
                turns.extend(may_differ.then_some(ClusterEvent::Trial(None)));
                turns.push(ClusterEvent::Switched);
            }
            Step::Switch { .. } => {}
        }
    }

    fn begin_proposal(&mut self, step: &Step, version: Version, since: Index, turns: &mut Vec<ClusterEvent>) {
        turns.push(ClusterEvent::Trial(step.device_config().cloned()));
        let findings = BTreeMap::new();
        self.versions.active = Some(ActiveProposal {
            version,
            since,
            findings,
        });
        self.versions.settings.proposed = match step {
            Step::Propose(proposal) => Some(Proposal::clone(proposal)),
            _ => None,
        };
    }

    /// The input `id` says what its node found in the trial that began at `since`.
    pub(super) fn tried(&mut self, id: InputId, since: Index, finding: Finding) {
        if let Some(active) = self.versions.active.as_mut().filter(|active| active.since == since) {
            active.findings.insert(id.origin, (id.incarnation, finding));
        }
    }
}

#[cfg(test)]
mod test;
