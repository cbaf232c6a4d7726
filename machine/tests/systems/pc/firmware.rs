//! What firmware makes of the board: SeaBIOS puts the ACPI tables where systems look for them, and OVMF boots.

use crate::support::{built, printed, run};
use machine::disk::Disk;
use machine::{AgreedTime, Boot, Definition, Disturbance, Flush, Machine};
use std::path::Path;

const MS: u64 = 1_000_000;

fn word(machine: &Machine, address: u64) -> u64 {
    let bytes = machine.read_memory(address, 4).unwrap();
    u32::from_le_bytes(bytes.try_into().unwrap()).into()
}

/// The tables that a system would find, in their order.
fn tables(machine: &Machine) -> Vec<String> {
    let places = (0xe_0000..0x10_0000).step_by(16);
    let pointer = places
        .into_iter()
        .find(|place| machine.read_memory(*place, 8).unwrap() == b"RSD PTR ");
    let directory = word(machine, pointer.unwrap() + 24);
    let listed = (36..word(machine, directory + 4)).step_by(8);
    let tables = listed.map(|entry| machine.read_memory(word(machine, directory + entry), 4).unwrap());
    tables.map(|signature| String::from_utf8(signature).unwrap()).collect()
}

/// Runs the board until it prints `wanted`, and another one that is disturbed, saved and restored all the time: they stay equal.
fn run_to(wanted: &str, definition: &Definition) -> Machine {
    let mut machine = Machine::new(definition).unwrap();
    let mut other = Machine::new(definition).unwrap();
    let mut text = String::new();
    for entry in 0..1000 {
        if entry % 100 == 7 {
            machine.save(); // it forgets translations of addresses, as a restored one has none
            other = Machine::restore(definition, &other.save()).unwrap();
            other.disturb(Some(Disturbance {
                seed: entry,
                stop_every: 20_000_000,
                flush: Flush::Translations,
            }));
        }
        let outputs = run(&mut machine, 10 * MS);
        assert_eq!(run(&mut other, 10 * MS), outputs, "entry {entry}");
        text += &printed(&outputs);
        if text.contains(wanted) {
            assert_eq!(machine.digest(), other.digest());
            return machine;
        }
    }
    panic!("no {wanted:?}:\n{text}");
}

fn definition(firmware: &Path, disks: Vec<Disk>) -> Definition {
    Definition {
        board: "pc-x86-64".into(),
        boot: Boot::Firmware(std::fs::read(firmware).unwrap()),
        ram_bytes: 4 << 30, // half of it is above 4 GiB
        macs: vec![],
        disks,
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [9; 32],
        start: AgreedTime(1_000),
        options: Default::default(),
    }
}

#[test]
fn seabios_places_the_tables() {
    let Some(folder) = built("pc/build", &[]) else { return };
    let machine = run_to("No bootable device", &definition(&folder.join("bios.bin"), vec![]));
    assert_eq!(tables(&machine), ["FACP"]);
}

/// OVMF, GRUB from the EFI system partition, and the kernel. The variables that the firmware made are in its flash.
#[test]
fn uefi_boots_a_disk() {
    let Some(folder) = built("pc/efi", &[]) else { return };
    let disk = Disk::from_bytes(std::fs::read(folder.join("disk.img")).unwrap(), false);
    let machine = run_to(
        "Linux version",
        &definition(&folder.join("OVMF_CODE_4M.fd"), vec![disk]),
    );
    assert_eq!(machine.disks().count(), 1, "the flash is none of the guest's");
}

/// A disk whose first sector prints `letter` and a # on the serial port.
fn announcing(letter: u8, read_only: bool) -> Disk {
    // mov dx, 0x3f8; mov al, letter; out dx, al; mov al, '#'; out dx, al; hlt; jmp back
    let mut bytes = vec![0xba, 0xf8, 0x03, 0xb0, letter, 0xee, 0xb0, b'#', 0xee, 0xf4, 0xeb, 0xfd];
    bytes.resize(1 << 20, 0);
    bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
    Disk::from_bytes(bytes, read_only)
}

#[test]
fn seabios_follows_the_boot_order() {
    let Some(folder) = built("pc/build", &[]) else { return };
    let disks = vec![announcing(b'A', false), announcing(b'B', false), announcing(b'C', true)];
    let mut definition = definition(&folder.join("bios.bin"), disks);
    definition.ram_bytes = 64 << 20;
    for (first, wanted) in [(None, "A#"), (Some(1), "B#"), (Some(2), "C#")] {
        definition.options.boot_order[0] = first;
        run_to(wanted, &definition);
    }
    definition.options.pc = Some(machine::Pc {
        ahci: 0b10,
        ..Default::default()
    });
    for (first, wanted) in [(None, "A#"), (Some(1), "B#")] {
        definition.options.boot_order[0] = first;
        run_to(wanted, &definition);
    }
}
