//! The thread that fetches damaged pieces of the guest's files. In a node, it also reads all pieces, slowly and once a day.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_history::Data;
use quorate_host::recorder::note_repair;
use quorate_store::checked::{CheckedFile, Hashes, PIECE_BYTES};
use quorate_store::etcd::files::{self as members, DIRECTORY_EXTENSION};
use quorate_store::etcd::url::SCHEME;
use quorate_store::notes::{Notes, SCRUBBED_BYTES_PER_S, Spot};
use quorate_store::{self as store, Missing};
use tracing::{error, warn};

use crate::files::rounds::{Rounds, TICK};
use crate::files::stored;

/// How long the other hosts are tried for one piece.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A reader needs a piece. It gets no reply if there is no sound one.
pub(super) struct Job {
    pub file: Arc<CheckedFile>,
    pub number: u64,
    pub reply: SyncSender<Arc<Vec<u8>>>,
}

pub(super) struct Shared {
    pub machine: String,
    pub is_node: bool,
    pub notes: Notes,
    pub state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// Of the store.
    pub url: String,
    /// Those that were opened, by their keys.
    pub files: BTreeMap<u64, Arc<CheckedFile>>,
    pub confirmed: BTreeSet<u64>,
    /// The names of the surveys that this process has used.
    pub surveys: BTreeSet<String>,
    pub has_waited_in_vain: bool,
    /// The hash of the last piece that no host has sent.
    pub refused: Option<[u8; 32]>,
    /// The piece that was fetched last, and its hash. A command has no other place for it.
    pub fetched: Option<([u8; 32], Arc<Vec<u8>>)>,
}

pub(super) fn publish(file: &CheckedFile) {
    if let Err(error) = file.publish() {
        warn!(%error, file = %file.path().display(), "the checksums of one of the guest's files cannot be stored");
    }
}

fn runtime() -> Option<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().ok()
}

impl Shared {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn confirmed(&self, key: u64) -> Option<Arc<CheckedFile>> {
        let state = self.state();
        state.files.get(state.confirmed.get(&key)?).cloned()
    }

    fn is_in(&self, path: &Path, extension: &str) -> bool {
        path.parent()
            .is_some_and(|it| it.ends_with(format!("{}.{extension}", self.machine)))
    }

    /// Whether `quorate init`, `join` or the node has written the file. All hosts then have the same bytes under its name.
    pub(super) fn is_ours(&self, path: &Path) -> bool {
        self.is_in(path, "guest") || self.is_in(path, DIRECTORY_EXTENSION)
    }

    pub(super) fn run(&self, queue: &Receiver<Job>) {
        let (mut due, mut rounds) = (Instant::now() + TICK, Rounds::begin());
        loop {
            match queue.recv_timeout(due.saturating_duration_since(Instant::now())) {
                Ok(Job { file, number, reply }) => match self.sound_piece(&file, number) {
                    Some(piece) => drop(reply.send(piece)),
                    None => self.state().has_waited_in_vain = true,
                },
                Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) if self.state().confirmed.is_empty() => due = Instant::now() + TICK,
                Err(RecvTimeoutError::Timeout) => {
                    rounds.scrub(|next| self.scrub(next));
                    if !rounds
                        .to_mend(self.noted())
                        .all(|(file, number)| self.sound_piece(&file, number).is_some())
                    {
                        rounds.retry_later();
                    }
                    due = Instant::now() + TICK;
                }
            }
        }
    }

    /// Reads some pieces from this file's `key` and this `number` on. `None`: all have been read.
    fn scrub(&self, (mut key, mut number): (u64, u64)) -> Option<(u64, u64)> {
        for _ in 0..SCRUBBED_BYTES_PER_S / PIECE_BYTES {
            key = *self.state().confirmed.range(key..).next()?;
            match self.confirmed(key).map(|file| (file.filled_from(number), file)) {
                Some((Some(filled), file)) => {
                    drop(file.piece(filled)); // that notes any damage
                    number = filled + 1;
                }
                ended => {
                    ended.iter().for_each(|(_, file)| publish(file));
                    (key, number) = (key.checked_add(1)?, 0);
                }
            }
        }
        Some((key, number))
    }

    fn noted(&self) -> impl Iterator<Item = (Arc<CheckedFile>, u64)> {
        self.notes.all().filter_map(|spot| match spot {
            Spot::Piece { file, number } => Some((self.confirmed(file)?, number)),
            _ => None,
        })
    }

    fn sound_piece(&self, file: &CheckedFile, number: u64) -> Option<Arc<Vec<u8>>> {
        let piece = file.piece(number).map(Arc::new).or_else(|| self.fetch(file, number))?;
        if self.is_node {
            match file.mend(number, &piece) {
                Ok(()) => self.notes.remove(Spot::Piece {
                    file: file.key(),
                    number,
                }),
                Err(error) => {
                    error!(%error, file = %file.path().display(), "a sound piece of this file cannot be stored")
                }
            }
        }
        Some(piece)
    }

    pub(super) fn hashes_of_others(&self, path: &Path) -> Option<Hashes> {
        let url = Some(self.state().url.clone()).filter(|url| url.starts_with(SCHEME))?;
        let name = path.file_name()?.to_string_lossy().into_owned();
        // The caller may be on a runtime's thread.
        let ask = move || runtime()?.block_on(members::hashes(&url, name, TICK));
        std::thread::Builder::new().spawn(ask).ok()?.join().ok()?
    }

    fn fetch(&self, file: &CheckedFile, number: u64) -> Option<Arc<Vec<u8>>> {
        let (hash, path, url) = (file.hash(number)?, file.path(), self.state().url.clone());
        if let Some((_, piece)) = self.state().fetched.clone().filter(|last| last.0 == hash) {
            return Some(piece);
        }
        if !self.is_node && self.state().refused == Some(hash) {
            return None; // a command that skips damage asks for each of its blocks
        }
        let (name, all) = (path.file_name()?.to_string_lossy(), stored::name(&self.machine));
        let fetched = async {
            if url.starts_with(SCHEME) {
                return members::piece(&url, &name, (number, hash), TIMEOUT).await;
            }
            let machine = if self.is_in(path, DIRECTORY_EXTENSION) {
                format!("{all}/{name}")
            } else {
                all
            };
            let store = store::open(&url, &machine, TIMEOUT, Missing::Refuse).await.ok()?;
            stored::piece(&store, &name, number)
                .await
                .filter(|piece| blake3::hash(piece) == hash)
        };
        let (runtime, file) = (runtime()?, path.display());
        let Some(piece) = runtime.block_on(fetched).map(Arc::new) else {
            error!(%file, mib = number, "one of the guest's files is damaged, and no other host sends that part");
            self.state().refused = Some(hash);
            return None;
        };
        note_repair(Data::GuestFile);
        warn!(%file, mib = number, "a damaged part of one of the guest's files was fetched again; check this host's disk");
        self.state().fetched = Some((hash, Arc::clone(&piece)));
        Some(piece)
    }
}
