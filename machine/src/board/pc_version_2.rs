//! Hardware version 2 of `pc-x86-64`: version 1 with a [`chipset`], a keyboard controller, a watchdog, and perhaps
//! a VGA. Its slots also take AHCI controllers and e1000 NICs, and keep their PCI addresses, by which guests name NICs.
//! Later versions have the same table, with other devices in it.

use super::pc_x86_64::{self, on_ports, ports, wire};
use super::{Board, Kind, Placement, PortTarget, Ports, slots, with_boot_order};
use crate::Definition;
use crate::boot::acpi::pc2::{self, KEYBOARD_LINE, MOUSE_LINE, VGA_WINDOW};
use crate::boot::acpi::processors;
use crate::boot::smbios;
use crate::cpu::Alias;
use crate::devices::fw_cfg::by_cpus::ByCpus;
use crate::devices::i8042::I8042;
use crate::devices::pci::config::Config;
use crate::devices::pci::{DEVICES_MAX, PciHost};
use crate::devices::{i6300esb, vga};
use crate::x86::chipset;
use crate::{Boot, Capability, HardwareVersion, Pc};

const FIRST: Board = pc_x86_64::BOARD;
/// The engine has no regions that overlap. So the VGA's window is behind its memory, and an alias leads there.
const WINDOW_BASE: u64 = vga::MEMORY.base + vga::MEMORY.bytes;

const DEVICES: [Placement; 3] = [
    on_ports(
        "i8042",
        Kind::I8042,
        &[
            wire(I8042::KEYBOARD_IRQ, KEYBOARD_LINE),
            wire(I8042::MOUSE_IRQ, MOUSE_LINE),
        ],
    ),
    on_ports("watchdog", Kind::Watchdog, &[]),
    Placement {
        name: "vga",
        base: WINDOW_BASE,
        bytes: VGA_WINDOW.bytes,
        kind: Kind::Vga,
        wires: &[],
    },
];

const PORTS: [Ports; 6] = [
    ports(0x60, 1, 1, PortTarget::Device("i8042"), 0),
    ports(0x64, 1, 1, PortTarget::Device("i8042"), 4),
    ports(0x1ce, 4, 2, PortTarget::Device("vga"), vga::VBE_PORTS),
    ports(0x1cf, 2, 2, PortTarget::Device("vga"), vga::VBE_PORTS + 1),
    ports(0x3b0, 0x30, 1, PortTarget::Device("vga"), vga::PORTS),
    ports(
        processors::PORTS.0,
        processors::PORTS.1 as u16,
        1,
        PortTarget::Core(chipset::HOTPLUG),
        0,
    ),
];

/// The table.
pub(super) const BOARD: Board = Board {
    version: HardwareVersion::V2,
    ram_bytes: *FIRST.ram_bytes.start()..=Pc::RAM_BYTES_MAX,
    devices: &joined::<_, { FIRST.devices.len() + DEVICES.len() }>(FIRST.devices, &DEVICES),
    ports: &joined::<_, { PORTS.len() + FIRST.ports.len() }>(&PORTS, FIRST.ports),
    ..FIRST
};

const fn joined<T: Copy, const COUNT: usize>(first: &[T], second: &[T]) -> [T; COUNT] {
    let mut all = [first[0]; COUNT];
    let (front, back) = all.split_at_mut(first.len());
    front.copy_from_slice(first);
    back.copy_from_slice(second);
    all
}

/// The bridge in front of the slots, the watchdog and the VGA.
pub(super) fn bridge(definition: &Definition) -> PciHost {
    let mut configs = slots::configs(definition);
    configs.resize(DEVICES_MAX, Config::absent());
    configs.push(Config::of(&i6300esb::HEADER));
    configs.extend(definition.options.vga().map(|_| Config::of(&vga::HEADER)));
    PciHost::with_messages(configs, definition.has(Capability::TransitionalVirtio))
}

/// The device from which the firmware learns all this.
pub(super) fn firmware_config(definition: &Definition, pc: Pc) -> ByCpus {
    let ram = pc_x86_64::ram(definition);
    let pluggable = BOARD.pluggable(definition).map(|layout| layout.region());
    ByCpus::new(definition.options.cpus.unwrap_or_default(), |cpus| {
        let items = pc2::items(pc.version, &ram, pluggable, cpus, definition.options.vga().is_some());
        let items = smbios::with_tables(pc.version, items, (pc.uuid, &definition.choices.smbios), cpus, &ram);
        let items = with_boot_order(items, &BOARD, definition);
        match &definition.boot {
            // SeaBIOS looks for a file with the IDs of a device before it looks for the device's ROM.
            Boot::Bios { vga_bios, .. } => items.with_file("pci1234,1111.rom", vga_bios.clone()),
            _ => items,
        }
    })
}

/// What leads to the window and to the memory of a VGA whose frame buffer is at `aperture`.
pub(crate) fn vga_aliases(aperture: Option<u32>) -> [Alias; 2] {
    let window = Alias {
        from: VGA_WINDOW.base,
        bytes: VGA_WINDOW.bytes,
        to: WINDOW_BASE,
    };
    let memory = aperture.map(|base| Alias {
        from: base.into(),
        bytes: vga::MEMORY.bytes,
        to: vga::MEMORY.base,
    });
    [window, memory.unwrap_or_default()]
}
