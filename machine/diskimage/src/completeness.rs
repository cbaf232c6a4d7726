//! Finds disks that can be read, but that no guest could use: their own tables show that a part is missing.

use std::io;

use crate::contents::array;
use crate::inspect::has_file_system;
use crate::{Contents, Partition, Table, partitions};

/// Why a guest could not use a disk.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// Something on it reaches beyond its end.
    #[error("the image is cut off: {what} needs {needed} bytes, and goes beyond the end of the disk at {bytes}")]
    CutOff {
        /// What does.
        what: String,
        /// Where that ends.
        needed: u64,
        /// The disk's length.
        bytes: u64,
    },
    /// See [`Contents::ends_short`].
    #[error("the image is cut off: its file ends within a cluster")]
    EndsShort,
    /// Its partition table counts in other sectors.
    #[error("its partition table is for a sector size of 4096 bytes (4 KiB), and a guest's disks have sectors of 512")]
    LargeSectors,
}

/// What is wrong with `disk`, if anything is.
///
/// # Errors
/// It cannot be read.
pub fn flaw(disk: &dyn Contents) -> io::Result<Option<Flaw>> {
    if disk.ends_short()? {
        return Ok(Some(Flaw::EndsShort));
    }
    let bytes = disk.bytes();
    let field = |at: u64| {
        if at + 8 <= bytes {
            array::<8>(disk, at)
        } else {
            Ok([0; 8])
        }
    };
    let long = |at: u64| field(at).map(u64::from_le_bytes);
    let word = |at: u64| long(at).map(|it| it & 0xffff_ffff);
    let has_gpt = field(512)? == *b"EFI PART";
    if !has_gpt && field(4096)? == *b"EFI PART" {
        return Ok(Some(Flaw::LargeSectors));
    }
    // ECMA-119, 8.4.8
    let cd_bytes = if field(0x8000)?.starts_with(b"\x01CD001") {
        word(0x8050)? * 2048
    } else {
        0
    };
    let mut ends = vec![("the CD's file system".to_owned(), cd_bytes)];
    let (table, partitions) = match partitions::read(disk) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => (Some(Table::Gpt), Vec::new()),
        read => read?,
    };
    if table == Some(Table::Mbr) && cd_bytes == 0 && has_large_sectors(disk, &partitions)? {
        return Ok(Some(Flaw::LargeSectors));
    }
    // Within a CD, a partition may count padding that the image does not have.
    let partitions = partitions.iter().filter(|it| it.start >= cd_bytes);
    ends.extend(partitions.map(|it| (format!("partition {}", it.number), it.start.saturating_add(it.bytes))));
    if has_gpt && cd_bytes == 0 {
        // LastUsableLBA. Systems do without the copy of the table behind it.
        ends.push(("its GPT".to_owned(), long(512 + 48)?.saturating_mul(512)));
    }
    // s_magic, s_log_block_size and s_blocks_count_lo
    if table.is_none()
        && field(0x438)?.starts_with(&[0x53, 0xef])
        && let bits @ 0..=6 = word(0x418)?
    {
        ends.push(("its file system".to_owned(), word(0x404)? << (10 + bits)));
    }
    let beyond = ends.into_iter().find(|(_, needed)| *needed > bytes);
    Ok(beyond.map(|(what, needed)| Flaw::CutOff { what, needed, bytes }))
}

/// An MBR does not say how long its sectors are. They have 4 KiB if its partitions then fit the disk, and hold a file system only then. If
/// they hold none that is known, the first one begins at 1 MiB then, and they fill most of the disk.
fn has_large_sectors(disk: &dyn Contents, partitions: &[Partition]) -> io::Result<bool> {
    const FACTOR: u64 = 4096 / 512;
    let end = partitions
        .iter()
        .map(|it| (it.start + it.bytes) * FACTOR)
        .max()
        .unwrap_or(0);
    let holds = |factor: u64| {
        partitions.iter().try_fold(false, |any, it| {
            Ok::<_, io::Error>(any || has_file_system(disk, it.start * factor)?)
        })
    };
    let is_usual = partitions.iter().any(|it| it.start * FACTOR == 1 << 20) && end > disk.bytes() / 2;
    Ok(end <= disk.bytes() && !holds(1)? && (is_usual || holds(FACTOR)?))
}
