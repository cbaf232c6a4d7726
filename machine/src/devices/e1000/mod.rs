//! An Intel 82540EM, the NIC for systems without virtio drivers. Sections are those of Intel's 8254x Software Developer's Manual (317453).
//!
//! It has checksum offload, TCP segmentation, VLAN tags and address filters. It interrupts without delay, and has no loopback or boot ROM.
//! Before hardware version 3 it drops jumbo frames. Its statistics count only frames, bytes and overruns, and a large segment as one frame.

mod eeprom;
mod phy;
mod receive;
mod registers;
#[cfg(test)]
mod test;
mod transmit;

use super::nic::{Loss, Losses, Offered};
use super::pci::header::{Bar, Header, bar};
use super::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};
use crate::AgreedTime;
use crate::devices::tso::Mtu;
use registers::{CTRL, EECD, EERD, ICR, ICS, IMC, IMS, MDIC, RCTL, Registers, STATISTICS};
use serde::{Deserialize, Serialize};

/// What it says of itself on the PCI bus.
pub const HEADER: Header = Header {
    vendor: 0x8086,
    device: 0x100e,
    class: 0x02_0000,
    revision: 3,
    bars: &[Bar::Registers(REGISTERS_BYTES), Bar::Ports(64)],
    interrupt: true,
    msi: false,
    own: 0..0,
};

const REGISTERS_BYTES: u32 = 128 << 10;
/// The ports that select a register, and reach it (13.2.2).
const PORT_ADDRESS: u32 = bar(1);
const PORT_DATA: u32 = bar(1) + 4;
/// CTRL.
const RESET: u32 = 1 << 26;
const RESET_PHY: u32 = 1 << 31;
/// MDIC: the access interrupts.
const MDIC_INTERRUPTS: u32 = 1 << 29;
/// ICR: all causes, LSC and MDAC.
const CAUSES: u32 = 0x1_ffff;
const LINK_CHANGED: u32 = 1 << 2;
const MDIC_DONE: u32 = 1 << 9;

/// Version 1: all fields of [`State`] in order.
const VERSION: u8 = 1;

/// The NIC, with one interrupt output.
#[derive(Debug)]
pub struct E1000 {
    mac: [u8; 6],
    mtu: Mtu,
    state: State,
    /// They are no state.
    losses: Losses,
}

#[derive(Debug, Serialize, Deserialize)]
struct State {
    registers: Registers,
    /// The register that the ports reach.
    selected: u32,
    eeprom: eeprom::Wires,
    phy: phy::Phy,
    receiver: receive::Receiver,
    transmitter: transmit::Transmitter,
}

impl E1000 {
    /// A NIC with this MAC address, after power on.
    pub fn new(mac: [u8; 6]) -> Self {
        E1000::with_mtu(mac, Mtu::Standard)
    }

    pub(crate) fn with_mtu(mac: [u8; 6], mtu: Mtu) -> Self {
        let state = State {
            registers: Registers::new(mac),
            selected: 0,
            eeprom: eeprom::Wires::default(),
            phy: phy::Phy::new(),
            receiver: receive::Receiver::default(),
            transmitter: transmit::Transmitter::default(),
        };
        let losses = Losses::default();
        E1000 {
            mac,
            mtu,
            state,
            losses,
        }
    }

    /// Resets the MAC or the PHY, as this value of CTRL says.
    fn reset_parts(&mut self, control: u32, now: AgreedTime) {
        let mut phy = self.state.phy.clone();
        if control & RESET_PHY != 0 {
            phy = phy::Phy::new();
            phy.negotiate(now);
        }
        self.state.registers.write(CTRL, control);
        if control & RESET != 0 {
            self.reset();
        }
        self.state.phy = phy;
    }

    fn register(&self, offset: u32) -> u32 {
        match offset & !3 {
            PORT_DATA => self.state.selected & (REGISTERS_BYTES - 4),
            other => other,
        }
    }
}

impl Device for E1000 {
    fn read(&mut self, offset: u32, _size: u8, _cx: &mut Context<'_>) -> u32 {
        let (register, state) = (self.register(offset), &mut self.state);
        let value = match register {
            PORT_ADDRESS => state.selected,
            EECD => state.eeprom.read(self.mac),
            ICS => state.registers.get(ICR),
            _ if register == ICR || STATISTICS.contains(&register) => state.registers.set(register, 0),
            _ => state.registers.get(register),
        };
        value >> (8 * (offset % 4))
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        let (register, state) = (self.register(offset), &mut self.state);
        let registers = &mut state.registers;
        match register {
            _ if size != 4 => {}
            CTRL if value & (RESET | RESET_PHY) != 0 => return self.reset_parts(value, cx.at()),
            RCTL if value & registers::ENABLED == 0 => {
                registers.write(RCTL, value);
                state.receiver = receive::Receiver::default();
            }
            PORT_ADDRESS => state.selected = value,
            EECD => state.eeprom.write(value),
            EERD => _ = registers.set(EERD, eeprom::answer(self.mac, value)),
            MDIC => {
                registers.set(MDIC, state.phy.answer(value, cx.at()));
                registers.interrupt(if value & MDIC_INTERRUPTS != 0 { MDIC_DONE } else { 0 });
            }
            ICR => _ = registers.set(ICR, registers.get(ICR) & !value),
            ICS => registers.interrupt(value & CAUSES),
            IMS => _ = registers.set(IMS, registers.get(IMS) | value & CAUSES),
            IMC => _ = registers.set(IMS, registers.get(IMS) & !value),
            // Only the tail hands buffers over: a driver may enable the receiver while it still fills the ring.
            _ if register == registers::RX + registers::TAIL => {
                registers.write(register, value);
                state.receiver.run(registers, cx);
            }
            _ => registers.write(register, value),
        }
        state.transmitter.run(registers, self.mtu, cx);
    }

    fn irq_levels(&self) -> u32 {
        self.state.registers.has(ICR, self.state.registers.get(IMS)).into()
    }

    fn next_event(&self) -> Option<AgreedTime> {
        let State {
            transmitter,
            registers,
            phy,
            ..
        } = &self.state;
        transmitter
            .next_event(registers)
            .into_iter()
            .chain(phy.negotiated)
            .min()
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        let state = &mut self.state;
        if state.phy.negotiated.take_if(|due| *due <= cx.at()).is_some() {
            state.registers.interrupt(LINK_CHANGED);
        }
        state.transmitter.run(&mut state.registers, self.mtu, cx);
    }

    fn accept(&mut self, input: DeviceInput<'_>, cx: &mut Context<'_>) -> bool {
        let DeviceInput::Frame(frame) = input else { return false };
        if let Some(loss) = self.state.receiver.queue(frame, self.mtu, &mut self.state.registers) {
            self.losses[loss as usize] += 1;
        }
        self.state.receiver.run(&mut self.state.registers, cx);
        true
    }

    fn room_for(&self, frames: Offered<'_, '_>) -> usize {
        self.state.receiver.room_for(frames, self.mtu, &self.state.registers)
    }

    fn losses(&self) -> Losses {
        self.losses
    }

    fn reset(&mut self) {
        self.losses[Loss::Down as usize] += self.state.receiver.waiting();
        self.state = State {
            transmitter: self.state.transmitter.after_reset(),
            ..E1000::new(self.mac).state
        };
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &self.state)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(&self.state)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let state: State = decode_state(VERSION, saved)?;
        if !state.receiver.is_sound(self.mtu) {
            return Err(DeviceStateError::Impossible("frames that cannot wait".into()));
        }
        self.state = state;
        Ok(())
    }
}
