//! A sparse file in a tar archive, read in place (GNU tar's manual, "Sparse Formats"): a map names the runs that have data.

use std::io;
use std::sync::Arc;

use crate::contents::array;
use crate::{Contents, Slice};

const BLOCK_BYTES: u64 = 512;
/// They take 24 MiB of memory.
const RUNS_MAX: usize = 1 << 20;

/// A run's offset in the file, and its length.
type Map = Vec<[u64; 2]>;

struct Sparse {
    data: Slice,
    /// A run's start and end in the file, and its start in `data`.
    runs: Vec<[u64; 3]>,
    bytes: u64,
}

fn damaged() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "damaged: the map of a sparse file in the archive is wrong, or too long",
    )
}

/// The file whose old GNU header is at `header_at` of `archive`.
pub(crate) fn of_gnu(archive: &Slice, header_at: u64) -> io::Result<Slice> {
    let block: [u8; BLOCK_BYTES as usize] = array(archive, header_at)?;
    let header = tar::Header::from_byte_slice(&block);
    let gnu = header.as_gnu().ok_or_else(damaged)?;
    let (mut map, mut at, mut goes_on) = (Map::new(), header_at + BLOCK_BYTES, gnu.is_extended());
    let mut note = |runs: &[tar::GnuSparseHeader]| {
        for run in runs.iter().filter(|run| !run.is_empty()) {
            map.push([run.offset()?, run.length()?]);
        }
        (map.len() <= RUNS_MAX).then_some(()).ok_or_else(damaged)
    };
    note(&gnu.sparse)?;
    while goes_on {
        let mut more = tar::GnuExtSparseHeader::new();
        archive.read(at, more.as_mut_bytes())?;
        note(more.sparse())?;
        (at, goes_on) = (at + BLOCK_BYTES, more.is_extended());
    }
    let data = archive
        .part(at, header.entry_size()?)
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    joined(data, &map, gnu.real_size()?)
}

/// The file with these `keys` of pax, which begin with `GNU.sparse.`, and these `stored` bytes.
pub(crate) fn of_pax(keys: &[(String, String)], stored: &Slice) -> io::Result<Slice> {
    let values = |names: &'static [&str]| {
        keys.iter()
            .filter(|it| names.contains(&it.0.as_str()))
            .map(|it| it.1.as_str())
    };
    let number = |text: &str| text.parse::<u64>().map_err(|_| damaged());
    let bytes = number(values(&["realsize", "size"]).next().unwrap_or_default())?;
    let (numbers, start) = match values(&["major"]).next() {
        Some("1") => leading_map(stored)?,
        _ => (
            values(&["map", "offset", "numbytes"])
                .flat_map(|it| it.split(','))
                .map(number)
                .collect::<Result<_, _>>()?,
            0,
        ),
    };
    let data = stored
        .part(start, stored.bytes().saturating_sub(start))
        .ok_or_else(damaged)?;
    joined(data, numbers.as_chunks().0, bytes)
}

/// In format 1.0 the data begins with a number on each line: how many runs there are, and then the map. Returns it, and where it ends.
fn leading_map(stored: &Slice) -> io::Result<(Vec<u64>, u64)> {
    let (mut numbers, mut number, mut digits, mut at) = (Vec::new(), 0_u64, 0, 0);
    loop {
        for byte in array::<{ BLOCK_BYTES as usize }>(stored, at)? {
            match byte {
                b'0'..=b'9' if digits < 19 => (number, digits) = (10 * number + u64::from(byte - b'0'), digits + 1),
                b'\n' => numbers.push(std::mem::take(&mut number)),
                _ => return Err(damaged()),
            }
            digits *= u32::from(byte != b'\n');
            match numbers.first() {
                Some(count) if *count > RUNS_MAX as u64 => return Err(damaged()),
                Some(count) if numbers.len() as u64 > 2 * count => return Ok((numbers.split_off(1), at + BLOCK_BYTES)),
                _ => {}
            }
        }
        at += BLOCK_BYTES;
    }
}

fn joined(data: Slice, map: &[[u64; 2]], bytes: u64) -> io::Result<Slice> {
    let (mut runs, mut stored, mut before) = (Vec::new(), 0_u64, 0);
    for &[start, length] in map.iter().filter(|run| run[1] > 0) {
        // All but the last are whole blocks, so a short read needs few of them.
        let is_right =
            |end: &u64| start >= before && *end <= bytes && stored.is_multiple_of(BLOCK_BYTES) && runs.len() < RUNS_MAX;
        before = start.checked_add(length).filter(is_right).ok_or_else(damaged)?;
        runs.push([start, before, stored]);
        stored += length;
    }
    if stored > data.bytes() {
        return Err(damaged());
    }
    Ok(Slice::of(Arc::new(Sparse { data, runs, bytes })))
}

impl Sparse {
    /// The runs that end after `offset`.
    fn from(&self, offset: u64) -> &[[u64; 3]] {
        &self.runs[self.runs.partition_point(|[_, end, _]| *end <= offset)..]
    }
}

impl Contents for Sparse {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let last = offset.checked_add(buffer.len() as u64).filter(|it| *it <= self.bytes);
        let last = last.ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.fill(0);
        for &[start, end, stored] in self.from(offset).iter().take_while(|run| run[0] < last) {
            let (from, to) = (start.max(offset), end.min(last));
            self.data.read(
                stored + (from - start),
                &mut buffer[(from - offset) as usize..(to - offset) as usize],
            )?;
        }
        Ok(())
    }

    fn zeroes(&self, offset: u64) -> io::Result<u64> {
        Ok(self
            .from(offset)
            .first()
            .map_or(self.bytes, |run| run[0])
            .saturating_sub(offset))
    }
}
