//! What x86-64-v3 adds to the comparison: its encodings, and which host judges how much of them.

use iced_x86::{CpuidFeature as Feature, Decoder, DecoderOptions, EncodingKind, Instruction, Mnemonic, OpKind};
use machine::CpuModel;

use super::BREAKPOINT;
use super::cases::{ALIGNMENT_CHECK, Case};
use super::encodings::{Encoded, Judge};
use super::state::{self, State};
use super::table::{decode, is_of_v3};
use super::values::Values;
use super::verdict::{INVALID_OPCODE, is_common};

/// As [`super::encodings::LEAVES`], with the chipset's bits and OSXSAVE.
pub const LEAVES: [(u64, [u64; 2]); 3] = [
    (1, [0xbfd8_3203, 0x078b_fbfd]),
    (7, [0x328, 0]),
    (0x8000_0001, [0x121, 0x2993_fbfd]),
];
fn has(instruction: &Instruction, feature: Feature) -> bool {
    instruction.cpuid_features().contains(&feature)
}

/// `None`: as for x86-64-v2. XSAVE and its relatives show the host's own components, so `system_avx.c` checks them.
pub fn judge(encoded: &Encoded, bitness: u32) -> Option<Judge> {
    let it = &encoded.instruction;
    let strict = Decoder::new(bitness, &encoded.bytes, DecoderOptions::AMD).decode();
    match is_of_v3(it.code()) {
        false => it.is_invalid().then_some(Judge::InvalidOpcode),
        true if strict.is_invalid() => Some(Judge::InvalidOpcode),
        true if has(it, Feature::XSAVE) || has(it, Feature::RDTSCP) => Some(Judge::Nobody),
        true => Some(Judge::Host),
    }
}

/// Gives a VEX prefix other registers, at times another L or W, and prefixes before it.
pub fn vary(mut vex: Vec<u8>, has_vvvv: bool, values: &mut Values) -> Vec<u8> {
    let (any, is_long) = (values.any().to_le_bytes(), vex.len() == 3);
    vex[1] ^= any[0] & if is_long { 0xe0 } else { 0x80 };
    *vex.last_mut().unwrap() ^= any[1] & if has_vvvv || values.one_in(16) { 0xfc } else { 0x84 };
    let segment = values.pick(&[0x26, 0x2e, 0x36, 0x3e, 0x64, 0x65]);
    let forbidden = values.pick(&[0x40, 0x66, 0xf0, 0xf2, 0xf3]);
    let chances = [(segment, 8), (0x67, 8), (forbidden, 40)];
    let prefixes = chances.into_iter().filter(|(_, one_in)| values.one_in(*one_in));
    prefixes.map(|(byte, _)| byte).chain(vex).collect()
}

/// What the table lacks behind VEX. Each opcode has so many `tries` with any L, W and ModRM.
pub fn holes(bitness: u32, tries: usize, values: &mut Values) -> Vec<Encoded> {
    let mut holes = Vec::new();
    for (map, opcode) in (1..=3).flat_map(|map| (0..=255).map(move |opcode| (map, opcode))) {
        for _ in 0..tries {
            let (any, prefix) = (values.any().to_le_bytes(), values.pick(&[0, 1, 1, 1, 2, 3]));
            let bytes = vec![0xc4, 0xe0 | map, any[0] & 0x84 | 0x78 | prefix, opcode, any[1]];
            let instruction = decode(bitness, &[&bytes[..], &[0xcc; 15]].concat(), 0);
            holes.extend(instruction.is_invalid().then_some(Encoded { bytes, instruction }));
        }
    }
    holes
}

/// Whether the manuals define all of its results if it raises no exception, and say the same.
pub fn is_exact(it: &Instruction) -> bool {
    !has(it, Feature::FMA) && !matches!(it.mnemonic(), Mnemonic::Vpcmpestri64 | Mnemonic::Vpcmpestrm64)
}

/// The added instructions follow Intel where the manuals leave a choice. So only such a host judges their faults and other modes.
fn is_judged_fully(case: &Case, is_amd: bool) -> bool {
    let is_added = |it: &Instruction| is_of_v3(it.code()) && it.encoding() == EncodingKind::VEX;
    !is_amd && case.instructions.iter().all(is_added) && case.before.word(state::FLAGS) & ALIGNMENT_CHECK == 0
}

pub fn is_for_host(case: &Case, is_amd: bool) -> bool {
    assert_eq!(case.model, CpuModel::V3);
    is_judged_fully(case, is_amd) || is_common(case)
}

/// Whether these results of a case that [`is_for_host`] must be equal.
pub fn must_agree(case: &Case, is_amd: bool, ours: &State, host: &State) -> bool {
    let vectors = [ours, host].map(|state| state.word(state::VECTOR));
    if is_judged_fully(case, is_amd) {
        // It is open how far these have come at a fault, and which element has it.
        let is_in_parts = |it: &Instruction| {
            it.is_vsib()
                || format!("{:?}", it.mnemonic()).contains("maskmov")
                || it.mnemonic() == Mnemonic::Vcvtps2ph && it.op0_kind() == OpKind::Memory
        };
        return vectors.contains(&BREAKPOINT) || !case.instructions.iter().any(is_in_parts);
    }
    let first = &case.instructions[0];
    let is_defined = is_exact(first) || has(first, Feature::FMA) && !gives_nan(first, host);
    is_defined && vectors[1] == BREAKPOINT && (!is_amd || [BREAKPOINT, INVALID_OPCODE].contains(&vectors[0]))
}

fn gives_nan(instruction: &Instruction, after: &State) -> bool {
    let bytes = instruction.op_code().memory_size().element_size();
    state::elements(instruction.op0_register().number(), bytes).any(|offset| match bytes {
        4 => f32::from_bits(after.get(offset, 4) as u32).is_nan(),
        _ => f64::from_bits(after.word(offset)).is_nan(),
    })
}
