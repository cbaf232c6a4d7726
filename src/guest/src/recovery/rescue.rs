//! Rebuilds the guest from a node's copy although no host has some of its blocks, so that the rest can be exported or go on.

mod mend;
mod watch;

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::num::NonZeroU128;
use std::sync::Arc;

use machine::disk::{BLOCK_BYTES, DiskError, IN_MEMORY_MAX, Slot, Slots};
use machine::state::parts::{Space, ZERO_BLOCK};
use machine::{Input, SnapshotAction};
use quorate_protocol::log::{Entry, Index};
use quorate_store::checkpoints::unpack;
use quorate_store::{Place, space_of};

use super::following;
use crate::checkpoint::load;
use crate::copy::{Directory, Kept, journal};
use crate::files::images::{GuestFiles, networks};
use crate::files::scratch::ScratchFile;
use crate::files::unpacked::temporary_directory;
use crate::settings::Config;
use crate::state::{Guest, GuestAssembly};
use watch::{Watch, Watched, lost_in_image};

/// Zeroes and lost blocks have no contents.
type Block = (Place, Option<Vec<u8>>);

/// A guest whose lost blocks read as zeroes.
pub struct Rescued {
    /// It has never read one of them.
    pub guest: Guest,
    /// The last entry that it has executed.
    pub last: Entry,
    /// The disk and the number of each one that it has not overwritten.
    pub lost: BTreeSet<(usize, u32)>,
    /// The node has later entries, in the first of which the guest needs a lost block.
    pub stops_early: bool,
    /// Some are pages of its memory, so it is at the checkpoint.
    pub lacks_memory: bool,
    /// Some belong only to its snapshots.
    pub lacks_snapshots: bool,
}

impl Rescued {
    /// Makes the lost blocks unreadable, and does away with the memory and the snapshots if these lack some.
    ///
    /// # Errors
    /// The disk with this number cannot record a loss.
    pub fn accept(&mut self) -> Result<(), (usize, DiskError)> {
        let pattern = NonZeroU128::MIN | uuid::Uuid::new_v4().as_u128();
        let machine = self.guest.machine_mut();
        for block in &self.lost {
            machine.lose(*block, pattern).map_err(|error| (block.0, error))?;
        }
        let is_running = machine.activity() != machine::Activity::Stopped;
        let mut inputs = Vec::from_iter((self.lacks_memory && is_running).then_some(Input::Reset));
        for snapshot in machine.snapshots() {
            if self.lacks_snapshots || self.lacks_memory && !snapshot.complete {
                inputs.push(Input::Snapshot {
                    name: snapshot.name,
                    action: SnapshotAction::Delete,
                });
            }
        }
        let grant = machine::Grant {
            ticks: machine::Ticks(0),
            until: machine.time(),
        };
        machine.apply(&machine::Entry { inputs, grant });
        Ok(())
    }
}

/// The newest state that the copy in `directory` gives. Its file of `blocks` is locked. Damaged ones are mended if possible.
///
/// # Errors
/// Its index or the guest's flash is damaged, or there is no room for temporary files.
pub fn rescue((directory, blocks): (&Directory, &File), config: &Config, files: &GuestFiles) -> io::Result<Rescued> {
    let (genesis, kept) = directory
        .genesis()
        .zip(directory.kept())
        .ok_or_else(|| io::Error::other("it has no checkpoint"))?;
    let rescue = Rescue {
        directory,
        config,
        files,
        genesis,
        kept,
    };
    rescue.mend(blocks)?;
    let (mut rescued, has_read) = rescue.rebuild(Index(u64::MAX))?;
    if has_read {
        let end = rescued.last.index;
        drop(rescued);
        rescued = rescue.rebuild(end)?.0;
    }
    for (at, disk) in rescued.guest.machine().disks().enumerate() {
        rescued
            .lost
            .extend(lost_in_image(disk).into_iter().map(|number| (at, number)));
    }
    Ok(rescued)
}

struct Rescue<'a> {
    directory: &'a Directory,
    config: &'a Config,
    files: &'a GuestFiles,
    genesis: Entry,
    kept: Kept,
}

impl Rescue<'_> {
    /// Executes the entries before `end`, but none after one that reads a lost block. Also returns whether there was such a one.
    fn rebuild(&self, end: Index) -> io::Result<(Rescued, bool)> {
        let watch = Arc::<Watch>::default();
        let read = |(place, slot): (Place, u32)| match place.hash {
            ZERO_BLOCK => (place, None),
            _ => (place, self.kept.read(place, slot).map(Vec::from)),
        };
        let blocks = self.kept.blocks()?.map(|block| block.map(read));
        let (mut guest, slots, lacks_memory) = self.assemble(&self.kept.description, blocks, &watch)?;
        // The description has the digests of the disks, so these are checked in any case.
        if guest.current_digest().digest != self.kept.digest && !lacks_memory {
            return Err(io::Error::other("its checkpoint differs from its digest"));
        }
        watch.slots.get_or_init(|| slots.iter().map(Slot::number).collect());
        let mut last = self.kept.entry.clone();
        let mut entries = following(&last, journal::with_salvaged(self.directory)).peekable();
        guest.check_supply().map_err(io::Error::other)?;
        while let Some(entry) = entries.next_if(|it| it.index < end && !lacks_memory && !watch.is_read()) {
            guest.apply(&entry);
            guest.check_supply().map_err(io::Error::other)?;
            last = entry;
        }
        let mut lost = BTreeSet::new();
        for (at, disk) in guest.machine().disks().enumerate() {
            lost.extend(disk.blocks().filter(|it| watch.is_lost(it.1)).map(|it| (at, it.0)));
        }
        guest.current_digest();
        let lacks_snapshots = guest
            .changed_since(None)
            .filter(|it| watch.is_lost(it.contents))
            .count()
            > lost.len();
        let stops_early = entries.peek().is_some();
        Ok((
            Rescued {
                guest,
                last,
                lost,
                stops_early,
                lacks_memory,
                lacks_snapshots,
            },
            watch.is_read(),
        ))
    }

    /// The guest at a checkpoint, the slots of its lost blocks, and whether it lacks pages of memory.
    fn assemble(
        &self,
        description: &[u8],
        blocks: impl Iterator<Item = io::Result<Block>>,
        watch: &Arc<Watch>,
    ) -> io::Result<(Guest, Vec<Slot>, bool)> {
        let (cluster, file) = (
            &self.config.cluster,
            Arc::new(ScratchFile::create(&temporary_directory())?),
        );
        let slots = Slots::new(Box::new(Watched(Arc::clone(&file), Arc::clone(watch))), IN_MEMORY_MAX);
        let mut definition = self.files.definition(cluster, &self.genesis);
        for disk in definition.media_mut() {
            disk.slots = Arc::clone(&slots);
            disk.image = Arc::new(Watched(Arc::clone(&disk.image), Arc::clone(watch)));
        }
        let description = unpack(description).map_err(io::Error::other)?;
        let mut assembly =
            GuestAssembly::new(&definition, &networks(cluster), &description).map_err(io::Error::other)?;
        let disks = assembly.machine().disks_in(&slots);
        let (mut lost, mut lacks_memory) = (Vec::new(), false);
        for block in blocks {
            let (place, bytes) = block?;
            match space_of(place.space) {
                _ if bytes.is_some() || place.hash == ZERO_BLOCK => {
                    load::put(&mut assembly, (place, bytes), self.kept.entry.index).map_err(io::Error::other)?;
                }
                Some(Space::Disk(disk)) if disks.contains(&disk) => {
                    let slot = slots.adopt(slots.reserve(1)[0]);
                    file.store(slot.number(), &[0; BLOCK_BYTES])?;
                    lost.push(slot.share());
                    let adopted = assembly
                        .machine()
                        .adopt(disk, place.number.cast_unsigned(), place.hash, slot);
                    adopted.map_err(io::Error::other)?;
                }
                Some(Space::Memory) => lacks_memory = true,
                _ => return Err(io::Error::other("a block of the guest's flash is damaged")),
            }
        }
        Ok((assembly.finish().map_err(io::Error::other)?, lost, lacks_memory))
    }
}
