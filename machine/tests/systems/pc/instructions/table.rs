//! The encodings in the table of `iced-x86`, and which of them our models have.

use iced_x86::{
    Code, CpuidFeature as Feature, Decoder, DecoderOptions, EncodingKind, Instruction, OpCodeTableKind as Table,
};
use machine::CpuModel;

/// PREFETCHW comes with AMD's long mode.
#[rustfmt::skip]
const ADVERTISED: [Feature; 32] = [
    Feature::INTEL8086, Feature::INTEL186, Feature::INTEL286, Feature::INTEL386, Feature::INTEL486, Feature::X64, Feature::CPUID,
    Feature::FPU, Feature::FPU287, Feature::FPU387, Feature::TSC, Feature::MSR, Feature::CX8, Feature::SEP, Feature::CMOV,
    Feature::CLFSH, Feature::MMX, Feature::FXSR, Feature::SSE, Feature::SSE2, Feature::SSE3, Feature::SSSE3, Feature::SSE4_1,
    Feature::SSE4_2, Feature::POPCNT, Feature::CMPXCHG16B, Feature::SYSCALL, Feature::MULTIBYTENOP, Feature::PAUSE, Feature::RDPMC,
    Feature::SMM, Feature::PREFETCHW,
];
/// By x86-64-v3. RDTSCP comes with the chipset.
#[rustfmt::skip]
const ADDED: [Feature; 12] = [
    Feature::AVX, Feature::AVX2, Feature::FMA, Feature::BMI1, Feature::BMI2, Feature::LZCNT, Feature::F16C, Feature::MOVBE, Feature::XSAVE,
    Feature::AES, Feature::PCLMULQDQ, Feature::RDTSCP,
];

pub fn is_of_v3(code: Code) -> bool {
    code.cpuid_features().iter().all(|feature| ADDED.contains(feature))
}

/// All encodings of the table that a processor of AMD or Intel may know in this mode. Those with FWAIT are two instructions.
pub fn table(bitness: u32) -> impl Iterator<Item = Code> {
    Code::values().filter(move |code| {
        let op = code.op_code();
        let is_known = match bitness {
            16 => op.amd_decoder16(),
            32 => op.amd_decoder32(),
            _ => op.amd_decoder64(),
        };
        op.is_instruction()
            && is_known
            && op.decoder_option() == 0
            && !op.fwait()
            && op.encoding() != EncodingKind::MVEX
    })
}

pub fn is_advertised(code: Code, model: CpuModel) -> bool {
    model == CpuModel::V3 && is_of_v3(code) || code.cpuid_features().iter().all(|feature| ADVERTISED.contains(feature))
}

pub fn decode(bitness: u32, bytes: &[u8], rip: u64) -> Instruction {
    Decoder::with_ip(
        bitness,
        bytes,
        rip,
        DecoderOptions::AMD | DecoderOptions::NO_INVALID_CHECK,
    )
    .decode()
}

pub fn escape(table: Table) -> &'static [u8] {
    match table {
        Table::Normal => &[],
        Table::T0F38 => &[0x0f, 0x38],
        Table::T0F3A => &[0x0f, 0x3a],
        _ => &[0x0f],
    }
}
