//! Bytes that can be read at any place: of a file, or of a disk that a file describes.

use std::fs::File;
use std::io::{self, Seek};
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::path::Path;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// Bytes that do not change while they are read.
pub trait Contents: Send + Sync {
    /// How many there are.
    fn bytes(&self) -> u64;

    /// Reads `buffer.len()` bytes at `offset`.
    ///
    /// # Errors
    /// The range is not inside, or a host's disk fails.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// How many bytes from `offset` on are known to be zero without reading them; 0 says nothing about them.
    ///
    /// # Errors
    /// A host's disk fails.
    fn zeroes(&self, offset: u64) -> io::Result<u64> {
        let _ = offset;
        Ok(0)
    }

    /// Whether it takes much longer to read `length` bytes at `offset` than from a file: they must be unpacked, or are scattered.
    ///
    /// # Errors
    /// A host's disk fails.
    fn is_slow(&self, offset: u64, length: u64) -> io::Result<bool> {
        let _ = (offset, length);
        Ok(false)
    }

    /// How many bytes went into unpacking and came out of it so far: a short read may cost a long piece.
    fn unpacked_bytes(&self) -> u64 {
        0
    }

    /// Goes through an image's tables, without reading its data. A small file may say that it holds a huge disk.
    ///
    /// # Errors
    /// They name more than the file has, or a host's disk fails.
    fn check(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A file or a block device.
#[derive(Debug)]
pub struct OnDisk {
    file: File,
    bytes: u64,
}

impl OnDisk {
    /// Opens it.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn open(path: &Path) -> io::Result<OnDisk> {
        // Before it is opened: a pipe would wait for a writer.
        let kind = path.metadata()?.file_type();
        if !kind.is_file() && !kind.is_block_device() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "neither a file nor a block device",
            ));
        }
        let mut file = File::open(path)?;
        // The metadata of a device says 0.
        let bytes = file.seek(io::SeekFrom::End(0))?;
        Ok(OnDisk { file, bytes })
    }
}

impl Contents for OnDisk {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn zeroes(&self, offset: u64) -> io::Result<u64> {
        match seek(&self.file, SeekFrom::Data(offset)) {
            Ok(data) => Ok(data.min(self.bytes).saturating_sub(offset)),
            // lseek(2): there is no data after it.
            Err(Errno::NXIO) => Ok(self.bytes.saturating_sub(offset)),
            Err(Errno::INVAL) => Ok(0), // a file system or a device that knows no holes
            Err(errno) => Err(errno.into()),
        }
    }
}

impl Contents for Vec<u8> {
    fn bytes(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let start = usize::try_from(offset).map_err(|_| io::ErrorKind::UnexpectedEof)?;
        let rest = self.get(start..).and_then(|rest| rest.get(..buffer.len()));
        buffer.copy_from_slice(rest.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Fixed-size fields at `offset`.
pub(crate) fn array<const N: usize>(of: &dyn Contents, offset: u64) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    of.read(offset, &mut bytes)?;
    Ok(bytes)
}
