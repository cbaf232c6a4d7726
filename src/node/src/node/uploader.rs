//! Stores snapshots in the background, on a separate thread with its own connection.
//!
//! One snapshot is stored at a time, in small statements. After each statement, the thread pauses for as long as the
//! statement took. So appends get at least half of the database's time, and the executor never waits long for a processor.
//! It makes no pauses while the guest's disks would wait for them, except on SQLite, where a statement locks appends out.
//! Of the snapshots that come meanwhile, only the newest one waits.

use std::cell::Cell;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_guest::checkpoint::{Draft, cannot_follow, confirm_copies, retire, store_at_pace};
use quorate_host::space;
use quorate_protocol::log::{Index, LogError, NodeId};
use quorate_protocol::replica::CHECKPOINT_BYTES;
use quorate_store::checkpoints::{AGREED, Store};
use quorate_store::copies::Holders;
use quorate_store::{self as store, AnyLog, Missing, Removal, Retention};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, info, warn};

use crate::node::scheduling::yield_to_others;

/// How long a statement of the upload is tried.
const TIMEOUT: Duration = Duration::from_secs(30);
/// What is not needed any more is removed at most this often, once all of it is gone.
const RETIRE_EVERY: Duration = Duration::from_secs(30);
/// Pages removed before a job is looked for.
const PAGES_AT_ONCE: usize = 2;
/// An upload says this often that it gets on.
const SAY_EVERY: Duration = Duration::from_secs(1);

/// How storing a snapshot goes, or ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Uploaded {
    /// It is in the database, whole.
    Whole {
        /// At this entry.
        index: Index,
        /// Its digest.
        digest: [u8; 32],
        /// Blocks it brought.
        blocks: u64,
        /// How long that took, in milliseconds.
        ms: u64,
    },
    /// It is not: another one is being stored, or the database failed.
    GivenUp(Index),
    /// It is not: the checkpoint that it builds on is lost. The next snapshot must contain everything.
    BaseLost(Index),
    /// More of it is in the database.
    More,
}

/// Where checkpoints go.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    /// The database.
    pub url: String,
    /// The machine's name there.
    pub machine: String,
    /// This node.
    pub me: NodeId,
    /// Which checkpoints are kept.
    pub retention: Retention,
}

/// Removing what is old.
struct Clearing {
    removal: Removal,
    /// Where nodes that are out were found wrong; `None`: there is nothing to remove now.
    evicted: Option<Vec<Index>>,
    next: Instant,
    /// How long the next upload may wait for it: as long as the last one took.
    share: Duration,
}

impl Clearing {
    fn new() -> Clearing {
        Clearing {
            removal: Removal::default(),
            evicted: None,
            next: Instant::now() + RETIRE_EVERY,
            share: Duration::ZERO,
        }
    }

    /// Another checkpoint counts: older ones can go. `evicted`: see [`Retention::oldest`].
    fn begin(&mut self, evicted: Vec<Index>) {
        if Instant::now() >= self.next {
            self.evicted = Some(evicted);
        }
    }

    /// Takes its turn before an upload. While the guest writes much, one upload follows the other, and nothing else would ever be removed.
    async fn catch_up(&mut self, store: &AnyLog, retention: Retention, shared: &Shared, report: &impl Fn(Uploaded)) {
        let (begun, mut said_at) = (Instant::now(), Instant::now());
        while self.evicted.is_some() && begun.elapsed() < self.share && !shared.hurries.load(Ordering::Relaxed) {
            self.go_on(store, retention, store.has_one_writer()).await;
            if self.evicted.is_some() && said_at.elapsed() >= SAY_EVERY {
                said_at = Instant::now();
                report(Uploaded::More);
            }
        }
    }

    /// Remove a little more of it. If it `pauses`, it leaves the database alone for half of the time.
    async fn go_on(&mut self, store: &AnyLog, retention: Retention, pauses: bool) {
        let evicted = self.evicted.as_deref().unwrap_or_default();
        let sleep = |took| tokio::time::sleep(if pauses { took } else { Duration::ZERO });
        let done = retire(store, retention, evicted, &mut self.removal, PAGES_AT_ONCE, sleep).await;
        if let Err(error) = &done {
            warn!(%error, "old checkpoints and entries could not be removed; trying again later");
        }
        if done != Ok(false) {
            self.evicted = None;
            self.next = Instant::now() + RETIRE_EVERY;
        }
    }
}

enum Job {
    /// See [`Shared::next`].
    Store,
    Agree(Index, Vec<Index>),
}

#[derive(Default)]
struct Shared {
    /// The draft to be stored next.
    next: Mutex<Option<Arc<Draft>>>,
    /// There are no pauses.
    hurries: AtomicBool,
    /// Each node has the blocks in its copy, and the store needs none.
    is_on_nodes: bool,
    holders: Option<Holders>,
}

impl Shared {
    /// A history on this host's disk gives way to the guest. The built-in store's members see to that themselves.
    fn retention(&self, target: &Target) -> Retention {
        let copy = self
            .holders
            .as_ref()
            .filter(|_| self.is_on_nodes)
            .map(|holders| &*holders.own.0);
        match copy.or(target.url.strip_prefix("sqlite:").map(Path::new)) {
            Some(path) if space::is_short(path, 0) => Retention {
                count: 1,
                bytes: 0,
                ..target.retention
            },
            _ => target.retention,
        }
    }

    fn next(&self) -> MutexGuard<'_, Option<Arc<Draft>>> {
        self.next.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The thread's handle.
pub(crate) struct Uploader {
    jobs: mpsc::Sender<Job>,
    shared: Arc<Shared>,
    /// Dropped: the thread ends at once.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Uploader {
    pub(super) fn start_as(
        (target, holders): (Target, Option<Holders>),
        is_on_nodes: bool,
        report: impl Fn(Uploaded) + Send + 'static,
    ) -> std::io::Result<Uploader> {
        let (jobs, queue) = mpsc::channel(2);
        let shared = Arc::new(Shared {
            is_on_nodes,
            holders,
            ..Shared::default()
        });
        let seen = Arc::clone(&shared);
        let (stop, stopped) = oneshot::channel::<()>();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name("checkpoint".into()).spawn(move || {
            yield_to_others();
            runtime.block_on(async {
                tokio::select! {
                    () = work(&target, queue, &seen, &report) => {}
                    _ = stopped => {} // an error: the sender is gone, which is the signal
                }
            });
        })?;
        Ok(Uploader {
            jobs,
            shared,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// Gives up what is being stored, without waiting for the thread: dropping does that.
    #[must_use]
    pub(crate) fn give_up(mut self) -> Uploader {
        self.stop = None;
        self
    }

    /// Store `draft`. False: it takes the place of an earlier one that has not been begun.
    pub(crate) fn store(&self, draft: impl Into<Arc<Draft>>) -> bool {
        let earlier = self.shared.next().replace(draft.into());
        self.try_send(Job::Store); // if the queue is full, the thread looks after its next job
        earlier.is_none()
    }

    /// No guest runs any more that the pauses would be for.
    pub(crate) fn hurry(&self) {
        self.shared.hurries.store(true, Ordering::Relaxed);
    }

    /// According to the log, more than half of the nodes agree with the checkpoint at `index`. If the thread is busy, this
    /// is recorded later, when the next checkpoint begins. `evicted`: see [`Retention::oldest`].
    pub(crate) fn agree(&self, index: Index, evicted: Vec<Index>) {
        self.try_send(Job::Agree(index, evicted));
    }

    fn try_send(&self, job: Job) -> bool {
        self.jobs.try_send(job).is_ok()
    }
}

impl Drop for Uploader {
    fn drop(&mut self) {
        // A checkpoint that is being stored is given up, as if the node had died.
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join(); // a panic was reported by the panic hook already
        }
    }
}

async fn work(target: &Target, mut queue: mpsc::Receiver<Job>, shared: &Shared, report: &impl Fn(Uploaded)) {
    let mut store = None;
    let mut clearing = Clearing::new();
    loop {
        // Jobs first; what is old is removed while there are none.
        let job = match queue.try_recv() {
            Ok(job) => Some(job),
            Err(TryRecvError::Empty) if shared.next().is_some() => Some(Job::Store),
            Err(TryRecvError::Empty) if clearing.evicted.is_some() => None,
            Err(TryRecvError::Empty) => match queue.recv().await {
                Some(job) => Some(job),
                None => return,
            },
            Err(TryRecvError::Disconnected) => return,
        };
        let draft = matches!(job, Some(Job::Store)).then(|| shared.next().take()).flatten();
        let store = match opened((target, shared), &mut store).await {
            Ok(store) => store,
            Err(error) => {
                warn!(%error, "no checkpoint: the database cannot be opened");
                if let Some(draft) = draft {
                    report(Uploaded::GivenUp(draft.index));
                }
                clearing.evicted = None;
                continue;
            }
        };
        let retention = shared.retention(target);
        match job {
            Some(Job::Store) => {
                if let Some(draft) = draft {
                    clearing.catch_up(store, retention, shared, report).await;
                    let begun = Instant::now();
                    report(store_logged(store, target.me, &draft, shared, report).await);
                    clearing.share = begun.elapsed();
                }
            }
            Some(Job::Agree(index, evicted)) => match store.raise(index, AGREED).await {
                Ok(_) => {
                    // The nodes' disks wait for it.
                    if shared.is_on_nodes {
                        clearing.next = Instant::now();
                    }
                    clearing.begin(evicted);
                }
                Err(error) => warn!(%error, "the database could not mark the checkpoint as agreed"),
            },
            None => clearing.go_on(store, retention, true).await,
        }
    }
}

async fn opened<'a>(
    (target, shared): (&Target, &Shared),
    store: &'a mut Option<AnyLog>,
) -> Result<&'a AnyLog, LogError> {
    if store.is_none() {
        let open = store::open(&target.url, &target.machine, TIMEOUT, Missing::Refuse).await?;
        *store = Some(open.with_holders(shared.holders.clone()));
    }
    Ok(store.as_ref().expect("opened above"))
}

async fn store_logged(
    store: &AnyLog,
    me: NodeId,
    draft: &Draft,
    shared: &Shared,
    report: &impl Fn(Uploaded),
) -> Uploaded {
    let (index, begun) = (draft.index, Instant::now());
    let (blocks, bytes) = (draft.places().count(), draft.bytes());
    let ms = || begun.elapsed().as_millis();
    let is_urgent = draft.disk_bytes() >= CHECKPOINT_BYTES && !store.has_one_writer();
    let said_at = Cell::new(begun);
    let rest = |took: Duration| {
        if said_at.get().elapsed() >= SAY_EVERY {
            said_at.set(Instant::now());
            report(Uploaded::More);
        }
        let hurries = is_urgent || shared.hurries.load(Ordering::Relaxed);
        async move {
            if !hurries {
                tokio::time::sleep(took).await;
            }
        }
    };
    // These calls last until the other hosts have it all. They fail by themselves if those make no progress.
    let spreads = async {
        loop {
            tokio::time::sleep(SAY_EVERY).await;
            rest(Duration::ZERO).await;
        }
    };
    let stores = async {
        match shared.is_on_nodes {
            true => confirm_copies(store, me, draft).await,
            false => store_at_pace(store, me, draft, rest).await,
        }
    };
    let stored = tokio::select! {
        stored = stores => stored,
        never = spreads, if shared.is_on_nodes || matches!(store, AnyLog::Etcd(_)) => never,
    };
    match stored {
        Ok(true) => {
            debug!(entry = index.0, blocks, bytes, ms = ms(), "checkpoint stored");
            Uploaded::Whole {
                index,
                digest: draft.digest,
                blocks: blocks as u64,
                ms: u64::try_from(ms()).unwrap_or(u64::MAX),
            }
        }
        Ok(false) if cannot_follow(store, draft.base, shared.is_on_nodes).await == Ok(true) => {
            Uploaded::BaseLost(index)
        }
        Ok(false) => {
            info!(
                entry = index.0,
                "checkpoint abandoned: another checkpoint is stored instead"
            );
            Uploaded::GivenUp(index)
        }
        Err(error) => {
            warn!(entry = index.0, %error, "checkpoint abandoned");
            Uploaded::GivenUp(index)
        }
    }
}

#[cfg(test)]
mod test;
