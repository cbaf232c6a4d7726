//! Restricts the system calls of what runs a guest (seccomp).
//!
//! A guest's machine code may come from attackers. One who escapes from the engine controls the thread, and through its memory the whole
//! process. So a node's guest runs in a process that has no keys, and that can open no file and no socket, start no process, and signal
//! no other one. A replay confines only the guest's threads, which is a second line of defence.

use std::collections::BTreeMap;

use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    apply_filter,
};

/// What each thread needs that runs a guest: measured with strace(1), and what the C library may use instead on another host.
const ALLOWED: &[libc::c_long] = &[
    // memory
    libc::SYS_brk,
    libc::SYS_madvise,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    // what is open
    libc::SYS_close,
    libc::SYS_fstat,
    libc::SYS_lseek,
    libc::SYS_memfd_create,
    libc::SYS_pread64,
    libc::SYS_read,
    libc::SYS_readv,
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

/// A thread that uses the guest's files itself also needs these.
const FOR_FILES: &[libc::c_long] = &[libc::SYS_fcntl, libc::SYS_ioctl, libc::SYS_pwrite64, libc::SYS_sendmsg];

/// An executor also waits for its node, takes descriptors from it, and asks for the size of the host's memory and its own priority.
const FOR_EXECUTOR: &[libc::c_long] = &[
    libc::SYS_getpriority,
    libc::SYS_ppoll,
    libc::SYS_recvfrom,
    libc::SYS_recvmsg,
    libc::SYS_sysinfo,
];

/// The only ioctl(2) of an executor: it lists the pages that a process has (Linux' Documentation/admin-guide/mm/pagemap.rst).
const PAGEMAP_SCAN: u64 = 0xc060_6610;

type Rules = BTreeMap<libc::c_long, Vec<SeccompRule>>;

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
    install(rules(FOR_FILES)?)
}

/// The same for the first thread of an executor. It can also make threads, which are confined like itself.
///
/// # Errors
/// See [`to_what_is_open`].
pub fn as_executor() -> Result<(), ConfineError> {
    let (mut rules, thread) = (rules(FOR_EXECUTOR)?, libc::CLONE_THREAD as u64);
    let is = |argument: u8, value: u64| condition(argument, SeccompCmpOp::Eq, value);
    for (call, conditions) in [
        (
            libc::SYS_clone,
            vec![condition(0, SeccompCmpOp::MaskedEq(thread), thread)?],
        ),
        (libc::SYS_fcntl, vec![is(1, libc::F_GETFD as u64)?]),
        (libc::SYS_ioctl, vec![is(1, PAGEMAP_SCAN)?]),
        (libc::SYS_prctl, vec![is(0, libc::PR_SET_NAME as u64)?]),
        (
            libc::SYS_setpriority,
            vec![is(0, libc::PRIO_PROCESS.into())?, is(1, 0)?],
        ),
    ] {
        rules.insert(call, vec![SeccompRule::new(conditions)?]);
    }
    install(rules)
}

fn condition(argument: u8, comparison: SeccompCmpOp, value: u64) -> Result<SeccompCondition, ConfineError> {
    Ok(SeccompCondition::new(
        argument,
        SeccompCmpArgLen::Dword,
        comparison,
        value,
    )?)
}

fn rules(further: &[libc::c_long]) -> Result<Rules, ConfineError> {
    let mut rules: Rules = ALLOWED.iter().chain(further).map(|call| (*call, Vec::new())).collect();
    // abort(3) signals its own process.
    let own = condition(0, SeccompCmpOp::Eq, std::process::id().into())?;
    rules.insert(libc::SYS_tgkill, vec![SeccompRule::new(vec![own])?]);
    Ok(rules)
}

fn install(rules: Rules) -> Result<(), ConfineError> {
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
    fn an_executor_makes_threads_that_get_nothing_new_either() {
        let (socket, parent) = (UdpSocket::bind("127.0.0.1:0").unwrap(), getppid());
        let attempts = move || -> [io::Result<()>; 7] {
            [
                File::open("/proc/self/exe").map(drop),
                UdpSocket::bind("127.0.0.1:0").map(drop),
                socket.set_nonblocking(true),
                socket.try_clone().map(drop),
                Command::new("true").status().map(drop),
                kill(parent, None).map_err(io::Error::from),
                nix::sys::prctl::set_pdeathsig(None).map_err(io::Error::from),
            ]
        };
        let confined = std::thread::spawn(move || {
            as_executor().unwrap();
            std::thread::spawn(attempts).join().unwrap()
        });
        let errors = confined.join().unwrap().map(|it| it.unwrap_err().raw_os_error());
        assert_eq!(errors, [Some(libc::ENOSYS); 7]);
    }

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
