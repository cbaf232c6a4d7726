//! A loop for each encoding of ring 3: it restores the operands that it uses up, and has a load, two sums and the encoding.

use iced_x86::{
    Code, Encoder, EncodingKind, FlowControl, Instruction, InstructionInfoFactory, MandatoryPrefix, MemorySize,
    Mnemonic, OpAccess, OpCodeOperandKind, OpCodeTableKind as Table, OpKind, Register,
};
use machine::CpuModel;

use super::state::{self, CODE, END, MIDDLE, State};
use super::table::{decode, escape, is_advertised, table};

/// R13 has the number of the loop, and R15 the rounds that are left. At the end EAX has the cycles of the time stamp counter.
pub const ROUNDS: u64 = 300_000;
/// About 0.6 as a double and as each float, so that no result is a denormal.
const ORDINARY: u64 = 0x3fe3_3333_3f19_999a;
const STACK: u64 = END.end - 64;
/// RAX to RDI. RBX is the base of operands in memory.
const REGISTERS: [u64; 8] = [3, 2, 0, END.start, STACK, STACK, END.start + 64, END.start + 128];
const MXCSR: u128 = 0x1fa0;
/// The host's kernel or its hypervisor executes them.
#[rustfmt::skip]
const OF_THE_SYSTEM: [Mnemonic; 11] = {
    use Mnemonic::*;
    [Cpuid, Rdpmc, Syscall, Sysenter, Int, Int3, Sgdt, Sidt, Sldt, Str, Smsw]
};

pub struct Loop {
    pub name: String,
    pub state: State,
}

/// With registers and with memory, as far as an encoding has both. Some of them fault.
pub fn all() -> Vec<Loop> {
    let is_wanted = |code: &Code| {
        // The makers decode a branch of 16 bits differently.
        let is_short_branch = code.flow_control() != FlowControl::Next && code.op_code().operand_size() == 16;
        let is_intels_hint = code.mnemonic() == Mnemonic::Reservednop && code.op_code().op_code() == 0x0d;
        is_advertised(*code, CpuModel::V3)
            && code.op_code().cpl3()
            && !OF_THE_SYSTEM.contains(&code.mnemonic())
            && !is_short_branch
            && !is_intels_hint
    };
    let mut loops = Vec::new();
    for code in table(64).filter(is_wanted) {
        let mut forms: Vec<Vec<u8>> = [false, true]
            .into_iter()
            .filter_map(|has_memory| encode(code, has_memory))
            .collect();
        forms.dedup();
        for bytes in forms {
            let has_memory = decode(64, &bytes, 0).op_kinds().any(|kind| kind == OpKind::Memory);
            let name = format!("{code:?}{}", if has_memory { " with memory" } else { "" });
            loops.push(Loop {
                name,
                state: state_for(&bytes),
            });
        }
    }
    loops
}

/// All before the opcode. The field vvvv names register 2.
fn start(code: Code) -> Vec<u8> {
    let op = code.op_code();
    let (number, prefix) = match op.mandatory_prefix() {
        MandatoryPrefix::P66 => (1, Some(0x66)),
        MandatoryPrefix::PF3 => (2, Some(0xf3)),
        MandatoryPrefix::PF2 => (3, Some(0xf2)),
        _ => (0, None),
    };
    if op.encoding() == EncodingKind::VEX {
        let has_vvvv = op.op_kinds().iter().any(|kind| format!("{kind:?}").ends_with("vvvv"));
        let map = [Table::T0F, Table::T0F38, Table::T0F3A]
            .iter()
            .position(|it| *it == op.table());
        let last = (op.w() as u8) << 7 | if has_vvvv { 0x68 } else { 0x78 } | (op.l() as u8) << 2 | number;
        return vec![0xc4, 0xe1 + map.unwrap() as u8, last];
    }
    let sizes = [
        (op.address_size() == 32).then_some(0x67),
        (op.operand_size() == 16).then_some(0x66),
    ];
    let wide = (op.operand_size() == 64 && !op.default_op_size64()).then_some(0x48);
    let prefixes = sizes.into_iter().chain([prefix, wide]).flatten();
    prefixes.chain(escape(op.table()).iter().copied()).collect()
}

/// Its registers are numbers 1 and 3 where it has a choice, and a branch leads to the next instruction.
fn encode(code: Code, has_memory: bool) -> Option<Vec<u8>> {
    let op = code.op_code();
    let mut bytes = start(code);
    bytes.extend(&op.op_code().to_be_bytes()[4 - op.op_code_len() as usize..]);
    if op.op_kinds().iter().any(|kind| format!("{kind:?}").ends_with("opcode")) {
        *bytes.last_mut().unwrap() |= 1;
    }
    let reg = if op.is_group() { op.group_index() as u8 } else { 1 } << 3;
    let rm = if op.is_rm_group() { op.rm_group_index() as u8 } else { 3 };
    let modrm = if has_memory {
        vec![reg | 4, 0x23]
    } else {
        vec![0xc0 | reg | rm]
    };
    let mut it = decode(64, &[&bytes[..], &modrm, &[0; 12]].concat(), 0);
    if it.code() != code {
        return None;
    }
    for operand in 0..it.op_count() {
        match it.op_kind(operand) {
            OpKind::NearBranch64 => it.set_near_branch64(it.next_ip()),
            OpKind::Memory if it.memory_base() == Register::None => it.set_memory_displacement64(END.start),
            OpKind::Immediate8 if it.mnemonic() == Mnemonic::Enter => {}
            _ if op.op_kind(operand) == OpCodeOperandKind::imm8_const_1 => {}
            kind if format!("{kind:?}").starts_with("Immediate") => {
                it.set_immediate_u32(operand, 0x33 * u32::from(kind != OpKind::Immediate8_2nd))
            }
            _ => {}
        }
    }
    let mut encoder = Encoder::new(64);
    encoder.encode(&it, 0).ok()?;
    Some(encoder.take_buffer())
}

/// Code that gives the registers that `it` both reads and writes their values again. Vector 5 is ordinary, and 6 a full mask.
fn restore(it: &Instruction, registers: &[u64; 8]) -> Vec<u8> {
    let mut factory = InstructionInfoFactory::new();
    let used = factory.info(it).used_registers();
    let is_read = |register: Register| {
        let mut uses = used.iter().filter(|other| other.register().full_register() == register);
        uses.any(|other| other.access() != OpAccess::Write)
    };
    let written = used
        .iter()
        .filter(|it| !matches!(it.access(), OpAccess::Read | OpAccess::CondRead));
    let mut changed: Vec<Register> = written.map(|it| it.register().full_register()).collect();
    changed.sort();
    changed.dedup();
    let mut code = Vec::new();
    for register in changed.into_iter().filter(|it| is_read(*it) && it.number() < 8) {
        let number = register.number() as u8;
        if register.is_gpr() {
            code.push(0xb8 | number);
            code.extend((registers[register.number()] as u32).to_le_bytes());
        } else if register.is_vector_register() {
            code.extend(if it.encoding() == EncodingKind::VEX {
                &[0xc5, 0xfc][..]
            } else {
                &[0x0f]
            });
            code.extend([0x28, 0xc0 | number << 3 | if number == 2 { 6 } else { 5 }]);
        }
    }
    code
}

/// How many operands the loop pushes before an instruction of the x87, and how many it pops after it.
fn x87_operands(it: &Instruction) -> (usize, usize) {
    use Mnemonic::{Fdecstp, Ffree, Ffreep, Fincstp, Fldenv, Fninit, Fnsave, Frstor};
    let is_x87 = it.op_code().table() == Table::Normal
        && it
            .op_code()
            .op_code_string()
            .split(' ')
            .any(|byte| ("D8"..="DF").contains(&byte));
    match it.mnemonic() {
        Fdecstp | Ffree | Ffreep | Fincstp | Fldenv | Fninit | Fnsave | Frstor => (0, 0),
        _ if is_x87 => (2, (2 - it.fpu_stack_increment_info().increment()) as usize),
        _ => (0, 0),
    }
}

/// The code, and where the instruction after `bytes` is.
fn code_for(bytes: &[u8], registers: &[u64; 8]) -> (Vec<u8>, u64) {
    const BEGIN: [u8; 9] = [0x0f, 0x31, 0x41, 0x89, 0xc4, 0x31, 0xd2, 0x31, 0xc0]; // RDTSC into R12D; clears EDX and EAX
    let it = decode(64, bytes, 0);
    let (pushes, pops) = x87_operands(&it);
    let mut code = [&BEGIN[..], &[0xb0, registers[0] as u8]].concat();
    let top = code.len();
    code.extend([0x4d, 0x8b, 0x06, 0x4d, 0x01, 0xc1]); // MOV R8, [R14]; ADD R9, R8
    code.extend(if it.encoding() == EncodingKind::VEX {
        &[0xc5, 0x3c][..]
    } else {
        &[0x44, 0x0f]
    });
    code.extend([0x58, 0xc5]); // ADDPS of vectors 8 and 5
    code.extend(restore(&it, registers));
    code.extend([0x41, 0xdd, 0x06].repeat(pushes)); // FLD QWORD [R14]
    code.extend(bytes);
    let next = CODE.start + code.len() as u64;
    code.extend([0xdd, 0xd8].repeat(pops)); // FSTP ST0
    code.extend([0x49, 0xff, 0xcf, 0x75]); // DEC R15; JNZ
    code.push(top.wrapping_sub(code.len() + 1) as u8);
    code.extend([0x0f, 0x31, 0x44, 0x29, 0xe0, 0xcc]); // RDTSC; SUB EAX, R12D; INT3
    (code, next)
}

/// What the instruction needs in memory instead of ordinary numbers.
fn operand_for(it: &Instruction, next: u64) -> Vec<u8> {
    let words = |words: &[u16]| words.iter().flat_map(|word| word.to_le_bytes()).collect();
    match (it.mnemonic(), it.memory_size()) {
        (Mnemonic::Call | Mnemonic::Jmp, _) => next.to_le_bytes().into(),
        (Mnemonic::Ldmxcsr | Mnemonic::Vldmxcsr, _) => words(&[MXCSR as u16, 0]),
        (_, MemorySize::Float80) => words(&[0, 0, 0, 0xc000, 0x3fff]),
        (_, MemorySize::FpuEnv14 | MemorySize::FpuState94) => words(&[0x37f, 0, 0xffff]),
        (Mnemonic::Fldcw | Mnemonic::Fldenv | Mnemonic::Frstor, _) => words(&[0x37f, 0, 0, 0, 0xffff]),
        _ if has_large_operand(it) => words(&[0x37f, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, MXCSR as u16, 0]),
        _ => Vec::new(),
    }
}

/// That of FXSAVE or XSAVE.
fn has_large_operand(it: &Instruction) -> bool {
    use MemorySize::{Fxsave_512Byte, Fxsave64_512Byte, Xsave, Xsave64};
    matches!(it.memory_size(), Fxsave_512Byte | Fxsave64_512Byte | Xsave | Xsave64)
}

fn state_for(bytes: &[u8]) -> State {
    let it = decode(64, bytes, 0);
    let (mut state, mut registers) = (State([0; state::BYTES]), REGISTERS);
    registers[1] = if it.mnemonic() == Mnemonic::Xgetbv {
        0
    } else {
        registers[1]
    };
    registers[3] = if has_large_operand(&it) {
        MIDDLE.end - 64
    } else {
        registers[3]
    };
    let (code, next) = code_for(bytes, &registers);
    state.write(CODE.start, &code);
    state.write(END.start, &ORDINARY.to_le_bytes().repeat(64));
    state.write(registers[3], &operand_for(&it, next));
    if it.flow_control() == FlowControl::Return {
        state.write(STACK, &next.to_le_bytes());
    } else if (it.is_call_near_indirect() || it.is_jmp_near_indirect()) && it.op0_kind() == OpKind::Register {
        registers[3] = next;
    }
    let own = [(14, END.start + 256), (15, ROUNDS)];
    for (number, value) in registers.into_iter().enumerate().chain(own) {
        state.set_register(number, value);
    }
    // Vector 2 is the mask of a gather or a masked move, and vector 4 has the indices.
    let has_mask = it.is_vsib() || format!("{:?}", it.mnemonic()).contains("maskmov");
    for vector in (0..16).filter(|vector| *vector != 4) {
        let value = if has_mask && [2, 6].contains(&vector) {
            u64::MAX
        } else {
            ORDINARY
        };
        state::elements(vector, 8).for_each(|at| state.set_word(at, value));
    }
    state.set(state::CONTROL, 2, 0x37f);
    state.set(state::MXCSR, 4, MXCSR);
    for (at, value) in [
        (state::RIP, CODE.start),
        (state::CS, 0x33),
        (state::SS, 0x2b),
        (state::FLAGS, 0x202),
    ] {
        state.set_word(at, value);
    }
    // With upper halves in use, an Intel host would be slow with SSE.
    state.set_word(state::HAS_AVX, (it.encoding() == EncodingKind::VEX).into());
    state
}
