//! The bytes of instructions, from the table of `iced-x86`, and what a processor of our model does with them.

use iced_x86::{Code, EncodingKind, Instruction, MandatoryPrefix, Mnemonic, OpCodeInfo, OpCodeTableKind as Table};
use machine::CpuModel;

use super::table::{decode, escape, is_advertised, is_of_v3};
use super::v3;
use super::values::{Kind, Values};

/// What CPUID says in ECX and EDX of these leaves, and in EBX and ECX of leaf 7. If it changes, so must `ADVERTISED` in `table.rs`.
pub const LEAVES: [(u64, [u64; 2]); 3] = [
    (1, [0x8098_2201, 0x078b_b97d]),
    (7, [0, 0]),
    (0x8000_0001, [1, 0x2193_b97d]),
];
/// Their results are those of the host's kernel, or tell which processor it is.
#[rustfmt::skip]
const OF_THE_SYSTEM: [Mnemonic; 12] = [
    Mnemonic::Cpuid, Mnemonic::Rdtsc, Mnemonic::Rdpmc, Mnemonic::Syscall, Mnemonic::Sysenter, Mnemonic::Sysexit, Mnemonic::Sysexitq,
    Mnemonic::Sgdt, Mnemonic::Sidt, Mnemonic::Sldt, Mnemonic::Str, Mnemonic::Smsw,
];

/// Who says what is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Judge {
    Host,
    /// The host, without the prefix F3: x86-64-v2 runs TZCNT as BSF, and LZCNT as BSR.
    HostWithoutF3,
    /// The model does not have the instruction.
    InvalidOpcode,
    Nobody,
}

#[derive(Clone)]
pub struct Encoded {
    pub bytes: Vec<u8>,
    pub instruction: Instruction,
}

impl Encoded {
    pub fn judge(&self, bitness: u32, model: CpuModel) -> Judge {
        if model == CpuModel::V3
            && let Some(judge) = v3::judge(self, bitness)
        {
            return judge;
        }
        let instruction = match self.instruction.is_invalid() {
            true => self.without_prefixes(bitness),
            false => self.instruction,
        };
        let (code, op) = (instruction.code(), instruction.op_code());
        let is_hint = op.encoding() == EncodingKind::Legacy
            && op.table() == Table::T0F
            && matches!(op.op_code(), 0x0d | 0x18..=0x1f | 0x1800..=0x1fff);
        match code.mnemonic() {
            Mnemonic::INVALID | Mnemonic::Wbnoinvd => Judge::Host,
            mnemonic if OF_THE_SYSTEM.contains(&mnemonic) => Judge::Nobody,
            Mnemonic::Int if instruction.immediate8() == 0x80 => Judge::Nobody,
            Mnemonic::Tzcnt | Mnemonic::Lzcnt => Judge::HostWithoutF3,
            // The host may take it for an access to CR8.
            _ if op.amd_lock_reg_bit() && self.bytes.contains(&0xf0) => Judge::Nobody,
            _ if is_advertised(code, model) || is_hint => Judge::Host,
            _ => Judge::InvalidOpcode,
        }
    }

    /// Processors ignore some prefixes that the table does not know of.
    fn without_prefixes(&self, bitness: u32) -> Instruction {
        let opcode = self.bytes.iter().position(|byte| *byte == 0x0f).unwrap_or(0);
        decode(bitness, &[&self.bytes[opcode..], &[0xcc; 15]].concat(), 0)
    }
}

/// One instruction with this `code`: its operands, and the prefixes that leave it the same instruction, are chosen by `values`.
pub fn encode(code: Code, bitness: u32, values: &mut Values) -> Option<Encoded> {
    let op = code.op_code();
    (0..if is_of_v3(code) { 200_000 } else { 2000 }).find_map(|_| {
        let mut bytes = match op.encoding() {
            EncodingKind::Legacy | EncodingKind::D3NOW => legacy_start(op, bitness, values),
            EncodingKind::VEX if is_advertised(code, values.model) => {
                let has_vvvv = op.op_kinds().iter().any(|kind| format!("{kind:?}").ends_with("vvvv"));
                v3::vary(vector_start(op, values), has_vvvv, values)
            }
            _ => vector_start(op, values),
        };
        let opcode = op.op_code().to_be_bytes();
        if op.encoding() == EncodingKind::D3NOW {
            bytes.extend([0x0f, 0xc0 | values.below(64) as u8, opcode[3]]);
        } else {
            bytes.extend(&opcode[4 - op.op_code_len() as usize..]);
            *bytes.last_mut().unwrap() |= values.pick(&[0, 7]) & values.any() as u8; // it may name a register
        }
        bytes.push(modrm(op, values));
        bytes.extend(values.vector(Kind::Integer(8)).to_le_bytes());
        let instruction = decode(bitness, &bytes, 0);
        bytes.truncate(instruction.len());
        (instruction.code() == code).then_some(Encoded { bytes, instruction })
    })
}

fn modrm(op: &OpCodeInfo, values: &mut Values) -> u8 {
    let any = values.any() as u8;
    if op.op_kinds().iter().all(|kind| format!("{kind:?}").starts_with("imm")) && !op.is_group() && values.one_in(2) {
        return values.of(Kind::Integer(8)) as u8;
    }
    let reg = if op.is_group() {
        op.group_index() as u8
    } else {
        any >> 3 & 7
    };
    match values.below(8) {
        0 => 0xc0 | reg << 3 | reg,
        1..=3 => 0xc0 | reg << 3 | any & 7,
        4 => reg << 3 | values.pick(&[4, 5]),
        _ => (values.below(3) as u8) << 6 | reg << 3 | any & 7,
    }
}

fn legacy_start(op: &OpCodeInfo, bitness: u32, values: &mut Values) -> Vec<u8> {
    let segments = &[0x26, 0x2e, 0x36, 0x3e, 0x64, 0x65];
    let has_other_address = ![0, bitness].contains(&op.address_size());
    let has_other_operand = op.operand_size() == if bitness == 16 { 32 } else { 16 };
    let chances = [
        (values.pick(segments), 8),
        (values.pick(segments), 32),
        (0x67, if has_other_address { 1 } else { 12 }),
        (0x66, if has_other_operand { 1 } else { 16 }),
        (0xf0, if op.can_use_lock_prefix() { 4 } else { 40 }),
        (0xf2, if op.can_use_rep_prefix() { 3 } else { 32 }),
        (0xf3, if op.can_use_rep_prefix() { 3 } else { 32 }),
    ];
    let mut bytes: Vec<u8> = chances
        .iter()
        .filter(|(_, one_in)| values.one_in(*one_in))
        .map(|(byte, _)| *byte)
        .collect();
    bytes.extend(match op.mandatory_prefix() {
        MandatoryPrefix::P66 => Some(0x66),
        MandatoryPrefix::PF3 => Some(0xf3),
        MandatoryPrefix::PF2 => Some(0xf2),
        _ => None,
    });
    let turn = values.below(bytes.len() as u64 + 1) as usize;
    bytes.rotate_left(turn);
    if bitness == 64 && (op.operand_size() == 64 || values.one_in(2)) {
        let place = if values.one_in(16) { 0 } else { bytes.len() };
        bytes.insert(place, 0x40 | values.below(16) as u8);
    }
    bytes.extend(escape(op.table()));
    bytes
}

/// VEX, XOP or EVEX.
fn vector_start(op: &OpCodeInfo, values: &mut Values) -> Vec<u8> {
    let map = match op.table() {
        Table::T0F => 1,
        Table::T0F38 => 2,
        Table::T0F3A => 3,
        Table::MAP5 => 5,
        Table::MAP6 => 6,
        Table::MAP8 => 8,
        Table::MAP9 => 9,
        Table::MAP10 => 10,
        _ => 0,
    };
    let prefix = match op.mandatory_prefix() {
        MandatoryPrefix::P66 => 1,
        MandatoryPrefix::PF3 => 2,
        MandatoryPrefix::PF2 => 3,
        _ => 0,
    };
    let (length, last) = (op.l() as u8, (op.w() as u8) << 7 | 0x78 | prefix);
    match op.encoding() {
        EncodingKind::EVEX => vec![0x62, 0xf0 | map, last | 4, length << 5 | 8 | values.below(2) as u8],
        EncodingKind::XOP => vec![0x8f, 0xe0 | map, last | length << 2],
        _ if map == 1 && op.w() == 0 && values.one_in(2) => vec![0xc5, 0x80 | last | length << 2],
        _ => vec![0xc4, 0xe0 | map, last | length << 2],
    }
}

/// What the table lacks: each opcode with each of the prefixes that select instructions, and each value of the field "reg". So many of
/// the nine kinds of operands are tried: memory, and the eight registers.
pub fn holes(bitness: u32, kinds: usize, values: &mut Values) -> Vec<Encoded> {
    let mut holes = Vec::new();
    for table in [Table::Normal, Table::T0F, Table::T0F38, Table::T0F3A] {
        for prefix in [&[][..], &[0x66], &[0xf2], &[0xf3]] {
            for (opcode, reg) in (0..=255).flat_map(|opcode| (0..8).map(move |reg| (opcode, reg))) {
                // The maps of three bytes have no groups.
                let first = values.below(9) as usize;
                for kind in (first..first + kinds).filter(|_| escape(table).len() < 2 || reg == opcode & 7) {
                    let modrm = reg << 3 | if kind % 9 == 8 { 0 } else { 0xc0 | (kind % 9) as u8 };
                    let bytes = [prefix, escape(table), &[opcode, modrm]].concat();
                    let instruction = decode(bitness, &[&bytes[..], &[0xcc; 15]].concat(), 0);
                    holes.extend(instruction.is_invalid().then_some(Encoded { bytes, instruction }));
                }
            }
        }
    }
    holes
}
