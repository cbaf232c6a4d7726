//! Writes down in which entry a thread that runs the guest has crashed. The process then dies of its signal as it would have.
//!
//! A handler cannot go on instead: the CPU engine's C code may have damaged any memory.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering::Relaxed};

use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, raise, sigaction};
use serde::{Deserialize, Serialize};

const SIGNALS: [Signal; 5] = [
    Signal::SIGSEGV,
    Signal::SIGBUS,
    Signal::SIGILL,
    Signal::SIGFPE,
    Signal::SIGABRT,
];
/// Three numbers of 64 bits.
const LINE_BYTES_MAX: usize = 64;

/// Those of [`SIGNALS`] before ours.
static FORMER: OnceLock<Vec<SigAction>> = OnceLock::new();
/// The descriptor of the [`Watch`]'s file, or -1.
static FILE: AtomicI32 = AtomicI32::new(-1);
/// The fields of a [`Crash`] if there were one now. The index is 0 between entries.
static NOW: [AtomicU64; 3] = [const { AtomicU64::new(0) }; 3];

thread_local! {
    static RUNS_GUEST: Cell<bool> = const { Cell::new(false) };
}

/// One line of the file: these numbers, in decimal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    /// The entry.
    pub index: u64,
    /// The beginning of its chain hash: after a recovery, another entry may have that index.
    pub chain: u64,
    /// How many of its outputs had left.
    pub outputs: u64,
}

impl Crash {
    /// `None`: the line is damaged.
    #[must_use]
    pub fn parse(line: &str) -> Option<Crash> {
        let numbers: Result<Vec<u64>, _> = line.split(' ').map(str::parse).collect();
        let [index, chain, outputs] = numbers.ok()?.try_into().ok()?;
        Some(Crash { index, chain, outputs })
    }
}

/// Crashes of the calling thread count from now on.
pub fn runs_guest() {
    RUNS_GUEST.set(true);
}

/// Crashes are appended to a file while this lives. A process has one at a time.
#[derive(Debug)]
pub struct Watch(File);

impl Watch {
    /// # Errors
    /// The kernel refuses a handler.
    pub fn start(file: File) -> io::Result<Watch> {
        if FORMER.get().is_none() {
            let flags = SaFlags::SA_SIGINFO | SaFlags::SA_ONSTACK;
            let ours = SigAction::new(SigHandler::SigAction(handle), flags, SigSet::empty());
            // SAFETY: `handle` neither allocates nor locks, and makes only calls that signal-safety(7) lists.
            let former = SIGNALS.into_iter().map(|signal| unsafe { sigaction(signal, &ours) });
            let _ = FORMER.set(former.collect::<Result<_, _>>()?); // it was empty just now
        }
        FILE.store(file.as_raw_fd(), Relaxed);
        Ok(Watch(file))
    }

    /// This entry begins.
    pub fn begin(&self, index: u64, chain: u64) {
        NOW.iter()
            .zip([index, chain, 0])
            .for_each(|(field, value)| field.store(value, Relaxed));
    }

    /// One of its outputs leaves.
    pub fn count_output(&self) {
        NOW[2].fetch_add(1, Relaxed);
    }

    /// It has ended.
    pub fn end(&self) {
        NOW[0].store(0, Relaxed);
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = FILE.compare_exchange(self.0.as_raw_fd(), -1, Relaxed, Relaxed); // a later one has begun
    }
}

extern "C" fn handle(number: libc::c_int, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    // SAFETY: with SA_SIGINFO, the kernel passes a valid siginfo_t.
    let code = unsafe { (*info).si_code };
    // A fault has a positive code, and abort(3) signals its own thread. systemd's watchdog signals the process.
    let (is_fault, is_abort) = (code > 0, code == libc::SI_TKILL);
    if (is_fault || is_abort) && RUNS_GUEST.get() {
        write_down();
    }
    let default = SigAction::new(SigHandler::SigDfl, SaFlags::empty(), SigSet::empty());
    let Some((at, signal)) = SIGNALS
        .into_iter()
        .enumerate()
        .find(|(_, it)| *it as libc::c_int == number)
    else {
        return;
    };
    // A fault happens again on return, and Rust's own handler then reports an overflow of the stack.
    let next = FORMER.get().filter(|_| is_fault).map_or(&default, |former| &former[at]);
    // SAFETY: that is the default action, or the one that was in force before.
    let _ = unsafe { sigaction(signal, next) };
    if !is_fault {
        let _ = raise(signal); // it ends the process when this handler returns
    }
}

/// Only for the first thread that crashes in an entry.
fn write_down() {
    let (index, descriptor) = (NOW[0].swap(0, Relaxed), FILE.load(Relaxed));
    if index == 0 || descriptor < 0 {
        return;
    }
    let mut line = io::Cursor::new([0; LINE_BYTES_MAX]);
    let _ = writeln!(line, "{index} {} {}", NOW[1].load(Relaxed), NOW[2].load(Relaxed)); // it fits
    // SAFETY: the executor is in an entry, and holds the `Watch` that keeps this descriptor open.
    let file = unsafe { BorrowedFd::borrow_raw(descriptor) };
    let _ = nix::unistd::write(file, &line.get_ref()[..line.position() as usize]); // nothing else can be done
}
