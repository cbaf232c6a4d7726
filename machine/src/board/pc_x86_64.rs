//! Hardware version 1 of the PC for x86-64 systems: QEMU's `-M pc` without VGA, keyboard, floppy, IDE and I/O
//! APIC. Firmware is SeaBIOS or OVMF; the guest finds its devices by ACPI and on the PCI bus.
//!
//! The firmware stands below 4 GiB, where the CPU begins, and its last 128 KiB also below 1 MiB, in memory.

use super::{Architecture, Board, Kind, Placement, PortTarget, Ports, Wire, behind_pci};
use crate::Definition;
use crate::Transport;
use crate::boot::acpi::pc::{POWER_LINE, POWER_PORTS};
use crate::cpu::MemoryBlock;
use crate::devices::acpi_pm::{self, AcpiPm};
use crate::devices::cmos::Cmos;
use crate::devices::ns16550::Ns16550;
use crate::devices::pci::{ADDRESS, WINDOW_BASE, WINDOW_BYTES};
use crate::devices::pit::{PORT_61, Pit};
use crate::x86;

/// Longest firmware: OVMF_CODE_4M.fd.
pub(super) const ROM_BYTES: u64 = 3568 << 10;
/// RAM, if the definition says nothing.
const RAM_BYTES: u64 = 512 << 20;
/// Where firmware for UEFI expects the power management, wherever it puts it.
const POWER_PORTS_UEFI: u16 = 0xb000;

/// The table.
pub(super) const BOARD: Board = Board {
    name: "pc-x86-64",
    version: crate::HardwareVersion::V1,
    architecture: Architecture::X86_64,
    memory: &[
        MemoryBlock {
            base: (4 << 30) - ROM_BYTES,
            bytes: ROM_BYTES,
            writable: false,
        },
        MemoryBlock {
            base: 0,
            bytes: RAM_BYTES,
            writable: true,
        },
    ],
    // At the upper end saving takes seconds.
    ram_bytes: (64 << 20)..=(4 << 30),
    ram_low_bytes_max: WINDOW_BASE,
    nics: 0..=8,
    // Of the slots one is left for the source of randomness.
    disks_max: 7,
    transports: &[Transport::Pci],
    devices: &[
        on_ports("pit", Kind::Pit, &[wire(Pit::IRQ, 0)]),
        on_ports("uart", Kind::Ns16550 { port: 0 }, &[wire(Ns16550::IRQ, 4)]),
        on_ports("cmos", Kind::Cmos, &[wire(Cmos::IRQ, 8)]),
        on_ports("acpi-pm", Kind::AcpiPm, &[wire(AcpiPm::SCI, POWER_LINE)]),
        on_ports("fw_cfg", Kind::FwCfg, &[]),
        Placement {
            name: "pci",
            base: WINDOW_BASE,
            bytes: WINDOW_BYTES,
            kind: Kind::PciHost,
            wires: &[],
        },
        behind_pci::<0>("virtio0"),
        behind_pci::<1>("virtio1"),
        behind_pci::<2>("virtio2"),
        behind_pci::<3>("virtio3"),
        behind_pci::<4>("virtio4"),
        behind_pci::<5>("virtio5"),
        behind_pci::<6>("virtio6"),
        behind_pci::<7>("virtio7"),
        behind_pci::<8>("virtio8"),
        behind_pci::<9>("virtio9"),
        behind_pci::<10>("virtio10"),
        behind_pci::<11>("virtio11"),
        behind_pci::<12>("virtio12"),
        behind_pci::<13>("virtio13"),
        behind_pci::<14>("virtio14"),
        behind_pci::<15>("virtio15"),
        // After the slots: what it holds counts as a disk, and must not be the guest's first. Its place follows from the firmware.
        on_ports("flash1", Kind::FirmwareFlash, &[]),
    ],
    ports: &[
        ports(0x20, 2, 1, PortTarget::Core(x86::PIC), x86::pic::FIRST),
        ports(0x40, 4, 1, PortTarget::Device("pit"), 0),
        ports(0x61, 1, 1, PortTarget::Device("pit"), PORT_61),
        ports(0x64, 1, 1, PortTarget::Core(x86::RESET_PORTS), x86::KEYBOARD),
        ports(0x70, 2, 1, PortTarget::Device("cmos"), 0),
        ports(0x92, 1, 1, PortTarget::Core(x86::RESET_PORTS), x86::PORT_92),
        ports(0xa0, 2, 1, PortTarget::Core(x86::PIC), x86::pic::SECOND),
        ports(0x3f8, 8, 1, PortTarget::Device("uart"), 0),
        ports(0x510, 2, 2, PortTarget::Device("fw_cfg"), 0),
        ports(0x514, 8, 4, PortTarget::Device("fw_cfg"), 4),
        ports(POWER_PORTS, acpi_pm::PORTS, 4, PortTarget::Device("acpi-pm"), 0),
        ports(POWER_PORTS_UEFI, acpi_pm::PORTS, 4, PortTarget::Device("acpi-pm"), 0),
        ports(0x4d0, 2, 1, PortTarget::Core(x86::PIC), x86::pic::TRIGGERS),
        ports(0xcf9, 1, 1, PortTarget::Core(x86::RESET_PORTS), x86::RESET_CONTROL),
        ports(0xcf8, 8, 4, PortTarget::Device("pci"), ADDRESS),
    ],
};

/// The RAM of a machine on this board, which takes `definition`.
pub(super) fn ram(definition: &Definition) -> Vec<MemoryBlock> {
    let memory = BOARD.with(definition.options).memory_with(definition.ram_bytes);
    let memory = memory.expect("the board takes the definition").into_iter();
    memory.filter(|block| block.writable).collect()
}

pub(super) const fn wire(output: u8, line: u8) -> Wire {
    Wire { output, line }
}

pub(super) const fn ports(first: u16, count: u16, widest: u8, to: PortTarget, offset: u32) -> Ports {
    Ports {
        first,
        count,
        widest,
        to,
        offset,
    }
}

/// A device without registers in memory.
pub(super) const fn on_ports(name: &'static str, kind: Kind, wires: &'static [Wire]) -> Placement {
    Placement {
        name,
        base: 0,
        bytes: 0,
        kind,
        wires,
    }
}
