//! The tables of `virt-arm64`, made of what its device tree says, for systems that want none.
//!
//! The board has no registers of ACPI's own (it is "hardware-reduced", ACPI 6.5 4.1): a system switches off by PSCI, and the power
//! button is at a GPIO. Systems take the time from the firmware, which has a driver for the clock.

use super::aml::{self, opcode, operation};
use super::resources::{self, Trigger, Window};
use super::{Table, Tables};
use crate::boot::device_tree::{DtDevice, Region, TIMER_PPIS, processors};
use crate::devices::fw_cfg::Items;
use crate::devices::pl061::Pl061;

/// Numbers of interrupts in the whole system: of the first PPI, and of the first SPI.
const PPI: u32 = 16;
const SPI: u32 = 32;
/// What an address is that does not exist.
const NONE: [u8; 8] = [0xff; 8];
/// The devices between the wires of the PCI bus and the interrupt controller.
const LINKS: [&str; 4] = ["LNKA", "LNKB", "LNKC", "LNKD"];
/// Device numbers of a PCI bus.
const PCI_DEVICES: u64 = 32;
const PCI_BUS_BYTES: u64 = 1 << 20;

/// The items for a board with these devices.
pub(crate) fn items(devices: &[DtDevice]) -> Items {
    let mut tables = Tables::new();
    let definitions = Table::new(b"DSDT", 2).with(&aml::scope("\\_SB", &definitions(devices)));
    let definitions = tables.add_unlisted(definitions);
    tables.add(fadt().with_address(140, 8, definitions));
    tables.add(gtdt());
    for device in devices {
        match *device {
            DtDevice::GicV2 {
                distributor,
                cpu_interface,
            } => drop(tables.add(madt(distributor, cpu_interface, processors(devices)))),
            DtDevice::Pl011 { registers, spi } => drop(tables.add(spcr(registers, spi))),
            DtDevice::PciEcam { registers, .. } => drop(tables.add(mcfg(registers))),
            _ => {}
        }
    }
    tables.into_items(Items::new())
}

/// Fixed ACPI Description Table (5.2.9), without the address of the definitions.
fn fadt() -> Table {
    const BYTES: usize = 276;
    /// The power button is no fixed one, nor is there one to sleep; hardware-reduced.
    const FLAGS: u32 = 1 << 4 | 1 << 5 | 1 << 20;
    /// There is PSCI, called by HVC.
    const ARM_BOOT_ARCHITECTURE: [u8; 2] = [0b11, 0];
    Table::new(b"FACP", 6)
        .with_field(112, &FLAGS.to_le_bytes())
        .with_field(129, &ARM_BOOT_ARCHITECTURE)
        .with_field(BYTES - 1, &[0])
}

/// Generic Timer Description Table (5.2.25): the timers have no registers in memory.
fn gtdt() -> Table {
    const ALWAYS_ON: u32 = 1 << 2;
    let interrupts = TIMER_PPIS.map(|number| [PPI + number, ALWAYS_ON].map(u32::to_le_bytes));
    Table::new(b"GTDT", 2)
        .with(&NONE)
        .with(&[0; 4])
        .with(interrupts.as_flattened().as_flattened())
        .with(&NONE)
        .with(&[0; 8]) // no other timers
}

/// Multiple APIC Description Table (5.2.12): each CPU's part of a GICv2, and the distributor.
fn madt(distributor: Region, cpu_interface: Region, processors: u8) -> Table {
    const ENABLED: u32 = 1;
    const CPU_BYTES: u8 = 80;
    const DISTRIBUTOR_BYTES: u8 = 24;
    let (mut table, mut start) = (Table::new(b"APIC", 5), super::HEADER_BYTES + 8);
    for number in 0..processors {
        table = table
            .with_field(start, &[11, CPU_BYTES])
            .with_field(start + 4, &[number]) // of its interface
            .with_field(start + 8, &[number]) // its _UID
            .with_field(start + 12, &ENABLED.to_le_bytes())
            .with_field(start + 32, &cpu_interface.base.to_le_bytes())
            .with_field(start + 68, &[number]); // its MPIDR
        start += usize::from(CPU_BYTES);
    }
    table
        .with_field(start, &[12, DISTRIBUTOR_BYTES])
        .with_field(start + 8, &distributor.base.to_le_bytes())
        .with_field(start + 20, &[2, 0, 0, 0]) // its version
}

/// Serial Port Console Redirection Table (Microsoft, revision 2): the first serial port is the console.
fn spcr(registers: Region, spi: u32) -> Table {
    const PL011: u8 = 3;
    /// In memory, 32 bits wide, accessed so.
    const REGISTER: [u8; 4] = [0, 32, 0, 3];
    const ON_GIC: u8 = 1 << 3;
    const BAUD_115200: u8 = 7;
    const ANSI: u8 = 3;
    const NOT_ON_PCI: [u8; 4] = [0xff; 4];
    Table::new(b"SPCR", 2)
        .with(&[PL011, 0, 0, 0])
        .with(&REGISTER)
        .with(&registers.base.to_le_bytes())
        .with(&[ON_GIC, 0])
        .with(&(SPI + spi).to_le_bytes())
        .with(&[BAUD_115200, 0, 1, 0, ANSI, 0]) // no parity, a stop bit, no flow control
        .with(&NOT_ON_PCI)
        .with(&[0; 12])
}

/// The table for PCI's configuration spaces in memory (PCI Firmware Specification 3.3, 4.1.2).
fn mcfg(registers: Region) -> Table {
    Table::new(b"MCFG", 1)
        .with(&[0; 8])
        .with(&registers.base.to_le_bytes())
        .with(&[0, 0, 0, last_bus(registers) as u8, 0, 0, 0, 0]) // segment, first and last bus
}

fn last_bus(registers: Region) -> u64 {
    registers.bytes / PCI_BUS_BYTES - 1
}

/// The processor and the devices.
fn definitions(devices: &[DtDevice]) -> Vec<Vec<u8>> {
    let processor = |number: u8| device(&format!("CPU{number}"), "ACPI0007", number.into(), &[]);
    let mut definitions: Vec<_> = (0..processors(devices)).map(processor).collect();
    for (number, described) in (0..).zip(devices) {
        match *described {
            DtDevice::Pl011 { registers, spi } => {
                definitions.push(device("COM0", "ARMH0011", 0, &[place(registers, Some(spi))]));
            }
            DtDevice::Processors { .. } => {}
            DtDevice::Pl061 { registers, spi } => definitions.extend(power_button(registers, spi)),
            DtDevice::FwCfg { registers } => {
                definitions.push(device("FWCF", "QEMU0002", 0, &[place(registers, None), coherent()]));
            }
            DtDevice::VirtioMmio { registers, spi } => {
                let objects = [place(registers, Some(spi)), coherent()];
                definitions.push(device(&format!("V{number:03}"), "LNRO0005", number, &objects));
            }
            DtDevice::PciEcam {
                registers,
                memory,
                ports,
                spis,
            } => {
                definitions.extend(links(spis));
                definitions.push(bus(registers, memory, ports));
            }
            // The first is no device, and the second the firmware's.
            DtDevice::GicV2 { .. } | DtDevice::Flash { .. } | DtDevice::Framebuffer { .. } | DtDevice::Pl031 { .. } => {
            }
        }
    }
    definitions
}

fn device(name: &str, id: &str, number: u64, objects: &[Vec<u8>]) -> Vec<u8> {
    let named = [
        aml::name("_HID", &aml::string(id)),
        aml::name("_UID", &aml::integer(number)),
    ];
    aml::device(name, &[&named, objects].concat())
}

/// Where a device is.
fn place(registers: Region, spi: Option<u32>) -> Vec<u8> {
    let interrupt = spi.map(|spi| resources::interrupt(SPI + spi, Trigger::Level));
    let descriptors: Vec<_> = std::iter::once(resources::memory(registers)).chain(interrupt).collect();
    aml::name("_CRS", &resources::template(&descriptors))
}

/// What the device writes, the CPU sees at once.
fn coherent() -> Vec<u8> {
    aml::name("_CCA", &aml::integer(1))
}

/// The GPIO and the button: when its pin rises, the system calls a method with the pin's number in its name.
fn power_button(registers: Region, spi: u32) -> [Vec<u8>; 2] {
    let pin = Pl061::POWER_BUTTON as u16;
    let events = resources::template(&[resources::rising_pin(pin, "GPIO")]);
    const PRESSED: u64 = 0x80;
    let notify = operation(opcode::NOTIFY, &[&aml::path("\\_SB.PWRB"), &aml::integer(PRESSED)]);
    let objects = [
        place(registers, Some(spi)),
        aml::name("_AEI", &events),
        aml::method(&format!("_E{pin:02X}"), 0, &[notify]),
    ];
    [
        device("PWRB", "PNP0C0C", 0, &[]),
        device("GPIO", "ARMH0061", 0, &objects),
    ]
}

/// The wires of the PCI bus. Systems take an interrupt of PCI for one that is active low, unless such a device says otherwise.
fn links(spis: [u32; 4]) -> impl Iterator<Item = Vec<u8>> {
    (0..).zip(LINKS).zip(spis).map(|((number, name), spi)| {
        let interrupt = resources::template(&[resources::interrupt(SPI + spi, Trigger::Level)]);
        let objects = [
            aml::name("_PRS", &interrupt),
            aml::name("_CRS", &interrupt),
            aml::method("_SRS", 1, &[]), // there is nothing to choose
        ];
        device(name, "PNP0C0F", number, &objects)
    })
}

/// The PCI bus, and the addresses of its configuration spaces, which are no device's.
fn bus(registers: Region, memory: Region, ports: Region) -> Vec<u8> {
    let windows = [
        resources::window(Window::Buses, 0, last_bus(registers), 0),
        resources::window(Window::Memory, memory.base, memory.base + memory.bytes - 1, 0),
        resources::window(Window::Ports, 0, ports.bytes - 1, ports.base),
    ];
    let routes = (0..PCI_DEVICES).flat_map(|number| {
        (0..LINKS.len()).map(move |pin| {
            let link = LINKS[(number as usize + pin) % LINKS.len()];
            let address = number << 16 | 0xffff; // all functions
            aml::package(&[
                aml::integer(address),
                aml::integer(pin as u64),
                aml::path(link),
                aml::integer(0),
            ])
        })
    });
    let objects = [
        aml::name("_CID", &aml::eisa_id("PNP0A03")),
        aml::name("_SEG", &aml::integer(0)),
        aml::name("_BBN", &aml::integer(0)),
        coherent(),
        aml::name("_CRS", &resources::template(&windows)),
        aml::name("_PRT", &aml::package(&routes.collect::<Vec<_>>())),
        device("RES0", "PNP0C02", 0, &[place(registers, None)]),
    ];
    device("PCI0", "PNP0A08", 0, &objects)
}

#[cfg(test)]
mod test {
    use super::super::test::place;
    use super::*;
    use crate::Definition;
    use crate::Transport::{Mmio, Pci};
    use crate::board::Board;
    use crate::{AgreedTime, BoardOptions, Boot};
    use std::process::Command;

    fn board(virtio: crate::Transport) -> Vec<DtDevice> {
        let definition = Definition {
            choices: Default::default(),
            cd: None,
            board: "virt-arm64".into(),
            boot: Boot::Firmware(vec![]),
            ram_bytes: 0,
            macs: vec![],
            disks: vec![],
            added: vec![],
            seed: [0; 32],
            start: AgreedTime(0),
            options: BoardOptions {
                virtio: Some(virtio),
                acpi: true,
                ..BoardOptions::default()
            },
        };
        let board = Board::find(&definition.board).unwrap();
        board.described(&definition)
    }

    #[test]
    fn a_system_finds_the_board() {
        for (virtio, signatures) in [
            (Mmio, &["APIC", "FACP", "GTDT", "SPCR"][..]),
            (Pci, &["APIC", "FACP", "GTDT", "MCFG", "SPCR"]),
        ] {
            let placed = place(items(&board(virtio)));
            let tables = placed.tables();
            assert_eq!(tables.keys().collect::<Vec<_>>(), signatures);
            let lengths = ["APIC", "FACP", "GTDT", "SPCR"].map(|signature| tables[signature].len());
            assert_eq!(lengths, [148, 276, 96, 80]);
            let definitions = u64::from_le_bytes(tables["FACP"][140..148].try_into().unwrap());
            assert_eq!(placed.table(definitions as usize)[..4], *b"DSDT");
        }
    }

    /// A compiler reads the definitions and finds nothing to complain of.
    #[test]
    fn the_definitions_can_be_decompiled() {
        let folder = tempfile::tempdir().unwrap();
        for virtio in [Mmio, Pci] {
            let definitions = Table::new(b"DSDT", 2).with(&aml::scope("\\_SB", &definitions(&board(virtio))));
            let mut tables = Tables::new();
            let placed = tables.add(definitions);
            assert_eq!(placed, super::super::Place(0));
            let placed = place(tables.into_items(Items::new()));
            let file = folder.path().join("dsdt.aml");
            std::fs::write(&file, placed.tables()["DSDT"]).unwrap();
            let mut compiler = Command::new("iasl");
            match compiler.current_dir(folder.path()).args(["-d", "dsdt.aml"]).output() {
                Ok(output) => assert!(output.status.success(), "{output:?}"),
                Err(error) => return skip::skip(&format!("iasl does not start: {error} (Debian: acpica-tools)")),
            }
            let source = std::fs::read_to_string(file.with_extension("dsl")).unwrap();
            assert!(
                source.contains("GpioInt (Edge, ActiveHigh, Exclusive, PullDefault, 0x0000"),
                "{source}"
            );
            let mut compiler = Command::new("iasl");
            let output = compiler
                .current_dir(folder.path())
                .args(["-p", "again", "dsdt.dsl"])
                .output();
            let said = String::from_utf8(output.unwrap().stdout).unwrap();
            assert!(said.contains("0 Errors, 0 Warnings"), "{said}\n{source}");
        }
    }
}
