//! The registers of the controller (AHCI 3.1) and of its port (3.3).
//!
//! The global interrupt status is not stored: with one port it follows from that port's.

use super::fis::{Answer, status};
use serde::{Deserialize, Serialize};

pub(super) const CAP: u32 = 0x00;
pub(super) const GHC: u32 = 0x04;
pub(super) const IS: u32 = 0x08;
pub(super) const PI: u32 = 0x0c;
pub(super) const VS: u32 = 0x10;
pub(super) const PX_CLB: u32 = 0x100;
pub(super) const PX_CLBU: u32 = 0x104;
pub(super) const PX_FB: u32 = 0x108;
pub(super) const PX_FBU: u32 = 0x10c;
pub(super) const PX_IS: u32 = 0x110;
pub(super) const PX_IE: u32 = 0x114;
pub(super) const PX_CMD: u32 = 0x118;
pub(super) const PX_TFD: u32 = 0x120;
pub(super) const PX_SIG: u32 = 0x124;
pub(super) const PX_SSTS: u32 = 0x128;
pub(super) const PX_SCTL: u32 = 0x12c;
pub(super) const PX_SACT: u32 = 0x134;
pub(super) const PX_CI: u32 = 0x138;

pub(super) const SLOTS: u32 = 32;
/// 64-bit addresses, NCQ, command list override, 1.5 Gb/s, no legacy mode, PIO of several blocks, the slots, one port.
const CAPABILITIES: u32 = 1 << 31 | 1 << 30 | 1 << 24 | 1 << 20 | 1 << 18 | 1 << 15 | (SLOTS - 1) << 8;
const VERSION: u32 = 0x0001_0300;
const LIST_ALIGNMENT: u32 = 1024;
const RECEIVED_ALIGNMENT: u32 = 256;
/// The task file while no drive has answered.
const NO_DRIVE: u8 = 0x7f;

/// Bits of GHC.
pub(super) mod global {
    pub(crate) const RESET: u32 = 1 << 0;
    pub(crate) const INTERRUPTS: u32 = 1 << 1;
    pub(crate) const AHCI_MODE: u32 = 1 << 31;
}

/// Bits of PxIS and PxIE.
pub(super) mod interrupt {
    pub(crate) const REGISTER_FIS: u32 = 1 << 0;
    pub(crate) const PIO_SETUP_FIS: u32 = 1 << 1;
    pub(crate) const SET_DEVICE_BITS_FIS: u32 = 1 << 3;
    pub(crate) const DESCRIPTOR_PROCESSED: u32 = 1 << 5;
    pub(crate) const OVERFLOW: u32 = 1 << 24;
    pub(crate) const INTERFACE_ERROR: u32 = 1 << 27;
    pub(crate) const HOST_BUS_ERROR: u32 = 1 << 29;
    pub(crate) const TASK_FILE_ERROR: u32 = 1 << 30;
    pub(crate) const FATAL: u32 = INTERFACE_ERROR | HOST_BUS_ERROR | TASK_FILE_ERROR;
    pub(crate) const ALL: u32 = 0xfdc0_00ff;
}

/// Bits of PxCMD.
pub(super) mod command {
    pub(crate) const START: u32 = 1 << 0;
    pub(crate) const SPUN_UP_AND_POWERED: u32 = 0b11 << 1;
    pub(crate) const OVERRIDE: u32 = 1 << 3;
    pub(crate) const RECEIVE: u32 = 1 << 4;
    pub(crate) const SLOT_SHIFT: u32 = 8;
    pub(crate) const RECEIVING: u32 = 1 << 14;
    pub(crate) const RUNNING: u32 = 1 << 15;
    pub(crate) const ATAPI_AND_ITS_LED: u32 = 0b11 << 24;
}

/// Fields of PxSCTL and PxSSTS.
mod link {
    pub(super) const CONTROL: u32 = 0xfff;
    pub(crate) const DETECTION: u32 = 0xf;
    pub(crate) const OFFLINE: u32 = 4;
    /// Active, at 1.5 Gb/s, with a drive.
    pub(super) const UP: u32 = 0x113;
}

/// What a write asks for beyond the registers.
pub(super) enum Effect {
    None,
    /// COMRESET has ended: the drive starts anew.
    ResetDrive,
    /// The driver is done with an interrupt. What is still pending needs another message (AHCI 10.7.2).
    Acknowledged,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Registers {
    interrupts_on: bool,
    /// Addresses: the lower and the upper half.
    list: [u32; 2],
    received: [u32; 2],
    pending: u32,
    enabled: u32,
    /// The bits of PxCMD that the driver owns.
    command: u32,
    link_control: u32,
    signature: u32,
    /// The slot that was taken last since the port started.
    current_slot: Option<u8>,
    /// After a fatal error nothing runs until the driver stops the port (AHCI 6.2.2).
    halted: bool,
    pub status: u8,
    pub error: u8,
    pub queued: u32,
    pub issued: u32,
}

impl Registers {
    pub(super) fn read(&self, offset: u32) -> u32 {
        let flag = |is_set: bool, bit: u32| if is_set { bit } else { 0 };
        match offset {
            CAP => CAPABILITIES,
            GHC => global::AHCI_MODE | flag(self.interrupts_on, global::INTERRUPTS),
            IS => u32::from(self.pending & self.enabled != 0),
            PI => 1,
            VS => VERSION,
            PX_CLB => self.list[0],
            PX_CLBU => self.list[1],
            PX_FB => self.received[0],
            PX_FBU => self.received[1],
            PX_IS => self.pending,
            PX_IE => self.enabled,
            PX_CMD => {
                self.command
                    | command::SPUN_UP_AND_POWERED
                    | u32::from(self.current_slot.unwrap_or(0)) << command::SLOT_SHIFT
                    | flag(self.received().is_some(), command::RECEIVING)
                    | flag(self.is_started(), command::RUNNING)
            }
            PX_TFD => u32::from_le_bytes([self.status, self.error, 0, 0]),
            PX_SIG => self.signature,
            PX_SSTS if self.has_link() => link::UP,
            PX_SSTS => self.link_control & link::OFFLINE,
            PX_SCTL => self.link_control,
            PX_SACT => self.queued,
            PX_CI => self.issued,
            _ => 0,
        }
    }

    /// Writes the bits in `mask`; `written` has no others.
    pub(super) fn write(&mut self, offset: u32, written: u32, mask: u32) -> Effect {
        let value = self.read(offset) & !mask | written;
        match offset {
            GHC if value & global::RESET != 0 => {
                // The addresses stay (AHCI 10.4.3).
                *self = Registers {
                    list: self.list,
                    received: self.received,
                    ..Registers::default()
                };
                return Effect::ResetDrive;
            }
            GHC => self.interrupts_on = value & global::INTERRUPTS != 0,
            IS if written & 1 != 0 => return Effect::Acknowledged,
            PX_CLB => self.list[0] = value & !(LIST_ALIGNMENT - 1),
            PX_CLBU => self.list[1] = value,
            PX_FB => self.received[0] = value & !(RECEIVED_ALIGNMENT - 1),
            PX_FBU => self.received[1] = value,
            PX_IS => self.pending &= !written,
            PX_IE => self.enabled = value & interrupt::ALL,
            PX_CMD => self.write_command(value),
            PX_SCTL => {
                let had_link = self.has_link();
                self.link_control = value & link::CONTROL;
                if !self.has_link() {
                    (self.status, self.error, self.signature) = (NO_DRIVE, 0, u32::MAX);
                } else if !had_link {
                    return Effect::ResetDrive;
                }
            }
            PX_SACT if self.is_started() => self.queued |= written,
            PX_CI if self.is_started() => self.issued |= written,
            _ => {}
        }
        Effect::None
    }

    fn write_command(&mut self, value: u32) {
        self.command = value & (command::START | command::RECEIVE | command::ATAPI_AND_ITS_LED);
        if value & command::OVERRIDE != 0 {
            self.status &= !(status::BUSY | status::DATA_REQUEST);
        }
        if !self.is_started() {
            (self.issued, self.queued, self.current_slot, self.halted) = (0, 0, None, false);
        }
    }

    /// The drive has sent its first FIS after a reset.
    pub(crate) fn set_signature(&mut self, answer: Answer) {
        (self.status, self.error) = (answer.status, answer.error);
        self.signature = (answer.lba as u32) << 8 | u32::from(answer.count);
    }

    /// Notes `causes`. True: one of them interrupts.
    pub(super) fn raise(&mut self, causes: u32) -> bool {
        self.pending |= causes;
        self.halted |= causes & interrupt::FATAL != 0;
        self.interrupts_on && causes & self.enabled != 0
    }

    pub(super) fn interrupts(&self) -> bool {
        self.interrupts_on && self.pending & self.enabled != 0
    }

    pub(crate) fn has_work(&self) -> bool {
        self.issued != 0 && !self.halted && self.has_link() && self.status & status::BUSY == 0
    }

    /// The next issued slot. They take turns, so none starves (AHCI 3.3.7, CCS).
    pub(crate) fn take_slot(&mut self) -> u32 {
        let first = self.current_slot.map_or(0, |slot| u32::from(slot) + 1);
        let slot = (first + self.issued.rotate_right(first).trailing_zeros()) % SLOTS;
        self.current_slot = Some(slot as u8);
        slot
    }

    /// Where the command list is.
    pub(super) fn list(&self) -> u64 {
        address(self.list)
    }

    /// Where received FISes go, if the driver wants them.
    pub(super) fn received(&self) -> Option<u64> {
        (self.command & command::RECEIVE != 0).then(|| address(self.received))
    }

    /// Whether saved registers keep what this module relies on.
    pub(super) fn is_possible(&self) -> bool {
        self.list[0].is_multiple_of(LIST_ALIGNMENT)
            && self.received[0].is_multiple_of(RECEIVED_ALIGNMENT)
            && self.current_slot.is_none_or(|slot| u32::from(slot) < SLOTS)
            && (self.is_started() || self.issued | self.queued == 0)
    }

    fn is_started(&self) -> bool {
        self.command & command::START != 0
    }

    fn has_link(&self) -> bool {
        self.link_control & link::DETECTION == 0
    }
}

fn address([low, high]: [u32; 2]) -> u64 {
    u64::from(low) | u64::from(high) << 32
}
