//! Tar archives with disk images in them: an OVA, or what some distributions publish. Names in them never become paths on this host.

use std::collections::BTreeMap;
use std::io::{self, Read};

use crate::contents::Reader;
use crate::description::{self, TEXT_BYTES_MAX};
use crate::{Appliance, Description, Drive, ImageError, Slice, sparse_file};

/// An appliance has a description, a manifest, and a few disks.
const FILES_MAX: usize = 1024;
const IMAGE_SUFFIXES: [&str; 8] = ["raw", "img", "qcow2", "vmdk", "vdi", "vhd", "vhdx", "iso"];
/// A file with such an ending only accompanies an image.
const COMPANIONS: &str = "sha* md5* b2* blake* crc* sum checksum* digest* hash sig* asc gpg pgp minisig cert pem mf manifest \
    txt md json xml yaml yml log info meta* bmap torrent zsync lck lock ovf vmx conf";
const XVA: ImageError = ImageError::NotADisk {
    what: "an XVA of XCP-ng or XenServer",
    fix: "export the machine as an OVA, or each disk with `xe vdi-export format=vhd`",
};
/// The disk in an export of Incus or LXD.
const INCUS_DISK: &str = "backup/virtual-machine.img";
const CUT_OFF: ImageError = ImageError::Damaged("the archive is cut off");

/// A tar archive.
pub struct Archive {
    files: Vec<(String, Slice)>,
    /// What that file says in full, with the names of `files`.
    ovf: Option<Description>,
    /// What its `.ovf` file says.
    pub appliance: Option<Appliance>,
}

/// Reads only so much, and seeks freely.
struct Headers<'a>(io::Take<Reader<'a>>);

impl Read for Headers<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.limit() {
            0 => Err(io::ErrorKind::FileTooLarge.into()),
            _ => self.0.read(buffer),
        }
    }
}

impl io::Seek for Headers<'_> {
    fn seek(&mut self, to: io::SeekFrom) -> io::Result<u64> {
        self.0.get_mut().seek(to)
    }
}

fn plain(name: &[u8]) -> String {
    String::from_utf8_lossy(name).trim_start_matches("./").to_owned()
}

impl Archive {
    /// Whether a file that begins with `start` is one.
    pub fn begins(start: &[u8]) -> bool {
        // The oldest format has no signature, only a checksum, in which its own place counts as spaces.
        start.get(257..262) == Some(b"ustar")
            || start.get(..512).is_some_and(|header| {
                let sum = header[..148]
                    .iter()
                    .chain(&[b' '; 8])
                    .chain(&header[156..])
                    .map(|byte| u32::from(*byte))
                    .sum();
                tar::Header::from_byte_slice(header).cksum().ok() == Some(sum)
            })
    }

    /// Lists `file`.
    ///
    /// # Errors
    /// It is damaged, or has too many files.
    pub fn read(file: Slice) -> Result<Archive, ImageError> {
        let mut tar = tar::Archive::new(Headers(Reader { file: &file, at: 0 }.take(TEXT_BYTES_MAX)));
        let mut files = Vec::new();
        for (number, entry) in tar.entries_with_seek()?.enumerate() {
            let entry = entry.map_err(|_| ImageError::Damaged("a header of the archive is wrong or cut off"))?;
            if number == FILES_MAX {
                return Err(ImageError::NotADisk {
                    what: "an archive of more than 1024 files",
                    fix: "extract the image with `tar xf`",
                });
            }
            // An XVA has a directory for each disk, with a file for each MiB.
            if plain(&entry.path_bytes()).starts_with("Ref:") {
                return Err(XVA);
            }
            files.extend(file_of(&file, entry)?);
        }
        let mut archive = Archive {
            files,
            ovf: None,
            appliance: None,
        };
        if let Some((name, file)) = archive
            .files
            .iter()
            .find(|(name, _)| name.to_ascii_lowercase().ends_with(".ovf"))
        {
            let ovf = archive.locate(Description::of_ovf(&description::text(file)?)?, name)?;
            (archive.appliance, archive.ovf) = (Some(Appliance::of(&ovf)), Some(ovf));
        }
        Ok(archive)
    }

    /// Gives the drives of the description in the file `own` the names that they have here.
    fn locate(&self, mut description: Description, own: &str) -> Result<Description, ImageError> {
        let directory = &own[..own.rfind('/').map_or(0, |at| at + 1)];
        let find = |file: &String| self.meant(file, directory);
        let mut names = BTreeMap::new();
        for mut drive in std::mem::take(&mut description.drives) {
            match (drive.files.first(), drive.files.iter().find_map(find)) {
                (Some(cd), None) if drive.is_cd => description.unused.push(format!("the CD {cd}")),
                (Some(disk), None) => {
                    return Err(io::Error::other(format!(
                        "the archive lacks a disk that its description names: {disk:?}"
                    ))
                    .into());
                }
                (Some(name), Some(file))
                    if names
                        .insert(file.clone(), name.clone())
                        .is_some_and(|other| other != *name) =>
                {
                    return Err(io::Error::other(format!(
                        "the archive has only {file:?} for two disks of its description"
                    ))
                    .into());
                }
                (_, found) => {
                    drive.files = Vec::from_iter(found);
                    description.drives.push(drive);
                }
            }
        }
        Ok(description)
    }

    /// The member that a description in `directory` calls `file`: the one with that path, or the only one with most of its end.
    fn meant(&self, file: &str, directory: &str) -> Option<String> {
        let path = file.trim_start_matches("./").replace('\\', "/");
        let common = |name: &str| {
            name.rsplit('/')
                .zip(path.rsplit('/'))
                .take_while(|(one, other)| one == other)
                .count()
        };
        let names = || self.files.iter().map(|(name, _)| name);
        let most = names().map(|name| common(name)).max().filter(|most| *most > 0)?;
        let best: Vec<&String> = names().filter(|name| common(name) == most).collect();
        let exact = [format!("{directory}{path}"), path.clone()]
            .into_iter()
            .find(|it| self.has(it));
        exact.or_else(|| (best.len() == 1).then(|| best[0].clone()))
    }

    /// The machine that it describes, or else one with all its images. The files of the drives are names of its members.
    ///
    /// # Errors
    /// Its description is damaged, or names a disk that is not here.
    pub fn description(&self) -> Result<Description, ImageError> {
        let is_other = |name: &str| {
            [".vmx", ".xml", ".conf", "index.yaml"]
                .iter()
                .any(|it| name.to_ascii_lowercase().ends_with(it))
        };
        let mut others = self.files.iter().filter(|(name, _)| is_other(name));
        let mut read = self.ovf.clone();
        while let (None, Some((name, file))) = (&read, others.next()) {
            read = Description::read(file)?.map(|it| self.locate(it, name)).transpose()?;
        }
        if read.is_none()
            && let Some((name, listed)) = self.vagrant_box()
        {
            read = Some(self.locate(listed, name)?);
        }
        let mut read = read.unwrap_or_default();
        if read.drives.iter().all(|drive| drive.files.is_empty()) {
            read.drives
                .splice(..0, self.images().iter().map(|name| Drive::of(name)));
        }
        if self
            .files
            .iter()
            .any(|(name, _)| name.starts_with("backup/virtual-machine-snapshots/"))
        {
            read.unused.push("its snapshots".to_owned());
        }
        // It is a program in Ruby.
        if self.files.iter().any(|(name, _)| name.ends_with("Vagrantfile")) {
            read.unused
                .push("whatever its Vagrantfile sets, such as memory and vCPUs".to_owned());
        }
        Ok(read)
    }

    /// The name of a Vagrant box's `metadata.json`, and what it says.
    fn vagrant_box(&self) -> Option<(&str, Description)> {
        let (name, file) = self
            .files
            .iter()
            .find(|(name, _)| name.rsplit('/').next() == Some("metadata.json"))?;
        Some((
            name,
            description::vagrant::parse(&description::text(file).ok()?, &self.images())?,
        ))
    }

    /// The names of its disk images, in the guest's order.
    pub fn images(&self) -> Vec<String> {
        let is_image = |name: &String| {
            name.rsplit('/')
                .next()
                .unwrap_or_default()
                .to_ascii_lowercase()
                .split('.')
                .skip(1)
                .any(|it| IMAGE_SUFFIXES.contains(&it))
                && !description::is_among(name.rsplit('.').next().unwrap_or_default(), COMPANIONS)
        };
        match &self.appliance {
            Some(appliance) if !appliance.disks.is_empty() => appliance.disks.clone(),
            _ if self.has(INCUS_DISK) => vec![INCUS_DISK.to_owned()],
            _ => self
                .files
                .iter()
                .map(|(name, _)| name.clone())
                .filter(is_image)
                .collect(),
        }
    }

    /// Its `.mf` file, and the directory that the names in that file refer to.
    pub fn manifest(&self) -> Option<(&str, &Slice)> {
        let (name, file) = self
            .files
            .iter()
            .find(|(name, _)| name.to_ascii_lowercase().ends_with(".mf"))?;
        self.ovf
            .as_ref()
            .map(|_| (&name[..name.rfind('/').map_or(0, |at| at + 1)], file))
    }

    /// Whether it has a file with this name.
    pub fn has(&self, wanted: &str) -> bool {
        self.file(wanted).is_some()
    }

    /// The file with this name.
    pub fn file(&self, wanted: &str) -> Option<&Slice> {
        self.files.iter().find(|(name, _)| name == wanted).map(|(_, file)| file)
    }
}

/// The name and the bytes of an `entry` of `archive`, if it is a file.
fn file_of(archive: &Slice, mut entry: tar::Entry<'_, impl Read>) -> Result<Option<(String, Slice)>, ImageError> {
    let (name, kind) = (plain(&entry.path_bytes()), entry.header().entry_type());
    if kind.is_gnu_sparse() {
        return Ok(Some((name, sparse_file::of_gnu(archive, entry.raw_header_position())?)));
    }
    // macOS adds one for the attributes of each file.
    if !kind.is_file() || name.rsplit('/').next().is_some_and(|last| last.starts_with("._")) {
        return Ok(None);
    }
    let stored = archive.part(entry.raw_file_position(), entry.size()).ok_or(CUT_OFF)?;
    let of_sparse = |it: tar::PaxExtension<'_>| {
        Some((
            it.key().ok()?.strip_prefix("GNU.sparse.")?.to_owned(),
            plain(it.value_bytes()),
        ))
    };
    let sparse: Vec<_> = entry
        .pax_extensions()?
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(of_sparse)
        .collect();
    if sparse.is_empty() {
        return Ok(Some((name, stored)));
    }
    let name = sparse
        .iter()
        .find(|(key, _)| key == "name")
        .map_or(name, |(_, name)| name.clone());
    Ok(Some((name, sparse_file::of_pax(&sparse, &stored)?)))
}
