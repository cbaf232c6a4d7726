//! What is known to be damaged on this host: an empty file for each [`Spot`], in `STATE_DIR/MACHINE.damage`.
//!
//! Any reader adds a note. The node removes it when the data is sound again, and until then the member reports it to all hosts.

#![allow(missing_docs, clippy::must_use_candidate)] // only our own crates use it

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// From a start to the first **scrub**, which reads all data for damage, and from its end to the next one.
pub const SCRUB_FIRST: Duration = Duration::from_secs(10);
pub const SCRUB_EVERY: Duration = Duration::from_secs(86_400);
/// So 100 GB take less than four hours.
pub const SCRUBBED_BYTES_PER_S: u64 = 8 << 20;
/// How often damage is tried that no host could mend.
pub const RETRY_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Spot {
    /// The index of the node's copy.
    Index,
    /// Some of the [`SPOT_BLOCKS`] blocks of the copy from this [key](crate::copies::index::key) on.
    Blocks(u64),
    /// A piece of one of the guest's [files](crate::checked).
    Piece { file: u64, number: u64 },
}

/// 8 MiB share a note, so a disk that is all damaged has few.
pub const SPOT_BLOCKS: u64 = 2048;

impl Spot {
    pub fn of_block(key: u64) -> Spot {
        Spot::Blocks(key - key % SPOT_BLOCKS)
    }

    fn name(self) -> String {
        match self {
            Spot::Index => "index".to_owned(),
            Spot::Blocks(key) => format!("blocks-{key:x}"),
            Spot::Piece { file, number } => format!("piece-{file:x}-{number:x}"),
        }
    }

    fn parse(name: &str) -> Option<Spot> {
        let hex = |digits| u64::from_str_radix(digits, 16).ok();
        let spot = match Vec::from_iter(name.split('-'))[..] {
            ["index"] => Spot::Index,
            ["blocks", key] => Spot::of_block(hex(key)?),
            ["piece", file, number] => Spot::Piece {
                file: hex(file)?,
                number: hex(number)?,
            },
            _ => return None,
        };
        (spot.name() == name).then_some(spot)
    }
}

#[derive(Debug, Clone)]
pub struct Notes(PathBuf);

impl Notes {
    pub fn of(state_dir: &Path, machine: &str) -> Notes {
        Notes(state_dir.join(format!("{machine}.damage")))
    }

    /// `sibling`: another of the machine's directories in `state_dir`.
    pub fn beside(sibling: &Path) -> Notes {
        Notes(sibling.with_extension("damage"))
    }

    /// Only the node does this, so that the directory is its own.
    pub fn begin(&self) {
        let _ = fs::create_dir(&self.0); // it exists, or the node cannot write at all
    }

    /// Returns whether the note is new.
    pub fn add(&self, spot: Spot) -> bool {
        File::create_new(self.0.join(spot.name())).is_ok()
    }

    pub fn remove(&self, spot: Spot) {
        let _ = fs::remove_file(self.0.join(spot.name())); // there was none
    }

    pub fn all(&self) -> impl Iterator<Item = Spot> + use<> {
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten();
        files.filter_map(|file| Spot::parse(file.file_name().to_str()?))
    }

    /// For the verdict. `None`: nothing is damaged.
    pub fn summary(&self) -> Option<String> {
        let what = match self.all().next()? {
            Spot::Index => "the index of its copy is",
            Spot::Blocks(_) => "blocks of its copy are",
            Spot::Piece { .. } => "one of the guest's files is",
        };
        Some(format!("{what} damaged, and not mended yet"))
    }
}
