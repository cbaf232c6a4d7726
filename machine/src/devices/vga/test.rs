//! `machine/tests/systems/pc/screen` compares whole modes with QEMU's.

use proptest::prelude::*;

use super::*;
use crate::devices::bench::{Bench, Step, same_with_memory, survives};
use crate::{AgreedTime, Screens};

const SEQUENCER: u32 = FIXED + 0x3c4;
const GRAPHICS: u32 = FIXED + 0x3ce;
const CRTC: u32 = FIXED + 0x3b4;
const ATTRIBUTE: u32 = FIXED + 0x3c0;
const DAC_DATA: u32 = FIXED + 0x3c9;

/// A bench's memory begins at 0.
fn vga() -> Vga {
    Vga {
        video: VideoMemory { base: 0 },
        ..Vga::new(1366, 768)
    }
}

/// Text of 80 x 25 cells of 8 x 16 pixels, in which colour 1 is white.
fn bench() -> Bench<Vga> {
    let mut bench = Bench::new(vga(), AgreedTime(0));
    bench.memory = vec![0; 1 << 20];
    bench.set(SEQUENCER, &[(1, 1), (2, 0x0f)]);
    bench.set(
        CRTC,
        &[
            (1, 79),
            (7, 0x12),
            (9, 0x4f),
            (0x0a, 0x20),
            (0x12, 0x8f),
            (0x13, 40),
            (0x17, 3),
        ],
    );
    for (port, bytes) in [
        (ATTRIBUTE, [1, 1, 0x12, 0x0f, 0x20, 0]),
        (DAC_DATA, [0, 0, 0, 63, 63, 63]),
    ] {
        bytes.into_iter().for_each(|byte| bench.write(port, 1, byte));
    }
    bench
}

impl Bench<Vga> {
    fn set(&mut self, port: u32, registers: &[(u32, u32)]) {
        registers
            .iter()
            .for_each(|(index, value)| self.write(port, 2, value << 8 | index));
    }

    fn set_vbe(&mut self, registers: &[(u32, u32)]) {
        registers
            .iter()
            .for_each(|&(index, value)| self.write(MAPPED_VBE + 2 * index, 2, value));
    }

    fn picture(&self) -> Picture {
        self.device.picture(&self.memory, None, &|_| true).unwrap()
    }

    /// Column and row of the pixels that have blue.
    fn lit(&self) -> Vec<(usize, u16)> {
        let picture = self.picture();
        let of_row = |y| {
            (0..)
                .zip(picture.row(y).chunks(4))
                .filter(|(_, pixel)| pixel[0] != 0)
                .map(move |(x, _)| (x, y))
        };
        (0..picture.height()).flat_map(of_row).collect()
    }
}

#[test]
fn text_scrolls_splits_and_has_a_cursor() {
    let mut bench = bench();
    // The fourth line of character 1 has one dot. It stands in the third column of the second row.
    bench.memory[(32 + 3) * 4 + 2] = 0x40;
    bench.memory[82 * 4..][..2].copy_from_slice(&[1, 1]);
    assert_eq!(bench.lit(), [(17, 19)]);
    bench.set(CRTC, &[(0x0d, 80)]);
    assert_eq!(bench.lit(), [(17, 3)]);
    bench.set(CRTC, &[(9, 0x0f), (0x18, 43)]);
    assert_eq!(bench.lit(), [(17, 3), (17, 319)]);
    bench.set(CRTC, &[(9, 0x4f), (0x0a, 14), (0x0b, 14), (0x0f, 82)]);
    assert_eq!(bench.lit()[1..], (16..24).map(|x| (x, 14)).collect::<Vec<_>>());
    bench.write(ATTRIBUTE, 1, 0);
    assert_eq!((bench.lit(), bench.device.picture_size()), (vec![], Some([640, 400])));
}

#[test]
fn a_vbe_mode_clears_only_its_picture_and_only_once() {
    for (enable, cleared) in [(0x01, 1366 * 3 * 4), (0x81, 0)] {
        let mut bench = bench();
        bench.memory.fill(1);
        bench.set_vbe(&[(1, 1366), (2, 3), (3, 32), (4, enable)]);
        assert_eq!(bench.memory.iter().position(|byte| *byte == 1), Some(cleared));
        bench.memory[0] = 1;
        bench.set_vbe(&[(4, enable)]);
        assert_eq!(bench.memory[0], 1);
    }
}

#[test]
fn a_vbe_mode_pans_and_pictures_share_rows() {
    let mut bench = bench();
    bench.set_vbe(&[(1, 64), (2, 8), (3, 32), (4, 1), (6, 128), (8, 2), (9, 125), (5, 1)]);
    let before = bench.picture();
    bench.write(WINDOW + 7 * 4, 4, 0xff);
    assert_eq!(bench.lit(), [(5, 3)]);
    let after = |reads: bool| bench.device.picture(&bench.memory, Some(&before), &|_| reads).unwrap();
    assert_eq!((after(true).rows_unlike(&before), &after(false)), (vec![3], &before));
    assert!(std::ptr::eq(after(true).row(0), before.row(0)));
}

#[test]
fn a_vbe_mode_with_16_colours_has_planes() {
    let mut bench = bench();
    bench.set_vbe(&[(1, 1024), (2, 768), (3, 4), (4, 1), (5, 1)]);
    bench.set(SEQUENCER, &[(2, 1)]);
    bench.set(GRAPHICS, &[(8, 0x0f)]);
    bench.write(WINDOW + 1, 1, 0x11);
    assert_eq!(bench.lit(), [(15, 512)]);
}

#[test]
fn the_edid_has_the_size_and_a_checksum() {
    let mut bench = bench();
    let edid: Vec<u32> = (EDID..EDID_END).map(|offset| bench.read(offset, 1)).collect();
    assert_eq!([56, 59].map(|at| edid[at] | edid[at + 2] >> 4 << 8), [1366, 768]);
    assert_eq!(edid.iter().sum::<u32>() % 256, 0);
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let offset = prop_oneof![
        PORTS..PORTS_END,
        VBE_PORTS..VBE_PORTS + 4,
        EDID..EDID + 0x700,
        WINDOW..WINDOW + 0x2_0000
    ];
    let access = (offset, 0..3u8, any::<Option<u32>>()).prop_map(|(offset, shift, value)| {
        let (offset, size) = (offset >> shift << shift, 1 << shift);
        value.map_or(Step::Read(offset, size), |value| Step::Write(offset, size, value))
    });
    let register = prop_oneof![
        (Just(SEQUENCER), 0..6u32),
        (Just(GRAPHICS), 0..10u32),
        (Just(CRTC), 0..26u32)
    ];
    let vbe = prop_oneof![
        prop::sample::select(&[0, 1, 4, 8, 15, 16, 24, 32, 0xffff][..]),
        0..0x1_0000u32
    ];
    let step = prop_oneof![
        access,
        (register, 0..256u32).prop_map(|((port, index), value)| Step::Write(port, 2, value << 8 | index)),
        (0..11u32, vbe).prop_map(|(index, value)| Step::Write(MAPPED_VBE + 2 * index, 2, value)),
    ];
    prop::collection::vec(step, 1..150)
}

fn after(steps: &[Step]) -> Bench<Vga> {
    let mut bench = bench();
    for step in steps {
        if let Step::Write(offset, size, value) = *step {
            bench.write(offset, size, value);
        }
    }
    bench
}

proptest! {
    #[test]
    fn any_driver_sees_the_same_after_a_restore(steps in steps()) {
        same_with_memory(vga, AgreedTime(0), &[0x5a; 1 << 16], &steps);
    }

    #[test]
    #[ignore = "make test-all"]
    fn any_state_that_is_not_refused_has_a_picture(steps in steps(), damage: [(bool, u8, u8); 2]) {
        let mut bench = after(&steps);
        let mut saved = bench.device.save();
        // Between these two ends is only the palette.
        for (at_end, place, byte) in damage {
            let place = if at_end { saved.len() - 1 - usize::from(place % 32) } else { usize::from(place % 80) };
            saved[place] = byte;
        }
        survives(vga(), &saved, &steps);
        let _ = bench.device.restore(&saved);
        bench.memory.fill(0xff);
        let picture = bench.picture();
        prop_assert!((1..=*Screens::WIDTHS.end()).contains(&picture.width()));
        prop_assert!((1..=*Screens::HEIGHTS.end()).contains(&picture.height()));
    }
}
