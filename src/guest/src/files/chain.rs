//! The files of one disk: its image, and the backing files that the settings name. They are held against what each header says.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use diskimage::{Backing, Contents, Flaw, Format, ImageError, Slice};

use super::disks::unreadable_image;
use super::images::unusable;
use super::in_use;
use super::opener::Opener;
use super::unpacked::{self, plain_name};
use crate::settings::{self, ConfigError};

/// libvirt's limit, too. Reading recurses through the chain.
const BACKING_FILES_MAX: usize = 200;

/// A disk that can be read.
pub(crate) struct Chain {
    pub contents: Box<dyn Contents>,
    /// Of its image.
    pub format: Format,
    /// Why it is not what its user means.
    pub objection: Option<ConfigError>,
}

impl Chain {
    fn raw(contents: impl Contents + 'static) -> Chain {
        Chain {
            contents: Box::new(contents),
            format: Format::Raw,
            objection: None,
        }
    }
}

/// Opens `disk` without hashing it. Compressed files are unpacked into `directory`.
pub(crate) fn open(opener: &dyn Opener, disk: &settings::Disk, directory: &Path) -> Result<Chain, ConfigError> {
    let in_use = || {
        [&disk.image]
            .into_iter()
            .chain(&disk.backing)
            .find_map(|it| in_use::objection(it))
    };
    // An image that changes may also seem damaged.
    let chain = open_files(opener, disk, directory).map_err(|error| in_use().unwrap_or(error))?;
    Ok(Chain {
        objection: in_use().or(chain.objection),
        ..chain
    })
}

fn open_files(opener: &dyn Opener, disk: &settings::Disk, directory: &Path) -> Result<Chain, ConfigError> {
    let path = disk.image.as_path();
    if path.as_os_str().is_empty() {
        return Ok(Chain::raw(Vec::new()));
    }
    if disk.raw {
        if disk.member.is_some() || !disk.backing.is_empty() {
            return Err(unusable(
                path,
                "a raw disk has no backing file and no member".into(),
                "remove guest.disk.raw",
            ));
        }
        return super::disks::file_by(opener, path).map(Chain::raw);
    }
    if disk.backing.len() > BACKING_FILES_MAX {
        let what = format!("it has more than {BACKING_FILES_MAX} backing files");
        return Err(unusable(path, what, "merge them with `qemu-img convert`"));
    }
    let mut files = vec![(path, unpacked::image(opener, path, disk.member.as_deref(), directory)?)];
    for path in &disk.backing {
        files.push((path, unpacked::image(opener, path, None, directory)?));
    }
    let mismatch = (1..files.len()).find_map(|below| mismatch(&files, below));
    let contents = match read(&files) {
        Ok(contents) => contents,
        Err(error) => return Err(mismatch.unwrap_or_else(|| blame(&files, &error))),
    };
    let failed = |error: ImageError| unreadable_image(path, &error);
    let flaw = diskimage::flaw(&*contents)
        .map_err(|error| failed(error.into()))?
        .map(|flaw| {
            let fix = match flaw {
                Flaw::LargeSectors => "copy its partitions to a disk with sectors of 512 bytes",
                Flaw::EndsShort => "get the image again, and its backing files",
                Flaw::CutOff { .. } => {
                    "get the image again; if only empty space is missing, lengthen it with `qemu-img resize`"
                }
            };
            unusable(path, flaw.to_string(), fix)
        });
    let parent = files
        .iter()
        .find_map(|(path, file)| Some(unreadable_image(path, &diskimage::check_whole(file).err()?)));
    let bytes = contents.bytes();
    let is_no_disk = disk.size_mb.is_none() && (bytes == 0 || !bytes.is_multiple_of(512));
    let unknown = is_no_disk.then(|| {
        let what =
            format!("it is cut off, or in an unknown format: it has {bytes} bytes, and a disk has sectors of 512");
        unusable(
            path,
            what,
            "get the image again; `file` tells its format, and `truncate -s %512` fills up a raw disk's last sector",
        )
    });
    Ok(Chain {
        contents,
        format: Format::of(&files[0].1).map_err(failed)?,
        objection: mismatch.or(parent).or(flaw).or(unknown),
    })
}

fn read(files: &[(&Path, Slice)]) -> Result<Box<dyn Contents>, ImageError> {
    let boxed = |(_, file): &(&Path, Slice)| -> Box<dyn Contents> { Box::new(file.clone()) };
    let contents = diskimage::open(files.iter().map(boxed).collect())?;
    contents.check()?;
    Ok(contents)
}

/// The lowest file from which the chain cannot be read is the one at fault.
fn blame(files: &[(&Path, Slice)], error: &ImageError) -> ConfigError {
    let own = |at: usize| Some(unreadable_image(files[at].0, &read(&files[at..]).err()?));
    (1..files.len())
        .rev()
        .find_map(own)
        .unwrap_or_else(|| unreadable_image(files[0].0, error))
}

/// Why file `below` is not the one that the header above it means. Files get renamed, so another name alone says nothing.
fn mismatch(files: &[(&Path, Slice)], below: usize) -> Option<ConfigError> {
    let ((above, image), (path, file)) = (&files[below - 1], &files[below]);
    let Backing { name, format } = diskimage::backing(image).ok()??;
    let name = name.rsplit(['/', '\\']).next()?;
    let is_named = |path: &Path| {
        let own = path.file_name().unwrap_or_default().to_string_lossy();
        // `quorate init` numbers files of the same name.
        let unnumbered = own.split_once('-').filter(|it| it.0.parse::<u8>().is_ok());
        plain_name(&own) == name || unnumbered.is_some_and(|it| it.1 == name)
    };
    let id = |path: &Path| {
        path.metadata()
            .ok()
            .filter(|it| it.is_file())
            .map(|it| (it.dev(), it.ino()))
    };
    let is_beside = id(&above.with_file_name(name)).is_some_and(|it| ![id(path), id(above)].contains(&Some(it)));
    if !is_named(path) && (is_beside || files[below..].iter().any(|(path, _)| is_named(path))) {
        let what = format!(
            "its backing file is {name:?}, but the next in the order of `backing` is {}",
            path.display()
        );
        let fix = "list all backing files in the order of `qemu-img info --backing-chain`, the nearest first";
        return Some(unusable(above, what, fix));
    }
    let (said, found) = (format?, Format::of(file).ok()?);
    // A fixed VHD is also a raw disk.
    (said != found && (said, found) != (Format::Raw, Format::Vhd)).then(|| {
        let what = format!(
            "it is {found}, but {} needs the {said} image {name:?} as its backing file",
            above.display()
        );
        unusable(
            path,
            what,
            "name that file; if you have converted it, correct the header with `qemu-img rebase -u`",
        )
    })
}
