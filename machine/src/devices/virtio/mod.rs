//! virtio 1.2 devices behind memory-mapped registers, on the bus itself or on a PCI bus.
//!
//! One part a file or folder: [`mmio`] is the transport, a [`crate::devices::Device`] on the bus made of any
//! [`VirtioDevice`], and [`pci`] and [`legacy`] are other views of it; [`queue`] walks the rings in guest memory and
//! [`chain`] the buffers they name; `pace` bounds the work a guest can ask for. The devices, each only its own logic:
//! [`net`], [`block`], `scsi`, [`rng`], [`gpu`], [`input`], [`mem`], [`cluster`], `agent`, and [`empty`] for none.
//!
//! How data passes: the driver writes QueueNotify. The transport takes chains of buffers from that queue as long as the
//! device [`VirtioDevice::wants`] one, lets the device [`VirtioDevice::serve`] each of them, and puts it into the used
//! ring. Then it publishes the used ring's index once, and raises the interrupt if the driver wants it. All of this happens
//! within the register write, so the request is complete before the guest's next instruction. Only if the request exceeds
//! the `pace`, the rest follows at a later agreed time.
//!
//! Drivers are not trusted. Every index, address and length is checked where it is read. At the first invalid value, the
//! device asks for a reset (DEVICE_NEEDS_RESET, virtio 1.2 2.1.2) and does not touch memory until then.
//!
//! Features offered by all devices: VIRTIO_F_VERSION_1 (without it a driver is refused, except by [`legacy`]) and
//! VIRTIO_F_EVENT_IDX, which spares interrupts while the driver is at work, and notifications of buffers nobody waits for.
//! The transitional devices of hardware version 3 also offer VIRTIO_F_INDIRECT_DESC, by which drivers size their queues.

pub(crate) mod agent;
pub mod block;
pub mod chain;
pub mod cluster;
pub(crate) mod empty;
mod error;
pub mod gpu;
pub(crate) mod input;
pub(crate) mod legacy;
pub mod mem;
pub mod mmio;
pub mod net;
pub mod pci;
mod port_control;
pub(crate) mod queue;
pub mod rng;
pub(crate) mod scsi;
mod transfer;

#[cfg(test)]
mod test;

pub use legacy::Legacy;
pub use mmio::Mmio;
pub use pci::Pci;

use super::{Context, DeviceInput, DeviceStateError};
use crate::devices::nic::{Losses, Offered};
use crate::disk::{Disk, Overlay};
use crate::{AgreedTime, RamSize, Scanout};
use chain::Chain;
use error::QueueError;

/// VIRTIO_F_ANY_LAYOUT (virtio 1.2 6.3): requests may be cut into buffers anywhere, as always since version 1.
pub(crate) const FEATURE_ANY_LAYOUT: u64 = 1 << 27;
/// VIRTIO_F_INDIRECT_DESC (virtio 1.2 2.7.5.3).
const FEATURE_INDIRECT: u64 = 1 << 28;
/// VIRTIO_F_EVENT_IDX (virtio 1.2 2.7.7, 2.7.10).
pub(crate) const FEATURE_EVENT_IDX: u64 = 1 << 29;
/// VIRTIO_F_VERSION_1 (virtio 1.2 6.1).
pub(crate) const FEATURE_VERSION_1: u64 = 1 << 32;

/// What a device did with a chain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Served {
    /// Bytes written to the chain's writable part: what the used ring says.
    pub written: u32,
    /// How much work that was, in bytes moved.
    pub moved: u64,
}

/// A kind of device: what is behind the transport.
///
/// The invariants of [`crate::devices::Device`] apply. In addition, `serve` does a bounded amount of work.
pub trait VirtioDevice: Send {
    /// Device type (virtio 1.2 5).
    const ID: u32;
    /// Largest size of each virtqueue; powers of two, at most 32768.
    const QUEUES: &'static [u16];

    /// Feature bits of this type of device that it offers.
    fn features(&self) -> u64;

    /// The configuration space.
    fn config(&self) -> &[u8];

    /// The driver writes `bytes` at `offset` of the configuration space; false: it may not.
    fn write_config(&mut self, _offset: usize, _bytes: &[u8]) -> bool {
        false
    }

    /// Changes whenever the configuration space does (virtio 1.2 2.5). If an input changes it, the driver gets an interrupt.
    fn generation(&self) -> u32 {
        0
    }

    /// Whether something waits for a buffer from queue `queue`. The transport asks after each input and after it has served another
    /// queue.
    fn has_news(&self, _queue: usize) -> bool {
        false
    }

    /// Whether the device has a use for a buffer from queue `queue`. While it says no, buffers stay in the queue and
    /// drivers need not announce them.
    fn wants(&self, _queue: usize) -> bool {
        true
    }

    /// How many bytes the next chain from queue `queue` must have room for. If it has less, the chains that follow are joined
    /// to it; until there are enough of them, they stay in the queue. `features`: see [`VirtioDevice::serve`].
    fn room_wanted(&self, _queue: usize, _features: u64) -> u64 {
        0
    }

    /// Handles a chain from queue `queue`, of which it wanted one. `features` are those that the driver has accepted. An error
    /// is the driver's doing and stops the device until it is reset.
    fn serve(&mut self, queue: usize, chain: &Chain, features: u64, cx: &mut Context<'_>)
    -> Result<Served, QueueError>;

    /// An input arrives. `features` are those that the driver has accepted; `None`: no driver has the device in use. Returns the
    /// queue on which it may go on to the driver, or `None` if the device takes no such input.
    fn accept(&mut self, _input: DeviceInput<'_>, _features: Option<u64>) -> Option<usize> {
        None
    }

    /// As in [`crate::devices::Device::room_for`], for a driver that has accepted these `features`.
    fn room_for(&self, frames: Offered<'_, '_>, _features: u64) -> usize {
        frames.count()
    }

    /// As in [`crate::devices::Device::losses`].
    fn losses(&self) -> Losses {
        Losses::default()
    }

    /// The driver or the board resets the device. Counters that only people read may stay.
    fn reset(&mut self);

    /// The board is reset; called after [`VirtioDevice::reset`].
    fn restart(&mut self) {}

    /// When the device wants [`VirtioDevice::run_event`], with or without a driver.
    fn next_event(&self) -> Option<AgreedTime> {
        None
    }

    /// As in [`crate::devices::Device::run_events`].
    fn run_event(&mut self, _cx: &mut Context<'_>) {}

    /// Of a GPU: what its screen shows.
    fn scanout(&self) -> Option<Scanout<'_>> {
        None
    }

    /// Of a device for pluggable memory: the machine's RAM.
    fn ram_size(&self) -> Option<RamSize> {
        None
    }

    /// The disk behind the device. Its contents are not in [`VirtioDevice::save`].
    fn disk(&self) -> Option<&Overlay> {
        None
    }

    /// The disk behind the device, to restore it.
    fn disk_mut(&mut self) -> Option<&mut Overlay> {
        None
    }

    /// As in [`crate::devices::Device::enlarge`].
    fn enlarge(&mut self, _disk: &Disk) {}

    /// State besides that of the transport, as in [`crate::devices::Device::save`].
    fn save(&self) -> Vec<u8>;

    /// As in [`crate::devices::Device::describe`].
    fn describe(&self) -> serde_json::Value;

    /// As in [`crate::devices::Device::restore`].
    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError>;
}
