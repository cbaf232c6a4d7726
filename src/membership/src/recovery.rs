//! Decides the steps with which `quorate db recover` begins a new store on this host. The member does the rest, when it finds the order.

use std::net::SocketAddr;
use std::time::Duration;

use crate::report::MemberState;
use crate::survey::Survey;
use crate::{Rank, Report};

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
    /// The highest rank at that time.
    replaced: Rank,
}

impl Command {
    /// See [`may_begin`].
    #[must_use]
    pub fn new(own: SocketAddr, is_useless: bool) -> Command {
        Command {
            own,
            is_useless,
            ordered_at: None,
            replaced: Rank::default(),
        }
    }

    /// The next step at this time of a monotonic clock. `has_order`: the member had not removed the order when the
    /// `reports` were asked for. From the removal on, it reports this command, so of two commands at least one sees the other.
    ///
    /// # Errors
    /// See [`Refusal`]. No other host has learnt of a new store.
    pub fn next(&mut self, now: Duration, reports: &[Report], has_order: bool) -> Result<Action, Refusal> {
        match self.ordered_at {
            None => {
                may_begin(self.own, reports, self.is_useless)?;
                self.ordered_at = Some(now);
                self.replaced = reports.iter().map(|it| it.rank).max().unwrap_or_default();
                Ok(Action::Order)
            }
            Some(at) if has_order && now > at + OBEYED_WITHIN => Ok(Action::GiveUp),
            Some(_) if has_order => Ok(Action::Wait),
            Some(_) => self.take_turn(reports),
        }
    }

    /// Whether the store that it replaces works again, by these `reports`. What that answers from now on would be lost.
    #[must_use]
    pub fn is_overtaken(&self, reports: &[Report]) -> bool {
        let works =
            |it: &Report| it.address != self.own && it.is_up && it.rank.generation() == self.replaced.generation();
        !self.is_useless && reports.iter().any(works)
    }

    /// The command at the lower address goes on, but waits for the other one: that may have begun to fill before it could see this one.
    fn take_turn(&self, reports: &[Report]) -> Result<Action, Refusal> {
        let others = || reports.iter().filter(|it| it.address != self.own);
        let is_new = |rank: Rank| rank > self.replaced && rank.generation() != self.replaced.generation();
        match others().find(|it| is_new(it.rank) || it.is_recovering && it.address < self.own) {
            Some(rival) => Err(Refusal::Contended(rival.address)),
            None if others().any(|it| it.is_recovering) => Ok(Action::Wait),
            None => Ok(Action::Fill),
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

/// The hosts whose entries a recovery on the host `own` does not get, if they could have formed a quorum. What they have answered is
/// unknown then. Otherwise each committed entry is on a disk that the recovery reads. `with_etcd`: the members that send etcd's log.
#[must_use]
pub fn unknown_quorum(survey: &Survey, own: &str, with_etcd: &[&str]) -> Option<Vec<String>> {
    let generation = survey.members().map(|(_, member)| member.rank.generation()).max();
    // A member that joins lacks earlier entries.
    let has_voted = |name: &str| {
        let member = survey.member(name);
        member
            .is_some_and(|member| member.state != MemberState::Joining && Some(member.rank.generation()) == generation)
    };
    let is_read = |name: &str| with_etcd.contains(&name) && (name == own || has_voted(name));
    // Each of these lists may be out of date, so none of them may have such a quorum.
    let mut lists = vec![Vec::from_iter(survey.members().map(|(name, _)| name))];
    for (_, member) in survey.members() {
        lists.push(member.voters.iter().map(String::as_str).collect());
        lists.push(member.roster.members.iter().map(|host| host.0.as_str()).collect());
    }
    lists.into_iter().find_map(|voters| {
        let unknown = Vec::from_iter(
            voters
                .iter()
                .filter(|name| !is_read(name))
                .map(|name| (*name).to_owned()),
        );
        (2 * unknown.len() > voters.len()).then_some(unknown)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_commands_exactly_one_opens_its_store_in_any_order() {
        for order in 0..1_u32 << 12 {
            let mut reports = [1, 2].map(|host| Report {
                address: ([192, 0, 2, host], 7200).into(),
                rank: Rank::new(1, 1),
                is_up: false,
                version: None,
                is_recovering: false,
            });
            let mut commands = [0, 1].map(|at| (Command::new(reports[at].address, false), Some(Action::Wait)));
            for at in (0..24).map(|step| ((order | 0xaaa << 12) >> step & 1) as usize) {
                let (command, action) = &mut commands[at];
                *action = match action {
                    Some(Action::Order) => {
                        reports[at].is_recovering = true;
                        Some(Action::Wait)
                    }
                    Some(Action::Wait) => command.next(Duration::ZERO, &reports, false).ok(),
                    Some(Action::Fill) => {
                        (reports[at].rank, reports[at].is_up) =
                            (Rank::new(reports[at].rank.recovered(at as u64), 0), true);
                        None
                    }
                    _ => None,
                };
                reports[at].is_recovering &= action.is_some();
            }
            assert_eq!(reports.iter().filter(|it| it.is_up).count(), 1, "order {order:b}");
        }
    }
}
