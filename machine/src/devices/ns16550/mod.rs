//! The serial port of a PC: a 16550A (National Semiconductor PC16550D).
//!
//! What lives here: the register model ([`registers`]), its connection to the machine ([`Ns16550`]), the saved form (`state`).
//! What does not: baud rates (a byte takes no time; the divisor is only kept), parity, modem lines, which are always those of a
//! terminal that is there.
//!
//! A transmitted byte leaves at once. Received bytes wait in a queue in front of the port and enter as the guest reads, so a
//! guest that reads slowly loses nothing up to [`registers::QUEUE_BYTES_MAX`].

pub(crate) mod registers;
mod state;
mod wiring;

#[cfg(test)]
mod test;

pub(crate) use wiring::Ns16550;
