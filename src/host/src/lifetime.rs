//! Child processes that always end with their parent, however the parent ends: no demo or test leaves a node running.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getppid};

/// Be killed when the thread of process `parent` that started this process ends (prctl(2), `PR_SET_PDEATHSIG`).
///
/// # Errors
/// The parent is gone already, or the kernel refuses.
pub fn end_with(parent: u32) -> io::Result<()> {
    set_pdeathsig(Signal::SIGKILL)?;
    // Asked after the signal was set: a parent that ended in between is noticed here, one that ends later by the kernel.
    if i32::try_from(parent).is_ok_and(|parent| getppid() == Pid::from_raw(parent)) {
        return Ok(());
    }
    Err(io::Error::other(format!("parent process {parent} has exited")))
}

/// Has the program of `command` killed when the thread ends that starts it. This is for programs that cannot call [`end_with`].
#[allow(unsafe_code)]
pub fn tie(command: &mut Command) {
    // SAFETY: between fork and exec, the closure makes one system call, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(|| Ok(set_pdeathsig(Signal::SIGKILL)?)) };
}
