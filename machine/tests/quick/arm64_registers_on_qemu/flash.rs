//! The flash with the firmware's variables. QEMU's bank is longer, and it erases in no time.

use super::*;
use machine::devices::flash::commands::*;

fn command(session: &mut Session<'_>, offset: u32, command: u8) {
    session.write(FLASH + offset, u32::from(command) * 0x1_0001);
}

/// The status, then what is at each of these places.
fn look(session: &mut Session<'_>, places: &[u32]) {
    session.look(FLASH);
    command(session, 0, READ_ARRAY);
    for place in places {
        session.look(FLASH + place);
        for (offset, size) in [(0, 1), (1, 1), (3, 1), (0, 2), (2, 2)] {
            let value = session.board.read(FLASH + place + offset, size);
            session.note(format!("{size} bytes at {:#x}", place + offset), value);
        }
    }
}

#[test]
fn what_drivers_of_flash_do() {
    compare("flash", |session| {
        let places = [0, 0x3_fffc, 0x4_0000, 0x4_0004, 0x4_007c, 0x4_0080, 0x7_fffc, 0x8_0000];
        for block in 0..4 {
            command(session, block << 18, ERASE);
            command(session, block << 18, CONFIRM);
            session.board.pass(ERASE_NS);
        }
        look(session, &places);
        for (place, value) in [(0x4_0000, 0x1234_5678), (0x7_fffc, 0)] {
            command(session, place, PROGRAM);
            session.write(FLASH + place, value);
            look(session, &places);
        }
        command(session, 0x4_0004, PROGRAM_BUFFER);
        session.look(FLASH + 0x4_0004);
        session.write(FLASH + 0x4_0004, 0x001f_001f);
        for word in 1..=32 {
            session.write(FLASH + 0x4_0000 + 4 * word, word * 0x0101_0101);
        }
        command(session, 0x4_0004, CONFIRM);
        look(session, &places);
        for confirmation in [CONFIRM, 0x01] {
            command(session, 0x4_0000, LOCK);
            command(session, 0x4_0000, confirmation);
            look(session, &[]);
        }
        command(session, 0x5_0000, ERASE);
        command(session, 0x5_0000, CONFIRM);
        session.board.pass(ERASE_NS);
        look(session, &places);
    });
}

#[test]
fn what_drivers_ask_of_flash() {
    compare("flash identification", |session| {
        command(session, 0, READ_IDENTITY);
        for offset in [0, 4, 8, 0x400] {
            session.look(FLASH + offset);
        }
        command(session, 0, READ_ARRAY);
        command(session, 0x154, QUERY);
        // Lengths are our own.
        for index in (0x10..0x40).filter(|index| ![0x27, 0x2d].contains(index)) {
            session.look(FLASH + 4 * index);
        }
    });
}
