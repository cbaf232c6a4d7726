//! Chooses the disk that boots, the board and the firmware, and writes `[guest]`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use diskimage::{Controller, Loader, OnDisk, VirtioSign};
use machine::PcChoices;
use toml::Value;

use super::bundle::{Bundle, Image, Read};
use super::{Devices, Difference, Obstacle, Proposal, Source, hardware, is_u_boot, pc, quoted, windows};
use crate::files::programs::is_bios;
use crate::settings::{Bus, DISKS_MAX};

/// Nothing on the disk says whether it needs this.
pub(super) const CLOUD: &str =
    "\n# a cloud image has no password: it needs\n# [guest.cloud_init]\n# ssh_keys = [\"ssh-ed25519 ...\"]\n";

/// Which board and firmware start what a disk has for them.
pub(super) struct Platform {
    pub loader: Loader,
    board: &'static str,
    /// Where Debian's package has it, in the order of preference.
    firmware: &'static [&'static str],
    fix: &'static str,
}

/// The first one counts for which a disk has something.
static PLATFORMS: [Platform; 3] = [
    Platform {
        loader: Loader::EfiArm64,
        board: "virt-arm64",
        // Others are filled up to the length of the whole flash.
        firmware: &["/usr/share/qemu-efi-aarch64/QEMU_EFI.fd"],
        fix: "install Debian's package qemu-efi-aarch64, or name a UEFI firmware for arm64 with --firmware",
    },
    Platform {
        loader: Loader::Bios,
        board: pc::BOARD,
        firmware: &["/usr/share/seabios/bios-256k.bin", "/usr/share/seabios/bios.bin"],
        fix: "install Debian's package seabios, or name a BIOS with --firmware",
    },
    // A BIOS is done sooner, so it comes first.
    Platform {
        loader: Loader::EfiX86,
        board: pc::BOARD,
        firmware: &["/usr/share/OVMF/OVMF_CODE_4M.fd", "/usr/share/OVMF/OVMF_CODE.fd"],
        fix: "install Debian's package ovmf, or name a UEFI firmware for x86-64 with --firmware",
    },
];

/// What starts a machine.
#[derive(Clone, Copy)]
pub(super) struct Boot<'a> {
    pub platform: &'static Platform,
    /// The number of the image, and what is in it.
    number: usize,
    pub read: &'a Read,
    pub is_windows: bool,
}

/// The first image that has a boot loader: by the description's boot order, and then by their own.
pub(super) fn boot<'a>(source: &Source, bundle: &'a Bundle) -> Result<Boot<'a>, Obstacle> {
    let firmware = source.firmware.as_ref().and_then(|file| OnDisk::open(file).ok());
    let mut images: Vec<_> = (0..)
        .zip(&bundle.images)
        .filter_map(|(number, it)| Some((number, it.read.as_ref()?)))
        .collect();
    images.sort_by_key(|(number, _)| bundle.images[*number].drive.boot.unwrap_or(u64::MAX));
    let fits = |platform: &Platform, read: &Read| match platform.loader {
        // U-Boot also starts disks without an EFI program.
        Loader::EfiArm64 if firmware.as_ref().is_some_and(is_u_boot) => true,
        Loader::Bios if bundle.description.has_uefi && firmware.is_none() => false,
        Loader::EfiX86 if read.efi_program.is_some() => true,
        loader => read.found.loaders.contains(&loader),
    };
    let boot = |&(number, read): &(usize, &'a Read)| {
        let platform = PLATFORMS.iter().find(|platform| fits(platform, read))?;
        let is_windows = platform.board == pc::BOARD && windows::is_on(bundle, read);
        Some(Boot {
            platform,
            number,
            read,
            is_windows,
        })
    };
    images.iter().find_map(boot).ok_or_else(|| {
        let (what, fix) = if images.iter().any(|(_, read)| read.found.loaders.contains(&Loader::Bios)) {
            (
                "its description asks for UEFI, but its disk has no boot loader in \\EFI, only code for a BIOS",
                "name the firmware that it needs with --firmware, such as /usr/share/seabios/bios-256k.bin",
            )
        } else if images.iter().all(|(_, read)| read.found.is_cd) {
            (
                "this CD has no boot loader for a BIOS or for UEFI",
                "get a bootable image; a CD with data goes beside a disk, as cdrom in [guest]",
            )
        } else {
            (
                "it has neither a boot loader where firmware looks for it (\\EFI\\BOOT) nor a PC's boot code",
                "for arm64, name its kernel and initramfs beside it in [guest], or U-Boot with --firmware; for x86-64, install a boot \
                 loader on it",
            )
        };
        let (what, fix) = (what.into(), fix.into());
        Obstacle { what, fix }
    })
}

/// The keys of `[guest]`. `sign`: what the image that boots shows of its drivers.
pub(super) fn write(
    source: &Source,
    bundle: &Bundle,
    boot: Boot<'_>,
    sign: Option<VirtioSign>,
) -> Result<Proposal, Obstacle> {
    let Platform { board, fix, .. } = *boot.platform;
    let packaged = || {
        boot.platform
            .firmware
            .iter()
            .map(PathBuf::from)
            .find(|file| file.exists())
    };
    let Some(firmware) = source.firmware.clone().or_else(packaged) else {
        let what = format!("the firmware for the board {board} is missing on this host");
        return Err(Obstacle { what, fix: fix.into() });
    };
    if board != pc::BOARD && source.devices == Some(Devices::Emulated) {
        let what = format!("the board {board} has only virtio devices");
        return Err(Obstacle {
            what,
            fix: "leave out --devices".into(),
        });
    }
    let mut proposal = Proposal::of(format!("board = \"{board}\"\nfirmware = {}\n", quoted(&firmware)));
    hardware::add_keys(&mut proposal, &bundle.description, board);
    let has_bios = bundle.description.ram_mb.is_some() && !bundle.description.has_uefi;
    proposal.differ_if(has_bios && boot.platform.loader == Loader::EfiX86, Difference::Bios);
    let mut drives = vec![Kind::Disk(Bus::Virtio); bundle.images.len()];
    if board == pc::BOARD {
        add_pc(&mut proposal, source, bundle, (boot, &firmware), sign, &mut drives);
    }
    let is_in_drive = |kind: &&Kind| matches!(kind, Kind::InKey | Kind::InTable);
    let count = drives.len() - drives.iter().filter(is_in_drive).count();
    if count > DISKS_MAX {
        return Err(Obstacle {
            what: format!("it has {count} disks, and a machine has at most {DISKS_MAX}"),
            fix: "move their data to fewer disks, or remove some from a copy of its description".into(),
        });
    }
    let serials = serials(&mut proposal, bundle, &drives, board == pc::BOARD);
    for ((image, kind), serial) in bundle.images.iter().zip(drives).zip(serials) {
        if kind != Kind::InKey {
            proposal.add(table(image, kind, serial));
        }
    }
    if !boot.read.found.is_cd && !boot.is_windows {
        proposal.add(CLOUD.to_owned());
    }
    Ok(proposal)
}

/// How an image is attached.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Disk(Bus),
    /// A CD in the built-in drive, which the key `cdrom` names.
    InKey,
    /// The same if it needs more keys.
    InTable,
    /// A CD in a drive of its own.
    FurtherCd,
}

/// Adds the keys that only a PC has. Says in `drives` how each image is attached.
fn add_pc(
    to: &mut Proposal,
    source: &Source,
    bundle: &Bundle,
    (boot, firmware): (Boot<'_>, &Path),
    sign: Option<VirtioSign>,
    drives: &mut [Kind],
) {
    let models = || bundle.description.nics.iter().filter_map(|nic| nic.model.as_deref());
    let nics = source.devices.or(match models().next() {
        Some("virtio") => Some(Devices::Virtio),
        Some("e1000") => Some(Devices::Emulated),
        _ => None,
    });
    let own = &bundle.images[boot.number].drive;
    let own_bus = bus_of(own.controller).filter(|_| !own.is_cd);
    let usual = match (source.devices, own_bus) {
        (_, Some(Bus::VirtioScsi)) if source.devices != Some(Devices::Emulated) => Bus::VirtioScsi,
        (Some(devices), _) => devices.bus(),
        (None, Some(bus)) => bus,
        (None, None) if boot.is_windows => {
            to.choose("AHCI disks: Windows has a driver for them");
            Bus::Ahci
        }
        (None, None) => Devices::choose(to, sign, nics.is_none()).bus(),
    };
    // Windows has a package of drivers for each kind of virtio device.
    let has_virtio = usual != Bus::Ahci && !boot.is_windows;
    let nics = nics.unwrap_or(if has_virtio { Devices::Virtio } else { Devices::Emulated });
    let is_allowed = |bus: &Bus| {
        source
            .devices
            .is_none_or(|it| (it == Devices::Emulated) == (*bus == Bus::Ahci))
    };
    let mut differing = Vec::new();
    for (number, (image, kind)) in bundle.images.iter().zip(drives.iter_mut()).enumerate() {
        let is_last = number + 1 == bundle.images.len();
        let is_cd = image.drive.is_cd
            || image.drive.is_bare()
                && image
                    .read
                    .as_ref()
                    .is_some_and(|read| is_for_drive(read, boot.platform));
        let is_plain = image.disk.member.is_none() && image.disk.backing.is_empty() && !image.disk.raw;
        *kind = match (is_cd, is_last) {
            (true, false) => Kind::FurtherCd,
            (true, true) if is_plain => Kind::InKey,
            (true, true) => Kind::InTable,
            (false, _) => Kind::Disk(bus_of(image.drive.controller).filter(is_allowed).unwrap_or(usual)),
        };
        if let (Controller::Other(name), false) = (image.drive.controller, is_cd) {
            differing.push(format!("disk {number} on {name}"));
        }
        if *kind == Kind::InKey {
            to.add(format!("cdrom = {}\n", quoted(&image.disk.image)));
        }
    }
    let model = if nics == Devices::Virtio { "virtio" } else { "e1000" };
    differing.extend(
        models()
            .filter(|it| *it != model)
            .map(|it| format!("a NIC of the model {it}")),
    );
    to.differ_if(!differing.is_empty(), Difference::Devices(differing));
    if let (Kind::Disk(bus), true) = (drives[boot.number], boot.is_windows) {
        windows::advise(to, bundle, bus, own_bus == Some(bus), has_only_cd_on_scsi(nics, drives));
    }
    to.add(boot_keys(boot, drives[boot.number], firmware));
    pc::add_keys(to, firmware, nics);
}

/// Without emulated devices, the built-in CD drive is on virtio-scsi.
fn has_only_cd_on_scsi(nics: Devices, drives: &[Kind]) -> bool {
    let is_plain = |kind: &Kind| matches!(kind, Kind::Disk(Bus::Virtio) | Kind::InKey | Kind::InTable);
    nics == Devices::Virtio && drives.iter().all(is_plain)
}

/// `None`: a PC has no such `controller`.
fn bus_of(controller: Controller) -> Option<Bus> {
    match controller {
        Controller::Virtio => Some(Bus::Virtio),
        Controller::VirtioScsi => Some(Bus::VirtioScsi),
        Controller::Sata => Some(Bus::Ahci),
        _ => None,
    }
}

/// The serial number of each of the `drives`, cut as QEMU does. The proposal names those that the machine cannot have.
fn serials<'a>(to: &mut Proposal, bundle: &'a Bundle, drives: &[Kind], is_pc: bool) -> Vec<Option<&'a str>> {
    let (mut kept, mut lost) = (Vec::new(), Vec::new());
    for (number, (image, kind)) in bundle.images.iter().zip(drives).enumerate() {
        let (described, is_scsi) = (image.drive.serial.as_deref(), *kind == Kind::Disk(Bus::VirtioScsi));
        let cut = described.map(|it| it.get(..PcChoices::serial_bytes_max(is_scsi)).unwrap_or(it));
        let fits = |it: &&str| PcChoices::is_serial(it, is_scsi) && !kept.contains(&Some(*it));
        let serial = cut.filter(fits).filter(|_| is_pc && matches!(kind, Kind::Disk(_)));
        lost.extend(
            described
                .filter(|_| serial.is_none())
                .map(|_| format!("the serial number of disk {number}")),
        );
        kept.push(serial);
    }
    to.differ_if(!lost.is_empty(), Difference::Parts(lost));
    kept
}

/// What makes a PC's `firmware` start the right image, which is attached as this `kind`.
fn boot_keys(boot: Boot<'_>, kind: Kind, firmware: &Path) -> String {
    let mut text = match kind {
        _ if boot.number == 0 => String::new(),
        Kind::InKey | Kind::InTable => "boot_order = [\"cdrom\"]\n".to_owned(),
        _ => format!("boot_order = [\"disk{}\"]\n", boot.number),
    };
    let needs_entry =
        firmware.metadata().is_ok_and(|it| !is_bios(it.len())) && !boot.read.found.loaders.contains(&Loader::EfiX86);
    if let Some(path) = boot.read.efi_program.as_deref().filter(|_| needs_entry) {
        let _ = writeln!(text, "boot_loader = {}", Value::from(path));
    }
    text
}

/// Whether an image belongs into a CD drive. A hybrid one without a boot catalog starts only as a disk.
fn is_for_drive(Read { found, .. }: &Read, platform: &Platform) -> bool {
    found.is_cd && (found.cd_loaders.contains(&platform.loader) || found.loaders.is_empty())
}

fn table(Image { disk, read, .. }: &Image, kind: Kind, serial: Option<&str>) -> String {
    let backing: Vec<String> = disk.backing.iter().map(|path| quoted(path)).collect();
    let is_cd = matches!(kind, Kind::InTable | Kind::FurtherCd);
    let bus = match kind {
        Kind::Disk(Bus::Ahci) | Kind::FurtherCd => Some("ahci"),
        Kind::Disk(Bus::VirtioScsi) => Some("virtio-scsi"),
        _ => None,
    };
    let keys = [
        ("image", read.as_ref().map(|_| quoted(&disk.image))),
        (
            "member",
            disk.member.as_deref().map(|name| Value::from(name).to_string()),
        ),
        ("media", is_cd.then(|| "\"cdrom\"".to_owned())),
        ("bus", bus.map(|it| Value::from(it).to_string())),
        ("serial", serial.map(|it| Value::from(it).to_string())),
        (
            "backing",
            (!backing.is_empty()).then(|| format!("[{}]", backing.join(", "))),
        ),
        ("raw", disk.raw.then(|| "true".to_owned())),
        (
            "size_mb",
            disk.size_mb.or(read.is_none().then_some(1)).map(|it| it.to_string()),
        ),
        ("read_only", (disk.read_only && !is_cd).then(|| "true".to_owned())),
    ];
    let lines = keys
        .into_iter()
        .filter_map(|(key, value)| Some(format!("{key} = {}\n", value?)));
    "\n[[guest.disk]]\n".to_owned() + &lines.collect::<String>()
}
