//! Disk images as people have them: raw, qcow2, VMDK and VDI, read in place.
//!
//! An image is [`Contents`] (the file's bytes), and so is what a guest sees of it: [`open`] makes the one of the other. Whatever the
//! format, the [`hash`] depends only on what the guest sees, so nodes may keep the same disk in different formats.
//!
//! Images come from strangers. Nothing here panics, loops or takes much memory whatever a file says, and an image never decides which
//! other files are read: who opens it names those it is based on.

mod contents;
mod fat;
mod format;
mod identity;
mod inspect;
mod partitions;
mod writer;

pub use contents::{Contents, OnDisk};
pub use fat::{VOLUME_BYTES_MAX, volume};
pub use format::{Format, ImageError, open};
pub use identity::{Hashes, PIECE_BYTES, hash};
pub use inspect::{Inspection, Loader, Part, inspect};
pub use partitions::{Partition, Table};
pub use writer::Qcow2Writer;
