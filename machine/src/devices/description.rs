//! What a guest is told of a device. [`crate::boot`] writes it into a device tree or into ACPI tables.

use crate::cpu::Region;

/// A device to describe. `spi` is its interrupt line: SPI n is interrupt 32 + n.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DtDevice {
    /// The interrupt controller; a board has one.
    GicV2 {
        /// Its distributor.
        distributor: Region,
        /// Its CPU interface.
        cpu_interface: Region,
    },
    /// There are several processors.
    Processors {
        /// The page that says how many of them the guest shall use.
        registers: Region,
        /// How many it can have.
        count: u8,
    },
    /// A PL011 UART; the first one is the console.
    Pl011 {
        /// Its registers.
        registers: Region,
        /// Its combined interrupt.
        spi: u32,
    },
    /// A PL031 real-time clock.
    Pl031 {
        /// Its registers.
        registers: Region,
        /// Its interrupt.
        spi: u32,
    },
    /// A PL061 GPIO with the power button.
    Pl061 {
        /// Its registers.
        registers: Region,
        /// Its interrupt.
        spi: u32,
    },
    /// NOR flash with the firmware's variables (mtd/cfi-flash).
    Flash {
        /// Its contents, and where commands are written.
        registers: Region,
    },
    /// A frame buffer of 32 bits a pixel (simple-framebuffer.yaml).
    Framebuffer {
        /// Its pixels.
        memory: Region,
        /// How many in a row.
        width: u16,
        /// How many rows.
        height: u16,
    },
    /// The device from which firmware learns more.
    FwCfg {
        /// Its registers.
        registers: Region,
    },
    /// A bridge to a PCI bus with its configuration spaces in memory.
    PciEcam {
        /// The configuration spaces.
        registers: Region,
        /// Where devices can be.
        memory: Region,
        /// The same for their I/O ports.
        ports: Region,
        /// The interrupts to which the pins of device 0 are wired; those of the next device begin with the second, and so on.
        spis: [u32; 4],
    },
    /// A virtio-mmio transport; the kernel finds the devices in the order of the list.
    VirtioMmio {
        /// Its registers.
        registers: Region,
        /// Its interrupt.
        spi: u32,
    },
}
