//! A firmware's part: it places the files in memory and carries out the commands.

use super::*;
use crate::AgreedTime;
use crate::HardwareVersion::{V2, V3, V4};
use crate::devices::bench::Bench;
use crate::devices::fw_cfg::{FwCfg, View};
use std::collections::BTreeMap;

/// Everything in memory, and where the pointer is.
pub(super) struct Placed {
    pub memory: Vec<u8>,
    pub pointer: usize,
}

fn word(bytes: &[u8], place: usize) -> usize {
    u32::from_le_bytes(bytes[place..][..4].try_into().unwrap()) as usize
}

/// The files of a device, by name.
fn files(items: Items) -> BTreeMap<String, Vec<u8>> {
    let mut bench = Bench::new(FwCfg::new(View::Ports, items), AgreedTime(0));
    let mut read = |selector: u32, length: u32| -> Vec<u8> {
        bench.write(0, 2, selector);
        (0..length).map(|_| bench.read(1, 1) as u8).collect()
    };
    let count = u32::from_be_bytes(read(0x19, 4).try_into().unwrap());
    let entries = read(0x19, 4 + 64 * count)[4..].to_vec();
    let files = entries.chunks(64).map(|entry| {
        let length = u32::from_be_bytes(entry[..4].try_into().unwrap());
        let number = u16::from_be_bytes(entry[4..6].try_into().unwrap());
        (name(&entry[8..]), read(number.into(), length))
    });
    files.collect()
}

fn name(field: &[u8]) -> String {
    String::from_utf8(field.split(|byte| *byte == 0).next().unwrap().to_vec()).unwrap()
}

/// What a firmware makes of the files.
pub(super) fn place(items: Items) -> Placed {
    let files = files(items);
    let (mut memory, mut places) = (vec![0; 0x1000], BTreeMap::new());
    for command in files[LOADER].chunks(128) {
        let (operands, of) = (&command[4 + 56..], name(&command[4..]));
        match word(command, 0) {
            1 => {
                let start = memory.len().next_multiple_of(word(operands, 0));
                memory.resize(start, 0);
                memory.extend(&files[&of]);
                places.insert(of, start);
            }
            2 => {
                let (place, length) = (places[&of] + word(operands, 56), usize::from(operands[60]));
                let mut address = [0; 8];
                address[..length].copy_from_slice(&memory[place..][..length]);
                let address = u64::from_le_bytes(address) + places[&name(operands)] as u64;
                memory[place..][..length].copy_from_slice(&address.to_le_bytes()[..length]);
            }
            3 => {
                let [offset, start, length] = [0, 4, 8].map(|place| word(operands, place));
                let sum = sum(&memory[places[&of] + start..][..length]);
                memory[places[&of] + offset] = 0_u8.wrapping_sub(sum);
            }
            other => panic!("command {other}"),
        }
    }
    Placed {
        memory,
        pointer: places[POINTER],
    }
}

fn sum(bytes: &[u8]) -> u8 {
    bytes.iter().fold(0, |sum, byte| sum.wrapping_add(*byte))
}

impl Placed {
    /// The table at `place`, whose checksum is right.
    pub(super) fn table(&self, place: usize) -> &[u8] {
        let table = &self.memory[place..][..word(&self.memory, place + 4)];
        assert_eq!(sum(table), 0, "{:?}", name(&table[..4]));
        table
    }

    /// The listed tables by signature, as a system finds them.
    pub(super) fn tables(&self) -> BTreeMap<String, &[u8]> {
        let pointer = &self.memory[self.pointer..][..POINTER_BYTES];
        assert_eq!(
            (&pointer[..8], sum(&pointer[..20]), sum(pointer)),
            (&b"RSD PTR "[..], 0, 0)
        );
        let directory = self.table(word(pointer, POINTER_XSDT));
        assert_eq!(directory[..4], *b"XSDT");
        let places = directory[HEADER_BYTES..].chunks(8).map(|address| word(address, 0));
        let tables = places.map(|place| (name(&self.memory[place..][..4]), self.table(place)));
        tables.collect()
    }
}

#[test]
fn a_system_finds_every_table() {
    let mut tables = Tables::new();
    let block = tables.add_block(b"block");
    let hidden = tables.add_unlisted(Table::new(b"DSDT", 2).with(&aml::name("A", &aml::integer(7))));
    let first = Table::new(b"FACP", 6)
        .with_address(40, 4, hidden)
        .with_address(140, 8, block);
    tables.add(first);
    tables.add(Table::new(b"APIC", 5).with(&[9; 70]));
    let placed = place(tables.into_items(Items::new()));
    let found = placed.tables();
    assert_eq!(found.keys().collect::<Vec<_>>(), ["APIC", "FACP"]);
    assert_eq!(found["APIC"][HEADER_BYTES..], [9; 70]);
    let first = found["FACP"];
    assert_eq!(first.len(), 148);
    assert_eq!(placed.memory[word(first, 140)..][..5], *b"block");
    assert_eq!(placed.table(word(first, 40))[HEADER_BYTES..], *b"\x08A___\x0a\x07");
}

#[test]
fn a_pc_has_its_tables() {
    let block = |base, bytes| crate::cpu::MemoryBlock {
        base,
        bytes,
        writable: true,
    };
    let items = pc::items(&[block(0, 3 << 30), block(4 << 30, 1 << 30)]);
    assert_eq!(files(items.clone())["etc/e820"].len(), 40);
    let placed = place(items);
    let tables = placed.tables();
    assert_eq!(tables.keys().collect::<Vec<_>>(), ["FACP"]);
    let fixed = tables["FACP"];
    let definitions = placed.table(word(fixed, 40));
    assert_eq!(
        (fixed.len(), &definitions[..4], word(fixed, 40)),
        (276, &b"DSDT"[..], word(fixed, 140))
    );
    let control = word(fixed, 36);
    assert_eq!((&placed.memory[control..][..4], control % 64), (&b"FACS"[..], 0));
}

/// Without the first, FreeBSD has no HPET. Without the second, it warns.
#[test]
fn version_3_numbers_its_hpet_as_its_table_does_and_has_the_bridges_address() {
    let ram = crate::cpu::MemoryBlock {
        base: 0,
        bytes: 64 << 20,
        writable: true,
    };
    let memory = place(pc2::items(V3, &[ram], None, crate::Cpus::default(), false)).memory;
    let find = |from: usize, text: &[u8]| from + memory[from..].windows(text.len()).position(|it| it == text).unwrap();
    let (device, table) = (find(0, &aml::eisa_id("PNP0103")), find(0, b"HPET\x38\0\0\0"));
    assert_eq!(memory[find(device, b"_UID") + 4], memory[table + 52]);
    assert!(find(find(0, b"PRTA"), &aml::name("_ADR", &aml::integer(0))) < device);
}

/// ACPICA's compiler and interpreter judge the tables.
#[test]
fn acpica_finds_no_fault_in_the_tables_of_a_pc() {
    /// FreeBSD needs `_ADR` beside `_HID`. With one vCPU, a method reads a register only to clear it.
    const KNOWN_WARNINGS: &str = "-vw 3073 -vw 3144";
    let block = |base, bytes| crate::cpu::MemoryBlock {
        base,
        bytes,
        writable: true,
    };
    for (version, max) in [(V2, 1), (V3, 2), (V4, 1), (V4, 8)] {
        let (ram, pluggable) = ([block(0, 1 << 30)], block(68 << 30, 1 << 30));
        let placed = place(pc2::items(
            version,
            &ram,
            Some(pluggable),
            crate::Cpus { boot: 1, max },
            true,
        ));
        let (folder, mut tables) = (tempfile::tempdir().unwrap(), placed.tables());
        tables.insert("DSDT".into(), placed.table(word(tables["FACP"], 40)));
        assert_eq!(tables.contains_key("WAET"), version == V4);
        let run = |line: &str| {
            let mut shell = std::process::Command::new("sh");
            let output = shell
                .current_dir(&folder)
                .args(["-c", &format!("({line}) 2>&1")])
                .output()
                .unwrap();
            (output.status.success(), String::from_utf8(output.stdout).unwrap())
        };
        if !run("command -v iasl && command -v acpiexec").0 {
            return skip::skip("iasl or acpiexec is missing (Debian: acpica-tools)");
        }
        for (name, table) in &tables {
            std::fs::write(folder.path().join(format!("{name}.dat")), table).unwrap();
            let (is_well, said) = run(&format!(
                "iasl -d {name}.dat && iasl {KNOWN_WARNINGS} -p again {name}.dsl"
            ));
            assert!(is_well && said.contains(" 0 Errors, 0 Warnings"), "{name}: {said}");
            assert!(!said.contains("Firmware"), "{name}: {said}");
        }
        let own = if version == V4 {
            "; evaluate \\_SB.VGEN.ADDR; evaluate \\_GPE._E05"
        } else {
            ""
        };
        let commands = format!("test predefined; resources; evaluate \\_GPE._L02{own}");
        let (is_well, said) = run(&format!("acpiexec -l -b '{commands}' DSDT.dat"));
        let faults = [
            "ACPI Error",
            "ACPI Warning",
            "ACPI Exception",
            "Firmware Error",
            "Firmware Warning",
        ];
        assert!(is_well && !faults.iter().any(|it| said.contains(it)), "{said}");
        for part in ["FED10000", "Notify on [VGEN]"] {
            assert_eq!(said.contains(part), version == V4, "{part}: {said}");
        }
    }
}
