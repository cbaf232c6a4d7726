//! The PCI transport of virtio 1.2 (4.1.4): the registers of a device in one region of memory. `transitional` adds that of older drafts.
//!
//! ```text
//! 0x0000 common configuration | 0x1000 ISR status | 0x2000 configuration space | 0x3000 notifications, 4 bytes a queue
//! ```
//!
//! It is another view of the registers that [`super::mmio`] has: what a driver does here is done there, so both transports
//! have one state and one behaviour. The configuration space of PCI itself is the bridge's ([`crate::devices::pci`]).

mod common;
mod transitional;

#[cfg(test)]
mod test;

pub(crate) use transitional::{LEGACY_CONFIG, LEGACY_PORTS, LEGACY_VECTORS, MODERN_BAR, Transitional};

use super::VirtioDevice;
use super::mmio::{Mmio, registers};
use crate::devices::nic::{Losses, Offered};
use crate::devices::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state};
use crate::disk::{Disk, Overlay};
use crate::{AgreedTime, RamSize, Scanout};
use common::NO_VECTOR;
use registers::interrupt;

/// Length of the region.
pub(crate) const REGION_BYTES: u32 = 0x4000;
/// The common configuration.
pub(crate) const COMMON: u32 = 0x0000;
/// The reasons for the interrupt; reading clears them.
pub(crate) const ISR: u32 = 0x1000;
/// The device's configuration space.
pub(crate) const CONFIG: u32 = 0x2000;
/// Queue n is notified at this plus n times [`NOTIFY_STEP`].
pub(crate) const NOTIFY: u32 = 0x3000;
/// The distance between two queues' places.
pub(crate) const NOTIFY_STEP: u32 = 4;
/// How many MSI-X vectors a device has.
pub(crate) const VECTORS: usize = 8;
/// Version 1, with MSI-X only: the vectors, then the state behind them.
const VERSION: u8 = 1;

/// A virtio device behind a PCI bridge, with one interrupt output.
#[derive(Debug)]
pub struct Pci<D> {
    mmio: Mmio<D>,
    /// The MSI-X vector of the configuration, then that of each queue. It is empty without MSI-X.
    vectors: Vec<u16>,
}

impl<D: VirtioDevice> Pci<D> {
    /// Interrupt output: pin A.
    pub const IRQ: u8 = Mmio::<D>::IRQ;

    /// A device after power on.
    pub fn new(device: D) -> Self {
        Pci {
            mmio: Mmio::new(device),
            vectors: Vec::new(),
        }
    }

    /// The same with MSI-X (virtio 1.2 4.1.5.1.2).
    pub(crate) fn with_messages(device: D) -> Self {
        Pci {
            vectors: vec![NO_VECTOR; 1 + D::QUEUES.len()],
            ..Pci::new(device)
        }
    }

    fn vector(&mut self, offset: u32, size: u8) -> Option<&mut u16> {
        match (offset, size) {
            (common::CONFIG_VECTOR, 2) => self.vectors.first_mut(),
            (common::QUEUE_VECTOR, 2) => self.vectors.get_mut(1 + self.mmio.view().0.queue_sel as usize),
            _ => None,
        }
    }

    /// Whether the driver is still to get a message about the configuration.
    fn owes_message(&self) -> bool {
        self.mmio.view().0.interrupts & interrupt::CONFIG != 0
            && self.vectors.first().is_some_and(|vector| *vector != NO_VECTOR)
    }

    /// Signals the vectors of all that has happened. Such a driver never reads the ISR status, so the message clears it.
    fn signal(&mut self, cx: &mut Context<'_>) {
        let sources = std::mem::take(&mut self.mmio.used) << 1 | u32::from(self.owes_message());
        for (source, &vector) in self.vectors.iter().enumerate() {
            if sources >> source & 1 != 0 && vector != NO_VECTOR {
                let reason = if source == 0 {
                    interrupt::CONFIG
                } else {
                    interrupt::USED
                };
                self.mmio.write(registers::INTERRUPT_ACK, 4, reason.into(), cx);
                cx.signal(vector as u8);
            }
        }
    }
}

impl<D: VirtioDevice> Device for Pci<D> {
    fn read(&mut self, offset: u32, size: u8, cx: &mut Context<'_>) -> u32 {
        if let Some(vector) = self.vector(offset, size) {
            return (*vector).into();
        }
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
        if let Some(vector) = self.vector(offset, size) {
            *vector = if usize::from(value as u16) < VECTORS {
                value as u16
            } else {
                NO_VECTOR
            };
        } else if (offset, size, value) == (common::STATUS, 1, 0) {
            self.vectors.fill(NO_VECTOR);
        }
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
        self.signal(cx);
    }

    fn irq_levels(&self) -> u32 {
        self.mmio.irq_levels()
    }

    fn next_event(&self) -> Option<AgreedTime> {
        // A disk grows between two entries, where it cannot signal.
        self.owes_message().then_some(AgreedTime(0)).or(self.mmio.next_event())
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        self.mmio.run_events(cx);
        self.signal(cx);
    }

    fn accept(&mut self, input: DeviceInput<'_>, cx: &mut Context<'_>) -> bool {
        let is_taken = self.mmio.accept(input, cx);
        self.signal(cx);
        is_taken
    }

    fn has_driver(&self) -> bool {
        self.mmio.view().0.is_running()
    }

    fn reset(&mut self) {
        self.mmio.reset();
        self.vectors.fill(NO_VECTOR);
    }

    fn room_for(&self, frames: Offered<'_, '_>) -> usize {
        self.mmio.room_for(frames)
    }

    fn losses(&self) -> Losses {
        self.mmio.losses()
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
        match self.vectors.is_empty() {
            true => self.mmio.save(),
            false => encode_state(VERSION, &(&self.vectors, self.mmio.save())),
        }
    }

    fn describe(&self) -> serde_json::Value {
        let mut named = self.mmio.describe();
        if !self.vectors.is_empty() {
            named["vectors"] = self.vectors.clone().into();
        }
        named
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        if self.vectors.is_empty() {
            return self.mmio.restore(saved);
        }
        let (vectors, behind): (Vec<u16>, Vec<u8>) = decode_state(VERSION, saved)?;
        let exists = |vector: &u16| usize::from(*vector) < VECTORS || *vector == NO_VECTOR;
        if vectors.len() != self.vectors.len() || !vectors.iter().all(exists) {
            return Err(DeviceStateError::Impossible(format!("MSI-X vectors {vectors:?}")));
        }
        self.vectors = vectors;
        self.mmio.restore(&behind)
    }
}
