//! One TAP of this node: incoming packets are filtered and offered, outgoing packets are framed and sent.
//!
//! [`Edge`] belongs to the main loop (receiving, carrier, link watch). [`Wire`] is the sending half, which the executor's
//! thread shares. One lock protects the ingress logic, which both use and which knows the neighbours' station addresses.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use nat::{Cookies, Judgement, Sender};
use netbridge::ingress::{Decision, Ingress};
use netbridge::limits::Standing;
use netbridge::pcapng::Direction;
use netbridge::tso::FRAME_BYTES_MAX;
use netbridge::{LinkWatch, Port, Tap, TapError, vlan};
use tokio::io::unix::AsyncFd;

use crate::clock;
use crate::config::NeedLinks;
use crate::node::capture::Capture;
use crate::node::egress::Outlet;
use crate::node::refused::Refused;

/// The TAP and what both threads need around it.
#[derive(Debug)]
pub struct Wire {
    tap: Tap,
    ingress: Mutex<Ingress>,
    capture: Capture,
    refused: Option<Refused>,
}

impl Wire {
    /// Frames in and out, for whoever listens.
    #[must_use]
    pub fn capture(&self) -> &Capture {
        &self.capture
    }

    fn ingress(&self) -> MutexGuard<'_, Ingress> {
        self.ingress.lock().expect("nobody panics with the lock")
    }
}

impl Outlet for Wire {
    /// Send one output: an IP packet (which gets its Ethernet header here) or, in transparent mode, a frame.
    ///
    /// # Errors
    /// The TAP refuses (its queue is full, it is down), or the packet is not IP.
    fn send(&self, output: &[u8]) -> io::Result<()> {
        let frame = self.ingress().frame_for(output);
        let frame = frame.ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "not a packet or frame that the guest may send",
            )
        })?;
        self.capture.frame(Direction::Outbound, &frame);
        self.tap.send(&frame)
    }

    fn refuses(&self, output: &[u8]) -> bool {
        self.refused.as_ref().is_some_and(|refused| refused.refuses(output))
    }

    fn announce_station(&self, vlans: &BTreeSet<u16>) {
        let Some(untagged) = self.ingress().station_announcement() else {
            return;
        };
        let tagged = vlans.iter().map(|id| vlan::tagged(&untagged, *id));
        for frame in std::iter::once(untagged.clone()).chain(tagged) {
            self.capture.frame(Direction::Outbound, &frame);
            let _ = self.tap.send(&frame); // the guest's next frame says the same
        }
    }
}

/// The TAP's descriptor, for tokio. It stays open and the same as long as the [`Wire`] lives, which this holds.
struct Descriptor(Arc<Wire>);

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.tap.as_fd().as_raw_fd()
    }
}

/// A packet or frame for the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Received {
    /// The bytes.
    pub bytes: Vec<u8>,
    /// See [`Payload::Frame`](crate::log::Payload::Frame).
    pub proved: Option<u16>,
}

/// The main loop's half.
pub struct Edge {
    wire: Arc<Wire>,
    descriptor: AsyncFd<Descriptor>,
    /// What the rules and flows let in (mode `nat`); nothing before the executor said so.
    view: Option<nat::View>,
    transparent: bool,
    cookies: Cookies,
    /// Clients may have got cookies lately: who acknowledges one by then is believed.
    cookies_until: u64,
    /// See [`Edge::close_to_strangers`].
    closed_to_strangers: bool,
    /// Its carrier announces the route, if the first TAP's does not.
    announcing: Option<Tap>,
    /// Whether there are enough uplinks; the thread that finds out ends when nobody else has this.
    links_up: Arc<AtomicBool>,
    buffer: Vec<u8>,
}

/// After a flood, cookies are acknowledged for so long, in nanoseconds.
const COOKIES_LAST_NS: u64 = 180_000_000_000;
/// How often the uplinks are looked at.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The interfaces through which the world is reached.
#[derive(Debug, Clone, Default)]
pub struct Uplinks {
    /// Their names.
    pub names: Vec<String>,
    /// How many of them must have a carrier.
    pub need: NeedLinks,
}

impl Uplinks {
    /// Looks at them on a thread of its own: the kernel lets who asks for a link wait while any other of the host is changed, for a
    /// second if containers end. Without any there is nothing to look at.
    fn watch(self) -> io::Result<Arc<AtomicBool>> {
        let watch = LinkWatch::new()?;
        let up = Arc::new(AtomicBool::new(self.are_up(&watch)));
        if self.names.is_empty() {
            return Ok(up);
        }
        let told = Arc::downgrade(&up);
        std::thread::Builder::new().name("uplinks".into()).spawn(move || {
            while let Some(up) = told.upgrade() {
                up.store(self.are_up(&watch), Ordering::Relaxed);
                drop(up);
                std::thread::sleep(LOOK_EVERY);
            }
        })?;
        Ok(up)
    }

    /// Whether as many have a carrier as are needed. One that is gone has none.
    fn are_up(&self, watch: &LinkWatch) -> bool {
        let mut up = self.names.iter().map(|link| watch.is_up(link).unwrap_or(false));
        match self.need {
            NeedLinks::All => up.all(|up| up),
            NeedLinks::Any => self.names.is_empty() || up.any(|up| up),
        }
    }
}

impl Edge {
    /// Wrap an open TAP, and one that announces the route, if there is one. `capture` sees what passes; the
    /// guest may not begin to talk to `refused`; `cookies` are those of all nodes. Must be called inside a
    /// tokio runtime.
    ///
    /// # Errors
    /// The runtime cannot watch the descriptor, or links cannot be looked at.
    pub fn new(
        tap: Tap,
        ingress: Ingress,
        transparent: bool,
        uplinks: Uplinks,
        announcing: Option<Tap>,
        (capture, refused): (Capture, Option<Refused>),
        cookies: Cookies,
    ) -> io::Result<Edge> {
        let wire = Arc::new(Wire {
            tap,
            ingress: Mutex::new(ingress),
            capture,
            refused,
        });
        // The constructor is deprecated for one that is unsafe to call, because nothing forces a type's descriptor to
        // stay open; `Descriptor` holds what keeps it open.
        #[allow(deprecated)]
        let descriptor = AsyncFd::new(Descriptor(Arc::clone(&wire)))?;
        let buffer = vec![0; FRAME_BYTES_MAX];
        Ok(Edge {
            wire,
            descriptor,
            view: None,
            transparent,
            cookies,
            cookies_until: 0,
            closed_to_strangers: false,
            announcing,
            links_up: uplinks.watch()?,
            buffer,
        })
    }

    /// The guest's TAP, and the announcing one if there is one.
    pub fn taps(&self) -> impl Iterator<Item = &Tap> {
        std::iter::once(&self.wire.tap).chain(&self.announcing)
    }

    /// The half for the executor.
    #[must_use]
    pub fn wire(&self) -> Arc<Wire> {
        Arc::clone(&self.wire)
    }

    /// Whether there may be something to [`receive`](Edge::receive). If not, the last caller is woken as soon as there is.
    ///
    /// # Errors
    /// The runtime is going away.
    pub fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ready = self.descriptor.poll_read_ready(context);
        ready.map_ok(|mut guard| guard.retain_ready())
    }

    /// Takes frames from the TAP until one should be offered to the log; ARP and neighbour discovery are answered on the
    /// way. Returns `None` if the TAP has no more frames at the moment, or if `frames_left` frames were taken, even if none
    /// of them was offered: a flood must not delay the main loop. `queue_left_permille`: how much room is left for offered
    /// frames.
    pub fn receive(&mut self, now: u64, queue_left_permille: u32, frames_left: &mut usize) -> Option<Received> {
        loop {
            *frames_left = frames_left.checked_sub(1)?;
            let length = match self.wire.tap.recv(&mut self.buffer[..]) {
                Ok(length) => length,
                Err(error) => {
                    if error.kind() == io::ErrorKind::WouldBlock {
                        self.wait_for_more();
                    }
                    return None; // any other error shows again, or the carrier watch finds the TAP gone
                }
            };
            let frame = &self.buffer[..length];
            self.wire.capture.frame(Direction::Inbound, frame);
            let (view, transparent, cookies) = (&self.view, self.transparent, &self.cookies);
            if view.as_ref().is_some_and(nat::View::is_flooded) {
                self.cookies_until = now + COOKIES_LAST_NS;
            }
            let (after_flood, closed) = (now < self.cookies_until, self.closed_to_strangers);
            let (mut proved, mut answer) = (None, None);
            let admit = |packet: &[u8]| {
                if transparent {
                    return Ok(Standing::Known);
                }
                let view = view.as_ref().ok_or("the machine has not started")?;
                let sender = view.admits(packet).map_err(nat::DropReason::name)?;
                match sender {
                    Sender::Known => return Ok(Standing::Known),
                    _ if closed => return Err("log-too-long"),
                    Sender::Stranger if !after_flood => return Ok(Standing::Stranger),
                    Sender::Stranger | Sender::Unproved => {}
                }
                match cookies.judge(packet, clock::wall_ns() / 1_000_000_000) {
                    Judgement::Proved(mss) => {
                        proved = Some(mss);
                        Ok(Standing::Known)
                    }
                    _ if sender == Sender::Stranger => Ok(Standing::Stranger),
                    Judgement::Answer(packet) => {
                        answer = Some(packet);
                        Err("syn-cookie")
                    }
                    Judgement::Refused => Err("unproved"),
                }
            };
            let mut ingress = self.wire.ingress();
            ingress.set_queue_left(queue_left_permille);
            match ingress.frame(frame, now, admit) {
                Decision::Offer(bytes) => {
                    let bytes = bytes.to_vec();
                    return Some(Received { bytes, proved });
                }
                Decision::Reply(reply) => {
                    drop(ingress);
                    self.wire.capture.frame(Direction::Outbound, &reply);
                    let _ = self.wire.tap.send(&reply); // a lost answer is asked for again
                }
                Decision::Drop(_) => {
                    drop(ingress);
                    if let Some(answer) = answer {
                        // Back to the station that it came from, which may be a router that we know nothing of.
                        let header = [&frame[6..12], &frame[..6], &frame[12..14]].concat();
                        let reply = [header, answer].concat();
                        self.wire.capture.frame(Direction::Outbound, &reply);
                        let _ = self.wire.tap.send(&reply); // the client repeats its SYN
                    }
                }
            }
        }
    }

    /// Tell tokio that the descriptor was read empty, so that [`poll_readable`](Edge::poll_readable) waits for the kernel again.
    fn wait_for_more(&self) {
        let mut context = Context::from_waker(Waker::noop());
        if let Poll::Ready(Ok(mut guard)) = self.descriptor.poll_read_ready(&mut context) {
            guard.clear_ready();
        }
    }

    /// What may come in changed.
    pub fn set_view(&mut self, view: nat::View) {
        self.view = Some(view);
    }

    /// Whether only those are served whom the guest knows already (not in mode `l2`: there nobody knows who that is). Returns
    /// whether this is new.
    pub fn close_to_strangers(&mut self, close: bool) -> bool {
        std::mem::replace(&mut self.closed_to_strangers, close) != close
    }

    /// The TAP whose carrier the routing daemon watches.
    #[must_use]
    pub fn announcing(&self) -> &Tap {
        self.announcing.as_ref().unwrap_or(&self.wire.tap)
    }

    /// Whether the devices still exist. If somebody removed one, the node must be able to open its successor.
    #[must_use]
    pub fn is_there(&self) -> bool {
        self.wire.tap.is_there() && self.announcing().is_there()
    }

    /// Whether the route can go before the carrier of the guest's TAP does.
    #[must_use]
    pub fn announces_apart(&self) -> bool {
        self.announcing.is_some()
    }

    /// Raise or drop the TAP's carrier, and announce the route or withdraw it. When the carrier rises, the external addresses
    /// and the way to the prefix are announced to the host.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn set_carrier(&self, up: bool, announce: bool) -> Result<(), TapError> {
        let Some(announcing) = &self.announcing else {
            // On a segment there is no route to withdraw.
            return self.set_own_carrier(up && (announce || self.transparent));
        };
        // What arrives finds the way in.
        if announce {
            self.set_own_carrier(up)?;
            announcing.set_carrier(true)
        } else {
            announcing.set_carrier(false)?;
            self.set_own_carrier(up)
        }
    }

    fn set_own_carrier(&self, up: bool) -> Result<(), TapError> {
        self.wire.tap.set_carrier(up)?;
        if up {
            let announcements = self.wire.ingress().announcements();
            for frame in announcements {
                let _ = self.wire.tap.send(&frame); // the neighbours will ask
            }
        }
        Ok(())
    }

    /// Whether as many uplinks have a carrier as are needed.
    #[must_use]
    pub fn links_up(&self) -> bool {
        self.links_up.load(Ordering::Relaxed)
    }

    /// Frames seen, offered, answered and dropped, with the reasons that occurred.
    #[must_use]
    pub fn counters(&self) -> netbridge::counters::Counters {
        self.wire.ingress().counters().clone()
    }
}

#[cfg(test)]
mod test {
    use std::net::{Ipv4Addr, UdpSocket};
    use std::process::Command;
    use std::time::Instant;

    use netbridge::limits::{Limits, Rate, SourceRate};
    use netbridge::tap::Options;
    use netbridge::{Mac, Mode};

    use super::*;
    use crate::clock::mono_ns;

    const OURS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 7);

    /// As on a host whose network card has a processor of its own.
    fn only_on(processor: usize) {
        let mut set = nix::sched::CpuSet::new();
        set.set(processor).unwrap();
        // Without a second processor the flood is a smaller one.
        let _ = nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), &set);
    }

    /// What [`crate::node`] does each time the TAP can be read, while somebody floods it for 3 s: how long that took at most, and
    /// how many frames were looked at then.
    fn longest_look_at_the_tap() -> (Duration, u64) {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let carrier = true;
        let tap = Tap::open(
            "vm0",
            Options {
                carrier,
                ..Options::default()
            },
        )
        .unwrap();
        for arguments in [
            "addr add 192.0.2.1/24 dev vm0",
            "neigh add 192.0.2.7 lladdr 02:00:00:00:00:09 dev vm0 nud permanent",
        ] {
            let done = Command::new("ip").args(arguments.split(' ')).status().unwrap();
            assert!(done.success());
        }
        let mode = Mode::Routed {
            addresses: vec![OURS],
            prefix: None,
            mac: Mac([2, 0, 0, 0, 0, 9]),
            kernel: tap.kernel_mac().unwrap(),
            drop_duplicate_acks: false,
        };
        let limits = Limits {
            total: Rate::frames(25_000),
            per_source: SourceRate {
                frames_per_s: 20_000,
                bytes_per_s: 30_000_000,
            },
            ..Limits::default()
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let _inside = runtime.enter();
        let [capture] = Capture::of(&["vm0"]).try_into().unwrap();
        let mut edge = Edge::new(
            tap,
            Ingress::new(mode, limits),
            true,
            Uplinks::default(),
            None,
            (capture, None),
            Cookies::new([0; 32]),
        )
        .unwrap();
        let stop = AtomicBool::new(false);
        let (mut longest, start) = ((Duration::ZERO, 0), Instant::now());
        only_on(0);
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    only_on(1);
                    let socket = UdpSocket::bind("192.0.2.1:0").unwrap();
                    while !stop.load(Ordering::Relaxed) && start.elapsed() < Duration::from_secs(3) {
                        (0..100).for_each(|_| drop(socket.send_to(b"", (OURS, 7))));
                    }
                });
            }
            while start.elapsed() < Duration::from_secs(3) {
                let (began, now, frames) = (Instant::now(), mono_ns(), edge.counters().frames);
                let mut frames_left = 256;
                while edge.receive(now, 1000, &mut frames_left).is_some() {}
                longest = longest.max((began.elapsed(), edge.counters().frames - frames));
            }
            stop.store(true, Ordering::Relaxed);
        });
        longest
    }

    #[test]
    fn a_flood_does_not_hold_the_main_loop_up() {
        if !nix::unistd::Uid::effective().is_root() {
            return eprintln!("skipped: a TAP needs root");
        }
        let (longest, frames) = std::thread::spawn(longest_look_at_the_tap).join().unwrap();
        println!("{longest:?} at most, for {frames} frames");
        assert!(frames <= 256, "{longest:?} for {frames} frames");
    }
}
