//! Where the bytes of the guest's files come from: a host's files as they are, the same with checks, or a backup.

use std::io;
use std::path::Path;
use std::sync::Arc;

use diskimage::{Contents, OnDisk};
use serde::{Deserialize, Serialize};

/// What reading a whole disk has shown.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Survey {
    pub identity: [u8; 32],
    pub blake3: Option<[u8; 32]>,
    /// Some of it is compressed or scattered.
    pub is_slow: bool,
}

pub(crate) trait Opener: Send + Sync {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn Contents>>;

    /// Stands for all that the file holds, once it was opened. `None`: its reads are not checked.
    fn digest(&self, _path: &Path) -> Option<[u8; 32]> {
        None
    }

    /// The survey of the disk with this `key`, which follows from the digests of its files.
    fn recall(&self, _key: [u8; 32]) -> Option<Survey> {
        None
    }

    fn remember(&self, _key: [u8; 32], _survey: Survey) {}

    /// Whether slow parts of a disk are unpacked ahead, because clients may wait for the guest.
    fn unpacks(&self) -> bool {
        true
    }
}

/// A host's files as they are.
pub(crate) struct Plain;

impl Opener for Plain {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn Contents>> {
        Ok(Arc::new(OnDisk::open(path)?))
    }
}

/// At most so many `bytes` from the start of `file`.
pub(super) fn read_start(file: &dyn Contents, bytes: u64) -> io::Result<Vec<u8>> {
    let mut start = vec![0; file.bytes().min(bytes) as usize];
    file.read(0, &mut start).map(|()| start)
}

/// Cuts a read of `file` at each multiple of `piece_bytes`.
pub(crate) fn read_by_pieces(
    (file, piece_bytes): (&dyn Contents, u64),
    (mut offset, mut rest): (u64, &mut [u8]),
    read: impl Fn(u64, &mut [u8]) -> io::Result<()>,
) -> io::Result<()> {
    if offset.saturating_add(rest.len() as u64) > file.bytes() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    while !rest.is_empty() {
        let (now, later) = rest.split_at_mut(rest.len().min((piece_bytes - offset % piece_bytes) as usize));
        read(offset, now)?;
        (offset, rest) = (offset + now.len() as u64, later);
    }
    Ok(())
}
