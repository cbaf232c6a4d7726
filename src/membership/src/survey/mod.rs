//! The one survey of the hosts, with the verdict on which of them may fail. Commands, metrics, console and recorder only show it.
//!
//! ```text
//!   each host's report, the monitors' measurements --> members, nodes, paths --> a standing for each host --> tolerance
//! ```
//!
//! Invariants:
//! 1. A part of a host counts only if some host says that it works, and a path only if it was used lately.
//! 2. The result does not depend on which host has gathered the reports.

mod members;
mod nodes;
mod paths;
#[cfg(test)]
mod test;

use std::collections::BTreeMap;

use crate::budget::{self, Lack, Work};
use crate::health::{Ailment, HostHealth};
use crate::report::{GuestTrouble, HostReport, MemberReport, MemberState, NodeState, Trouble};
use crate::tolerance::{Standing, Tolerance, has_store, tolerance};

pub use members::BEHIND_ENTRIES;

pub use crate::report::Blocked;
pub use crate::tolerance::StoreKind;

/// See the module's documentation.
#[derive(Debug, Clone)]
pub struct Survey {
    /// Where the log is.
    pub store: StoreKind,
    /// In the order of the store's URL, and then the other nodes.
    pub reports: Vec<HostReport>,
    /// What the monitors have measured.
    pub health: Vec<HostHealth>,
    /// The state of each node that any host knows.
    pub nodes: BTreeMap<String, NodeState>,
    /// What each host contributes.
    pub standings: Vec<Standing>,
    /// What is wrong with the guest. It is empty while no node follows the log.
    pub guest: Vec<GuestTrouble>,
    /// The verdict.
    pub tolerance: Tolerance,
}

impl Survey {
    /// `reports` has each member of the settings, also one that does not answer.
    #[must_use]
    pub fn of(store: StoreKind, mut reports: Vec<HostReport>, mut health: Vec<HostHealth>) -> Survey {
        members::follow_election(&mut reports, &health);
        let (nodes, mut standings) = (nodes::states(&reports), members::standings(&reports, &health));
        nodes::add(&mut standings, &nodes, &reports, &health);
        for standing in &mut standings {
            standing.blocked = paths::blocked_from(&standing.name, (&reports, &health), &nodes);
        }
        nodes::add_shortages(&mut standings, &reports);
        let (mut tolerance, guest) = (tolerance(store, &standings), nodes::guest(&reports, &nodes));
        if let Some(pause) = guest.iter().find(|it| matches!(it, GuestTrouble::Paused { .. })) {
            (tolerance.spare_hosts, tolerance.may_fail, tolerance.summary) = (-1, Vec::new(), pause.to_string());
        }
        for trouble in guest.iter().filter(|it| matches!(it, GuestTrouble::ServiceDown { .. })) {
            tolerance.summary = format!("{trouble}; {}", tolerance.summary);
        }
        health.iter_mut().for_each(|host| excuse(host, &standings));
        Survey {
            tolerance,
            guest,
            store,
            reports,
            health,
            nodes,
            standings,
        }
    }

    /// Those of the built-in store, with their names.
    pub fn members(&self) -> impl Iterator<Item = (&str, &MemberReport)> + Clone {
        members::of(&self.reports)
    }

    /// The member called `name`.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<&MemberReport> {
        self.members()
            .find_map(|(host, member)| (host == name).then_some(member))
    }

    /// Whether the member called `name` belongs to a working quorum.
    #[must_use]
    pub fn is_up(&self, name: &str) -> bool {
        self.member(name).is_some_and(|member| member.state.is_up())
    }

    /// Whether a member was asked at its former address.
    #[must_use]
    pub fn has_moved_member(&self) -> bool {
        self.members().any(|(_, member)| member.trouble == Some(Trouble::Moved))
    }

    /// The measurements of the host called `name`.
    #[must_use]
    pub fn health_of(&self, name: &str) -> Option<&HostHealth> {
        self.health.iter().find(|health| health.host == name)
    }

    /// etcd's voters, by their names. One that the settings do not list has its address.
    #[must_use]
    pub fn voters(&self) -> &[String] {
        members::voters(&self.reports)
    }

    /// How many more votes the built-in store has than it needs.
    #[must_use]
    pub fn spare_votes(&self) -> i64 {
        let up = self.members().filter(|(_, member)| member.state.is_up()).count();
        let spare = up as i64 - (self.voters().len() / 2 + 1) as i64;
        // One that knows a leader has a quorum, even if this host cannot ask the others.
        if up > 0 { spare.max(0) } else { spare }
    }

    /// Whether some archive has the machine's newest state.
    #[must_use]
    pub fn has_archive(&self) -> bool {
        self.standings.iter().any(|host| host.archive == Some(Ok(())))
    }

    /// Whether the check of the guest's service fails.
    #[must_use]
    pub fn is_service_down(&self) -> bool {
        self.guest
            .iter()
            .any(|it| matches!(it, GuestTrouble::ServiceDown { .. }))
    }

    /// Whether the guest stands still until its hosts have room.
    #[must_use]
    pub fn waits_for_room(&self) -> bool {
        self.guest.iter().any(|it| matches!(it, GuestTrouble::Paused { .. }))
    }

    /// What the hosts would lack if their guests filled all that they may.
    #[must_use]
    pub fn lacks(&self) -> Vec<Lack> {
        budget::lacks(&budget::hosts(&self.reports), Work::Claims)
    }

    /// Whether a node replays the log, and all other parts of the hosts work.
    #[must_use]
    pub fn waits_only_for_replays(&self) -> bool {
        let works = |host: &Standing| {
            let node = host.node.as_ref().filter(|_| !host.replays);
            host.vote.iter().chain(&host.archive).chain(node).all(Result::is_ok)
        };
        self.standings.iter().any(|host| host.replays) && self.standings.iter().all(works)
    }

    /// The paths between running services that are not proved.
    pub fn blocked(&self) -> impl Iterator<Item = &Blocked> {
        self.standings.iter().flat_map(|host| &host.blocked)
    }

    /// Whether the members are in the middle of something that ends within seconds, if it ends at all.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        let elects = |member: &MemberReport| member.state == MemberState::NoQuorum && member.fault.is_none();
        self.members().any(|(_, member)| elects(member)) || self.blocked().any(|path| !path.is_of_nodes)
    }

    /// The standings without all that concerns the nodes, for a change of the members. It is empty with another store.
    #[must_use]
    pub fn of_store(&self) -> Vec<Standing> {
        let mut hosts = self.standings.clone();
        hosts.retain(|host| host.vote.is_some() || self.member(&host.name).is_some());
        for host in &mut hosts {
            host.node = None;
            host.blocked.retain(|path| !path.is_of_nodes);
        }
        hosts
    }
}

/// Drops the ailments of `host` that only follow from an outage. While the store is out, a commit waits for the missing members, and no
/// disk or link is to blame.
pub fn excuse(host: &mut HostHealth, standings: &[Standing]) {
    if !has_store(standings) {
        host.ailments.retain(|it| !matches!(it, Ailment::SlowStore { .. }));
    }
}
