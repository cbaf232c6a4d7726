//! Regions beside portable code: the sequences of [`super::direct`] become loops of several blocks, which branch, call and return.

use iced_x86::{EncodingKind, Instruction, InstructionInfoFactory, OpAccess, Register, UsedRegister};
use machine::CpuModel;

use super::cases::Case;
use super::direct::{Pools, assert_equal, encoded, parts_of, spread};
use super::setting;
use super::values::Values;

const NOP: u8 = 0x90;
/// `add byte [0x602400], 4`: no case points there, and it is zero at first.
const COUNT: [u8; 8] = [0x80, 0x04, 0x25, 0x00, 0x24, 0x60, 0x00, 4];
const JUMP_IF_CARRY: u8 = 0x72;
const JUMP: u8 = 0xeb;
/// The loop still fits into the code of a case.
const BYTES_MAX: usize = 96;

/// What leads to an instruction of `length` bytes, or past it.
fn glue(bitness: u32, length: usize, values: &mut Values) -> Vec<u8> {
    match values.below(16) {
        0..5 => vec![0x70 | values.below(16) as u8, length as u8],
        5 => vec![JUMP, 0],
        6 => vec![0xe8, 2, 0, 0, 0, JUMP, 1, 0xc3], // a call of a return
        // call next; add dword [esp], 7; ret 0
        7 if bitness == 32 => vec![0xe8, 0, 0, 0, 0, 0x83, 0x04, 0x24, 7, 0xc2, 0, 0],
        7 => vec![0x4c, 0x8d, 0x1d, 3, 0, 0, 0, 0x41, 0xff, 0xe3], // lea r11, [next]; jmp r11
        _ => Vec::new(),
    }
}

/// Whether it or a later access would probably fault.
fn spoils(it: &Instruction, bases: &[Register]) -> bool {
    let is_named =
        |register: Register| bases.contains(&register.full_register()) || register.full_register() == Register::RSP;
    let is_written = |used: &UsedRegister| {
        !matches!(used.access(), OpAccess::Read | OpAccess::CondRead) && is_named(used.register())
    };
    let may_be_misaligned =
        it.memory_size().size() >= 16 && it.encoding() == EncodingKind::Legacy && it.memory_base() != Register::None;
    may_be_misaligned
        || !it.is_stack_instruction()
            && InstructionInfoFactory::new()
                .info(it)
                .used_registers()
                .iter()
                .any(is_written)
}

/// It has 64 rounds, unless it faults.
fn looping(pools: &Pools, values: &mut Values) -> Option<Case> {
    let pool = values.pick(&[&pools.integers, &pools.integers, &pools.both]);
    let is_dense = !values.one_in(8);
    let mut body = parts_of(pools.bitness, pool, is_dense, values);
    let bases = Vec::from_iter(body.iter().map(|part| part.instruction.memory_base().full_register()));
    body.retain(|part| !spoils(&part.instruction, &bases) || values.one_in(8));
    // A case has no loops, so NOPs stand in for the rest until it is made.
    let (mut parts, mut code, mut exit) = (Vec::new(), Vec::new(), None);
    let counted = values.below(body.len().max(1) as u64) as usize;
    for (number, part) in body.into_iter().enumerate() {
        let mut own = glue(pools.bitness, part.bytes.len(), values);
        if number == counted {
            own.splice(..0, [&COUNT[..], &[JUMP_IF_CARRY, 0]].concat());
            exit = Some(code.len() + COUNT.len() + 2);
        }
        if code.len() + own.len() + part.bytes.len() > BYTES_MAX {
            return None;
        }
        parts.extend(vec![encoded(&[NOP]); own.len()]);
        code.extend(own.into_iter().map(Some));
        code.extend(vec![None; part.bytes.len()]);
        parts.push(part);
    }
    let (exit, end) = (exit?, code.len() + 2);
    code[exit - 1] = Some((end - exit) as u8);
    code.extend([Some(JUMP), Some((end as u8).wrapping_neg())]);
    // Jumps into the last bytes of the page would not be chained.
    parts.extend(vec![encoded(&[NOP]); 2 + 15]);
    let mut case = Case::flat(pools.bitness, &parts, values)?;
    for (byte, own) in case.bytes.iter_mut().zip(code) {
        *byte = own.unwrap_or(*byte);
    }
    case.before.write(case.start(), &case.bytes);
    if is_dense {
        spread(&mut case, values);
    }
    Some(case)
}

fn compare(bitness: u32, seed: u64, count: usize) {
    let values = &mut Values::for_model(CpuModel::V3, seed);
    let pools = Pools::new(bitness, 2, values);
    let cases = Vec::from_iter((0..count).filter_map(|_| looping(&pools, values)));
    if let Some(made) = assert_equal(CpuModel::V3, &cases, true) {
        assert!(made.regions > cases.len() as u64 / 3, "{made:?}");
    }
}

#[test]
fn regions_compute_what_portable_code_does() {
    compare(64, 1, 12_000);
}

#[test]
fn regions_of_32_bits_compute_what_portable_code_does() {
    compare(32, 1, 6_000);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn regions_compute_the_same_in_many_loops() {
    let first = setting("QUORATE_SEED").map_or(2, |text| text.parse().unwrap());
    (first..)
        .take(3 * crate::support::rounds())
        .for_each(|seed| compare(if seed % 3 == 0 { 32 } else { 64 }, seed, 60_000));
}
