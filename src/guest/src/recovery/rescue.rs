//! Rebuilds the guest from a node's copy although blocks of its disks are lost, so that the rest can be exported.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use machine::disk::{BLOCK_BYTES, IN_MEMORY_MAX, Scratch, Slots};
use machine::state::parts::{Space, ZERO_BLOCK};
use quorate_protocol::log::{Entry, Index};
use quorate_store::checkpoints::unpack;
use quorate_store::{Place, space_of};

use super::following;
use crate::checkpoint::load;
use crate::config::Cluster;
use crate::copy::{Directory, Kept, journal};
use crate::files::images::{GuestFiles, networks};
use crate::files::scratch::ScratchFile;
use crate::files::unpacked::temporary_directory;
use crate::state::{Guest, GuestAssembly};

/// A guest whose lost blocks read as zeroes.
pub struct Rescued {
    /// It has never read one of them.
    pub guest: Guest,
    /// The disk and the offset of each one that it has not overwritten.
    pub lost: Vec<(usize, u64)>,
    /// The node has later entries, in the first of which the guest reads a lost block.
    pub stops_early: bool,
}

/// The slots of the lost blocks, and whether one was read.
#[derive(Default)]
struct Lost(OnceLock<BTreeSet<u32>>, AtomicBool);

struct Watched(Arc<ScratchFile>, Arc<Lost>);

impl Scratch for Watched {
    fn read(&self, first: u32, buffer: &mut [u8]) {
        let (Lost(slots, is_read), end) = (&*self.1, first + (buffer.len() / BLOCK_BYTES) as u32);
        is_read.fetch_or(
            slots.get().is_some_and(|it| it.range(first..end).next().is_some()),
            Ordering::Relaxed,
        );
        self.0.read(first, buffer);
    }

    fn write(&self, first: u32, contents: &[u8]) {
        self.0.write(first, contents);
    }
}

/// The newest state that the copy in `directory` gives without its damaged blocks.
///
/// # Errors
/// More than blocks of the disks is damaged, or there is no room for temporary files.
pub fn rescue(directory: &Directory, cluster: &Cluster, files: &GuestFiles) -> io::Result<Rescued> {
    let copy = directory
        .genesis()
        .zip(directory.kept())
        .ok_or_else(|| io::Error::other("it has no checkpoint"))?;
    let whole = rebuild((directory, &copy), cluster, files, Index(u64::MAX))?;
    if !whole.stops_early {
        return Ok(whole);
    }
    let (end, stops_early) = (whole.guest.applied(), true);
    drop(whole);
    rebuild((directory, &copy), cluster, files, end).map(|it| Rescued { stops_early, ..it })
}

/// Executes the entries before `end`, but none after the one that reads a lost block.
fn rebuild(
    (directory, (genesis, kept)): (&Directory, &(Entry, Kept)),
    cluster: &Cluster,
    files: &GuestFiles,
    end: Index,
) -> io::Result<Rescued> {
    let (file, watch) = (
        Arc::new(ScratchFile::create(&temporary_directory())?),
        Arc::<Lost>::default(),
    );
    let slots = Slots::new(Box::new(Watched(Arc::clone(&file), Arc::clone(&watch))), IN_MEMORY_MAX);
    let (mut definition, description) = (
        files.definition(cluster, genesis),
        unpack(&kept.description).map_err(io::Error::other)?,
    );
    definition
        .disks
        .iter_mut()
        .for_each(|disk| disk.slots = Arc::clone(&slots));
    let mut assembly = GuestAssembly::new(&definition, &networks(cluster), &description).map_err(io::Error::other)?;
    let (disks, mut lost) = (assembly.machine().disks_in(&slots), Vec::new());
    for block in kept.blocks()? {
        let (place, slot) = block?;
        match (
            (place.hash != ZERO_BLOCK).then(|| kept.read(place, slot)),
            space_of(place.space),
        ) {
            (Some(None), Some(Space::Disk(disk))) if disks.contains(&disk) => {
                let slot = slots.adopt(slots.reserve(1)[0]);
                file.store(slot.number(), &[0; BLOCK_BYTES])?;
                lost.push((place, slot.share()));
                assembly
                    .machine()
                    .adopt(disk, place.number.cast_unsigned(), place.hash, slot)
                    .map_err(io::Error::other)?;
            }
            (Some(None), _) => return Err(io::Error::other("a page of the guest's memory is damaged")),
            (bytes, _) => load::put(&mut assembly, (place, bytes.flatten().map(Vec::from)), kept.entry.index)
                .map_err(io::Error::other)?,
        }
    }
    let mut guest = assembly.finish().map_err(io::Error::other)?;
    if guest.current_digest().digest != kept.digest {
        return Err(io::Error::other("its checkpoint differs from its digest"));
    }
    watch
        .0
        .get_or_init(|| lost.iter().map(|(_, slot)| slot.number()).collect());
    let is_read = || watch.1.load(Ordering::Relaxed);
    for entry in following(&kept.entry, journal::entries(directory)).take_while(|entry| entry.index < end && !is_read())
    {
        guest.check_supply().map_err(io::Error::other)?;
        guest.apply(&entry);
    }
    let on_disk = |Place { number, hash, .. }: Place| {
        let number = u32::try_from(number).ok()?;
        let disk = guest
            .machine()
            .disks()
            .position(|disk| disk.block_hash(number) == Some(&hash))?;
        Some((disk, u64::from(number) * BLOCK_BYTES as u64))
    };
    let lost = lost.iter().filter_map(|(place, _)| on_disk(*place)).collect();
    Ok(Rescued {
        guest,
        lost,
        stops_early: is_read(),
    })
}
