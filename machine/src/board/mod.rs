//! Boards as tables: the address of each memory region and device, and the interrupt line of each output. No board has code
//! of its own.

use crate::Definition;
pub use crate::architecture::Architecture;
use crate::arm64;
use crate::boot::device_tree::DtDevice;
use crate::boot::{self, acpi};
use crate::core::Core;
use crate::cpu::{HIGH_PLUGGABLE_BASE, MemoryBlock, PLUGGABLE_BASE, Region};
use crate::devices::Device;
use crate::devices::acpi_pm::AcpiPm;
use crate::devices::cmos::Cmos;
use crate::devices::flash::Flash;
use crate::devices::flash::firmware::FirmwareFlash;
use crate::devices::fw_cfg::{FwCfg, View};
use crate::devices::i6300esb::I6300Esb;
use crate::devices::i8042::I8042;
use crate::devices::lan9118::Lan9118;
use crate::devices::ns16550::Ns16550;
use crate::devices::pci::ecam::EcamHost;
use crate::devices::pci::{FIRST_LINE, PciHost};
use crate::devices::pit::Pit;
use crate::devices::pl011::Pl011;
use crate::devices::pl031::Pl031;
use crate::devices::pl061::Pl061;
use crate::devices::uart::Uart;
use crate::devices::vga::{self, Vga};
use crate::devices::virtio::empty::Empty;
use crate::devices::virtio::{Pci, mem};
use crate::devices::zero::Zero;
use crate::x86::chipset;
use crate::{BoardOptions, Boot, Capability, HardwareVersion, Screens, Transport};

use std::ops::RangeInclusive;

mod boot_order;
mod mps2_an385;
mod pc_version_2;
mod pc_x86_64;
mod slots;
mod virt_arm64;

use boot_order::with_boot_order;
pub(crate) use pc_version_2::vga_aliases;
use slots::build_virtio;
pub(crate) use slots::{Occupant, functions};

/// Every board.
pub(crate) const BOARDS: [&Board; 3] = [&mps2_an385::BOARD, &virt_arm64::BOARD, &pc_x86_64::BOARD];

/// A board.
#[derive(Debug)]
pub struct Board {
    /// Its name in [`crate::Definition::board`].
    pub name: &'static str,
    /// The first hardware version that has this table; see [`Board::with`].
    pub version: HardwareVersion,
    /// Its processor.
    pub architecture: Architecture,
    /// Memory, ascending, without overlaps; the last block is RAM, in its default size.
    pub memory: &'static [MemoryBlock],
    /// Sizes of RAM it takes, in steps of [`RAM_STEP_BYTES`].
    pub ram_bytes: RangeInclusive<u64>,
    /// How much of it is together; the rest begins at 4 GiB.
    pub ram_low_bytes_max: u64,
    /// How many network cards it takes.
    pub nics: RangeInclusive<usize>,
    /// How many disks it takes.
    pub disks_max: usize,
    /// How drivers can reach its virtio devices; the first is the default.
    pub transports: &'static [Transport],
    /// Devices, besides those of the core. Those of other transports than the machine's are not there.
    pub devices: &'static [Placement],
    /// Ports, on boards whose processor has them. The first entry that fits an access counts.
    pub ports: &'static [Ports],
}

/// Ports that lead to registers.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    /// The first of them.
    pub first: u16,
    /// How many.
    pub count: u16,
    /// The longest access in bytes; longer ones come as several.
    pub widest: u8,
    /// Whose registers.
    pub to: PortTarget,
    /// Offset of the first port there.
    pub offset: u32,
}

/// What ports lead to.
#[derive(Debug, Clone, Copy)]
pub enum PortTarget {
    /// The device of that name.
    Device(&'static str),
    /// The core's own registers, of which there are several regions.
    Core(usize),
}

impl Ports {
    /// Whether an access of `size` bytes to `port` is one to these.
    pub(crate) fn contain(&self, port: u16, size: u8) -> bool {
        let Some(offset) = port.checked_sub(self.first) else {
            return false;
        };
        size <= self.widest
            && offset.is_multiple_of(size.into())
            && u32::from(offset) + u32::from(size) <= self.count.into()
    }
}

/// Sizes of RAM are multiples of this.
pub const RAM_STEP_BYTES: u64 = 1 << 20;
/// The most RAM of hardware version 1, with all that can be plugged. The region then ends at 32 GiB, where a PC's UEFI puts PCI devices.
pub const RAM_BYTES_MAX: u64 = 16 << 30;
/// Where RAM continues that is not all in one block.
const HIGH_RAM_BASE: u64 = 4 << 30;

/// A device's place on the board.
#[derive(Debug, Clone, Copy)]
pub struct Placement {
    /// The resource's name, in traces.
    pub name: &'static str,
    /// First address; a multiple of the page size.
    pub base: u64,
    /// Length; a multiple of the page size.
    pub bytes: u64,
    /// What stands there.
    pub kind: Kind,
    /// Wires from the device's interrupt outputs to the controller's lines.
    pub wires: &'static [Wire],
}

/// A wire between an interrupt output and a line.
#[derive(Debug, Clone, Copy)]
pub struct Wire {
    /// Output of the device.
    pub output: u8,
    /// Line of the interrupt controller; lines with several wires are high when any of them is.
    pub line: u8,
}

/// The kinds of devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A CMSDK UART, serial port number `port`.
    Uart {
        /// From 0.
        port: u8,
    },
    /// A LAN9118, network card number `nic`.
    Lan9118 {
        /// From 0.
        nic: u8,
    },
    /// A PL011 UART, serial port number `port`.
    Pl011 {
        /// From 0.
        port: u8,
    },
    /// A PL031 real-time clock.
    Pl031,
    /// A PL061 with the power button.
    Pl061,
    /// A virtio-mmio transport, with the device number `slot` of the definition behind it: network cards come first, then
    /// disks, then the source of randomness, then what only some machines have, then what was added.
    VirtioSlot {
        /// From 0.
        slot: u8,
    },
    /// Flash with the variables of the firmware. A board that boots a kernel has none.
    Flash,
    /// Flash with the variables of a PC's UEFI firmware. With a BIOS there is none.
    FirmwareFlash,
    /// The device from which firmware on arm64 takes ACPI tables. A board whose guest wants none has no such device.
    AcpiTables,
    /// Reads zero: an unimplemented device.
    Zero,
    /// An 8254 timer.
    Pit,
    /// A 16550A, serial port number `port`.
    Ns16550 {
        /// From 0.
        port: u8,
    },
    /// A PC's clock, with the memory in which firmware finds the size of RAM.
    Cmos,
    /// A PC's power management, with the power button.
    AcpiPm,
    /// The device from which a PC's firmware learns what the board has.
    FwCfg,
    /// The bridge to a PCI bus. Devices behind it come after it in the table, in the order of their numbers.
    PciHost,
    /// The same where configuration spaces are in memory (ECAM).
    PciEcam,
    /// As [`Kind::VirtioSlot`], behind the PCI bridge. Hardware version 2 of the PC may have an AHCI controller or an e1000 there.
    VirtioPci {
        /// From 0.
        slot: u8,
    },
    /// A PC's keyboard controller, with keyboard and mouse.
    I8042,
    /// An i6300esb, behind the PCI bridge.
    Watchdog,
    /// A VGA, behind the PCI bridge. Its region is the window at 0xa0000.
    Vga,
}

impl Board {
    /// The board of that name. Choices may follow it, after a comma.
    pub fn find(name: &str) -> Option<&'static Board> {
        BOARDS
            .into_iter()
            .find(|board| name.split(',').next() == Some(board.name))
    }

    /// Its table for a machine with these options. All PCs with a chipset have the same one.
    pub fn with(&'static self, options: BoardOptions) -> &'static Board {
        match self.architecture {
            Architecture::X86_64 if options.version().has(Capability::Chipset) => &pc_version_2::BOARD,
            _ => self,
        }
    }

    /// Whether its network cards take [large segments](crate::devices::tso), instead of dropping them.
    pub fn takes_large_segments(&self) -> bool {
        let mut devices = self.devices.iter();
        devices.any(|device| matches!(device.kind, Kind::VirtioSlot { .. } | Kind::VirtioPci { .. }))
    }

    /// Whether somebody can ask its guest to shut down.
    pub fn has_power_button(&self) -> bool {
        self.devices.iter().any(|device| device.kind.has_power_button())
    }

    /// How many processors it takes.
    pub fn cpus_max(&self) -> u8 {
        match self.architecture {
            Architecture::CortexA53 => crate::CPUS_MAX,
            Architecture::X86_64 if self.version.has(Capability::SeveralCpus) => crate::CPUS_MAX,
            Architecture::CortexM0 | Architecture::X86_64 => 1,
        }
    }

    /// Whether its firmware can keep anything.
    pub fn has_flash(&self) -> bool {
        self.devices.iter().any(|device| device.kind.is_flash())
    }

    /// Its memory with RAM of `bytes`, or (0) of the default size; `None` if the board does not take that.
    pub(crate) fn memory_with(&self, bytes: u64) -> Option<Vec<MemoryBlock>> {
        let mut memory = self.memory.to_vec();
        if bytes != 0 {
            if !self.ram_bytes.contains(&bytes) || !bytes.is_multiple_of(RAM_STEP_BYTES) {
                return None;
            }
            let low = memory.last_mut().expect("a board has memory");
            low.bytes = bytes.min(self.ram_low_bytes_max);
            if bytes > low.bytes {
                let high = MemoryBlock {
                    base: HIGH_RAM_BASE,
                    bytes: bytes - low.bytes,
                    writable: true,
                };
                memory.push(high);
            }
        }
        Some(memory)
    }

    /// Its memory for `definition`; `None` if the board does not take that much RAM.
    pub(crate) fn memory_for(&self, definition: &Definition) -> Option<Vec<MemoryBlock>> {
        let mut memory = self.memory_with(definition.ram_bytes)?;
        if let (Architecture::X86_64, Some(firmware)) = (self.architecture, definition.boot.firmware()) {
            memory[0] = boot::bios::rom(firmware.len(), memory[0].bytes);
        }
        if let Some(framebuffers) = definition.options.screens.and_then(Screens::memory) {
            memory.insert(1, framebuffers); // between flash and RAM
        }
        memory.extend(definition.options.vga().map(|_| vga::MEMORY));
        Some(memory)
    }

    /// The RAM with which a guest boots if its definition says `ram_bytes`.
    pub fn boot_bytes(&self, ram_bytes: u64) -> u64 {
        match ram_bytes {
            0 => self.memory.last().expect("a board has memory").bytes,
            bytes => bytes,
        }
    }

    /// Whether a guest whose definition says `ram_bytes` can grow to `max_bytes`.
    pub fn can_grow(&self, ram_bytes: u64, max_bytes: u64) -> bool {
        let more = max_bytes.saturating_sub(self.boot_bytes(ram_bytes));
        more > 0 && more.is_multiple_of(mem::BLOCK_BYTES) && max_bytes <= RAM_BYTES_MAX.max(*self.ram_bytes.end())
    }

    /// The memory that can be plugged while the guest runs. No memory map has it. The board takes `definition`.
    pub(crate) fn pluggable(&self, definition: &Definition) -> Option<mem::Layout> {
        Some(mem::Layout {
            base: if self.version.has(Capability::LargeMemory) {
                HIGH_PLUGGABLE_BASE
            } else {
                PLUGGABLE_BASE
            },
            boot_bytes: self.boot_bytes(definition.ram_bytes),
            max_bytes: definition.options.ram_max_bytes?,
        })
    }

    /// The devices of a machine with these options.
    pub(crate) fn placements(&self, options: BoardOptions) -> impl Iterator<Item = &'static Placement> + use<> {
        let transport = options.virtio.or(self.transports.first().copied());
        let is_there = move |placement: &&Placement| match placement.kind {
            Kind::PciHost | Kind::PciEcam | Kind::VirtioPci { .. } => transport == Some(Transport::Pci),
            Kind::VirtioSlot { .. } => transport != Some(Transport::Pci),
            Kind::AcpiTables => options.acpi,
            Kind::Vga => options.vga().is_some(),
            _ => true,
        };
        self.devices.iter().filter(is_there)
    }

    /// Everything on the bus besides memory: devices, then the core's own registers.
    pub fn regions(&self, definition: &Definition) -> Vec<Region> {
        let devices = self.placements(definition.options).map(|device| match device.kind {
            Kind::FirmwareFlash => firmware_variables(definition).unwrap_or(Region { base: 0, bytes: 0 }),
            _ => Region {
                base: device.base,
                bytes: device.bytes,
            },
        });
        if definition.has(Capability::Chipset) {
            let generation = definition
                .has(Capability::GenerationId)
                .then_some(acpi::generation::REGISTERS);
            return devices.chain(chipset::REGIONS).chain(generation).collect();
        }
        devices
            .chain(Core::regions(self.architecture).iter().copied())
            .chain(definition.options.cpus.map(|_| arm64::cores::WANTED))
            .collect()
    }

    /// What a device tree says of it to what it boots.
    pub fn described(&self, definition: &Definition) -> Vec<DtDevice> {
        let processors = definition.options.cpus.map(|cpus| DtDevice::Processors {
            registers: arm64::cores::WANTED,
            count: cpus.max,
        });
        let controller = DtDevice::GicV2 {
            distributor: arm64::REGIONS[0],
            cpu_interface: arm64::REGIONS[1],
        };
        let devices = self.placements(definition.options).filter_map(|device| {
            let registers = Region {
                base: device.base,
                bytes: device.bytes,
            };
            if device.kind == Kind::Flash {
                return matches!(definition.boot, Boot::Firmware(_)).then_some(DtDevice::Flash { registers });
            }
            if device.kind == Kind::PciEcam {
                return Some(EcamHost::described(device.base));
            }
            if device.kind == Kind::AcpiTables {
                return Some(DtDevice::FwCfg { registers });
            }
            let spi = u32::from(device.wires.first()?.line);
            match device.kind {
                Kind::Pl011 { .. } => Some(DtDevice::Pl011 { registers, spi }),
                Kind::Pl031 => Some(DtDevice::Pl031 { registers, spi }),
                Kind::Pl061 => Some(DtDevice::Pl061 { registers, spi }),
                Kind::VirtioSlot { .. } => Some(DtDevice::VirtioMmio { registers, spi }),
                _ => None,
            }
        });
        let framebuffers = definition.options.screens.into_iter().flat_map(|screens| {
            let Screens { width, height, .. } = screens;
            screens
                .framebuffers()
                .map(move |memory| DtDevice::Framebuffer { memory, width, height })
        });
        std::iter::once(controller)
            .chain(processors)
            .chain(devices)
            .chain(framebuffers)
            .collect()
    }
}

impl Kind {
    /// A device after power on. The board takes `definition`.
    pub fn build(self, definition: &Definition) -> Box<dyn Device> {
        match self {
            Kind::Uart { .. } => Box::new(Uart::new()),
            Kind::Lan9118 { nic } => Box::new(Lan9118::new(definition.macs[usize::from(nic)])),
            Kind::Pl011 { .. } => Box::new(Pl011::new()),
            Kind::Pl031 => Box::new(Pl031::new()),
            Kind::Pl061 => Box::new(Pl061::new()),
            Kind::VirtioSlot { slot } => {
                build_virtio(slot, definition, definition.options.virtio.unwrap_or(Transport::Mmio))
            }
            Kind::Flash if matches!(definition.boot, Boot::Firmware(_)) => Box::new(Flash::new()),
            Kind::FirmwareFlash => match firmware_variables(definition) {
                Some(region) => {
                    let loader = definition.choices.boot_loader.as_deref();
                    Box::new(FirmwareFlash::starting(region.bytes as u32, loader))
                }
                None => Box::new(Zero),
            },
            Kind::AcpiTables => {
                let items = acpi::virt::items(&virt_arm64::BOARD.described(definition));
                Box::new(FwCfg::new(
                    View::Memory,
                    with_boot_order(items, &virt_arm64::BOARD, definition),
                ))
            }
            Kind::Flash | Kind::Zero => Box::new(Zero),
            Kind::Pit => Box::new(Pit::new()),
            Kind::Ns16550 { .. } if definition.has(Capability::UartOverrun) => Box::new(Ns16550::with_overrun()),
            Kind::Ns16550 { .. } => Box::new(Ns16550::new()),
            Kind::Cmos => {
                let minutes = definition.choices.rtc_offset_minutes;
                Box::new(Cmos::new(&pc_x86_64::ram(definition)).ahead_by(minutes))
            }
            Kind::AcpiPm => Box::new(AcpiPm::new()),
            Kind::FwCfg if let Some(pc) = definition.options.pc => {
                Box::new(pc_version_2::firmware_config(definition, pc))
            }
            Kind::FwCfg => {
                let items = acpi::pc::items(&pc_x86_64::ram(definition));
                Box::new(FwCfg::new(
                    View::Ports,
                    with_boot_order(items, &pc_x86_64::BOARD, definition),
                ))
            }
            Kind::I8042 if definition.has(Capability::YieldingKeyboardCable) => Box::new(I8042::yielding_cable()),
            Kind::I8042 => Box::new(I8042::new()),
            Kind::Watchdog => Box::new(I6300Esb::new()),
            Kind::Vga => {
                let screen = definition.options.vga().expect("only then the board has it");
                Box::new(Vga::new(screen.width, screen.height))
            }
            Kind::PciHost if definition.has(Capability::Chipset) => Box::new(pc_version_2::bridge(definition)),
            Kind::PciHost => Box::new(PciHost::new(&functions(definition))),
            Kind::PciEcam => Box::new(EcamHost::new(&functions(definition))),
            Kind::VirtioPci { slot } => build_virtio(slot, definition, Transport::Pci),
        }
    }

    /// Whether the power button is there.
    pub fn has_power_button(self) -> bool {
        matches!(self, Kind::Pl061 | Kind::AcpiPm)
    }

    /// Whether it is flash, where firmware keeps its variables.
    pub(crate) fn is_flash(self) -> bool {
        matches!(self, Kind::Flash | Kind::FirmwareFlash)
    }

    /// Whether it is the bridge to a PCI bus.
    pub(crate) fn is_pci_bridge(self) -> bool {
        matches!(self, Kind::PciHost | Kind::PciEcam)
    }

    /// Whether it is behind that bridge.
    pub(crate) fn is_on_pci(self) -> bool {
        matches!(self, Kind::VirtioPci { .. } | Kind::Watchdog | Kind::Vga)
    }

    /// Its number among the serial ports, if it is one.
    pub fn serial_port(self) -> Option<u8> {
        match self {
            Kind::Uart { port } | Kind::Pl011 { port } | Kind::Ns16550 { port } => Some(port),
            _ => None,
        }
    }
}

/// Where a PC's firmware has its variables, if it has any.
fn firmware_variables(definition: &Definition) -> Option<Region> {
    boot::bios::variables(definition.boot.firmware()?.len(), pc_x86_64::ROM_BYTES)
}

/// A device behind a PCI bridge. What it is follows from the definition: network cards, disks, the source of randomness.
const fn behind_pci<const NUMBER: u8>(name: &'static str) -> Placement {
    Placement {
        name,
        base: 0,
        bytes: 0,
        kind: Kind::VirtioPci { slot: NUMBER },
        wires: &[const {
            Wire {
                output: Pci::<Empty>::IRQ,
                line: FIRST_LINE + NUMBER,
            }
        }],
    }
}

#[cfg(test)]
mod test {
    use super::*;
    use crate::cortexm::nvic::IRQ_LINES;
    use crate::ram::PAGE_BYTES;

    #[test]
    fn tables_are_sound() {
        for board in BOARDS {
            assert!(
                board.memory_with(0).is_some() && board.memory_with(board.ram_bytes.end() + RAM_STEP_BYTES).is_none()
            );
            let ram = board.memory.last().expect("a board has memory");
            assert!(ram.writable && board.ram_bytes.contains(&ram.bytes));
            // A BIOS, both sizes of OVMF, and what is none.
            for firmware in [
                256 << 10,
                1920 << 10,
                3568 << 10,
                2 << 20,
                (2 << 20) - (16 << 10),
                5000,
                9 << 20,
            ] {
                does_not_overlap(board, firmware);
            }
            if board.architecture == Architecture::CortexM0 {
                assert_eq!(
                    board.memory.first().map(|block| block.base),
                    Some(0),
                    "the vector table is in memory"
                );
            }
            for wire in board.devices.iter().flat_map(|device| device.wires) {
                assert!(usize::from(wire.line) < IRQ_LINES && wire.output < 32);
            }
        }
    }

    fn does_not_overlap(board: &Board, firmware: usize) {
        for virtio in std::iter::once(None).chain(board.transports.iter().copied().map(Some)) {
            let definition = Definition {
                choices: Default::default(),
                cd: None,
                board: board.name.into(),
                boot: Boot::Firmware(vec![0; firmware]),
                ram_bytes: *board.ram_bytes.end(),
                macs: vec![],
                disks: vec![],
                added: vec![],
                seed: [0; 32],
                start: crate::AgreedTime(0),
                options: BoardOptions {
                    virtio,
                    acpi: true,
                    ..BoardOptions::default()
                },
            };
            let memory = board.memory_for(&definition).expect("it takes what it says");
            let memory = memory.iter().map(|block| (block.base, block.bytes));
            let regions = board.regions(&definition);
            let regions = regions.iter().map(|region| (region.base, region.bytes));
            let mut ranges: Vec<_> = memory.chain(regions).collect();
            ranges.sort_unstable();
            for (base, bytes) in &ranges {
                assert!(base.is_multiple_of(PAGE_BYTES as u64) && bytes.is_multiple_of(PAGE_BYTES as u64));
            }
            for pair in ranges.windows(2) {
                let name = board.name;
                assert!(pair[0].0 + pair[0].1 <= pair[1].0, "{name}: {pair:#x?} overlap");
            }
        }
    }
}
