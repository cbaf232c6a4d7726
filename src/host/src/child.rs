//! What a node does to its executor's process, and what that process does first.
#![allow(unsafe_code)]

use std::fs;
use std::io;
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The process ids of this node's executors, but for those that it is ending.
pub fn executors() -> MutexGuard<'static, Vec<u32>> {
    static EXECUTORS: Mutex<Vec<u32>> = Mutex::new(Vec::new());
    EXECUTORS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The file of this `name` in the directories that this process and its executors have in `/proc`.
#[must_use]
pub fn proc_files(name: &str) -> Vec<PathBuf> {
    let ids = Vec::from_iter(executors().iter().map(u32::to_string));
    let all = ["self".to_owned()].into_iter().chain(ids);
    all.map(|id| format!("/proc/{id}/{name}").into()).collect()
}

/// The size on the line that begins with `key`, such as `VmRSS:`, in the `text` of a file of proc(5).
#[must_use]
pub fn size_kib(text: &str, key: &str) -> Option<u64> {
    let size = text.lines().find_map(|line| line.strip_prefix(key))?;
    size.trim().strip_suffix(" kB")?.parse().ok()
}

/// The sum of these sizes in the `status` file of a process, in bytes. `None`: the process has ended.
///
/// The sizes must include `RssShmem`. The only shared memory is the engine's code, which is mapped twice and counts once here.
#[must_use]
pub fn memory_bytes(status: &Path, sizes: &[&str]) -> Option<u64> {
    let text = fs::read_to_string(status).ok()?;
    let kib = |size: &str| size_kib(&text, &format!("{size}:"));
    let sum: Option<u64> = sizes.iter().copied().map(kib).sum();
    Some(sum?.saturating_sub(kib("RssShmem")? / 2) << 10)
}

/// [`memory_bytes`] of this process and its executors together.
#[must_use]
pub fn own_memory_bytes(sizes: &[&str]) -> u64 {
    let files = proc_files("status");
    files.iter().filter_map(|file| memory_bytes(file, sizes)).sum()
}

/// Closes all but the standard streams, whatever has started the node. Call this before the process opens anything.
///
/// # Errors
/// The kernel does not list them.
pub fn close_inherited() -> io::Result<()> {
    let names = fs::read_dir("/proc/self/fd")?.flatten().map(|it| it.file_name());
    let descriptors: Vec<RawFd> = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
    for descriptor in descriptors.into_iter().filter(|it| *it > libc::STDERR_FILENO) {
        let _ = nix::unistd::close(descriptor); // that of the list is closed already
    }
    Ok(())
}

/// Gives the `thread` with this id the policy `SCHED_IDLE`, or that of the calling thread.
///
/// # Errors
/// The thread is gone, or this process may not do that.
pub fn set_idle(thread: libc::pid_t, is_idle: bool) -> io::Result<()> {
    // SAFETY: zeroes are a valid sched_param, and both calls only read their arguments.
    let result = unsafe {
        let policy = if is_idle {
            libc::SCHED_IDLE
        } else {
            libc::sched_getscheduler(0)
        };
        libc::sched_setscheduler(thread, policy, &std::mem::zeroed())
    };
    nix::errno::Errno::result(result).map(drop).map_err(io::Error::from)
}
