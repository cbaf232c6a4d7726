//! How a process reaches this host's recorder: it asks at the socket in `STATE_DIR/MACHINE.events`, or leaves a note in `inbox` there.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use quorate_history::request::{BYTES_MAX, Request};
use quorate_history::{Data, Event, Record};
use serde::de::DeserializeOwned;

use crate::clock::wall_ns;
use crate::durable;

const NOTED_WITHIN: Duration = Duration::from_secs(1);
const INBOX_MAX: usize = 1000;
const QUEUE_MAX: usize = 64;

/// The recorder's directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory(pub PathBuf);

impl Directory {
    /// That of `machine`.
    pub fn of(state_dir: &Path, machine: &str) -> Directory {
        Directory(state_dir.join(format!("{machine}.events")))
    }

    /// It has the notes that came while no recorder answered.
    pub fn inbox(&self) -> PathBuf {
        self.0.join("inbox")
    }

    /// Creates it, but not `state_dir`, which may wait for its file system.
    pub fn create(&self) -> io::Result<()> {
        [self.0.clone(), self.inbox()]
            .iter()
            .try_for_each(|path| match crate::private::directory(path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                made => made,
            })
    }

    /// Calls `open` with a path of the socket that is short enough for one, however long `state_dir` is.
    pub fn socket<T>(&self, open: impl FnOnce(String) -> io::Result<T>) -> io::Result<T> {
        let directory = File::open(self.0.join("."))?;
        open(format!("/proc/self/fd/{}/socket", directory.as_raw_fd()))
    }

    /// Sends an encoded [`Request`], and returns the answer.
    pub fn exchange(&self, request: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
        let (mut stream, mut answer) = (self.socket(connect)?, Vec::new());
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.write_all(request)?;
        stream.shutdown(Shutdown::Write)?;
        stream.take(BYTES_MAX).read_to_end(&mut answer)?;
        Ok(answer)
    }

    /// The same with values.
    pub fn ask<T: DeserializeOwned>(&self, request: &Request, timeout: Duration) -> io::Result<T> {
        Ok(serde_json::from_slice(
            &self.exchange(&serde_json::to_vec(request)?, timeout)?,
        )?)
    }

    /// Gives `record` to the recorder, now or at its next start.
    pub fn post(&self, record: &Record) -> io::Result<()> {
        self.ask(&Request::Note(record.clone()), NOTED_WITHIN).or_else(|_| {
            let (bytes, inbox) = (serde_json::to_vec(record)?, self.inbox());
            if fs::read_dir(&inbox)?.count() >= INBOX_MAX {
                return Err(io::ErrorKind::QuotaExceeded.into());
            }
            durable::replace(
                &inbox.join(format!("{}-{}", wall_ns(), std::process::id())),
                &bytes,
                |_| Ok(()),
            )
        })
    }
}

/// Unlike [`UnixStream::connect`], it does not wait for a listener that hangs.
fn connect(path: String) -> io::Result<UnixStream> {
    use nix::sys::socket::{AddressFamily, SockFlag, SockType, UnixAddr, connect, socket};
    let socket = socket(
        AddressFamily::Unix,
        SockType::Stream,
        SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC,
        None,
    )?;
    connect(socket.as_raw_fd(), &UnixAddr::new(&*path)?)?;
    Ok(socket.into())
}

enum Job {
    Post(Record),
    Confirm(SyncSender<()>),
}

static QUEUE: OnceLock<SyncSender<Job>> = OnceLock::new();

/// Dropping it waits a moment for the last notes.
pub struct Notes(());

impl Notes {
    /// From now on, each [`note`] of this process goes to `directory`.
    pub fn start(directory: Directory) -> io::Result<Notes> {
        let (queue, jobs) = sync_channel(QUEUE_MAX);
        std::thread::Builder::new().name("notes".into()).spawn(move || {
            let _ = directory.create(); // the recorder reports that
            for job in jobs {
                match job {
                    Job::Post(record) => drop(directory.post(&record)), // the log has it, too
                    Job::Confirm(done) => drop(done),
                }
            }
        })?;
        QUEUE.get_or_init(|| queue);
        Ok(Notes(()))
    }
}

impl Drop for Notes {
    fn drop(&mut self) {
        let (done, confirmed) = sync_channel(0);
        queue(Job::Confirm(done));
        let _ = confirmed.recv_timeout(NOTED_WITHIN); // either way it is time
    }
}

fn queue(job: Job) {
    let _ = QUEUE.get().map(|queue| queue.try_send(job).is_ok()); // nothing may wait for the history
}

/// The record of an `event` that happens now.
pub fn record(event: Event) -> Record {
    Record::new(wall_ns() / 1_000_000, None, event)
}

/// Puts `record` into the history. It never blocks.
pub fn note_record(record: Record) {
    queue(Job::Post(record));
}

/// The same for an `event` that happens now.
pub fn note(event: Event) {
    note_record(record(event));
}

/// The same for damage in this `data`.
pub fn note_repair(data: Data) {
    note(Event::Repair { data });
}
