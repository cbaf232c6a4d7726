//! Recognises a file by its contents. A raw disk has no signature, so everything else that people bring must be listed here.

use std::fmt;

use super::{Format, ImageError, SECTOR_BYTES, SNAPSHOT, vdi, vhd};
use crate::contents::{array, start};
use crate::{Archive, Compression, Contents};

const NAME_THE_DISK: &str = "name the machine's disk image, or its OVA";
const IMPORT: &str =
    "name the machine's disk image; `quorate import` reads an .ovf, a .vmx, libvirt's XML and Proxmox's .conf";
const DOWNLOAD: &str = "download the image itself";

/// A firmware volume with variables has this GUID (UEFI PI 1.8, volume 3, 3.2.1).
const NV_DATA: [u8; 16] = 0x504f_5b07_4727_85a9_4c8b_7696_fff1_2b8d_u128.to_le_bytes();

/// How a file begins, what it is then, and what to do.
const NO_DISKS: &[(&[u8], &str, &str)] = &[
    (b"PK\x03\x04", "a ZIP archive", "unpack it with unzip"),
    (b"7z\xbc\xaf\x27\x1c", "a 7-Zip archive", "unpack it with `7z x`"),
    (b"Rar!\x1a\x07", "a RAR archive", "unpack it with `unrar x`"),
    (b"070701", "a cpio archive", "name it as guest.initramfs"),
    (b"!<arch>\n", "a package", "unpack it with `dpkg -x` or `ar x`"),
    (b"\x04\x22\x4d\x18", "an LZ4 file", "unpack it with unlz4"),
    (b"\x02\x21\x4c\x18", "an LZ4 file", "unpack it with unlz4"),
    (b"\x89LZO\0", "an LZO file", "unpack it with `lzop -d`"),
    (b"LZIP\x01", "an lzip file", "unpack it with `lzip -d`"),
    (b"\x5d\0\0", "an LZMA file", "unpack it with unlzma"),
    (b"VMA\0", "a backup of Proxmox", "unpack it with `vma extract`"),
    (
        b"\x3a\xff\x26\xed",
        "Android's sparse format",
        "convert it with simg2img",
    ),
    (b"partclone-image", "a backup of Partclone", "restore it to a disk"),
    (b"MSWIM\0", "a WIM archive", "apply it to a disk"),
    (b"EVF\x09\r\n", "an EWF file", "convert it with ewfexport"),
    (b"S00", "an S-record file", "convert it with `objcopy -I srec -O ihex`"),
    (b"S01", "an S-record file", "convert it with `objcopy -I srec -O ihex`"),
    (b"MRVN", "VMware's NVRAM file", NAME_THE_DISK),
    (b"QEVM", "a saved state of QEMU", NAME_THE_DISK),
    (b"LibvirtQemud", "a saved state of libvirt", NAME_THE_DISK),
    (b"\x7fELF", "a program", NAME_THE_DISK),
    (b"<?xml", "an XML file", IMPORT),
    (b"<domain", "an XML file", IMPORT),
    (b".encoding", "a settings file of VMware", IMPORT),
    (b"<!DOCTYPE", "a web page", DOWNLOAD),
    (b"<!doctype", "a web page", DOWNLOAD),
    (b"<html", "a web page", DOWNLOAD),
    (b"version https://git-lfs", "a pointer of Git LFS", DOWNLOAD),
];

/// Images that qemu-img converts.
const OTHER_IMAGES: &[(&[u8], &str)] = &[
    (b"# Disk DescriptorFile", "a VMDK image in several files"),
    (b"QED\0", "a QED image"),
    (b"Withou", "an image of Parallels"),
    (b"Bochs Virtual HD", "an image of Bochs"),
];

impl Format {
    /// The format that the first and the last bytes of `file` show.
    ///
    /// # Errors
    /// It cannot be read, or is in a format that is known but not read here.
    pub fn of(file: &dyn Contents) -> Result<Format, ImageError> {
        let start = start(file)?;
        let text = start.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&start).trim_ascii_start();
        if let Some((_, what, fix)) = NO_DISKS.iter().find(|it| text.starts_with(it.0)) {
            return Err(ImageError::NotADisk { what, fix });
        }
        if let Some((_, what)) = OTHER_IMAGES.iter().find(|it| text.starts_with(it.0)) {
            return Err(ImageError::Unsupported(what));
        }
        if start.get(16..32) == Some(&NV_DATA) {
            return Err(ImageError::NotADisk {
                what: "UEFI's variable store",
                fix: NAME_THE_DISK,
            });
        }
        if Compression::of(&start).is_some() || Archive::begins(&start) {
            return Err(ImageError::NotADisk {
                what: "a compressed file or an archive",
                fix: "unpack it",
            });
        }
        let last_sector = file.bytes().checked_sub(SECTOR_BYTES);
        let end: [u8; 8] = last_sector.map(|at| array(file, at)).transpose()?.unwrap_or_default();
        Ok(match start[..] {
            [b'Q', b'F', b'I', 0xfb, ..] => Format::Qcow2,
            [b'K', b'D', b'M', b'V', ..] => Format::Vmdk,
            // ESXi's two formats.
            [b'C', b'O', b'W', b'D', ..] | [0xbe, 0xba, 0xfe, 0xca, 0, 0, 0, 0, ..] => return Err(SNAPSHOT),
            _ if start.get(64..68) == Some(&vdi::SIGNATURE) => Format::Vdi,
            _ if start.starts_with(b"vhdxfile") => Format::Vhdx,
            _ if start.starts_with(vhd::COOKIE) || end == *vhd::COOKIE => Format::Vhd,
            _ if end == *b"koly\0\0\0\x04" => return Err(ImageError::Unsupported("a DMG image")),
            _ => Format::Raw,
        })
    }

    /// The format that QEMU calls `name`.
    pub(super) fn of_qemu(name: &[u8]) -> Option<Format> {
        Some(match name {
            b"raw" => Format::Raw,
            b"qcow2" => Format::Qcow2,
            b"vmdk" => Format::Vmdk,
            b"vdi" => Format::Vdi,
            b"vpc" => Format::Vhd,
            b"vhdx" => Format::Vhdx,
            _ => return None,
        })
    }
}

impl fmt::Display for Format {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Format::Raw => "raw",
            Format::Qcow2 => "qcow2",
            Format::Vmdk => "VMDK",
            Format::Vdi => "VDI",
            Format::Vhd => "VHD",
            Format::Vhdx => "VHDX",
        })
    }
}
