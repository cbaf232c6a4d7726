//! Makes a backup while the node runs.
//!
//! The node may confirm newer checkpoints meanwhile, and then reuses the space of blocks that have changed. Their hashes show that. The
//! backup then begins again with the newest checkpoint, and writes only the chunks that it lacks.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_protocol::log::signing::PublicKeys;
use quorate_protocol::log::{Entry, Row};
use quorate_store::transfer::{Stopped, at_once, transfer};

use super::chunked::Chunked;
use super::chunks::{CHUNK_BYTES, Chunk, Chunks};
use super::manifest::Checkpoint;
use super::proof::check_digest;
use super::{BackupError, Backups, Item, Manifest, at};
use crate::copy::{Directory, Kept, Reached, journal};
use crate::files::checks::Checks;
use crate::files::images::GuestFiles;
use crate::files::opener::{Opener, Plain};
use crate::files::unpacked::temporary_directory;
use crate::recovery::following;
use crate::settings::{Cluster, Config};

/// How often a backup begins again before it gives up on a guest that writes faster than it does.
const PASSES_MAX: u32 = 20;

/// What is backed up.
pub struct Origin<'a> {
    /// The machine's name.
    pub machine: &'a str,
    /// This node's name.
    pub node: &'a str,
    /// Those of all nodes.
    pub keys: PublicKeys,
    /// The node's copy.
    pub copy: &'a Directory,
    /// Names, and what they stand for.
    pub texts: Vec<(String, Vec<u8>)>,
    /// Names, and the files that they stand for.
    pub files: Vec<(String, PathBuf)>,
}

/// A new backup.
#[derive(Debug)]
pub struct Taken {
    /// Its name in the directory.
    pub name: String,
    /// What it has.
    pub manifest: Manifest,
    /// How much the directory has grown.
    pub added_bytes: u64,
}

/// Cuts what is written to it into chunks.
struct ItemWriter<'a> {
    chunks: &'a Chunks,
    item: Item,
    rest: Vec<u8>,
}

impl<'a> ItemWriter<'a> {
    fn new(chunks: &'a Chunks, name: &str) -> ItemWriter<'a> {
        let (name, rest) = (name.to_owned(), Vec::new());
        let item = Item {
            name,
            ..Item::default()
        };
        ItemWriter { chunks, item, rest }
    }

    fn add(&mut self, mut bytes: &[u8]) -> Result<(), BackupError> {
        while !bytes.is_empty() {
            let room = CHUNK_BYTES as usize - self.rest.len();
            self.rest
                .extend_from_slice(bytes.split_off(..room.min(bytes.len())).expect("it is that long"));
            if self.rest.len() == CHUNK_BYTES as usize {
                self.cut()?;
            }
        }
        Ok(())
    }

    fn cut(&mut self) -> Result<(), BackupError> {
        let chunk = Chunk::of_bytes(&self.rest);
        if !chunk.blocks.is_empty() {
            self.item
                .chunks
                .push((self.item.bytes / CHUNK_BYTES, self.chunks.put(&chunk)?));
        }
        self.item.bytes += self.rest.len() as u64;
        self.rest.clear();
        Ok(())
    }

    fn finish(mut self, bytes: &[u8]) -> Result<Item, BackupError> {
        self.add(bytes)?;
        self.cut().map(|()| self.item)
    }
}

/// What the guest is made from, if the caller knows that.
type Made<'a> = Option<(&'a Cluster, &'a GuestFiles)>;

fn unusable(what: impl ToString) -> BackupError {
    BackupError::Copy(what.to_string())
}

impl Backups {
    /// Adds a backup. `read` is told of further bytes that were read.
    ///
    /// # Errors
    /// See [`BackupError`]. Earlier backups are as they were.
    pub fn take(&self, origin: &Origin<'_>, read: impl Fn(u64)) -> Result<Taken, BackupError> {
        self.take_by(origin, (&Plain, None), read)
    }

    /// The same on the host of `config`. The guest's files are checked while they are read, and the checkpoint against its digest.
    /// All but those `of_root` are opened with the node's rights.
    pub fn take_checked(
        &self,
        origin: &Origin<'_>,
        config: &Config,
        of_root: &[PathBuf],
        read: impl Fn(u64),
    ) -> Result<Taken, BackupError> {
        let state_dir = config.state_dir.metadata().map_err(at(&config.state_dir))?;
        let device = quorate_host::claims::device(&self.path);
        self.chunks.is_beside_machine.set(device == state_dir.dev());
        let (checks, cluster) = (
            Checks::new(config, false).with_rights(state_dir, of_root),
            &config.cluster,
        );
        let files = GuestFiles::checked(&checks, cluster, &temporary_directory()).map_err(unusable)?;
        self.take_by(origin, (&checks, Some((cluster, &files))), read)
    }

    fn take_by(
        &self,
        origin: &Origin<'_>,
        (opener, guest): (&dyn Opener, Made<'_>),
        read: impl Fn(u64),
    ) -> Result<Taken, BackupError> {
        let before = self.names()?.iter().rev().find_map(|name| self.manifest(name).ok());
        if let Some(other) = before.as_ref().filter(|before| before.machine != origin.machine) {
            return Err(BackupError::OtherMachine(other.machine.clone()));
        }
        let genesis = origin.copy.genesis();
        let genesis = genesis.ok_or_else(|| unusable("the node has never run, or only root may read its files"))?;
        guest
            .map_or(Ok(()), |(cluster, files)| files.check(cluster, &genesis))
            .map_err(unusable)?;
        self.chunks.begin()?;
        let (before, mut files) = (before.map_or(Vec::new(), |before| before.files), Vec::new());
        for (name, bytes) in &origin.texts {
            files.push(ItemWriter::new(&self.chunks, name).finish(bytes)?);
        }
        for (name, path) in &origin.files {
            files.push(self.take_file(name, (opener, path), &before, &read)?);
        }
        let name = self.new_name()?;
        let (log, last, checkpoint) = self.take_state(origin.copy, (&genesis, guest), &read)?;
        let manifest = Manifest {
            machine: origin.machine.to_owned(),
            node: origin.node.to_owned(),
            keys: origin.keys.0.clone(),
            entry: last.index,
            time: last.grant.until,
            files,
            log,
            checkpoint,
        };
        self.chunks.settle()?;
        guest.map(|_| self.check_votes(&manifest)).transpose()?;
        self.put_last(&name)?;
        manifest.write(&self.file(&name))?;
        Ok(Taken {
            name,
            manifest,
            added_bytes: self.chunks.added_bytes.take(),
        })
    }

    fn take_file(
        &self,
        name: &str,
        (opener, path): (&dyn Opener, &Path),
        before: &[Item],
        read: &impl Fn(u64),
    ) -> Result<Item, BackupError> {
        let (file, about) = (
            opener.open(path).map_err(at(path))?,
            path.metadata().ok().filter(|it| it.is_file()),
        );
        let stamp = about.map(|it| {
            (
                it.ino(),
                it.ctime().saturating_mul(1_000_000_000).saturating_add(it.ctime_nsec()),
            )
        });
        let digest = opener
            .digest(path)
            .map(|it| u128::from_le_bytes(*it.first_chunk().expect("a hash is longer")));
        let identity = digest.map(|it| (it as u64, (it >> 64) as i64)).or(stamp);
        let is_same = |item: &&Item| (&*item.name, item.bytes, item.identity) == (name, file.bytes(), identity);
        if let Some(item) = before.iter().find(is_same).filter(|_| identity.is_some())
            && item.chunks.iter().all(|(_, id)| self.chunks.has(id))
        {
            return Ok(item.clone());
        }
        let (mut writer, mut bytes) = (ItemWriter::new(&self.chunks, name), vec![0; CHUNK_BYTES as usize]);
        writer.item.identity = identity;
        loop {
            let hole = file.zeroes(writer.item.bytes).map_err(at(path))?;
            writer.item.bytes += hole.min(file.bytes() - writer.item.bytes) / CHUNK_BYTES * CHUNK_BYTES;
            let left = file.bytes() - writer.item.bytes;
            let some = &mut bytes[..left.min(CHUNK_BYTES) as usize];
            file.read(writer.item.bytes, some).map_err(at(path))?;
            read(some.len() as u64);
            if left <= CHUNK_BYTES {
                return writer.finish(some);
            }
            writer.add(some)?;
        }
    }

    /// The log, its last entry, and the checkpoint.
    fn take_state(
        &self,
        copy: &Directory,
        (genesis, guest): (&Entry, Made<'_>),
        read: &impl Fn(u64),
    ) -> Result<(Item, Entry, Option<Checkpoint>), BackupError> {
        let index = |kept: &Option<Kept>| kept.as_ref().map(|kept| kept.entry.index);
        for _ in 0..PASSES_MAX {
            let (reached, kept) = (Reached::read(copy).unwrap_or_default(), copy.kept());
            let (log, last) = self.take_log(copy, genesis, kept.as_ref().map(|kept| &kept.entry))?;
            if let (Some(kept), Some((cluster, files))) = (&kept, guest) {
                let places = kept
                    .blocks()
                    .map_err(unusable)?
                    .map(|it| it.map(|(place, _)| place).map_err(|error| error.to_string()));
                check_digest(
                    (cluster, files, genesis),
                    (kept.entry.index, kept.digest, &kept.description),
                    places,
                )
                .map_err(unusable)?;
            }
            let checkpoint = kept.as_ref().map(|kept| self.take_checkpoint(kept, read)).transpose()?;
            let fault = match checkpoint {
                Some(None) => "blocks of its checkpoint are damaged",
                _ if last.index < reached.index => "its journal lacks entries that the node has run",
                checkpoint => return Ok((log, last, checkpoint.flatten())),
            };
            if index(&copy.kept()) == index(&kept) {
                return Err(unusable(fault));
            }
        }
        Err(unusable("the guest changes its data faster than the backup is written"))
    }

    fn take_log(&self, copy: &Directory, genesis: &Entry, first: Option<&Entry>) -> Result<(Item, Entry), BackupError> {
        let (mut writer, mut last) = (ItemWriter::new(&self.chunks, "log"), genesis.clone());
        let later = following(first.unwrap_or(genesis), journal::entries(copy));
        // The node goes on writing, perhaps faster than this reads.
        let end = Reached::read(copy).unwrap_or_default().index;
        let later = later.take_while(|entry| entry.index <= end);
        for entry in [genesis].into_iter().chain(first).cloned().chain(later) {
            let Row {
                index,
                term,
                id,
                entry: bytes,
            } = entry.to_row_again();
            let row = postcard::to_stdvec(&(index, term, id, bytes)).expect("a vector takes every byte");
            writer.add(&u32::try_from(row.len()).expect("an entry is far shorter").to_le_bytes())?;
            writer.add(&row)?;
            last = entry;
        }
        Ok((writer.finish(&[])?, last))
    }

    /// `None`: some blocks are not there any more. The others are written all the same.
    fn take_checkpoint(&self, kept: &Kept, read: &impl Fn(u64)) -> Result<Option<Checkpoint>, BackupError> {
        let checkpoint = Checkpoint {
            digest: kept.digest,
            description: ItemWriter::new(&self.chunks, "description").finish(&kept.description)?,
            blocks: 0,
            chunks: Vec::new(),
        };
        let mut target = Chunked::new(&self.chunks, checkpoint, read);
        match at_once(transfer(kept.source().map_err(unusable)?, &mut target)) {
            Err(Stopped::Source(error)) => Err(unusable(error)),
            Err(Stopped::Target(error)) => Err(error),
            _ => Ok(target.finish()),
        }
    }
}
