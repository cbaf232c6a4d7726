//! What the status shows of the hosts' [health](quorate_membership::health), and of their writes.

use quorate_host::writes::Rate;
use quorate_membership::health::{Fitness, HostHealth, Part, Vitals, judge_alone};
use quorate_membership::report::HostReport;
use quorate_membership::survey::excuse;
use quorate_membership::tolerance::Standing;
use serde::{Deserialize, Serialize};

/// An ailment in words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slow {
    /// What it is.
    pub part: Part,
    /// The measurement, for people.
    pub found: String,
}

/// One host in a status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCondition {
    /// Its name.
    pub node: String,
    /// In `state_dir`.
    pub free_disk_bytes: Option<u64>,
    /// It is empty if nothing is.
    pub slow: Vec<Slow>,
}

/// What the node, the member and etcd write on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostWrites {
    /// Its name.
    pub host: String,
    /// All three together.
    #[serde(flatten)]
    pub rate: Rate,
}

/// One host's verdict for scripts and the console.
#[derive(Debug, Clone, Serialize)]
pub struct HostVerdict {
    host: String,
    fitness: Fitness,
    ailments: Vec<Slow>,
}

impl HostVerdict {
    /// Without its measurements.
    #[must_use]
    pub fn of(health: &HostHealth) -> HostVerdict {
        HostVerdict {
            host: health.host.clone(),
            fitness: health.fitness,
            ailments: health
                .ailments
                .iter()
                .map(|it| Slow {
                    part: it.part(),
                    found: it.to_string(),
                })
                .collect(),
        }
    }
}

impl HostCondition {
    /// Those of the hosts that a monitor hears, and of those whose nodes have reported.
    #[must_use]
    pub fn of_all(health: &[HostHealth], reports: &[HostReport], standings: &[Standing]) -> Vec<HostCondition> {
        let mut hosts = Vec::from_iter(health.iter().filter_map(HostCondition::of));
        // The monitors' datagrams may not pass a firewall.
        for HostReport { host, node, .. } in reports {
            if let Some(node) = node.as_ref().filter(|_| hosts.iter().all(|it| it.node != *host)) {
                let vitals = Vitals {
                    disk: node.disk,
                    node: Some(node.vitals.clone()),
                    ..Vitals::default()
                };
                let mut health = judge_alone(host, vitals);
                excuse(&mut health, standings);
                hosts.extend(HostCondition::of(&health));
            }
        }
        hosts
    }

    /// `None`: it is not heard.
    fn of(health: &HostHealth) -> Option<HostCondition> {
        let mut slow = HostVerdict::of(health).ailments;
        slow.retain(|it| !matches!(it.part, Part::Clock | Part::Address)); // these are wrong, not slow
        Some(HostCondition {
            node: health.host.clone(),
            free_disk_bytes: health.vitals.as_ref()?.disk.free_bytes,
            slow,
        })
    }
}

impl HostWrites {
    /// `None`: they are not measured yet.
    #[must_use]
    pub fn of(health: &HostHealth) -> Option<HostWrites> {
        let vitals = health.vitals.as_ref()?;
        let all = vitals
            .writes
            .into_iter()
            .chain(vitals.node.as_ref().and_then(|node| node.writes));
        Some(HostWrites {
            host: health.host.clone(),
            rate: all.reduce(Rate::and)?,
        })
    }
}
