//! The tables of a PC, and everything else that its firmware reads from the configuration device.

use super::aml::{self, opcode, operation};
use super::resources::{self, Trigger, Window};
use super::{Table, Tables};
use crate::cpu::MemoryBlock;
use crate::devices::acpi_pm;
use crate::devices::fw_cfg::Items;
use crate::devices::pci::{DEVICES_MAX, FIRST_DEVICE, ISA_DEVICE, ROUTES, WINDOW_BASE, WINDOW_BYTES};

/// First port of the power management: where SeaBIOS puts it.
pub(crate) const POWER_PORTS: u16 = 0x600;
/// Its interrupt line, SCI.
pub(crate) const POWER_LINE: u8 = 9;

/// The port that resets the board, and what to write there.
const RESET: (u16, u8) = (0xcf9, 0x06);
/// The CMOS register with the century.
const CENTURY: u8 = 0x32;
/// The links between the wires of the PCI bus and the lines of the interrupt controllers, and the ISA bridge's registers for them.
const LINKS: [(&str, &str); 4] = [("LNKA", "PRQ0"), ("LNKB", "PRQ1"), ("LNKC", "PRQ2"), ("LNKD", "PRQ3")];
/// Lines that a link can use.
const LINK_LINES: [u8; 3] = [5, 10, 11];
/// A link's register: it is off.
const LINK_OFF: u64 = 0x80;

/// The FADT's flags: WBINVD works, HLT waits, no sleep button, the clock wakes nobody, the reset register is there.
pub(super) const FLAGS: u32 = 1 << 0 | 1 << 2 | 1 << 5 | 1 << 6 | 1 << 10;
/// Nobody looks at a screen.
pub(super) const HEADLESS: u32 = 1 << 12;

/// The parts of the DSDT in which hardware versions differ.
#[derive(Default)]
pub(super) struct Additions {
    /// Resources of the PCI bus.
    pub windows: Vec<u8>,
    /// Its `_PRT`, and further objects.
    pub routing: Vec<u8>,
    /// Devices on the ISA bus,
    pub isa: Vec<u8>,
    /// and on none.
    pub beside: Vec<u8>,
}

/// The items for a PC with this RAM.
pub(crate) fn items(ram: &[MemoryBlock]) -> Items {
    let additions = Additions {
        routing: aml::name("_PRT", &aml::package(&routes())),
        ..Additions::default()
    };
    items_of(ram, fadt(), definitions(&additions), Vec::new())
}

pub(super) fn items_of(ram: &[MemoryBlock], fadt: Table, definitions: Table, others: Vec<Table>) -> Items {
    let mut tables = Tables::new();
    let control = tables.add_block(&facs());
    let definitions = tables.add_unlisted(definitions);
    tables.add(
        fadt.with_address(36, 4, control)
            .with_address(40, 4, definitions)
            .with_address(140, 8, definitions),
    );
    for table in others {
        tables.add(table);
    }
    tables.into_items(Items::new()).with_file("etc/e820", memory_map(ram))
}

/// Address, length and type of each block; type 1 is RAM.
fn memory_map(ram: &[MemoryBlock]) -> Vec<u8> {
    let entry =
        |block: &MemoryBlock| [&block.base.to_le_bytes()[..], &block.bytes.to_le_bytes(), &[1, 0, 0, 0]].concat();
    ram.iter().flat_map(entry).collect()
}

/// Firmware ACPI Control Structure (ACPI 6.5, 5.2.10): a lock that firmware and system share.
fn facs() -> Vec<u8> {
    let mut block = vec![0; 64];
    block[..4].copy_from_slice(b"FACS");
    block[4] = 64;
    block[32] = 2; // version
    block
}

/// Fixed ACPI Description Table (5.2.9), without the addresses of the others.
pub(super) fn fadt() -> Table {
    const BYTES: usize = 276;
    const ENTERPRISE_SERVER: u8 = 4;
    /// There are devices on an ISA bus, no VGA and no MSI.
    const BOOT_ARCHITECTURE: u16 = 1 << 0 | 1 << 2 | 1 << 3;
    /// Longer than any that a system uses: the processor has no such states.
    const LATENCIES: [u16; 2] = [0xfff, 0xfff];

    let mut table = Table::new(b"FACP", 6)
        .with_field(45, &[ENTERPRISE_SERVER, POWER_LINE, 0])
        .with_field(96, LATENCIES.map(u16::to_le_bytes).as_flattened())
        .with_field(108, &[CENTURY])
        .with_field(109, &BOOT_ARCHITECTURE.to_le_bytes())
        .with_field(112, &(FLAGS | HEADLESS).to_le_bytes())
        .with_field(116, &port(RESET.0, 1))
        .with_field(128, &[RESET.1])
        .with_field(BYTES - 1, &[0]);
    // Where the address, the length and the address in its long form are.
    for (register, length, places) in [
        (acpi_pm::EVENTS, 4, [56, 88, 148]),
        (acpi_pm::CONTROL, 2, [64, 89, 172]),
        (acpi_pm::TIMER, 4, [76, 91, 208]),
    ] {
        let first = POWER_PORTS + register as u16;
        table = table
            .with_field(places[0], &u32::from(first).to_le_bytes())
            .with_field(places[1], &[length])
            .with_field(places[2], &port(first, length));
    }
    table
}

/// A register of so many bytes at a port, as a Generic Address Structure (5.2.3.2).
pub(super) fn port(first: u16, bytes: u8) -> [u8; 12] {
    const PORTS: u8 = 1;
    let [low, high] = first.to_le_bytes();
    let access = bytes.ilog2() as u8 + 1;
    [PORTS, 8 * bytes, 0, access, low, high, 0, 0, 0, 0, 0, 0]
}

/// Differentiated System Description Table (5.2.11.1).
pub(super) fn definitions(additions: &Additions) -> Table {
    let off = [acpi_pm::SOFT_OFF, acpi_pm::SOFT_OFF, 0, 0].map(|value| aml::integer(value.into()));
    Table::new(b"DSDT", 2)
        .with(&aml::scope(
            "\\_SB",
            &[bus(additions), links(), additions.beside.clone()],
        ))
        .with(&aml::name("\\_S5", &aml::package(&off)))
}

/// The PCI bus with the devices on its ISA bridge.
fn bus(additions: &Additions) -> Vec<u8> {
    let window_last = WINDOW_BASE + WINDOW_BYTES - 1;
    let configuration = (0xcf8, 8_u8);
    let windows = [
        resources::window(Window::Buses, 0, 0, 0),
        resources::ports(configuration.0, configuration.1),
        resources::window(Window::Ports, 0, u64::from(configuration.0) - 1, 0),
        resources::window(
            Window::Ports,
            u64::from(configuration.0) + u64::from(configuration.1),
            0xffff,
            0,
        ),
        resources::window(Window::Memory, WINDOW_BASE, window_last, 0),
        additions.windows.clone(),
    ];
    let isa = [
        aml::name("_ADR", &aml::integer((ISA_DEVICE as u64) << 16)),
        aml::byte_registers(
            "PIRQ",
            aml::PCI_CONFIG,
            ROUTES as u64,
            &LINKS.map(|(_, register)| register),
        ),
        on_isa(
            "RTC",
            "PNP0B00",
            &[resources::ports(0x70, 2), resources::lines(&[8], Trigger::Edge)],
        ),
        on_isa(
            "COM1",
            "PNP0501",
            &[resources::ports(0x3f8, 8), resources::lines(&[4], Trigger::Edge)],
        ),
        additions.isa.clone(),
    ];
    let objects = [
        aml::name("_HID", &aml::eisa_id("PNP0A03")),
        aml::name("_UID", &aml::integer(0)),
        aml::name("_CRS", &resources::template(&windows)),
        additions.routing.clone(),
        aml::device("ISA", &isa),
    ];
    aml::device("PCI0", &objects)
}

pub(super) fn on_isa(name: &str, id: &str, resources: &[Vec<u8>]) -> Vec<u8> {
    numbered(name, id, 1, resources)
}

pub(super) fn numbered(name: &str, id: &str, number: u64, resources: &[Vec<u8>]) -> Vec<u8> {
    let objects = [
        aml::name("_HID", &aml::eisa_id(id)),
        aml::name("_UID", &aml::integer(number)),
        aml::name("_CRS", &resources::template(resources)),
    ];
    aml::device(name, &objects)
}

/// Which link the interrupt pin A of each device is connected to (6.2.13). The others are not used.
pub(super) fn routes() -> Vec<Vec<u8>> {
    const ANY_FUNCTION: u64 = 0xffff;
    let devices = FIRST_DEVICE..FIRST_DEVICE + DEVICES_MAX;
    let route = |device: usize| {
        let (link, _) = LINKS[(device - 1) % LINKS.len()];
        let address = aml::integer((device as u64) << 16 | ANY_FUNCTION);
        aml::package(&[
            address,
            aml::integer(0),
            aml::path(&format!("\\_SB.{link}")),
            aml::integer(0),
        ])
    };
    devices.map(route).collect()
}

fn links() -> Vec<u8> {
    let link = |(number, (name, register)): (usize, &(&str, &str))| link(number, name, register);
    LINKS.iter().enumerate().flat_map(link).collect()
}

/// A link that the system connects to a line, and asks for it (6.2.15). Its descriptor has a bit for each line at offset 1.
fn link(number: usize, name: &str, register: &str) -> Vec<u8> {
    const MASK: u64 = 1;
    let register = aml::path(&format!("\\_SB.PCI0.ISA.{register}"));
    let (line, off) = (aml::path("LINE"), aml::integer(LINK_OFF));
    let field = |buffer: &[u8]| operation(opcode::CREATE_WORD_FIELD, &[buffer, &aml::integer(MASK), &line]);
    let give = |value: &[u8]| operation(opcode::RETURN, &[value]);
    let is_off = operation(opcode::AND, &[&register, &off, &aml::NOWHERE]);
    let possible = resources::template(&[resources::lines(&LINK_LINES, Trigger::SharedLevel)]);
    let none = resources::template(&[resources::lines(&[], Trigger::SharedLevel)]);
    let (buffer, local) = (aml::path("BUFF"), aml::LOCAL0);

    let status = [
        aml::when(&is_off, &[give(&aml::integer(0x9))]),
        give(&aml::integer(0xb)),
    ]; // present, and used or not
    let current = [
        aml::name("BUFF", &none),
        field(&buffer),
        operation(opcode::AND, &[&register, &aml::integer(0xf), &local]),
        operation(opcode::SHIFT_LEFT, &[&aml::integer(1), &local, &line]),
        give(&buffer),
    ];
    let set = [
        field(&aml::ARGUMENT0),
        operation(opcode::FIND_SET_RIGHT_BIT, &[&line, &local]),
        operation(opcode::DECREMENT, &[&local]),
        operation(opcode::STORE, &[&local, &register]),
    ];
    let objects = [
        aml::name("_HID", &aml::eisa_id("PNP0C0F")),
        aml::name("_UID", &aml::integer(number as u64)),
        aml::name("_PRS", &possible),
        aml::method("_STA", 0, &status),
        aml::method("_CRS", 0, &current),
        aml::method("_DIS", 0, &[operation(opcode::OR, &[&register, &off, &register])]),
        aml::method("_SRS", 1, &set),
    ];
    aml::device(name, &objects)
}
