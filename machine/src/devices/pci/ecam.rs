//! A PCI bus whose configuration spaces are in memory: a host bridge with ECAM (PCI Express Base Specification 5.0, 7.2.2), which
//! kernels know by its device tree (pci-host-ecam-generic). Its windows are at the addresses of QEMU's `-M virt`, below RAM.
//!
//! ```text
//! offset 0               PORTS                ECAM                               BYTES
//!        | memory window | 64 KiB of I/O ports | 16 buses of configuration spaces |
//! ```
//!
//! No device has I/O ports, but UEFI firmware takes no bridge without a window for them. There is one bus. The four pins of the
//! devices' interrupts are wired to four lines, one after the other, as the device tree's interrupt-map says.

use super::config::{CONFIG_BYTES, Config, Function};
use super::{DEVICES_MAX, FIRST_LINE, NOTHING, answering, described, restore, saved};
use crate::cpu::Region;
use crate::devices::description::DtDevice;
use crate::devices::{Context, Device, DeviceStateError, decode_state, encode_state};

/// Where all of it begins. Devices see the addresses that the CPU uses.
pub(crate) const BASE: u64 = 0x1000_0000;
/// How long it is.
pub const BYTES: u64 = 0x3000_0000;
/// Offset of the window for I/O ports: the one for memory ends.
const PORTS: u32 = 0x2eff_0000;
/// Offset of the configuration spaces.
const ECAM: u32 = 0x2f00_0000;
/// The first of the lines of the bus.
const LINE: u8 = 3;
/// Pins of interrupts, and lines for them.
const PINS: usize = 4;

/// The first device behind the bridge, which is number 0 itself.
pub(crate) const FIRST: usize = 1;
/// Version 1: the configuration spaces.
const VERSION: u8 = 1;

/// The bridge and the configuration spaces of the devices.
pub struct EcamHost {
    configs: Vec<Config>,
}

impl EcamHost {
    /// A bridge in front of `functions`.
    pub fn new(functions: &[Function]) -> Self {
        assert!(functions.len() <= DEVICES_MAX, "a board has no more");
        let devices = functions.iter().map(Config::virtio);
        EcamHost {
            configs: std::iter::once(Config::plain_host_bridge()).chain(devices).collect(),
        }
    }

    /// What a device tree says of a bridge at `base`.
    pub fn described(base: u64) -> DtDevice {
        let window = |from: u32, to: u64| Region {
            base: base + u64::from(from),
            bytes: to - u64::from(from),
        };
        DtDevice::PciEcam {
            registers: window(ECAM, BYTES),
            memory: window(0, PORTS.into()),
            ports: window(PORTS, ECAM.into()),
            spis: std::array::from_fn(|wire| u32::from(LINE) + wire as u32),
        }
    }

    /// The register of a configuration space at `offset`: device and place.
    fn selected(&self, offset: u32) -> Option<(usize, usize)> {
        let function = offset.checked_sub(ECAM)? as usize; // bus, device and function, then 12 bits for the register
        let (device, register) = (function >> 15, function & 0xfff);
        let exists = function >> 12 & 7 == 0 && device < self.configs.len() && register < CONFIG_BYTES;
        exists.then_some((device, register))
    }
}

impl Device for EcamHost {
    fn read(&mut self, offset: u32, size: u8, _cx: &mut Context<'_>) -> u32 {
        match self.selected(offset) {
            Some((device, register)) => self.configs[device].read(register, size),
            None => NOTHING >> (32 - 8 * u32::from(size)),
        }
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, _cx: &mut Context<'_>) {
        if let Some((device, register)) = self.selected(offset) {
            self.configs[device].write(register, size, value);
        }
    }

    fn behind(&self, offset: u32) -> Option<(usize, u32)> {
        if offset < PORTS {
            return answering(&self.configs[FIRST..], BASE as u32 + offset);
        }
        let (device, register) = self.selected(offset)?;
        let inside = self.configs[device].window(register)?;
        Some((device.checked_sub(FIRST)?, inside))
    }

    fn route(&self, lines: u32) -> u32 {
        let mut routed = lines & ((1 << FIRST_LINE) - 1);
        for (number, config) in self.configs[FIRST..].iter().enumerate() {
            if lines >> FIRST_LINE >> number & 1 != 0 && config.raises_interrupts() {
                routed |= 1 << LINE << ((number + FIRST) % PINS);
            }
        }
        routed
    }

    fn plug(&mut self, function: &Function) {
        self.configs.push(Config::virtio(function));
    }

    fn reset(&mut self) {
        self.configs.iter_mut().for_each(Config::reset);
    }

    fn save(&self) -> Vec<u8> {
        encode_state(VERSION, &saved(&self.configs))
    }

    fn describe(&self) -> serde_json::Value {
        serde_json::json!({ "configuration": described(&self.configs) })
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        restore(&mut self.configs, &decode_state::<Vec<Vec<u8>>>(VERSION, saved)?)
    }
}

#[cfg(test)]
mod test;
