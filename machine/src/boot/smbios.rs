//! The SMBIOS tables of a PC (DMTF DSP0134 2.8), as files of [`crate::devices::fw_cfg`]. Firmware adds the one about itself, and fills in
//! the addresses and checksums.

use crate::cpu::MemoryBlock;
use crate::devices::fw_cfg::Items;
use crate::hardware::REFERENCE_TSC_GHZ;
use crate::{Capability, Cpus, HardwareVersion};

const MAKER: &str = "quorate";
const PRODUCT: &str = "pc-x86-64";

/// Types of structures. A structure's handle is its type and its number.
const SYSTEM: u8 = 1;
const CHASSIS: u8 = 3;
const PROCESSOR: u8 = 4;
const MEMORY_ARRAY: u8 = 16;
const MEMORY_DEVICE: u8 = 17;
const MEMORY_RANGE: u8 = 19;
const BOOT: u8 = 32;
const END: u8 = 127;

/// The first value of most enumerations.
const OTHER: u8 = 1;
const ARRAY_HANDLE: &[u8] = &[0, MEMORY_ARRAY];
const NO_ERRORS_HANDLE: &[u8] = &[0xfe, 0xff];

/// A system's UUID, and [its strings](crate::PcChoices::smbios).
type Identity<'a> = ([u8; 16], &'a [Option<String>; 6]);

/// `items` with the tables of this hardware `version`.
pub(crate) fn with_tables(
    version: HardwareVersion,
    items: Items,
    identity: Identity<'_>,
    cpus: Cpus,
    ram: &[MemoryBlock],
) -> Items {
    let mut all = vec![
        system(version, identity),
        structure(CHASSIS, 0x16, &[(4, &[1, OTHER]), (9, &[3, 3, 3, 2])], &[MAKER]), // its states are "safe"
        processor(version, cpus),
    ];
    all.extend(memory(ram));
    all.extend([structure(BOOT, 11, &[], &[]), structure(END, 4, &[], &[])]);
    let (tables, longest) = (all.concat(), all.iter().map(Vec::len).max().unwrap_or(0));
    let word = |number: usize| (number as u16).to_le_bytes();
    let entry_point = fields(
        0x1f,
        &[
            (0, b"_SM_"),
            (5, &[0x1f, 2, 8]),
            (8, &word(longest)),
            (0x10, b"_DMI_"),
            (0x16, &word(tables.len())),
            (0x1c, &word(all.len())),
            (0x1e, &[0x28]),
        ],
    );
    items
        .with_file("etc/smbios/smbios-anchor", entry_point)
        .with_file("etc/smbios/smbios-tables", tables)
}

fn system(version: HardwareVersion, (mut uuid, chosen): Identity<'_>) -> Vec<u8> {
    const POWER_SWITCH: u8 = 6;
    let serial = format!("{:032x}", u128::from_be_bytes(uuid));
    for little_endian in [0..4, 4..6, 6..8] {
        uuid[little_endian].reverse();
    }
    let version = version.to_string();
    let defaults = [MAKER, PRODUCT, &version, &serial];
    let (mut strings, mut numbers) = (Vec::new(), [0; 6]);
    for (place, text) in chosen.iter().enumerate() {
        if let Some(text) = text.as_deref().or(defaults.get(place).copied()) {
            strings.push(text);
            numbers[place] = strings.len() as u8;
        }
    }
    let values: [(usize, &[u8]); 4] = [
        (4, &numbers[..4]),
        (8, &uuid),
        (0x18, &[POWER_SWITCH]),
        (0x19, &numbers[4..]),
    ];
    structure(SYSTEM, 0x1b, &values, &strings)
}

fn processor(version: HardwareVersion, cpus: Cpus) -> Vec<u8> {
    const CENTRAL: u8 = 3;
    const ENABLED: u8 = 0x41;
    const HAS_64_BITS: u8 = 1 << 2;
    let ghz = if version.has(Capability::ReferenceTsc) {
        REFERENCE_TSC_GHZ
    } else {
        1
    };
    let mhz = (1000 * u16::from(ghz)).to_le_bytes();
    let values: [(usize, &[u8]); 6] = [
        (4, &[1, CENTRAL, OTHER, 2]),
        (0x14, &mhz),
        (0x16, &mhz),
        (0x18, &[ENABLED, OTHER]),
        (0x1a, &[0xff; 6]), // no caches are described
        (0x23, &[cpus.max, cpus.boot, cpus.max, HAS_64_BITS, 0, OTHER]),
    ];
    structure(PROCESSOR, 0x2a, &values, &["CPU 0", MAKER])
}

/// One module with all of the RAM, and where its parts are.
fn memory(ram: &[MemoryBlock]) -> Vec<Vec<u8>> {
    const SYSTEM_MEMORY: u8 = 3;
    const CORRECTS_ERRORS: u8 = 6;
    const DIMM: u8 = 9;
    const RAM: u8 = 7;
    /// This size says that the extended one counts.
    const EXTENDED_MIB: u32 = 0x7fff;
    let kib = |bytes: u64| ((bytes >> 10) as u32).to_le_bytes();
    let bytes: u64 = ram.iter().map(|block| block.bytes).sum();
    let mib = (bytes >> 20) as u32;
    let array: [(usize, &[u8]); 4] = [
        (4, &[OTHER, SYSTEM_MEMORY, CORRECTS_ERRORS]),
        (7, &kib(bytes)),
        (0xb, NO_ERRORS_HANDLE),
        (0xd, &[1]),
    ];
    let module: [(usize, &[u8]); 6] = [
        (4, ARRAY_HANDLE),
        (6, NO_ERRORS_HANDLE),
        (8, &[0xff; 4]), // its widths are unknown
        (0xc, &(mib.min(EXTENDED_MIB) as u16).to_le_bytes()),
        (0xe, &[DIMM, 0, 1, 0, RAM, 1 << OTHER]),
        (0x1c, &if mib < EXTENDED_MIB { 0 } else { mib }.to_le_bytes()),
    ];
    let ranges = (0..).zip(ram).map(|(number, block)| {
        let last = kib(block.base + block.bytes - 1);
        structure(
            MEMORY_RANGE,
            0x1f,
            &[
                (2, &[number]),
                (4, &kib(block.base)),
                (8, &last),
                (0xc, ARRAY_HANDLE),
                (0xe, &[1]),
            ],
            &[],
        )
    });
    let whole = [
        structure(MEMORY_ARRAY, 0x17, &array, &[]),
        structure(MEMORY_DEVICE, 0x28, &module, &["DIMM 0"]),
    ];
    whole.into_iter().chain(ranges).collect()
}

/// A structure with `values` at their offsets. They name `strings` by numbers from 1.
fn structure(kind: u8, length: u8, values: &[(usize, &[u8])], strings: &[&str]) -> Vec<u8> {
    let mut bytes = fields(length, values);
    (bytes[0], bytes[1], bytes[3]) = (kind, length, kind);
    bytes.extend(strings.join("\0").bytes().chain([0, 0]));
    bytes
}

fn fields(length: u8, values: &[(usize, &[u8])]) -> Vec<u8> {
    let mut bytes = vec![0; length.into()];
    for (offset, value) in values {
        bytes[*offset..][..value.len()].copy_from_slice(value);
    }
    bytes
}
