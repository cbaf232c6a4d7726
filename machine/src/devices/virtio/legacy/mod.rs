//! The memory-mapped transport as it was before version 1 of the standard (virtio 1.2 4.2.4). Some systems have no driver for a
//! newer one.
//!
//! It is another view of the registers that [`super::mmio`] has, as [`super::pci`] is. The differences: a queue is one piece of
//! memory, whose place the driver gives as the number of a page; there are 32 features, without VERSION_1 among them; and the
//! driver need not confirm them.

#[cfg(test)]
mod test;

use super::VirtioDevice;
use super::mmio::Mmio;
use super::mmio::registers::{self, *};
use crate::devices::nic::{Losses, Offered};
use crate::devices::{Context, Device, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};
use crate::disk::{Disk, Overlay};
use crate::{AgreedTime, RamSize, Scanout};
use serde::{Deserialize, Serialize};

/// W: bytes a page, for [`QUEUE_PFN`].
pub(crate) const GUEST_PAGE_SIZE: u32 = 0x028;
/// W: alignment of the queue's used ring.
pub(crate) const QUEUE_ALIGN: u32 = 0x03c;
/// RW: number of the queue's first page; 0: the queue is not in use.
pub(crate) const QUEUE_PFN: u32 = 0x040;

/// What both are until the driver sets them.
const PAGE_BYTES: u32 = 4096;
/// Version 1: all fields of [`Layout`] in order, then the state behind it.
const VERSION: u8 = 1;

/// A virtio device on the bus for old drivers: otherwise as [`Mmio`].
#[derive(Debug)]
pub struct Legacy<D> {
    mmio: Mmio<D>,
    layout: Layout,
}

/// How the driver lays out queues. It is state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Layout {
    page_bytes: u32,
    /// Of each queue.
    aligns: Vec<u32>,
}

impl Layout {
    fn new(queues: usize) -> Self {
        Layout {
            page_bytes: PAGE_BYTES,
            aligns: vec![PAGE_BYTES; queues],
        }
    }

    /// Addresses of the three parts of a queue with `size` entries (virtio 1.2 2.7.2). Where they cannot be, they are at an address
    /// that no queue takes.
    fn parts(&self, page: u32, queue: usize, size: u32) -> [u64; 3] {
        let size = u64::from(size);
        let descriptors = u64::from(page) * u64::from(self.page_bytes);
        let available = descriptors.saturating_add(16 * size);
        let end = available.saturating_add(2 * (3 + size));
        let used = end.checked_next_multiple_of(self.aligns[queue].into());
        [descriptors, available, used.unwrap_or(u64::MAX)]
    }
}

impl<D: VirtioDevice> Legacy<D> {
    /// A device after power on.
    pub fn new(device: D) -> Self {
        Legacy {
            mmio: Mmio::before_version_1(device),
            layout: Layout::new(D::QUEUES.len()),
        }
    }

    /// The queue that the driver has selected.
    fn selected(&self) -> Option<usize> {
        let selected = usize::try_from(self.mmio.view().0.queue_sel).ok();
        selected.filter(|queue| *queue < D::QUEUES.len())
    }

    fn page(&self) -> u32 {
        let queue = self.selected().map(|queue| self.mmio.view().0.queues[queue]);
        let address = queue.filter(|queue| queue.ready).map(|queue| queue.descriptors);
        let page = address.and_then(|address| address.checked_div(self.layout.page_bytes.into()));
        page.unwrap_or(0) as u32
    }

    fn set_page(&mut self, page: u32, cx: &mut Context<'_>) {
        self.mmio.write(QUEUE_READY, 4, 0, cx);
        let Some(queue) = self.selected().filter(|_| page != 0) else {
            return;
        };
        let size = self.mmio.view().0.queues[queue].size;
        let parts = self.layout.parts(page, queue, size);
        for (register, address) in [QUEUE_DESC_LOW, QUEUE_DRIVER_LOW, QUEUE_DEVICE_LOW]
            .into_iter()
            .zip(parts)
        {
            self.mmio.write(register, 4, address as u32, cx);
            self.mmio.write(register + 4, 4, (address >> 32) as u32, cx);
        }
        self.mmio.write(QUEUE_READY, 4, 1, cx);
    }

    /// Some drivers use the device before they say that they are ready (virtio 1.2 3.1.2).
    fn start(&mut self, cx: &mut Context<'_>) {
        let ready = status::FEATURES_OK | status::DRIVER_OK;
        self.mmio.write(STATUS, 4, ready.into(), cx);
    }
}

impl<D: VirtioDevice> Device for Legacy<D> {
    fn read(&mut self, offset: u32, size: u8, cx: &mut Context<'_>) -> u32 {
        match (offset, size) {
            (registers::VERSION, 4) => 1,
            (QUEUE_PFN, 4) => self.page(),
            // It did not exist.
            (STATUS, 4) => self.mmio.read(offset, size, cx) & !u32::from(status::FEATURES_OK),
            (QUEUE_READY | SHM_LEN_LOW..=CONFIG_GENERATION, _) => 0,
            _ => self.mmio.read(offset, size, cx),
        }
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        let (registers, identity) = self.mmio.view();
        match (offset, size) {
            (GUEST_PAGE_SIZE, 4) => self.layout.page_bytes = value,
            (QUEUE_ALIGN, 4) => {
                if let Some(queue) = self.selected() {
                    self.layout.aligns[queue] = value;
                }
            }
            (QUEUE_PFN, 4) => self.set_page(value, cx),
            // Nobody looks whether the device accepts them.
            (DRIVER_FEATURES, 4) => {
                let offered = half(identity.features, registers.driver_features_sel);
                self.mmio.write(offset, size, value & offered, cx);
            }
            (STATUS, 4) if value & u32::from(status::DRIVER_OK) != 0 => {
                self.mmio.write(offset, size, value, cx);
                self.start(cx);
            }
            (QUEUE_NOTIFY, 4) => {
                self.start(cx);
                self.mmio.write(offset, size, value, cx);
            }
            (QUEUE_READY | QUEUE_DESC_LOW..CONFIG, _) => {}
            _ => self.mmio.write(offset, size, value, cx),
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
        self.layout = Layout::new(D::QUEUES.len());
        self.mmio.reset();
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
        encode_state(VERSION, &(&self.layout, self.mmio.save()))
    }

    fn describe(&self) -> serde_json::Value {
        serde_json::json!({ "layout": name_state(&self.layout), "registers": self.mmio.describe() })
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let (layout, behind): (Layout, Vec<u8>) = decode_state(VERSION, saved)?;
        if layout.aligns.len() != D::QUEUES.len() {
            return Err(DeviceStateError::Impossible("a layout of other queues".into()));
        }
        self.mmio.restore(&behind)?;
        self.layout = layout;
        Ok(())
    }
}
