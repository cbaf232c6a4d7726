//! Disks: a base image that never changes, and over it the blocks the guest has written.
//!
//! [`Disk`] is the disk in a definition: an image and its digest. [`Overlay`] is the disk as the guest sees it, and part of
//! the machine's state: only written blocks are saved and digested, and the digest of the base image stands for the rest.
//! The virtio block device owns the overlay and moves the bytes; this module uses sectors only as a unit of length.
//!
//! A digest of the machine must not read gigabytes. So each written block and each group of blocks keeps its hash, and only
//! newly written blocks are hashed again.
//!
//! A guest may fill its disks. Only the contents that it wrote last are in memory, the others are in a [`Scratch`]; some 100 bytes
//! for each block remain. And it cannot write more than [`Disk::written_bytes_max`], which all nodes agree on.
//!
//! This module does not open files. The code that opens an image checks its digest and provides an [`Image`] and a [`Scratch`].
//! The code that stores checkpoints asks which blocks were written since the last one ([`Overlay::written_since`]).

mod overlay;
mod saved;
mod scratch;

#[cfg(test)]
mod test;

pub(crate) use overlay::frozen::FrozenBlocks;
pub(crate) use overlay::lost::Pattern;
pub use overlay::{Mark, Overlay};
pub use scratch::{Contents, Hold, IN_MEMORY_MAX, Lent, Scratch, Slot, Slots};
pub use scratch::{Hashed, Lender, Loans};

use crate::Digest;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Unit in which lengths of disks are given: an image is a whole number of them.
pub const SECTOR_BYTES: u64 = 512;
/// Unit in which written contents are kept, digested and saved.
pub const BLOCK_BYTES: usize = 4096;
/// Longest image, nearly 16 TiB: block numbers, and how many there are, have 32 bits.
pub const IMAGE_BYTES_MAX: u64 = u32::MAX as u64 * BLOCK_BYTES as u64;
/// The digest of what an empty CD drive holds.
pub(crate) const NO_CD: Digest = [0; 32];

/// The contents of a disk before anything was written. They never change.
pub trait Image: Send + Sync {
    /// Length in bytes; always the same.
    fn bytes(&self) -> u64;

    /// Reads `buffer.len()` bytes at `offset`. The range is inside the image.
    fn read(&self, offset: u64, buffer: &mut [u8]);

    /// The same, but returns false where the host would have to give up.
    fn try_read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        self.read(offset, buffer);
        true
    }

    /// How many bytes from `offset` on are known to be zero without reading them. It depends on the host, so no guest may notice it.
    fn zeroes(&self, _offset: u64) -> u64 {
        0
    }
}

/// An image in memory.
impl Image for Vec<u8> {
    fn bytes(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) {
        let start = usize::try_from(offset).expect("inside the image, which is in memory");
        buffer.copy_from_slice(&self[start..start + buffer.len()]);
    }
}

/// An image with another length: zeroes follow its end.
struct Padded {
    image: Arc<dyn Image>,
    bytes: u64,
}

impl Padded {
    /// Clears what lies beyond the image, and returns the rest of `buffer`.
    fn pad<'a>(&self, offset: u64, buffer: &'a mut [u8]) -> Option<&'a mut [u8]> {
        let inside = self.image.bytes().saturating_sub(offset).min(buffer.len() as u64);
        let (inside, beyond) = buffer.split_at_mut(inside as usize);
        beyond.fill(0);
        Some(inside).filter(|it| !it.is_empty())
    }
}

impl Image for Padded {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) {
        if let Some(inside) = self.pad(offset, buffer) {
            self.image.read(offset, inside);
        }
    }

    fn try_read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        self.pad(offset, buffer)
            .is_none_or(|inside| self.image.try_read(offset, inside))
    }

    fn zeroes(&self, offset: u64) -> u64 {
        let left = self.bytes.saturating_sub(offset);
        match offset < self.image.bytes() {
            true => self.image.zeroes(offset).min(left),
            false => left,
        }
    }
}

/// A disk in a definition. Two are equal if a guest cannot tell them apart, whatever holds the bytes.
#[derive(Clone)]
pub struct Disk {
    /// The contents at power on.
    pub image: Arc<dyn Image>,
    /// Stands for what the image holds, whatever holds the bytes; who opened it has hashed them.
    pub digest: Digest,
    /// The guest cannot write.
    pub read_only: bool,
    /// What written blocks may count ([`Overlay::written_bytes`]). A write beyond that fails.
    pub written_bytes_max: u64,
    /// Where they are that are not in memory.
    pub slots: Arc<Slots>,
}

impl Disk {
    /// A disk whose contents are in memory, without a quota.
    pub fn from_bytes(bytes: Vec<u8>, read_only: bool) -> Self {
        Disk {
            digest: blake3::hash(&bytes).into(),
            image: Arc::new(bytes),
            read_only,
            written_bytes_max: u64::MAX,
            slots: Slots::in_memory(),
        }
    }

    /// The same disk with a length of `bytes`. Beyond the end of its image it holds zeroes.
    #[must_use]
    pub fn with_length(mut self, bytes: u64) -> Self {
        if bytes != self.image.bytes() {
            let image = self.image;
            self.image = Arc::new(Padded { image, bytes });
        }
        self
    }

    /// What a CD drive holds: `cd`, or a disk that stands for none.
    pub(crate) fn in_cd_drive(cd: Option<&Disk>) -> Disk {
        let unwritable = |cd: &Disk| Disk {
            written_bytes_max: 0,
            ..cd.clone()
        };
        cd.map(unwritable).unwrap_or_else(|| Disk {
            digest: NO_CD,
            ..Disk::from_bytes(vec![0; SECTOR_BYTES as usize], true)
        })
    }

    /// Whether `other` can take its place in a running machine: it has the same contents, and neither less room nor a lower quota.
    pub(crate) fn can_become(&self, other: &Disk) -> bool {
        (self.digest, self.read_only) == (other.digest, other.read_only)
            && self.image.bytes() <= other.image.bytes()
            && self.written_bytes_max <= other.written_bytes_max
    }

    /// Whether a guest can have such a disk.
    pub fn check(&self) -> Result<(), DiskError> {
        let bytes = self.image.bytes();
        if bytes == 0 || !bytes.is_multiple_of(SECTOR_BYTES) {
            return Err(DiskError::Length { bytes });
        }
        if bytes > IMAGE_BYTES_MAX {
            return Err(DiskError::TooLong { bytes });
        }
        Ok(())
    }
}

impl Overlay {
    /// The bytes that the guest has read and written in this process. They are neither saved nor digested.
    pub fn traffic(&self) -> [u64; 2] {
        self.traffic.each_ref().map(|bytes| bytes.load(Relaxed))
    }

    pub(crate) fn count_read(&self, piece: &[u8]) {
        self.traffic[0].fetch_add(piece.len() as u64, Relaxed);
    }

    pub(crate) fn count_write(&self, piece: &[u8]) {
        self.traffic[1].fetch_add(piece.len() as u64, Relaxed);
    }

    /// As [`Image::zeroes`].
    pub fn zeroes(&self, offset: u64) -> u64 {
        let written = u32::try_from(offset / BLOCK_BYTES as u64)
            .ok()
            .and_then(|first| self.first_block_from(first));
        let end = written.map_or(self.bytes(), |number| u64::from(number) * BLOCK_BYTES as u64);
        self.disk().image.zeroes(offset).min(end.saturating_sub(offset))
    }
}

impl PartialEq for Disk {
    fn eq(&self, other: &Self) -> bool {
        let parts = |disk: &Disk| (disk.digest, disk.image.bytes(), disk.read_only, disk.written_bytes_max);
        parts(self) == parts(other)
    }
}

impl Eq for Disk {}

impl fmt::Debug for Disk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Disk")
            .field("bytes", &self.image.bytes())
            .field("digest", &blake3::Hash::from_bytes(self.digest).to_hex())
            .field("read_only", &self.read_only)
            .field("written_bytes_max", &self.written_bytes_max)
            .finish()
    }
}

/// What is wrong with a disk, an access, or a saved overlay.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// No disk has such a length.
    #[error("an image of {bytes} bytes; it must be a multiple of {SECTOR_BYTES}, and not empty")]
    Length {
        /// Length of the image.
        bytes: u64,
    },
    /// Block numbers end before the image does.
    #[error("an image of {bytes} bytes, at most {IMAGE_BYTES_MAX} are possible")]
    TooLong {
        /// Length of the image.
        bytes: u64,
    },
    /// An access that is not inside the disk.
    #[error("{length} bytes at offset {offset} are outside of the disk, which has {bytes} bytes")]
    Outside {
        /// First byte.
        offset: u64,
        /// How many.
        length: u64,
        /// Length of the disk.
        bytes: u64,
    },
    /// A write to a disk that takes none.
    #[error("the disk is read-only")]
    ReadOnly,
    /// The quota is used up.
    #[error("the guest may not write more than {} MiB to the disk", bytes_max >> 20)]
    Full {
        /// The quota.
        bytes_max: u64,
    },
    /// A saved overlay belongs to another base image.
    #[error("saved with another base image")]
    OtherImage,
    /// A saved overlay does not decode.
    #[error("the saved overlay is incomplete or too long")]
    Malformed,
    /// A saved overlay decodes to something that can never be.
    #[error("impossible block {number}: {reason}")]
    Impossible {
        /// Number of the block.
        number: u32,
        /// What is wrong with it.
        reason: &'static str,
    },
}
