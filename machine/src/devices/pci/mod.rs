//! The PCI bus of a PC: an Intel 440FX (290549) as the bridge to it, with configuration mechanism 1, and the ISA bridge of an
//! Intel 82371SB (290550), which routes the bus' interrupts. Both as QEMU's `-M pc` has them, which firmware knows; and the power
//! management of an 82371AB (290562), of which only the configuration space is here.
//!
//! The configuration spaces of all devices are here ([`config`]). A device behind the bridge is only a block of registers: the
//! bridge tells the bus where an access goes ([`crate::devices::Device::behind`]).
//!
//! ```text
//! offset 0 ..            WINDOW_BYTES   .. + 8
//!        | memory window | address, data |
//! ```
//!
//! Not here: the shadowing of ROM (memory below 1 MiB is always memory), and more buses. Hardware version 2 adds MSI, BARs for ports,
//! and wires to the I/O APIC.
//!
//! [`ecam`] is the bridge of `virt-arm64`, with the same devices behind it.

pub mod config;
pub mod ecam;
pub mod header;
mod msi;

#[cfg(test)]
mod test;

use super::{Context, Device, DeviceStateError, decode_state, encode_state};
use config::{Config, Function};
use msi::Vectors;
use serde::{Deserialize, Serialize};

/// Where the window begins in which devices can be. UEFI firmware fills it from here on.
pub(crate) const WINDOW_BASE: u64 = 0x8000_0000;
/// Its length: up to the I/O APIC's place.
pub const WINDOW_BYTES: u64 = 0x7ec0_0000;
/// Offset of the port for addresses, 0xcf8.
pub const ADDRESS: u32 = WINDOW_BYTES as u32;
/// Offset of the port for data, 0xcfc.
pub const DATA: u32 = ADDRESS + 4;

/// Offset of port 0, for the devices that have a BAR for ports.
pub(crate) const PORTS: u32 = ADDRESS + 0x1_0000;
/// The first interrupt line of the devices: each has one of its own up to the bridge.
pub(crate) const FIRST_LINE: u8 = 16;
/// Most devices behind the bridge.
pub(crate) const DEVICES_MAX: usize = 16;

/// Places of configuration spaces: the host bridge's, the ISA bridge's, that of its power management, and the first of those behind.
const HOST: usize = 0;
const ISA: usize = 1;
const POWER: usize = 2;
const FIRST: usize = 3;
/// The ISA bridge's device number.
pub(crate) const ISA_DEVICE: usize = 1;
/// The first device behind.
pub(crate) const FIRST_DEVICE: usize = 2;
/// The ISA bridge's function that is the power management.
const POWER_FUNCTION: usize = 3;
/// The ISA bridge's routing registers, PIRQRCA to PIRQRCD.
pub(crate) const ROUTES: usize = 0x60;
const ROUTE_OFF: u8 = 0x80;
/// Lines that a route may name; others are reserved, and lead nowhere.
const ROUTABLE: u32 = 0b1101_1110_1111_1000;
const NOTHING: u32 = u32::MAX;
/// Version 1: the address and the configuration spaces.
const VERSION: u8 = 1;
/// Version 2, of hardware version 2: also the vectors.
const VERSION_MESSAGES: u8 = 2;

/// The input of the I/O APIC to which the device of this number behind the bridge is wired.
pub(crate) fn io_apic_input(number: usize) -> u8 {
    16 + number as u8 % 8
}

/// Both bridges and the configuration spaces of the devices.
pub struct PciHost {
    /// CONFADD: bit 31 enables, 23 to 16 bus, 15 to 11 device, 10 to 8 function, 7 to 2 register.
    address: u32,
    configs: Vec<Config>,
    /// Of each device behind the bridge. Hardware version 1 has none.
    vectors: Vec<Vectors>,
    /// See [`Config::of_slot`].
    has_transitional: bool,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    address: u32,
    configs: Vec<Vec<u8>>,
}

impl PciHost {
    /// Bridges in front of `functions`.
    pub fn new(functions: &[Function]) -> Self {
        assert!(functions.len() <= DEVICES_MAX, "a board has no more");
        let bridges = [Config::host_bridge(), Config::isa_bridge(), Config::power_management()];
        PciHost {
            address: 0,
            configs: bridges
                .into_iter()
                .chain(functions.iter().map(Config::virtio))
                .collect(),
            vectors: Vec::new(),
            has_transitional: false,
        }
    }

    /// The bridges of hardware versions 2 and 3, in front of all their slots.
    pub(crate) fn with_messages(slots: Vec<Config>, has_transitional: bool) -> Self {
        let mut host = PciHost::new(&[]);
        host.has_transitional = has_transitional;
        host.vectors = vec![Vectors::RESET; slots.len()];
        host.configs.extend(slots);
        host
    }

    /// The device that answers at `offset` of the window, and the offset there.
    fn in_window(&self, offset: u32) -> Option<(usize, u32)> {
        let address = (WINDOW_BASE as u32).checked_add(offset).filter(|_| offset < ADDRESS)?;
        answering(&self.configs[FIRST..], address)
    }

    /// The same if it is in the table of MSI-X, which the bridge keeps.
    fn in_table(&self, (number, offset): (usize, u32)) -> Option<(usize, u32)> {
        let inside = offset
            .checked_sub(header::bar(msi::TABLE_BAR))
            .filter(|inside| *inside < msi::TABLE_BYTES)?;
        self.configs[FIRST + number].has_msi_x().then_some((number, inside))
    }

    /// The register that the data port shows at `offset`: whose it is, and its place.
    fn selected(&self, offset: u32) -> Option<(usize, usize)> {
        let [device, function] = [self.address >> 11 & 0x1f, self.address >> 8 & 7].map(|number| number as usize);
        let only_bus = self.address >> 31 == 1 && self.address & 0x00ff_0000 == 0;
        let config = match (device, function) {
            (ISA_DEVICE, POWER_FUNCTION) => POWER,
            (FIRST_DEVICE.., 0) => device - FIRST_DEVICE + FIRST,
            (_, 0) => device,
            _ => return None,
        };
        let register = ((self.address & 0xfc) | (offset - DATA)) as usize;
        (only_bus && config < self.configs.len()).then_some((config, register))
    }
}

impl Device for PciHost {
    fn read(&mut self, offset: u32, size: u8, _cx: &mut Context<'_>) -> u32 {
        match offset {
            ADDRESS if size == 4 => self.address,
            DATA.. => match self.selected(offset) {
                Some((device, register)) => self.configs[device].read(register, size),
                None => NOTHING,
            },
            _ => match self.in_window(offset).and_then(|found| self.in_table(found)) {
                Some((number, inside)) => self.vectors[number].read(inside),
                None => NOTHING,
            },
        }
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        match offset {
            ADDRESS if size == 4 => self.address = value & 0x80ff_fffc,
            DATA.. => {
                if let Some((device, register)) = self.selected(offset) {
                    self.configs[device].write(register, size, value);
                    if let Some(number) = device.checked_sub(FIRST) {
                        self.forward(number, 0, cx);
                    }
                }
            }
            _ => {
                if let Some((number, inside)) = self.in_window(offset).and_then(|found| self.in_table(found)) {
                    self.vectors[number].write(inside, value);
                    self.forward(number, 0, cx);
                }
            }
        }
    }

    fn behind(&self, offset: u32) -> Option<(usize, u32)> {
        if let Some(port) = offset.checked_sub(PORTS) {
            let mut devices = self.configs[FIRST..].iter().enumerate();
            return devices.find_map(|(number, config)| Some((number, config.decode_port(port)?)));
        }
        if offset >= DATA {
            let (device, register) = self.selected(offset)?;
            let inside = self.configs[device].window(register)?;
            return Some((device.checked_sub(FIRST)?, inside));
        }
        self.in_window(offset).filter(|found| self.in_table(*found).is_none())
    }

    /// Device n's pin A is wire (n - 1) modulo 4 of the bus, which the ISA bridge connects to a line or not.
    fn route(&self, lines: u32) -> u32 {
        let mut routed = lines & 0xffff;
        let raised = lines >> FIRST_LINE;
        for (number, config) in self.configs[FIRST..]
            .iter()
            .enumerate()
            .take_while(|(number, _)| raised >> number != 0)
        {
            if raised >> number & 1 == 0 || !config.raises_interrupts() {
                continue;
            }
            let route = self.configs[ISA].byte(ROUTES + (number + FIRST_DEVICE - 1) % 4);
            if route & ROUTE_OFF == 0 {
                routed |= 1 << (route & 0xf) & ROUTABLE;
            }
            routed |= u32::from(!self.vectors.is_empty()) << io_apic_input(number);
        }
        routed
    }

    fn plug(&mut self, function: &Function) {
        match self.configs.iter_mut().find(|config| config.is_absent()) {
            Some(slot) => *slot = Config::of_slot(function, self.has_transitional),
            None => self.configs.push(Config::virtio(function)),
        }
    }

    /// Hardware version 1 ignores the bit.
    fn is_master(&self, number: usize) -> bool {
        self.vectors.is_empty() || self.configs[FIRST + number].is_master()
    }

    fn forward(&mut self, number: usize, vectors: u32, cx: &mut Context<'_>) {
        if let Some(table) = self.vectors.get_mut(number) {
            table.send(&self.configs[FIRST + number], vectors, cx);
        }
    }

    /// While a driver measures a BAR, that lies over the firmware; the bridge passes on only what is in its window.
    fn aperture(&self) -> Option<u32> {
        let base = self.configs.iter().find_map(Config::aperture)?;
        (WINDOW_BASE..=WINDOW_BASE + WINDOW_BYTES - u64::from(header::bar(1)))
            .contains(&base.into())
            .then_some(base)
    }

    fn reset(&mut self) {
        self.address = 0;
        self.configs.iter_mut().for_each(Config::reset);
        self.vectors.fill(Vectors::RESET);
    }

    fn save(&self) -> Vec<u8> {
        let saved = Saved {
            address: self.address,
            configs: saved(&self.configs),
        };
        match self.vectors.is_empty() {
            true => encode_state(VERSION, &saved),
            false => encode_state(VERSION_MESSAGES, &(saved, &self.vectors)),
        }
    }

    fn describe(&self) -> serde_json::Value {
        let mut named = serde_json::json!({ "address": self.address, "configuration": described(&self.configs) });
        if !self.vectors.is_empty() {
            named["vectors"] = super::name_state(&self.vectors);
        }
        named
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let Saved { address, configs } = if self.vectors.is_empty() {
            decode_state(VERSION, saved)?
        } else {
            let (saved, vectors): (Saved, Vec<Vectors>) = decode_state(VERSION_MESSAGES, saved)?;
            if vectors.len() != self.vectors.len() {
                return Err(DeviceStateError::Impossible("the number of PCI slots differs".into()));
            }
            self.vectors = vectors;
            saved
        };
        restore(&mut self.configs, &configs)?;
        self.address = address & 0x80ff_fffc;
        Ok(())
    }
}

/// The one of these devices that answers at `address`, and the offset in its region.
fn answering(configs: &[Config], address: u32) -> Option<(usize, u32)> {
    let mut devices = configs.iter().enumerate();
    devices.find_map(|(number, config)| Some((number, config.decode(address)?)))
}

fn saved(configs: &[Config]) -> Vec<Vec<u8>> {
    configs.iter().map(|config| config.bytes().to_vec()).collect()
}

/// For people: in hexadecimal.
fn described(configs: &[Config]) -> Vec<String> {
    let hex = |config: &Config| config.bytes().iter().map(|byte| format!("{byte:02x}")).collect();
    configs.iter().map(hex).collect()
}

fn restore(configs: &mut [Config], saved: &[Vec<u8>]) -> Result<(), DeviceStateError> {
    let impossible = |what: &str| DeviceStateError::Impossible(what.into());
    if saved.len() != configs.len() {
        return Err(impossible("the number of PCI devices differs"));
    }
    for (config, saved) in configs.iter_mut().zip(saved) {
        if !config.restore(saved) {
            return Err(impossible("a configuration space of another device"));
        }
    }
    Ok(())
}

const _: () = assert!(HOST < ISA && ISA < POWER && POWER < FIRST);
