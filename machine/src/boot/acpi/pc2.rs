//! What hardware versions 2 to 4 add to the tables of [`super::pc`].

use super::aml::{self, opcode, operation};
use super::pc::{self, Additions, POWER_LINE, POWER_PORTS, on_isa};
use super::resources::{self, Trigger, Window};
use super::{Table, generation, processors};
use crate::cpu::{MemoryBlock, Region};
use crate::devices::acpi_pm;
use crate::devices::fw_cfg::Items;
use crate::devices::pci::{DEVICES_MAX, FIRST_DEVICE, io_apic_input};
use crate::{Capability, Cpus, HardwareVersion};

pub(crate) const IO_APIC_REGISTERS: Region = Region {
    base: 0xfec0_0000,
    bytes: 0x1000,
};
pub(crate) const HPET_REGISTERS: Region = Region {
    base: 0xfed0_0000,
    bytes: 0x1000,
};
/// Intel's, with legacy replacement, 64 bits and three timers; revision 1.
pub(crate) const HPET_IDENTITY: u32 = 0x8086_a201;
/// The input of the I/O APIC for line 0.
pub(crate) const TIMER_INPUT: u8 = 2;
/// Where a VGA hides RAM.
pub(crate) const VGA_WINDOW: Region = Region {
    base: 0xa_0000,
    bytes: 0x2_0000,
};
pub(crate) const KEYBOARD_LINE: u8 = 1;
pub(crate) const MOUSE_LINE: u8 = 12;
const LOCAL_APIC_BASE: u32 = 0xfee0_0000;

/// The items for a PC of this hardware `version` that starts with `ram` and `cpus`, and can get the memory `pluggable`.
pub(crate) fn items(
    version: HardwareVersion,
    ram: &[MemoryBlock],
    pluggable: Option<MemoryBlock>,
    cpus: Cpus,
    has_vga: bool,
) -> Items {
    let mut definitions = pc::definitions(&additions(version))
        .with(&aml::name("PICM", &aml::integer(0)))
        .with(&aml::method(
            "_PIC",
            1,
            &[operation(opcode::STORE, &[&aml::ARGUMENT0, &aml::path("PICM")])],
        ))
        .with(&processors::definitions(cpus.max));
    let mut others = vec![madt(cpus), hpet()];
    others.extend(pluggable.map(|pluggable| srat(ram, pluggable, cpus)));
    if version.has(Capability::GenerationId) {
        definitions = definitions.with(&generation::definitions());
    }
    others.extend(version.has(Capability::Waet).then(waet));
    let items = pc::items_of(ram, fadt(has_vga), definitions, others);
    // SeaBIOS needs the file for the MP table, which systems without ACPI read.
    items.with_cpus(cpus).with_file("etc/irq0-override", vec![1])
}

fn fadt(has_vga: bool) -> Table {
    const ISA_AND_8042: u16 = 1 << 0 | 1 << 1;
    const NO_VGA: u16 = 1 << 2;
    const EVENTS_BYTES: u8 = 4;
    let (architecture, flags) = match has_vga {
        true => (ISA_AND_8042, pc::FLAGS),
        false => (ISA_AND_8042 | NO_VGA, pc::FLAGS | pc::HEADLESS),
    };
    let mut events = pc::port(processors::PORTS.0, EVENTS_BYTES);
    events[3] = 1; // it is accessed in bytes
    pc::fadt()
        .with_field(80, &u32::from(processors::PORTS.0).to_le_bytes())
        .with_field(92, &[EVENTS_BYTES])
        .with_field(109, &architecture.to_le_bytes())
        .with_field(112, &flags.to_le_bytes())
        .with_field(131, &[3]) // ACPI 6.3 has the flag for vCPUs that can be added
        .with_field(220, &events)
}

/// Multiple APIC Description Table (ACPI 6.5, 5.2.12).
fn madt(cpus: Cpus) -> Table {
    const HAS_PIC: u32 = 1;
    const HIGH_LEVEL: u8 = 0b1101;
    let rewired = |line, input, flags| [2, 10, 0, line, input, 0, 0, 0, flags, 0];
    let local: Vec<_> = (0..cpus.max)
        .map(|number| processors::local_apic(number, number < cpus.boot))
        .collect();
    Table::new(b"APIC", 5)
        .with(&LOCAL_APIC_BASE.to_le_bytes())
        .with(&HAS_PIC.to_le_bytes())
        .with(local.as_flattened())
        .with(&[1, 12, 0, 0]) // the I/O APIC: its address, and 0 as its first interrupt
        .with(&IO_APIC_REGISTERS.base.to_le_bytes())
        .with(&rewired(0, TIMER_INPUT, 0))
        .with(&rewired(POWER_LINE, POWER_LINE, HIGH_LEVEL))
        .with(&[4, 6, 0xff, 0, 0, 1]) // LINT1 of all is the NMI
}

/// System Resource Affinity Table (ACPI 6.5, 5.2.16), with one domain. A system must know at its boot that memory beyond 4 GiB can come:
/// only then does it reserve bounce buffers for devices with 32-bit DMA.
fn srat(ram: &[MemoryBlock], pluggable: MemoryBlock, cpus: Cpus) -> Table {
    const ENABLED: u8 = 1;
    const HOT_PLUGGABLE: u8 = 2;
    let mut table = Table::new(b"SRAT", 3).with(&[1]).with(&[0; 11]);
    for number in 0..cpus.max {
        table = table.with(&[0, 16, 0, number, ENABLED]).with(&[0; 11]);
    }
    let fixed = ram.iter().map(|block| (block, ENABLED));
    for (block, flags) in fixed.chain([(&pluggable, ENABLED | HOT_PLUGGABLE)]) {
        table = table
            .with(&[1, 40, 0, 0, 0, 0, 0, 0])
            .with(&block.base.to_le_bytes())
            .with(&block.bytes.to_le_bytes())
            .with(&[0, 0, 0, 0, flags])
            .with(&[0; 11]);
    }
    table
}

/// IA-PC HPET Specification 1.0a, 3.2.4.
fn hpet() -> Table {
    Table::new(b"HPET", 1)
        .with(&HPET_IDENTITY.to_le_bytes())
        .with_field(44, &HPET_REGISTERS.base.to_le_bytes())
        .with_field(55, &[0])
}

/// Windows ACPI Emulated Devices Table: one read of the PM timer is enough.
fn waet() -> Table {
    const PM_TIMER_IS_GOOD: u32 = 1 << 1;
    Table::new(b"WAET", 1).with(&PM_TIMER_IS_GOOD.to_le_bytes())
}

fn additions(version: HardwareVersion) -> Additions {
    let line = |line| resources::lines(&[line], Trigger::Edge);
    let route = |number: usize| {
        let address = ((FIRST_DEVICE + number) as u64) << 16 | 0xffff;
        aml::package(&[address, 0, 0, io_apic_input(number).into()].map(aml::integer))
    };
    let give = |name| operation(opcode::RETURN, &[&aml::path(name)]);
    let reserved = [(0x510, 12), (POWER_PORTS, acpi_pm::PORTS as u8), processors::PORTS];
    Additions {
        windows: resources::window(
            Window::Memory,
            VGA_WINDOW.base,
            VGA_WINDOW.base + VGA_WINDOW.bytes - 1,
            0,
        ),
        isa: [
            on_isa(
                "KBD",
                "PNP0303",
                &[
                    resources::ports(0x60, 1),
                    resources::ports(0x64, 1),
                    line(KEYBOARD_LINE),
                ],
            ),
            on_isa("MOU", "PNP0F13", &[line(MOUSE_LINE)]),
            on_isa(
                "RES",
                "PNP0C02",
                &reserved.map(|(first, count)| resources::ports(first, count)),
            ),
        ]
        .concat(),
        routing: [
            aml::name("PRTP", &aml::package(&pc::routes())),
            aml::name("PRTA", &aml::package(&(0..DEVICES_MAX).map(route).collect::<Vec<_>>())),
            aml::method(
                "_PRT",
                0,
                &[aml::when(&aml::path("\\PICM"), &[give("PRTA")]), give("PRTP")],
            ),
            // FreeBSD asks for the address of the host bridge.
            if version.has(Capability::AcpiAddresses) {
                aml::name("_ADR", &aml::integer(0))
            } else {
                Vec::new()
            },
        ]
        .concat(),
        // FreeBSD finds the HPET's table by this number, which is 0 there.
        beside: pc::numbered(
            "HPET",
            "PNP0103",
            u64::from(!version.has(Capability::AcpiAddresses)),
            &[resources::memory(Region {
                bytes: 0x400,
                ..HPET_REGISTERS
            })],
        ),
    }
}
