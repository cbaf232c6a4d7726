//! A transitional device (virtio 1.2 4.1.4.10): the ports of older drafts in BAR 0, beside the region of [`Pci`] in BAR 2.
//!
//! The ports are one more view of the same registers. A queue has its largest size and is one piece of memory, and there are 32 features,
//! which a driver does not confirm. Without MSI-X the device's configuration begins where the vectors would be: the bridge, which knows
//! whether that is enabled, moves such an access up.

use super::{CONFIG, ISR, NOTIFY, NOTIFY_STEP, Pci, common};
use crate::AgreedTime;
use crate::devices::nic::{Losses, Offered};
use crate::devices::pci::header::bar;
use crate::devices::virtio::VirtioDevice;
use crate::devices::virtio::mmio::Mmio;
use crate::devices::virtio::mmio::registers::{self, status};
use crate::devices::{Context, Device, DeviceInput, DeviceStateError};
use crate::disk::{Disk, Overlay};

pub(crate) const MODERN_BAR: u32 = 2;
/// How many ports there are, and where the vectors and the device's configuration begin.
pub(crate) const LEGACY_PORTS: u32 = 128;
pub(crate) const LEGACY_VECTORS: u32 = 20;
pub(crate) const LEGACY_CONFIG: u32 = 24;

const DEVICE_FEATURES: u32 = 0;
const DRIVER_FEATURES: u32 = 4;
const QUEUE_PAGE: u32 = 8;
const QUEUE_SIZE: u32 = 12;
const QUEUE_SELECT: u32 = 14;
const QUEUE_NOTIFY: u32 = 16;
const STATUS: u32 = 18;
const ISR_STATUS: u32 = 19;
const QUEUE_VECTOR: u32 = 22;
const PAGE_BYTES: u64 = 4096;

/// A virtio device with MSI-X that takes both kinds of drivers.
#[derive(Debug)]
pub(crate) struct Transitional<D>(Pci<D>);

impl<D: VirtioDevice> Transitional<D> {
    /// A device after power on.
    pub(crate) fn new(device: D) -> Self {
        Transitional(Pci {
            mmio: Mmio::transitional(device),
            vectors: vec![common::NO_VECTOR; 1 + D::QUEUES.len()],
        })
    }

    /// The size of the selected queue, and its first page; zeroes for one that does not exist, or is not in use.
    fn selected(&self) -> (u32, u32) {
        let registers = self.0.mmio.view().0;
        let number = registers.queue_sel as usize;
        let queue = registers.queues.get(number).filter(|queue| queue.ready);
        (
            D::QUEUES.get(number).map_or(0, |size| u32::from(*size)),
            queue.map_or(0, |queue| (queue.descriptors / PAGE_BYTES) as u32),
        )
    }

    /// Lays the selected queue out from `page` on (virtio 1.2 2.7.2).
    fn set_page(&mut self, page: u32, cx: &mut Context<'_>) {
        let (size, _) = self.selected();
        let mut write = |register, value| self.0.mmio.write(register, 4, value, cx);
        write(registers::QUEUE_READY, 0);
        if page == 0 {
            return;
        }
        let descriptors = u64::from(page) * PAGE_BYTES;
        let available = descriptors + 16 * u64::from(size);
        let used = (available + 2 * (3 + u64::from(size))).next_multiple_of(PAGE_BYTES);
        for (register, address) in [
            (registers::QUEUE_DESC_LOW, descriptors),
            (registers::QUEUE_DRIVER_LOW, available),
            (registers::QUEUE_DEVICE_LOW, used),
        ] {
            write(register, address as u32);
            write(register + 4, (address >> 32) as u32);
        }
        write(registers::QUEUE_NUM, size);
        write(registers::QUEUE_READY, 1);
    }
}

/// The place in the region of [`Pci`] that an access stands for, if it means the same there.
fn in_region(offset: u32) -> Option<u32> {
    match offset {
        _ if offset >= bar(MODERN_BAR) => Some(offset - bar(MODERN_BAR)),
        QUEUE_SELECT => Some(common::QUEUE_SELECT),
        ISR_STATUS => Some(ISR),
        LEGACY_VECTORS => Some(common::CONFIG_VECTOR),
        QUEUE_VECTOR => Some(common::QUEUE_VECTOR),
        LEGACY_CONFIG.. => Some(CONFIG + offset - LEGACY_CONFIG),
        _ => None,
    }
}

impl<D: VirtioDevice> Device for Transitional<D> {
    fn read(&mut self, offset: u32, size: u8, cx: &mut Context<'_>) -> u32 {
        let (registers, identity) = self.0.mmio.view();
        match offset {
            DEVICE_FEATURES => identity.features as u32,
            DRIVER_FEATURES => registers.driver_features as u32,
            QUEUE_PAGE => self.selected().1,
            QUEUE_SIZE => self.selected().0,
            STATUS => (registers.status & !status::FEATURES_OK).into(),
            _ => in_region(offset).map_or(0, |offset| self.0.read(offset, size, cx)),
        }
    }

    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>) {
        match (offset, size) {
            (DRIVER_FEATURES, 4) => {
                let features = value & self.0.mmio.view().1.features as u32;
                self.0.mmio.write(registers::DRIVER_FEATURES_SEL, 4, 0, cx);
                self.0.mmio.write(registers::DRIVER_FEATURES, 4, features, cx);
            }
            (QUEUE_PAGE, 4) => self.set_page(value, cx),
            (QUEUE_NOTIFY, _) => self.0.write(NOTIFY + NOTIFY_STEP * (value & 0xffff), 2, value, cx),
            (STATUS, 1) if value as u8 & status::DRIVER_OK != 0 => {
                self.0
                    .write(common::STATUS, 1, value | u32::from(status::FEATURES_OK), cx);
            }
            (STATUS, 1) => self.0.write(common::STATUS, 1, value, cx),
            _ => {
                if let Some(offset) = in_region(offset) {
                    self.0.write(offset, size, value, cx);
                }
            }
        }
    }

    fn irq_levels(&self) -> u32 {
        self.0.irq_levels()
    }

    fn next_event(&self) -> Option<AgreedTime> {
        self.0.next_event()
    }

    fn run_events(&mut self, cx: &mut Context<'_>) {
        self.0.run_events(cx);
    }

    fn accept(&mut self, input: DeviceInput<'_>, cx: &mut Context<'_>) -> bool {
        self.0.accept(input, cx)
    }

    fn has_driver(&self) -> bool {
        self.0.has_driver()
    }

    fn reset(&mut self) {
        self.0.reset();
    }

    fn room_for(&self, frames: Offered<'_, '_>) -> usize {
        self.0.room_for(frames)
    }

    fn losses(&self) -> Losses {
        self.0.losses()
    }

    fn disk(&self) -> Option<&Overlay> {
        self.0.disk()
    }

    fn disk_mut(&mut self) -> Option<&mut Overlay> {
        self.0.disk_mut()
    }

    fn enlarge(&mut self, disk: &Disk) {
        self.0.enlarge(disk);
    }

    fn save(&self) -> Vec<u8> {
        self.0.save()
    }

    fn describe(&self) -> serde_json::Value {
        self.0.describe()
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        self.0.restore(saved)
    }
}
