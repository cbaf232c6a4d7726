//! The lines of which one is the power button's. QEMU's is not pressed.

use super::*;
use machine::devices::pl061::*;

#[test]
fn gpio_registers() {
    compare("PL061 registers", |session| {
        let registers = (DIR..=AFSEL).step_by(4).filter(|offset| *offset != IC);
        for offset in (PID0..0x1000).step_by(4).chain(registers.clone()) {
            session.look(PL061 + offset);
        }
        for (offset, value) in [
            (DIR, 0xa5),
            (IBE, 0x0f),
            (IE, 0xff),
            (IEV, 0x3c),
            (AFSEL, 0x11),
            (DATA_ALL, 0xff),
            (0x0f << 2, 0),
            (IC, 0xff),
        ] {
            session.write(PL061 + offset, value);
            for offset in registers.clone().chain([DATA_ALL, 0x84 << 2]) {
                session.look(PL061 + offset);
            }
        }
    });
}
