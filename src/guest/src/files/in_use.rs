//! Whether a hypervisor writes to an image. A copy of such an image lacks writes, or mixes several moments.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc::{self, c_int, flock, off_t};

use super::images::unusable;
use crate::settings::ConfigError;

/// QEMU has a shared lock on one byte for each thing that it may do with an image. This one stands for writing.
const QEMU_WRITES: off_t = 101;

/// Why the image at `path` cannot be copied now.
pub(super) fn objection(path: &Path) -> Option<ConfigError> {
    let of_vmware = path.with_added_extension("lck");
    if path.is_file() && of_vmware.exists() {
        let fix = "shut the VM down first; if no VM uses the image, remove that lock";
        return Some(unusable(path, format!("a VM has locked it with {of_vmware:?}"), fix));
    }
    // A pipe would wait for a writer.
    let file = File::options()
        .read(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(path)
        .ok()?;
    // virtlockd and Cloud Hypervisor take an exclusive lock.
    let is_written = is_locked(&file, libc::F_WRLCK, QEMU_WRITES, 1) || is_locked(&file, libc::F_RDLCK, 0, 0);
    let what = "a running VM or another program has locked it for writing";
    is_written.then(|| unusable(path, what.into(), "shut the VM down first"))
}

/// Whether a lock of this `kind` would have to wait. A `length` of 0 reaches to the end; see fcntl(2).
fn is_locked(file: &File, kind: c_int, start: off_t, length: off_t) -> bool {
    let mut lock = flock {
        l_type: kind as _,
        l_whence: libc::SEEK_SET as _,
        l_start: start,
        l_len: length,
        l_pid: 0,
    };
    fcntl(file, FcntlArg::F_OFD_GETLK(&mut lock)).is_ok() && c_int::from(lock.l_type) != libc::F_UNLCK
}
