//! The format of the files in which a node keeps settings.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::libc;
use quorate_host::durable;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The first byte of what [`write_kept`] writes; postcard follows.
const FORMAT: u8 = 1;

/// The bytes of a file of the node, which may have put a link or a FIFO there for root.
pub(super) fn read_plain(path: &Path) -> io::Result<Vec<u8>> {
    let (flags, mut bytes) = (libc::O_NOFOLLOW | libc::O_NONBLOCK, Vec::new());
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    file.take(3 * quorate_host::text::BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// What [`write_kept`] has written. Users other than root and the service's see no file.
pub(super) fn read_kept<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    let bytes = match read_plain(path) {
        Err(error) if [NotFound, NotADirectory, PermissionDenied].contains(&error.kind()) => return Ok(None),
        bytes => bytes?,
    };
    let value = bytes.strip_prefix(&[FORMAT]).and_then(|rest| {
        let (value, hash) = postcard::take_from_bytes(rest).ok()?;
        // Files of release 0.3.0 have no hash.
        (hash.is_empty() || blake3::hash(&bytes[..bytes.len() - hash.len()]) == *hash).then_some(value)
    });
    let damaged = || io::Error::other("it is damaged, or from a later version");
    value.map(Some).ok_or_else(damaged)
}

pub(super) fn write_kept(path: &Path, value: &impl Serialize) -> io::Result<()> {
    durable::replace(path, &encode(value)?, |_| Ok(()))
}

pub(super) fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let bytes = postcard::to_extend(value, vec![FORMAT]).map_err(io::Error::other)?;
    Ok([&bytes[..], blake3::hash(&bytes).as_bytes()].concat())
}
