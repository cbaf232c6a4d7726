//! Direct blocks beside portable ones: every bit is compared, with undefined flags, the state at a fault, and the count of instructions.
//!
//! The host's processor judges mostly portable code, because the INT3 behind a case ends its block with an exception. Here a jump
//! precedes it.

use iced_x86::{Code, FlowControl, Instruction, Mnemonic, OpKind, Register};
use machine::{CpuModel, Machine};

use super::cases::{Case, is_x87};
use super::encodings::{Encoded, Judge, encode};
use super::run::{CASES_MAX, in_guest, latest, with_cases};
use super::state::{self, END, MIDDLE};
use super::table::{decode, is_advertised, table};
use super::values::Values;
use super::{is_the_same_when_cut, program, setting};
use crate::support::skip;

const JUMP_TO_NEXT: [u8; 2] = [0xeb, 0];
const FWAIT: u8 = 0x9b;
/// After so many instructions in software, the guest's x87 moves into the host's.
const X87_STEPS: usize = 8;
/// A further instruction and the jump still fit into [`state::CODE`].
const BYTES_MAX: usize = 70;

/// Sequences of other instructions would seldom be a direct block, or run to their end.
#[rustfmt::skip]
const FREQUENT: [Mnemonic; 52] = {
    use Mnemonic::*;
    [
        Add, Adc, Sub, Sbb, And, Xor, Cmp, Test, Inc, Dec, Neg, Mov, Movzx, Movsx, Lea, Xchg, Xadd, Cmpxchg, Shl, Shr, Sar, Rol, Ror, Bt, Bts,
        Bsf, Tzcnt, Imul, Mul, Cqo, Push, Pop, Pushfq, Setl, Setp, Seta, Seto, Cmovg, Cmovb, Cmovne, Andn, Blsr, Bzhi, Mulx, Rorx, Popcnt,
        Shld, Shrd, Cmpxchg8b, Cmpxchg16b, Cmc, Stc,
    ]
};

fn registers(it: &Instruction) -> impl Iterator<Item = Register> {
    (0..it.op_count()).map(|operand| it.op_register(operand))
}

/// With registers that all point into the data, it reaches the data, too.
fn is_near(it: &Instruction) -> bool {
    let is_plain = it.memory_base().is_gpr() && it.memory_index() == Register::None && !it.has_segment_prefix();
    !it.op_kinds().any(|kind| kind == OpKind::Memory) || is_plain && it.memory_displ_size() <= 1
}

pub fn encoded(bytes: &[u8]) -> Encoded {
    Encoded {
        bytes: bytes.into(),
        instruction: decode(64, bytes, 0),
    }
}

fn case_of(bitness: u32, mut parts: Vec<Encoded>, values: &mut Values) -> Option<Case> {
    let has_x87 = parts.iter().any(|part| is_x87(&part.instruction));
    if has_x87 && !values.one_in(8) {
        // With the jump, the instruction runs in a quick form; without it, in the careful one that has moved the x87.
        let jump = values.one_in(2).then(|| encoded(&JUMP_TO_NEXT));
        parts.splice(..0, vec![encoded(&[FWAIT]); X87_STEPS].into_iter().chain(jump));
    }
    parts.push(encoded(&JUMP_TO_NEXT));
    Case::flat(bitness, &parts, values)
}

/// Dense ones mostly have one base for their operands in memory.
pub fn parts_of(bitness: u32, pool: &[Encoded], is_dense: bool, values: &mut Values) -> Vec<Encoded> {
    let count = 2 + values.below(10) as usize;
    let (first, registers) = if bitness == 64 {
        (Register::RAX, 16)
    } else {
        (Register::EAX, 8)
    };
    let (mut parts, base) = (Vec::<Encoded>::new(), first + values.below(registers) as u32);
    while parts.len() < count && parts.iter().map(|part| part.bytes.len()).sum::<usize>() < BYTES_MAX {
        let part = &pool[values.below(pool.len() as u64) as usize];
        let has_base = [Register::None, base].contains(&part.instruction.memory_base());
        let is_wanted = part.instruction.memory_base() == base || has_base && values.one_in(32) || values.one_in(128);
        if !is_dense || is_near(&part.instruction) && is_wanted {
            parts.push(part.clone());
        }
    }
    parts
}

/// All registers point into the data.
pub fn spread(case: &mut Case, values: &mut Values) {
    for number in 0..16 {
        let place = values.pick(&[END.start + 256, END.start + 256, END.end - 96, MIDDLE.start + 48]);
        case.before.set_register(number, place + 8 * values.below(4));
    }
}

fn sequence(bitness: u32, pool: &[Encoded], ends: &[Encoded], values: &mut Values) -> Option<Case> {
    let is_dense = values.one_in(2);
    let mut parts = parts_of(bitness, pool, is_dense, values);
    if values.one_in(2) {
        parts.push(ends[values.below(ends.len() as u64) as usize].clone());
    }
    let mut case = case_of(bitness, parts, values)?;
    if is_dense {
        spread(&mut case, values);
    }
    Some(case)
}

/// Random instructions of ring 3.
pub struct Pools {
    pub bitness: u32,
    all: Vec<Encoded>,
    pub integers: Vec<Encoded>,
    vectors: Vec<Encoded>,
    pub both: Vec<Encoded>,
}

fn pool(all: &[Encoded], wanted: impl Fn(&Instruction) -> bool) -> Vec<Encoded> {
    let is_wanted = |part: &&Encoded| wanted(&part.instruction) && !part.instruction.has_lock_prefix();
    all.iter().filter(is_wanted).cloned().collect()
}

impl Pools {
    /// Each encoding comes in each of so many `rounds`.
    pub fn new(bitness: u32, rounds: usize, values: &mut Values) -> Pools {
        let model = values.model;
        let codes = table(bitness).filter(|code| is_advertised(*code, model) && code.op_code().cpl3());
        let often = codes.flat_map(|code| vec![code; rounds * if FREQUENT.contains(&code.mnemonic()) { 4 } else { 1 }]);
        let mut all: Vec<Encoded> = often.filter_map(|code| encode(code, bitness, values)).collect();
        all.retain(|part| {
            part.judge(bitness, model) != Judge::Nobody
                && !registers(&part.instruction).any(Register::is_segment_register)
        });
        let integers = pool(&all, |it| FREQUENT.contains(&it.mnemonic()));
        let vectors = pool(&all, |it| {
            registers(it).any(Register::is_vector_register) || it.mnemonic() == Mnemonic::Vzeroupper
        });
        let both = [&integers[..], &vectors[..]].concat();
        Pools {
            bitness,
            all,
            integers,
            vectors,
            both,
        }
    }
}

fn cases(bitness: u32, rounds: usize, values: &mut Values) -> Vec<Case> {
    let Pools {
        all,
        integers,
        vectors,
        both,
        ..
    } = Pools::new(bitness, rounds, values);
    let ends = pool(&all, |it| {
        it.flow_control() == FlowControl::ConditionalBranch || it.is_call_near()
    });
    let x87 = pool(&all, is_x87);
    let mmx = pool(&all, |it| {
        registers(it).any(Register::is_mm) || it.mnemonic() == Mnemonic::Emms
    });
    let old = [&integers[..integers.len() / 4], &x87[..], &mmx[..]].concat();
    // Those without direct code divide a block into parts.
    let others = pool(&all, |it| {
        it.flow_control() == FlowControl::Next && !registers(it).any(Register::is_vector_register)
    });
    let mixed = [&others[..], &vectors[..]].concat();
    let mut cases: Vec<Case> = all
        .iter()
        .filter_map(|part| case_of(bitness, vec![part.clone()], values))
        .collect();
    for pool in [&integers, &integers, &vectors, &both, &x87, &old, &mixed] {
        cases.extend((0..500 * rounds).filter_map(|_| sequence(bitness, pool, &ends, values)));
    }
    cases
}

/// What the host has translated for some cases.
#[derive(Debug, Default)]
pub struct Made {
    blocks: u64,
    /// As on a host without x86-64-v3.
    narrow_blocks: u64,
    pub regions: u64,
}

/// `None`: this host cannot compare them.
pub fn assert_equal(model: CpuModel, cases: &[Case], is_eager: bool) -> Option<Made> {
    if !machine::host_lacks_for_v3().is_empty() {
        skip("this host has no x86-64-v3, and so no direct blocks");
        return None;
    }
    let program = program(model)?;
    let (mut made, mut differences) = (Made::default(), 0);
    for cases in cases.chunks(CASES_MAX) {
        let definition = with_cases(&program, cases.iter().map(|case| &case.before));
        let mut machines = [(); 3].map(|()| latest(&definition));
        if is_eager {
            machines.iter_mut().for_each(Machine::make_regions_eagerly);
        }
        machines[1].use_portable_code();
        machines[2].use_narrow_blocks();
        let [direct, portable, narrow] = machines
            .each_mut()
            .map(|machine| in_guest(machine, cases.len(), |_| ()));
        let results = cases.iter().cycle().zip(direct.iter().chain(&narrow));
        for ((case, direct), portable) in results.zip(portable.iter().cycle()).filter(|((_, a), b)| a != b) {
            differences += 1;
            let codes: Vec<Code> = case.instructions.iter().map(Instruction::code).collect();
            println!("{codes:?} {:02x?}", case.bytes);
            for (name, offset, bytes) in state::fields() {
                let [before, direct, portable] = [&case.before, direct, portable].map(|it| it.get(offset, bytes));
                if direct != portable {
                    println!("  {name}: {before:x} became {direct:x}, not {portable:x}");
                }
            }
        }
        made.blocks += machines[0].direct_blocks() - machines[1].direct_blocks();
        made.regions += machines[0].direct_regions();
        made.narrow_blocks += machines[2].direct_blocks() - machines[1].direct_blocks();
        let [direct, portable, narrow] = machines.each_mut().map(Machine::current_digest);
        assert!(differences > 0 || (direct == portable && narrow == portable));
    }
    println!("{} cases, {made:?}", cases.len());
    assert!(made.blocks > cases.len() as u64 / 2 && made.narrow_blocks > made.blocks / 4);
    assert_eq!(differences, 0);
    Some(made)
}

fn compare(bitness: u32, model: CpuModel, seed: u64, rounds: usize) {
    assert_equal(
        model,
        &cases(bitness, rounds, &mut Values::for_model(model, seed)),
        false,
    );
}

#[test]
fn direct_blocks_compute_what_portable_ones_do() {
    compare(64, CpuModel::V2, 1, 2);
    compare(64, CpuModel::V3, 1, 6);
}

#[test]
fn direct_blocks_of_32_bits_compute_what_portable_ones_do() {
    compare(32, CpuModel::V2, 1, 1);
    compare(32, CpuModel::V3, 1, 4);
}

/// Cases of all kinds, with stops and changes of the kind of code at any block.
#[test]
fn direct_blocks_are_cut_and_restored() {
    let Some(program) = program(CpuModel::V3) else { return };
    let all = [64, 32]
        .map(|bitness| cases(bitness, 1, &mut Values::for_model(CpuModel::V3, 7)))
        .concat();
    let cases = Vec::from_iter(all.iter().step_by(all.len().div_ceil(CASES_MAX)));
    let definition = with_cases(&program, cases.iter().map(|case| &case.before));
    let mut calm = latest(&definition);
    let expected = in_guest(&mut calm, cases.len(), |machine| drop(machine.save()));
    is_the_same_when_cut(&definition, cases.len(), &expected, &calm);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn direct_blocks_compute_the_same_in_many_cases() {
    let first = setting("QUORATE_SEED").map_or(2, |text| text.parse().unwrap());
    for seed in (first..).take(3 * crate::support::rounds()) {
        let model = if seed % 4 == 0 { CpuModel::V2 } else { CpuModel::V3 };
        compare(if seed % 3 == 0 { 32 } else { 64 }, model, seed, 24);
    }
}
