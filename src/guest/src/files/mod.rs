//! What a guest needs of its host: its images, the files behind its disks, and threads for its vCPUs.

mod cloud_init;
pub mod disks;
pub mod helpers;
pub mod images;
pub(crate) mod scratch;
pub mod solo;
