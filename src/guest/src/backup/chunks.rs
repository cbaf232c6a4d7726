//! The chunks of a directory of backups.
//!
//! A chunk is zstd of: a byte with the number of its blocks; for each, a byte with its position in the chunk, and its BLAKE3, which is
//! all zero for a block of zeroes; then the contents of the other blocks. Its name is the BLAKE3 of that list, so whether a chunk is
//! there is known without reading any contents.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use machine::state::parts::{BLOCK_BYTES, ZERO_BLOCK};
use quorate_store::Place;
use quorate_store::transfer::GROUP_BLOCKS;

use super::names::ORDER;
use super::{BackupError, at, create_private, damaged, medium};
use crate::checkpoint::ZSTD_LEVEL;

pub(super) const CHUNK_BLOCKS: u8 = GROUP_BLOCKS;
pub(super) const CHUNK_BYTES: u64 = CHUNK_BLOCKS as u64 * BLOCK_BYTES as u64;
const LISTED_BYTES: usize = 33;
const UNPACKED_BYTES_MAX: usize = 1 + CHUNK_BLOCKS as usize * (LISTED_BYTES + BLOCK_BYTES);
/// So many new chunks wait for the disk together. An interruption loses no more.
const INCOMING_MAX: usize = 1024;

/// In `incoming`.
pub(super) const NEW_MANIFEST: &str = "manifest";

pub(super) type Hash = [u8; 32];

/// Blocks by their positions, ascending, and the contents of those that are not zero.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    pub blocks: Vec<(u8, Hash)>,
    pub contents: Vec<u8>,
}

impl Chunk {
    /// A piece of a file, without its blocks of zeroes.
    pub(super) fn of_bytes(bytes: &[u8]) -> Chunk {
        let mut chunk = Chunk::default();
        for (position, some) in (0..).zip(bytes.chunks(BLOCK_BYTES)) {
            let mut block = [0; BLOCK_BYTES];
            block[..some.len()].copy_from_slice(some);
            if block != [0; BLOCK_BYTES] {
                chunk.blocks.push((position, *blake3::hash(&block).as_bytes()));
                chunk.contents.extend_from_slice(&block);
            }
        }
        chunk
    }

    fn list(&self) -> Vec<u8> {
        let count = u8::try_from(self.blocks.len()).expect("a chunk has at most 64 blocks");
        let mut list = Vec::with_capacity(1 + self.blocks.len() * LISTED_BYTES);
        list.push(count);
        for (position, hash) in &self.blocks {
            list.push(*position);
            list.extend_from_slice(hash);
        }
        list
    }

    pub(super) fn id(&self) -> Hash {
        *blake3::hash(&self.list()).as_bytes()
    }

    /// The blocks that are not zero, with their positions and hashes.
    pub(super) fn filled(&self) -> impl Iterator<Item = (u8, Hash, &[u8])> {
        let filled = self.blocks.iter().filter(|(_, hash)| *hash != ZERO_BLOCK);
        let both = filled.zip(self.contents.chunks(BLOCK_BYTES));
        both.map(|((position, hash), bytes)| (*position, *hash, bytes))
    }

    /// All blocks with their contents, if this is the chunk at `position` of `space`.
    pub(super) fn placed(&self, space: i64, position: i64) -> impl Iterator<Item = (Place, Vec<u8>)> {
        let mut contents = self.contents.chunks(BLOCK_BYTES);
        self.blocks.iter().map(move |&(at, hash)| {
            let number = position * i64::from(CHUNK_BLOCKS) + i64::from(at);
            let bytes = (hash != ZERO_BLOCK).then(|| contents.next()).flatten();
            (Place { space, number, hash }, bytes.unwrap_or_default().to_vec())
        })
    }

    /// The list with which `bytes` begin, and the rest.
    fn split<'a>(bytes: &'a [u8], id: &Hash) -> Option<(Chunk, &'a [u8])> {
        let (count, rest) = bytes.split_first()?;
        let (list, rest) = rest.split_at_checked(usize::from(*count) * LISTED_BYTES)?;
        let listed = |[position, hash @ ..]: &[u8; LISTED_BYTES]| (*position, *hash);
        let chunk = Chunk {
            blocks: list.as_chunks().0.iter().map(listed).collect(),
            contents: Vec::new(),
        };
        (chunk.id() == *id).then_some((chunk, rest))
    }

    fn parse(bytes: &[u8], id: &Hash) -> Option<Chunk> {
        let (mut chunk, contents) = Chunk::split(bytes, id)?;
        chunk.contents = contents.to_vec();
        let filled = chunk.blocks.iter().filter(|(_, hash)| *hash != ZERO_BLOCK).count();
        let is_sound = contents.len() == filled * BLOCK_BYTES
            && chunk.filled().all(|(_, hash, bytes)| blake3::hash(bytes) == hash);
        is_sound.then_some(chunk)
    }
}

#[derive(Debug)]
pub(super) struct Chunks {
    stored: PathBuf,
    incoming: PathBuf,
    /// Those in `incoming`, with the hashes of their files.
    waiting: RefCell<BTreeMap<Hash, blake3::Hash>>,
    /// What this process has written.
    pub added_bytes: Cell<u64>,
    /// A running machine has its files on the same file system.
    pub is_beside_machine: Cell<bool>,
}

impl Chunks {
    pub(super) fn below(directory: &Path) -> Chunks {
        Chunks {
            stored: directory.join("chunks"),
            incoming: directory.join("incoming"),
            waiting: RefCell::default(),
            added_bytes: Cell::new(0),
            is_beside_machine: Cell::new(false),
        }
    }

    fn file(&self, id: &Hash) -> PathBuf {
        let name = hex::encode(id);
        self.stored.join(&name[..2]).join(name)
    }

    pub(super) fn has(&self, id: &Hash) -> bool {
        // Release 0.3.0 has left empty ones on a full share.
        self.waiting.borrow().contains_key(id) || self.file(id).metadata().is_ok_and(|file| file.len() > 0)
    }

    /// Removes what an attempt that has failed has left.
    pub(super) fn begin(&self) -> Result<(), BackupError> {
        self.waiting.take();
        create_private(&self.incoming)?;
        remove_in(&self.incoming, |name| {
            [NEW_MANIFEST, ORDER].contains(&name) || id_in(name).is_some()
        })
    }

    /// Writes `chunk` unless it is there. It can be read after [`Chunks::settle`].
    pub(super) fn put(&self, chunk: &Chunk) -> Result<Hash, BackupError> {
        let id = chunk.id();
        if self.has(&id) {
            return Ok(id);
        }
        let path = self.incoming.join(hex::encode(id));
        let packed =
            zstd::bulk::compress(&[&chunk.list()[..], &chunk.contents].concat(), ZSTD_LEVEL).map_err(at(&path))?;
        if self.is_beside_machine.get() {
            medium::spare_machine(&self.incoming)?;
        }
        self.waiting.borrow_mut().insert(id, medium::write(&path, &packed)?);
        self.added_bytes.update(|bytes| bytes + packed.len() as u64);
        if self.waiting.borrow().len() >= INCOMING_MAX {
            self.settle()?;
        }
        Ok(id)
    }

    /// Reads the new chunks back from the medium, and gives them their names.
    pub(super) fn settle(&self) -> Result<(), BackupError> {
        let (waiting, mut changed) = (self.waiting.take(), BTreeSet::new());
        let new = |id: &Hash| self.incoming.join(hex::encode(id));
        waiting
            .iter()
            .try_for_each(|(id, hash)| medium::confirm(&new(id), *hash))?;
        for id in waiting.keys() {
            let file = self.file(id);
            create_private(file.parent().expect("it is in a directory"))?;
            fs::rename(new(id), &file).map_err(at(&file))?;
            changed.extend(file.ancestors().skip(1).take(3).map(Path::to_owned));
        }
        changed
            .iter()
            .try_for_each(|directory| medium::sync_directory(directory))
    }

    /// A chunk without its contents, most of which are not read.
    pub(super) fn list(&self, id: &Hash) -> Result<Chunk, BackupError> {
        let read = || {
            let mut start = Vec::new();
            let decoder = zstd::Decoder::with_buffer(io::BufReader::new(File::open(self.file(id)).ok()?)).ok()?;
            decoder
                .take(1 + u64::from(CHUNK_BLOCKS) * LISTED_BYTES as u64)
                .read_to_end(&mut start)
                .ok()?;
            Chunk::split(&start, id).map(|(chunk, _)| chunk)
        };
        read().map_or_else(|| self.get(id), Ok)
    }

    pub(super) fn get(&self, id: &Hash) -> Result<Chunk, BackupError> {
        let (path, mut packed) = (self.file(id), Vec::new());
        let read = File::open(&path).and_then(|file| file.take(2 * UNPACKED_BYTES_MAX as u64).read_to_end(&mut packed));
        read.map_err(|error: io::Error| match error.kind() {
            ErrorKind::NotFound => damaged(&path, "this chunk is missing"),
            _ => at(&path)(error),
        })?;
        let bytes = zstd::bulk::decompress(&packed, UNPACKED_BYTES_MAX).unwrap_or_default();
        Chunk::parse(&bytes, id).ok_or_else(|| damaged(&path, "this chunk is damaged"))
    }

    /// Reads a chunk, and sets it aside if it is damaged.
    pub(super) fn check(&self, id: &Hash) -> Result<(), BackupError> {
        let read = self.get(id).map(drop);
        if let Err(BackupError::Damaged { path, .. }) = &read {
            let _ = fs::rename(path, path.with_extension("damaged")); // it is missing, or the medium cannot be written
        }
        read
    }

    pub(super) fn remove_all_but(&self, needed: &BTreeSet<Hash>) -> Result<(), BackupError> {
        let is_needless = |name: &str| id_in(name.trim_end_matches(".damaged")).is_some_and(|id| !needed.contains(&id));
        let directories = (0..=u8::MAX).map(|byte| self.stored.join(hex::encode([byte])));
        directories
            .filter(|it| it.is_dir())
            .try_for_each(|it| remove_in(&it, is_needless))
    }
}

fn id_in(name: &str) -> Option<Hash> {
    hex::FromHex::from_hex(name).ok()
}

/// Other files stay: file managers and network storage leave theirs everywhere.
fn remove_in(directory: &Path, is_meant: impl Fn(&str) -> bool) -> Result<(), BackupError> {
    for file in fs::read_dir(directory).map_err(at(directory))? {
        let file = file.map_err(at(directory))?;
        if file.file_name().to_str().is_some_and(&is_meant) && !file.path().is_dir() {
            fs::remove_file(file.path()).map_err(at(&file.path()))?;
        }
    }
    Ok(())
}
