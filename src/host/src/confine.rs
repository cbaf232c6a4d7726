//! Restricts the system calls of a thread (seccomp).
//!
//! The executor's thread runs the guest: machine code that was translated from the guest's memory, which may contain data
//! from attackers. An attacker who escapes from the engine controls this thread. The service's unit already restricts the
//! whole process; this filter also denies everything that only other threads need. The thread keeps its memory, the TAPs,
//! the disk files and its channels. It cannot open files or sockets, start processes, or send signals to other processes.
//!
//! Threads share their memory, so this is only a second line of defence: an attacker who can write to any address can make
//! other threads act for him.

use std::collections::BTreeMap;

use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    apply_filter,
};

/// What the executor's thread needs: measured with strace(1), and what the C library may use instead on another host.
const ALLOWED: &[libc::c_long] = &[
    // memory
    libc::SYS_brk,
    libc::SYS_madvise,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    // what is open: TAPs, disk images, what was written to disks, the journal, the kernel's lists of written pages
    libc::SYS_close,
    libc::SYS_fcntl,
    libc::SYS_fstat,
    libc::SYS_ioctl,
    libc::SYS_lseek,
    libc::SYS_memfd_create,
    libc::SYS_pread64,
    libc::SYS_pwrite64,
    libc::SYS_read,
    libc::SYS_readv,
    libc::SYS_sendmsg,
    libc::SYS_sendto,
    libc::SYS_write,
    libc::SYS_writev,
    // time and other threads
    libc::SYS_clock_getres,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    libc::SYS_futex,
    libc::SYS_gettimeofday,
    libc::SYS_membarrier,
    libc::SYS_nanosleep,
    libc::SYS_restart_syscall,
    libc::SYS_rseq,
    libc::SYS_sched_getaffinity,
    libc::SYS_sched_yield,
    libc::SYS_set_robust_list,
    // itself
    libc::SYS_exit,
    libc::SYS_exit_group,
    libc::SYS_getpid,
    libc::SYS_getrandom,
    libc::SYS_gettid,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sigaltstack,
];

/// Why a thread is not confined.
#[derive(Debug, thiserror::Error)]
pub enum ConfineError {
    /// There is no such filter.
    #[error("no seccomp filter for this CPU architecture: {0}")]
    Filter(#[from] seccompiler::BackendError),
    /// The kernel does not take it.
    #[error("seccomp(2): {0}")]
    Kernel(#[from] seccompiler::Error),
}

/// From now on, the calling thread keeps its open resources but cannot get new ones. Forbidden system calls fail with
/// ENOSYS, as if the kernel did not have them, so the C library uses its fallbacks.
///
/// # Errors
/// The kernel or the processor does not support such filters.
pub fn to_what_is_open() -> Result<(), ConfineError> {
    let mut rules: BTreeMap<_, _> = ALLOWED.iter().map(|call| (*call, Vec::new())).collect();
    // abort(3) signals its own process.
    let own = SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, std::process::id().into())?;
    rules.insert(libc::SYS_tgkill, vec![SeccompRule::new(vec![own])?]);
    let unknown = SeccompAction::Errno(libc::ENOSYS as u32);
    let filter = SeccompFilter::new(rules, unknown, SeccompAction::Allow, std::env::consts::ARCH.try_into()?)?;
    let program: BpfProgram = filter.try_into()?;
    Ok(apply_filter(&program)?)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{self, Read, Write};
    use std::net::{TcpStream, UdpSocket};
    use std::os::unix::fs::FileExt;
    use std::process::Command;

    use nix::sys::signal::kill;
    use nix::unistd::getppid;

    use super::*;

    #[test]
    fn a_confined_thread_keeps_what_it_has_and_gets_nothing_new() {
        let mut file = tempfile::tempfile().unwrap();
        let mut program = File::open("/proc/self/exe").unwrap();
        let parent = getppid();
        let confined = std::thread::spawn(move || {
            to_what_is_open().unwrap();
            file.write_all(b"still open").unwrap();
            file.write_all_at(b"anywhere", 1 << 20).unwrap();
            program.read_exact(&mut [0; 4]).unwrap();
            let memory = vec![7_u8; 64 << 20];
            assert!(memory.iter().all(|byte| *byte == 7));
            let refused: [io::Result<()>; 8] = [
                File::open("/etc/hostname").map(drop),
                std::fs::remove_file("/tmp/quorate-nobody-has-this"),
                std::fs::rename("/tmp/quorate-nobody-has-this", "/tmp/quorate-nor-this"),
                UdpSocket::bind("127.0.0.1:0").map(drop),
                TcpStream::connect("127.0.0.1:1").map(drop),
                Command::new("true").status().map(drop),
                std::thread::Builder::new().spawn(|| ()).map(drop),
                kill(parent, None).map_err(io::Error::from),
            ];
            refused.map(|result| result.map_err(|error| error.raw_os_error()))
        });
        let refused = confined.join().unwrap();
        assert!(
            refused
                .iter()
                .all(|result| *result == Err(Some(libc::ENOSYS)) || *result == Err(Some(libc::EAGAIN))),
            "{refused:?}"
        );
        UdpSocket::bind("127.0.0.1:0").unwrap();
        assert!(Command::new("true").status().unwrap().success(), "others are as before");
    }
}
