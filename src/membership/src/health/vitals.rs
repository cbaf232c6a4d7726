//! What a host measures and tells the others. A change of these types needs a new version of the datagrams.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::writes::Rate;

/// Stands for a host's name, so that a datagram stays short.
pub type HostId = u32;

/// FNV-1a.
#[must_use]
pub fn host_id(name: &str) -> HostId {
    name.bytes().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

/// One host's measurements.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vitals {
    /// Which host.
    pub host: HostId,
    /// It has no node.
    pub is_witness: bool,
    /// That of `state_dir`.
    pub disk: Disk,
    /// A quarter of its timers have lately been at least so late.
    pub late_us: u32,
    /// What comes from each host that it has ever heard.
    pub links: BTreeMap<HostId, Link>,
    /// Its probes of the other nodes that got no answer.
    pub probes: BTreeMap<HostId, Losses>,
    /// How far its clock is ahead of the others'.
    pub clock_ahead_ms: i64,
    /// Those of its member and etcd.
    pub writes: Option<Rate>,
    /// `None`: its node has never said anything.
    pub node: Option<NodeVitals>,
    /// The id of its etcd, while that runs as a voter.
    pub voter: Option<u64>,
    /// That of the leader that its etcd follows.
    pub leader: Option<u64>,
    /// The leader that it wants replaced; 0: it knows none.
    pub doubts: Option<u64>,
}

/// The times of small writes with fsync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// The shortest of the last ones.
    pub least_us: u32,
    /// The longest of the same.
    pub most_us: u32,
    /// The median of some more.
    pub usual_us: u32,
    /// The present one takes longer than a consumer SSD's pause, or not even the page cache takes it.
    pub hangs: bool,
    /// The last one was unusual, so all hosts measure more often.
    pub is_changing: bool,
    /// `None`: the file system does not say.
    pub free_bytes: Option<u64>,
}

/// One direction between two hosts, as its receiver sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Nothing comes.
    pub is_silent: bool,
    /// Only short datagrams come.
    pub drops_large: bool,
    /// Of all sizes.
    pub losses: Losses,
    /// A quarter of the last round trips have taken at least so long.
    pub round_trip_us: u32,
}

/// Lost packets. A run of them counts as three at most, so one outage is no lossy link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    /// In the last two seconds.
    pub short: u16,
    /// In the last ten.
    pub long: u16,
}

/// What only a node can measure.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeVitals {
    /// Its state in words, unless it is ready.
    pub unready: Option<String>,
    /// The guest gets input.
    pub is_busy: bool,
    /// The settings say that the hosts are far from each other.
    pub is_apart: bool,
    /// The highest share of the time in which one of its threads was ready but had no core.
    pub waits_percent: u8,
    /// It uses a whole core, and is behind the log.
    pub is_saturated: bool,
    /// The write of a heartbeat.
    pub commit_ms: u32,
    /// How many probes of each other node have been lost so far.
    pub lost_probes: BTreeMap<HostId, u32>,
    /// The MAC address of a device that claims a floating address.
    pub rival: Option<[u8; 6]>,
    /// Its own.
    pub writes: Option<Rate>,
}

impl Vitals {
    /// About what a commit takes that needs this host's vote.
    #[must_use]
    pub fn commit_us(&self) -> u64 {
        let heard = self.links.values().filter(|link| !link.is_silent);
        let lately_us = if self.disk.hangs { 0 } else { self.disk.least_us };
        u64::from(self.disk.usual_us.max(lately_us))
            + u64::from(heard.map(|link| link.round_trip_us).min().unwrap_or(0))
    }
}

impl Link {
    /// Both directions together.
    pub(super) fn and(self, back: Link) -> Link {
        Link {
            is_silent: self.is_silent || back.is_silent,
            drops_large: self.drops_large || back.drops_large,
            losses: Losses {
                short: self.losses.short.saturating_add(back.losses.short),
                long: self.losses.long.saturating_add(back.losses.long),
            },
            round_trip_us: self.round_trip_us.max(back.round_trip_us),
        }
    }
}
