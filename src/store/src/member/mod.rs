//! One host's member of the [built-in store](crate::etcd): it runs Debian's etcd, looks after it, and keeps an archive.
//!
//! ```text
//!   STATE_DIR/MACHINE.store/
//!     member           the store's fingerprint, and the generation of the etcd cluster that `etcd/` belongs to
//!     member.json      the member's `Record`
//!     etcd/, tls/      etcd's data, and its certificate
//!     archive.sqlite   the log and the checkpoints, with the tables and views of the SQLite store; not on a witness
//!     payloads/        the long entries, which etcd and the archive only name
//!     backlog/         on a witness, the entries that a node's host has missed
//!     archive.old/     the last archive that was damaged
//!     probe            is written again and again, to measure the disk
//!     etcd.old/        etcd's data before the last repair
//!     replaced         names etcd's data in `aside/` while a recovery is not complete
//!     aside/N/         etcd's data, the archive and the payloads of a store that was given up
//!   STATE_DIR/MACHINE.found   asks the member to begin a new etcd cluster; `quorate init` and `quorate db recover` create it
//! ```
//!
//! The [`Controller`] decides. This module `look`s for it, and takes its `steps`.

mod adopt;
mod archive;
mod archived;
mod backlog;
mod confirm;
mod directory;
mod election;
mod fetch;
mod follow;
mod health;
mod look;
mod paths;
mod payloads;
mod process;
mod remains;
mod scrub;
mod seed;
mod server;
mod steps;
mod upkeep;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::{LocalBoxFuture, OptionFuture};
use quorate_history::Data;
use quorate_host::failure::{Exit, Failure};
use quorate_host::recorder::note_repair;
use quorate_membership::report::{MemberReport, MemberState, NodeReport};
use quorate_membership::{Controller, Host, Rank, Reason, Roster, Step};
use quorate_protocol::log::LogError;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use crate::etcd::client::Client;
use crate::etcd::url::{self, Url};
use crate::rpc::tls::{Identity, IdentityError};
use directory::Directory;
use look::Looks;
use process::Process;

pub use directory::{archive_file, found_file, left_over};
pub use directory::{archive_url, order_recovery, set_aside};
pub use process::program;
pub use process::version;

/// How long a request to the other members is tried.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How often the member looks at its etcd, and how long it waits after a failure.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The same while it starts or joins.
const LOOK_SOON: Duration = Duration::from_millis(150);

/// What a member is.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The store.
    pub url: Url,
    /// The entry that put these settings into force; 0: none did.
    pub revised_at: u64,
    /// This member's name there.
    pub name: String,
    /// The machine that the store is for.
    pub machine: String,
    /// Where it keeps its files.
    pub state_dir: PathBuf,
    /// The directory with the guest's files, for hosts that join. `None`: it is a witness.
    pub guest_files: Option<PathBuf>,
}

/// Why a member cannot run.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// Its settings, or the store's key.
    #[error("{0}")]
    Settings(String),
    /// `quorate node remove` has named it.
    #[error("this host's node was removed from the cluster, and so was its member of the store")]
    Removed,
    /// A file, a port or a process.
    #[error("cannot {what}: {error}")]
    Io {
        /// What was tried.
        what: String,
        /// What the system said.
        error: io::Error,
    },
    /// etcd, or the archive.
    #[error(transparent)]
    Store(#[from] LogError),
}

impl From<IdentityError> for MemberError {
    fn from(error: IdentityError) -> MemberError {
        MemberError::Settings(error.to_string())
    }
}

impl From<MemberError> for Failure {
    fn from(error: MemberError) -> Failure {
        let what = error.to_string();
        match error {
            MemberError::Removed => Failure::new(Exit::Config, what, "`quorate leave` clears this host"),
            MemberError::Settings(_) => Failure::new(Exit::Config, what, "see docs/how-to/store.md"),
            MemberError::Io { error, .. } => {
                Failure::io(&error, what, "check state_dir, and the store's ports on this host")
            }
            MemberError::Store(error) => error.into(),
        }
    }
}

fn io_error(what: &str, path: &Path) -> impl FnOnce(io::Error) -> MemberError + use<> {
    let what = format!("{what} {}", path.display());
    move |error| MemberError::Io { what, error }
}

/// What the member's service and its archive know of it.
#[derive(Debug, Clone, Default)]
struct Board(Arc<Mutex<Posted>>);

#[derive(Debug, Default)]
struct Posted {
    /// Without the archive and the paths.
    report: MemberReport,
    /// What this host's node has said last, and when.
    node: Option<(Instant, NodeReport)>,
    /// Of the only store that the archive may follow.
    generation: u64,
    /// See [`Look::caller`](quorate_membership::Look::caller).
    caller: Option<(SocketAddr, Rank)>,
    /// The archive is damaged, and begins anew.
    drops_archive: bool,
    /// Until when a drill wants the member to stand still.
    pause: watch::Sender<Option<Instant>>,
}

impl Board {
    fn get(&self) -> MutexGuard<'_, Posted> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_caller(&self, from: Option<(SocketAddr, Rank)>) {
        let caller = &mut self.get().caller;
        *caller = caller.take().into_iter().chain(from).max_by_key(|it| it.1);
    }

    /// Logs what has changed.
    fn set(&self, state: MemberState, fault: Option<String>) {
        let status = &mut self.get().report;
        if std::mem::replace(&mut status.state, state) != state {
            info!("this member of the store is now: {state}");
        }
        if let Some(fault) = fault.as_ref().filter(|_| status.fault != fault) {
            warn!("{fault}");
        }
        status.fault = fault;
    }
}

struct Member {
    /// Their URL follows the controller's roster, and always has this member.
    settings: Settings,
    /// Its position in the URL.
    me: usize,
    controller: Controller,
    client: Client,
    identity: Identity,
    directory: Directory,
    board: Board,
    looks: Looks,
    watch: crate::watch::Watch,
    process: Option<Process>,
    /// Why etcd has ended or a step has failed, until etcd answers again.
    failure: Option<String>,
    server: Option<server::Server>,
    lower_priority: fn(),
}

/// Runs a member until `stop` is ready, in a runtime of one thread. `lower_priority` is called on the archive's thread.
///
/// # Errors
/// It cannot begin. What fails later is logged, shown in its status, and tried again.
pub async fn run(settings: Settings, lower_priority: fn(), stop: impl Future<Output = ()>) -> Result<(), MemberError> {
    run_until(settings, (Vec::new(), false), lower_priority, stop).await
}

/// The same in a cluster that has `removed` these members. One that `is_removed` itself runs as long as the quorum needs it.
///
/// # Errors
/// See [`run`].
pub fn run_after(
    settings: Settings,
    (removed, is_removed): (Vec<Host>, bool),
    lower_priority: fn(),
    stop: LocalBoxFuture<'_, ()>,
) -> LocalBoxFuture<'_, Result<(), MemberError>> {
    // As an `async fn`, or a generic one, the member would be compiled in its caller's crate.
    Box::pin(run_until(settings, (removed, is_removed), lower_priority, stop))
}

async fn run_until(
    settings: Settings,
    (removed, is_removed): (Vec<Host>, bool),
    lower_priority: fn(),
    stop: impl Future<Output = ()>,
) -> Result<(), MemberError> {
    let unlisted = || MemberError::Settings(format!("the store's URL has no member {}", settings.name));
    let me = settings.url.position(&settings.name).ok_or_else(unlisted)?;
    let identity = Identity::new(&settings.url.key_file, Some(settings.url.members[me].address.ip()));
    let (identity, board) = (identity?, Board::default());
    let looks = Looks::new(version()?);
    let (directory, is_witness) = (
        Directory::open(&settings, &identity.fingerprints)?,
        settings.guest_files.is_none(),
    );
    if !is_witness {
        backlog::Backlog::of(&settings).delete(); // this host may have been the witness
    }
    board.get().report = MemberReport {
        state: MemberState::Joining,
        is_witness,
        ..MemberReport::default()
    };
    let roster = Roster {
        entry: settings.revised_at,
        members: settings.url.hosts(),
        removed,
    };
    let mut member = Member {
        controller: Controller::new(roster.members[me].clone(), is_witness, roster, is_removed),
        client: Client::new(settings.url.clone(), Some(me))?,
        watch: health::start(&settings, me, &identity, directory.path())?,
        settings,
        me,
        identity,
        directory,
        board,
        looks,
        process: None,
        failure: None,
        server: None,
        lower_priority,
    };
    let ended = tokio::select! {
        () = stop => Ok(()),
        ended = member.keep_running() => ended,
    };
    member.stop_etcd().await;
    member.server.iter().for_each(|it| server::free_port(&it.socket));
    ended
}

impl Member {
    /// Returns only when the member's files are gone, its port is taken, or it was removed.
    async fn keep_running(&mut self) -> Result<(), MemberError> {
        let (mut upkeep, mut last) = (upkeep::Upkeep::default(), None);
        let mut drill = self.board.get().pause.subscribe();
        loop {
            self.directory.check()?;
            if self.board.get().drops_archive {
                self.reconnect().await?;
                self.directory.drop_archive()?;
                note_repair(Data::Archive);
                warn!("the damaged archive is set aside, and a new one follows the other hosts");
            }
            if !self.serve(None)? {
                sleep(LOOK_EVERY).await;
                continue;
            }
            let (look, status) = self.look().await;
            let step = self.controller.decide(&look);
            self.post(&look, status.as_ref(), &step);
            let pause = match &step {
                Step::End => return Err(MemberError::Removed),
                Step::Wait(Reason::Well | Reason::Differs) => LOOK_EVERY,
                _ if self.failure.is_some() && matches!(step, Step::Start(_)) => LOOK_EVERY,
                Step::Wait(_) | Step::Start(_) => LOOK_SOON,
                _ if last.as_ref() == Some(&step) => LOOK_SOON,
                _ => Duration::ZERO,
            };
            match self.take(&step).await {
                Ok(()) => {}
                // The next look shows whether it has had its effect.
                Err(MemberError::Store(error)) => debug!(%error, ?step, "a request to etcd may have failed"),
                Err(error) => self.failure = Some(error.to_string()),
            }
            if let (Step::Wait(Reason::Well | Reason::Differs), Some(status)) = (&step, &status) {
                upkeep.look(self, status).await;
            }
            self.follow_roster().await?;
            last = Some(step);
            if timeout(pause, drill.changed()).await.is_ok()
                && let (Some(process), Some(until)) = (&self.process, { *drill.borrow() })
            {
                warn!("`quorate drill` stops this member for a moment");
                process.stand_still(until.saturating_duration_since(Instant::now()));
            }
        }
    }

    /// Starts the member's service unless it runs. Returns false while this host lacks the member's address.
    fn serve(&mut self, socket: Option<TcpListener>) -> Result<bool, MemberError> {
        if self.server.is_none() {
            self.post_record();
            let board = (self.board.clone(), self.watch.clone());
            let place = (&self.settings, self.me);
            match server::start(place, socket, &self.identity, board, self.lower_priority) {
                Err(MemberError::Io { error, .. }) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                    let (name, address) = (&self.settings.name, self.address().ip());
                    let fault = format!(
                        "this host lacks the address {address}, so its member waits; if the host has another one, run \
                         `quorate node readdress {name}=ADDRESS` here and on another host"
                    );
                    self.board.set(MemberState::Failed, Some(fault));
                }
                started => self.server = Some(started?),
            }
        }
        Ok(self.server.is_some())
    }

    fn address(&self) -> SocketAddr {
        self.settings.url.members[self.me].address
    }

    /// Goes on with the members that the controller knows. etcd keeps running.
    async fn follow_roster(&mut self) -> Result<(), MemberError> {
        let (own, known) = (self.settings.url.members[self.me].clone(), &self.settings.url.members);
        let hosts = self.controller.contacts().into_iter();
        let mut members: Vec<_> = hosts.map(|(name, address)| url::Member { name, address }).collect();
        let me = members.iter().position(|it| *it == own).unwrap_or_else(|| {
            members.push(own);
            members.len() - 1
        });
        if members.len() != known.len() || !members.iter().all(|it| known.contains(it)) {
            (self.me, self.settings.url.members) = (me, members);
            self.watch.set_hosts(&health::hosts(&self.settings.url));
            info!(store = %self.settings.url, "the store has other members now");
            // All members do this at about the same time, so closed ports would look like a lost quorum.
            let socket = OptionFuture::from(self.server.take().map(server::Server::into_socket)).await;
            self.client = Client::new(self.settings.url.clone(), Some(self.me))?;
            self.serve(socket)?;
        }
        Ok(())
    }

    /// Closes the service and the archive, and forgets which store the client has used.
    async fn reconnect(&mut self) -> Result<(), MemberError> {
        if let Some(server) = self.server.take() {
            server.close().await;
        }
        self.board.get().drops_archive = false;
        self.client = Client::new(self.settings.url.clone(), Some(self.me))?;
        Ok(())
    }

    async fn stop_etcd(&mut self) {
        if let Some(process) = self.process.take() {
            if crate::etcd::resign(&self.client, self.me, &self.unfit_hosts()).await {
                info!("another member leads now");
            }
            process.stop().await;
        }
    }
}
