//! The client side. It blocks, because the command line does one thing at a time.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_protocol::log::moving::MoveNotice;
use quorate_protocol::log::{Button, EncodedDeviceConfig, Order, Size, SnapshotCommand, Step};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::drill::{Consent, DrillRequest};
use super::request::Request;
use super::{AdminError, Authority, DigestAt, MoveChecks, Readmitted, Reply, Status};

/// A status of the largest cluster has some KB.
const REPLY_BYTES_MAX: u64 = 1 << 20;
/// A node that does not answer in this time hangs.
const REPLY_MAX: Duration = Duration::from_secs(10);

/// How the node that serves the socket at `path` is.
///
/// # Errors
/// See [`Client::status`].
pub fn status(path: &Path) -> Result<Status, AdminError> {
    Client::connect(path)?.status()
}

/// Its machine's digest, see [`Client::digest`].
///
/// # Errors
/// See [`Client::digest`].
pub fn digest(path: &Path, at: Option<u64>) -> Result<DigestAt, AdminError> {
    Client::connect(path)?.digest(at)
}

/// A connection for one request.
#[derive(Debug)]
pub struct Client {
    path: PathBuf,
    stream: BufReader<UnixStream>,
}

impl Client {
    /// Connects.
    ///
    /// # Errors
    /// [`AdminError::NotRunning`] if nobody serves the socket.
    pub fn connect(path: &Path) -> Result<Client, AdminError> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => AdminError::NotRunning(path.to_owned()),
            _ => AdminError::Io {
                path: path.to_owned(),
                error,
            },
        };
        let stream = UnixStream::connect(path).map_err(failed)?;
        stream.set_read_timeout(Some(REPLY_MAX)).map_err(failed)?;
        Ok(Client {
            path: path.to_owned(),
            stream: BufReader::new(stream),
        })
    }

    /// How the node is.
    ///
    /// # Errors
    /// As all requests: the connection broke, the node refused, or its answer is not understood.
    pub fn status(mut self) -> Result<Status, AdminError> {
        self.ask(&Request::Status {})
    }

    /// The machine's digest.
    ///
    /// # Errors
    /// See [`Client::status`]; also if the node does not know the digest at that entry.
    pub fn digest(mut self, at: Option<u64>) -> Result<DigestAt, AdminError> {
        self.ask(&Request::Digest { at })
    }

    /// Who may type at the console, reset the board and readmit nodes.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn operators(mut self) -> Result<Authority, AdminError> {
        self.ask(&Request::Operators {})
    }

    /// The guest's disks and cards, if the log names them.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn device_config(mut self) -> Result<Option<EncodedDeviceConfig>, AdminError> {
        self.ask(&Request::Outline {})
    }

    /// Presses a button of the board. `order`: the same, signed by an operator, if there are any.
    ///
    /// # Errors
    /// See [`Client::status`]; also if the board has no such button.
    pub fn press(mut self, button: Button, order: Option<Order>) -> Result<(), AdminError> {
        let order = order.map(Box::new);
        self.ask(&Request::Press { button, order })
    }

    /// Lets the guest's agent trim its file systems; `order`: the same, signed, if there are operators.
    pub fn trim(mut self, order: Option<Order>) -> Result<(), AdminError> {
        let order = order.map(Box::new);
        self.ask(&Request::Trim { order })
    }

    /// Changes the guest's size. `order`: the same, signed by an operator, if there are any.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn resize(mut self, size: Size, order: Option<Order>) -> Result<(), AdminError> {
        let order = order.map(Box::new);
        self.ask(&Request::Resize { size, order })
    }

    /// The guest's named snapshots, the oldest first.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn snapshots(mut self) -> Result<Vec<machine::SnapshotInfo>, AdminError> {
        self.ask(&Request::Snapshots {})
    }

    /// Creates, reverts to or deletes a snapshot; `order`: the same, signed, if there are operators.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn snapshot(mut self, command: SnapshotCommand, order: Option<Order>) -> Result<(), AdminError> {
        let order = order.map(Box::new);
        self.ask(&Request::Snapshot { command, order })
    }

    /// The cluster's settings.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn settings(mut self) -> Result<super::SettingsStatus, AdminError> {
        self.ask(&Request::Settings {})
    }

    /// Tells the node that this host has made a backup of the machine after entry `index`.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn backed_up(mut self, index: u64) -> Result<(), AdminError> {
        self.ask(&Request::BackedUp { index })
    }

    /// Takes a step of an upgrade; `order`: the same, signed, if there are operators.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn upgrade(mut self, step: Step, order: Option<Order>) -> Result<(), AdminError> {
        let order = order.map(Box::new);
        self.ask(&Request::Upgrade { step, order })
    }

    /// Takes the node out of service: for `for_s` seconds, or until it is put back. With `force`, also if no other node
    /// serves.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn drain(mut self, for_s: Option<u64>, force: bool) -> Result<(), AdminError> {
        self.ask(&Request::Drain { for_s, force })
    }

    /// Puts it back into service.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn undrain(mut self) -> Result<(), AdminError> {
        self.ask(&Request::Undrain {})
    }

    /// Lets an evicted node come back, and waits until the log confirms this. `order`: of an operator, if there are any.
    ///
    /// # Errors
    /// See [`Client::status`]; also if the log does not confirm it in time.
    pub fn readmit(mut self, node: &str, order: Option<Order>) -> Result<Readmitted, AdminError> {
        let (node, order) = (node.to_owned(), order.map(Box::new));
        self.ask(&Request::Readmit { node, order })
    }

    /// Tells all nodes of the store to which the machine is about to move. Returns what they have answered so far.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn announce_move(mut self, notice: &MoveNotice) -> Result<MoveChecks, AdminError> {
        let notice = Box::new(notice.clone());
        self.ask(&Request::Move { notice })
    }

    /// The serial console: output to read, input to write.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn console(self) -> Result<Stream, AdminError> {
        self.stream(&Request::Console { order: None })
    }

    /// The serial console for an operator, who writes with [`Input::order`]. `dry_run`: see
    /// [`Session::dry_run`](quorate_protocol::log::order::Session::dry_run).
    ///
    /// # Errors
    /// See [`Client::status`]; also if the operator's orders would not count.
    pub fn console_of(self, dry_run: Order) -> Result<Stream, AdminError> {
        let order = Some(Box::new(dry_run));
        self.stream(&Request::Console { order })
    }

    /// A connection on which the node serves the screen of `seat` to a VNC viewer.
    ///
    /// # Errors
    /// See [`Client::status`]; also if there is no such seat.
    pub fn screen(mut self, seat: u8) -> Result<UnixStream, AdminError> {
        // What follows the answer must stay in the socket.
        self.stream = BufReader::with_capacity(1, self.stream.into_inner());
        Ok(self.stream(&Request::Screen { seat })?.0.into_inner())
    }

    /// Packets as pcapng.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn capture(self) -> Result<Stream, AdminError> {
        self.stream(&Request::Capture {})
    }

    fn stream(mut self, request: &Request) -> Result<Stream, AdminError> {
        self.ask::<()>(request)?;
        self.stream
            .get_ref()
            .set_read_timeout(None)
            .map_err(|error| self.failed(error))?;
        Ok(Stream(self.stream))
    }

    /// The flows that come `after` this NIC and id: a full page, unless it is the last.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn flows(mut self, after: Option<(u8, u64)>) -> Result<Vec<super::FlowStatus>, AdminError> {
        self.ask(&Request::Flows { after })
    }

    /// Lines that say whether the node is the speaker.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub(crate) fn speaking(self) -> Result<Stream, AdminError> {
        self.stream(&Request::Speaking {})
    }

    /// Asks all nodes for a round of a drill.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn drill(mut self, request: &DrillRequest) -> Result<Consent, AdminError> {
        let DrillRequest { drill, number, node } = request.clone();
        self.ask(&Request::Drill { drill, number, node })
    }

    /// Whether a backup should wait for a checkpoint. Ask again until it need not.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn awaits_checkpoint(mut self) -> Result<bool, AdminError> {
        self.ask(&Request::Checkpoint { always: false })
    }

    /// Asks for a checkpoint, unless the settings name an interval.
    ///
    /// # Errors
    /// See [`Client::status`].
    pub fn wish_checkpoint(mut self) -> Result<(), AdminError> {
        self.ask::<bool>(&Request::Checkpoint { always: true }).map(drop)
    }

    fn ask<T: DeserializeOwned>(&mut self, request: &impl Serialize) -> Result<T, AdminError> {
        let mut line = serde_json::to_vec(request).expect("requests have string keys and no custom code");
        line.push(b'\n');
        match self.stream.get_ref().write_all(&line) {
            // A node that has no room says so and hangs up before it is asked: that is read below.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
            written => written.map_err(|error| self.failed(error))?,
        }
        let mut answer = Vec::new();
        let read = (&mut self.stream).take(REPLY_BYTES_MAX).read_until(b'\n', &mut answer);
        read.map_err(|error| self.failed(error))?;
        if answer.is_empty() {
            return Err(AdminError::Malformed("the node closed the connection".to_owned()));
        }
        match serde_json::from_slice(&answer).map_err(|error| AdminError::Malformed(error.to_string()))? {
            Reply::Ok(value) => Ok(value),
            Reply::Error(why) => Err(AdminError::Refused(why)),
        }
    }

    fn failed(&self, error: io::Error) -> AdminError {
        AdminError::Io {
            path: self.path.clone(),
            error,
        }
    }
}

/// A stream of bytes from, and for the console to, the node. It ends when the node is gone or the stream was
/// [closed](Input::close).
#[derive(Debug)]
pub struct Stream(BufReader<UnixStream>);

impl Stream {
    /// The other direction, for another thread.
    ///
    /// # Errors
    /// If the operating system has no file descriptor left.
    pub fn input(&self) -> io::Result<Input> {
        self.0.get_ref().try_clone().map(Input)
    }
}

impl io::Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into)
    }
}

/// The direction to the node: bytes as typed.
#[derive(Debug)]
pub struct Input(UnixStream);

impl Input {
    /// Sends an order, on a console for an operator.
    ///
    /// # Errors
    /// The node is gone, or has refused an earlier one.
    pub fn order(&mut self, order: &Order) -> io::Result<()> {
        let mut line = serde_json::to_vec(order)?;
        line.push(b'\n');
        self.0.write_all(&line)
    }

    /// Ends the stream in both directions: a blocked read of the [`Stream`] returns.
    pub fn close(&self) {
        // Fails only if it has ended already.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

impl io::Write for Input {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(()) // nothing is kept back
    }
}

/// To wait for more than one stream. Bytes that came with the node's first answer wake nobody; the next ones do.
impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.get_ref().as_fd()
    }
}
