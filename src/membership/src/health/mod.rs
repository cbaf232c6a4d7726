//! The one verdict on the hosts' health. docs/internals/health.md has the rules and their reasons.
//!
//! ```text
//!   disk, timer, node, datagrams --> Monitor --> Vitals --> all other hosts
//!   the vitals of all hosts --> judge --> Health --> roles, status, check, metrics, which hosts may fail
//! ```
//!
//! None of this enters the log. A wrong verdict moves a role, and changes no state. All times are microseconds of a monotonic clock.

mod ailment;
mod disk;
mod election;
mod judge;
mod monitor;
mod peer;
mod time;
mod vitals;
mod window;
mod writes;

use serde::{Deserialize, Serialize};

pub use ailment::{Ailment, Part};
pub use election::{Raft, elected, slack};
pub use judge::judge_alone;
pub use monitor::{MEMBERS_EVERY, Monitor, NODES_EVERY};
pub use peer::Datagram;
pub use vitals::{Disk, HostId, Link, NodeVitals, Vitals, host_id};
pub use writes::Rate;

const MS: u64 = 1000;
const SECOND: u64 = 1_000_000;
/// etcd's leader waits so long for a voter's disk.
const PAUSE_MS_MAX: u32 = 2000;

/// What one host concludes. Hosts that hear the same vitals conclude the same.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// In the order of the settings.
    pub hosts: Vec<HostHealth>,
    /// Real time less this host's monotonic time. There is one value if the hosts agree, each host's if not, and none at first.
    pub clocks: Vec<i64>,
}

/// One host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostHealth {
    /// Its name.
    pub host: String,
    /// Whether it should have a role.
    pub fitness: Fitness,
    /// Also those that other hosts have, too, and that so make it no worse than them.
    pub ailments: Vec<Ailment>,
    /// What it has told last; `None`: it is not heard.
    pub vitals: Option<Vitals>,
}

/// What ails the sick `hosts`, in words.
#[must_use]
pub fn of_sick(hosts: &[HostHealth]) -> Vec<String> {
    let sick = hosts.iter().filter(|it| it.fitness == Fitness::Sick);
    sick.flat_map(|host| host.ailments.iter().map(|it| format!("the {}", it.on(&host.host))))
        .collect()
}

/// The best comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fitness {
    /// It is no worse than most hosts.
    Sound,
    /// It was sick a moment ago. It keeps its roles, and relieves no other host.
    /// While one [stalls](HostHealth::stalls), none counts as this.
    Recovering,
    /// It is clearly worse than most hosts, so its roles leave.
    Sick,
    /// No datagram comes from it any more.
    Silent,
    /// None has ever come.
    #[default]
    Unmeasured,
}

impl HostHealth {
    /// Why the guest could not rely on it if another host failed.
    #[must_use]
    pub fn risk(&self) -> Option<&Ailment> {
        self.ailments.iter().find(|ailment| match ailment {
            Ailment::TooSlowToVote { .. } | Ailment::DropsLarge { .. } => true,
            Ailment::DiskHangs { ms: PAUSE_MS_MAX.. } | Ailment::Lossy { .. } | Ailment::Deaf | Ailment::Cut { .. } => {
                self.fitness == Fitness::Sick
            }
            _ => false,
        })
    }

    /// Whether its node serves. `None`: it has none, or the host is not heard.
    #[must_use]
    pub fn node(&self) -> Option<Result<(), String>> {
        let node = &self.vitals.as_ref().filter(|it| !it.is_witness)?.node;
        let state = node.as_ref().map_or(Some("lost"), |node| node.unready.as_deref());
        Some(state.map_or(Ok(()), |state| Err(format!("its node is {state}"))))
    }

    /// Whether a role on it would stop the guest, and not only slow it down.
    #[must_use]
    pub fn stalls(&self) -> bool {
        let stalls = |it: &Ailment| {
            matches!(
                it,
                Ailment::DiskHangs { .. } | Ailment::DropsLarge { .. } | Ailment::Deaf | Ailment::Cut { .. }
            )
        };
        self.fitness == Fitness::Sick && self.ailments.iter().any(stalls)
    }

    /// Whether its node may be waiting for its disk, while other hosts have theirs.
    #[must_use]
    pub fn hangs(&self) -> bool {
        self.fitness == Fitness::Sick && self.ailments.iter().any(|it| matches!(it, Ailment::DiskHangs { .. }))
    }
}
