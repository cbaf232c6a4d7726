//! A fuzzer's bytes become an x86 program, which must do the same as portable code, as direct blocks and as regions.
//!
//! The first 40 bytes choose the processor, the rings and the page tables. Each further 8 are an instruction, or a piece that
//! branches, loops, calls, changes a page table or the program itself. `programs/pc/fuzzed_code.c` runs the program.

use machine::{CpuModel, Definition, Disturbance, Flush, Machine, Revision};

use super::instruction::{POINTERS, instruction};
use super::plan::{entry, planned, split};

const CODE: u32 = 0x20_0000;
const CODE_BYTES: usize = 0x2000;
const RETURN: u32 = CODE + 0x2000;
const COUNTERS: u32 = CODE + 0x3000;
const TABLE: u32 = CODE + 0x4000;
const TABLE_FRAME: u64 = 0x8_4000;
const STATE: u64 = 0x8_5000;
/// In these bits of their addresses.
const ROOTS_DIFFER: u32 = 0x1_0000;
const DATA: u32 = 0x21_0000;
const LARGE_PAGE: u32 = 0x40_0000;

/// Selectors of code, and how wide the code is.
const SEGMENTS: [(u64, u32); 8] = [
    (0x33, 64),
    (0x08, 64),
    (0x33, 64),
    (0x08, 64),
    (0x33, 64),
    (0x08, 64),
    (0x23, 32),
    (0x18, 32),
];
/// The first entry prepares the guest.
const ENTRY_TICKS: [u64; 7] = [600_000, 100_003, 50_021, 200_003, 1_009, 300_007, 150_001];

/// What the last four bytes of a piece become.
#[derive(Clone, Copy)]
enum Link {
    None,
    /// The distance to the piece that is so many ahead.
    JumpBy(isize),
    /// The distance to this address.
    JumpTo(u32),
    /// The address of the piece that is so many ahead, and so many bytes.
    AddressOf(isize, u8),
}

/// The program continues behind a piece that faults.
type Piece = (Vec<u8>, Link);

fn plain(parts: &[&[u8]]) -> Piece {
    (parts.concat(), Link::None)
}

fn linked(bytes: &[u8], link: Link) -> Piece {
    ([bytes, &[0; 4]].concat(), link)
}

/// The entry for a page of the data.
fn page_entry(page: u8, choice: u8) -> u64 {
    let frame = u64::from(DATA) + u64::from(page % 16) * 4096;
    let marks = u64::from(!choice & 3) << 5;
    marks
        | match choice >> 2 {
            48 => frame | 6,
            49 | 50 => frame | 5,
            51 => frame | 3,
            52 => frame | 0x107,
            53 => frame | 1 << 63 | 7,
            54 => frame | 1 << 51 | 7,
            55 | 56 => u64::from(CODE) + u64::from(page % 3) * 4096 + 7,
            57 => TABLE_FRAME | 7,
            58 => 0xfed0_0007, // the HPET
            59 => 0x7000_0007, // nothing
            60 => 0xffff_0007, // the ROM
            _ => frame | 7,
        }
}

fn point(register: u8, choice: u8, offset: u8, bitness: u32) -> Piece {
    let page = if choice >= 0xf0 { LARGE_PAGE } else { DATA } + u32::from(choice % 32) * 4096;
    let address = page.wrapping_add_signed(i32::from(offset as i8) * if choice & 32 == 0 { 16 } else { 1 });
    let rex: &[u8] = if register >= 8 && bitness == 64 { &[0x41] } else { &[] };
    plain(&[rex, &[0xb8 | register & 7], &address.to_le_bytes()])
}

fn system(choice: u8, value: u16) -> Vec<Piece> {
    let push = plain(&[&[0x68], &u32::from(value).to_le_bytes()]);
    let loading = |bytes: &[u8]| vec![push.clone(), plain(&[bytes]), plain(&[&[0x58]])];
    let one = |bytes: &[u8]| vec![plain(&[bytes])];
    match choice % 10 {
        // CR3 is loaded again, or gets the other root.
        0 => one(&[
            &[0x0f, 0x20, 0xd8, 0x35][..],
            &(u32::from(value & 1) * ROOTS_DIFFER).to_le_bytes(),
            &[0x0f, 0x22, 0xd8],
        ]
        .concat()),
        1 => one(&[0x0f, 0x05]),                     // syscall
        2 => one(&[0xcd, 33, 0x90]),                 // to the other segment
        3 | 4 => loading(&[0x0f, 0xae, 0x14, 0x24]), // ldmxcsr
        5 => loading(&[0xd9, 0x2c, 0x24]),           // fldcw
        6 => one(&[0xdb, 0xe3]),                     // fninit
        7 => one(&[0x9b; 8]),                        // so many FWAITs move the x87 into the host's
        8 => vec![
            plain(&[&[0x68], &(u32::from(value) << 3 | 0x200).to_le_bytes()]),
            plain(&[&[0x9d]]),
        ], // popf
        _ => one(&[0xc5, 0xf8, 0x77]),               // vzeroupper
    }
}

fn pieces(record: [u8; 8], bitness: u32) -> Vec<Piece> {
    let [first, a, b, c, d, ..] = record;
    let near = isize::from(b % 16);
    let absolute = |bytes: &[u8], address: u32| [bytes, &[0x25], &address.to_le_bytes()].concat();
    match first & 31 {
        23 => vec![point(POINTERS[usize::from(a % 8)], b, c, bitness)],
        24 => {
            let value = (i64::from(b as i8) << (c % 64)).wrapping_add(i64::from(d as i8) >> 6);
            vec![plain(&[&[0x48 | a >> 2 & 1, 0xb8 | (a % 3)], &value.to_le_bytes()])]
        }
        25 => vec![linked(&[0x0f, 0x80 | a & 15], Link::JumpBy(near + 1))],
        26 | 27 => vec![
            plain(&[&absolute(&[0x80, 0x04], COUNTERS + u32::from(a)), &[4 << (c % 4)]]),
            linked(&[0x0f, 0x83], Link::JumpBy(-near - 1)),
        ],
        28 => match a % 4 {
            0 => vec![linked(&[0xe8], Link::JumpTo(RETURN))],
            1 => vec![plain(&[&[0xe8, 2, 0, 0, 0, 0xeb, 1, 0xc3]])],
            2 => vec![
                linked(&[0xb9], Link::AddressOf(near % 4 + 2, 0)),
                plain(&[&[0xff, 0xe1]]),
            ],
            _ => vec![plain(&[&[0xb9], &RETURN.to_le_bytes(), &[0xff, 0xd1]])],
        },
        29 => {
            let page = u32::from(a % 32);
            let entry = page_entry(b, c) as u32;
            let store = plain(&[&absolute(&[0xc7, 0x04], TABLE + 8 * (16 + page)), &entry.to_le_bytes()]);
            let invalidate = plain(&[&absolute(&[0x0f, 0x01, 0x3c], DATA + 4096 * page)]);
            [store].into_iter().chain((d & 1 == 1).then_some(invalidate)).collect()
        }
        // inc, or a store of AL, in the program's own bytes
        30 => vec![linked(
            &[[0xfe, 0x88][usize::from(a & 1)], 0x04, 0x25],
            Link::AddressOf(near - 4, c % 8),
        )],
        31 => system(a, u16::from_le_bytes([b, c])),
        _ => {
            let (bytes, pointer) = instruction(record, bitness);
            let mut all = vec![(bytes, Link::None)];
            if let Some(pointer) = pointer.filter(|_| bitness == 64) {
                // lea r8, [pointer + 2 * r8] keeps the result.
                all.push(plain(&[&[0x4e | pointer >> 3, 0x8d, 0x44, 0x40 | pointer & 7, 0]]));
                all.push(point(pointer, pointer, c, bitness));
            }
            all
        }
    }
}

/// The bytes of the code, and for each of those the distance to the next piece.
fn assemble(mut all: Vec<Piece>, start: usize) -> [Vec<u8>; 2] {
    const PIECES_MAX: usize = 256;
    all.truncate(PIECES_MAX);
    all.push(linked(&[0xe9], Link::JumpTo(CODE + start as u32)));
    let mut places = vec![start];
    all.iter()
        .for_each(|(bytes, _)| places.push(places[places.len() - 1] + bytes.len()));
    let [mut code, mut to_next] = [0xcc, 0].map(|byte| vec![byte; CODE_BYTES]);
    for (number, (bytes, link)) in all.iter().enumerate() {
        let (from, to) = (places[number], places[number + 1]);
        let address_of = |ahead: isize| CODE + places[number.saturating_add_signed(ahead).min(all.len() - 1)] as u32;
        code[from..to].copy_from_slice(bytes);
        (from..to).for_each(|place| to_next[place] = (to - place) as u8);
        let word = match *link {
            Link::None => continue,
            Link::JumpBy(ahead) => address_of(ahead).wrapping_sub(CODE + to as u32),
            Link::JumpTo(address) => address.wrapping_sub(CODE + to as u32),
            Link::AddressOf(ahead, bytes) => address_of(ahead) + u32::from(bytes),
        };
        code[to - 4..to].copy_from_slice(&word.to_le_bytes());
    }
    [code, to_next]
}

/// What the host has translated, and whether the guest has got far.
#[derive(Debug, Default)]
pub struct Reached {
    pub direct_blocks: u64,
    pub regions: u64,
    pub timer_ticks: u64,
    pub exceptions: u64,
}

/// Panics if the three kinds of code differ, or if the machine fails. `program` is `fuzzed_code`.
pub fn compare(program: &Definition, data: &[u8]) -> Reached {
    let ([segments, options, start, seed, stops, _, _, _], rest) = split(data);
    let (pages, records) = split::<32>(rest);
    let has = |bit: u8| options >> bit & 1 == 1;
    let [(first, bitness), (second, _)] = [segments, segments >> 3].map(|it| SEGMENTS[usize::from(it & 7)]);
    // Most programs cross the end of a page.
    let start = 0x1000 - usize::from(start);
    let all = records.as_chunks().0.iter().flat_map(|record| pieces(*record, bitness));
    let cr0 = u64::from(!has(0)) << 16 | u64::from(has(1)) << 18 | u64::from(!has(2)) << 5; // WP, AM, NE
    let cr4 = u64::from(has(3)) << 7; // no PGE
    let words = [u64::from(seed), cr0, cr4, start as u64, first, second];
    let words = words
        .into_iter()
        .chain((0..).zip(pages).map(|(page, choice)| page_entry(page, choice)));
    let mut plan: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
    plan.extend(assemble(all.collect(), start).concat());

    let definition = planned(
        program,
        &plan,
        if has(4) && has(5) { CpuModel::V2 } else { CpuModel::V3 },
    );
    let mut machines = [(); 3].map(|()| Machine::with_code_buffer(&definition, Some(32)).unwrap());
    if has(7) {
        let revision = if has(6) { Revision::First } else { Revision::Second };
        machines.iter_mut().for_each(|it| it.set_revision(revision));
    }
    let [portable, direct, regions] = &mut machines;
    portable.use_portable_code();
    regions.make_regions_eagerly();
    [&mut *direct, &mut *regions][usize::from(seed & 1)].use_narrow_blocks();
    for (number, ticks) in ENTRY_TICKS.into_iter().enumerate() {
        let entry = entry(portable, Vec::new(), ticks, 4 * ticks);
        let expected = (
            portable.apply(&entry),
            portable.all_registers(),
            portable.current_digest(),
        );
        assert_eq!(expected.0.failure, None);
        for (machine, kind) in [(&mut *direct, "direct blocks"), (&mut *regions, "regions")] {
            let (outputs, registers) = (machine.apply(&entry), machine.all_registers());
            let others = Vec::from_iter(registers.iter().zip(&expected.1).filter(|(one, other)| one != other));
            assert!(
                others.is_empty(),
                "entry {number}, {kind} and portable code: {others:x?}"
            );
            assert_eq!(outputs, expected.0, "entry {number}, {kind}");
            assert_eq!(machine.current_digest(), expected.2, "entry {number}, {kind}");
        }
        direct.disturb((stops >= 0xc0).then_some(Disturbance {
            seed: stops.into(),
            stop_every: 20_000,
            flush: Flush::Translations,
        }));
    }
    let counter = |address: u64| u64::from_le_bytes(portable.read_memory(address, 8).unwrap().try_into().unwrap());
    Reached {
        direct_blocks: regions.direct_blocks(),
        regions: regions.direct_regions(),
        timer_ticks: counter(STATE),
        exceptions: counter(STATE + 8),
    }
}
