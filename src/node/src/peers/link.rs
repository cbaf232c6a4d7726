//! One established link: it sends directly from the caller's thread, and receives into the event queue.
//!
//! [`Link::send`] encrypts a short message and writes it to the socket in the caller's thread. What the kernel does not accept
//! at once is left to the link's task. This saves a task switch (10 to 50 us on a busy host) for every committed entry.
//!
//! A long message is left to that task as a whole, and so is everything behind it. The task encrypts one record at a time, and lets
//! other tasks run in between. An entry of 768 KiB would otherwise hold the thread for 2 ms a link, while the database waits for
//! the rest of the next append.

use std::collections::VecDeque;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::BytesMut;
use quorate_host::clock;
use quorate_membership::report::NodeReport;
use quorate_protocol::drill::Stance;
use quorate_protocol::log::NodeId;
use quorate_protocol::reach::Report;
use quorate_protocol::replica::Mono;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout_at};

use super::PeerEvent;
use super::counters::{Meter, Traffic};
use super::datagram::{Datagram, Datagrams, Merge, Piece};
use super::handshake::Channel;
use super::wire::{Frame, Opener, Received, Sealer, WireError};

/// Most bytes that wait for a peer that does not read: some of the largest messages, or 100 ms at 1 Gbit/s. A peer so
/// far behind is better off reading the log itself.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// Longest frame that is encrypted in the caller's thread.
const AT_ONCE_BYTES_MAX: usize = 32 << 10;
/// Most bytes that wait to be encrypted: one long entry. The caller encrypts the excess, so a busy thread does not starve its links.
const UNSEALED_BYTES_MAX: usize = 1 << 20;
/// A send buffer larger than this is given back when it is empty.
const BUFFER_BYTES_KEPT: usize = 1 << 20;
/// Copies that wait for the link's task; further ones are dropped.
const COPIES_MAX: usize = 64;
/// How often the round trip and the bandwidth are measured.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
    #[error("closed ({0})")]
    Closed(io::ErrorKind),
    #[error("nothing received for {} ms", .0.as_millis())]
    Silent(Duration),
    #[error("protocol error: {0}")]
    Garbled(#[from] WireError),
    #[error("the node is shutting down")]
    Shutdown,
}

/// The sending half and what ends the link; shared by everybody who sends.
pub(super) struct Link {
    pub(super) incarnation: u64,
    stream: TcpStream,
    outbox: Mutex<Outbox>,
    /// Signalled when the kernel did not take everything.
    unsent: Notify,
    /// Signalled when a frame waits to be encrypted.
    unsealed: Notify,
    ends: Ends,
    copies: mpsc::Sender<Piece>,
    newest: Mutex<Newest>,
}

/// What the peer has said last. Its earlier words of these kinds do not matter.
#[derive(Default, Clone)]
pub(crate) struct Newest {
    pub report: Option<Arc<Report>>,
    pub stance: Stance,
    pub node_report: Option<(std::time::Instant, Arc<NodeReport>)>,
}

/// What all links to one peer have in common.
pub(super) struct Ends {
    pub(super) me: NodeId,
    pub(super) address: SocketAddr,
    /// Does not block. `None`: the port could not be had.
    pub(super) udp: Option<Arc<UdpSocket>>,
    pub(super) meter: Meter,
    pub(super) horizons: tokio::sync::watch::Sender<super::Announced>,
}

/// The receiving half.
pub(super) struct Inbox {
    opener: Opener,
    merge: Merge,
    copies: mpsc::Receiver<Piece>,
}

struct Outbox {
    sealer: Sealer,
    datagrams: Datagrams,
    /// Sealed bytes; those before `sent` are gone.
    bytes: Vec<u8>,
    sent: usize,
    /// The frames that come after `bytes`, and their length in all.
    frames: VecDeque<Frame>,
    frame_bytes: usize,
}

/// The link's queue is full.
#[derive(Debug)]
pub(super) struct Overflow;

impl Link {
    /// Takes over an authenticated channel. The inbox goes to [`Link::run`].
    pub(super) fn new(channel: Channel, incarnation: u64, ends: Ends) -> (Link, Inbox) {
        let Channel {
            stream, sealer, opener, ..
        } = channel;
        let outbox = Mutex::new(Outbox {
            datagrams: Datagrams::new(ends.me, sealer.cipher()),
            sealer,
            bytes: Vec::new(),
            sent: 0,
            frames: VecDeque::new(),
            frame_bytes: 0,
        });
        let (to, copies) = mpsc::channel(COPIES_MAX);
        let link = Link {
            incarnation,
            stream,
            outbox,
            unsent: Notify::new(),
            unsealed: Notify::new(),
            ends,
            copies: to,
            newest: Mutex::default(),
        };
        let merge = Merge::new(opener.sealed.len());
        (link, Inbox { opener, merge, copies })
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock().expect("no panic while it is held")
    }

    pub(super) fn newest(&self) -> MutexGuard<'_, Newest> {
        self.newest.lock().expect("no panic while it is held")
    }

    /// Sends or queues a frame; never waits. On a link that has ended it does nothing.
    pub(super) fn send(&self, frame: &Frame) -> Result<(), Overflow> {
        let mut outbox = self.outbox();
        if outbox.unsent_bytes() + outbox.frame_bytes + frame.len() > QUEUE_BYTES_MAX {
            self.close();
            return Err(Overflow);
        }
        if outbox.frames.is_empty() && frame.len() <= AT_ONCE_BYTES_MAX {
            self.seal(&mut outbox, frame);
        } else {
            outbox.frame_bytes += frame.len();
            outbox.frames.push_back(frame.clone());
            self.seal_down_to(&mut outbox, UNSEALED_BYTES_MAX);
            self.unsealed.notify_one();
        }
        Ok(())
    }

    /// Encrypts the next bytes of the stream, and writes what the kernel takes.
    fn seal(&self, outbox: &mut Outbox, frame: &Frame) {
        let waiting = outbox.unsent_bytes();
        let Outbox {
            sealer,
            datagrams,
            bytes,
            ..
        } = outbox;
        let start = bytes.len();
        sealer.seal(frame, bytes);
        self.ends.meter.traffic().bytes_out += (bytes.len() - start) as u64;
        let copy = datagrams.copy(&bytes[start..], now());
        // With something waiting already, the task below is at it; writing here would only find the socket full.
        if waiting == 0 {
            match outbox.flush(&self.stream) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.unsent.notify_one(),
                Err(_) => self.close(),
            }
        }
        copy.iter().for_each(|datagram| self.send_datagram(datagram));
    }

    /// Encrypts records until at most `bytes_left` wait for that.
    fn seal_down_to(&self, outbox: &mut Outbox, bytes_left: usize) {
        while outbox.frame_bytes > bytes_left
            && let Some(frame) = outbox.frames.front_mut()
        {
            let record = frame.take_record();
            outbox.frames.pop_front_if(|rest| rest.len() == 0);
            outbox.frame_bytes -= record.len();
            self.seal(outbox, &record);
        }
    }

    /// Encrypts all that waits, and writes what the kernel takes.
    pub(super) fn seal_all(&self) {
        self.seal_down_to(&mut self.outbox(), 0);
    }

    /// Encrypts one long record, or some short ones. Returns whether more wait.
    fn seal_some(&self) -> bool {
        let mut outbox = self.outbox();
        let bytes_left = outbox.frame_bytes.saturating_sub(AT_ONCE_BYTES_MAX);
        self.seal_down_to(&mut outbox, bytes_left);
        !outbox.frames.is_empty()
    }

    async fn seal_in_turns(&self) -> Ended {
        loop {
            self.unsealed.notified().await;
            while self.seal_some() {
                yield_now().await;
            }
        }
    }

    /// Nothing depends on its arrival.
    fn send_datagram(&self, datagram: &[u8]) {
        if let Some(Ok(bytes)) = self
            .ends
            .udp
            .as_ref()
            .map(|udp| udp.send_to(datagram, self.ends.address))
        {
            self.ends.meter.traffic().bytes_out += bytes as u64;
        }
    }

    /// Acts on a datagram in the peer's name. False: it is not the peer's.
    pub(super) fn take_datagram(&self, bytes: &[u8]) -> bool {
        let datagrams = &mut self.outbox().datagrams;
        match datagrams.open(bytes) {
            Some(Datagram::Ping(at_ns)) => self.send_datagram(&datagrams.seal(&Datagram::Pong(at_ns))),
            Some(Datagram::Pong(at_ns)) => datagrams.answered(Mono(at_ns), now()),
            Some(Datagram::Copy(piece)) => drop(self.copies.try_send(piece)), // TCP brings it, too
            None => return false,
        }
        let mut traffic = self.ends.meter.traffic();
        traffic.bytes_in += bytes.len() as u64;
        traffic.round_trip_us = datagrams.round_trip_ns().map(|ns| ns / 1000);
        true
    }

    async fn measure(&self) -> Ended {
        loop {
            let before = *self.ends.meter.traffic();
            let ping = self.outbox().datagrams.ping(now());
            self.send_datagram(&ping);
            sleep(MEASURE_EVERY).await;
            let round_trip_ns = self.outbox().datagrams.round_trip_ns();
            let mut traffic = self.ends.meter.traffic();
            traffic.round_trip_us = round_trip_ns.map(|ns| ns / 1000);
            traffic.bytes_out_per_s = traffic.bytes_out - before.bytes_out;
            traffic.bytes_in_per_s = traffic.bytes_in - before.bytes_in;
        }
    }

    /// Ends the link: [`Link::run`] returns as soon as it has handed over what it received.
    pub(super) fn close(&self) {
        // The only failure is "not connected": then it has ended already.
        let _ = SockRef::from(&self.stream).shutdown(std::net::Shutdown::Both);
    }

    /// Receives until the link ends. `count` is called for each message.
    pub(super) async fn run(
        &self,
        peer: NodeId,
        inbox: Inbox,
        events: &mpsc::Sender<PeerEvent>,
        silence_max: Duration,
        count: impl Fn(),
    ) -> Ended {
        let ended = tokio::select! {
            ended = self.receive(peer, inbox, events, silence_max, count) => ended,
            ended = self.flush_when_writable() => ended,
            ended = self.seal_in_turns() => ended,
            ended = self.measure() => ended,
        };
        self.close();
        let mut traffic = self.ends.meter.traffic();
        *traffic = Traffic {
            bytes_out: traffic.bytes_out,
            bytes_in: traffic.bytes_in,
            ..Traffic::default()
        };
        ended
    }

    async fn receive(
        &self,
        peer: NodeId,
        Inbox {
            mut opener,
            mut merge,
            mut copies,
        }: Inbox,
        events: &mpsc::Sender<PeerEvent>,
        silence_max: Duration,
        count: impl Fn(),
    ) -> Ended {
        let mut received_at = Instant::now();
        loop {
            loop {
                match opener.next_received() {
                    Ok(Some(Received::Report(report))) => {
                        count();
                        self.newest().report = Some(Arc::new(report));
                    }
                    Ok(Some(Received::Stance(stance))) => {
                        count();
                        self.newest().stance = stance;
                    }
                    Ok(Some(Received::Horizon(horizon))) => {
                        count();
                        self.ends.horizons.send_replace(Some((peer, horizon)));
                    }
                    Ok(Some(Received::NodeReport(report))) => {
                        count();
                        self.newest().node_report = report.map(|report| (std::time::Instant::now(), report.into()));
                    }
                    Ok(Some(Received::Message(message))) => {
                        count();
                        if events.send(PeerEvent::Message(peer, message)).await.is_err() {
                            return Ended::Shutdown;
                        }
                    }
                    Ok(None) => break,
                    Err(error) => return error.into(),
                }
            }
            let read = tokio::select! {
                biased;
                read = self.read(&mut opener.sealed, received_at + silence_max) => read,
                Some(piece) = copies.recv() => {
                    merge.copied(&mut opener.sealed, &piece);
                    continue;
                }
            };
            match read {
                Ok(Some(0)) => return Ended::Closed(io::ErrorKind::UnexpectedEof),
                Ok(Some(bytes)) => {
                    merge.streamed(&mut opener.sealed, bytes);
                    self.ends.meter.traffic().bytes_in += bytes as u64;
                    received_at = Instant::now();
                }
                Ok(None) => return Ended::Silent(silence_max),
                Err(error) => return Ended::Closed(error.kind()),
            }
        }
    }

    /// Reads what there is; `None` when nothing came until `deadline`.
    async fn read(&self, into: &mut BytesMut, deadline: Instant) -> io::Result<Option<usize>> {
        loop {
            into.reserve(Opener::READ_BYTES);
            match self.stream.try_read_buf(into) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result.map(Some),
            }
            match timeout_at(deadline, self.stream.readable()).await {
                Ok(ready) => ready?,
                Err(_) => return Ok(None),
            }
        }
    }

    async fn flush_when_writable(&self) -> Ended {
        loop {
            self.unsent.notified().await;
            loop {
                if let Err(error) = self.stream.writable().await {
                    return Ended::Closed(error.kind());
                }
                match self.outbox().flush(&self.stream) {
                    Ok(()) => break,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(error) => return Ended::Closed(error.kind()),
                }
            }
        }
    }
}

fn now() -> Mono {
    Mono(clock::mono_ns())
}

impl Outbox {
    /// Of those that are sealed.
    fn unsent_bytes(&self) -> usize {
        self.bytes.len() - self.sent
    }

    /// Writes until everything is sent (`Ok`) or the socket takes no more (`WouldBlock`).
    fn flush(&mut self, stream: &TcpStream) -> io::Result<()> {
        while self.sent < self.bytes.len() {
            match stream.try_write(&self.bytes[self.sent..]) {
                Ok(written) => self.sent += written,
                Err(error) => {
                    // A peer that keeps the queue half full for ever must not make what is sent pile up in front.
                    if self.sent > BUFFER_BYTES_KEPT {
                        self.bytes.drain(..self.sent);
                        self.sent = 0;
                    }
                    return Err(error);
                }
            }
        }
        self.sent = 0;
        self.bytes.clear();
        if self.bytes.capacity() > BUFFER_BYTES_KEPT {
            self.bytes = Vec::new();
        }
        Ok(())
    }
}
