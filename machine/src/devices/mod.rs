//! The devices of a board, one folder (or one small file) each, and the trait they all implement.
//!
//! A device is a pure state machine in agreed time. The machine calls it for three reasons only: the guest accesses a
//! register ([`Device::read`], [`Device::write`]), the time requested by [`Device::next_event`] is reached
//! ([`Device::run_events`]), or an entry contains an input for the device ([`Device::accept`]). During a call, the device
//! may send frames and serial bytes and access guest memory through its [`Context`]. After each call the machine checks
//! [`Device::irq_levels`] and [`Device::next_event`] again; a device never notifies the machine by itself.
//!
//! A device does not know its address, its interrupt lines or its port number: these are in the board's table.
//!
//! Invariants every device keeps:
//! 1. No call panics and no queue grows without bound, whatever the guest or the outside sends.
//! 2. Its behaviour depends only on its own state and the arguments.
//! 3. `restore(save())` on a device made from the same definition gives an equal device.

pub(crate) mod acpi_pm;
pub mod ahci;
#[cfg(test)]
pub(crate) mod bench;
pub(crate) mod cmos;
mod context;
pub(crate) mod description;
pub mod e1000;
pub mod flash;
pub(crate) mod fw_cfg;
pub mod i6300esb;
pub mod i8042;
pub mod lan9118;
mod mmc;
pub mod nic;
pub(crate) mod ns16550;
mod pace;
pub mod pci;
pub(crate) mod pit;
pub mod pl011;
pub mod pl031;
pub mod pl061;
mod sbc;
pub mod tso;
pub mod uart;
pub mod vga;
pub mod virtio;
pub(crate) mod zero;

pub use context::{Context, Emitted};

use crate::cpu::GuestMemory;
use crate::disk::{Disk, Overlay};
use crate::{AgreedTime, ClusterView, Picture, RamSize, Scanout, SeatAction};
use serde::{Serialize, de::DeserializeOwned};

/// An input for a device, as the entry brought it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceInput<'a> {
    /// An Ethernet frame without FCS, or a [large segment](tso). The machine has dropped those that are too long for its NICs.
    Frame(&'a [u8]),
    /// Bytes for a serial line. The device queues them (bounded; it counts what it drops) and hands them to the guest
    /// as the guest reads.
    Serial(&'a [u8]),
    /// Something happens at a keyboard or tablet.
    Seat {
        /// Of which seat.
        seat: u8,
        /// What happens.
        action: SeatAction,
        /// Width and height of the seat's screen now, in pixels.
        size: [u16; 2],
    },
    /// Somebody presses the power button, and lets it go.
    PowerButton,
    /// What is kept without power is to be erased.
    Clear,
    /// The machine should have so many bytes of RAM.
    Memory(u64),
    /// What an aware guest may know.
    Cluster(&'a ClusterView),
    /// A disk is busy for so many nanoseconds more.
    DiskPause(u64),
    /// The guest shall use so many vCPUs.
    Processors(u8),
}

/// A register block on the bus.
pub trait Device: Send {
    /// Guest reads `size` bytes (1, 2 or 4) at `offset` from the device's base; `offset` is a multiple of `size` and
    /// inside the device's region. The value stands in the low bits.
    fn read(&mut self, offset: u32, size: u8, cx: &mut Context<'_>) -> u32;

    /// Guest writes the low `size` bytes of `value`; otherwise as [`Device::read`].
    fn write(&mut self, offset: u32, size: u8, value: u32, cx: &mut Context<'_>);

    /// Levels of the interrupt outputs now: bit n is output n. The board's table says which line each one drives.
    fn irq_levels(&self) -> u32 {
        0
    }

    /// When this device next wants [`Device::run_events`], if nothing else happens before.
    fn next_event(&self) -> Option<AgreedTime> {
        None
    }

    /// Agreed time reached [`Device::next_event`] (`cx.at()` is at or after it). Afterwards `next_event` must be later
    /// than `cx.at()`, or `None`.
    fn run_events(&mut self, _cx: &mut Context<'_>) {}

    /// Of a bridge: the device behind it that an access to `offset` is for, and the offset there.
    fn behind(&self, _offset: u32) -> Option<(usize, u32)> {
        None
    }

    /// Of a bridge: the levels of the controller's lines, where the devices drive `lines`.
    fn route(&self, lines: u32) -> u32 {
        lines
    }

    /// Of a bridge: the device of this number behind it has signalled these MSI vectors.
    fn forward(&mut self, _number: usize, _vectors: u32, _cx: &mut Context<'_>) {}

    /// Of a bridge: whether the guest lets the device of this number behind it access memory.
    fn is_master(&self, _number: usize) -> bool {
        true
    }

    /// Of a bridge: the address that the guest has given to the memory of a device behind it.
    fn aperture(&self) -> Option<u32> {
        None
    }

    /// Of a virtio device behind a bridge: whether a driver uses it.
    fn has_driver(&self) -> bool {
        false
    }

    /// Of a bridge: another device is behind it from now on, after the others.
    fn plug(&mut self, _function: &pci::config::Function) {}

    /// An input arrives. False: this device takes no such input (the machine counts it as dropped). A device that
    /// takes the kind but has no room counts the drop itself and returns true.
    fn accept(&mut self, _input: DeviceInput<'_>, _cx: &mut Context<'_>) -> bool {
        false
    }

    /// Of a NIC: how many of these frames it would not lose for lack of room.
    fn room_for(&self, frames: nic::Offered<'_, '_>) -> usize {
        frames.count()
    }

    /// Of a NIC: the frames that it has lost.
    fn losses(&self) -> nic::Losses {
        nic::Losses::default()
    }

    /// Agreed time leaps by `ns`, because the machine continues elsewhere. A clock that guests compare with the CPU's own does not
    /// show it.
    fn skip(&mut self, _ns: u64) {}

    /// Of a real-time clock: real time is so many seconds ahead of agreed time. [`Device::save`] leaves that out.
    fn set_clock_lead(&mut self, _seconds: i64) {}

    /// The board's reset line: registers and queues as after power on. Counters that only people read may stay.
    fn reset(&mut self);

    /// Of a GPU: what its screen shows.
    fn scanout(&self) -> Option<Scanout<'_>> {
        None
    }

    /// Of a display adapter that draws its own picture: see [`Machine::picture_of_rows`](crate::Machine::picture_of_rows).
    fn picture(
        &self,
        _memory: &dyn GuestMemory,
        _before: Option<&Picture>,
        _reads: &dyn Fn(u16) -> bool,
    ) -> Option<Picture> {
        None
    }

    /// Of such an adapter: width and height of that picture.
    fn picture_size(&self) -> Option<[u16; 2]> {
        None
    }

    /// Of a device for pluggable memory: the machine's RAM.
    fn ram_size(&self) -> Option<RamSize> {
        None
    }

    /// Of a watchdog: it has run out, and the guest has not acknowledged that.
    fn has_timed_out(&self) -> bool {
        false
    }

    /// The disk behind the device, if it has one. What was written to it is not in [`Device::save`], only its digest: the
    /// machine saves it by [`Overlay::save`].
    fn disk(&self) -> Option<&Overlay> {
        None
    }

    /// The disk behind the device. It is restored before the device is.
    fn disk_mut(&mut self) -> Option<&mut Overlay> {
        None
    }

    /// The disk behind the device is `disk` from now on: see [`Disk::can_become`]. A built-in CD drive takes any disk.
    fn enlarge(&mut self, _disk: &Disk) {}

    /// All of the state that [`Device::restore`] needs, by [`encode_state`]. It goes into digests as it is: no floats,
    /// no `usize`, no hash-map order, and equal states give equal bytes.
    fn save(&self) -> Vec<u8>;

    /// The same state by names, for people; nothing reads it back.
    fn describe(&self) -> serde_json::Value;

    /// Become the device that [`Device::save`] described. The bytes come from a checkpoint and may be hostile: check
    /// them, never panic; after an error the device is in an unspecified but sound state.
    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError>;
}

/// The serial number of a machine's disk of this `number`, unless the definition has one.
pub(crate) fn default_serial(number: u8) -> String {
    format!("quorate-{number}")
}

/// Why a device's saved state was refused.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum DeviceStateError {
    /// Saved by another version of the device.
    #[error("state version {found}, this device reads version {expected}")]
    Version {
        /// What the state says.
        found: u8,
        /// What the device reads.
        expected: u8,
    },
    /// The bytes do not decode.
    #[error("state of {length} bytes does not decode: {reason}")]
    Malformed {
        /// Length of the state.
        length: usize,
        /// What the decoder says.
        reason: String,
    },
    /// It decodes, but to something the device can never be.
    #[error("impossible state: {0}")]
    Impossible(String),
}

/// Bytes of a device's state: one version byte, then postcard.
pub(crate) fn encode_state<S: Serialize>(version: u8, state: &S) -> Vec<u8> {
    let bytes = vec![version];
    postcard::to_extend(state, bytes).expect("device states are plain data: postcard cannot refuse them")
}

/// A device's state by the names of its fields, for people. A value that JSON does not have becomes the reason: a guest must
/// not stop a node by what it writes into a register.
pub(crate) fn name_state<S: Serialize>(state: &S) -> serde_json::Value {
    serde_json::to_value(state).unwrap_or_else(|error| error.to_string().into())
}

/// The reverse of [`encode_state`]: the version must be equal and no byte may be left over.
pub(crate) fn decode_state<S: DeserializeOwned>(version: u8, saved: &[u8]) -> Result<S, DeviceStateError> {
    let malformed = |reason: &str| DeviceStateError::Malformed {
        length: saved.len(),
        reason: reason.to_owned(),
    };
    let (&found, body) = saved.split_first().ok_or_else(|| malformed("empty"))?;
    if found != version {
        return Err(DeviceStateError::Version {
            found,
            expected: version,
        });
    }
    match postcard::take_from_bytes(body) {
        Ok((state, [])) => Ok(state),
        Ok((_, rest)) => Err(malformed(&format!("{} bytes left over", rest.len()))),
        Err(error) => Err(malformed(&error.to_string())),
    }
}
