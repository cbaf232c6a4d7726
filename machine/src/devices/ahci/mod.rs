//! An AHCI controller with one port (Serial ATA AHCI 1.3.1), and behind it a SATA disk or an ATAPI CD drive.
//!
//! The driver issues command slots in the `registers`. `wiring` fetches each command (`dma`, `fis`), has the `drive` execute it, and
//! posts the drive's answer. The drive knows the ATA commands; it passes the packets of a CD drive on to `mmc`.
//!
//! A command, queued or not, is complete when the write that issues it returns, unless the pace makes it wait in its slot. So no
//! command is ever half done in a saved state. Written data is in the machine's agreed state at once, and a flush has nothing to do.
//!
//! The link never fails or sleeps, and the drive cannot be unplugged.

mod dma;
mod drive;
mod fis;
mod identify;
mod registers;
mod wiring;

#[cfg(test)]
mod test;

pub use wiring::Ahci;

use super::pci::header::{Bar, Header};

/// The SATA controller of Intel's ICH9 in AHCI mode. Its registers are in BAR 5 (AHCI 2.1.11).
pub const HEADER: Header = Header {
    vendor: 0x8086,
    device: 0x2922,
    class: 0x01_06_01,
    revision: 2,
    bars: &[
        Bar::Unused,
        Bar::Unused,
        Bar::Unused,
        Bar::Unused,
        Bar::Unused,
        Bar::Registers(0x1000),
    ],
    interrupt: true,
    msi: true,
    own: 0..0,
};
