//! Gives a stopped node the blocks again that no host has any more. Their hashes show whether a backup has the same ones.

use std::cell::LazyCell;
use std::fs::File;
use std::os::unix::fs::FileExt;

use machine::state::parts::BLOCK_BYTES;
use quorate_store::Place;
use quorate_store::checked::{CheckedFile, PIECE_BYTES};
use serde::Serialize;

use super::chunks::{CHUNK_BLOCKS, CHUNK_BYTES};
use super::{BackupError, Backups, Item, Manifest, at};
use crate::checkpoint::has_contents;
use crate::copy::Directory;
use crate::files::images::GuestFiles;
use crate::settings::Config;
use crate::state::Guest;

/// Counts damaged blocks of the copy, and pieces of the guest's files.
#[derive(Debug, Default, Serialize)]
pub struct Mended {
    /// They are sound again.
    pub mended: u64,
    /// No backup has them.
    pub lost: u64,
}

impl Backups {
    /// Reads all of `copy`, whose file of `blocks` is locked, and of the guest's `files`. `read` is told of further bytes.
    ///
    /// # Errors
    /// The copy's index cannot be read, or a block cannot be written.
    pub fn mend(
        &self,
        config: &Config,
        (copy, blocks): (&Directory, &File),
        files: &[CheckedFile],
        read: impl Fn(u64),
    ) -> Result<Mended, BackupError> {
        let manifests = Vec::from_iter(self.names()?.iter().rev().filter_map(|name| self.manifest(name).ok()));
        let (kept, mut count) = (
            copy.kept()
                .ok_or_else(|| BackupError::Copy("its index is damaged".into()))?,
            Mended::default(),
        );
        let mut note = |written: Option<std::io::Result<()>>| {
            *(if written.is_some() {
                &mut count.mended
            } else {
                &mut count.lost
            }) += 1;
            written.unwrap_or(Ok(())).map_err(at(copy.path()))
        };
        let mut are_files_whole = true;
        for file in files {
            let numbers = std::iter::successors(file.filled_from(0), |number| file.filled_from(number + 1));
            for number in numbers
                .inspect(|_| read(PIECE_BYTES))
                .filter(|number| file.piece(*number).is_none())
            {
                let items = manifests
                    .iter()
                    .flat_map(|it| &it.files)
                    .filter(|item| item.bytes == file.bytes());
                let is_sound = |piece: &Vec<u8>| Some(blake3::hash(piece).into()) == file.hash(number);
                let sound = items.filter_map(|item| self.piece(item, number)).find(is_sound);
                are_files_whole &= sound.is_some();
                note(sound.map(|piece| file.mend(number, &piece)))?;
            }
        }
        // What the guest wrote just before the newest backup is only in its log.
        let logged = LazyCell::new(|| {
            let files = GuestFiles::of_host(config).ok().filter(|_| are_files_whole)?;
            self.rebuild(manifests.first()?, &config.cluster, &files, &read).ok()
        });
        for block in kept.blocks().map_err(at(copy.path()))? {
            let (place, slot) = block.map_err(at(copy.path()))?;
            if has_contents(&place) && kept.read(place, slot).is_none() {
                let sound = manifests.iter().find_map(|manifest| self.block(manifest, place));
                let sound = sound.or_else(|| on_disks(logged.as_ref()?, place));
                note(sound.map(|bytes| blocks.write_all_at(&bytes, u64::from(slot) * BLOCK_BYTES as u64)))?;
            }
            read(BLOCK_BYTES as u64);
        }
        blocks.sync_data().map_err(at(copy.path())).map(|()| count)
    }

    fn block(&self, manifest: &Manifest, place: Place) -> Option<Vec<u8>> {
        let (chunks, position) = (
            &manifest.checkpoint.as_ref()?.chunks,
            place.number / i64::from(CHUNK_BLOCKS),
        );
        let at = chunks
            .binary_search_by_key(&(place.space, position), |chunk| (chunk.0, chunk.1))
            .ok()?;
        let chunk = self.chunks.get(&chunks[at].2).ok()?;
        chunk
            .filled()
            .find(|(_, hash, _)| *hash == place.hash)
            .map(|(.., bytes)| bytes.to_vec())
    }

    fn piece(&self, item: &Item, number: u64) -> Option<Vec<u8>> {
        const CHUNKS: u64 = PIECE_BYTES / CHUNK_BYTES;
        let chunks = (number * CHUNKS..(number + 1) * CHUNKS).map(|position| item.piece(&self.chunks, position).ok());
        Some(chunks.collect::<Option<Vec<_>>>()?.concat())
    }
}

fn on_disks(guest: &Guest, place: Place) -> Option<Vec<u8>> {
    let (number, mut bytes) = (u32::try_from(place.number).ok()?, vec![0; BLOCK_BYTES]);
    let disk = guest
        .machine()
        .disks()
        .find(|disk| disk.block_hash(number) == Some(&place.hash))?;
    disk.read(u64::from(number) * BLOCK_BYTES as u64, &mut bytes).ok()?;
    Some(bytes).filter(|bytes| blake3::hash(bytes) == place.hash)
}
