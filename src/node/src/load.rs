//! What each node measures of its host and tells the others, and what is slow according to that. It is advice for an operator: nothing
//! replicated depends on it.

use quorate_protocol::log::NodeId;
use serde::{Deserialize, Serialize};

/// One other busy thread on each core makes it 50.
const WAITS_PERCENT: u8 = 40;
const RUNS_PERCENT: u8 = 80;
/// A spinning disk that has nothing else to do needs half of this.
const DISK_MS: u32 = 50;
/// On a LAN, and if the settings have `[apart]`.
const STORE_MS: [u32; 2] = [100, 1000];
const LINK_MS: [u32; 2] = [20, 400];

/// One node's measurements of the last seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Load {
    pub host: HostLoad,
    /// It has entries that it should have executed by now.
    pub lags: bool,
    /// The write of a heartbeat.
    pub store_ms: u32,
    /// The round trip to each other node.
    pub links_ms: Vec<(NodeId, u32)>,
    /// For each snapshot, its time according to the log and its real time, in nanoseconds.
    pub snapshots: Vec<(u64, u64)>,
}

/// The part that the kernel is asked for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostLoad {
    /// The share of the time in which a thread was ready but had no core: the highest among the node's threads.
    pub waits_percent: u8,
    /// The same for the time in which it ran.
    pub runs_percent: u8,
    /// A small write into `state_dir`, until it is on the disk.
    pub disk_ms: u32,
    pub free_disk_bytes: Option<u64>,
}

/// What can be slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    /// The host's cores.
    Processor,
    /// That of `state_dir`.
    Disk,
    /// As this host reaches it.
    Store,
    /// To other nodes.
    Link,
}

/// Something that is slow.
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
    /// Its node's name.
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
    pub rate: quorate_host::writes::Rate,
}

/// Judges the `loads` of the nodes that are heard. `is_apart`: they are meant to be far from each other.
pub(crate) fn judge(loads: &[(NodeId, &Load)], is_apart: bool, name: impl Fn(NodeId) -> String) -> Vec<HostCondition> {
    let slow_links = |load: &Load| {
        let all = load.links_ms.iter().copied();
        Vec::from_iter(all.filter(|(_, ms)| *ms >= LINK_MS[usize::from(is_apart)]))
    };
    let condition = |&(node, load): &(NodeId, &Load)| {
        let (
            HostLoad {
                waits_percent, disk_ms, ..
            },
            mut slow,
        ) = (load.host, Vec::new());
        if waits_percent >= WAITS_PERCENT {
            slow.push((
                Part::Processor,
                format!("the node waits for a core {waits_percent} % of the time"),
            ));
        } else if load.lags && load.host.runs_percent >= RUNS_PERCENT {
            slow.push((
                Part::Processor,
                "the node uses a whole core, and is behind the log".to_owned(),
            ));
        }
        if disk_ms >= DISK_MS {
            slow.push((Part::Disk, format!("a write takes {disk_ms} ms")));
        }
        // Both ends measure a slow link. It is that of the one that has more of them.
        let links = slow_links(load);
        let is_others = |to: NodeId| {
            loads
                .iter()
                .any(|(other, its)| *other == to && slow_links(its).len() > links.len())
        };
        let own = links.iter().filter(|(to, _)| !is_others(*to));
        let trips = Vec::from_iter(own.map(|(to, ms)| format!("{ms} ms to {}", name(*to))));
        if !trips.is_empty() {
            slow.push((Part::Link, format!("a round trip takes {}", trips.join(", "))));
        }
        if load.store_ms >= STORE_MS[usize::from(is_apart)] {
            slow.push((Part::Store, format!("a commit takes {} ms", load.store_ms)));
        }
        HostCondition {
            node: name(node),
            free_disk_bytes: load.host.free_disk_bytes,
            slow: slow.into_iter().map(|(part, found)| Slow { part, found }).collect(),
        }
    };
    loads.iter().map(condition).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(is_apart: bool, change: impl Fn(&mut [Load; 3])) -> Vec<(String, Part)> {
        let mut loads: [Load; 3] = Default::default();
        change(&mut loads);
        let hosts = judge(&Vec::from_iter((0..).map(NodeId).zip(&loads)), is_apart, |node| {
            node.0.to_string()
        });
        hosts
            .iter()
            .flat_map(|host| host.slow.iter().map(|it| (host.node.clone(), it.part)))
            .collect()
    }

    #[test]
    fn a_slow_link_is_that_of_the_host_that_all_others_reach_late() {
        let late = |loads: &mut [Load; 3]| {
            for (from, to, ms) in [(0, 1, 1), (0, 2, 90), (1, 2, 90)] {
                loads[usize::from(from)].links_ms.push((NodeId(to), ms));
                loads[usize::from(to)].links_ms.push((NodeId(from), ms));
            }
        };
        assert_eq!(parts(false, late), [("2".to_owned(), Part::Link)]);
        assert_eq!(parts(true, late), []);
    }

    #[test]
    fn a_busy_guest_is_slow_only_where_it_lags() {
        let busy = |loads: &mut [Load; 3]| {
            loads.iter_mut().for_each(|load| load.host.runs_percent = 99);
            loads[1].lags = true;
        };
        assert_eq!(parts(false, busy), [("1".to_owned(), Part::Processor)]);
    }
}
