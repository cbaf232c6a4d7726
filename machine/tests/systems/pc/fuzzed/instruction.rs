//! Eight bytes of a fuzzer become one x86 instruction, which is mostly valid, and mostly finds its operand in memory.

use iced_x86::{Decoder, DecoderOptions, FlowControl, Instruction, Mnemonic, Register};

/// The guest's handler puts these into the data again after a fault.
pub const POINTERS: [u8; 8] = [3, 5, 6, 7, 11, 13, 14, 15];

/// What comes before the opcode.
fn head(kind: u8, choice: u8, extension: u8, bitness: u32) -> Vec<u8> {
    let prefix = usize::from(choice & 7);
    if let 17..=21 = kind {
        let map = [1, 1, 2, 2, 3][usize::from(kind - 17)];
        // Many instructions have no second source, and want all of its bits set.
        let source = if choice & 4 == 0 { 15 } else { extension >> 4 };
        let (registers, wide) = (
            (!extension << 5) | (u8::from(bitness != 64) * 0xc0),
            (extension & 8) << 4,
        );
        return vec![
            0xc4,
            registers | map,
            wide | source << 3 | (choice >> 1 & 4) | (choice & 3),
        ];
    }
    let prefixes: [&[u8]; 8] = match kind {
        0..10 | 22 => [&[], &[], &[], &[0x66], &[0xf3], &[0xf0], &[0x67], &[0x64]],
        _ => [&[], &[0x66], &[0xf3], &[0xf2], &[], &[0x66], &[0xf0], &[0x67, 0x66]],
    };
    let rex = (bitness == 64 && extension & 0x30 != 0).then_some(0x40 | extension & 15);
    let map: &[u8] = match kind {
        10..15 => &[0x0f],
        15 => &[0x0f, 0x38],
        16 => &[0x0f, 0x3a],
        _ => &[],
    };
    [prefixes[prefix], rex.as_slice(), map].concat()
}

/// What follows the opcode, and more. Operands in memory are near one of [`POINTERS`].
fn tail(modrm: u8, rest: [u8; 3]) -> Vec<u8> {
    let base = POINTERS[usize::from(modrm & 3)];
    let mut bytes = match (modrm >> 6, modrm & 7) {
        (3, _) => vec![modrm],
        (0, 5) => vec![modrm | 0x40],
        (_, 4) => vec![modrm, rest[0] & 0xf8 | POINTERS[usize::from(rest[0] & 3)] | 2],
        (0, 1) => vec![modrm & 0xf8 | 0x40 | base],
        _ => vec![modrm & 0xf8 | base],
    };
    match bytes[0] >> 6 {
        1 => bytes.push(rest[0] & 0xf8 | (rest[0] & 7).saturating_sub(6)),
        2 => bytes.extend((i32::from(rest[0] as i8) << 5).to_le_bytes()),
        _ => (),
    }
    let sign = (rest[2] as i8 >> 7) as u8;
    bytes.extend([rest[1], rest[2], sign, sign, rest[2], rest[1], rest[0], sign]);
    bytes
}

/// Whether a program would go on behind `instruction`, with its timer.
fn is_tame(instruction: &Instruction) -> bool {
    use Mnemonic::{Cli, Hlt, Lgdt, Lidt, Ltr, Wrmsr};
    let destination = instruction.op0_register();
    instruction.flow_control() == FlowControl::Next
        && ![Cli, Hlt, Lgdt, Lidt, Ltr, Wrmsr].contains(&instruction.mnemonic())
        && !destination.is_cr()
        && destination.full_register() != Register::RSP
}

/// The instruction of `record`, and the number of the register of [`POINTERS`] that is its first operand.
pub fn instruction(record: [u8; 8], bitness: u32) -> (Vec<u8>, Option<u8>) {
    let [first, opcode, modrm, extension, choice, rest @ ..] = record;
    let (kind, is_wild) = (first & 31, first >> 5 == 7 && choice >> 6 == 3);
    let tail = if is_wild {
        [&[modrm][..], &rest, &[0; 8]].concat()
    } else {
        tail(modrm, rest)
    };
    let attempt = |step: u8| {
        let opcode = if kind == 22 {
            0xd8 | opcode.wrapping_add(step) & 7
        } else {
            opcode.wrapping_add(step)
        };
        let mut bytes = [head(kind, choice, extension, bitness), vec![opcode], tail.clone()].concat();
        let decoded = Decoder::new(bitness, &bytes, DecoderOptions::NONE).decode();
        bytes.truncate(decoded.len().max(1));
        (is_wild || !decoded.is_invalid() && is_tame(&decoded)).then_some((bytes, decoded.op0_register()))
    };
    let (bytes, register) = (0..64).find_map(attempt).unwrap_or((vec![0x90], Register::None));
    let number = register.is_gpr().then(|| register.full_register().number() as u8);
    (bytes, number.filter(|number| POINTERS.contains(number) && !is_wild))
}
