//! Opens the guest's files on a node's host so that every read is [checked].
//!
//! A damaged piece comes from another host. A node also keeps it, and makes the tables; a command only uses them.

mod mender;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::{fs, io};

use diskimage::{Contents, OnDisk};
use quorate_host::rights::as_owner_of;
use quorate_store::checked::{self, CheckedFile, PIECE_BYTES};
use quorate_store::copies::{seal, unseal};
use quorate_store::notes::{Notes, Spot};
use tracing::warn;

use super::opener::{Opener, Plain, Survey, read_by_pieces};
use crate::settings::Config;
use mender::{Job, Shared, State};

/// A process needs one. Its thread ends when the last clone and the last file are dropped.
#[derive(Clone)]
pub struct Checks {
    shared: Arc<Shared>,
    directory: PathBuf,
    /// This host does not begin the machine.
    follows: bool,
    /// See [`Checks::with_rights`].
    rights: Option<(fs::Metadata, Vec<PathBuf>)>,
    jobs: Sender<Job>,
}

impl Checks {
    /// For the node of `config` if this process `is_node`, and otherwise for a command on its host.
    #[must_use]
    pub fn new(config: &Config, is_node: bool) -> Checks {
        let (machine, url) = (config.cluster.machine.clone(), config.cluster.store.url());
        let (directory, notes) = (
            checked::directory(&config.state_dir, &machine),
            Notes::of(&config.state_dir, &machine),
        );
        let state = Mutex::new(State {
            url,
            ..State::default()
        });
        let (shared, (jobs, queue)) = (
            Arc::new(Shared {
                machine,
                is_node,
                notes,
                state,
            }),
            channel(),
        );
        let mender = Arc::clone(&shared);
        if let Err(error) = std::thread::Builder::new()
            .name("files".into())
            .spawn(move || mender.run(&queue))
        {
            warn!(%error, "damage in the guest's files cannot be mended without a further thread");
        }
        Checks {
            shared,
            follows: config.invited_by.is_some()
                || config
                    .state_dir
                    .join(format!("{}.copy", config.cluster.machine))
                    .exists(),
            rights: None,
            directory,
            jobs,
        }
    }

    /// Whether a read has failed since the last call, because no host has sent a damaged piece.
    #[must_use]
    pub fn has_waited_in_vain(&self) -> bool {
        std::mem::take(&mut self.shared.state().has_waited_in_vain)
    }

    /// The log has confirmed the files at these `paths`, and the node needs no others.
    pub(super) fn confirm(&self, config: &Config, paths: &[PathBuf]) {
        let mut state = self.shared.state();
        let keys = BTreeSet::from_iter(paths.iter().map(|path| checked::key(path)));
        state.files.retain(|key, _| keys.contains(key));
        for file in state.files.values() {
            mender::publish(file);
        }
        let is_needed = |name: &str| match name.split_once('.') {
            Some((key, "hashes" | "spare" | "table" | "mended")) => {
                u64::from_str_radix(key, 16).is_ok_and(|key| keys.contains(&key))
            }
            _ => state.surveys.contains(name),
        };
        for file in fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            if !is_needed(&file.file_name().to_string_lossy()) {
                let _ = fs::remove_file(file.path()); // the next start tries again
            }
        }
        let notes = &self.shared.notes;
        let is_obsolete = |spot: &Spot| matches!(spot, Spot::Piece { file, .. } if !state.files.contains_key(file));
        notes.all().filter(is_obsolete).for_each(|spot| notes.remove(spot));
        (state.confirmed, state.url) = (keys, config.cluster.store.url());
    }

    /// The file may be damaged already, so the hashes of another host come first. The log confirms either.
    fn survey(&self, path: &Path) -> io::Result<CheckedFile> {
        let table = fs::create_dir_all(&self.directory).and_then(|()| tempfile::tempfile_in(&self.directory));
        let unwritable = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!(
                    "its checksums cannot be written in {}: {error}",
                    self.directory.display()
                ),
            )
        };
        let (table, is_ours) = (table.map_err(unwritable)?, self.shared.is_ours(path));
        match (is_ours && self.follows)
            .then(|| self.shared.hashes_of_others(path))
            .flatten()
        {
            Some(hashes) => CheckedFile::with_hashes(&self.directory, path, hashes, table),
            None => CheckedFile::survey(&self.directory, (path, OnDisk::open(path)?.bytes()), is_ours, table),
        }
    }

    fn open_checked(&self, path: &Path) -> io::Result<Arc<dyn Contents>> {
        let (key, shared) = (checked::key(path), &self.shared);
        if shared.is_node {
            shared.notes.begin();
        }
        let confirmed = shared.confirmed(key);
        let stored = || CheckedFile::open(&self.directory, path, shared.is_node).map(Arc::new);
        let file = match confirmed.clone().filter(|_| shared.is_ours(path)).or_else(stored) {
            Some(file) => file,
            None if shared.is_node => Arc::new(self.survey(path)?),
            None => return Plain.open(path),
        };
        let mut state = shared.state();
        if confirmed.is_some_and(|before| before.digest() != file.digest()) {
            state.confirmed.remove(&key);
        }
        state.files.insert(key, Arc::clone(&file));
        let jobs = self.jobs.clone();
        Ok(Arc::new(Reader { file, jobs }))
    }

    /// The same, which opens all files but those `of_root` with the rights of the owner of `state_dir`.
    pub(crate) fn with_rights(self, state_dir: fs::Metadata, of_root: &[PathBuf]) -> Checks {
        Checks {
            rights: Some((state_dir, of_root.to_vec())),
            ..self
        }
    }

    fn survey_file(&self, key: [u8; 32]) -> PathBuf {
        let name = format!("{}.disk", hex::encode(key));
        self.shared.state().surveys.insert(name.clone());
        self.directory.join(name)
    }
}

impl Opener for Checks {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn Contents>> {
        match &self.rights {
            Some((state_dir, of_root)) if of_root.iter().all(|it| it != path) => {
                as_owner_of(state_dir, || self.open_checked(path))
            }
            _ => self.open_checked(path),
        }
    }

    fn digest(&self, path: &Path) -> Option<[u8; 32]> {
        Some(self.shared.state().files.get(&checked::key(path))?.digest())
    }

    fn recall(&self, key: [u8; 32]) -> Option<Survey> {
        unseal(&fs::read(self.survey_file(key)).ok()?)
    }

    fn remember(&self, key: [u8; 32], survey: Survey) {
        if self.shared.is_node {
            let _ = fs::write(self.survey_file(key), seal(&survey)); // the next start reads the disk again
        }
    }

    fn unpacks(&self) -> bool {
        self.shared.is_node
    }
}

/// It needs only what is open, so a confined thread can use it.
struct Reader {
    file: Arc<CheckedFile>,
    jobs: Sender<Job>,
}

impl Contents for Reader {
    fn bytes(&self) -> u64 {
        self.file.bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        read_by_pieces((self, PIECE_BYTES), (offset, buffer), |offset, buffer| {
            if !self.file.read(offset, buffer) {
                let ((reply, answer), file, number) = (sync_channel(1), Arc::clone(&self.file), offset / PIECE_BYTES);
                let piece = self
                    .jobs
                    .send(Job { file, number, reply })
                    .ok()
                    .and_then(|()| answer.recv().ok());
                let lost = || {
                    io::Error::new(
                        io::ErrorKind::InvalidData,
                        format!("the file is damaged in MiB {number}, and no other host sends that"),
                    )
                };
                buffer.copy_from_slice(&piece.ok_or_else(lost)?[(offset % PIECE_BYTES) as usize..][..buffer.len()]);
            }
            Ok(())
        })
    }

    fn zeroes(&self, offset: u64) -> io::Result<u64> {
        let next = self.file.filled_from(offset / PIECE_BYTES);
        Ok(next
            .map_or(self.bytes(), |number| number * PIECE_BYTES)
            .saturating_sub(offset))
    }
}
