//! The thread that waits for the node's disk: it keeps checkpoints, synchronizes and trims the journal, mends blocks and frees space.
//!
//! It also reads all blocks, slowly and once a day, so that damage is found while the database can still mend it.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_protocol::log::{Entry, Index, LogError};
use quorate_store::copies::Holders;
use quorate_store::transfer::{At, Page, Picked};
use quorate_store::{self as store, AnyLog, Missing, Store};
use tokio::runtime::Runtime;
use tracing::{debug, error, warn};

use super::index::Record;
use super::journal::Journal;
use super::{LocalCopy, Taken};
use crate::checkpoint::LoadError;
use crate::checkpoint::load::take_all;

/// The journal is synchronized this often.
const TICK: Duration = Duration::from_secs(1);
/// Blocks that are read for damage at each tick: 8 MiB, so 100 GB take less than four hours.
const SCRUBBED_AT_ONCE: usize = 2048;
/// From the start to the first time that all are read, and from then to the next.
const SCRUB_FIRST: Duration = Duration::from_secs(10);
const SCRUB_EVERY: Duration = Duration::from_secs(86_400);
/// How long the database is tried for a damaged block, and how long its reader waits.
const TIMEOUT: Duration = Duration::from_secs(10);
const MEND_WITHIN: Duration = Duration::from_secs(60);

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
    Mend(u32, SyncSender<bool>),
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

// Release 0.2.0 offered both.
impl std::panic::UnwindSafe for Keeping {}
impl std::panic::RefUnwindSafe for Keeping {}

impl Keeping {
    /// See [`Journal::append`].
    pub fn runs(&self, entry: &Entry) {
        self.journal.append(entry);
    }

    /// The nodes may confirm this snapshot, which needs it on most disks.
    #[doc(hidden)]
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
    ///
    /// # Errors
    /// The journal cannot be written, or the host cannot make a thread.
    pub fn start(
        copy: Arc<LocalCopy>,
        (start, incarnation): (&Entry, u64),
        source: Source,
        begin: fn(),
    ) -> io::Result<Copier> {
        Copier::start_as(copy, (start, incarnation), (source, None, false), begin)
    }

    /// The same for a copy that `is_listed`: the store lists its checkpoints, and has no blocks itself.
    ///
    /// # Errors
    /// See [`Copier::start`].
    #[doc(hidden)]
    pub fn start_as(
        copy: Arc<LocalCopy>,
        (start, incarnation): (&Entry, u64),
        (source, holders, is_listed): (Source, Option<Holders>, bool),
        begin: fn(),
    ) -> io::Result<Copier> {
        copy.is_listed.store(is_listed, Ordering::Relaxed);
        let journal = Arc::new(Journal::open(&copy.directory, start, incarnation)?);
        let (jobs, queue) = channel();
        let asks = jobs.clone();
        copy.file.mend_by(Arc::new(move |slot| {
            let (reply, answer) = sync_channel(1);
            asks.send(Job::Mend(slot, reply)).is_ok() && answer.recv_timeout(MEND_WITHIN) == Ok(true)
        }));
        let mut work = Work {
            copy: Arc::clone(&copy),
            journal: Arc::clone(&journal),
            source,
            holders,
            store: None,
            scrub: (Instant::now() + SCRUB_FIRST, 0),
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
    holders: Option<Holders>,
    /// Once it was needed.
    store: Option<(AnyLog, Runtime)>,
    /// When more blocks are read for damage, and from which key on.
    scrub: (Instant, u64),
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
        let mut due = Instant::now() + TICK;
        loop {
            let first = match queue.recv_timeout(due.saturating_duration_since(Instant::now())) {
                Err(RecvTimeoutError::Timeout) => None,
                job => Some(job.unwrap_or(Job::End)),
            };
            let (mut newest, mut next, mut ends) = (None, None, false);
            for job in first.into_iter().chain(queue.try_iter()) {
                match job {
                    Job::Prepare(taken) => next = Some(taken),
                    Job::Keep(taken) => (newest, next) = (Some(taken), None),
                    Job::Mend(slot, reply) => drop(reply.send(self.mend_slot(slot))),
                    Job::End => ends = true,
                }
            }
            let has_kept = newest.map(|taken| self.keep(*taken)).is_some();
            if ends {
                return;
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
                closed.insert((store.with_holders(self.holders.clone()), runtime))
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
        if Instant::now() < self.scrub.0 {
            return Ok(());
        }
        let records = self.copy.state().runs.from(self.scrub.1)?;
        let records = records.take(SCRUBBED_AT_ONCE).collect::<io::Result<Vec<Record>>>()?;
        self.scrub = match records.last() {
            Some(last) => (self.scrub.0, last.key() + 1),
            None => (Instant::now() + SCRUB_EVERY, 0),
        };
        let is_damaged = |record: &&Record| record.is_filled() && super::read(&self.copy.file, record).is_none();
        self.mend(&records.iter().filter(is_damaged).copied().collect::<Vec<_>>())
    }

    fn condition_after(&self, ticked: &io::Result<()>) -> Condition {
        if self
            .copy
            .directory
            .lacks_files(&self.copy.id, self.copy.state().runs.names())
        {
            return Condition::Removed;
        }
        let journal = self
            .journal
            .has_failed()
            .then(|| "the journal cannot be written".to_owned());
        let why = self.unkept.clone().or(ticked.as_ref().err().map(ToString::to_string));
        why.or(journal).map_or(Condition::Whole, Condition::Incomplete)
    }

    fn report(&mut self, result: io::Result<()>) {
        let before = std::mem::replace(&mut self.failure, result.as_ref().err().map(io::Error::kind));
        if let Some(error) = result.err().filter(|_| before != self.failure) {
            let directory = self.copy.directory.path().display();
            error!(%error, %directory, "the node's copy of the machine is incomplete");
        }
    }

    /// Somebody cannot read this slot. Damage seldom comes alone, so the blocks that follow it are mended, too.
    fn mend_slot(&mut self, slot: u32) -> bool {
        let records = self.copy.state().runs.from(0);
        let records = records
            .into_iter()
            .flatten()
            .map_while(Result::ok)
            .filter(Record::is_filled);
        let near = records.skip_while(|record| record.slot != slot).take(SCRUBBED_AT_ONCE);
        let damaged: Vec<Record> = near
            .filter(|record| super::read(&self.copy.file, record).is_none())
            .collect();
        let mended = self.mend(&damaged);
        let is_mended = mended.is_ok();
        self.report(mended);
        is_mended
    }

    /// Fetches the contents of `damaged` blocks, and writes them where they belong.
    fn mend(&mut self, damaged: &[Record]) -> io::Result<()> {
        if damaged.is_empty() {
            return Ok(());
        }
        let (copy, mut slots) = (Arc::clone(&self.copy), damaged.iter().map(|record| record.slot));
        let store_again = |page: Page| {
            let mut blocks = page.into_iter().filter_map(|(_, bytes)| bytes).zip(slots.by_ref());
            blocks.try_for_each(|(bytes, slot)| copy.file.store(slot, &bytes).map_err(LoadError::Copy))
        };
        let (index, places) = (copy.checkpoint().unwrap_or_default(), damaged.iter().map(|it| it.place));
        let mended = self.ask(async |store| take_all(Picked(At(store, index), places), index, store_again).await);
        mended.map_err(|error| io::Error::other(format!("a damaged block cannot be fetched again: {error}")))?;
        let blocks = damaged.len();
        warn!(
            blocks,
            "damaged blocks of the node's copy were fetched again; check this host's disk"
        );
        self.copy.file.sync()
    }
}
