//! Transcripts of Linux and firmware, and random accesses.

use super::*;
use proptest::prelude::*;

/// As Linux has it: vectors from 0x30 and 0x38 on, all lines open.
fn started() -> Pic {
    let mut pic = Pic::default();
    for (port, vector, cascade) in [(FIRST, 0x30, 4), (SECOND, 0x38, 2)] {
        pic.write(port, 0x11);
        for word in [vector, cascade, 1, 0] {
            pic.write(port + 1, word);
        }
    }
    pic
}

#[test]
fn an_edge_is_one_interrupt() {
    let mut pic = started();
    pic.set_lines(1);
    assert!(pic.is_asserted());
    assert_eq!(pic.acknowledge(), 0x30);
    pic.write(FIRST, 0x20);
    assert!(!pic.is_asserted(), "the line is still high");
    pic.set_lines(0);
    pic.set_lines(1);
    assert_eq!((pic.is_asserted(), pic.acknowledge()), (true, 0x30));
}

#[test]
fn a_level_interrupts_until_it_falls() {
    let mut pic = started();
    pic.write(TRIGGERS + 1, 0xff);
    assert_eq!(pic.read(TRIGGERS + 1), 0xde);
    pic.set_lines(1 << 11);
    for _ in 0..2 {
        assert_eq!((pic.is_asserted(), pic.acknowledge()), (true, 0x3b));
        assert!(!pic.is_asserted());
        pic.write(SECOND, 0x60 | 3);
        pic.write(FIRST, 0x60 | 2);
    }
    pic.set_lines(0);
    assert!(!pic.is_asserted());
}

#[test]
fn urgent_ones_interrupt_others() {
    let mut pic = started();
    pic.set_lines(1 << 4);
    assert_eq!(pic.acknowledge(), 0x34);
    pic.set_lines(1 << 4 | 1 << 5);
    assert!(!pic.is_asserted());
    pic.set_lines(1 << 4 | 1 << 5 | 1 << 8);
    assert_eq!(pic.acknowledge(), 0x38);
    pic.write(FIRST, 0x0b);
    assert_eq!(pic.read(FIRST), 0b1_0100);
    for port in [SECOND, FIRST, FIRST] {
        pic.write(port, 0x20);
    }
    assert_eq!(pic.acknowledge(), 0x35);
}

#[test]
fn masks_and_interrupts_that_went_away() {
    let mut pic = started();
    pic.write(FIRST + 1, 0xfe);
    pic.set_lines(1 << 3);
    assert_eq!(
        (pic.is_asserted(), pic.read(FIRST + 1), pic.read(FIRST)),
        (false, 0xfe, 8)
    );
    assert_eq!(pic.acknowledge(), 0x37, "a spurious one");
    pic.write(FIRST + 1, 0);
    assert_eq!(pic.acknowledge(), 0x33);
}

#[test]
fn a_poll_is_an_acknowledgement_and_priorities_rotate() {
    let mut pic = started();
    pic.set_lines(0b1010);
    pic.write(FIRST, 0x0c);
    assert_eq!(pic.read(FIRST), 0x81);
    pic.write(FIRST, 0xa0); // the end, and line 1 becomes the last
    pic.set_lines(0b1000);
    pic.set_lines(0b1010);
    assert_eq!(pic.acknowledge(), 0x33);
}

proptest! {
    /// Whatever the guest and the devices do, the state is one that a saved machine may have.
    #[test]
    fn always_sound(steps in prop::collection::vec((0..4u8, 0..6u32, any::<u8>(), any::<u16>()), 1..300)) {
        let mut pic = Pic::default();
        for (kind, port, value, lines) in steps {
            match kind {
                0 => pic.set_lines(u32::from(lines & !(1 << 2))),
                1 => { pic.read(port); }
                2 => pic.write(port, value),
                _ => { pic.acknowledge(); }
            }
            prop_assert!(pic.is_sound(), "{:?}", pic);
            prop_assert_eq!(pic.is_asserted(), pic.clone().is_asserted());
        }
    }
}

#[test]
fn a_saved_priority_beyond_the_lines_is_refused() {
    let mut pic = Pic::default();
    assert!(pic.is_sound());
    pic.chips[1].first = u8::MAX;
    assert!(!pic.is_sound());
}
