//! The client of the QEMU guest agent. It has one request under way, and a line of JSON answers it.
//!
//! Nothing says when an agent starts, or what an earlier one has left in the port. So the client first **synchronizes**: it sends a number,
//! and skips all until that comes back behind a byte 0xff. It does so again whenever an answer is late.
//!
//! Invariant: the state is bounded, whatever the guest sends, and an answer changes nothing but what people see and the next request.

mod answers;

use std::collections::BTreeSet;

use machine::{AGENT_PORT, Input};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::wall_clock::WallClock;
use super::{Moment, SECOND};
use crate::settings::{Supervision, WallClock as ClockSetting};

pub use answers::{AgentView, FileSystem, Trimmed};

/// What an operator types at the agent's port to trim the file systems. All else is ignored: the agent would run any program as root.
pub const TRIM: &[u8] = b"{\"execute\":\"guest-fstrim\"}\n";

/// It is in no JSON, and makes the agent drop a request that was cut off.
const DELIMITER: u8 = 0xff;
/// The interfaces of a guest with some hundred containers.
const LINE_BYTES_MAX: usize = 256 << 10;
const ANSWER_WITHIN: u64 = 10 * SECOND;
const TRIM_WITHIN: u64 = 3600 * SECOND;
/// The time is the ping, because the agent logs each `guest-ping`.
const TIME_EVERY: u64 = 10 * SECOND;
const FACTS_EVERY: u64 = 60 * SECOND;
/// An agent counts as running for so long after an answer.
const ALIVE_FOR: u64 = 30 * SECOND;
/// The power button follows a request to shut down after this time. A guest that is shutting down ignores it.
const BUTTON_AFTER: u64 = 10 * SECOND;
/// After a pause, a clock that is further off is set, at most so often.
const OFF_NS_MAX: u64 = SECOND;
const SETTINGS_MAX: u8 = 3;

/// The first one that is wanted goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Request {
    Synchronize,
    Shutdown,
    SetTime,
    Time,
    Trim,
    Name,
    Interfaces,
    FileSystems,
}

/// All times are the guest's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Agent {
    /// The request under way, and when it was sent.
    asked: Option<(Request, u64)>,
    wanted: BTreeSet<Request>,
    is_synchronized: bool,
    /// The beginning of an answer. One that is too long stays at the limit.
    line: Vec<u8>,
    answered_at: Option<u64>,
    time_at: u64,
    facts_at: u64,
    /// How often the clock was set since the last pause; the limit when it has been right.
    settings: u8,
    /// When the power button is pressed.
    button_at: Option<u64>,
    view: AgentView,
}

impl Agent {
    /// The guest has booted, or is off.
    pub(super) fn start_anew(&mut self) {
        if self.trims() || self.wanted.contains(&Request::Trim) {
            self.view.end_trim(Trimmed::Failed("the guest has stopped".into()));
        }
        *self = Agent {
            view: self.view.without_facts(),
            ..Agent::default()
        };
    }

    pub(super) fn note_pause(&mut self) {
        self.settings = 0;
        self.wanted.insert(Request::Time);
    }

    pub(super) fn trims(&self) -> bool {
        matches!(self.asked, Some((Request::Trim, _)))
    }

    /// When it was last known to run. It answers nothing else while it trims.
    pub(super) fn alive_at(&self, now: u64) -> Option<u64> {
        if self.trims() { Some(now) } else { self.answered_at }
    }

    fn is_alive(&self, now: u64) -> bool {
        self.alive_at(now).is_some_and(|at| now.saturating_sub(at) < ALIVE_FOR)
    }

    /// Takes the operators' `inputs` that are for it, and adds the next request.
    pub(super) fn begin(&mut self, moment: Moment, settings: &Supervision, inputs: &mut Vec<Input>) {
        let now = moment.now;
        inputs.retain(|input| !self.obeys(input, now));
        inputs.extend(self.button_at.take_if(|at| *at <= now).map(|_| Input::PowerButton));
        let is_late = |(request, at): &mut (Request, u64)| {
            now.saturating_sub(*at)
                >= if *request == Request::Trim {
                    TRIM_WITHIN
                } else {
                    ANSWER_WITHIN
                }
        };
        if let Some((request, _)) = self.asked.take_if(is_late) {
            self.is_synchronized = false;
            if request == Request::Trim || !self.is_alive(now) && self.wanted.remove(&Request::Trim) {
                self.view.end_trim(Trimmed::Failed("the agent has not answered".into()));
            }
        }
        if self.asked.is_some() {
            return;
        }
        if now.saturating_sub(self.time_at) >= TIME_EVERY {
            self.wanted.insert(Request::Time);
        }
        // The agent starts before DHCP has answered.
        let every = if self.view.addresses.is_empty() {
            TIME_EVERY
        } else {
            FACTS_EVERY
        };
        if now.saturating_sub(self.facts_at) >= every {
            self.facts_at = now;
            self.wanted
                .extend([Request::Name, Request::Interfaces, Request::FileSystems]);
        }
        if settings.wall_clock == ClockSetting::Ignore {
            self.wanted.remove(&Request::SetTime);
        }
        let next = match self.is_synchronized {
            true => self.wanted.pop_first(),
            false => Some(Request::Synchronize),
        };
        if let Some(request) = next {
            self.time_at = if request == Request::Time { now } else { self.time_at };
            self.asked = Some((request, now));
            let (port, bytes) = (AGENT_PORT, request.line(moment));
            inputs.push(Input::Serial { port, bytes });
        }
    }

    /// Whether `input` goes no further.
    fn obeys(&mut self, input: &Input, now: u64) -> bool {
        match input {
            Input::PowerButton if self.is_alive(now) && !self.trims() && self.button_at.is_none() => {
                self.wanted.insert(Request::Shutdown);
                self.button_at = Some(now.saturating_add(BUTTON_AFTER));
                true
            }
            Input::Serial {
                port: AGENT_PORT,
                bytes,
            } => {
                match self.is_alive(now) {
                    _ if bytes != TRIM || self.trims() => {}
                    true => self.wanted.extend([Request::Trim]),
                    false => self.view.end_trim(Trimmed::Failed("the agent does not run".into())),
                }
                true
            }
            _ => false,
        }
    }

    /// The agent has written these `bytes` by `now`.
    pub(super) fn hear(&mut self, bytes: &[u8], now: u64, clock: &mut WallClock) {
        for byte in bytes {
            let Some((request, asked_at)) = self.asked else { return };
            match *byte {
                DELIMITER => self.line = vec![DELIMITER],
                b'\n' => {
                    let line = std::mem::take(&mut self.line);
                    self.read(&line, request, [asked_at, now], clock);
                }
                _ if self.line.len() >= LINE_BYTES_MAX => {}
                other => self.line.push(other),
            }
        }
    }

    fn read(&mut self, line: &[u8], request: Request, [asked_at, now]: [u64; 2], clock: &mut WallClock) {
        let answer = match (request, line) {
            (Request::Synchronize, [DELIMITER, line @ ..]) => answers::parse(line),
            (Request::Synchronize, _) | (_, [DELIMITER, ..]) => return,
            _ => answers::parse(line),
        };
        if request == Request::Synchronize && answer != Ok(Value::from(number(asked_at))) {
            return;
        }
        (self.asked, self.answered_at, self.is_synchronized) = (None, Some(now), true);
        match (request, answer) {
            (Request::Time, Ok(time)) if let Some(shown_ns) = time.as_i64() => {
                if clock.measure(shown_ns, [asked_at, now]).unsigned_abs() <= OFF_NS_MAX {
                    self.settings = SETTINGS_MAX;
                } else if self.settings < SETTINGS_MAX {
                    self.settings += 1;
                    self.wanted.insert(Request::SetTime);
                }
            }
            (Request::SetTime, _) => self.wanted.extend([Request::Time]),
            // Only a refusal is answered.
            (Request::Shutdown, _) => self.button_at = self.button_at.map(|_| now),
            (Request::Trim, answer) => self.view.end_trim(Trimmed::of(answer)),
            (Request::Name, Ok(answer)) => self.view.read_name(&answer),
            (Request::Interfaces, Ok(answer)) => self.view.read_interfaces(&answer),
            (Request::FileSystems, Ok(answer)) => self.view.read_file_systems(&answer),
            _ => {}
        }
    }

    pub(super) fn view(&self, now: u64) -> AgentView {
        match self.is_alive(now) {
            true => AgentView {
                is_running: true,
                ..self.view.clone()
            },
            false => self.view.without_facts(),
        }
    }

    /// Whether a client can be in this state.
    pub(super) fn is_sound(&self) -> bool {
        self.line.len() <= LINE_BYTES_MAX && self.view.is_sound()
    }
}

/// What a synchronization at this time sends. A double holds it exactly.
fn number(at: u64) -> u64 {
    at / 1_000_000
}

impl Request {
    fn line(self, moment: Moment) -> Vec<u8> {
        let (command, argument) = match self {
            Request::Synchronize => ("sync-delimited", Some(("id", number(moment.now)))),
            Request::Shutdown => ("shutdown", None),
            Request::SetTime => ("set-time", Some(("time", moment.real()))),
            Request::Time => ("get-time", None),
            Request::Trim => return TRIM.to_vec(),
            Request::Name => ("get-host-name", None),
            Request::Interfaces => ("network-get-interfaces", None),
            Request::FileSystems => ("get-fsinfo", None),
        };
        let arguments = argument.map_or(String::new(), |(key, value)| {
            format!(",\"arguments\":{{\"{key}\":{value}}}")
        });
        let mut line = Vec::from_iter((self == Request::Synchronize).then_some(DELIMITER));
        line.extend(format!("{{\"execute\":\"guest-{command}\"{arguments}}}\n").bytes());
        line
    }
}

/// For the fuzzer: gives `bytes` to a client as the answer to each kind of request.
///
/// # Panics
/// The client's state is not bounded, cannot be saved, or has text that controls a terminal.
pub fn fuzz_answers(bytes: &[u8]) {
    use Request::{FileSystems, Interfaces, Name, SetTime, Shutdown, Synchronize, Time, Trim};
    let (mut agent, mut clock) = (Agent::default(), WallClock::default());
    for request in [
        Synchronize,
        Shutdown,
        SetTime,
        Time,
        Trim,
        Name,
        Interfaces,
        FileSystems,
    ] {
        agent.asked = Some((request, SECOND));
        agent.hear(bytes, 2 * SECOND, &mut clock);
        agent.hear(b"\n", 2 * SECOND, &mut clock);
        let saved = postcard::to_stdvec(&agent).ok();
        assert!(agent.is_sound() && saved.and_then(|it| postcard::from_bytes(&it).ok()).as_ref() == Some(&agent));
        assert!(
            !agent
                .view
                .texts()
                .any(|text| text.to_string().contains(char::is_control))
        );
    }
}
