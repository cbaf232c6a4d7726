//! The registers, pure: what each access does and returns, the receive queue, the interrupt output.
//!
//! Invariant: no queue holds more than its limit.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Received byte (read), byte to send (write); low byte of the divisor while [`LCR_DIVISOR`] is set.
pub(crate) const DATA: u32 = 0;
/// Interrupt enables; high byte of the divisor.
pub(crate) const IER: u32 = 1;
/// Why the interrupt is raised (read), FIFO control (write).
pub(crate) const IIR: u32 = 2;
/// Format of the line.
pub(crate) const LCR: u32 = 3;
/// Modem control.
pub(crate) const MCR: u32 = 4;
/// Status of the line; read-only.
pub(crate) const LSR: u32 = 5;
/// Status of the modem; read-only.
pub(crate) const MSR: u32 = 6;
/// A byte for the guest.
pub(crate) const SCR: u32 = 7;

/// IER: a received byte raises an interrupt.
pub(crate) const IER_RECEIVED: u8 = 1 << 0;
/// IER: the transmitter's being empty does.
pub(crate) const IER_EMPTY: u8 = 1 << 1;
const IER_WRITABLE: u8 = 0x0f;
/// LCR: the first two registers are the divisor.
pub(crate) const LCR_DIVISOR: u8 = 1 << 7;
/// MCR: on a PC, the interrupt output is connected.
pub(crate) const MCR_OUT2: u8 = 1 << 3;
/// MCR: what is sent is received.
pub(crate) const MCR_LOOP: u8 = 1 << 4;
const MCR_WRITABLE: u8 = 0x1f;
/// LSR: a received byte waits.
pub(crate) const LSR_RECEIVED: u8 = 1 << 0;
/// LSR: there is room to send, and everything is sent.
pub(crate) const LSR_EMPTY: u8 = 0b11 << 5;
/// MSR: clear to send, data set ready, carrier detected.
const MSR_TERMINAL: u8 = 0xb0;

/// IIR: no interrupt.
pub(crate) const IIR_NONE: u8 = 1;
/// IIR: the transmitter is empty.
pub(crate) const IIR_EMPTY: u8 = 2;
/// IIR: a byte was received.
pub(crate) const IIR_RECEIVED: u8 = 4;
const IIR_FIFOS: u8 = 0xc0;
const FCR_ENABLE: u8 = 1;
const FCR_CLEAR_RECEIVER: u8 = 2;

/// Bytes that may wait in front of the port: a generous paste into a console. More are dropped, as on a line without
/// flow control.
pub(crate) const QUEUE_BYTES_MAX: usize = 64 * 1024;
/// Bytes the port sends itself that wait: its FIFO's size.
pub(crate) const LOOP_BYTES_MAX: usize = 16;

/// The register block. Every field is state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registers {
    pub(super) ier: u8,
    pub(super) lcr: u8,
    pub(super) mcr: u8,
    pub(super) scr: u8,
    pub(super) divisor: u16,
    pub(super) fifos: bool,
    /// The transmitter became empty, and the guest was not told yet.
    pub(super) emptied: bool,
    pub(super) queue: VecDeque<u8>,
    /// What the port sent itself.
    pub(super) looped: VecDeque<u8>,
    /// Received bytes dropped because the queue was full.
    pub(super) rx_dropped: u64,
}

impl Registers {
    fn incoming(&mut self) -> &mut VecDeque<u8> {
        if self.mcr & MCR_LOOP != 0 {
            &mut self.looped
        } else {
            &mut self.queue
        }
    }

    fn has_received(&self) -> bool {
        let queue = if self.mcr & MCR_LOOP != 0 {
            &self.looped
        } else {
            &self.queue
        };
        !queue.is_empty()
    }

    /// Guest reads a register.
    pub(crate) fn read(&mut self, offset: u32) -> u8 {
        let divisor = self.lcr & LCR_DIVISOR != 0;
        match offset {
            DATA if divisor => self.divisor as u8,
            IER if divisor => (self.divisor >> 8) as u8,
            DATA => self.incoming().pop_front().unwrap_or(0),
            IER => self.ier,
            IIR => {
                let reason = self.reason();
                self.emptied &= reason != IIR_EMPTY;
                reason | if self.fifos { IIR_FIFOS } else { 0 }
            }
            LCR => self.lcr,
            MCR => self.mcr,
            LSR => LSR_EMPTY | if self.has_received() { LSR_RECEIVED } else { 0 },
            MSR if self.mcr & MCR_LOOP != 0 => {
                // DTR, RTS, OUT1 and OUT2 arrive as DSR, CTS, RI and DCD.
                (self.mcr & 1) << 5 | (self.mcr & 2) << 3 | (self.mcr & 0b1100) << 4
            }
            MSR => MSR_TERMINAL,
            _ => self.scr,
        }
    }

    /// Guest writes a register. Returns the byte that leaves on the line, if one does.
    pub(crate) fn write(&mut self, offset: u32, value: u8) -> Option<u8> {
        let divisor = self.lcr & LCR_DIVISOR != 0;
        match offset {
            DATA if divisor => self.divisor = self.divisor & 0xff00 | u16::from(value),
            IER if divisor => self.divisor = self.divisor & 0xff | u16::from(value) << 8,
            DATA => {
                self.emptied = true;
                if self.mcr & MCR_LOOP == 0 {
                    return Some(value);
                }
                if self.looped.len() < LOOP_BYTES_MAX {
                    self.looped.push_back(value);
                }
            }
            IER => {
                // Drivers rely on it: enabling the interrupt raises it, as the transmitter is empty.
                self.emptied |= value & !self.ier & IER_EMPTY != 0;
                self.ier = value & IER_WRITABLE;
            }
            IIR => {
                self.fifos = value & FCR_ENABLE != 0;
                if value & FCR_CLEAR_RECEIVER != 0 {
                    self.looped.clear(); // what waits in front of the port has not been received yet
                }
            }
            LCR => self.lcr = value,
            MCR => self.mcr = value & MCR_WRITABLE,
            SCR => self.scr = value,
            _ => {}
        }
        None
    }

    /// Whether a write to this register would be a byte that the port sends itself, and has no room for.
    pub(super) fn overruns(&self, offset: u32) -> bool {
        let is_looped = offset == DATA && self.lcr & LCR_DIVISOR == 0 && self.mcr & MCR_LOOP != 0;
        is_looped && self.looped.len() == LOOP_BYTES_MAX
    }

    /// Bytes arrive on the line. What does not fit the queue is dropped and counted.
    pub(crate) fn offer(&mut self, bytes: &[u8]) {
        let room = QUEUE_BYTES_MAX - self.queue.len();
        let (taken, dropped) = bytes.split_at(bytes.len().min(room));
        self.queue.extend(taken);
        self.rx_dropped += dropped.len() as u64;
    }

    /// The most urgent reason for an interrupt, as in IIR.
    fn reason(&self) -> u8 {
        if self.ier & IER_RECEIVED != 0 && self.has_received() {
            IIR_RECEIVED
        } else if self.ier & IER_EMPTY != 0 && self.emptied {
            IIR_EMPTY
        } else {
            IIR_NONE
        }
    }

    /// Level of the interrupt output.
    pub(crate) fn irq(&self) -> bool {
        self.mcr & (MCR_OUT2 | MCR_LOOP) == MCR_OUT2 && self.reason() != IIR_NONE
    }
}
