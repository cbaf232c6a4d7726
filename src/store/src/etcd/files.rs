//! Fetches the guest's files from the other members' hosts: for `quorate join`, and for nodes whose settings name a new one.
//!
//! The client says which hash each piece has here, and gets only pieces that differ. So a fetch resumes where it was interrupted, and holes
//! stay holes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use machine::state::parts::BLOCK_BYTES;
use quorate_protocol::log::LogError;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::service::{RETRY_AFTER, Request, request};
use crate::checked::{self, CheckedFile, Hashes, PIECE_BYTES, hole_end, read_padded};
use crate::rpc::Refusal;

/// A node keeps the files that it has fetched in `STATE_DIR/MACHINE.files`, where its member finds them.
pub const DIRECTORY_EXTENSION: &str = "files";
/// A file's table is read again after this time.
const TABLE_FOR: Duration = Duration::from_secs(5);
const ZSTD_LEVEL: i32 = 1;

/// A part of a file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    file_bytes: u64,
    /// The file has a hole from the end of this piece up to here.
    hole_end: u64,
    hash: [u8; 32],
    /// Compressed; `None`: the client has it.
    data: Option<Vec<u8>>,
}

/// Why a file was not fetched.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// No member sends it.
    #[error(transparent)]
    Store(#[from] LogError),
    /// It cannot be written here.
    #[error(transparent)]
    File(#[from] io::Error),
}

/// Piece `number` of `file`, with zeroes after the file's end.
fn read(file: &File, number: u64) -> io::Result<Vec<u8>> {
    let (start, mut piece) = (number.saturating_mul(PIECE_BYTES), vec![0; PIECE_BYTES as usize]);
    read_padded(file, file.metadata()?.len(), start, &mut piece).map(|()| piece)
}

/// The member's side.
pub(crate) struct Sender {
    /// Of the guest's first files, and of later ones.
    directories: Vec<PathBuf>,
    checks: PathBuf,
    last: Mutex<Option<(Instant, Arc<CheckedFile>)>>,
}

impl Sender {
    pub(crate) fn new(state_dir: &Path, machine: &str, first_files: Option<PathBuf>) -> Sender {
        let later = state_dir.join(format!("{machine}.{DIRECTORY_EXTENSION}"));
        Sender {
            directories: first_files.into_iter().chain([later]).collect(),
            checks: checked::directory(state_dir, machine),
            last: Mutex::default(),
        }
    }

    fn checked(&self, path: &Path) -> Option<Arc<CheckedFile>> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last
            .as_ref()
            .is_none_or(|(at, file)| file.path() != path || at.elapsed() > TABLE_FOR)
        {
            *last = Some((Instant::now(), Arc::new(CheckedFile::open(&self.checks, path, false)?)));
        }
        last.as_ref().map(|(_, file)| Arc::clone(file))
    }

    /// A file has no hashes until this host's node has run with it.
    fn find(&self, name: &str) -> Result<(Option<Arc<CheckedFile>>, PathBuf), Refusal> {
        let is_plain = Path::new(name).file_name() == Some(name.as_ref());
        let paths = self
            .directories
            .iter()
            .filter(|_| is_plain)
            .map(|directory| directory.join(name));
        let found = paths
            .map(|path| (self.checked(&path), path))
            .find(|(checked, path)| checked.is_some() || path.exists());
        found.ok_or(Refusal::Lacks)
    }

    pub(crate) fn hashes(&self, name: &str) -> Result<Hashes, Refusal> {
        Ok(self.find(name)?.0.ok_or(Refusal::Lacks)?.hashes())
    }

    pub(crate) fn piece(&self, name: &str, number: u64, has: [u8; 32]) -> Result<Piece, Refusal> {
        let ((checked, path), next) = (self.find(name)?, number.saturating_add(1));
        let piece = || {
            let (bytes, file_bytes, hole_end) = match checked {
                Some(file) => {
                    let bytes = file
                        .piece(number)
                        .ok_or_else(|| io::Error::other("it is damaged there"))?;
                    (
                        bytes,
                        file.bytes(),
                        file.filled_from(next).map_or(u64::MAX, |it| it * PIECE_BYTES),
                    )
                }
                None => {
                    let file = File::open(&path)?;
                    (
                        read(&file, number)?,
                        file.metadata()?.len(),
                        hole_end(&file, next.saturating_mul(PIECE_BYTES)),
                    )
                }
            };
            let hash = *blake3::hash(&bytes).as_bytes();
            let data = (hash != has)
                .then(|| zstd::bulk::compress(&bytes, ZSTD_LEVEL))
                .transpose()?;
            Ok(Piece {
                file_bytes,
                hole_end,
                hash,
                data,
            })
        };
        piece().map_err(|error: io::Error| Refusal::Failed(format!("{name}: {error}")))
    }
}

/// The piece of the file `name` with this `number` and `hash`, from the member that sends it first.
pub async fn piece(url: &str, name: &str, (number, hash): (u64, [u8; 32]), time_limit: Duration) -> Option<Vec<u8>> {
    let (client, name, has) = (&Client::of(url).ok()?, name.to_owned(), [0; 32]);
    let asked = &Request::File { name, number, has };
    let ask = async |member: usize| {
        let piece: Piece = request(client, member, asked, time_limit).await?;
        let bytes = zstd::bulk::decompress(&piece.data.unwrap_or_default(), PIECE_BYTES as usize).ok();
        bytes.filter(|bytes| blake3::hash(bytes) == hash).ok_or(Refusal::Lacks)
    };
    let first = futures_util::future::select_ok(client.nearest().iter().map(|member| Box::pin(ask(*member))));
    first.await.ok().map(|(bytes, _)| bytes)
}

/// The hashes of the file `name`, from the member that sends them first.
pub async fn hashes(url: &str, name: String, time_limit: Duration) -> Option<Hashes> {
    let (client, asked) = (&Client::of(url).ok()?, &Request::Hashes { name });
    let ask = |member: &usize| Box::pin(request::<Hashes>(client, *member, asked, time_limit));
    let ((bytes, pieces), _) = futures_util::future::select_ok(client.nearest().iter().map(ask))
        .await
        .ok()?;
    let is_inside = pieces.last().is_none_or(|last| last.0 < bytes.div_ceil(PIECE_BYTES));
    (is_inside && pieces.is_sorted_by(|one, next| one.0 < next.0)).then_some((bytes, pieces))
}

/// Whether some member sends the file `name`.
pub async fn is_served(url: &str, name: &str, time_limit: Duration) -> Result<bool, LogError> {
    let (client, name, number, has) = (Client::of(url)?, name.to_owned(), 0, [0; 32]);
    let asked = Request::File { name, number, has };
    for member in client.nearest() {
        if request::<Piece>(&client, *member, &asked, time_limit).await.is_ok() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes the file at `path` equal to the guest's file of the same name. `progress` is told of each further so many bytes.
///
/// # Errors
/// No member has sent the next piece for `time_limit`, or the file cannot be written.
pub async fn fetch(
    url: &str,
    path: &Path,
    time_limit: Duration,
    mut progress: impl FnMut(u64),
) -> Result<(), FetchError> {
    let (client, name) = (Client::of(url)?, path.file_name().unwrap_or_default().to_string_lossy());
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    let mut members = client.nearest().to_vec();
    let mut number = 0;
    loop {
        let (start, own) = (number * PIECE_BYTES, read(&file, number)?);
        let (file_bytes, other_hole_end, wanted) =
            next(&client, &mut members, (&name, number, &own), time_limit).await?;
        let blocks = wanted.chunks(BLOCK_BYTES).zip(own.chunks(BLOCK_BYTES));
        for ((wanted, own), at) in blocks.zip((start..).step_by(BLOCK_BYTES)) {
            if wanted != own {
                file.write_all_at(wanted, at)?;
            }
        }
        progress(file_bytes.saturating_sub(start).min(PIECE_BYTES));
        number = (other_hole_end.min(hole_end(&file, start + PIECE_BYTES)) / PIECE_BYTES).max(number + 1);
        if number >= file_bytes.div_ceil(PIECE_BYTES) {
            file.set_len(file_bytes)?;
            break;
        }
    }
    Ok(file.sync_all()?)
}

/// The length of the file, the end of the next hole, and the piece of which this host has `own`.
/// The member that sends it stays first in `members`.
async fn next(
    client: &Client,
    members: &mut [usize],
    (name, number, own): (&str, u64, &[u8]),
    time_limit: Duration,
) -> Result<(u64, u64, Vec<u8>), LogError> {
    let (until, has) = (Instant::now() + time_limit, *blake3::hash(own).as_bytes());
    let name = name.to_owned();
    let asked = Request::File { name, number, has };
    loop {
        let mut refusals = Vec::new();
        for _ in 0..members.len() {
            let checked = request(client, members[0], &asked, time_limit)
                .await
                .and_then(|piece: Piece| {
                    let unpack = |data: Vec<u8>| zstd::bulk::decompress(&data, own.len()).unwrap_or_default();
                    let bytes = piece.data.map_or_else(|| own.to_vec(), unpack);
                    match bytes.len() == own.len() && *blake3::hash(&bytes).as_bytes() == piece.hash {
                        true => Ok((piece.file_bytes, piece.hole_end, bytes)),
                        false => Err(Refusal::Failed("its piece does not match its hash".to_owned())),
                    }
                });
            match checked {
                Ok(piece) => return Ok(piece),
                Err(refusal) => refusals.push(format!("{}: {refusal}", client.name(members[0]))),
            }
            members.rotate_left(1);
        }
        if Instant::now() >= until {
            let refusals = refusals.join("; ");
            return Err(LogError::Unavailable(format!(
                "no host sends the guest's files ({refusals})"
            )));
        }
        sleep(RETRY_AFTER).await;
    }
}
