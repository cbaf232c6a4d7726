//! What a file is that somebody wants to run, and settings of `[guest]` for it: `quorate import`, and the demo of any image.

use std::borrow::Cow;
use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};

use diskimage::{Contents, Format, ImageError, Inspection, Loader, OnDisk, Part, Table, inspect};
use toml::Value;

use crate::config::ConfigError;
use crate::files::disks;

/// What most distributions need to boot and to install packages.
const RAM_MB: u64 = 1024;

/// What to look at.
#[derive(Debug, Clone, Default)]
pub struct Source {
    /// A disk image, a kernel or a firmware.
    pub file: PathBuf,
    /// Of a disk image: those that it is based on, the nearest first.
    pub backing: Vec<PathBuf>,
    /// The firmware that starts the disk; `None`: where Debian's packages have it.
    pub firmware: Option<PathBuf>,
}

/// What was found out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    /// What the file is: lines for people.
    pub about: String,
    /// The keys of `[guest]`, as TOML; or why no board here starts it.
    pub guest: Result<String, Obstacle>,
}

/// Why a file does not start here, and what can be done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// Why.
    pub what: String,
    /// What to do; may be empty.
    pub fix: Cow<'static, str>,
}

/// Nothing on the disk says whether it needs this.
const CLOUD: &str =
    "\n# a cloud image has no password: it needs\n# [guest.cloud_init]\n# ssh_keys = [\"ssh-ed25519 ...\"]\n";

/// Only kernels that bring their programs along need neither of them.
const BESIDE: &str = "# most kernels also want\n# initramfs = \"initrd.gz\"\n# or a [[guest.disk]]\n";

/// Which board and firmware start what a disk has for them.
struct Platform {
    loader: Loader,
    board: &'static str,
    /// Where Debian's package has it, in the order of preference.
    firmware: &'static [&'static str],
    fix: &'static str,
}

/// The first one counts for which a disk has something.
const PLATFORMS: [Platform; 3] = [
    Platform {
        loader: Loader::EfiArm64,
        board: "virt-arm64",
        // Others are filled up to the length of the whole flash.
        firmware: &["/usr/share/qemu-efi-aarch64/QEMU_EFI.fd"],
        fix: "install Debian's package qemu-efi-aarch64, or name a UEFI firmware for arm64 with --firmware",
    },
    Platform {
        loader: Loader::Bios,
        board: "pc-x86-64",
        firmware: &["/usr/share/seabios/bios-256k.bin", "/usr/share/seabios/bios.bin"],
        fix: "install Debian's package seabios, or name a BIOS with --firmware",
    },
    // A BIOS is done sooner, so it comes first.
    Platform {
        loader: Loader::EfiX86,
        board: "pc-x86-64",
        firmware: &["/usr/share/OVMF/OVMF_CODE_4M.fd", "/usr/share/OVMF/OVMF_CODE.fd"],
        fix: "install Debian's package ovmf, or name a UEFI firmware for x86-64 with --firmware",
    },
];

/// Files that hold another one: how they begin, and what unpacks them.
const PACKED: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "unpack it with gunzip"),
    (b"\xfd7zXZ\0", "unpack it with unxz"),
    (b"\x28\xb5\x2f\xfd", "unpack it with unzstd"),
    (b"BZh", "unpack it with bunzip2"),
    (b"PK\x03\x04", "unpack it with unzip"),
];

/// Looks at a file.
///
/// # Errors
/// It cannot be read, or is damaged.
pub fn import(source: &Source) -> Result<Import, ConfigError> {
    if let Some(firmware) = &source.firmware {
        OnDisk::open(firmware).map_err(|error| ConfigError::Read {
            file: firmware.clone(),
            error,
            fix: "name a readable file with --firmware",
        })?;
    }
    let path = &source.file;
    let damaged = |error| disks::unreadable_image(path, &error);
    let file = disks::file(path)?;
    let mut start = vec![0; file.bytes().min(1024) as usize];
    file.read(0, &mut start).map_err(|error| damaged(error.into()))?;
    if let Some(import) = program(path, &start) {
        return Ok(import);
    }
    if is_u_boot(&file, &start).map_err(|error| damaged(error.into()))? {
        return Ok(Import {
            about: format!("{}: U-Boot for arm64", path.display()),
            guest: Ok(format!("board = \"virt-arm64\"\nfirmware = {}\n", quoted(path))),
        });
    }
    let format = Format::of(&file).map_err(damaged)?;
    let disk = disks::contents(path, &source.backing)?;
    disk.check().map_err(|error| damaged(error.into()))?;
    let found = inspect(&*disk).map_err(|error| damaged(error.into()))?;
    let is_cut = |part: &Part| part.partition.start.saturating_add(part.partition.bytes) > disk.bytes();
    // The table of a CD may count padding that its image does not have.
    if !found.is_cd && found.parts.iter().any(is_cut) {
        return Err(damaged(ImageError::Damaged(
            "a partition goes beyond the end of the disk",
        )));
    }
    Ok(Import {
        about: describe(path, format, disk.bytes(), &found),
        guest: settings(source, &found),
    })
}

/// A file that is no disk; `start`: its first bytes.
fn program(path: &Path, start: &[u8]) -> Option<Import> {
    let has = |at: usize, bytes: &[u8]| start.get(at..).is_some_and(|rest| rest.starts_with(bytes));
    let name = path.display();
    let import = |what: &str, guest| {
        Some(Import {
            about: format!("{name}: {what}"),
            guest,
        })
    };
    let obstacle = |what: &str, fix: &'static str| {
        let (what, fix) = (what.to_owned(), fix.into());
        Err(Obstacle { what, fix })
    };
    let quoted = quoted(path);
    if has(0, b"\x7fELF") {
        // EI_CLASS 32 bits, e_machine EM_ARM
        if has(4, &[1]) && has(18, &[40, 0]) {
            let guest = format!("board = \"mps2-an385\"\nfirmware = {quoted}\n");
            return import("a firmware for 32-bit ARM", Ok(guest));
        }
        let fix = "give a firmware for a Cortex-M0, a kernel or a disk image";
        return import(
            "a program",
            obstacle("no board runs an ELF file for this CPU architecture", fix),
        );
    }
    // Linux' Documentation/arch/arm64/booting.rst
    if has(56, b"ARM\x64") {
        let guest = format!("board = \"virt-arm64\"\nkernel = {quoted}\ncommand_line = \"console=ttyAMA0\"\n{BESIDE}");
        return import("a Linux kernel for arm64", Ok(guest));
    }
    // Documentation/arch/x86/boot.rst; drivers/firmware/efi/libstub/zboot-header.S
    if has(0x202, b"HdrS") {
        let fix = "give a disk or a CD with a boot loader that starts it";
        return import(
            "a Linux kernel for x86",
            obstacle("no board here starts it without a boot loader", fix),
        );
    }
    if has(4, b"zimg") {
        let (what, fix) = ("only firmware can start it".to_owned(), unpacking(path, start).into());
        return import("a compressed Linux kernel", Err(Obstacle { what, fix }));
    }
    if has(257, b"ustar") {
        let fix = "unpack it with `tar xf`, and give the disk image in it";
        return import(
            "an archive, perhaps an appliance (OVA)",
            obstacle("it must be unpacked first", fix),
        );
    }
    let (_, fix) = PACKED.into_iter().find(|(bytes, _)| has(0, bytes))?;
    import("a compressed file", obstacle("it must be unpacked first", fix))
}

/// Whether it is U-Boot for QEMU's arm64 board. That has no header: it begins with a branch, and its environment names the board.
fn is_u_boot(file: &impl Contents, start: &[u8]) -> std::io::Result<bool> {
    const BOARD: &[u8] = b"\0board=qemu-arm\0";
    /// Four times what Debian's has.
    const BYTES_MAX: u64 = 4 << 20;
    if start.get(3) != Some(&0x14) || file.bytes() > BYTES_MAX {
        return Ok(false);
    }
    let mut all = vec![0; file.bytes() as usize];
    file.read(0, &mut all)?;
    Ok(all.windows(BOARD.len()).any(|bytes| bytes == BOARD))
}

/// How to take the kernel out of an EFI application; `start`: its first bytes.
fn unpacking(path: &Path, start: &[u8]) -> String {
    let word = |at: usize| Some(u32::from_le_bytes(*start.get(at..)?.first_chunk()?));
    let program = start.get(24..).and_then(|kind| match kind {
        kind if kind.starts_with(b"gzip") => Some("gunzip"),
        kind if kind.starts_with(b"zstd") => Some("unzstd"),
        _ => None,
    });
    match (word(8), word(12), program) {
        (Some(skipped), Some(bytes), Some(program)) => format!(
            "unpack it: tail -c +{} '{}' | head -c {bytes} | {program} > kernel",
            u64::from(skipped) + 1,
            path.display()
        ),
        _ => "get it uncompressed".to_owned(),
    }
}

/// Text from the disk is quoted: a stranger chose it.
fn describe(path: &Path, format: Format, bytes: u64, found: &Inspection) -> String {
    let format = match format {
        Format::Raw => "raw",
        Format::Qcow2 => "qcow2",
        Format::Vmdk => "VMDK",
        Format::Vdi => "VDI",
    };
    let table = match found.table {
        _ if found.is_cd => "a CD",
        None => "no partitions",
        Some(Table::Gpt) => "GPT",
        Some(Table::Mbr) => "MBR",
        Some(Table::Cd) => "a CD",
    };
    let mut text = format!("{}: {format}, {}, {table}", path.display(), mebibytes(bytes));
    for part in &found.parts {
        let what = part.filesystem.unwrap_or("unknown contents");
        let _ = match part.partition.number {
            0 => write!(text, "\n  {what}"),
            number => write!(
                text,
                "\n  partition {number}: {}, {what}",
                mebibytes(part.partition.bytes)
            ),
        };
        for name in [&part.label, &part.partition.name]
            .into_iter()
            .filter(|name| !name.is_empty())
        {
            let _ = write!(text, ", {name:?}");
        }
        if part.partition.is_efi_system {
            text += ", for boot loaders";
        }
    }
    let starts: Vec<String> = found.loaders.iter().map(|loader| Starts(*loader).to_string()).collect();
    let starts = if starts.is_empty() {
        "nothing".to_owned()
    } else {
        starts.join(", ")
    };
    text + "\n  to start it: " + &starts
}

struct Starts(Loader);

impl fmt::Display for Starts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Loader::EfiArm64 => "UEFI on arm64",
            Loader::EfiX86 => "UEFI on x86-64",
            Loader::Bios => "a PC's BIOS",
        })
    }
}

fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}

fn settings(source: &Source, found: &Inspection) -> Result<String, Obstacle> {
    let platform = PLATFORMS
        .iter()
        .find(|platform| found.loaders.contains(&platform.loader));
    let Some(platform) = platform else {
        if found.is_cd {
            let what = "the guest sees a CD image as a disk, and this one cannot boot from a disk".into();
            let fix = "get an image that also boots from a USB stick (\"hybrid\"), or with UEFI".into();
            return Err(Obstacle { what, fix });
        }
        let fix =
            "for arm64, name its kernel and initramfs beside it in [guest]; for x86-64, install a boot loader on it"
                .into();
        let what = "it has neither a boot loader where firmware looks for it (\\EFI\\BOOT) nor a PC's boot code".into();
        return Err(Obstacle { what, fix });
    };
    on(platform, source, found)
}

fn on(platform: &Platform, source: &Source, found: &Inspection) -> Result<String, Obstacle> {
    let packaged = || platform.firmware.iter().map(PathBuf::from).find(|file| file.exists());
    let Some(firmware) = source.firmware.clone().or_else(packaged) else {
        let what = format!("the firmware for the board {} is missing on this host", platform.board);
        return Err(Obstacle {
            what,
            fix: platform.fix.into(),
        });
    };
    let mut text = format!(
        "board = \"{}\"\nfirmware = {}\nram_mb = {RAM_MB}\n\n[[guest.disk]]\nimage = {}\n",
        platform.board,
        quoted(&firmware),
        quoted(&source.file)
    );
    if !source.backing.is_empty() {
        let backing: Vec<String> = source.backing.iter().map(|path| quoted(path)).collect();
        let _ = writeln!(text, "backing = [{}]", backing.join(", "));
    }
    text += match found.is_cd {
        true => "read_only = true\n",
        false => CLOUD,
    };
    Ok(text)
}

/// An absolute path as TOML: settings may lie in another folder.
fn quoted(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    Value::String(path.to_string_lossy().into_owned()).to_string()
}

#[cfg(test)]
mod test;
