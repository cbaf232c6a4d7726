//! The hardware versions of `pc-x86-64`, and the table of their capabilities. Code asks for a capability, never for a version.
//!
//! Guests and digests see what a version has, so a row never changes: new hardware needs a new version.

mod choices;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use choices::PcChoices;

/// The number of the guest agent's serial port in inputs and outputs. It leaves room for further UARTs.
pub const AGENT_PORT: u8 = 8;

/// The rate of the time stamp counter with [`Capability::ReferenceTsc`]; it is 1 GHz without. Windows Server asks for 1.4 GHz.
pub(crate) const REFERENCE_TSC_GHZ: u8 = 2;

/// A hardware version, which has all capabilities of the earlier ones. Only the PC has others than the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HardwareVersion {
    /// One vCPU, and virtio devices.
    V1 = 1,
    /// A chipset, and emulated devices.
    V2 = 2,
    /// What drivers of other systems than Linux expect.
    V3 = 3,
    /// What a guest expects of a cloud's hypervisor.
    V4 = 4,
}

/// What some hardware versions have, and others lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    /// Local APICs, an I/O APIC, an HPET, MSI-X, SMBIOS, a keyboard controller and a watchdog: a [`crate::Pc`].
    Chipset,
    /// AHCI disks and CD drives, e1000 NICs and a VGA.
    EmulatedDevices,
    /// More than one vCPU.
    SeveralCpus,
    /// RAM up to [`crate::Pc::RAM_BYTES_MAX`].
    LargeMemory,

    /// Digests name the version and its [`PcChoices`], of which there are the RNG, the clock's offset and the boot loader.
    Choices,
    /// A CD drive whose disc is no part of the hardware.
    BuiltInCdDrive,
    /// NICs, disks and the RNG also have virtio's legacy interface. NICs have a control queue, and disks take any segment.
    TransitionalVirtio,
    /// NICs take jumbo frames.
    JumboFrames,
    /// Hyper-V's interface.
    Hypervisor,
    /// A UART reports an overrun.
    UartOverrun,
    /// ACPI gives the host bridge's address, and numbers the HPET as its table does. FreeBSD needs both.
    AcpiAddresses,
    /// A new log begins with [`crate::Revision::Second`] at least.
    SecondRevision,

    /// AES and PCLMULQDQ with every model of vCPU.
    Aes,
    /// Hyper-V's reference time, and a faster time stamp counter.
    ReferenceTsc,
    /// A VM generation ID.
    GenerationId,
    /// ACPI's table of emulated devices (WAET).
    Waet,
    /// The guest agent's port.
    GuestAgent,
    /// The real-time clock follows [`crate::Machine::set_real_time`].
    RealTime,
    /// Disks on virtio-scsi. Controllers report their highest target and LUN as Windows' driver needs them.
    ScsiDisks,
    /// Serial numbers of disks and strings of SMBIOS can be chosen.
    ChosenIdentity,
    /// The keyboard controller releases the cable's clock when it sends.
    YieldingKeyboardCable,
    /// A new log begins with [`crate::Revision::Third`].
    ThirdRevision,
}

impl Capability {
    /// The table: the first version that has this capability.
    #[must_use]
    pub fn since(self) -> HardwareVersion {
        use Capability::*;
        match self {
            Chipset | EmulatedDevices | SeveralCpus | LargeMemory => HardwareVersion::V2,
            Choices | BuiltInCdDrive | TransitionalVirtio | JumboFrames | Hypervisor | UartOverrun | AcpiAddresses
            | SecondRevision => HardwareVersion::V3,
            Aes
            | ReferenceTsc
            | GenerationId
            | Waet
            | GuestAgent
            | RealTime
            | ScsiDisks
            | ChosenIdentity
            | YieldingKeyboardCable
            | ThirdRevision => HardwareVersion::V4,
        }
    }
}

impl HardwareVersion {
    /// The version that settings and digests call `number`.
    #[must_use]
    pub fn numbered(number: u8) -> Option<HardwareVersion> {
        let all = [Self::V1, Self::V2, Self::V3, Self::V4];
        all.into_iter().find(|version| *version as u8 == number)
    }

    /// Whether a machine of this version has `capability`.
    #[must_use]
    pub fn has(self, capability: Capability) -> bool {
        self >= capability.since()
    }
}

impl fmt::Display for HardwareVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", *self as u8)
    }
}
