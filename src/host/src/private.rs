//! Files and sockets that only their owner can use. Most of what quorate writes gives access to the guest's data.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::net::UnixListener;
use std::path::Path;

use nix::sys::socket::{self, AddressFamily, Backlog, SockFlag, SockType, UnixAddr};
use nix::sys::stat::{Mode, fchmod, umask};

/// From now on all that this process creates is private, also through SQLite or a child. What others need is shared explicitly.
pub fn by_default() {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
}

/// Creates a file for reading and writing. It stays private in a directory whose default ACL overrides the umask.
///
/// # Errors
/// Something has this name already, or the directory cannot be written.
pub fn file(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

/// The same for a directory.
///
/// # Errors
/// See [`file()`].
pub fn directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// The same for a Unix socket, which does not block.
///
/// # Errors
/// See [`file()`].
pub fn socket(path: &Path) -> io::Result<UnixListener> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket::socket(AddressFamily::Unix, SockType::Stream, flags, None)?;
    // Linux gives the file the mode of the socket, so nobody can connect in between.
    fchmod(&socket, Mode::S_IRUSR | Mode::S_IWUSR)?;
    socket::bind(socket.as_raw_fd(), &UnixAddr::new(path)?)?;
    socket::listen(&socket, Backlog::MAXCONN)?;
    Ok(socket.into())
}
