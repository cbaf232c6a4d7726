//! What both fuzzers share: a ROM with room for a plan, and the PC that runs the ROM.

use machine::{AgreedTime, Boot, CpuModel, Definition, Entry, Grant, HardwareVersion, Input, Machine, Pc, Ticks};

const MARK: u64 = 0x706c_616e_706c_616e;

/// The latest PC, whose ROM is that of `program` with `plan` behind the mark.
pub fn planned(program: &Definition, plan: &[u8], cpu: CpuModel) -> Definition {
    let mut definition = program.clone();
    let Boot::Firmware(rom) = &mut definition.boot else {
        unreachable!("a ROM is firmware")
    };
    let place = rom.windows(8).position(|bytes| bytes == MARK.to_le_bytes()).unwrap() + 8;
    rom[place..][..plan.len()].copy_from_slice(plan);
    definition.options.pc = Some(Pc {
        cpu,
        ..Pc::of(HardwareVersion::V4)
    });
    definition
}

/// The next entry for `machine`.
pub fn entry(machine: &Machine, inputs: Vec<Input>, ticks: u64, ns: u64) -> Entry {
    let grant = Grant {
        ticks: Ticks(ticks),
        until: AgreedTime(machine.time().0 + ns),
    };
    Entry { inputs, grant }
}

/// The first bytes of `data`, with zeroes for those that it lacks, and the rest.
pub fn split<const BYTES: usize>(data: &[u8]) -> ([u8; BYTES], &[u8]) {
    let (mut head, length) = ([0; BYTES], BYTES.min(data.len()));
    head[..length].copy_from_slice(&data[..length]);
    (head, &data[length..])
}
