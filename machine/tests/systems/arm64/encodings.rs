//! The encodings of A64: a sweep of the opcode space, which binutils' disassembler sorts into forms. Also the cases made of them.

use crate::support::skip;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// The name of the form that has all words which the disassembler does not know.
pub const UNALLOCATED: &str = ".inst";

/// Words by their form: the mnemonic, and the operands without the numbers of registers and without immediates.
pub type Forms = BTreeMap<String, Vec<u32>>;

/// xorshift64* (Vigna 2016).
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 32) as usize % limit
    }

    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
}

/// A word for each value of the bits 31 to 10; the others mostly name two registers. Where immediates take most of the space, outside
/// the vector and floating point instructions, only one in `thinned` is taken.
pub fn sweep(thinned: usize, random: &mut Random) -> Vec<u32> {
    let mut words = Vec::new();
    for high in (0..=u32::MAX).step_by(1 << 10) {
        let dense = high & 0x8e00_0000 == 0x0e00_0000 || high >> 24 == 0x9e;
        if dense || random.below(thinned) == 0 {
            let word = high | random.below(1 << 10) as u32;
            words.push(word);
            // Comparisons in floating point, exceptions and indirect branches have opcodes in the lowest bits, too.
            if high & 0xff20_fc00 == 0x1e20_2000 || [0xd4, 0xd6, 0xd7].contains(&(high >> 24)) {
                words.extend([0, 1, 2, 3, 8, 16, 24, 31].map(|low| with(word, RD, low)));
            }
        }
    }
    // A system instruction has a register in its lowest bits only; none, if op0 is 0. Those with an op1 of 3 are for EL0.
    for word in (0xd500_0000..0xd540_0000u32).step_by(1 << 5) {
        if word >> 16 & 7 == 3 || random.below(thinned) == 0 {
            words.push(
                word | if word >> 19 & 3 == 0 {
                    31
                } else {
                    random.below(32) as u32
                },
            );
        }
    }
    words
}

/// `None` where the disassembler is missing, which is said.
pub fn forms(words: &[u32]) -> Option<Forms> {
    let file = tempfile::NamedTempFile::new_in(Path::new(env!("CARGO_TARGET_TMPDIR"))).unwrap();
    let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    std::fs::write(&file, bytes).unwrap();
    let started = Command::new("aarch64-linux-gnu-objdump")
        .args("-D -z -b binary -m aarch64 -M no-aliases --no-addresses --no-show-raw-insn".split(' '))
        .arg(file.path())
        .stdout(Stdio::piped())
        .spawn();
    let mut disassembler = started
        .inspect_err(|error| {
            skip(&format!(
                "aarch64-linux-gnu-objdump: {error} (Debian: gcc-aarch64-linux-gnu)"
            ))
        })
        .ok()?;
    let lines = BufReader::new(disassembler.stdout.take().unwrap()).lines();
    let (mut forms, mut words) = (Forms::new(), words.iter());
    for line in lines.map(Result::unwrap).filter(|line| line.starts_with('\t')) {
        forms.entry(form(&line[1..])).or_default().push(*words.next().unwrap());
    }
    assert!(disassembler.wait().unwrap().success() && words.next().is_none());
    Some(forms)
}

/// `ldr\tx3, [x17, #24]` has the form `ldr x, [x, #]`. Arrangements such as `.4s` stay.
fn form(line: &str) -> String {
    if line.starts_with(UNALLOCATED) {
        return UNALLOCATED.into();
    }
    let (mnemonic, operands) = line.split_once('\t').unwrap_or((line, ""));
    let mut form = format!("{mnemonic} ").into_bytes();
    let mut in_number = false;
    for &byte in operands.as_bytes() {
        let last = form[form.len() - 1];
        in_number = match byte {
            b'/' | b'\t' | b';' => break, // a comment
            b'0'..=b'9' => in_number || (last != b'.' && !last.is_ascii_digit()),
            b'-' => in_number || last == b'#',
            b'a'..=b'f' | b'x' | b'+' => in_number,
            b'.' => in_number && last == b'#',
            _ => false,
        };
        if !in_number {
            form.push(byte);
        }
    }
    let form = String::from_utf8(form).unwrap();
    form.trim_end().replace("zr", "").replace("wsp", "w").replace("sp", "x")
}

/// Where an instruction names registers.
const RD: u32 = 0;
const RN: u32 = 5;
const RA: u32 = 10;
const RM: u32 = 16;

fn field(word: u32, place: u32) -> u32 {
    word >> place & 31
}

fn with(word: u32, place: u32, register: u32) -> u32 {
    word & !(31 << place) | register << place
}

fn is_access(word: u32) -> bool {
    word & 0x0a00_0000 == 0x0800_0000
}

fn is_literal_load(word: u32) -> bool {
    word & 0x3b00_0000 == 0x1800_0000
}

/// QEMU lets one that is not aligned fail, where the architecture has a fault.
fn is_store_exclusive(word: u32) -> bool {
    word & 0x3fc0_0000 == 0x0800_0000
}

fn is_pair(word: u32) -> bool {
    word & 0x3a00_0000 == 0x2800_0000
}

/// Exclusive accesses, load-acquire and store-release.
fn is_ordered(word: u32) -> bool {
    word & 0x3f00_0000 == 0x0800_0000
}

/// The word without what is CONSTRAINED UNPREDICTABLE, and differs between versions of QEMU: a field that names no register has
/// ones, and a pair is loaded into two registers.
fn predictable(mut word: u32) -> u32 {
    let loads = word & 1 << 22 != 0;
    let is_exclusive_pair = is_ordered(word) && word & 1 << 21 != 0;
    if is_ordered(word) && !is_store_exclusive(word) {
        word = with(word, RM, 31);
    }
    if is_ordered(word) && !is_exclusive_pair || word & 0xff60_0000 == 0x9b40_0000 {
        word = with(word, RA, 31); // the latter are SMULH and UMULH
    }
    if (is_pair(word) || is_exclusive_pair) && loads && field(word, RA) == field(word, RD) {
        word ^= 1 << RA;
    }
    word
}

/// The predictable word. If it branches by an immediate, it skips one instruction, and so no case loops.
fn tamed(word: u32) -> u32 {
    match word >> 25 & 0x3f {
        0x0a | 0x0b => word & 0xfc00_0000 | 2,
        0x1a | 0x2a => word & 0xff00_001f | 2 << 5,
        0x1b => word & 0xfff8_001f | 2 << 5,
        _ => predictable(word),
    }
}

/// Instructions that run together, from several states. `programs/arm64/instructions.c` reads it.
#[derive(Debug, Clone)]
pub struct Case {
    pub words: Vec<u32>,
    pub states: u8,
    /// Its registers mostly hold numbers in floating point.
    floats: bool,
    /// It is one instruction, whose access begins near the edge of a mapping.
    aimed: bool,
}

impl Case {
    /// One instruction.
    pub fn single(form: &str, word: u32, states: u8) -> Case {
        let zeroes_memory = word & !31 == 0xd50b_7420;
        Case {
            words: vec![tamed(word)],
            states,
            floats: form.starts_with('f'),
            aimed: form != UNALLOCATED && (zeroes_memory || is_access(word) && !is_literal_load(word)),
        }
    }

    /// The instruction as it is, and with the same register twice, three times, and with number 31 in each place.
    pub fn variants(form: &str, word: u32, states: u8) -> impl Iterator<Item = Case> {
        let same = |place| with(word, RN, field(word, place));
        let variants = [
            word,
            same(RD),
            same(RM),
            with(word, RD, field(word, RM)),
            with(word, RD, field(word, RA)),
            with(same(RM), RD, field(word, RM)),
            with(word, RD, 31),
            with(word, RN, 31),
        ];
        variants.into_iter().map(move |word| Case::single(form, word, states))
    }

    /// As many of one instruction as a block of the engine can have, and more.
    pub fn repeated(form: &str, word: u32, random: &mut Random) -> Case {
        let word = in_block(form, word, random);
        Case {
            words: vec![word; 70],
            states: 2,
            floats: form.starts_with('f'),
            aimed: false,
        }
    }

    /// Instructions of these forms that use each other's results.
    pub fn block(forms: &[(&str, &[u32])], states: u8, random: &mut Random) -> Case {
        let length = random.pick(&[2, 3, 5, 12, 30, 80]);
        let chosen: Vec<_> = (0..length).map(|_| random.pick(forms)).collect();
        let mut words: Vec<u32> = chosen.iter().map(|(_, words)| random.pick(words)).collect();
        let mut written = vec![random.below(26) as u32];
        for at in 0..length {
            let later = words[(at + 1 + random.below(2)).min(length - 1)];
            let target = [
                field(later, RM),
                field(later, RA),
                random.pick(&written),
                field(words[at], RD),
            ];
            let target = random.pick(&target);
            let source = random.pick(&written[written.len().saturating_sub(3)..]);
            // Other operands than registers are in these places, too.
            let registers = chosen[at].0.split(' ').skip(1);
            let registers = registers.take_while(|operand| !operand.starts_with('#')).count();
            if registers >= 2 && !chosen[at].0.contains("cmp") && !chosen[at].0.starts_with("ccm") {
                words[at] = with(with(words[at], RD, target), RN, source);
            }
            words[at] = in_block(chosen[at].0, words[at], random);
            written.push(field(words[at], RD));
        }
        Case {
            words,
            states,
            floats: chosen.iter().any(|(form, _)| form.starts_with('f')),
            aimed: false,
        }
    }

    pub fn emit(&self, bytes: &mut Vec<u8>) {
        let first = self.words[0];
        let memory = self.aimed || self.words.len() > 1 && self.words.iter().any(|&word| is_access(word));
        let kind = [self.floats, memory, self.aimed, is_store_exclusive(first)];
        let kind = (0..).zip(kind).map(|(bit, set)| u8::from(set) << bit).sum();
        let base = field(first, if is_access(first) { RN } else { RD });
        bytes.extend([self.words.len() as u8, self.states, kind, base as u8]);
        for word in self.words.iter().chain(&[0xd400_0021, 0xd400_0041]) {
            bytes.extend(word.to_le_bytes());
        }
    }
}

/// In a block, X26 is an aligned base, X27 and SP are any bases, and X28 is an index. No instruction has them as its target.
fn in_block(form: &str, mut word: u32, random: &mut Random) -> u32 {
    let targets = [
        (RD, !form.starts_with("fcmp")),
        (RA, is_pair(word) || is_ordered(word)),
        (RM, is_ordered(word)),
    ];
    for (place, is_register) in targets {
        if is_register && (26..=28).contains(&field(word, place)) {
            word &= !(16 << place);
        }
    }
    if is_access(word) && !is_literal_load(word) {
        word = with(
            word,
            RN,
            if is_ordered(word) {
                26
            } else {
                random.pick(&[27, 27, 31])
            },
        );
        if ["[x, x", "[x, w", "], x"].iter().any(|index| form.contains(index)) {
            word = with(word, RM, 28);
        }
    }
    tamed(word)
}
