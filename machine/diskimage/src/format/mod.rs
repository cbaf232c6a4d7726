//! Formats that keep a disk in pieces: a table says of each piece where its bytes are.
//!
//! Each format is a [`Table`] in a file of its own; [`Pieces`] reads the disk through it. Tables stay in the file, and the kernel's
//! page cache keeps them: a look-up costs one read of some bytes. Who reads a packed disk again and again keeps what [`crate::hash`]
//! unpacked.

mod qcow2;
mod signatures;
mod vdi;
mod vhd;
mod vhdx;
mod vmdk;

use std::io::{self, Read};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::{DecompressorOxide, decompress, inflate_flags};

pub use qcow2::Backing;
pub use vmdk::{check_whole, flat_extent};

use crate::contents::array;
use crate::{Contents, ImageError};

const SECTOR_BYTES: u64 = 512;
/// Shorter pieces cost more for their look-ups than for their bytes.
const SCATTERED_BYTES: u64 = 16 << 10;
/// A piece of one byte, repeated, takes so much less: that is more than any image saves.
const PACKED_RATIO_MAX: u64 = 4096;
/// The longest piece of a format that compresses: those of qcow2.
const PACKED_PIECE_BYTES_MAX: u64 = 2 << 20;
/// A block of deflate takes time even if it is empty. A piece may have one for so many of its bytes; zlib's hold 16 KiB or more.
const DEFLATE_BLOCK_BYTES: usize = 1024;
/// And so many more, for writers that flush.
const DEFLATE_BLOCKS_SPARE: usize = 16;

/// Only qcow2 images are read through to their backing files.
const SNAPSHOT: ImageError = ImageError::NotADisk {
    what: "a differencing image (a snapshot) that needs its parent",
    fix: "delete or merge the machine's snapshots in its hypervisor, or export the machine, and name that image",
};

/// How a disk is kept in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// The disk itself.
    Raw,
    /// QEMU's.
    Qcow2,
    /// VMware's.
    Vmdk,
    /// VirtualBox's.
    Vdi,
    /// Virtual PC's and Azure's.
    Vhd,
    /// Hyper-V's.
    Vhdx,
}

/// The backing file that `file` names, if it is an overlay.
///
/// # Errors
/// Those of [`open`].
pub fn backing(file: &dyn Contents) -> Result<Option<Backing>, ImageError> {
    match Format::of(file)? {
        Format::Qcow2 => Ok(qcow2::Clusters::read(file)?.1),
        _ => Ok(None),
    }
}

/// The disk that `files` describe: an image, and those that it is based on, if any, in their order.
///
/// The name that an image has for the one below it is not used: a stranger's image could name any file of this host, and the guest
/// would read it.
///
/// # Errors
/// It is damaged, needs something that is not done here, or `files` are too few or too many.
pub fn open(files: Vec<Box<dyn Contents>>) -> Result<Box<dyn Contents>, ImageError> {
    let mut files = files.into_iter();
    let first = files.next().ok_or(ImageError::Damaged("there is no file"))?;
    let disk = open_as(None, first, &mut files)?;
    match files.next() {
        Some(_) => Err(ImageError::NotBased),
        None => Ok(disk),
    }
}

/// `format`: as the image above says.
fn open_as(
    format: Option<Format>,
    file: Box<dyn Contents>,
    below: &mut dyn Iterator<Item = Box<dyn Contents>>,
) -> Result<Box<dyn Contents>, ImageError> {
    let format = match format {
        Some(format) => format,
        None => Format::of(&*file)?,
    };
    Ok(match format {
        Format::Raw => file,
        Format::Vdi => Box::new(Pieces::new(vdi::Map::read(&*file)?, file, None)),
        Format::Vhd => vhd::open(file)?,
        Format::Vhdx => Box::new(Pieces::new(vhdx::Blocks::read(&*file)?, file, None)),
        Format::Vmdk => Box::new(Pieces::new(vmdk::Grains::read(&*file)?, file, None)),
        Format::Qcow2 => {
            let (table, base) = qcow2::Clusters::read(&*file)?;
            let below = match base {
                None => None,
                Some(base) => {
                    let next = below.next().ok_or(ImageError::Based { name: base.name })?;
                    Some(open_as(base.format.filter(|it| *it == Format::Raw), next, below)?)
                }
            };
            Box::new(Pieces::new(table, file, below))
        }
    })
}

/// Where the bytes of a piece are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// They are all zero.
    Zeroes,
    /// As in the image below; zeroes if there is none.
    Below,
    /// In the file, from this offset on.
    At(u64),
    /// In the file, compressed: offset, at most so many bytes, and how.
    Packed(u64, u64, Packing),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Packing {
    /// RFC 1951.
    Deflate,
    /// RFC 1950.
    Zlib,
    /// RFC 8878.
    Zstd,
}

/// A format's table.
trait Table: Send + Sync {
    /// Whether sectors that the file's last piece lacks read as zeroes, as in QEMU. See [`Contents::ends_short`].
    const MAY_END_SHORT: bool = false;

    /// Length of the disk.
    fn disk_bytes(&self) -> u64;

    /// Length of a piece: at least a sector.
    fn piece_bytes(&self) -> u64;

    /// Where piece `number` is, and how many pieces from there on are known to have the same entry.
    fn place(&self, file: &dyn Contents, number: u64) -> io::Result<(Place, u64)>;
}

/// Offset and length of a packed piece, and what is in it.
type Unpacked = ((u64, u64), Arc<[u8]>);

/// A disk in pieces.
struct Pieces<T> {
    table: T,
    file: Box<dyn Contents>,
    below: Option<Box<dyn Contents>>,
    /// The piece that was unpacked last, and where it is in the file: who reads on does not unpack it again.
    unpacked: Mutex<Option<Unpacked>>,
    unpacked_bytes: AtomicU64,
}

impl<T: Table> Pieces<T> {
    fn new(table: T, file: Box<dyn Contents>, below: Option<Box<dyn Contents>>) -> Pieces<T> {
        Pieces {
            table,
            file,
            below,
            unpacked: Mutex::default(),
            unpacked_bytes: AtomicU64::new(0),
        }
    }

    /// What the table says of piece `number`, unless the file was cut off there.
    fn place(&self, number: u64) -> io::Result<(Place, u64)> {
        let (place, count) = self.table.place(&*self.file, number)?;
        let end = self.file.bytes();
        let is_there = match place {
            Place::Zeroes | Place::Below => true,
            Place::At(at) if T::MAY_END_SHORT && end.is_multiple_of(SECTOR_BYTES) => at < end,
            Place::At(at) => at.saturating_add(self.bytes_of(number)) <= end,
            // Only unpacking tells where it ends.
            Place::Packed(at, ..) => at < end,
        };
        if !is_there {
            return Err(damaged("the image is cut off: the file ends too early"));
        }
        Ok((
            place,
            if matches!(place, Place::Zeroes | Place::Below) {
                count
            } else {
                1
            },
        ))
    }

    /// Length of piece `number`: the last one ends with the disk.
    fn bytes_of(&self, number: u64) -> u64 {
        let piece_bytes = self.table.piece_bytes();
        piece_bytes.min(self.bytes() - number * piece_bytes)
    }

    /// The image below ends where it ends; after that, there are zeroes.
    fn read_below(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let there = self.below.as_ref().map_or(0, |below| below.bytes());
        let length = there.saturating_sub(offset).min(buffer.len() as u64) as usize;
        let (inside, after) = buffer.split_at_mut(length);
        after.fill(0);
        match &self.below {
            Some(below) if !inside.is_empty() => below.read(offset, inside),
            _ => Ok(()),
        }
    }

    /// Reads a piece that begins at `at`, from `start` on. What its writer left out is zero.
    fn read_file(&self, at: u64, start: u64, buffer: &mut [u8]) -> io::Result<()> {
        let end = self.file.bytes();
        let length = (end - at).saturating_sub(start).min(buffer.len() as u64) as usize;
        let (inside, after) = buffer.split_at_mut(length);
        after.fill(0);
        match inside {
            [] => Ok(()),
            inside => self.file.read(at + start, inside),
        }
    }

    fn unpack(&self, offset: u64, length: u64, packing: Packing) -> io::Result<Arc<[u8]>> {
        let last = || self.unpacked.lock().unwrap_or_else(PoisonError::into_inner);
        let place = (offset, length);
        if let Some((_, bytes)) = last().as_ref().filter(|(last, _)| *last == place) {
            return Ok(Arc::clone(bytes));
        }
        let piece_bytes = self.table.piece_bytes();
        if piece_bytes > PACKED_PIECE_BYTES_MAX || length > 2 * PACKED_PIECE_BYTES_MAX {
            return Err(damaged("a compressed cluster is too long"));
        }
        // What follows the last piece may be shorter than a table can say.
        let length = length.min(self.file.bytes().saturating_sub(offset));
        let mut packed = vec![0; length as usize];
        self.file.read(offset, &mut packed)?;
        let mut bytes = vec![0; piece_bytes as usize];
        self.unpacked_bytes.fetch_add(length + piece_bytes, Relaxed);
        unpack(packing, &packed, &mut bytes)?;
        let bytes: Arc<[u8]> = bytes.into();
        *last() = Some((place, Arc::clone(&bytes)));
        Ok(bytes)
    }
}

impl<T: Table> Contents for Pieces<T> {
    fn bytes(&self) -> u64 {
        self.table.disk_bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let end = offset.checked_add(buffer.len() as u64);
        if end.is_none_or(|end| end > self.bytes()) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let piece_bytes = self.table.piece_bytes();
        let (mut offset, mut rest) = (offset, buffer);
        while !rest.is_empty() {
            let (number, start) = (offset / piece_bytes, offset % piece_bytes);
            let length = (piece_bytes - start).min(rest.len() as u64) as usize;
            let (piece, later) = rest.split_at_mut(length);
            match self.place(number)?.0 {
                Place::Zeroes => piece.fill(0),
                Place::Below => self.read_below(offset, piece)?,
                Place::At(at) => self.read_file(at, start, piece)?,
                Place::Packed(at, length, packing) => {
                    let bytes = self.unpack(at, length, packing)?;
                    piece.copy_from_slice(&bytes[start as usize..][..piece.len()]);
                }
            }
            offset += length as u64;
            rest = later;
        }
        Ok(())
    }

    fn zeroes(&self, offset: u64) -> io::Result<u64> {
        let piece_bytes = self.table.piece_bytes();
        let left = self.bytes().saturating_sub(offset);
        if left == 0 {
            return Ok(0);
        }
        let (place, count) = self.place(offset / piece_bytes)?;
        let length = count.saturating_mul(piece_bytes).saturating_sub(offset % piece_bytes);
        let length = length.min(left);
        Ok(match (place, &self.below) {
            (Place::Zeroes, _) | (Place::Below, None) => length,
            (Place::Below, Some(below)) if offset >= below.bytes() => length,
            (Place::Below, Some(below)) => below.zeroes(offset)?.min(length),
            (Place::At(at), _) => self.file.zeroes(at + offset % piece_bytes)?.min(length),
            (Place::Packed(..), _) => 0,
        })
    }

    fn is_slow(&self, offset: u64, length: u64) -> io::Result<bool> {
        let (piece_bytes, end) = (
            self.table.piece_bytes(),
            offset.saturating_add(length).min(self.bytes()),
        );
        let mut at = offset;
        while at < end {
            let (place, count) = self.place(at / piece_bytes)?;
            let next = (at / piece_bytes)
                .saturating_add(count)
                .saturating_mul(piece_bytes)
                .min(end);
            let is_slow = match (place, &self.below) {
                (Place::Packed(..), _) => true,
                (Place::At(_), _) => piece_bytes < SCATTERED_BYTES,
                (Place::Below, Some(below)) => below.is_slow(at, next - at)?,
                _ => false,
            };
            if is_slow {
                return Ok(true);
            }
            at = next;
        }
        Ok(false)
    }

    fn unpacked_bytes(&self) -> u64 {
        self.unpacked_bytes.load(Relaxed) + self.below.as_ref().map_or(0, |below| below.unpacked_bytes())
    }

    /// No two pieces have the same place in an honest file.
    fn check(&self) -> io::Result<()> {
        let piece_bytes = self.table.piece_bytes();
        // Twice, because writers round lengths up.
        let (mut number, mut left) = (0, self.file.bytes().saturating_mul(2));
        while number < self.bytes().div_ceil(piece_bytes) {
            let (place, count) = self.place(number)?;
            let stored = match place {
                Place::Zeroes | Place::Below => 0,
                Place::At(_) => self.bytes_of(number),
                // Its last sector may be shared with the next pieces.
                Place::Packed(_, length, _) => length.saturating_sub(SECTOR_BYTES).max(piece_bytes / PACKED_RATIO_MAX),
            };
            left = left
                .checked_sub(stored)
                .ok_or_else(|| damaged("it claims more data than its file size allows"))?;
            number += count;
        }
        self.below.as_ref().map_or(Ok(()), |below| below.check())
    }

    fn ends_short(&self) -> io::Result<bool> {
        let mut number = 0;
        while T::MAY_END_SHORT && number < self.bytes().div_ceil(self.table.piece_bytes()) {
            match self.place(number)? {
                (Place::At(at), _) if at + self.bytes_of(number) > self.file.bytes() => return Ok(true),
                (_, count) => number += count,
            }
        }
        self.below.as_ref().map_or(Ok(false), |below| below.ends_short())
    }
}

/// The entry of a table at `at`, and how many of the `left` entries from there on are the same. So empty space takes few look-ups.
fn run<const N: usize>(file: &dyn Contents, at: u64, left: u64) -> io::Result<([u8; N], u64)> {
    let mut entries = [[0; N]; 256];
    let there = (file.bytes().saturating_sub(at) / N as u64)
        .min(left)
        .clamp(1, entries.len() as u64);
    let entries = &mut entries[..there as usize];
    file.read(at, entries.as_flattened_mut())?;
    Ok((
        entries[0],
        entries.iter().take_while(|entry| **entry == entries[0]).count() as u64,
    ))
}

/// Fills `bytes` with what `packed` begins with; something else may follow it.
fn unpack(packing: Packing, packed: &[u8], bytes: &mut [u8]) -> io::Result<()> {
    let is_zlib = match packing {
        Packing::Zstd => return zstd::Decoder::with_buffer(packed)?.single_frame().read_exact(bytes),
        Packing::Deflate => false,
        Packing::Zlib => true,
    };
    let mut flags =
        inflate_flags::TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF | inflate_flags::TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY;
    if is_zlib {
        flags |= inflate_flags::TINFL_FLAG_PARSE_ZLIB_HEADER;
    }
    let (mut state, mut rest, mut length) = (DecompressorOxide::new(), packed, 0);
    for _ in 0..bytes.len() / DEFLATE_BLOCK_BYTES + DEFLATE_BLOCKS_SPARE {
        let (status, read, written) = decompress(&mut state, rest, bytes, length, flags);
        (rest, length) = (&rest[read..], length + written);
        match status {
            TINFLStatus::BlockBoundary => {}
            // The last grain of a VMDK ends with the disk.
            TINFLStatus::Done if length == bytes.len() || is_zlib => return Ok(()),
            _ => return Err(damaged("a cluster does not decompress")),
        }
    }
    Err(damaged("a compressed cluster has too many blocks"))
}

/// No two tables have the same place in an honest file, so its length limits how many look-ups a disk takes. `tables`: 0 is none.
fn check_room(file: &dyn Contents, tables: &[u64], table_bytes: u64) -> Result<(), ImageError> {
    let used = tables.iter().filter(|at| **at != 0).count() as u64;
    if used * table_bytes > file.bytes() {
        return Err(ImageError::Damaged("it has more tables than its file size allows"));
    }
    Ok(())
}

/// A damage that only a read finds.
fn damaged(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("damaged: {what}"))
}

/// Fixed-size fields of a header; a file that is too short is damaged.
fn header<const N: usize>(file: &dyn Contents) -> Result<[u8; N], ImageError> {
    match array(file, 0) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(ImageError::Damaged("the header is incomplete"))
        }
        other => Ok(other?),
    }
}

/// A number in `bytes`, which is long enough.
macro_rules! field {
    ($bytes:expr, $at:expr, $number:ty, $from:ident) => {{
        let mut field = [0; size_of::<$number>()];
        field.copy_from_slice(&$bytes[$at..][..size_of::<$number>()]);
        <$number>::$from(field)
    }};
}
use field;
