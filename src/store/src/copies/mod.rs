//! Reads the checkpoints that a node keeps in its copy of the machine. Its member serves them, also while the node is stopped; beside a
//! database, the node's own [`Service`] does.
//!
//! ```text
//!   STATE_DIR/MACHINE.copy/
//!     checkpoint.INDEX   the length of what follows first (4 bytes, little endian), a sealed `Listing`, and a sealed `Details`
//!     ID.blocks          contents of 4 KiB. All checkpoints and the running disks share them
//!     ID.*.index         which block of the guest is where in that file (`index`)
//!     ID.frozen          a store that was set aside has a link to ID.blocks, so no node may write it any more
//! ```
//!
//! A reader takes no lock. The node may reuse the slots of a checkpoint that it has removed, so each block is checked against its hash.

#![allow(missing_docs, clippy::missing_errors_doc, clippy::must_use_candidate)] // only our own crates use it

mod confirm;
mod holders;
pub mod index;
mod reader;
mod service;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quorate_protocol::log::Index;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::checkpoints::Readable;
use crate::notes::{Notes, Spot};
use crate::rpc::encode;
use crate::{Content, Place, ReadableState};
use index::Runs;

pub(crate) use confirm::lacking_hosts;
pub(crate) use holders::Reach;
pub use holders::{Holder, Holders};
pub(crate) use reader::Reader;
pub use service::Service;
pub(crate) use service::{METHOD, Question};

pub const BLOCKS: &str = ".blocks";
pub const FROZEN: &str = ".frozen";
const CHECKPOINT: &str = "checkpoint.";
/// Ends with the version.
const MAGIC: &[u8] = b"QCPY\x01";
/// Begins what a store has as the description of a **hollow** checkpoint, whose blocks are only in the copies. It ends with its version.
/// No frame of zstd begins like this.
pub(crate) const STUB: &[u8] = b"\xffQCOPY\x01";

/// `MAGIC`, `value` as postcard, and the BLAKE3 of all that.
pub fn seal(value: &impl Serialize) -> Vec<u8> {
    let signed = [MAGIC, &encode(value)].concat();
    [&signed[..], blake3::hash(&signed).as_bytes()].concat()
}

/// `None`: it is damaged.
pub fn unseal<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (signed, hash) = bytes.split_last_chunk::<32>()?;
    let body = signed.strip_prefix(MAGIC).filter(|_| blake3::hash(signed) == *hash)?;
    postcard::from_bytes(body).ok()
}

/// Where the blocks of a checkpoint are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// Begins the names of its files.
    pub id: String,
    pub runs: Vec<String>,
    pub digest: [u8; 32],
}

/// The rest of a checkpoint, which may be long.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Details {
    /// Compressed with zstd.
    #[serde(with = "quorate_protocol::log::octets")]
    pub description: Vec<u8>,
    pub readable: Readable,
}

pub fn file_name(index: Index) -> String {
    format!("{CHECKPOINT}{}", index.0)
}

/// The contents of that file.
pub fn file_contents(listing: &Listing, description: Vec<u8>, readable: ReadableState) -> Vec<u8> {
    let (listing, readable) = (seal(listing), readable.into());
    let length = u32::try_from(listing.len()).expect("there are few runs").to_le_bytes();
    [&length[..], &listing, &seal(&Details { description, readable })].concat()
}

/// The directory of a node's copy.
#[derive(Debug, Clone)]
pub struct Checkpoints(pub PathBuf);

impl Checkpoints {
    /// Those that belong to an `archive`: its node's, or the links beside one that was set aside.
    pub(crate) fn of_archive(archive: &Path) -> Checkpoints {
        let (aside, member) = (archive.with_file_name("copy"), archive.parent().unwrap_or(archive));
        Checkpoints(if aside.is_dir() {
            aside
        } else {
            member.with_extension("copy")
        })
    }

    fn names(&self) -> impl Iterator<Item = String> + use<> {
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten();
        files.filter_map(|file| file.file_name().into_string().ok())
    }

    /// Ascending.
    pub fn indexes(&self) -> BTreeSet<Index> {
        self.names()
            .filter_map(|name| name.strip_prefix(CHECKPOINT)?.parse().ok().map(Index))
            .collect()
    }

    /// The listing, and the file from there on.
    fn begin(&self, index: Index) -> Option<(Listing, File)> {
        let (mut file, mut length, mut bytes) = (File::open(self.0.join(file_name(index))).ok()?, [0; 4], Vec::new());
        file.read_exact(&mut length).ok()?;
        (&file)
            .take(u32::from_le_bytes(length).into())
            .read_to_end(&mut bytes)
            .ok()?;
        Some((unseal(&bytes)?, file))
    }

    /// `None`: it is missing or damaged, as everywhere here.
    pub fn listing(&self, index: Index) -> Option<Listing> {
        Some(self.begin(index)?.0)
    }

    /// False only if its file, or that of its blocks, is certainly gone.
    pub(crate) fn has_blocks_of(&self, index: Index) -> bool {
        let name = self.listing(index).map_or(file_name(index), |it| it.id + BLOCKS);
        self.0.join(name).try_exists().unwrap_or(true)
    }

    pub(crate) fn details(&self, index: Index, digest: [u8; 32]) -> Option<Details> {
        let ((listing, mut file), mut bytes) = (self.begin(index)?, Vec::new());
        file.read_to_end(&mut bytes).ok()?;
        unseal(&bytes).filter(|_| listing.digest == digest)
    }

    /// Tells the node of damage in the checkpoint at `index`, unless it has removed that, and reused its space.
    fn note(&self, index: Index, spot: Spot) {
        if self.listing(index).is_some() {
            Notes::beside(&self.0).add(spot);
        }
    }

    pub fn runs(&self, names: &[String]) -> io::Result<Runs> {
        Runs::open(names, |name| File::open(self.0.join(name)))
    }

    pub(crate) fn open(&self, index: Index, digest: Option<[u8; 32]>) -> Option<Reader> {
        let listing = self
            .listing(index)
            .filter(|it| digest.is_none_or(|digest| digest == it.digest))?;
        Some(Reader {
            copy: self.clone(),
            index,
            runs: self
                .runs(&listing.runs)
                .inspect_err(|_| self.note(index, Spot::Index))
                .ok()?,
            file: File::open(self.0.join(listing.id + BLOCKS)).ok()?,
        })
    }

    /// What it has of `places`, which are those of the checkpoint at `index`. A later one has most of them, too.
    pub(crate) fn contents_at(&self, index: Index, places: &[Place]) -> io::Result<Vec<Content>> {
        let reader = self
            .open(index, None)
            .or_else(|| self.open(*self.indexes().last()?, None));
        reader.map_or(Ok(Vec::new()), |it| it.contents_at(places))
    }

    /// Whether a node runs with this copy. It has its file of blocks locked.
    pub(crate) fn is_in_use(&self) -> bool {
        let is_locked = |name: String| {
            let file = File::open(self.0.join(name));
            file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
        };
        // A node that starts must not find this lock in its way, so it opens the file only while it has the directory locked.
        let Some(_lock) = File::open(&self.0).ok().filter(|it| it.try_lock().is_ok()) else {
            return self.0.exists();
        };
        self.names().filter(|name| name.ends_with(BLOCKS)).any(is_locked)
    }

    /// Links all checkpoints into the new directory `to`, and freezes their files.
    pub(crate) fn set_aside(&self, to: &Path) -> io::Result<()> {
        let mut names = BTreeSet::new();
        for index in self.indexes() {
            let Some(Listing { id, runs, .. }) = self.listing(index) else {
                continue;
            };
            if names.insert(format!("{id}{BLOCKS}")) {
                File::create(self.0.join(id + FROZEN))?;
            }
            names.extend(runs.iter().map(|run| format!("{run}{}", index::SUMS)));
            names.extend(runs.into_iter().chain([file_name(index)]));
        }
        if names.is_empty() {
            return Ok(());
        }
        fs::create_dir(to)?;
        for name in names {
            match link_or_copy(&self.0.join(&name), &to.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {} // the node has just removed it
                linked => linked?,
            }
        }
        [&self.0, to]
            .iter()
            .try_for_each(|directory| File::open(directory)?.sync_all())
    }
}

/// Some file systems have no hard links, and each says that with another error.
fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to).or_else(|_| fs::copy(from, to).and_then(|_| File::open(to)?.sync_all()))
}
