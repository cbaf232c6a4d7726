//! Measures what this host has left, and what the guests on it may still take.

mod memory;
mod watch;

use std::os::unix::fs::MetadataExt;

use quorate_guest::copy::Directory;
use quorate_guest::settings::Config;
use quorate_host::claims::Claims;
use quorate_host::space::Space;
use quorate_membership::budget::{INODES_FLOOR, MEMORY_FLOOR, copy_max};
use quorate_membership::report::{Holdings, Resource, Resources, Stock};

pub use memory::free_bytes;
pub(super) use watch::Watch;

/// A node has at least so many MiB beside the guest's memory.
const NODE_MIB: u64 = 64;
/// With so many floors of free inodes, a report leaves them out.
const AMPLE_FLOORS: u64 = 100;

/// Of a guest, in MiB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Its memory, or what it has been asked to take.
    pub memory: u64,
    /// What it may write to its disks.
    pub disks: u64,
    /// Its snapshots.
    pub snapshots: u64,
    /// What it has filled.
    pub holdings: Holdings,
}

/// Those of the host of `config`, for a guest with these `sizes`. It looks at the disk, which may hang.
#[must_use]
pub fn of_host(config: &Config, sizes: Sizes) -> Resources {
    let (room, others) = (
        memory::of_this_process(),
        Claims::of_others(&config.cluster.machine, &config.state_dir),
    );
    let mut stocks = memory_stocks();
    // A page that the guest has cleared holds nothing, but the node still has it.
    let untouched = (sizes.memory + NODE_MIB).saturating_sub(memory::resident_bytes() >> 20);
    for stock in &mut stocks {
        stock.claimed = sizes.memory.saturating_sub(sizes.holdings.memory).min(untouched);
        stock.claimed_by_others = if stock.resource == Resource::Memory {
            others.memory
        } else {
            0
        };
    }
    let (copy, held) = (copy_mib(config), sizes.holdings.total());
    stocks.extend(disk_stocks(config).into_iter().map(|stock| match stock.resource {
        Resource::Disk => Stock {
            reclaimable: copy.saturating_sub(held),
            claimed:
                (copy_max(sizes.memory, sizes.disks).saturating_add(sizes.snapshots)).saturating_sub(held.min(copy)),
            claimed_by_others: others.disk,
            ..stock
        },
        _ => stock,
    }));
    Resources {
        kernel: room.map_or(0, |room| room.host),
        stocks,
        holdings: sizes.holdings,
        shortage: None,
    }
}

fn stock(resource: Resource, free: u64, floor: u64) -> Stock {
    Stock {
        resource,
        free,
        floor,
        ..Stock::default()
    }
}

/// Without claims.
fn memory_stocks() -> Vec<Stock> {
    let room = memory::of_this_process();
    let free = [
        (Resource::Memory, room.map(|room| room.free_bytes)),
        (Resource::Cgroup, room.and_then(|room| room.allowed_bytes)),
    ];
    let known = free
        .into_iter()
        .filter_map(|(resource, bytes)| Some(stock(resource, bytes? >> 20, MEMORY_FLOOR)));
    known.collect()
}

/// Without claims. A `state_dir` that does not exist yet will be on the file system above it.
fn disk_stocks(config: &Config) -> Vec<Stock> {
    let Some(space) = config.state_dir.ancestors().find_map(Space::at) else {
        return Vec::new();
    };
    let inodes = space
        .inodes
        .map(|(free, all)| stock(Resource::Inodes, free, INODES_FLOOR.min(all / 8)));
    let mut stocks = vec![stock(Resource::Disk, space.free_bytes >> 20, space.floor_bytes >> 20)];
    stocks.extend(inodes.filter(|inodes| inodes.free < AMPLE_FLOORS * inodes.floor));
    stocks
}

fn copy_mib(config: &Config) -> u64 {
    let files = std::fs::read_dir(Directory::of(&config.state_dir, &config.cluster.machine).path());
    let sectors = files
        .into_iter()
        .flatten()
        .filter_map(|file| Some(file.ok()?.metadata().ok()?.blocks()));
    sectors.sum::<u64>() >> 11
}
