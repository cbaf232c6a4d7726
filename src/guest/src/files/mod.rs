//! What a guest needs of its host: its images, the files behind its disks, and threads for its vCPUs.

mod bootable;
pub(crate) mod chain;
pub mod checks;
mod cloud_init;
pub mod disks;
pub mod fetched;
pub mod helpers;
pub mod images;
mod in_use;
pub(crate) mod opener;
pub mod programs;
pub mod progress;
pub(crate) mod rounds;
pub(crate) mod scratch;
pub mod solo;
pub mod stored;
pub mod unpacked;
