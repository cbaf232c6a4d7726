//! `[guest]` of `cluster.toml`: the board, what it boots, its memory and disks.
//!
//! `docs/reference/settings.md` describes the keys.

mod boot_order;
mod disk;
mod pc;
mod supervision;
mod version_3;
mod version_4;

use std::path::PathBuf;

use machine::board::{Architecture, Board, RAM_BYTES_MAX};
use machine::{
    BoardOptions, CPUS_MAX, Capability, CpuModel, Cpus, HardwareVersion, Pc, PcChoices, ScreenDevice, Screens,
    Transport,
};
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::cloud_init::{self, CloudInit, CloudInitTable};
use super::error::Source;
use super::screen::ScreenTable;
use super::several::OneOrMore;
use super::values::{Bounded, Mac, NicModel};
use super::{ConfigError, paths, several};
pub(crate) use boot_order::BootDisk;
pub use disk::Disk;
use disk::DiskTable;
pub(crate) use disk::{Bus, Media};
pub use pc::{PC_CPU, PC_HARDWARE};
use supervision::CheckTable;
pub use supervision::{CatchUp, Check, Connection};
pub(crate) use supervision::{OnPowerOff, Supervision, WallClock};

/// A board has slots for a few.
pub(crate) const DISKS_MAX: usize = 4;
/// The kernel's own limit (COMMAND_LINE_SIZE of arm64).
const COMMAND_LINE_BYTES_MAX: usize = 2048;

/// The guest, checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Guest {
    /// A board of the machine's board table.
    pub board: String,
    /// What the keys of hardware versions 3 and 4 say, with those of disks.
    #[serde(flatten, serialize_with = "version_3::serialize")]
    pub choices: PcChoices,
    /// A PC's hardware version; `None`: 1, or it is no PC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hardware: Option<u8>,
    /// The model of its vCPUs; `None`: x86-64-v2, or it is no PC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuModel>,
    /// Its UUID in SMBIOS, from version 2 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uuid: Option<String>,
    /// What the keys of version 2 say, with those of disks and networks. None of it can change while the guest runs.
    #[serde(skip)]
    pub pc: Option<Pc>,
    /// How its instructions are executed.
    pub mode: Execution,
    /// What it runs.
    #[serde(flatten)]
    pub boot: Boot,
    /// The option ROM with which a BIOS drives a VGA screen.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "paths::serialize_some")]
    pub vga_bios: Option<PathBuf>,
    /// Memory in MiB; `None`: as much as the board has by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ram_mb: Option<u64>,
    /// Processors at its beginning; `None`: there is always one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u8>,
    /// Processors at most; `None` likewise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus_max: Option<u8>,
    /// Memory can grow to so many MiB while the guest runs; `None`: it cannot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ram_max_mb: Option<u64>,
    /// It has ports that tell it about its cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub aware: bool,
    /// How drivers reach disks and network cards; `None`: as the board has it by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtio: Option<Transport>,
    /// Its firmware tells the system what there is by ACPI tables.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub acpi: bool,
    /// Station addresses of its network cards, in their order.
    #[serde(rename = "mac", serialize_with = "several::serialize")]
    pub macs: Vec<Mac>,
    /// The disks from which its firmware tries to boot first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub boot_order: Vec<BootDisk>,
    /// A saved machine to continue from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saved: Option<PathBuf>,
    /// The keys `on_power_off`, `catch_up`, `wall_clock` and `check`.
    #[serde(flatten, serialize_with = "supervision::serialize")]
    pub supervision: Supervision,
    /// Its screens, keyboards and pointers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub screen: Option<Screens>,
    /// What cloud-init is told, on a further disk after the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<CloudInit>,
    /// Disks, in the guest's order. A CD is the last one.
    #[serde(rename = "disk", skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<Disk>,
}

/// How a guest's instructions are executed. The results are the same, so this is not part of the settings' digest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Execution {
    /// Ahead of time, by the CPU engine.
    #[default]
    Fast,
    /// Each access to a register or to memory is agreed before the next instruction: the reference, see
    /// [`crate::strict`].
    Strict,
}

/// What a guest runs after power on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Boot {
    /// A firmware in flash.
    Firmware {
        /// An ELF file for a microcontroller, the flash's image for a computer, the BIOS of a PC.
        #[serde(serialize_with = "paths::serialize")]
        firmware: PathBuf,
    },
    /// A Linux kernel in memory.
    Linux {
        /// An arm64 Image.
        #[serde(serialize_with = "paths::serialize")]
        kernel: PathBuf,
        /// Its first file system.
        #[serde(skip_serializing_if = "Option::is_none")]
        initramfs: Option<PathBuf>,
        /// What it is told.
        command_line: String,
    },
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct GuestTable {
    board: String,
    hardware: Option<Spanned<Bounded<1, { PC_HARDWARE as u64 }>>>,
    cpu: Option<Spanned<toml::Value>>,
    uuid: Option<Spanned<String>>,
    smbios: Option<version_4::SmbiosTable>,
    rng: Option<Spanned<bool>>,
    rtc_offset: Option<Spanned<String>>,
    boot_loader: Option<Spanned<String>>,
    mode: Option<Spanned<Execution>>,
    firmware: Option<PathBuf>,
    vga_bios: Option<Spanned<PathBuf>>,
    kernel: Option<PathBuf>,
    initramfs: Option<Spanned<PathBuf>>,
    command_line: Option<Spanned<String>>,
    ram_mb: Option<Bounded<1, 65_536>>,
    cpus: Option<Spanned<Bounded<1, { CPUS_MAX as u64 }>>>,
    cpus_max: Option<Spanned<Bounded<1, { CPUS_MAX as u64 }>>>,
    ram_max_mb: Option<Spanned<Bounded<1, { Pc::RAM_BYTES_MAX >> 20 }>>>,
    #[serde(alias = "cluster_info")]
    aware: Option<Spanned<bool>>,
    virtio: Option<Spanned<Transport>>,
    #[serde(default)]
    acpi: bool,
    mac: Option<Spanned<OneOrMore<Mac>>>,
    nic_model: Option<Spanned<NicModel>>,
    saved: Option<PathBuf>,
    cdrom: Option<Spanned<PathBuf>>,
    boot_order: Option<Spanned<Vec<String>>>,
    screen: Option<Spanned<ScreenTable>>,
    cloud_init: Option<CloudInitTable>,
    #[serde(default, rename = "disk")]
    disks: Vec<Spanned<DiskTable>>,
    #[serde(default)]
    on_power_off: OnPowerOff,
    #[serde(default)]
    catch_up: CatchUp,
    #[serde(default)]
    wall_clock: WallClock,
    check: Option<Spanned<CheckTable>>,
}

impl GuestTable {
    /// Where `[guest.check]` is in the file.
    pub(super) fn check_place(&self) -> Spanned<()> {
        Spanned::new(self.check.as_ref().map(Spanned::span).unwrap_or_default(), ())
    }
}

/// Checks what the shape cannot say, and fills in what is derived.
/// `nics`: the key `model` of each network.
pub(super) fn resolve(
    source: &Source,
    table: Spanned<GuestTable>,
    machine: &str,
    nics: &[Option<Spanned<NicModel>>],
) -> Result<Guest, ConfigError> {
    let boot = boot(source, &table)?;
    if table.get_ref().board.contains(',') {
        return Err(source.wrong(&table, "guest.board", "contains a comma", "write only the board's name"));
    }
    let mut table = table.into_inner();
    let version = pc::version(source, &table, nics)?;
    let boot_order = boot_order::resolve(source, &table, version)?;
    let has_emulated = version.has(Capability::EmulatedDevices);
    let cdrom = table.cdrom.take().map(|image| disk::cdrom(image, has_emulated));
    table.disks.extend(cdrom);
    let pc = version
        .has(Capability::Chipset)
        .then(|| pc::resolve(source, &table, (machine, version), nics))
        .transpose()?;
    let options = BoardOptions {
        pc,
        ..BoardOptions::default()
    };
    let board = Board::find(&table.board).map(|board| board.with(options));
    let mode = mode(source, &table)?;
    let cpus = cpus(source, &table, board)?;
    let virtio = virtio(source, &table)?;
    let (ram_max_mb, aware) = (ram_max_mb(source, &table, board)?, aware(source, &table)?);
    if let (Some(screen), Some(board)) = (&table.screen, board) {
        needs_virtio(source, board, screen, "guest.screen")?;
    }
    let screen = table.screen.as_ref().map(Spanned::get_ref);
    let screen = screen.map(|screen| screen.resolve(table.kernel.is_some(), has_emulated));
    pc::check_vga(source, &table, screen)?;
    check_disk_count(source, &table, version)?;
    let choices = version_3::choices(source, &table)?;
    let supervision = supervision::resolve(source, &table, version)?;
    let cloud_init = table
        .cloud_init
        .map(|table| cloud_init::resolve(source, table, machine));
    let disks = table.disks.into_iter().map(|it| disk::resolve(source, it, version));
    Ok(Guest {
        board: table.board,
        choices,
        hardware: pc.map(|_| version as u8),
        cpu: pc.map(|pc| pc.cpu).filter(|cpu| *cpu != CpuModel::V2),
        uuid: pc.map(|pc| uuid::Uuid::from_bytes(pc.uuid).to_string()),
        pc,
        mode,
        boot,
        vga_bios: table.vga_bios.map(|path| source.relative(path.get_ref())),
        ram_mb: table.ram_mb.map(Bounded::get),
        cpus: cpus.map(|cpus| cpus.boot),
        cpus_max: cpus.map(|cpus| cpus.max),
        ram_max_mb,
        aware,
        virtio,
        acpi: table.acpi,
        macs: macs(source, table.mac, machine, nics.len())?,
        boot_order,
        saved: table.saved.map(|path| source.relative(&path)),
        supervision,
        screen,
        cloud_init: cloud_init.transpose()?,
        disks: disks.collect::<Result<_, _>>()?,
    })
}

fn check_disk_count(source: &Source, table: &GuestTable, version: HardwareVersion) -> Result<(), ConfigError> {
    let has_drive = version.has(Capability::BuiltInCdDrive);
    let has_cd = has_drive && table.disks.last().is_some_and(|disk| disk.get_ref().can_change());
    let Some(disk) = table.disks.get(DISKS_MAX + usize::from(has_cd)) else {
        return Ok(());
    };
    let fix = format!(
        "list at most {DISKS_MAX}, {} the CD",
        if has_drive { "besides" } else { "with" }
    );
    Err(source.wrong(disk, "guest.disk", format!("{} disks", table.disks.len()), fix))
}

/// The station addresses of `nics` network cards: those that are given, and derived ones for the others.
fn macs(
    source: &Source,
    given: Option<Spanned<OneOrMore<Mac>>>,
    machine: &str,
    nics: usize,
) -> Result<Vec<Mac>, ConfigError> {
    let mut macs = Vec::new();
    for mac in given.map(several::all).into_iter().flatten() {
        let address = *mac.get_ref();
        if macs.len() == nics {
            let what = format!("{address} is one MAC address more than the guest has NICs");
            return Err(source.wrong(&mac, "guest.mac", what, "remove it, or add a [[network]]"));
        }
        if macs.contains(&address) {
            let what = format!("{address} is listed twice");
            return Err(source.wrong(&mac, "guest.mac", what, "give every NIC its own MAC address"));
        }
        macs.push(address);
    }
    macs.extend((macs.len()..nics).map(|nic| Mac::derived_for(nic, "guest", machine, "")));
    Ok(macs)
}

/// Strict mode is for boards whose CPU has a reference model. A board that is not known is somebody else's finding.
fn has_strict_mode(board: &str) -> bool {
    Board::find(board).is_none_or(|board| board.architecture == Architecture::CortexM0)
}

fn mode(source: &Source, table: &GuestTable) -> Result<Execution, ConfigError> {
    let Some(mode) = &table.mode else {
        return Ok(Execution::default());
    };
    if *mode.get_ref() == Execution::Strict && !has_strict_mode(&table.board) {
        let what = format!("the board {} has no strict mode", table.board);
        let fix = "use board = \"mps2-an385\", or mode = \"fast\"";
        return Err(source.wrong(mode, "guest.mode", what, fix));
    }
    Ok(*mode.get_ref())
}

/// The default is the same machine, whether it is written down or not.
fn virtio(source: &Source, table: &GuestTable) -> Result<Option<Transport>, ConfigError> {
    let (Some(virtio), Some(board)) = (&table.virtio, Board::find(&table.board)) else {
        return Ok(None);
    };
    let known: Vec<String> = board.transports.iter().map(|known| format!("\"{known}\"")).collect();
    match board.transports.iter().position(|known| known == virtio.get_ref()) {
        Some(place) => Ok((place > 0).then_some(*virtio.get_ref())),
        None => {
            let what = format!(
                "the board {} has no virtio devices on {}",
                table.board,
                virtio.get_ref()
            );
            let fix = match &known[..] {
                [] => "remove it".to_owned(),
                _ => format!("use one of {}", known.join(", ")),
            };
            Err(source.wrong(virtio, "guest.virtio", what, fix))
        }
    }
}

/// One processor is the same machine, whether it is written down or not.
fn cpus(source: &Source, table: &GuestTable, board: Option<&Board>) -> Result<Option<Cpus>, ConfigError> {
    let (value, key) = match (&table.cpus_max, &table.cpus) {
        (Some(value), _) => (value, "guest.cpus_max"),
        (None, Some(value)) => (value, "guest.cpus"),
        (None, None) => return Ok(None),
    };
    let boot = table.cpus.as_ref().map_or(1, |cpus| cpus.get_ref().get() as u8);
    let max = value.get_ref().get() as u8;
    if max < boot {
        let what = format!("{max} is less than cpus");
        return Err(source.wrong(value, key, what, format!("make it {boot} or more")));
    }
    if board.is_some_and(|board| max > board.cpus_max()) {
        let what = format!("the board {} has only one vCPU", table.board);
        return Err(source.wrong(value, key, what, "remove it, or use board = \"virt-arm64\""));
    }
    Ok((max > 1).then_some(Cpus { boot, max }))
}

fn ram_max_mb(source: &Source, table: &GuestTable, board: Option<&Board>) -> Result<Option<u64>, ConfigError> {
    let (Some(value), Some(board)) = (&table.ram_max_mb, board) else {
        return Ok(None);
    };
    needs_virtio(source, board, value, "guest.ram_max_mb")?;
    let (max_mb, ram_bytes) = (value.get_ref().get(), table.ram_mb.map_or(0, Bounded::get) << 20);
    if !board.can_grow(ram_bytes, max_mb << 20) {
        let what = format!("{} MiB cannot grow to {max_mb}", board.boot_bytes(ram_bytes) >> 20);
        let limit_mb = RAM_BYTES_MAX.max(*board.ram_bytes.end()) >> 20;
        let fix = format!("make it larger than ram_mb, by an even number, and at most {limit_mb}");
        return Err(source.wrong(value, "guest.ram_max_mb", what, fix));
    }
    Ok(Some(max_mb))
}

fn aware(source: &Source, table: &GuestTable) -> Result<bool, ConfigError> {
    match (&table.aware, Board::find(&table.board)) {
        (Some(value), Some(board)) if *value.get_ref() => {
            needs_virtio(source, board, value, "guest.aware").map(|()| true)
        }
        _ => Ok(false),
    }
}

fn needs_virtio<T>(source: &Source, board: &Board, value: &Spanned<T>, key: &str) -> Result<(), ConfigError> {
    if board.transports.is_empty() {
        let what = format!("the board {} has no virtio devices", board.name);
        return Err(source.wrong(value, key, what, "remove it"));
    }
    Ok(())
}

fn boot(source: &Source, table: &Spanned<GuestTable>) -> Result<Boot, ConfigError> {
    let guest = table.get_ref();
    match (&guest.firmware, &guest.kernel) {
        (Some(_), Some(_)) => Err(source.wrong(
            table,
            "guest",
            "names a firmware and a kernel",
            "keep firmware for a microcontroller or to boot from a disk, or kernel to boot Linux",
        )),
        (None, None) => Err(source.wrong(
            table,
            "guest",
            "names neither a firmware nor a kernel",
            "add firmware = \"FILE.elf\", or kernel = \"vmlinuz\"",
        )),
        (Some(firmware), None) => {
            let fix = "remove it, or name a kernel instead of a firmware";
            let unused = |key| (key, "has no meaning for a firmware", fix);
            if let Some(value) = &guest.initramfs {
                let (key, what, fix) = unused("guest.initramfs");
                return Err(source.wrong(value, key, what, fix));
            }
            if let Some(value) = &guest.command_line {
                let (key, what, fix) = unused("guest.command_line");
                return Err(source.wrong(value, key, what, fix));
            }
            Ok(Boot::Firmware {
                firmware: source.relative(firmware),
            })
        }
        (None, Some(kernel)) => Ok(Boot::Linux {
            kernel: source.relative(kernel),
            initramfs: guest.initramfs.as_ref().map(|path| source.relative(path.get_ref())),
            command_line: command_line(source, guest.command_line.as_ref())?,
        }),
    }
}

fn command_line(source: &Source, line: Option<&Spanned<String>>) -> Result<String, ConfigError> {
    let Some(line) = line else { return Ok(String::new()) };
    let text = line.get_ref();
    let wrong = |what: String, fix: &str| Err(source.wrong(line, "guest.command_line", what, fix));
    if text.len() >= COMMAND_LINE_BYTES_MAX {
        let what = format!("{} bytes, the kernel takes {}", text.len(), COMMAND_LINE_BYTES_MAX - 1);
        return wrong(what, "shorten it");
    }
    if text.chars().any(char::is_control) {
        return wrong("contains a control character".into(), "write it on one line");
    }
    Ok(text.clone())
}

impl Guest {
    /// Its hardware version, which is the first on other boards than the PC.
    #[must_use]
    pub fn version(&self) -> HardwareVersion {
        self.board_options().version()
    }

    /// Whether its hardware version has `capability`.
    #[must_use]
    pub fn has(&self, capability: Capability) -> bool {
        self.version().has(capability)
    }

    /// How many disks the guest has, with the one for cloud-init, and without the CD in a built-in drive.
    #[must_use]
    pub fn disk_count(&self) -> usize {
        self.disks.len() + usize::from(self.cloud_init.is_some()) - usize::from(self.cd().is_some())
    }

    /// Whether its screen is a PC's VGA.
    #[must_use]
    pub(crate) fn has_vga(&self) -> bool {
        self.screen.is_some_and(|screen| screen.device == ScreenDevice::Vga)
    }

    /// What kind of NIC its NIC of this number is.
    pub(super) fn nic_model(&self, nic: usize) -> NicModel {
        match self.pc {
            Some(pc) if pc.e1000 >> nic & 1 == 1 => NicModel::E1000,
            _ => NicModel::Virtio,
        }
    }

    /// How many of its processors a core of this host may have to run.
    #[must_use]
    pub fn cpus_per_core(&self) -> u64 {
        let cores = || std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
        self.cpus_max.map_or(1, |cpus| u64::from(cpus).div_ceil(cores()))
    }

    /// What it chooses of what its board leaves open.
    #[must_use]
    pub(crate) fn board_options(&self) -> BoardOptions {
        BoardOptions {
            virtio: self.virtio,
            cpus: self.cpus.zip(self.cpus_max).map(|(boot, max)| Cpus { boot, max }),
            acpi: self.acpi,
            screens: self.screen,
            ram_max_bytes: self.ram_max_mb.map(|mb| mb << 20),
            aware: self.aware,
            boot_order: std::array::from_fn(|place| self.boot_order.get(place).map(|disk| disk.0)),
            pc: self.pc,
        }
    }

    /// All files that it is made from.
    pub fn files_mut(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        files(
            &mut self.boot,
            [&mut self.vga_bios, &mut self.saved],
            self.disks.iter_mut().map(|it| (&mut it.image, &mut it.backing)),
            &mut self.cloud_init,
        )
    }

    /// Whether its board supports strict mode, regardless of [`Guest::mode`].
    #[must_use]
    pub fn has_strict_mode(&self) -> bool {
        has_strict_mode(&self.board)
    }
}

/// See [`Guest::files_mut`].
pub(crate) fn files<'a>(
    boot: &'a mut Boot,
    [vga_bios, saved]: [&'a mut Option<PathBuf>; 2],
    disks: impl Iterator<Item = (&'a mut PathBuf, &'a mut Vec<PathBuf>)>,
    cloud_init: &'a mut Option<CloudInit>,
) -> impl Iterator<Item = &'a mut PathBuf> {
    let boot: Vec<_> = match boot {
        Boot::Firmware { firmware } => [firmware].into_iter().chain(vga_bios).collect(),
        Boot::Linux { kernel, initramfs, .. } => [kernel].into_iter().chain(initramfs).collect(),
    };
    let disks = disks.flat_map(|(image, backing)| std::iter::once(image).chain(backing));
    let disks = disks.filter(|path| !path.as_os_str().is_empty());
    let user_data = cloud_init.iter_mut().filter_map(|told| told.user_data_file.as_mut());
    boot.into_iter().chain(saved).chain(disks).chain(user_data)
}
