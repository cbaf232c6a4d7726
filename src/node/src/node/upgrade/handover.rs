//! The old process' side: it starts a successor, hears what that finds, and hands over to it at the switch.
//!
//! It keeps its guest and its TAPs until the successor has served for a moment. So it can go on if the successor fails.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use machine::state::parts::ZERO_BLOCK;
use netbridge::Tap;
use quorate_guest::checkpoint::Draft;
use quorate_guest::settings::Config;
use quorate_protocol::log::{Entry, Finding, Index, Payload};
use tracing::{info, warn};

use super::link::{Duties, Link, Word, unexpected};
use super::shadow::LATELY;
use super::supervisor::Line;
use crate::node::executor::GuestProcess;
use crate::node::watched::{self, Watched};

/// The main loop waits so long for the rest of a word that has begun.
const WORD_MAX: Duration = Duration::from_millis(50);
/// A shadow that keeps up gets so long for each step of the handover.
const STEP_MAX: Duration = Duration::from_secs(10);
/// A successor that was just started hashes the guest's disks first.
const START_MAX: Duration = Duration::from_secs(600);

/// A process of another version, beside this node. It is killed when this is dropped.
#[derive(Debug)]
pub(in crate::node) struct Successor {
    program: PathBuf,
    process: Option<Child>,
    link: Link,
    finding: Finding,
    heard_at: Instant,
}

/// What is left of a node that has executed a switch.
pub(in crate::node) struct Leaving {
    /// The guest after the switch.
    pub warm: GuestProcess,
    /// The switch.
    pub end: Entry,
    /// Of each card the guest's TAP, and the announcing one if there is one.
    pub taps: Vec<Tap>,
    pub inputs: Vec<Payload>,
    pub duties: Duties,
    pub since: Instant,
    /// They drop the carriers if the handover takes long.
    pub guards: Option<Watched>,
}

impl Successor {
    /// Starts `program` for the trial that began at this entry, or (`None`) for a switch without a shadow. `config`: of
    /// this process.
    pub(in crate::node) fn start(
        program: &Path,
        line: &Line,
        config: &Config,
        shadow_since: Option<Index>,
    ) -> io::Result<Successor> {
        let (ours, theirs) = UnixStream::pair()?;
        let mut command = line.launch.command(program);
        command.arg("--successor");
        // It names the keeper, and would tell the successor that systemd's watchdog is not for it.
        command.env_remove("WATCHDOG_PID").stdin(OwnedFd::from(theirs));
        let successor = Successor {
            program: program.to_owned(),
            process: Some(command.spawn()?),
            link: Link(ours),
            finding: Finding::Behind,
            heard_at: Instant::now(),
        };
        successor.link.wait_at_most(WORD_MAX)?;
        let taps = super::names_of(&config.taps);
        successor.link.say(&Word::Begin { shadow_since, taps })?;
        successor.link.give(line.lifeline.as_fd())?;
        Ok(successor)
    }

    /// What it has found by now. Hears one word at most.
    pub(super) fn finding(&mut self) -> Finding {
        if self.finding != Finding::Failed && self.link.has_news() {
            self.finding = match self.link.hear() {
                Ok(Word::Found(finding)) => finding,
                other => {
                    let error = other.map_or_else(|error| error, |word| unexpected(&word));
                    warn!(%error, "the shadow process has failed; its own messages say why");
                    Finding::Failed
                }
            };
            self.heard_at = Instant::now();
        }
        if matches!(self.finding, Finding::Same(_)) && self.heard_at.elapsed() > LATELY {
            self.finding = Finding::Behind;
        }
        self.finding
    }

    /// Whether it was started from `program`.
    pub(super) fn runs(&self, program: &Path) -> bool {
        self.program == program
    }

    /// Whether it will answer at once when the switch comes.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.finding, Finding::Same(_) | Finding::Differs { .. })
    }

    /// Tells it that the node has executed the switch `end`, and has this `digest`.
    pub(in crate::node) fn go(&self, end: &Entry, digest: [u8; 32]) -> io::Result<()> {
        let time_limit = if self.is_waiting() { STEP_MAX } else { START_MAX };
        self.link.wait_at_most(time_limit)?;
        let (index, term, id) = (end.index, end.term, format!("{:x}", end.id));
        self.link.say(&Word::Go {
            index,
            term,
            id,
            digest,
        })?;
        self.link.send(&end.encode())
    }

    /// After [`Successor::go`], when the node's sockets are closed. Returns the process that is the node from now on.
    ///
    /// # Errors
    /// It has failed, and is gone: its sockets can be opened again.
    pub(in crate::node) async fn take_over(mut self, leaving: &mut Leaving, line: &Line) -> io::Result<u32> {
        line.prepare()?;
        let result = self.hand(leaving).await;
        let process = self.process.as_mut().expect("only this and drop take it");
        if result.is_err() {
            let _ = process.kill(); // gone already: as wanted
            let _ = process.wait();
        }
        let id = process.id();
        self.process = None; // the keeper waits for it
        result.map(|()| id)
    }

    /// Gives way to other tasks only while the successor waits, before it has got anything.
    async fn hand(&self, leaving: &mut Leaving) -> io::Result<()> {
        loop {
            watched::busy_for(START_MAX);
            match self.link.hear()? {
                Word::Found(_) => tokio::task::yield_now().await,
                Word::Wants => {
                    self.link.wait_at_most(START_MAX)?;
                    send_state(&self.link, &mut leaving.warm)?;
                }
                Word::Has => break,
                word => return Err(unexpected(&word)),
            }
        }
        leaving.guards = None;
        self.link.wait_at_most(STEP_MAX)?;
        self.link.say(&Word::Take(leaving.duties()))?;
        for input in std::mem::take(&mut leaving.inputs) {
            self.link
                .send(&postcard::to_stdvec(&input).map_err(io::Error::other)?)?;
        }
        self.link.send(&[])?;
        leaving.taps.iter().try_for_each(|tap| self.link.give(tap.as_fd()))?;
        info!(
            ms = leaving.since.elapsed().as_millis(),
            "handed over to the new process"
        );
        match self.link.hear()? {
            Word::Serves => Ok(()),
            word => Err(unexpected(&word)),
        }
    }
}

impl Drop for Successor {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill(); // gone already: as wanted
            // The kernel needs a while to take a guest's memory back. Without a thread there is a zombie, nothing worse.
            let _ = std::thread::Builder::new().spawn(move || process.wait());
        }
    }
}

impl Leaving {
    /// Those of now: after a long handover the node is behind, and must be silent until it has caught up.
    pub(in crate::node) fn duties(&self) -> Duties {
        let serves = self.duties.serves && self.since.elapsed() < super::GRACE;
        Duties { serves, ..self.duties }
    }
}

/// The description; then frames of blocks: space and number (8 bytes each), 1 and the contents or 0 for zeroes; then an empty frame.
fn send_state(link: &Link, guest: &mut GuestProcess) -> io::Result<()> {
    let mut sent = None;
    guest.state(|part| match sent {
        None => sent = Some(link.send(&part.description)),
        Some(Ok(())) => sent = Some(send_blocks(link, part)),
        Some(Err(_)) => {}
    });
    sent.unwrap_or(Ok(())).and_then(|()| link.send(&[]))
}

fn send_blocks(link: &Link, part: &Draft) -> io::Result<()> {
    let zeroes = part.places.iter().filter(|place| place.hash == ZERO_BLOCK);
    let filled = part.blocks().map(|(place, filled)| (place, Some(filled.bytes())));
    let mut frame = Vec::new();
    for (place, contents) in zeroes.map(|place| (place, None)).chain(filled) {
        frame.extend(place.space.to_le_bytes());
        frame.extend(place.number.to_le_bytes());
        frame.push(contents.is_some().into());
        frame.extend_from_slice(&contents.unwrap_or_default());
    }
    link.send(&frame)
}
