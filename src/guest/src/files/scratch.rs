//! Parts of a guest's disks: what the guest wrote, as far as it is not in memory, and what was unpacked of an image.
//!
//! A node's file is part of its copy of the machine (`copy`). Any other one has no name, so it is gone when the process ends.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use machine::disk::{BLOCK_BYTES, Scratch};
use nix::fcntl::{FallocateFlags, PosixFadviseAdvice, fallocate, posix_fadvise};
use tracing::{debug, error};

/// EX_TEMPFAIL of sysexits.h: the service starts the node again.
const EXIT: i32 = 75;
/// Checksums that are allocated together.
const SUMS_AT_ONCE: usize = 1 << 16;
/// The guest's writes wait while a hole is made, so that has at most 4 MiB.
const PUNCHED_AT_ONCE: usize = 1024;

/// Tries to write a damaged block again, from elsewhere. Whether that was possible.
pub(crate) type Mend = Arc<dyn Fn(u32) -> bool + Send + Sync>;

/// The file. A read finds what was written, or ends the process.
pub(crate) struct ScratchFile {
    file: File,
    /// For messages.
    folder: PathBuf,
    /// CRC-32 of each block: the kernel may lose a page that it could not write, and tells nobody who reads it later. Without a
    /// lock, because the thread that stores checkpoints reads, too, and must not hold up the guest.
    sums: Box<[OnceLock<Box<[AtomicU32]>>]>,
    mend: Mutex<Option<Mend>>,
    /// Of a write-back, until a sync reports it. The kernel does so only once.
    failure: Mutex<Option<io::Error>>,
    unsynced_bytes: AtomicU64,
}

impl ScratchFile {
    pub(crate) fn create(folder: &Path) -> io::Result<ScratchFile> {
        Ok(ScratchFile::over(tempfile::tempfile_in(folder)?, folder))
    }

    /// `file` is in `folder`. Before a block that it has already can be read, it needs [`ScratchFile::expect`].
    pub(crate) fn over(file: File, folder: &Path) -> ScratchFile {
        ScratchFile {
            file,
            folder: folder.to_owned(),
            sums: (0..=u32::MAX as usize / SUMS_AT_ONCE)
                .map(|_| OnceLock::new())
                .collect(),
            mend: Mutex::default(),
            failure: Mutex::default(),
            unsynced_bytes: AtomicU64::new(0),
        }
    }

    /// The same file, opened for reading and without its lock.
    pub(crate) fn reader(&self) -> io::Result<File> {
        File::open(format!("/proc/self/fd/{}", self.file.as_raw_fd()))
    }

    /// From now on `mend` gets a chance before a read fails.
    pub(crate) fn mend_by(&self, mend: Mend) {
        *self.mend.lock().unwrap_or_else(PoisonError::into_inner) = Some(mend);
    }

    /// Block `number` should have this checksum.
    pub(crate) fn expect(&self, number: u32, sum: u32) {
        self.sum(number).store(sum, Ordering::Release);
    }

    /// The checksum that block `number` should have.
    pub(crate) fn expected(&self, number: u32) -> u32 {
        self.sum(number).load(Ordering::Acquire)
    }

    /// Reads blocks, and checks them.
    pub(crate) fn load(&self, first: u32, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset(first))?;
        self.check(first, buffer)
    }

    /// The same block by block, each with a second chance.
    fn load_mended(&self, first: u32, buffer: &mut [u8]) -> io::Result<()> {
        let mend = self.mend.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for (number, block) in (first..).zip(buffer.chunks_mut(BLOCK_BYTES)) {
            match self.load(number, block) {
                Err(_) if mend.as_ref().is_some_and(|mend| mend(number)) => self.load(number, block)?,
                loaded => loaded?,
            }
        }
        Ok(())
    }

    /// Writes all of it to another file. That is possible only once.
    pub(crate) fn copy_to(&self, mut other: File) -> io::Result<()> {
        io::copy(&mut &self.file, &mut other)?;
        other.sync_all()
    }

    /// Waits until all that was written is on the disk.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        failure.take().map_or_else(|| self.sync_data(), Err)
    }

    /// The same in the middle of much writing. The log's commits would wait behind gigabytes that the kernel writes at once.
    pub(crate) fn write_back(&self) {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        *failure = self.sync_data().err().or(failure.take());
    }

    /// The caller has the lock of `failure`.
    fn sync_data(&self) -> io::Result<()> {
        let (bytes, synced) = (self.unsynced_bytes(), self.file.sync_data());
        self.unsynced_bytes.fetch_sub(bytes, Ordering::Relaxed);
        synced
    }

    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.unsynced_bytes.load(Ordering::Relaxed)
    }

    /// Writes blocks, the first of them at `first`.
    pub(crate) fn store(&self, first: u32, contents: &[u8]) -> io::Result<()> {
        self.file.write_all_at(contents, offset(first))?;
        self.unsynced_bytes.fetch_add(contents.len() as u64, Ordering::Relaxed);
        for (sum, of_block) in self.sums(first, contents) {
            sum.store(of_block, Ordering::Release);
        }
        Ok(())
    }

    /// Takes these blocks, which are on the disk, out of the host's cache.
    pub(crate) fn uncache(&self, numbers: &[u32]) {
        for run in numbers.chunk_by(|number, next| number + 1 == *next) {
            let (at, bytes) = (offset(run[0]).cast_signed(), (run.len() * BLOCK_BYTES) as i64);
            let _ = posix_fadvise(&self.file, at, bytes, PosixFadviseAdvice::POSIX_FADV_DONTNEED); // it is only advice
        }
    }

    /// Makes holes of these ascending blocks. A file system that cannot do that keeps them.
    pub(crate) fn discard(&self, numbers: &[u32]) {
        let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        let punch = |run: &[u32]| {
            fallocate(
                &self.file,
                mode,
                offset(run[0]).cast_signed(),
                (run.len() * BLOCK_BYTES) as i64,
            )
        };
        let runs = numbers.chunk_by(|number, next| number + 1 == *next);
        if let Err(error) = runs.flat_map(|run| run.chunks(PUNCHED_AT_ONCE)).try_for_each(punch) {
            debug!(%error, "free blocks keep their space");
        }
    }

    fn sum(&self, number: u32) -> &AtomicU32 {
        let (chunk, place) = (number as usize / SUMS_AT_ONCE, number as usize % SUMS_AT_ONCE);
        let sums = self.sums[chunk].get_or_init(|| (0..SUMS_AT_ONCE).map(|_| AtomicU32::new(0)).collect());
        &sums[place]
    }

    /// The place of each block's checksum, and what it should be.
    fn sums<'a>(&'a self, first: u32, blocks: &'a [u8]) -> impl Iterator<Item = (&'a AtomicU32, u32)> {
        let blocks = (first..).zip(blocks.chunks(BLOCK_BYTES));
        blocks.map(|(number, block)| (self.sum(number), crc32fast::hash(block)))
    }

    fn check(&self, first: u32, blocks: &[u8]) -> io::Result<()> {
        match self
            .sums(first, blocks)
            .all(|(sum, found)| sum.load(Ordering::Acquire) == found)
        {
            true => Ok(()),
            false => Err(io::Error::other("the file does not hold what was written to it")),
        }
    }

    fn done(&self, what: &str, result: io::Result<()>) {
        if let Err(error) = result {
            let folder = self.folder.display();
            end(&format!(
                "{folder}: a part of the guest's disk cannot be {what}: {error}"
            ));
        }
    }
}

impl Scratch for ScratchFile {
    fn read(&self, first: u32, buffer: &mut [u8]) {
        let read = self.load(first, buffer).or_else(|_| self.load_mended(first, buffer));
        self.done("read back", read);
    }

    fn write(&self, first: u32, contents: &[u8]) {
        self.done("stored", self.store(first, contents));
    }
}

/// A file that has other users beside the disks.
pub(crate) struct Shared(pub(crate) Arc<ScratchFile>);

impl Scratch for Shared {
    fn read(&self, first: u32, buffer: &mut [u8]) {
        self.0.read(first, buffer);
    }

    fn write(&self, first: u32, contents: &[u8]) {
        self.0.write(first, contents);
    }
}

fn offset(number: u32) -> u64 {
    u64::from(number) * BLOCK_BYTES as u64
}

/// This host failed in the middle of an entry: the process ends before anything that was computed without its disk can leave. The
/// other nodes go on. (A panic would be taken for a failure of the machine, and only this node's machine would have it.)
pub(super) fn end(why: &str) -> ! {
    error!("{why}; this process exits because its guest cannot continue; see docs/how-to/damage.md");
    std::process::exit(EXIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let scratch = ScratchFile::create(&std::env::temp_dir()).unwrap();
        for number in [0, 1, 2, SUMS_AT_ONCE as u32] {
            scratch.write(number, &[number as u8 + 1; BLOCK_BYTES]);
        }
        scratch.write(1, &[9; BLOCK_BYTES]);
        let mut blocks = [0; 3 * BLOCK_BYTES];
        scratch.read(0, &mut blocks);
        assert_eq!([0, 1, 2].map(|block| blocks[block * BLOCK_BYTES]), [1, 9, 3]);
        let sectors = std::os::unix::fs::MetadataExt::blocks(&scratch.file.metadata().unwrap());
        assert!(sectors < 200, "a sparse file, not {sectors} sectors");
    }

    #[test]
    fn a_page_that_the_host_lost_is_noticed() {
        let scratch = ScratchFile::create(&std::env::temp_dir()).unwrap();
        (0..4).for_each(|number| scratch.write(number, &[7; BLOCK_BYTES]));
        let mut blocks = [7; 4 * BLOCK_BYTES];
        assert!(scratch.check(0, &blocks).is_ok());
        blocks[3 * BLOCK_BYTES..].fill(0);
        assert!(scratch.check(0, &blocks).is_err() && scratch.check(0, &blocks[..3 * BLOCK_BYTES]).is_ok());
    }
}
