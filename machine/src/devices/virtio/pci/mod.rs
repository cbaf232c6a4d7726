//! The PCI transport of virtio 1.2 (4.1.4), without the one of older drafts: the registers of a device in one region of memory.
//!
//! ```text
//! 0x0000 common configuration | 0x1000 ISR status | 0x2000 configuration space | 0x3000 notifications, 4 bytes a queue
//! ```
//!
//! It is another view of the registers that [`super::mmio`] has: what a driver does here is done there, so both transports
//! have one state and one behaviour. The configuration space of PCI itself is the bridge's ([`crate::devices::pci`]).

mod common;

#[cfg(test)]
mod test;

use super::VirtioDevice;
use super::mmio::{Mmio, registers};
use crate::devices::{Context, Device, DeviceInput, DeviceStateError};
use crate::disk::{Disk, Overlay};
use crate::{AgreedTime, RamSize, Scanout};

/// Length of the region.
pub const REGION_BYTES: u32 = 0x4000;
/// The common configuration.
pub const COMMON: u32 = 0x0000;
/// The reasons for the interrupt; reading clears them.
pub const ISR: u32 = 0x1000;
/// The device's configuration space.
pub const CONFIG: u32 = 0x2000;
/// Queue n is notified at this plus n times [`NOTIFY_STEP`].
pub const NOTIFY: u32 = 0x3000;
/// The distance between two queues' places.
pub const NOTIFY_STEP: u32 = 4;

/// A virtio device behind a PCI bridge, with one interrupt output.
#[derive(Debug)]
pub struct Pci<D> {
    mmio: Mmio<D>,
}

impl<D: VirtioDevice> Pci<D> {
    /// Interrupt output: pin A.
    pub const IRQ: u8 = Mmio::<D>::IRQ;

    /// A device after power on.
    pub fn new(device: D) -> Self {
        Pci {
            mmio: Mmio::new(device),
        }
    }
}

impl<D: VirtioDevice> Device for Pci<D> {
    fn read(&mut self, offset: u32, size: u8, cx: &mut Context<'_>) -> u32 {
        match offset {
            CONFIG..NOTIFY => self.mmio.read(registers::CONFIG + offset - CONFIG, size, cx),
            ISR => {
                let reasons = self.mmio.read(registers::INTERRUPT_STATUS, 4, cx);
                self.mmio.write(registers::INTERRUPT_ACK, 4, reasons, cx);
                reasons
            }
            COMMON..ISR => common::read(self.mmio.view(), self.mmio.device().generation(), offset, size),
            _ => 0,
        }
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        match offset {
            CONFIG..NOTIFY => self.mmio.write(registers::CONFIG + offset - CONFIG, size, value, cx),
            NOTIFY.. => {
                let queue = (offset - NOTIFY) / NOTIFY_STEP;
                self.mmio.write(registers::QUEUE_NOTIFY, 4, queue, cx);
            }
            COMMON..ISR => {
                for (register, value) in common::writes(self.mmio.view(), offset, size, value) {
                    self.mmio.write(register, 4, value, cx);
                }
            }
            _ => {}
        }
    }

    fn irq_levels(&self) -> u32 {
        self.mmio.irq_levels()
    }

    fn next_event(&self) -> Option<AgreedTime> {
        self.mmio.next_event()
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        self.mmio.run_events(cx);
    }

    fn accept(&mut self, input: DeviceInput<'_>, cx: &mut Context<'_>) -> bool {
        self.mmio.accept(input, cx)
    }

    fn reset(&mut self) {
        self.mmio.reset();
    }

    fn scanout(&self) -> Option<Scanout<'_>> {
        self.mmio.scanout()
    }

    fn ram_size(&self) -> Option<RamSize> {
        self.mmio.ram_size()
    }

    fn disk(&self) -> Option<&Overlay> {
        self.mmio.disk()
    }

    fn disk_mut(&mut self) -> Option<&mut Overlay> {
        self.mmio.disk_mut()
    }

    fn enlarge(&mut self, disk: &Disk) {
        self.mmio.enlarge(disk);
    }

    fn save(&self) -> Vec<u8> {
        self.mmio.save()
    }

    fn describe(&self) -> serde_json::Value {
        self.mmio.describe()
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        self.mmio.restore(saved)
    }
}
