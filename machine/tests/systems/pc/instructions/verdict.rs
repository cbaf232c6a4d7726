//! Compares two results of a case in all that the manuals define.

use iced_x86::{Code, CpuidFeature, FastFormatter, FlowControl, Instruction, Mnemonic, OpKind, RflagsBits};

use super::cases::{ALIGNMENT_CHECK, Case, TRAP_FLAG, is_x87};
use super::encodings::Judge;
use super::segments;
use super::segments::CODE64;
use super::state::{self, CODE, State};
use super::table::is_advertised;

pub const INVALID_OPCODE: u64 = 6;
const STACK_FAULT: u64 = 12;
const PROTECTION: u64 = 13;
const PAGE_FAULT: u64 = 14;
const ALIGNMENT: u64 = 17;
const C1: u64 = 0x200;

/// Where RFLAGS and the x87's status word have the table's flags.
#[rustfmt::skip]
const FLAGS: [(u32, usize, u64); 10] = [
    (RflagsBits::CF, state::FLAGS, 1), (RflagsBits::PF, state::FLAGS, 4), (RflagsBits::AF, state::FLAGS, 0x10),
    (RflagsBits::ZF, state::FLAGS, 0x40), (RflagsBits::SF, state::FLAGS, 0x80), (RflagsBits::OF, state::FLAGS, 0x800),
    (RflagsBits::C0, state::STATUS, 0x100), (RflagsBits::C1, state::STATUS, C1), (RflagsBits::C2, state::STATUS, 0x400),
    (RflagsBits::C3, state::STATUS, 0x4000),
];
#[rustfmt::skip]
const FUNCTIONS: [Mnemonic; 8] = [
    Mnemonic::F2xm1, Mnemonic::Fyl2x, Mnemonic::Fyl2xp1, Mnemonic::Fpatan, Mnemonic::Fptan, Mnemonic::Fsin, Mnemonic::Fcos,
    Mnemonic::Fsincos,
];
#[rustfmt::skip]
const ESTIMATES: [Mnemonic; 8] = [
    Mnemonic::Rcpps, Mnemonic::Rcpss, Mnemonic::Rsqrtps, Mnemonic::Rsqrtss,
    Mnemonic::Vrcpps, Mnemonic::Vrcpss, Mnemonic::Vrsqrtps, Mnemonic::Vrsqrtss,
];

/// What is wrong with `ours`, in words.
pub fn difference(case: &Case, ours: &State, host: Option<&State>) -> Option<String> {
    let Some(host) = host else {
        let (vector, rip) = (ours.word(state::VECTOR), ours.word(state::RIP));
        let is_right = (vector, rip) == (INVALID_OPCODE, case.start());
        return (!is_right).then(|| format!("{}\n  exception {vector} at {rip:x}, not #UD", title(case)));
    };
    if is_undefined(case) || is_of_the_host(host) || changes_stack(case, ours) || may_fault_otherwise(case, ours, host)
    {
        return None;
    }
    let (mut ours, mut theirs) = (ours.clone(), host.clone());
    for state in [&mut ours, &mut theirs] {
        forget_undefined(case, host, state);
    }
    accept_approximations(&case.instructions[0], &mut ours, &theirs);
    let compared = [
        0..5,
        state::MXCSR..state::MXCSR + 4,
        state::STACK..416,
        state::REGISTERS..state::MEMORY.end,
        state::UPPER..state::BYTES,
    ];
    if compared.into_iter().all(|part| ours.0[part.clone()] == theirs.0[part]) {
        return None;
    }
    let mut text = title(case);
    for (name, offset, bytes) in state::fields() {
        let [before, ours, theirs] = [&case.before, &ours, &theirs].map(|state| state.get(offset, bytes));
        if ours != theirs {
            text += &format!("\n  {name}: before {before:x}, ours {ours:x}, the host's {theirs:x}");
        }
    }
    Some(text + "\n  with" + &operands(case) + &format!(" and exception {}", theirs.word(state::VECTOR)))
}

fn title(case: &Case) -> String {
    let mut text = format!("{} bits, {:02x?}:", case.bitness, case.bytes);
    for instruction in &case.instructions {
        text.push(' ');
        FastFormatter::new().format(instruction, &mut text);
        text.push(';');
    }
    text
}

/// The registers that the case names, its controls, and its operands in memory.
fn operands(case: &Case) -> String {
    let first = &case.instructions[0];
    let named = (0..first.op_count()).map(|n| first.op_register(n).full_register());
    let mut names: Vec<_> = named
        .flat_map(|it| ["xmm", "ymm"].map(|half| format!("{it:?}").to_lowercase().replace("zmm", half)))
        .collect();
    let controls = if is_x87(first) { "fcw fsw ftw st0 st1" } else { "mxcsr" };
    names.extend(controls.split(' ').map(str::to_owned));
    names.extend(case.operands.iter().map(|address| format!("[{:x}]", address & !15)));
    let fields = state::fields().into_iter().filter(|(name, ..)| names.contains(name));
    let values = fields.map(|(name, offset, bytes)| format!(" {name}={:x}", case.before.get(offset, bytes)));
    values.collect::<String>() + &format!(" at {:x?}", case.operands)
}

/// How far a shift or rotation goes, and the bits of its operand.
fn shift(instruction: &Instruction, before: &State) -> Option<(u64, u64)> {
    use Mnemonic::{Rcl, Rcr, Rol, Ror, Sal, Sar, Shl, Shld, Shr, Shrd};
    if !matches!(
        instruction.mnemonic(),
        Rol | Ror | Rcl | Rcr | Shl | Sal | Shr | Sar | Shld | Shrd
    ) {
        return None;
    }
    let bits = 8 * instruction.op_code().memory_size().size() as u64;
    let count = match instruction.op_kind(instruction.op_count() - 1) {
        OpKind::Register => before.register(1),
        _ => instruction.immediate8().into(),
    };
    Some((count & if bits == 64 { 63 } else { 31 }, bits))
}

/// Whether the manuals leave the result open.
fn is_undefined(case: &Case) -> bool {
    let first = &case.instructions[0];
    let magnitude = case.before.get(state::STACK, 10) & ((1 << 79) - 1);
    let is_finite = magnitude >> 64 != 0x7fff;
    match first.mnemonic() {
        Mnemonic::Shld | Mnemonic::Shrd => shift(first, &case.before).is_some_and(|(count, bits)| count > bits),
        Mnemonic::F2xm1 => is_finite && magnitude > 0x3fff_8000_0000_0000_0000,
        Mnemonic::Fyl2xp1 => magnitude > 0x3ffd_95f6_1998_0c43_36f7 && magnitude <= 0x7fff_8000_0000_0000_0000,
        _ => case.instructions.iter().any(is_reserved),
    }
}

/// Whether the host has used what our model lacks: AMD's mode for misaligned vectors, or the page in which Linux emulates system calls.
fn is_of_the_host(host: &State) -> bool {
    host.get(state::MXCSR, 4) & 1 << 17 != 0 || host.word(state::RIP) >> 12 == 0xffff_ffff_ff60_0000 >> 12
}

/// Whether a far call or return enters 64-bit mode from a stack that is not flat. AMD's processors use the new mode's stack for the rest of
/// the instruction, and ours the old one's.
fn changes_stack(case: &Case, ours: &State) -> bool {
    let enters = case.bitness != 64 && ours.word(state::CS) == segments::CODE64;
    enters && is_far(&case.instructions[0]) && case.before.word(state::SS) != segments::FLAT
}

/// These have no meaning in the manuals. AMD's processors give them one.
fn is_reserved(instruction: &Instruction) -> bool {
    match instruction.mnemonic() {
        Mnemonic::Loope | Mnemonic::Loopne => instruction.has_rep_prefix() || instruction.has_repne_prefix(),
        Mnemonic::Verw => instruction.has_lock_prefix(),
        _ => instruction.code() == Code::Bswap_r16,
    }
}

/// Whether an instruction has two faults, between which the manuals let a processor choose.
fn may_fault_otherwise(case: &Case, ours: &State, host: &State) -> bool {
    let Some(faulted) = case.instructions.iter().find(|it| it.ip() == host.word(state::RIP)) else {
        return false;
    };
    let vectors = [ours, host].map(|state| state.word(state::VECTOR));
    let is_vector = matches!(faulted.memory_size().size(), 16 | 32 | 512);
    if vectors[1] == ALIGNMENT && is_vector {
        return true; // only some processors check these
    }
    let of_memory = |vector: &u64| [STACK_FAULT, PROTECTION, PAGE_FAULT, ALIGNMENT].contains(vector);
    let are_two = ours.word(state::RIP) == faulted.ip() && vectors[0] != vectors[1] && vectors.iter().all(of_memory);
    // The operand begins in a page that is not there, and ends where addresses do.
    let end = if case.bitness == 64 { 1 << 47 } else { 1 << 32 };
    let wraps = vectors[0] == PAGE_FAULT && (end - 512..end).contains(&ours.word(state::ADDRESS));
    // It is changed, and its first page can only be read.
    let is_split = vectors == [PAGE_FAULT; 2]
        && ours.word(state::ADDRESS) == CODE.end
        && CODE.contains(&host.word(state::ADDRESS));
    // Neither operand of a string comparison can be read. Zen 5 begins with the other one, and so do processors that speed REPE CMPSB up.
    let compares = [Mnemonic::Cmpsb, Mnemonic::Cmpsw, Mnemonic::Cmpsd, Mnemonic::Cmpsq].contains(&faulted.mnemonic());
    let is_fast = faulted.mnemonic() == Mnemonic::Cmpsb && faulted.has_repe_prefix();
    let is_other_operand = compares
        && faulted.is_string_instruction()
        && (is_fast || (0..16).all(|number| ours.register(number) == host.register(number)))
        && vectors.iter().all(of_memory)
        && (are_two || ours.word(state::ADDRESS) != host.word(state::ADDRESS))
        && ours.word(state::RIP) == faulted.ip()
        && ours.word(state::REGISTERS + 8) as u16 == host.word(state::REGISTERS + 8) as u16;
    // Or a call has no room on the stack, and its target is no address; or the x87's environment is accessed in parts.
    is_split
        || is_other_operand
        || are_two
            && (wraps
                || is_far(faulted)
                || faulted.is_call_near_indirect()
                || is_x87(faulted) && faulted.memory_size().size() > 10 && vectors[1] == PAGE_FAULT
                || vectors.contains(&ALIGNMENT)
                || is_vector && vectors.contains(&STACK_FAULT))
}

fn is_far(instruction: &Instruction) -> bool {
    let returns = [Mnemonic::Retf, Mnemonic::Iret, Mnemonic::Iretd, Mnemonic::Iretq];
    returns.contains(&instruction.mnemonic()) || instruction.is_call_far() || instruction.is_call_far_indirect()
}

/// Whether the manuals of AMD and Intel both define all of a case, and alike, if it raises no exception. The model says that it is AMD's.
pub fn is_common(case: &Case) -> bool {
    use Mnemonic::{
        Bsf, Bsr, Clflush, Cmpxchg, Enter, Fxrstor, Fxrstor64, Lar, Lfs, Lgs, Lss, Movsxd, Popf, Popfq, Verr, Verw,
    };
    let is_plain = |it: &Instruction| {
        let registers = (0..it.op_count()).map(|n| it.op_register(n));
        is_exact(it)
            && it.flow_control() == FlowControl::Next
            && !(is_x87(it) || it.is_string_instruction() || it.has_rep_prefix() || it.has_repne_prefix())
            && !matches!(
                it.mnemonic(),
                Bsf | Bsr | Clflush | Cmpxchg | Enter | Fxrstor | Fxrstor64 | Lar | Lfs | Lgs | Lss
            )
            // With REX.B, `pause` exchanges rax and r8 on AMD's processors only.
            && !matches!(
                it.mnemonic(),
                Movsxd | Popf | Popfq | Verr | Verw | Mnemonic::Wait | Mnemonic::Emms | Mnemonic::Pause
            )
            && !registers
                .into_iter()
                .any(|register| register.is_segment_register() || register.is_mm())
            && it
                .cpuid_features()
                .iter()
                .all(|feature| *feature != CpuidFeature::PREFETCHW)
            && is_advertised(it.code(), case.model)
            && !it.op_code().is_reserved_nop()
    };
    let is_calm = case.before.word(state::FLAGS) & (TRAP_FLAG | ALIGNMENT_CHECK) == 0;
    let has_one_segment = case
        .bytes
        .iter()
        .filter(|byte| [0x26, 0x2e, 0x36, 0x3e, 0x64, 0x65].contains(byte))
        .count()
        < 2;
    case.bitness == 64 && is_calm && has_one_segment && case.instructions.iter().all(is_plain)
}

/// Whether an instruction can stand in a sequence: its results are exact and defined, whatever its operands are.
pub fn is_exact(instruction: &Instruction) -> bool {
    use Mnemonic::{
        Dppd, Dpps, Fbld, Fnsave, Fnstenv, Fnstsw, Fxsave, Fxsave64, Lahf, Maskmovdqu, Maskmovq, Pushf, Pushfd, Pushfq,
    };
    let mnemonic = instruction.mnemonic();
    let is_short_shift = matches!(mnemonic, Mnemonic::Shld | Mnemonic::Shrd) && instruction.op1_register().is_gpr16();
    let shows_undefined = matches!(
        mnemonic,
        Fnsave | Fnstenv | Fnstsw | Fxsave | Fxsave64 | Lahf | Pushf | Pushfd | Pushfq
    );
    !(FUNCTIONS.contains(&mnemonic)
        || ESTIMATES.contains(&mnemonic)
        || matches!(mnemonic, Dpps | Dppd | Fbld | Mnemonic::Lsl | Maskmovq | Maskmovdqu)
        || matches!(mnemonic, Mnemonic::Vdpps | Mnemonic::Vdppd | Mnemonic::Vmaskmovdqu)
        || is_short_shift
        || shows_undefined
        || is_reserved(instruction))
}

/// The flags that are undefined after `instruction`, if those of `earlier` were before it.
pub fn undefined_after(earlier: u32, instruction: &Instruction) -> u32 {
    let shifted = shift(instruction, &State([0xff; state::BYTES]));
    let is_conditional = instruction.is_string_instruction() || shifted.is_some() || is_x87(instruction);
    let loses_carry = shifted.is_some_and(|(count, bits)| count >= bits);
    let defined = if is_conditional {
        0
    } else {
        instruction.rflags_modified()
    };
    let overflow = if shifted.is_some_and(|(count, _)| count > 1) {
        RflagsBits::OF
    } else {
        0
    };
    earlier & !defined | instruction.rflags_undefined() | overflow | if loses_carry { RflagsBits::CF } else { 0 }
}

fn undefined_flags(case: &Case, host: &State) -> u32 {
    let first = &case.instructions[0];
    let rip = host.word(state::RIP);
    let is_inside = (case.start()..case.start() + case.bytes.len() as u64).contains(&rip);
    let done = case.instructions.iter().filter(|it| !is_inside || it.ip() < rip);
    match shift(first, &case.before) {
        _ if case.judge == Judge::HostWithoutF3 => !RflagsBits::ZF,
        Some((0, _)) if case.instructions.len() == 1 => 0,
        Some((count, bits)) if case.instructions.len() == 1 && !is_inside => {
            let carries = count < bits || !matches!(first.mnemonic(), Mnemonic::Shl | Mnemonic::Sal | Mnemonic::Shr);
            first.rflags_undefined() & RflagsBits::AF
                | if count == 1 { 0 } else { RflagsBits::OF }
                | if carries { 0 } else { RflagsBits::CF }
        }
        _ => done.fold(0, undefined_after),
    }
}

fn forget_undefined(case: &Case, host: &State, state: &mut State) {
    let undefined = undefined_flags(case, host);
    for (_, offset, bits) in FLAGS.iter().filter(|(flag, ..)| undefined & flag != 0) {
        state.forget(*offset, *bits);
    }
    // An exception may clear the privilege level of a null selector.
    for offset in (state::SELECTORS..state::SELECTORS + 8).step_by(2) {
        state.forget(offset, if state.get(offset, 2) < 4 { 3 } else { 0 });
    }
    // Linux maps other things than the guest does, and keeps the last address until the next page fault.
    match state.word(state::VECTOR) {
        PAGE_FAULT => state.forget(state::ERROR, 1),
        _ => state.forget(state::ADDRESS, u64::MAX),
    }
    forget_order_of_accesses(case, state);
    if case.before.word(state::HAS_AVX) == 0 {
        state.0[state::UPPER..].fill(0);
    }
    if case.bitness != 64 || state.word(state::CS) != CODE64 {
        (0..16).for_each(|n| state.forget(state::REGISTERS + 8 * n, if n < 8 { !0xffff_ffff } else { u64::MAX }));
    }
    // Processors differ in when they note the last instruction of the x87 and its operand, and in MXCSR_MASK.
    let first = &case.instructions[0];
    let field = if matches!(first.code(), Code::Fnstenv_m14byte | Code::Fnsave_m94byte) {
        2
    } else {
        4
    };
    let pointers = match first.mnemonic() {
        Mnemonic::Fnstenv | Mnemonic::Fnsave => vec![(3 * field, 4 * field)],
        Mnemonic::Fxsave | Mnemonic::Fxsave64 => vec![(6, 18), (28, 4)],
        _ => vec![],
    };
    for (offset, bytes) in pointers {
        state.write(case.operands[0].wrapping_add(offset), &vec![0; bytes as usize]);
    }
}

/// The manuals do not say in which order an instruction with many accesses makes them.
fn forget_order_of_accesses(case: &Case, state: &mut State) {
    let rip = state.word(state::RIP);
    let Some(faulted) = case.instructions.iter().find(|it| it.ip() == rip) else {
        return;
    };
    let popped = matches!(faulted.mnemonic(), Mnemonic::Popa | Mnemonic::Popad);
    if matches!(faulted.memory_size().size(), 14 | 28..) || popped || is_far(faulted) {
        state.forget(state::ADDRESS, u64::MAX);
    }
    if popped {
        state.0[state::REGISTERS..state::RIP].fill(0);
    }
    // Only some processors set RF when a single step ends between two elements.
    if faulted.is_string_instruction() && state.word(state::VECTOR) == 1 {
        state.forget(state::FLAGS, 1 << 16);
    }
    if faulted.mnemonic() == Mnemonic::Maskmovq {
        state.0[..state::XMM].fill(0);
    }
}

/// Replaces what is close enough to the host's result by that.
fn accept_approximations(first: &Instruction, ours: &mut State, host: &State) {
    let mnemonic = first.mnemonic();
    let mut accept = |offset: usize, bytes: usize, is_close: &dyn Fn(u128, u128) -> bool| {
        if is_close(ours.get(offset, bytes), host.get(offset, bytes)) {
            ours.set(offset, bytes, host.get(offset, bytes));
        }
    };
    let elements = |bytes| state::elements(first.op0_register().number(), bytes);
    if FUNCTIONS.contains(&mnemonic) {
        // One unit of the last place, without the integer bit.
        let rank = |bits: u128| bits >> 64 << 63 | bits & ((1 << 63) - 1);
        (0..2).for_each(|n| accept(state::STACK + 16 * n, 10, &|a, b| rank(a).abs_diff(rank(b)) <= 1));
        accept(state::STATUS, 2, &|a, b| a ^ b == C1.into());
    } else if ESTIMATES.contains(&mnemonic) {
        // The error is at most 1.5 * 2 ^ -12, and results at the least normal number may be flushed.
        let is_close = |a: u128, b: u128| {
            let (a, b) = (f64::from(f32::from_bits(a as u32)), f64::from(f32::from_bits(b as u32)));
            let is_tiny = a.abs().max(b.abs()) <= 1.001 * f64::from(f32::MIN_POSITIVE) && a.signum() == b.signum();
            a.is_finite() && (a - b).abs() <= a.abs() * 1.501 / 4096.0 && a != 0.0 || is_tiny
        };
        elements(4).for_each(|offset| accept(offset, 4, &is_close));
    } else if mnemonic == Mnemonic::Lsl {
        // Linux has the processor's number in the limit of one segment.
        let number = first.op0_register().full_register().number();
        accept(state::REGISTERS + 8 * number, 2, &|a, _| {
            a == 0 && host.word(state::FLAGS) & 0x40 != 0
        });
    } else if matches!(mnemonic, Mnemonic::Dpps | Mnemonic::Vdpps) {
        // Each processor has its own rule for which of several NaNs comes out.
        let are_nans = |a: u128, b: u128| f32::from_bits(a as u32).is_nan() && f32::from_bits(b as u32).is_nan();
        elements(4).for_each(|offset| accept(offset, 4, &are_nans));
    } else if matches!(mnemonic, Mnemonic::Dppd | Mnemonic::Vdppd) {
        let are_nans = |a: u128, b: u128| f64::from_bits(a as u64).is_nan() && f64::from_bits(b as u64).is_nan();
        elements(8).for_each(|offset| accept(offset, 8, &are_nans));
    }
}
