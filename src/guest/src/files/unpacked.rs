//! Takes an image out of the compression and the archive around it. What cannot be read in place goes into a file without a name.

use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use diskimage::{Archive, Compression, Contents, ImageError, OnDisk, Slice};
use machine::disk::IMAGE_BYTES_MAX;

use super::disks::{self, unreadable_image};
use super::images::unusable;
use super::opener::{Opener, Plain};
use super::progress;
use crate::settings::ConfigError;

/// Unpacking leaves so much of the file system to others.
const SPARE_BYTES: u64 = 64 << 20;

/// A file's device, inode and time of change.
type FileId = (u64, u64, i64, i64);

/// What is unpacked and still in use: a command looks at an image, judges it and copies it, and xz takes minutes each time.
static IN_USE: Mutex<Vec<(FileId, Weak<OnDisk>)>> = Mutex::new(Vec::new());

/// The directory for a command's large temporary files. It is not /tmp, which may be in memory.
#[must_use]
pub fn temporary_directory() -> PathBuf {
    std::env::var_os("TMPDIR").map_or_else(|| "/var/tmp".into(), PathBuf::from)
}

/// Whether `path` is a compressed file.
#[must_use]
pub fn is_compressed(path: &Path) -> bool {
    OnDisk::open(path).is_ok_and(|file| compression(&file).is_some())
}

/// Who reads the file afterwards reports that it cannot be read.
fn compression(file: &dyn Contents) -> Option<Compression> {
    Compression::of(&diskimage::start(file).ok()?)
}

/// What the file `name` is called once it is unpacked.
#[must_use]
pub fn plain_name(name: &str) -> &str {
    match name.rsplit_once('.') {
        Some((stem, "gz" | "xz" | "zst" | "bz2")) if !stem.trim_matches('.').is_empty() => stem,
        _ => name,
    }
}

/// The file at `path`, unpacked into `directory` if it is compressed. While the result lives, it is not unpacked again.
///
/// # Errors
/// It cannot be read, is damaged, or does not fit.
pub fn file(path: &Path, directory: &Path) -> Result<Slice, ConfigError> {
    file_by(&Plain, path, directory)
}

fn file_by(opener: &dyn Opener, path: &Path, directory: &Path) -> Result<Slice, ConfigError> {
    let file = disks::file_by(opener, path)?;
    let failed = |error: io::Error| unreadable_image(path, &error.into());
    let Some(compression) = Compression::of(&diskimage::start(&file).map_err(failed)?) else {
        return Ok(file);
    };
    let unpack = || {
        compression
            .reader(&file)
            .and_then(|mut it| keep(&mut it, path, directory))
            .map_err(failed)
    };
    if opener.digest(path).is_some() {
        return Ok(Slice::of(unpack()?));
    }
    let id = path
        .metadata()
        .map(|it| (it.dev(), it.ino(), it.ctime(), it.ctime_nsec()))
        .map_err(failed)?;
    let mut in_use = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
    in_use.retain(|(_, file)| file.strong_count() > 0);
    if let Some(known) = in_use.iter().find(|it| it.0 == id).and_then(|it| it.1.upgrade()) {
        return Ok(Slice::of(known));
    }
    let unpacked = unpack()?;
    in_use.push((id, Arc::downgrade(&unpacked)));
    Ok(Slice::of(unpacked))
}

/// `file` as an archive, if it is one.
pub(crate) fn archive(file: &Slice) -> Result<Option<Archive>, ImageError> {
    Archive::begins(&diskimage::start(file)?)
        .then(|| Archive::read(file.clone()))
        .transpose()
}

/// The image at `path`, or this `file_name` of the archive there.
pub(crate) fn image(
    opener: &dyn Opener,
    path: &Path,
    file_name: Option<&str>,
    directory: &Path,
) -> Result<Slice, ConfigError> {
    let (file, failed) = (file_by(opener, path, directory)?, |error: ImageError| {
        unreadable_image(path, &error)
    });
    let Some(archive) = archive(&file).map_err(failed)? else {
        return match file_name {
            Some(_) => Err(unusable(
                path,
                "it is not an archive".into(),
                "remove guest.disk.member",
            )),
            None => Ok(file),
        };
    };
    let images = archive.images();
    let name = match (file_name, &images[..]) {
        (Some(name), _) if archive.has(name) => name,
        (None, [only]) => only,
        (_, []) => {
            let fix = "extract the image with `tar xf`; if the guest is to read the archive itself, set guest.disk.raw = true";
            return Err(unusable(
                path,
                "it is a tar archive in which no file is named like a disk image".into(),
                fix,
            ));
        }
        _ => {
            let fix = "name one as guest.disk.member; `quorate import` prints settings for all of them";
            return Err(unusable(
                path,
                format!("it is an archive with the disks {images:?}"),
                fix,
            ));
        }
    };
    let image = archive.file(name).expect("it lists only its own files").clone();
    match compression(&image) {
        Some(compression) => compression
            .reader(&image)
            .and_then(|mut it| Ok(Slice::of(keep(&mut it, path, directory)?)))
            .map_err(|error| failed(error.into())),
        None => Ok(image),
    }
}

fn keep(stream: &mut dyn Read, path: &Path, directory: &Path) -> io::Result<Arc<OnDisk>> {
    let no_room = |why: String| {
        io::Error::new(
            io::ErrorKind::StorageFull,
            format!("it cannot be unpacked into {}: {why}", directory.display()),
        )
    };
    let file = tempfile::tempfile_in(directory).map_err(|error| no_room(error.to_string()))?;
    let meter = progress::begin("unpacking", path);
    let written = diskimage::write_sparse(stream, &file, |bytes| {
        meter(bytes);
        let space = nix::sys::statvfs::fstatvfs(&file)?;
        if bytes > IMAGE_BYTES_MAX {
            Err(io::Error::other(format!("it holds more than {IMAGE_BYTES_MAX} bytes")))
        } else if space.blocks() > 0 && space.blocks_available() * space.fragment_size() < SPARE_BYTES {
            Err(no_room("the file system is full".to_owned()))
        } else {
            Ok(())
        }
    });
    match written {
        Err(error) if error.kind() != io::ErrorKind::StorageFull => {
            Err(io::Error::new(error.kind(), format!("it does not unpack: {error}")))
        }
        written => written.and_then(|()| OnDisk::of(file)).map(Arc::new),
    }
}
