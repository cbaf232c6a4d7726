//! Disk images, opened where they lie: whatever their format, the guest and the digests see only the disk.
//!
//! An image must not change while a node runs: what the guest writes goes into the machine's state, never into the image. Its
//! contents are hashed at the first start, and all nodes must have the same.
//!
//! A guest pays for a read by its length ([`machine::devices::virtio`]), so no read may take the host much longer than that. What is
//! compressed or scattered in an image is therefore put into a file while it is hashed, and read from there.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use diskimage::{Contents, Format, Hashes, ImageError, OnDisk, PIECE_BYTES, Slice};
use machine::disk::{BLOCK_BYTES, Disk, IMAGE_BYTES_MAX, IN_MEMORY_MAX, Image, Scratch, Slots};

use super::images::{unreadable, unusable};
use super::opener::{Opener, Plain, Survey};
use super::scratch::{self, ScratchFile};
use super::{chain, progress, unpacked};
use crate::settings::{self, ConfigError};
use crate::state::DeviceConfig;

/// What to do about an image that contradicts itself.
const DAMAGED: &str = "get the image again: it is damaged or incomplete";
/// What to do about one that is not read here.
const CONVERT: &str = "only if you trust it, convert it with `qemu-img convert -O qcow2 IMAGE NEW`: \
                       that copies into NEW any file of this host that the image names";

const PIECE: u64 = PIECE_BYTES as u64;

/// A disk image on this host.
struct FileImage {
    path: PathBuf,
    contents: Box<dyn Contents>,
    unpacked: Unpacked,
}

/// Pieces of an image that would be slow to read there.
#[derive(Default)]
struct Unpacked {
    /// Each at its place on the disk.
    file: Option<ScratchFile>,
    pieces: BTreeSet<u64>,
}

impl Unpacked {
    fn keep(&mut self, folder: &Path, offset: u64, piece: &[u8]) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(ScratchFile::create(folder)?),
        };
        let mut blocks = piece.to_vec();
        blocks.resize(piece.len().next_multiple_of(BLOCK_BYTES), 0);
        file.store(block(offset), &blocks)?;
        self.pieces.insert(offset / PIECE);
        Ok(())
    }

    /// Reads from piece `offset / PIECE`, if it is here.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let Some(file) = self.file.as_ref().filter(|_| self.pieces.contains(&(offset / PIECE))) else {
            return false;
        };
        let start = offset as usize % BLOCK_BYTES;
        let mut blocks = vec![0; (start + buffer.len()).next_multiple_of(BLOCK_BYTES)];
        file.read(block(offset), &mut blocks);
        buffer.copy_from_slice(&blocks[start..][..buffer.len()]);
        true
    }
}

fn block(offset: u64) -> u32 {
    u32::try_from(offset / BLOCK_BYTES as u64).expect("no image is longer than its blocks can be counted")
}

impl Image for FileImage {
    fn bytes(&self) -> u64 {
        self.contents.bytes()
    }

    /// If the host's disk fails, or somebody shortened the image, this node cannot go on; the others can.
    fn read(&self, offset: u64, buffer: &mut [u8]) {
        let (mut offset, mut rest) = (offset, buffer);
        while !rest.is_empty() {
            let in_piece = match self.unpacked.file {
                Some(_) => (PIECE - offset % PIECE) as usize,
                None => rest.len(),
            };
            let (now, later) = rest.split_at_mut(in_piece.min(rest.len()));
            if !self.unpacked.read(offset, now)
                && let Err(error) = self.contents.read(offset, now)
            {
                let (path, length) = (self.path.display(), now.len());
                scratch::end(&format!("{path}: {length} bytes at {offset} cannot be read: {error}"));
            }
            offset += now.len() as u64;
            rest = later;
        }
    }

    fn try_read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        self.contents.read(offset, buffer).is_ok()
    }

    fn zeroes(&self, offset: u64) -> u64 {
        self.contents.zeroes(offset).unwrap_or(0)
    }
}

/// A disk of the settings.
///
/// Release 0.1.0 took every file that it did not know for a raw disk, and did not look for missing parts. Its machines keep their disks.
pub(super) struct Opened {
    pub disk: Disk,
    /// Why no machine may get this disk anew.
    pub objection: Option<ConfigError>,
    /// The file as a raw disk, if it may have been taken for one.
    as_raw: LazyLock<Option<Disk>, Box<dyn FnOnce() -> Option<Disk> + Send>>,
}

impl Opened {
    /// Opens a disk and hashes it. `folder`: where what is written to it goes.
    pub(super) fn new(opener: &Arc<dyn Opener>, disk: &settings::Disk, folder: &Path) -> Result<Opened, ConfigError> {
        let (settings, directory, later) = (disk.clone(), folder.to_owned(), Arc::clone(opener));
        let as_raw = move || {
            let file = file_by(&*later, &settings.image).ok().filter(was_taken_for_raw)?;
            hashed(&Plain, &settings, Box::new(file), &directory).ok()
        };
        let read = chain::open(&**opener, disk, folder).and_then(|chain| {
            match hashed(&**opener, disk, chain.contents, folder) {
                Ok(disk) => Ok((disk, chain.objection)),
                Err(error) => Err(chain.objection.unwrap_or(error)),
            }
        });
        let (disk, objection) = match read {
            Err(error @ (ConfigError::Unusable { .. } | ConfigError::OtherFile { .. }))
                if let Some(disk) = as_raw() =>
            {
                (disk, Some(error))
            }
            read => read?,
        };
        Ok(Opened {
            disk,
            objection,
            as_raw: LazyLock::new(Box::new(as_raw)),
        })
    }

    /// The disk for a guest that has had the outline `known`.
    pub(super) fn for_guest(&self, known: Option<&DeviceConfig>) -> &Disk {
        let lacking = known.filter(|known| !known.has_disk(&self.disk));
        lacking
            .and_then(|known| self.as_raw.as_ref().filter(|raw| known.has_disk(raw)))
            .unwrap_or(&self.disk)
    }
}

fn was_taken_for_raw(file: &Slice) -> bool {
    file.bytes().is_multiple_of(512) && matches!(Format::of(file), Ok(Format::Vhd) | Err(ImageError::NotADisk { .. }))
}

/// Reads all of a disk, unless the `opener` knows the result.
fn survey(
    opener: &dyn Opener,
    disk: &settings::Disk,
    contents: &dyn Contents,
    folder: &Path,
) -> io::Result<(Survey, Unpacked)> {
    let files: Option<Vec<_>> = [&disk.image]
        .into_iter()
        .chain(&disk.backing)
        .map(|path| opener.digest(path))
        .collect();
    let settings =
        files.and_then(|files| postcard::to_stdvec(&(files, disk.raw, &disk.member, disk.blake3.is_some())).ok());
    let (key, mut unpacked, mut is_slow) = (settings.map(|it| blake3::hash(&it).into()), Unpacked::default(), false);
    if let Some(known) = key
        .and_then(|key| opener.recall(key))
        .filter(|it| !it.is_slow || !opener.unpacks())
    {
        return Ok((known, unpacked));
    }
    let keep = |offset, piece: &[u8]| {
        is_slow = true;
        if opener.unpacks() {
            unpacked.keep(folder, offset, piece)
        } else {
            Ok(())
        }
    };
    let meter = progress::begin("reading", &disk.image);
    let Hashes { identity, blake3 } = diskimage::hash(contents, disk.blake3.is_some(), keep, &meter)?;
    let survey = Survey {
        identity,
        blake3,
        is_slow,
    };
    key.into_iter().for_each(|key| opener.remember(key, survey));
    Ok((survey, unpacked))
}

fn hashed(
    opener: &dyn Opener,
    disk: &settings::Disk,
    contents: Box<dyn Contents>,
    folder: &Path,
) -> Result<Disk, ConfigError> {
    let path = disk.image.clone();
    if contents.bytes() > IMAGE_BYTES_MAX {
        // Before it is hashed: a few bytes can say that a disk is as long as that.
        let what = format!(
            "the disk has {} bytes; the limit is {IMAGE_BYTES_MAX}",
            contents.bytes()
        );
        return Err(unusable(&path, what, "name a disk image as guest.disk.image"));
    }
    let (Survey { identity, blake3, .. }, unpacked) =
        survey(opener, disk, &*contents, folder).map_err(|error| unreadable_image(&path, &error.into()))?;
    if let (Some(expected), Some(found)) = (disk.blake3, blake3)
        && expected.0 != found
    {
        return Err(ConfigError::OtherFile {
            file: path,
            expected: expected.to_string(),
            found: hex::encode(found),
        });
    }
    let slots = if disk.read_only {
        Slots::in_memory() // none is used
    } else {
        let fix = "create this directory (a node's is state_dir), or use one that this user may write to, on a disk with free space";
        let scratch = ScratchFile::create(folder).map_err(|error| unreadable(folder, error, fix))?;
        Slots::new(Box::new(scratch), IN_MEMORY_MAX)
    };
    let opened = Disk {
        image: Arc::new(FileImage {
            path,
            contents,
            unpacked,
        }),
        digest: identity,
        read_only: disk.read_only,
        written_bytes_max: disk.written_max_mb.map_or(u64::MAX, |mb| mb << 20),
        slots,
    };
    let image_bytes = opened.image.bytes();
    let bytes = disk.size_mb.map_or(image_bytes, |mb| mb << 20);
    if bytes < image_bytes {
        let what = format!(
            "a disk of {} MiB is larger than its size_mb",
            image_bytes.div_ceil(1 << 20)
        );
        return Err(unusable(&disk.image, what, "raise guest.disk.size_mb, or remove it"));
    }
    let opened = opened.with_length(bytes);
    let checked = opened.check();
    checked.map_err(|error| {
        unusable(
            &disk.image,
            error.to_string(),
            "name a whole disk image; `truncate -s %512 FILE` fills up the last sector of a raw one",
        )
    })?;
    Ok(opened)
}

/// Opens a disk without hashing it. `backing`: the images that it is based on, the nearest first.
///
/// # Errors
/// A file cannot be read, or is no image that a guest can have.
pub fn contents(image: &Path, backing: &[PathBuf]) -> Result<Box<dyn Contents>, ConfigError> {
    contents_of(&settings::Disk {
        image: image.to_owned(),
        backing: backing.to_vec(),
        ..settings::Disk::default()
    })
}

/// The same for a disk of the settings.
///
/// # Errors
/// See [`contents`].
pub fn contents_of(disk: &settings::Disk) -> Result<Box<dyn Contents>, ConfigError> {
    Ok(chain::open(&Plain, disk, &unpacked::temporary_directory())?.contents)
}

/// Opens a file.
///
/// # Errors
/// It cannot be read.
pub fn file(path: &Path) -> Result<OnDisk, ConfigError> {
    OnDisk::open(path).map_err(|error| unopened(path, error))
}

pub(super) fn file_by(opener: &dyn Opener, path: &Path) -> Result<Slice, ConfigError> {
    opener.open(path).map(Slice::of).map_err(|error| unopened(path, error))
}

fn unopened(path: &Path, error: io::Error) -> ConfigError {
    let fix = match path.iter().any(|part| part == "~") {
        true => "write the whole path: only a shell expands ~",
        false => "name a readable disk image",
    };
    unreadable(path, error, fix)
}

/// What is wrong with an image, and what to do.
pub(crate) fn unreadable_image(path: &Path, error: &ImageError) -> ConfigError {
    let fix = match error {
        ImageError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return unusable(path, "the image is cut off: the file ends too early".into(), DAMAGED);
        }
        ImageError::Io(error) if error.kind() == io::ErrorKind::StorageFull => {
            "free some space: a node unpacks images into its state_dir, and a command into TMPDIR or /var/tmp"
        }
        ImageError::Io(_) | ImageError::Damaged(_) => DAMAGED,
        ImageError::NotADisk { fix, .. } => fix,
        ImageError::Unsupported(_) => CONVERT,
        ImageError::Based { .. } => "name that image as backing, if you trust this one",
        ImageError::NotBased => "remove the last image from backing",
    };
    unusable(path, error.to_string(), fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Blake3;

    fn disk(image: &Path, backing: &[&Path]) -> settings::Disk {
        settings::Disk {
            image: image.to_owned(),
            backing: backing.iter().map(|path| (*path).to_owned()).collect(),
            read_only: true,
            ..settings::Disk::default()
        }
    }

    fn open(disk: &settings::Disk, folder: &Path) -> Result<Disk, ConfigError> {
        let opened = Opened::new(&(Arc::new(Plain) as _), disk, folder)?;
        opened.objection.map_or(Ok(opened.disk), Err)
    }

    /// A qcow2 image of 1 KiB that holds nothing of its own, with `name` below it.
    fn based_on(name: &str) -> Vec<u8> {
        let mut image = vec![0; 1024];
        let mut put = |at: usize, bytes: &[u8]| image[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, b"QFI\xfb\0\0\0\x02");
        put(8, &256_u64.to_be_bytes());
        put(16, &(name.len() as u32).to_be_bytes());
        put(20, &9_u32.to_be_bytes());
        put(24, &1024_u64.to_be_bytes());
        put(36, &1_u32.to_be_bytes());
        put(40, &512_u64.to_be_bytes());
        put(256, name.as_bytes());
        image
    }

    #[test]
    fn the_format_makes_no_difference() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let (raw, top) = (path("raw"), path("top"));
        std::fs::write(&raw, [7; 1024]).unwrap();
        std::fs::write(&top, based_on("/etc/shadow")).unwrap();
        let open = |disk: &settings::Disk| open(disk, folder.path());
        let (plain, layered) = (open(&disk(&raw, &[])).unwrap(), open(&disk(&top, &[&raw])).unwrap());
        assert_eq!(plain, layered);

        let mut other = disk(&raw, &[]);
        other.blake3 = Some(Blake3(blake3::hash(&[7; 1024]).into()));
        assert_eq!(open(&other).unwrap(), plain);
        other.blake3 = Some(Blake3([0; 32]));
        assert!(matches!(open(&other), Err(ConfigError::OtherFile { .. })));
    }

    #[test]
    fn what_is_slow_to_read_is_read_from_elsewhere() {
        let folder = tempfile::tempdir().unwrap();
        let (raw, path) = (folder.path().join("raw"), folder.path().join("scattered"));
        // Its second cluster of 512 bytes is in the file, the first one below.
        let mut image = based_on("raw");
        image.resize(2048, 0);
        image[512..520].copy_from_slice(&1024_u64.to_be_bytes());
        image[1032..1040].copy_from_slice(&1536_u64.to_be_bytes());
        image[1536..].fill(9);
        std::fs::write(&path, image).unwrap();
        std::fs::write(&raw, [7; 1024]).unwrap();
        let opened = open(&disk(&path, &[&raw]), folder.path()).unwrap();
        // It is not needed any more.
        std::fs::write(&path, []).unwrap();
        let mut bytes = [0; 1022];
        opened.image.read(1, &mut bytes);
        assert!(bytes[..511] == [7; 511] && bytes[511..] == [9; 511]);
    }

    #[test]
    fn an_image_cannot_name_a_file_of_this_host() {
        let folder = tempfile::tempdir().unwrap();
        let top = folder.path().join("top");
        std::fs::write(&top, based_on("/etc/shadow")).unwrap();
        let refused = open(&disk(&top, &[]), folder.path()).expect_err("nobody named /etc/shadow");
        assert!(refused.to_string().contains("/etc/shadow") && refused.fix().contains("if you trust"));
        std::fs::write(&top, "# Disk DescriptorFile\nRW 1 FLAT \"/etc/shadow\" 0\n").unwrap();
        let refused = open(&disk(&top, &[]), folder.path()).expect_err("it is in several files");
        assert!(refused.fix().contains("only if you trust"));
    }
}
