//! Whether `quorate db recover` may begin a new store on this host.

use std::net::SocketAddr;

use crate::Report;

/// Why it may not.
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
