//! A control point: a badge reader with a lock, at one of the guest's doors. Somebody shows a badge there all the time. See
//! `tests/guests/freertos/src/door.h` for what it says to the guest.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ed25519_dalek::{Signer, SigningKey};

use crate::topology::{EXTERNAL, door, inside};

/// The guest's doors.
pub(super) const DOORS: [&str; 3] = ["gate", "store", "office"];
/// The badge that opens all of them.
pub(super) const BADGE: u32 = 1001;
const PORT: u16 = 4070;
/// How often somebody is at the door.
const BADGE_EVERY: Duration = Duration::from_millis(600);
/// Then it connects again, and asks again. Both take some 100 ms on busy processors.
const ANSWER_MAX: Duration = Duration::from_secs(1);
const AGAIN_AFTER: Duration = Duration::from_millis(20);

/// A badge that opened the door.
#[derive(Debug, Clone, Copy)]
pub(super) struct Served {
    /// When.
    pub(super) at: Instant,
    /// How long it took since the badge was shown.
    pub(super) wait: Duration,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    asked: AtomicU64,
    served: Mutex<Vec<Served>>,
}

/// A control point at work.
#[derive(Debug)]
pub(super) struct ControlPoint {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl ControlPoint {
    /// Of the door with this number, in the door's own network.
    ///
    /// # Errors
    /// No thread can be started.
    pub(super) fn start(number: usize) -> io::Result<ControlPoint> {
        let shared = Arc::new(Shared::default());
        let thread = std::thread::Builder::new().name(DOORS[number].into()).spawn({
            let shared = Arc::clone(&shared);
            move || show_badges(number, &shared)
        })?;
        Ok(ControlPoint {
            shared,
            thread: Some(thread),
        })
    }

    /// The badges that opened the door so far.
    pub(super) fn served(&self) -> Vec<Served> {
        self.shared.served.lock().expect("nobody panics with the lock").clone()
    }

    /// Nobody comes any more.
    pub(super) fn stop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }

    /// How often the guest was asked, with and without an answer: no door may open more often.
    pub(super) fn asked(&self) -> u64 {
        self.shared.asked.load(Ordering::Relaxed)
    }
}

impl Drop for ControlPoint {
    fn drop(&mut self) {
        self.stop();
    }
}

fn show_badges(number: usize, shared: &Shared) {
    let mut session = None;
    while !shared.stop.load(Ordering::Relaxed) {
        let shown = Instant::now();
        while !shared.stop.load(Ordering::Relaxed) {
            if opens(number, &mut session, &shared.asked).is_ok() {
                let (at, wait) = (Instant::now(), shown.elapsed());
                let mut served = shared.served.lock().expect("nobody panics with the lock");
                served.push(Served { at, wait });
                break;
            }
            session = None;
            std::thread::sleep(AGAIN_AFTER);
        }
        std::thread::sleep(BADGE_EVERY.saturating_sub(shown.elapsed()));
    }
}

/// Asks whether the badge opens the door, on the open connection or a new one. Anything but `open` is an error.
fn opens(number: usize, session: &mut Option<Session>, asked: &AtomicU64) -> io::Result<()> {
    let session = match session {
        Some(session) => session,
        None => session.insert(Session::start(number)?),
    };
    asked.fetch_add(1, Ordering::Relaxed);
    session.ask(DOORS[number])
}

struct Session {
    stream: BufReader<TcpStream>,
    challenge: String,
}

impl Session {
    fn start(number: usize) -> io::Result<Session> {
        let guest = SocketAddr::new(IpAddr::V4(EXTERNAL), PORT);
        let stream = inside(&door(number), || TcpStream::connect_timeout(&guest, ANSWER_MAX))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_MAX))?;
        let mut session = Session {
            stream: BufReader::new(stream),
            challenge: String::new(),
        };
        session.take_challenge()?;
        Ok(session)
    }

    fn ask(&mut self, door: &str) -> io::Result<()> {
        let mut secret = [b'.'; 32];
        secret[..door.len()].copy_from_slice(door.as_bytes());
        let claim = format!("badge {door} {BADGE} ");
        let signed = claim.clone() + &self.challenge;
        let signature = SigningKey::from_bytes(&secret).sign(signed.as_bytes());
        let line = format!("{claim}{}\r\n", hex::encode(signature.to_bytes()));
        self.stream.get_mut().write_all(line.as_bytes())?;
        match self.line()?.as_str() {
            "open" => self.take_challenge(),
            other => Err(io::Error::other(other.to_owned())),
        }
    }

    fn take_challenge(&mut self) -> io::Result<()> {
        let line = self.line()?;
        let challenge = line.strip_prefix("challenge ");
        self.challenge = challenge.ok_or_else(|| io::Error::other(line.clone()))?.to_owned();
        Ok(())
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.stream.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_owned()),
        }
    }
}
