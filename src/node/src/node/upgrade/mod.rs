//! A node's part in an upgrade (`docs/internals/upgrades.md`).
//!
//! While the log has a version on trial, the node runs its program as a successor (`handover`), which follows the log in the shadow
//! (`shadow`, `comparing`), and says in the log what that finds. At the switch the main loop ends, and the successor becomes the node.
//! `link` is what the two processes say, and `supervisor` how they stay one service. `former` is for a machine whose version is
//! not installed.

mod comparing;
pub(super) mod former;
mod handover;
mod link;
mod shadow;
mod supervisor;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use netbridge::Tap;
use quorate_protocol::log::{Finding, Index, Log, Payload, Step, Version};
use quorate_protocol::replica::cluster_state::{ActiveProposal, Obstacle};
use quorate_protocol::replica::{Event, Readiness};
use quorate_store::Store;
use quorate_store::heartbeats::Heartbeats;
use tracing::{info, warn};

use super::executor::ExecutorGone;
use super::{Node, Stop, build};
use crate::admin::{Process, ProposalStatus, Refusal, TriedStatus, UpgradeStatus};
use quorate_membership::budget::{self, Work};

pub(super) use handover::{Leaving, Successor};
pub(super) use link::Duties;
use link::{Link, Word};
pub(super) use shadow::Origin;
pub use supervisor::Launch;
pub(super) use supervisor::{Line, Predecessor};

/// After a switch all nodes meet anew. For so long a node that was ready counts as ready, or all routes would be withdrawn at once.
/// Then its predecessor may end.
const GRACE: Duration = Duration::from_secs(1);
/// A node starts a shadow no more often, however many trials the log begins.
const START_EVERY: Duration = Duration::from_secs(1);
/// It says a finding again if the log does not have it after this time.
const SAY_EVERY: Duration = Duration::from_millis(500);

const TOO_FEW: &str = "too few nodes have checked the settings for a majority before and after the change";

/// What a process gets from the one that was the node before it.
#[derive(Debug)]
pub(super) struct Inherited {
    pub duties: Duties,
    /// They are not in the log yet.
    pub inputs: Vec<Payload>,
    /// When the database was last asked, and answered (monotonic ns).
    pub confirmed_at: u64,
    /// As in [`Leaving`].
    pub taps: Vec<OwnedFd>,
    /// It waits to hear that this one serves.
    pub predecessor: Option<Link>,
}

/// The main loop's state.
#[derive(Debug)]
pub(super) struct Upgrade {
    line: Line,
    /// The trial that the node takes part in: its first entry, and the shadow or why there is none.
    shadow_run: Option<(Index, Result<Successor, Finding>)>,
    started_at: Option<Instant>,
    said_at: Option<Instant>,
    /// When this process took over, until the grace is over; and whether the node was ready before.
    grace: Option<(Instant, bool)>,
    predecessor: Option<Link>,
}

impl Upgrade {
    pub(super) fn new(line: Line) -> Upgrade {
        Upgrade {
            line,
            shadow_run: None,
            started_at: None,
            said_at: None,
            grace: None,
            predecessor: None,
        }
    }

    /// The readiness by which the node acts. The gate still closes by itself, and only who is listed sends.
    pub(super) fn excuse(&self, readiness: Readiness) -> Readiness {
        match (readiness, self.grace) {
            (Readiness::Unconfirmed | Readiness::CatchingUp | Readiness::Unlisted, Some((_, true))) => Readiness::Ready,
            _ => readiness,
        }
    }

    /// This process has shown that it works.
    pub(super) fn release_predecessor(&mut self) {
        if let Some(link) = self.predecessor.take() {
            let _ = link.say(&Word::Serves); // gone already: as wanted
        }
    }

    /// The shadow, if it can take over at once. A node that was behind may have one of an earlier trial, and of another `program`.
    pub(super) fn successor(&mut self, program: &Path) -> Option<Successor> {
        let shadow = self.shadow_run.take()?.1.ok();
        shadow.filter(|shadow| shadow.runs(program) && shadow.is_waiting())
    }
}

/// The names of `taps`, in the order in which they are handed over.
fn names_of(taps: &[quorate_guest::settings::Tap]) -> Vec<String> {
    let both = taps.iter().flat_map(|tap| [Some(&tap.name), tap.announce.as_ref()]);
    both.flatten().cloned().collect()
}

impl<L: Log + Store + Heartbeats> Node<L> {
    /// Goes on where another process was the node a moment ago.
    pub(super) fn inherit(&mut self, inherited: Inherited) -> Result<(), Stop> {
        self.upgrade.grace = Some((Instant::now(), inherited.duties.serves));
        self.upgrade.predecessor = inherited.predecessor;
        self.events.is_successor = true;
        self.gate.confirm(inherited.confirmed_at);
        self.readiness(self.replica.readiness());
        self.executor.hurry();
        for input in inherited.inputs {
            self.tell(Event::Frame(input))?;
        }
        self.set_edge_fit(self.edges.links_up())
    }

    /// Starts and ends shadows as the log says, and tells the log what they find.
    pub(super) fn look_at_upgrade(&mut self) -> Result<(), Stop> {
        if self.upgrade.grace.take_if(|(at, _)| at.elapsed() >= GRACE).is_some() {
            self.upgrade.release_predecessor();
            self.readiness(self.replica.readiness());
        }
        if self.replica.cutover_at().is_some() {
            return Ok(());
        }
        let state = self.replica.cluster_state();
        let (proposal, of_settings) = (state.active_proposal().cloned(), state.proposal().is_some());
        let since = proposal.as_ref().map(|proposal| proposal.since);
        self.upgrade.shadow_run.take_if(|(begun, _)| Some(*begun) != since);
        // A node that catches up reads of trials that are over.
        if !self.replica.readiness().votes() {
            return Ok(());
        }
        if !of_settings {
            self.rest_from_settings()?;
        }
        let Some(proposal) = proposal else { return Ok(()) };
        let finding = match of_settings {
            true => Some(self.try_settings(proposal.since)?),
            false => self.try_version(&proposal),
        };
        let (since, Some(finding)) = (proposal.since, finding) else {
            return Ok(());
        };
        let is_due = self.upgrade.said_at.is_none_or(|at| at.elapsed() >= SAY_EVERY);
        if self.replica.cluster_state().finding(self.me) == Some(finding) || !is_due {
            return Ok(());
        }
        self.upgrade.said_at = Some(Instant::now());
        self.handle(Event::Local(Payload::Tried { since, finding }))
    }

    /// What the shadow of `proposal` has found; `None`: it cannot be started yet.
    fn try_version(&mut self, proposal: &ActiveProposal) -> Option<Finding> {
        if self.upgrade.shadow_run.is_none() && self.upgrade.started_at.is_none_or(|at| at.elapsed() >= START_EVERY) {
            if self.awaits_checkpoint() {
                return Some(Finding::Behind);
            }
            self.upgrade.started_at = Some(Instant::now());
            self.upgrade.shadow_run = Some((proposal.since, self.start_shadow(&proposal.version, proposal.since)));
        }
        let (_, shadow) = self.upgrade.shadow_run.as_mut()?;
        let finding = shadow.as_mut().map_or_else(|why| *why, Successor::finding);
        if finding == Finding::Failed {
            *shadow = Err(finding);
        }
        Some(finding)
    }

    fn start_shadow(&self, version: &Version, since: Index) -> Result<Successor, Finding> {
        let refuse = |finding: Finding, why: &dyn std::fmt::Display| {
            warn!(%version, %why, "this node cannot start the shadow run");
            finding
        };
        let program = build::installed(version).map_err(|error| refuse(Finding::Missing, &error))?;
        let resources = self.room.resources().unwrap_or_default();
        if let Some(lack) = budget::lacks(&[("this host", &resources)], Work::ShadowRun).first() {
            return Err(refuse(Finding::NoRoom, lack));
        }
        info!(%version, "starting a shadow run");
        Successor::start(&program, &self.upgrade.line, self.admin.config(), Some(since))
            .map_err(|error| refuse(Finding::Failed, &error))
    }

    /// After the executor has reported the switch: takes all that the next process needs.
    pub(super) fn leave(&mut self) -> Result<Leaving, Stop> {
        let since = Instant::now();
        let end = self.replica.cutover_at().cloned();
        let end = end.expect("the replica and the guest have the same roll");
        let copy = |tap: &Tap| {
            let descriptor = tap.as_fd().try_clone_to_owned();
            descriptor.and_then(|descriptor| Tap::adopt(tap.name(), descriptor).map_err(io::Error::other))
        };
        let taps = self.edges.taps().map(copy).collect::<io::Result<_>>();
        Ok(Leaving {
            taps: taps.map_err(|_| Stop::Tap)?,
            warm: self.executor.stop().ok_or(ExecutorGone)?,
            end,
            inputs: self.replica.leave_inputs(),
            duties: self.drain.duties(self.is_ready()),
            since,
            guards: None,
        })
    }
}

impl<L: Log> Node<L> {
    /// Whether `payload` would count, if it is a cutover.
    pub(super) fn may_cut_over(&self, payload: &Payload) -> Result<(), Refusal> {
        let Some(Step::Switch { version, may_differ }) = payload.step() else {
            return Ok(());
        };
        let obstacle = self.replica.cluster_state().may_cut_over(version, *may_differ);
        obstacle.map_err(|obstacle| self.refusal(obstacle))
    }

    pub(super) fn refusal(&self, obstacle: Obstacle) -> Refusal {
        match obstacle {
            Obstacle::Node(node, None) => Refusal(format!(
                "{} has no result of the shadow run yet",
                self.admin.node_name(node)
            )),
            Obstacle::Node(node, Some(finding)) => Refusal(format!("{}: {finding}", self.admin.node_name(node))),
            Obstacle::TooFew if self.replica.cluster_state().proposal().is_some() => Refusal(TOO_FEW.into()),
            other => Refusal(other.to_string()),
        }
    }

    pub(super) fn upgrade_status(&self) -> UpgradeStatus {
        let cluster_state = self.replica.cluster_state();
        let stands_in_for = self.upgrade.line.stands_in_for.as_ref();
        let process = match () {
            () if self.replica.cutover_at().is_some() => Process::Leaving,
            () if stands_in_for.is_some() && stands_in_for == cluster_state.version() => Process::StandsIn,
            () if self.upgrade.grace.is_some() => Process::Arriving,
            () => Process::Running,
        };
        let nodes = self.admin.config().cluster.current_nodes();
        let tried = nodes.map(|(id, node)| TriedStatus {
            node: node.name.clone(),
            is_ready: cluster_state.ready().contains(&id),
            finding: cluster_state.finding(id),
        });
        UpgradeStatus {
            version: cluster_state.version().cloned(),
            process,
            pid: std::process::id(),
            trial: cluster_state.active_proposal().map(|proposal| ProposalStatus {
                version: proposal.version.clone(),
                since: proposal.since.0,
                of_settings: cluster_state.proposal().is_some(),
                nodes: tried.collect(),
            }),
        }
    }
}
