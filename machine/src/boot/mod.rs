//! The initial contents of memory before the first instruction: a firmware ([`elf`] on a Cortex-M, [`image`] on arm64, [`mod@bios`] on a
//! PC), or a Linux kernel with everything that its boot protocol requires ([`linux`], [`device_tree`]). Firmware finds more on a
//! device: the tables in [`acpi`].
//!
//! Nothing here writes to memory. Each function returns the bytes and their addresses; the machine writes them.

pub(crate) mod acpi;
pub(crate) mod bios;
pub mod device_tree;
pub(crate) mod elf;
pub mod image;
pub mod linux;
pub(crate) mod smbios;

pub(crate) use bios::BiosError;
pub use bios::bios;
pub(crate) use elf::FirmwareError;
pub use elf::{Segment, segments};
pub use image::ImageError;
pub(crate) use linux::LinuxError;
pub use linux::{LinuxBoot, Loaded};
