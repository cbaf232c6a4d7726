//! Disk images as people have them: raw, qcow2, VMDK, VDI, VHD and VHDX, read in place; and the compressed files and archives around them.
//!
//! An image is [`Contents`] (the file's bytes), and so is what a guest sees of it: [`open`] makes the one of the other. Whatever the
//! format, the [`hash`] depends only on what the guest sees, so nodes may keep the same disk in different formats.
//!
//! Images come from strangers. Nothing here panics, loops or takes much memory whatever a file says, and an image never decides which
//! other files are read: who opens it names those it is based on.

mod appliance;
mod archive;
mod completeness;
mod compression;
mod contents;
mod description;
mod drivers;
mod error;
mod fat;
mod format;
mod identity;
mod inspect;
mod manifest;
mod partitions;
mod sparse;
mod sparse_file;
mod writer;

pub use appliance::Appliance;
pub use archive::Archive;
pub use completeness::{Flaw, flaw};
pub use compression::Compression;
pub use contents::{Contents, OnDisk, Slice, start};
pub use description::{Controller, Description, Drive, Nic};
pub use drivers::{VirtioSign, virtio_sign};
pub use error::ImageError;
pub use fat::{VOLUME_BYTES_MAX, volume};
pub use format::{Backing, Format, backing, open};
pub use format::{check_whole, flat_extent};
pub use identity::{Hashes, PIECE_BYTES, hash};
pub use inspect::{BITLOCKER, efi_program, starts_windows};
pub use inspect::{Inspection, Loader, Part, inspect};
pub use manifest::{Checksum, Manifest};
pub use partitions::{Partition, Table};
pub use sparse::{copy, write_sparse};
pub use writer::Qcow2Writer;
