//! The one budget of the hosts' memory, disk space and inodes: which work fits, what to warn of, and what follows when one runs out.
//!
//! ```text
//!   free:  ... | 1.5 floors                  | floor                   | half of the floor      | 0
//!              | work is refused below this, | the host has a shortage | its node steps out if
//!              | and a shortage ends above   |                         | the others can go on
//! ```

mod shortage;
#[cfg(test)]
mod test;

use std::fmt;

use crate::report::{HostReport, Resource, Resources, Stock};

pub use shortage::{Alarm, Carrier, Course, Pilot, checkpoint_limit};

/// In MiB. A guest touches less between two looks at the memory.
pub const MEMORY_FLOOR: u64 = 128;
/// The store makes fewer files between two looks.
pub const INODES_FLOOR: u64 = 1000;
/// So much of the guest's disks may be in a node's copy twice, until the next checkpoint. In MiB.
const CHANGING: u64 = 1024;

/// Something that takes room on each node's host. Sizes are in MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// The guests fill all that they have been promised.
    Claims,
    /// The guest is promised so much more memory.
    MoreMemory(u64),
    /// The guest may write so much more to its disks.
    MoreDisk(u64),
    /// So much is written at once: new images, or a checkpoint on a host that joins.
    Files(u64),
    /// A copy of the guest's memory.
    Snapshot,
    /// A second guest runs beside the first one.
    ShadowRun,
    /// An evicted node saves its state. That must not cost any checkpoint.
    Evidence,
}

/// A host has too little for some work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lack {
    /// Its name.
    pub host: String,
    /// Of what.
    pub resource: Resource,
    /// What is free, or can be made so.
    pub available: u64,
    /// With the reserve.
    pub needed: u64,
    /// The part of that for other machines, or other nodes on the same kernel.
    pub for_others: u64,
    /// The guest can use it up soon. A guest touches all its memory in time, but may never fill its disks.
    pub is_near: bool,
}

impl fmt::Display for Lack {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Lack {
            host,
            available,
            needed,
            ..
        } = self;
        let missing = self.resource.amount(needed.saturating_sub(*available));
        write!(to, "{host} lacks {missing} ({available} free, {needed} needed")?;
        match self.for_others {
            0 => to.write_str(")"),
            others => write!(to, ", {others} of them for other guests)"),
        }
    }
}

impl Stock {
    /// What work must leave.
    #[must_use]
    pub fn reserve(&self) -> u64 {
        self.floor.saturating_add(self.floor / 2)
    }
}

/// The most that a node's copy takes, without earlier checkpoints, if the guest has so much `memory` and may write so much to its `disks`.
#[must_use]
pub fn copy_max(memory: u64, disks: u64) -> u64 {
    sum([disks, disks.min(CHANGING), memory, memory])
}

fn sum<const N: usize>(parts: [u64; N]) -> u64 {
    parts.into_iter().fold(0, u64::saturating_add)
}

impl Work {
    /// What it takes of a `stock` of a host with these `resources`. `None`: it does not depend on that stock.
    fn takes(self, stock: &Stock, resources: &Resources) -> Option<u64> {
        let (holdings, is_memory) = (resources.holdings, stock.resource.is_memory());
        match self {
            Work::Claims => Some(stock.claimed).filter(|claimed| *claimed > 0 || !is_memory),
            Work::MoreMemory(more) => is_memory.then_some(stock.claimed.saturating_add(more)),
            Work::MoreDisk(_) | Work::Files(_) if is_memory => None,
            Work::Snapshot if is_memory => holdings.disks.is_none().then_some(holdings.memory),
            Work::ShadowRun | Work::Evidence if is_memory => Some(holdings.memory),
            _ if stock.resource != Resource::Disk => Some(0),
            Work::MoreDisk(more) => Some(stock.claimed.saturating_add(more)),
            Work::Files(size) => Some(size),
            Work::Snapshot => Some(holdings.memory),
            Work::ShadowRun => Some(holdings.total()),
            Work::Evidence => Some(sum([holdings.total(), stock.reclaimable, stock.reserve()])),
        }
    }

    /// Whether it is a promise, which must hold beside all other promises.
    fn is_promise(self) -> bool {
        matches!(self, Work::Claims | Work::MoreMemory(_) | Work::MoreDisk(_))
    }
}

/// The hosts that say what they have left, with their names.
#[must_use]
pub fn hosts(reports: &[HostReport]) -> Vec<(&str, &Resources)> {
    let known = reports
        .iter()
        .filter_map(|it| Some((&*it.host, it.node.as_ref()?.resources.as_ref()?)));
    known.collect()
}

/// What the `hosts` lack for this `work`.
#[must_use]
pub fn lacks(hosts: &[(&str, &Resources)], work: Work) -> Vec<Lack> {
    let lack = |host: &str, resources: &Resources, stock: &Stock| {
        let own = work
            .takes(stock, resources)
            .filter(|_| stock.resource != Resource::Unknown)?;
        let sharers = hosts
            .iter()
            .filter(|(name, other)| *name != host && other.kernel == resources.kernel);
        let copies = if stock.resource == Resource::Memory {
            sharers.count()
        } else {
            0
        };
        let promised = if work.is_promise() { stock.claimed_by_others } else { 0 };
        let for_others = own.saturating_mul(copies as u64).saturating_add(promised);
        let (available, needed) = (
            stock.free.saturating_add(stock.reclaimable),
            sum([own, for_others, stock.reserve()]),
        );
        let near = sum([stock.reserve(), stock.reserve(), resources.holdings.memory]);
        (available < needed).then(|| Lack {
            host: host.to_owned(),
            resource: stock.resource,
            available,
            needed,
            for_others,
            is_near: stock.resource != Resource::Disk || available < near,
        })
    };
    let all = hosts
        .iter()
        .flat_map(|(host, it)| it.stocks.iter().map(move |stock| (*host, *it, stock)));
    all.filter_map(|(host, resources, stock)| lack(host, resources, stock))
        .collect()
}
