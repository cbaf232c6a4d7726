//! The inputs and outputs of the machine: plain data, no behaviour.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::cpu::x86_64::CpuModel;
use crate::screen::Screens;
use crate::{Capability, HardwareVersion};
use serde::{Deserialize, Serialize};

/// A count of executed guest instructions. On `virt-arm64`, an event for which hosts need long counts as several, the same number
/// on every host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticks(pub u64);

/// Guest time in nanoseconds, defined by the log. The node bases it on the UNIX epoch; in this crate it is only a number
/// that never goes backwards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AgreedTime(pub u64);

/// Lengths of Ethernet frames without FCS that every NIC receives. Longer ones are large segments, jumbo frames, or dropped.
pub const FRAME_BYTES: RangeInclusive<usize> = 14..=1518;

/// An input of an entry for the machine. Inputs are only processed at the start of an entry, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Input {
    /// An Ethernet frame (no preamble, no FCS) that arrives at network card `nic`.
    Frame {
        /// Which card of the board, from 0.
        nic: u8,
        /// The frame, 14 to 1518 bytes, or a [large segment](crate::devices::tso); others are counted and dropped.
        bytes: Vec<u8>,
    },
    /// Bytes that arrive at serial port `port`. They queue in front of the port and enter as the guest reads them.
    Serial {
        /// Which port of the board, from 0.
        port: u8,
        /// The bytes.
        bytes: Vec<u8>,
    },
    /// Something happens at the keyboard or tablet of a seat; see [`BoardOptions::screens`].
    Seat {
        /// Which seat, from 0.
        seat: u8,
        /// What happens.
        action: SeatAction,
    },
    /// A reset of the whole board, as from a front-panel button.
    Reset,
    /// Erases what firmware keeps in its flash and in the memory of a PC's clock, as a jumper on the board does, then resets.
    Clear,
    /// The power button: it asks the guest to shut down. Counted and dropped where the board has none.
    PowerButton,
    /// Asks the guest to plug or unplug memory. Counted and dropped if the machine cannot have that size (see [`RamSize`]).
    Memory {
        /// All of its RAM afterwards.
        bytes: u64,
    },
    /// Asks the guest to use so many processors. Counted and dropped if the machine cannot have that many (see [`Cpus`]).
    Processors(u8),
    /// Tells an aware guest about its cluster; see [`BoardOptions::aware`].
    Cluster(ClusterView),
    /// All disks are busy for so many milliseconds more, two seconds at most: requests wait, as with a slow disk.
    DiskPause(u16),
    /// The board is switched off without asking the guest, until a reset. Its disks keep the writes that they have finished.
    PowerCut,
    /// Takes a snapshot, goes back to one, or deletes one.
    Snapshot {
        /// Which.
        name: String,
        /// What is done.
        action: SnapshotAction,
    },
}

/// What the log says about the cluster at the start of an entry. Nodes are numbered from 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    /// The entry's position in the log.
    pub index: u64,
    /// When it starts.
    pub time: AgreedTime,
    /// How many nodes there are, ready or not.
    pub nodes: u16,
    /// Those that serve.
    pub ready: BTreeSet<u16>,
    /// The one that appended the entry.
    pub sequencer: u16,
}

/// The RAM of a machine that can get more while it runs. All sizes differ by multiples of 2 MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RamSize {
    /// What the guest has now.
    pub bytes: u64,
    /// What it was asked to have.
    pub wanted_bytes: u64,
    /// What it boots with, and has at least.
    pub boot_bytes: u64,
    /// What it can have at most.
    pub max_bytes: u64,
}

/// What happens at a keyboard or tablet. Codes are those of Linux' input-event-codes.h.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeatAction {
    /// A key or button goes down, or repeats if it is down.
    Press(u16),
    /// It goes up, if it is down.
    Release(u16),
    /// The pointer moves to a pixel of the screen.
    Move {
        /// From the left.
        x: u16,
        /// From the top.
        y: u16,
    },
    /// The wheels turn.
    Scroll {
        /// Steps to the right.
        right: i8,
        /// Steps away from the person.
        up: i8,
    },
}

impl SeatAction {
    /// The keyboard's codes: KEY_ESC to KEY_MICMUTE.
    pub const KEYS: RangeInclusive<u16> = 1..=248;
    /// The tablet's: BTN_LEFT to BTN_SIDE.
    pub const BUTTONS: RangeInclusive<u16> = 0x110..=0x113;
}

/// The part of an entry that lets time pass: the guest's clock runs from where it stood (T0) to `until` (T1) linearly
/// over `ticks` instructions; while the guest waits for an interrupt it jumps to the next timer, or to T1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// Instructions the guest may execute; 0 lets it execute none (time then jumps to `until`).
    pub ticks: Ticks,
    /// Agreed time at the end of the entry; a value before the present one counts as the present one.
    pub until: AgreedTime,
}

/// One position of the log, as far as the machine is concerned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// What arrives, in order.
    pub inputs: Vec<Input>,
    /// How much time passes.
    pub grant: Grant,
}

/// What the guest is doing at the end of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activity {
    /// It executes instructions: it would use a longer grant.
    Busy,
    /// It waits for an interrupt.
    Idle {
        /// When its next timer fires, if one is armed.
        next_timer: Option<AgreedTime>,
    },
    /// It stopped for good (lockup, power off); only [`Input::Reset`] starts it again.
    Stopped,
}

/// A frame the guest sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrameOut {
    /// Which card of the board, from 0.
    pub nic: u8,
    /// When, in agreed time.
    pub at: AgreedTime,
    /// The Ethernet frame without FCS.
    pub bytes: Vec<u8>,
}

/// Bytes the guest wrote to a serial port, in order; one element a port and entry at most.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SerialOut {
    /// Which port of the board, from 0.
    pub port: u8,
    /// When the first of them was written, in agreed time.
    pub at: AgreedTime,
    /// The bytes.
    pub bytes: Vec<u8>,
}

/// The outputs of one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outputs {
    /// Frames sent, in order.
    pub frames: Vec<FrameOut>,
    /// Serial bytes written.
    pub serial: Vec<SerialOut>,
    /// Instructions really executed (idle time skipped is not in it). What several processors execute side by side counts once.
    pub executed: Ticks,
    /// What the guest does now.
    pub activity: Activity,
    /// The machine itself failed in this entry, because of a bug in our code or in the CPU engine: the place in the
    /// program, and the error. The text is the same on every node with the same failure, and at most
    /// [`FAILURE_CHARS_MAX`](crate::FAILURE_CHARS_MAX) long.
    pub failure: Option<String>,
}

/// What is done with a snapshot. If that is not possible, the input is counted and dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotAction {
    /// Begins to take it, unless another one is being taken.
    Create {
        /// Real time, in nanoseconds since the UNIX epoch.
        real_ns: u64,
    },
    /// The machine goes on from it. A machine that has got other devices since then boots from its disks.
    Revert,
    /// Deletes it, also while it is being taken.
    Delete,
}

/// A device that a machine got while it ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Added {
    /// A network card.
    Card,
    /// A disk.
    Disk,
}

impl Added {
    /// How many of `added` are of this kind.
    pub fn count(self, added: &[Added]) -> usize {
        added.iter().filter(|kind| **kind == self).count()
    }

    /// The order in which one change adds the NICs and the disks with these numbers.
    pub fn in_order(nics: std::ops::Range<usize>, disks: std::ops::Range<usize>) -> impl Iterator<Item = Added> {
        nics.map(|_| Added::Card).chain(disks.map(|_| Added::Disk))
    }
}

/// What a board leaves open, because not every guest has drivers for what others need.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoardOptions {
    /// How drivers reach virtio devices; `None`: as the board has it by default.
    pub virtio: Option<Transport>,
    /// The firmware tells the system what there is by ACPI tables, instead of a device tree.
    pub acpi: bool,
    /// Screens, keyboards and tablets.
    pub screens: Option<Screens>,
    /// RAM can grow to this size while the guest runs ([`Input::Memory`]); `None`: it is fixed.
    pub ram_max_bytes: Option<u64>,
    /// The guest has ports that tell it about its cluster ([`Input::Cluster`]).
    pub aware: bool,
    /// The machine has several processors; `None`: one.
    pub cpus: Option<Cpus>,
    /// The firmware tries the disks of these numbers first, in this order. Digests have it apart from the other options.
    #[serde(skip)]
    pub boot_order: [Option<u8>; 4],
    /// A PC with [`Capability::Chipset`]; `None`: hardware version 1. Digests have it apart from the other options.
    #[serde(skip)]
    pub pc: Option<Pc>,
}

impl BoardOptions {
    /// The machine's hardware version.
    #[must_use]
    pub fn version(self) -> HardwareVersion {
        self.pc.map_or(HardwareVersion::V1, |pc| pc.version)
    }

    /// The screen, if it is a VGA.
    pub(crate) fn vga(self) -> Option<Screens> {
        self.screens
            .filter(|screens| screens.device == crate::screen::ScreenDevice::Vga)
    }
}

/// A `pc-x86-64` with [`Capability::Chipset`]. In each set, bit n is the disk or NIC of that number; the others are virtio.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pc {
    /// Its hardware version, which is not the first.
    pub version: HardwareVersion,
    /// The model of its vCPUs.
    pub cpu: CpuModel,
    /// The disks that are SATA disks, each behind an AHCI controller.
    pub ahci: u8,
    /// The disks that are in CD drives, each behind an AHCI controller.
    pub cdroms: u8,
    /// The NICs that are an Intel 82540EM.
    pub e1000: u8,
    /// The system's UUID in SMBIOS, in the byte order of its text. Like the seed, it is no part of the hardware digest.
    pub uuid: [u8; 16],
}

impl Pc {
    /// The most RAM, with all that can be plugged.
    pub const RAM_BYTES_MAX: u64 = 64 << 30;

    /// A PC of this `version` with only virtio devices.
    #[must_use]
    pub fn of(version: HardwareVersion) -> Pc {
        Pc {
            version,
            cpu: CpuModel::default(),
            ahci: 0,
            cdroms: 0,
            e1000: 0,
            uuid: [0; 16],
        }
    }
}

/// The first version with a chipset.
impl Default for Pc {
    fn default() -> Pc {
        Pc::of(Capability::Chipset.since())
    }
}

/// How drivers reach a virtio device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Transport {
    /// Registers in memory (virtio 1.2 4.2.2), which a device tree lists.
    Mmio,
    /// The same as it was before version 1 of the standard (virtio 1.2 4.2.4).
    MmioLegacy,
    /// A PCI bus (virtio 1.2 4.1).
    Pci,
}

impl std::fmt::Display for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Transport::Mmio => "mmio",
            Transport::MmioLegacy => "mmio-legacy",
            Transport::Pci => "pci",
        })
    }
}

/// The processors of a machine that can have several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cpus {
    /// How many the guest may start until an [`Input::Processors`] says otherwise: 1 to `max`.
    pub boot: u8,
    /// How many there are: 2 to [`CPUS_MAX`](crate::CPUS_MAX).
    pub max: u8,
}

/// One processor.
impl Default for Cpus {
    fn default() -> Self {
        Cpus { boot: 1, max: 1 }
    }
}

/// How many processors such a machine has now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuCount {
    /// Those that the guest has switched on.
    pub on: u8,
    /// Those that it was asked to use.
    pub wanted: u8,
    /// Those that it can have.
    pub max: u8,
}

/// What the CPU starts when the machine is switched on or reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Boot {
    /// A firmware in flash: an ELF file, the image of the flash on `virt-arm64` (UEFI, U-Boot), or the BIOS of a PC.
    Firmware(Vec<u8>),
    /// A Linux kernel, as a boot loader would leave it in RAM.
    Linux {
        /// The kernel, an uncompressed `Image`. Definitions share it: it has tens of megabytes.
        kernel: Arc<Vec<u8>>,
        /// The initial file system; may be empty.
        initramfs: Vec<u8>,
        /// The kernel's command line.
        command_line: String,
    },
    /// The BIOS of a PC with [`ScreenDevice::Vga`](crate::ScreenDevice::Vga). UEFI has a driver of its own.
    Bios {
        /// SeaBIOS.
        firmware: Vec<u8>,
        /// The option ROM of the display adapter.
        vga_bios: Vec<u8>,
    },
}

impl Boot {
    /// The firmware, if it is one.
    pub fn firmware(&self) -> Option<&[u8]> {
        match self {
            Boot::Firmware(firmware) | Boot::Bios { firmware, .. } => Some(firmware),
            Boot::Linux { .. } => None,
        }
    }
}

/// A saved machine: magic, version, length, checksum and contents (layout: see `state`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State(pub Vec<u8>);
