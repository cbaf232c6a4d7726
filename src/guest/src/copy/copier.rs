//! The thread that waits for the node's disk: it keeps checkpoints, synchronizes and trims the journal, and frees space.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_protocol::log::{Entry, Index, LogError};
use quorate_store::copies::Holders;
use quorate_store::{self as store, AnyLog, Missing, Store};
use tokio::runtime::Runtime;
use tracing::{debug, error, warn};

use super::journal::Journal;
use super::scrub::Scrubber;
use super::write_back::WRITE_BACK_EVERY;
use super::{LocalCopy, Taken};
use crate::checkpoint::LoadError;

/// The journal is synchronized this often.
const TICK: Duration = Duration::from_secs(1);
/// How long the database is tried.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Where damaged blocks come from.
#[derive(Debug, Clone)]
pub struct Source {
    /// The database.
    pub url: String,
    /// The machine's name there.
    pub machine: String,
    /// Whether the machine has checkpoints.
    pub has_checkpoints: bool,
}

/// Whether a copy has all that the node runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Condition {
    /// It has.
    #[default]
    Whole,
    /// It has not, for this reason. That may pass.
    Incomplete(String),
    /// Somebody has removed files of it. The node has to load the machine again.
    Removed,
}

enum Job {
    Prepare(Box<Taken>),
    Keep(Box<Taken>),
    End,
}

/// The thread's handle. Dropping it waits for a checkpoint that is being kept.
pub struct Copier {
    keeping: Keeping,
    condition: Arc<Mutex<Condition>>,
    thread: Option<JoinHandle<()>>,
}

/// What the executor has of it. Nothing here opens a file.
#[derive(Clone)]
pub struct Keeping {
    journal: Arc<Journal>,
    /// At most one job waits for each checkpoint, and the thread skips all but the newest.
    jobs: Sender<Job>,
    copy: Arc<LocalCopy>,
}

impl Keeping {
    /// See [`Journal::append`].
    pub fn runs(&self, entry: &Entry) {
        self.journal.append(entry);
    }

    /// The nodes may confirm this snapshot, which needs it on most disks.
    pub fn prepare(&self, taken: &Taken) {
        if self.copy.is_listed() {
            let _ = self.jobs.send(Job::Prepare(Box::new(taken.clone()))); // the node is ending
        }
    }

    /// The nodes have confirmed this snapshot.
    pub fn keep(&self, taken: Taken) {
        let _ = self.jobs.send(Job::Keep(Box::new(taken))); // the node is ending
    }
}

impl Copier {
    /// Starts the thread, for a node that starts after `start` as this `incarnation`. `begin` runs on it first.
    /// If the copy `is_listed`, the store lists its checkpoints, and has no blocks itself.
    ///
    /// # Errors
    /// The journal cannot be written, or the host cannot make a thread.
    pub fn start(
        copy: Arc<LocalCopy>,
        (start, incarnation): (&Entry, u64),
        (source, holders, is_listed): (Source, Option<Holders>, bool),
        begin: fn(),
    ) -> io::Result<Copier> {
        copy.is_listed.store(is_listed, Ordering::Relaxed);
        let journal = Arc::new(Journal::open(&copy.directory, start, incarnation)?);
        let (jobs, queue) = channel();
        let scrubber = Scrubber::start(Arc::clone(&copy), source.clone(), holders, begin)?;
        let mut work = Work {
            copy: Arc::clone(&copy),
            journal: Arc::clone(&journal),
            source,
            _scrubber: scrubber,
            store: None,
            failure: None,
            unkept: None,
            condition: Arc::default(),
        };
        let condition = Arc::clone(&work.condition);
        let thread = std::thread::Builder::new().name("copy".into()).spawn(move || {
            begin();
            work.run(&queue);
        })?;
        Ok(Copier {
            keeping: Keeping { journal, jobs, copy },
            condition,
            thread: Some(thread),
        })
    }

    /// For the executor.
    #[must_use]
    pub fn keeping(&self) -> Keeping {
        self.keeping.clone()
    }

    /// What it keeps.
    #[must_use]
    pub fn copy(&self) -> &LocalCopy {
        &self.keeping.copy
    }

    /// As of a second ago.
    #[must_use]
    pub fn condition(&self) -> Condition {
        self.condition.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Tells the thread to end, without waiting for it: dropping does that.
    pub fn give_up(&self) {
        let _ = self.keeping.jobs.send(Job::End); // it has ended
    }

    /// The executor has ended: see [`Journal::close`].
    pub fn close(self) {
        let journal = Arc::clone(&self.keeping.journal);
        drop(self);
        if let Err(error) = journal.close() {
            warn!(%error, "the journal cannot be synced to disk");
        }
    }
}

impl Drop for Copier {
    fn drop(&mut self) {
        self.give_up();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join(); // a panic was reported by the panic hook already
        }
    }
}

struct Work {
    copy: Arc<LocalCopy>,
    journal: Arc<Journal>,
    source: Source,
    _scrubber: Scrubber,
    /// Once it was needed.
    store: Option<(AnyLog, Runtime)>,
    /// What was reported last.
    failure: Option<io::ErrorKind>,
    /// Why the newest checkpoint was not kept.
    unkept: Option<String>,
    condition: Arc<Mutex<Condition>>,
}

impl Work {
    fn run(&mut self, queue: &Receiver<Job>) {
        let settled = self.copy.settle();
        self.report(settled);
        let (mut due, mut busy_until) = (Instant::now() + TICK, Instant::now());
        loop {
            if self.copy.write_back_piece() {
                busy_until = Instant::now() + 10 * TICK;
            }
            let longest = if Instant::now() < busy_until {
                WRITE_BACK_EVERY
            } else {
                TICK / 4
            };
            let first = match queue.recv_timeout(due.saturating_duration_since(Instant::now()).min(longest)) {
                Err(RecvTimeoutError::Timeout) => None,
                job => Some(job.unwrap_or(Job::End)),
            };
            let (mut newest, mut next, mut ends) = (None, None, false);
            for job in first.into_iter().chain(queue.try_iter()) {
                match job {
                    Job::Prepare(taken) => next = Some(taken),
                    Job::Keep(taken) => (newest, next) = (Some(taken), None),

                    Job::End => ends = true,
                }
            }
            let has_kept = newest.map(|taken| self.keep(*taken)).is_some();
            if ends {
                let written = self.copy.directory.put_back(&self.copy.id, &self.copy.file);
                return self.report(written);
            }
            if let Some(taken) = next {
                let prepared = self.copy.prepare(&taken);
                self.note_unkept(taken.snapshot.index, prepared);
            }
            if has_kept {
                let retired = self.retire();
                self.report(retired);
            }
            if Instant::now() >= due {
                let ticked = self.tick();
                let condition = self.condition_after(&ticked);
                *self.condition.lock().unwrap_or_else(PoisonError::into_inner) = condition;
                self.report(ticked);
                due = Instant::now() + TICK;
            }
        }
    }

    fn keep(&mut self, taken: Taken) {
        let (index, begun) = (taken.snapshot.index, Instant::now());
        // First the votes for it, which a database needs that is written from this copy.
        self.note_unkept(index, self.journal.sync().and_then(|()| self.copy.keep(taken)));
        if self.unkept.is_none() {
            debug!(
                entry = index.0,
                ms = begun.elapsed().as_millis(),
                "checkpoint saved locally"
            );
        }
    }

    fn note_unkept(&mut self, index: Index, kept: io::Result<()>) {
        let log =
            |error: &io::Error| error!(entry = index.0, %error, "this node cannot save the checkpoint to its disk");
        let failure = kept.inspect_err(log).err();
        self.unkept = failure.map(|error| format!("the checkpoint cannot be saved locally: {error}"));
    }

    fn ask<T>(&mut self, question: impl AsyncFnOnce(&AnyLog) -> Result<T, LoadError>) -> io::Result<T> {
        let (store, runtime) = match &mut self.store {
            Some(open) => open,
            closed => {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                let open = store::open(&self.source.url, &self.source.machine, TIMEOUT, Missing::Refuse);
                let store = runtime.block_on(open).map_err(io::Error::other)?;
                closed.insert((store, runtime))
            }
        };
        let answer = runtime.block_on(question(store)).map_err(io::Error::other);
        self.store.take_if(|_| answer.is_err() || !self.copy.is_listed());
        answer
    }

    /// Removes the earlier checkpoints that the store does not list any more.
    fn retire(&mut self) -> io::Result<()> {
        let (copy, mut agreed) = (Arc::clone(&self.copy), None);
        if !copy.directory.checkpoints().indexes().is_empty() {
            let listed = async |store: &AnyLog| {
                let late = || LogError::Unavailable("no answer".to_owned());
                Ok(tokio::time::timeout(TICK, store.agreed()).await.map_err(|_| late())??)
            };
            let Ok(listed) = self.ask(listed) else { return Ok(()) }; // the next checkpoint makes up for it
            agreed = Some(listed);
        }
        copy.retire(agreed.as_deref())
    }

    fn tick(&mut self) -> io::Result<()> {
        self.journal.sync()?;
        self.journal.trim(self.copy.checkpoint(), self.source.has_checkpoints)?;
        self.copy.shrink();
        self.copy.give_way(&mut self.copy.state(), 0)
    }

    fn condition_after(&self, ticked: &io::Result<()>) -> Condition {
        if self.copy.directory.lacks_files(&self.copy.id) {
            return Condition::Removed;
        }
        let journal = self
            .journal
            .has_failed()
            .then(|| "the journal cannot be written".to_owned());
        let why = self.unkept.clone().or(ticked.as_ref().err().map(ToString::to_string));
        why.or(journal)
            .or_else(|| self.copy.directory.notes().summary())
            .map_or(Condition::Whole, Condition::Incomplete)
    }

    fn report(&mut self, result: io::Result<()>) {
        let before = std::mem::replace(&mut self.failure, result.as_ref().err().map(io::Error::kind));
        if let Some(error) = result.err().filter(|_| before != self.failure) {
            let directory = self.copy.directory.path().display();
            error!(%error, %directory, "the node's copy of the machine is incomplete");
        }
    }
}
