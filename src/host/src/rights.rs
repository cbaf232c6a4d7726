//! Lets root open files with the rights of a node, which may have put links into its directories.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;

use nix::unistd::{Gid, Uid, setfsgid, setfsuid};

/// The services' user.
pub const USER: &str = "quorate";

/// Calls `open` with the rights of whoever owns `file`.
pub fn as_owner_of<T>(file: &Metadata, open: impl FnOnce() -> T) -> T {
    let (group, user) = (setfsgid(Gid::from_raw(file.gid())), setfsuid(Uid::from_raw(file.uid())));
    let opened = open();
    setfsuid(user);
    setfsgid(group);
    opened
}
