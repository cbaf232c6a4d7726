//! The thread that finishes drafts while the guest runs. The guest may wait for it, so it has the usual priority.

#![allow(clippy::must_use_candidate)] // only our own crates use it

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use super::ahead::{Begun, Rest};
use super::{Ahead, LocalCopy, Taken};
use crate::checkpoint::Draft;

const LOOK_EVERY: Duration = Duration::from_millis(1);

/// A draft, and whether this node uploads it.
type Job = (Begun, bool);

/// For the main loop.
pub enum News {
    /// More of a draft is on the disk.
    More,
    /// [`Drafter::collect`] has a draft. It is here, too, if this node uploads it.
    Done(Option<Arc<Draft>>),
}

/// What the thread shares with the others.
#[derive(Default)]
pub struct Progress {
    news: Mutex<Option<News>>,
    /// The present draft waits for the disk or for its digest.
    is_long: AtomicBool,
    ends: AtomicBool,
}

impl Progress {
    /// The newest ones, for the caller to take.
    pub fn news(&self) -> MutexGuard<'_, Option<News>> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How long [`Drafter::collect`] waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// It does not.
    Never,
    /// Only for a draft that waits for nothing itself.
    Briefly,
    /// For any draft. Its digest must be complete.
    UntilDone,
}

/// The thread's handle. Dropping it gives up the present draft.
pub struct Drafter {
    thread: Option<(Sender<Job>, JoinHandle<()>)>,
    done: Receiver<Taken>,
    progress: Arc<Progress>,
    is_busy: bool,
}

impl Drafter {
    /// # Panics
    /// The host cannot make a thread.
    pub fn start(copy: Arc<LocalCopy>) -> Drafter {
        let ((jobs, queue), (give, done)) = (channel::<Job>(), channel()); // each has one draft at most
        let progress = Arc::<Progress>::default();
        let shared = Arc::clone(&progress);
        let work = move || {
            let mut ahead = Ahead::default();
            for (begun, uploads) in queue {
                let goes_on = || {
                    shared.is_long.store(true, Ordering::Relaxed);
                    *shared.news() = uploads.then_some(News::More);
                    !shared.ends.load(Ordering::Relaxed)
                };
                let wait = || goes_on().then(|| std::thread::sleep(LOOK_EVERY)).is_some();
                let write_back = || goes_on().then(|| copy.file.write_back()).is_some();
                let Some(taken) = ahead.finish(&copy, begun, write_back, wait) else {
                    return;
                };
                taken.flaw.iter().for_each(|flaw| tracing::error!("{flaw}"));
                let draft = (uploads && taken.flaw.is_none()).then(|| Arc::clone(&taken.snapshot));
                let _ = give.send(taken); // the handle outlives this thread
                *shared.news() = Some(News::Done(draft));
            }
        };
        let thread = std::thread::Builder::new().name("draft".into()).spawn(work);
        Drafter {
            thread: Some((jobs, thread.expect("a node needs threads"))),
            done,
            progress,
            is_busy: false,
        }
    }

    /// For the main loop.
    pub fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// Whether it has a draft that was not collected. It takes no other one meanwhile.
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Hands over a draft, which this node perhaps `uploads`.
    pub fn finish(&mut self, begun: Begun, uploads: bool) {
        self.progress.is_long.store(false, Ordering::Relaxed);
        self.is_busy = true;
        if let Some((jobs, _)) = &self.thread {
            let _ = jobs.send((begun, uploads)); // `collect` finds that the thread is gone
        }
    }

    /// The draft, if it is finished.
    ///
    /// # Panics
    /// The thread has panicked.
    pub fn collect(&mut self, wait: Wait) -> Option<Taken> {
        while self.is_busy {
            let waits =
                wait == Wait::UntilDone || wait == Wait::Briefly && !self.progress.is_long.load(Ordering::Relaxed);
            match self.done.recv_timeout(if waits { LOOK_EVERY } else { Duration::ZERO }) {
                Err(RecvTimeoutError::Timeout) if waits => {}
                Err(RecvTimeoutError::Timeout) => break,
                taken => {
                    self.is_busy = false;
                    return Some(taken.expect("the thread for drafts runs")).filter(|taken| taken.flaw.is_none());
                }
            }
        }
        None
    }
}

impl Drop for Drafter {
    fn drop(&mut self) {
        self.progress.ends.store(true, Ordering::Relaxed);
        if let Some((jobs, thread)) = self.thread.take() {
            drop(jobs);
            let _ = thread.join(); // a panic was reported by the panic hook already
        }
        *self.progress.news() = None;
    }
}
