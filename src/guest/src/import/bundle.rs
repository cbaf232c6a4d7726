//! Finds the disks of a machine: one image, those in an archive, or those that a description names.
//!
//! A description may be a stranger's, so its files must lie in its own directory. Others need the user's consent, unless the
//! description lies where only a hypervisor writes.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use diskimage::{Archive, Contents, Description, Drive, Format, Inspection, Slice, efi_program, flat_extent, inspect};

use super::{Source, checksums};
use crate::files::chain::{self, Chain};
use crate::files::opener::Plain;
use crate::files::programs::is_variable_store;
use crate::files::{disks, unpacked};
use crate::settings::{ConfigError, Disk};

/// Where libvirt and Proxmox VE keep their descriptions.
const OF_HYPERVISORS: [&str; 2] = ["/etc/libvirt/qemu", "/etc/pve"];

/// A machine, and its images.
#[derive(Default)]
pub(super) struct Bundle {
    pub description: Description,
    /// Disks before CDs.
    pub images: Vec<Image>,
}

/// A disk or a CD.
pub(super) struct Image {
    pub drive: Drive,
    pub disk: Disk,
    /// `None`: it is an empty disk.
    pub read: Option<Read>,
}

/// What is in an image.
pub(super) struct Read {
    pub contents: Box<dyn Contents>,
    pub format: Format,
    pub found: Inspection,
    /// A boot loader for x86-64 that UEFI does not find by itself.
    pub efi_program: Option<String>,
}

fn unusable(file: &Path, what: String, fix: &'static str) -> ConfigError {
    let file = file.to_owned();
    ConfigError::Unusable { file, what, fix }
}

impl Bundle {
    /// The machine in `file`, which is that of `source`.
    pub(super) fn open(source: &Source, file: &Slice) -> Result<Bundle, ConfigError> {
        let path = &source.file;
        let damaged = |error| disks::unreadable_image(path, &error);
        let alone = Disk {
            image: path.clone(),
            ..Disk::default()
        };
        let (mut description, mut drives) = (Description::default(), Vec::new());
        if let Some(archive) = unpacked::archive(file).map_err(damaged)? {
            checksums::check_archive(&archive, path)?;
            description = archive.description().map_err(damaged)?;
            for drive in std::mem::take(&mut description.drives) {
                drives.push((in_archive(&archive, &drive, &alone)?, drive));
            }
            if drives.iter().all(|(_, drive)| drive.files.is_empty()) {
                drives = vec![(alone, Drive::default())]; // reading it says what is wrong
            }
        } else if let Some(read) = Description::read(file).map_err(damaged)? {
            description = read;
            drives = beside(
                &mut description,
                path,
                source.allows_host_files || is_of_hypervisor(path),
            )?;
            checksums::check_beside(path, &Vec::from_iter(drives.iter().map(|it| &it.0)))?;
        } else {
            drives.push((alone, Drive::default()));
        }
        drives.sort_by_key(|(_, drive)| drive.is_cd);
        give_backing(&mut drives, &source.backing);
        let images = drives.into_iter().map(|(disk, drive)| Image::open(disk, drive, path));
        let images = images.collect::<Result<Vec<_>, _>>()?;
        if images.iter().all(|image| image.read.is_none()) {
            return Err(unusable(
                path,
                "it describes a machine without any image".into(),
                "name a disk image or a CD",
            ));
        }
        Ok(Bundle { description, images })
    }
}

/// `--backing` is for the first overlay that lacks its own.
fn give_backing(drives: &mut [(Disk, Drive)], backing: &[PathBuf]) {
    let needs = |disk: &Disk| {
        let file = unpacked::image(
            &Plain,
            &disk.image,
            disk.member.as_deref(),
            &unpacked::temporary_directory(),
        );
        disk.backing.is_empty() && file.is_ok_and(|file| matches!(diskimage::backing(&file), Ok(Some(_))))
    };
    if !backing.is_empty() && !drives.is_empty() {
        let first = drives.iter().position(|(disk, _)| needs(disk));
        drives[first.unwrap_or(0)].0.backing = backing.to_vec();
    }
}

fn in_archive(archive: &Archive, drive: &Drive, whole: &Disk) -> Result<Disk, ConfigError> {
    let Some((name, file)) = drive.files.first().and_then(|name| Some((name, archive.file(name)?))) else {
        return Ok(Disk::default());
    };
    let flat = flat_extent(file).map_err(|error| disks::unreadable_image(&whole.image, &error))?;
    let name = flat.map_or(name.clone(), |flat| {
        Path::new(name).with_file_name(flat).display().to_string()
    });
    Ok(Disk {
        member: (archive.images() != [name.clone()]).then_some(name),
        ..whole.clone()
    })
}

/// A symbolic link may lead neither to that place nor away from it.
fn is_of_hypervisor(description: &Path) -> bool {
    let is_there = |path: PathBuf| OF_HYPERVISORS.iter().any(|place| path.starts_with(place));
    std::path::absolute(description).is_ok_and(is_there) && description.canonicalize().is_ok_and(is_there)
}

/// The drives of the `description` in the file `own`. One that `is_trusted` may name any file of the host.
fn beside(description: &mut Description, own: &Path, is_trusted: bool) -> Result<Vec<(Disk, Drive)>, ConfigError> {
    let directory = own.parent().unwrap_or(Path::new(""));
    let first = |names: &[String], is_trusted| names.iter().find_map(|name| find(directory, name, is_trusted));
    let allowed = |names: &[String]| match (first(names, is_trusted), first(names, true)) {
        (None, Some(file)) => {
            let file = file.canonicalize().unwrap_or(file);
            let what = format!("it would give the guest this host's file {file:?}, which is hidden or not beside it");
            Err(unusable(
                own,
                what,
                "if the description names only the VM's own disks, add --allow-host-files",
            ))
        }
        (found, _) => Ok(found),
    };
    let lacks = |name: &String| {
        let fix =
            "put that file into the description's directory; if the name looks wrong, save the description as UTF-8";
        unusable(own, format!("it names the disk {name:?}, which is not beside it"), fix)
    };
    let (mut drives, mut names) = (Vec::new(), Names::new());
    for drive in std::mem::take(&mut description.drives) {
        let found = allowed(&drive.files)?;
        if let (Some(name), Some(file)) = (drive.files.first(), &found) {
            claim(&mut names, file, name, own)?;
        }
        let mut disk = Disk::default();
        match (drive.files.first(), found) {
            (None, _) => {}
            (Some(name), None) if drive.is_cd => {
                description.unused.push(format!("the CD {name}"));
                continue;
            }
            (Some(name), None) => return Err(lacks(name)),
            (Some(_), Some(image)) => {
                let file = disks::file(&image)?;
                let flat = flat_extent(&file).map_err(|error| disks::unreadable_image(&image, &error))?;
                let inside = image.parent().unwrap_or(directory);
                disk.image = match flat.as_ref().filter(|_| !drive.is_raw) {
                    Some(name) => find(inside, name, false).ok_or_else(|| lacks(name))?,
                    None => image.clone(),
                };
                // A guest can write what looks like an image's header to its raw disk.
                let looks_raw = matches!(Format::of(&disks::file(&disk.image)?), Ok(Format::Raw));
                disk.raw = (drive.is_raw || flat.is_some()) && !looks_raw;
            }
        }
        for name in &drive.backing {
            let file = allowed(std::slice::from_ref(name))?.ok_or_else(|| lacks(name))?;
            claim(&mut names, &file, name, own)?;
            disk.backing.push(file);
        }
        drives.push((disk, drive));
    }
    Ok(drives)
}

/// What a description calls each of its files.
type Names = BTreeMap<PathBuf, String>;

/// Checks that the description in `own` has no other name for this `file`: two storages may have files of one name.
fn claim(names: &mut Names, file: &Path, name: &str, own: &Path) -> Result<(), ConfigError> {
    match names.insert(file.to_owned(), name.to_owned()) {
        Some(other) if other != name => Err(unusable(
            own,
            format!("it names {other:?} and {name:?}, and there is only one file for both: {file:?}"),
            "copy each under a name of its own, and write these names into the description",
        )),
        _ => Ok(()),
    }
}

/// The file that a description in `directory` calls `name`. If the host has none at that path, a copy in that directory will do.
fn find(directory: &Path, name: &str, is_trusted: bool) -> Option<PathBuf> {
    let name = name.replace('\\', "/");
    let path = Path::new(&name);
    let is_below = path
        .components()
        .all(|it| matches!(it, Component::Normal(_) | Component::CurDir));
    let copies = is_below.then_some(path.as_os_str()).into_iter().chain(path.file_name());
    let own = directory.join(".").canonicalize().ok()?;
    // A description in somebody's home directory has their keys beside it.
    let is_visible = |path: &Path| path.iter().all(|it| !it.as_encoded_bytes().starts_with(b"."));
    let is_allowed = |file: &PathBuf| {
        file.canonicalize().is_ok_and(|it| match is_trusted {
            true => !it.is_dir(),
            false => it.is_file() && it.strip_prefix(&own).is_ok_and(is_visible),
        })
    };
    let original = is_trusted.then(|| directory.join(path));
    original
        .into_iter()
        .chain(copies.map(|it| directory.join(it)))
        .find(is_allowed)
}

impl Image {
    /// `named`: the file that the user has named.
    fn open(mut disk: Disk, drive: Drive, named: &Path) -> Result<Image, ConfigError> {
        if drive.needs_parent {
            let what = format!(
                "its disk {:?} is a differencing image (a snapshot) that needs its parent",
                drive.files.first().map_or("", |it| it)
            );
            return Err(unusable(
                named,
                what,
                "merge the machine's snapshots in its hypervisor, and export it again",
            ));
        }
        let read = (!disk.image.as_os_str().is_empty())
            .then(|| Read::of(&disk))
            .transpose()?;
        let bytes = read.as_ref().map_or(0, |read| read.contents.bytes());
        disk.size_mb = drive
            .bytes
            .filter(|it| *it > bytes && !drive.is_cd)
            .map(|it| it.div_ceil(1 << 20));
        disk.read_only =
            drive.is_read_only || drive.is_cd || read.as_ref().is_some_and(|read| read.found.is_cd && drive.is_bare());
        Ok(Image { drive, disk, read })
    }
}

impl Read {
    fn of(disk: &Disk) -> Result<Read, ConfigError> {
        let damaged = |error: std::io::Error| disks::unreadable_image(&disk.image, &error.into());
        let Chain {
            contents,
            format,
            objection,
        } = chain::open(&Plain, disk, &unpacked::temporary_directory())?;
        // libvirt and Proxmox keep it in a qcow2 image, which may be longer than the store.
        if is_variable_store(&diskimage::start(&*contents).map_err(damaged)?, 0) {
            let what = "it is UEFI's variable store, not a disk".to_owned();
            return Err(unusable(&disk.image, what, "name the machine's disk image"));
        }
        objection.map_or(Ok(()), Err)?;
        Ok(Read {
            found: inspect(&*contents).map_err(damaged)?,
            efi_program: efi_program(&*contents).unwrap_or_default(), // the guest may never look at a damaged directory
            contents,
            format,
        })
    }
}
