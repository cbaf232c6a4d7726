//! The highest entry that a node has run.
//!
//! The file has three places for it, each in a page of its own and with a checksum; the highest one that is whole counts. The first is
//! written before each entry. The other two take turns when the file is synchronized, so a write that a power cut tears leaves one.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;

use quorate_protocol::log::{AgreedTime, Chain, Entry, Index, Term};
use serde::{Deserialize, Serialize};

use super::{Directory, journal};

pub(super) const NAME: &str = "reached";
const MAGIC: &[u8] = b"QRCH\x01";
const PLACE_BYTES: usize = 4096;

/// An entry, and how sure the node is that it has run no later one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// Its position.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// Its chain hash.
    pub chain: Chain,
    /// Agreed time at its end.
    pub time: AgreedTime,
    /// The node's newest.
    pub incarnation: u64,
    /// The host's boot in which this was written; `None`: the node stopped in order, and all was on the disk.
    boot: Option<u128>,
    /// Grows with each write.
    count: u64,
}

impl Reached {
    /// What the file in `directory` says. If that is lost, the journal and the checkpoint say how far the node was at least.
    #[must_use]
    pub fn read(directory: &Directory) -> Option<Reached> {
        Reached::in_file(directory).or_else(|| {
            let entries = journal::entries(directory).chain(directory.head().and_then(|head| head.entry()));
            let uncertain = Reached {
                boot: Some(0),
                ..Reached::default()
            };
            Some(uncertain.after(&entries.max_by_key(|entry| entry.index)?))
        })
    }

    fn in_file(directory: &Directory) -> Option<Reached> {
        let bytes = fs::read(directory.path().join(NAME)).ok()?;
        let place = |bytes: &[u8]| {
            let (reached, rest) = postcard::take_from_bytes::<Reached>(bytes.strip_prefix(MAGIC)?).ok()?;
            let sum = crc32fast::hash(&bytes[..bytes.len() - rest.len()]);
            rest.starts_with(&sum.to_le_bytes()).then_some(reached)
        };
        bytes
            .chunks(PLACE_BYTES)
            .filter_map(place)
            .max_by_key(|reached| reached.count)
    }

    /// The same node after `entry`.
    #[must_use]
    pub fn after(self, entry: &Entry) -> Reached {
        Reached {
            index: entry.index,
            term: entry.term,
            chain: entry.chain,
            time: entry.grant.until,
            ..self
        }
    }

    /// Whether the node has certainly run no later entry. If its host went down, it may have run some that were not on the disk yet.
    #[must_use]
    pub fn is_certain(&self) -> bool {
        self.boot.is_none_or(|then| then != 0 && then == boot())
    }

    /// Writes it into one of the three places. `runs_on`: the node may run later entries.
    pub(super) fn write(&mut self, file: &File, place: u64, runs_on: bool) -> io::Result<()> {
        (self.boot, self.count) = (runs_on.then(boot), self.count + 1);
        let mut bytes = postcard::to_extend(self, MAGIC.to_vec()).map_err(io::Error::other)?;
        let sum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&sum.to_le_bytes());
        file.write_all_at(&bytes, place * PLACE_BYTES as u64)
    }
}

/// Names this boot of the host; 0: the kernel does not say.
fn boot() -> u128 {
    static BOOT: OnceLock<u128> = OnceLock::new();
    let read = || fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
    let number = |id: String| u128::from_str_radix(&id.trim().replace('-', ""), 16).ok();
    *BOOT.get_or_init(|| read().and_then(number).unwrap_or_default())
}
