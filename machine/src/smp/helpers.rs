//! Hands the runs of a parallel phase to other threads.
//!
//! The machine starts no thread: its owner lends it some, as [`Helper`]s. The machine's own thread does every job that no helper has
//! begun. So it never waits for a helper that the host does not run, and without helpers it computes the same.

use super::job::Job;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Thread};

/// A thread that waits looks so often before it offers the host's processor to others: a few microseconds.
const SPINS: u32 = 100;
/// It does that so often before it sleeps. To wake it takes longer than most phases.
const YIELDS: u32 = 200;

/// States of a [`Slot`], which is at first empty.
const POSTED: u8 = 1;
const BEGUN: u8 = 2;
const DONE: u8 = 3;

/// The place of one processor's job. Threads write to it, so it has lines of the host's cache to itself.
#[derive(Default)]
#[repr(align(128))]
struct Slot {
    state: AtomicU8,
    job: Mutex<Option<Job>>,
    /// The helper that serves it, once that has begun to.
    helper: OnceLock<Thread>,
}

#[derive(Default)]
struct Shared {
    slots: [Slot; crate::CPUS_MAX as usize],
    closed: AtomicBool,
}

/// The machine's side.
#[derive(Default)]
pub(super) struct Jobs(Arc<Shared>);

/// Lets one more thread run processors of a machine; see [`Machine::helpers`](crate::Machine::helpers).
pub struct Helper {
    shared: Arc<Shared>,
    /// Always the same processors: their code and data are in this thread's caches.
    numbers: Vec<usize>,
}

impl Helper {
    /// Waits for work and does it. Call it again and again, on one thread, until it returns false: the machine is gone.
    pub fn help(&self) -> bool {
        let Helper { shared, numbers } = self;
        let slots = || numbers.iter().map(|&number| &shared.slots[number]);
        for slot in slots() {
            slot.helper.get_or_init(thread::current);
        }
        let is_wanted = || slots().any(|slot| slot.state.load(SeqCst) == POSTED) || shared.closed.load(SeqCst);
        if !soon(is_wanted) {
            thread::park();
        }
        slots().for_each(Slot::work);
        !shared.closed.load(SeqCst)
    }
}

impl Jobs {
    /// Helpers for a machine with `count` processors that may use so many `threads`, its own included.
    pub(super) fn helpers(&self, count: usize, threads: usize) -> Vec<Helper> {
        let helper = |first| Helper {
            shared: Arc::clone(&self.0),
            numbers: (first..count).step_by(threads - 1).rev().collect(),
        };
        (1..threads.min(count)).map(helper).collect()
    }

    /// Offers the job of processor `number`.
    pub(super) fn post(&self, number: usize, job: Job) {
        let slot = &self.0.slots[number];
        *slot.job() = Some(job);
        slot.state.store(POSTED, SeqCst);
        slot.ring();
    }

    /// Does that job, unless a helper has begun it.
    pub(super) fn work(&self, number: usize) {
        self.0.slots[number].work();
    }

    /// Waits until that job is done.
    pub(super) fn collect(&self, number: usize) -> Job {
        let slot = &self.0.slots[number];
        while !soon(|| slot.state.load(SeqCst) == DONE) {
            drop(slot.job()); // sleeps while the helper works
        }
        slot.job().take().expect("it was posted")
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        self.0.closed.store(true, SeqCst);
        self.0.slots.iter().for_each(Slot::ring);
    }
}

impl Slot {
    fn work(&self) {
        if self.state.compare_exchange(POSTED, BEGUN, SeqCst, SeqCst).is_ok() {
            self.job().as_mut().expect("it was posted").run();
            self.state.store(DONE, SeqCst);
        }
    }

    fn ring(&self) {
        if let Some(helper) = self.helper.get() {
            helper.unpark();
        }
    }

    /// A job catches its panics, so it is always whole.
    fn job(&self) -> MutexGuard<'_, Option<Job>> {
        self.job.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits a short while without sleeping; whether `is_ready` came true.
fn soon(is_ready: impl Fn() -> bool) -> bool {
    for _ in 0..YIELDS {
        for _ in 0..SPINS {
            if is_ready() {
                return true;
            }
            std::hint::spin_loop();
        }
        thread::yield_now();
    }
    false
}
