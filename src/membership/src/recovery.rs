//! Decides the steps with which `quorate db recover` begins a new store on this host. The member does the rest, when it finds the order.

use std::net::SocketAddr;
use std::time::Duration;

use crate::Report;

/// How long the member may take to begin the cluster.
const OBEYED_WITHIN: Duration = Duration::from_secs(60);

/// What the command does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Write the order for this host's member.
    Order,
    /// Look again.
    Wait,
    /// Write what the new store lacks, and open it.
    Fill,
    /// Fail: the member has not obeyed in time.
    GiveUp,
}

/// One run of the command, from the moment at which it has the lock of its host.
#[derive(Debug, Clone)]
pub struct Command {
    own: SocketAddr,
    is_useless: bool,
    ordered_at: Option<Duration>,
}

impl Command {
    /// See [`may_begin`].
    #[must_use]
    pub fn new(own: SocketAddr, is_useless: bool) -> Command {
        Command {
            own,
            is_useless,
            ordered_at: None,
        }
    }

    /// Whether the next step depends on reports.
    #[must_use]
    pub fn needs_reports(&self) -> bool {
        self.ordered_at.is_none()
    }

    /// The next step at this time of a monotonic clock. `has_order`: the member has not removed the order.
    ///
    /// # Errors
    /// See [`Refusal`]. Nothing was changed.
    pub fn next(&mut self, now: Duration, reports: &[Report], has_order: bool) -> Result<Action, Refusal> {
        match self.ordered_at {
            None => {
                may_begin(self.own, reports, self.is_useless)?;
                self.ordered_at = Some(now);
                Ok(Action::Order)
            }
            Some(_) if !has_order => Ok(Action::Fill),
            Some(at) if now > at + OBEYED_WITHIN => Ok(Action::GiveUp),
            Some(_) => Ok(Action::Wait),
        }
    }
}

/// Why it may not begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The store works.
    NotLost,
    /// This host's member does not answer.
    NoMember,
    /// The same command runs on the host of this member.
    Contended(SocketAddr),
}

/// Judges by the `reports` of all members that answer, among them the `own` one. A store that `is_useless` counts as lost although it has a
/// quorum: it is damaged, or only a lost host has its newest data.
///
/// # Errors
/// See [`Refusal`].
pub fn may_begin(own: SocketAddr, reports: &[Report], is_useless: bool) -> Result<(), Refusal> {
    let highest = reports.iter().map(|report| report.rank).max().unwrap_or_default();
    let works = |report: &Report| report.is_up && report.rank.generation() == highest.generation();
    if reports.iter().any(works) && !is_useless {
        return Err(Refusal::NotLost);
    }
    if reports.iter().all(|report| report.address != own) {
        return Err(Refusal::NoMember);
    }
    match reports.iter().find(|it| it.is_recovering && it.address != own) {
        Some(other) => Err(Refusal::Contended(other.address)),
        None => Ok(()),
    }
}
