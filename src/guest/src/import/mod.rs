//! What a file is that somebody wants to run, and settings of `[guest]` for it: `quorate import`, and the demo of any image.

mod bundle;
mod checksums;
mod hardware;
mod pc;
mod proposal;
mod settings;
mod windows;

use std::borrow::Cow;
use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};

use diskimage::{Contents, Format, Inspection, Loader, OnDisk, Table, virtio_sign};
use toml::Value;

use crate::files::programs::{Flash, VARIABLE_STORE, is_variable_store, is_zboot};
use crate::files::{disks, unpacked};
use crate::settings::{ConfigError, Disk, path_text};
use bundle::{Bundle, Read};
pub use pc::{Devices, complete_pc};
pub use proposal::CHOSEN;
pub use proposal::{Difference, Proposal};

/// What to look at.
#[derive(Debug, Clone, Default)]
pub struct Source {
    /// A disk image, an archive, a description of a machine, a kernel or a firmware.
    pub file: PathBuf,
    /// Of a disk image: those that it is based on, the nearest first.
    pub backing: Vec<PathBuf>,
    /// The firmware that starts the disk; `None`: where Debian's packages have it.
    pub firmware: Option<PathBuf>,
    /// A PC's disks and NICs; `None`: virtio if the disk shows that it has the drivers.
    pub devices: Option<Devices>,
    /// A description may name any file of the host.
    pub allows_host_files: bool,
}

/// What was found out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Findings {
    /// What the file is: lines for people.
    pub about: String,
    /// The keys of `[guest]`, or why no board here starts it.
    pub guest: Result<Proposal, Obstacle>,
}

/// Why a file does not start here, and what can be done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// Why.
    pub what: String,
    /// What to do; may be empty.
    pub fix: Cow<'static, str>,
}

/// Only kernels that bring their programs along need neither of them.
const BESIDE: &str = "# most kernels also want\n# initramfs = \"initrd.gz\"\n# or a [[guest.disk]]\n";

/// Looks at a file.
///
/// # Errors
/// It cannot be read, or is damaged.
pub fn examine(source: &Source) -> Result<Findings, ConfigError> {
    source.firmware.as_deref().map(check_firmware).transpose()?;
    let path = &source.file;
    let damaged = |error| disks::unreadable_image(path, &error);
    let directory = unpacked::temporary_directory();
    let file = unpacked::file(path, &directory)?;
    let start = diskimage::start(&file).map_err(|error| damaged(error.into()))?;
    let u_boot = || Findings {
        about: format!("{}: U-Boot for arm64", path.display()),
        guest: Ok(Proposal::of(format!(
            "board = \"virt-arm64\"\nfirmware = {}\n",
            quoted(path)
        ))),
    };
    if let Some(import) = program(path, &start).or_else(|| is_u_boot(&file).then(u_boot)) {
        return match source.firmware.is_some() || !source.backing.is_empty() || source.devices.is_some() {
            true => Err(ConfigError::Misfit {
                what: format!("{}, not a disk", import.about),
                fix: "leave out --firmware, --backing and --devices",
            }),
            false => Ok(import),
        };
    }
    let bundle = Bundle::open(source, &file)?;
    let about = bundle.images.iter().filter_map(|image| {
        let (
            Read {
                contents,
                format,
                found,
                ..
            },
            Disk {
                image: path, member, ..
            },
        ) = (image.read.as_ref()?, &image.disk);
        let member = member.as_ref().map(|member| format!(" {member:?}")).unwrap_or_default();
        let name = proposal::printable(&format!("{}{member}", path.display()));
        let text = describe(Path::new(&name), *format, contents.bytes(), found);
        Some(
            match image
                .read
                .as_ref()?
                .efi_program
                .as_ref()
                .filter(|_| found.loaders.is_empty())
            {
                Some(program) => format!("{}{program:?}", text.trim_end_matches("nothing")),
                None => text,
            },
        )
    });
    let about = about.collect::<Vec<_>>().join("\n");
    let boot = match settings::boot(source, &bundle) {
        Ok(boot) => boot,
        Err(obstacle) => {
            return Ok(Findings {
                about,
                guest: Err(obstacle),
            });
        }
    };
    // A kernel on a disk of Windows is that of another virtual machine.
    let sign = match boot.platform.loader != Loader::EfiArm64 && source.devices.is_none() && !boot.is_windows {
        true => virtio_sign(&*boot.read.contents).map_err(|error| damaged(error.into()))?,
        false => None,
    };
    let guest = settings::write(source, &bundle, boot, sign);
    Ok(Findings { about, guest })
}

fn check_firmware(path: &Path) -> Result<(), ConfigError> {
    let read = OnDisk::open(path).and_then(|file| Ok((diskimage::start(&file)?, file.bytes())));
    let (start, bytes) = read.map_err(|error| ConfigError::Read {
        file: path.to_owned(),
        error,
        fix: "name a readable file with --firmware",
    })?;
    match is_variable_store(&start, bytes) {
        true => Err(ConfigError::Unusable {
            file: path.to_owned(),
            what: format!("it {VARIABLE_STORE}"),
            fix: "name the code with --firmware, such as OVMF_CODE_4M.fd, or leave that option out",
        }),
        false => Ok(()),
    }
}

/// A file that is no disk; `start`: its first bytes.
fn program(path: &Path, start: &[u8]) -> Option<Findings> {
    let has = |at: usize, bytes: &[u8]| start.get(at..).is_some_and(|rest| rest.starts_with(bytes));
    let name = path.display();
    let import = |what: &str, guest| {
        Some(Findings {
            about: format!("{name}: {what}"),
            guest,
        })
    };
    let obstacle = |what: &str, fix: &'static str| {
        let (what, fix) = (what.to_owned(), fix.into());
        Err(Obstacle { what, fix })
    };
    let quoted = quoted(path);
    // EI_CLASS 32 bits, e_machine EM_ARM
    if has(0, b"\x7fELF\x01") && has(18, &[40, 0]) || Flash::of(start).is_some() {
        let guest = format!("board = \"mps2-an385\"\nfirmware = {quoted}\n");
        return import("a firmware for 32-bit ARM", Ok(Proposal::of(guest)));
    }
    if has(0, b"\x7fELF") {
        let fix = "give a firmware for a Cortex-M0, a kernel or a disk image";
        return import(
            "a program",
            obstacle("no board runs an ELF file for this CPU architecture", fix),
        );
    }
    // Linux' Documentation/arch/arm64/booting.rst
    if has(56, b"ARM\x64") || is_zboot(start) {
        let guest = format!("board = \"virt-arm64\"\nkernel = {quoted}\ncommand_line = \"console=ttyAMA0\"\n{BESIDE}");
        return import("a Linux kernel for arm64", Ok(Proposal::of(guest)));
    }
    // Documentation/arch/x86/boot.rst
    if has(0x202, b"HdrS") {
        let fix = "give a disk or a CD with a boot loader that starts it";
        return import(
            "a Linux kernel for x86",
            obstacle("no board here starts it without a boot loader", fix),
        );
    }
    None
}

/// Whether it is U-Boot for QEMU's arm64 board. That has no header: it begins with a branch, and its environment names the board.
fn is_u_boot(file: &impl Contents) -> bool {
    const BOARD: &[u8] = b"\0board=qemu-arm\0";
    /// Four times what Debian's has.
    const BYTES_MAX: u64 = 4 << 20;
    let mut all = vec![
        0;
        if file.bytes() > BYTES_MAX {
            0
        } else {
            file.bytes() as usize
        }
    ];
    file.read(0, &mut all).is_ok() && all.get(3) == Some(&0x14) && all.windows(BOARD.len()).any(|bytes| bytes == BOARD)
}

/// Text from the disk is quoted: a stranger chose it.
fn describe(path: &Path, format: Format, bytes: u64, found: &Inspection) -> String {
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

/// An absolute path as TOML: settings may lie in another folder.
fn quoted(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    Value::String(path_text(&path)).to_string()
}

#[cfg(test)]
mod test;
