//! The bridge to an empty PCI bus.

use super::*;

const ECAM: u32 = PCI + 0x2f00_0000;

#[test]
fn what_kernels_ask_of_the_bus() {
    compare("PCI", |session| {
        for value in [0, u32::MAX, 0x5555_5555] {
            for register in (0..0x100).step_by(4) {
                session.look(ECAM + register);
                session.write(ECAM + register, value);
            }
        }
        for register in (0..0x40).step_by(4) {
            session.look(ECAM + register);
            for (offset, size) in [(1, 1), (3, 1), (2, 2)] {
                let value = session.board.read(ECAM + register + offset, size);
                session.note(format!("{size} bytes at {:#x}", register + offset), value);
            }
        }
        // Other registers, functions, devices and buses, then the windows.
        for nothing in [0x100, 0xffc, 1 << 12, 1 << 15, 31 << 15, 1 << 20, 15 << 20] {
            session.look(ECAM + nothing);
        }
        session.look(PCI);
        session.look(ECAM - 4);
    });
}
