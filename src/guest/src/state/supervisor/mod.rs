//! Looks after the guest: its power, its wall clock, its agent, and the check of its service.
//!
//! It is a function of the log like the machine, and counts the guest's time. So it needs no entries of its own and no operator's key, all
//! nodes act at the same instruction, and a pause trips nothing.
//!
//! Invariant: it acts on the machine only if it is [replicated](Supervisor::is_replicated). Otherwise it just watches, is neither saved
//! nor digested, and forgets what it knows when a node restarts. So the digests of stored logs without a supervisor stay valid.

mod agent;
mod check;
mod power;
mod wall_clock;

#[cfg(test)]
mod test;

use machine::{AGENT_PORT, Activity, Capability, FrameOut, Input, Machine, SerialOut, SnapshotAction};
use quorate_membership::report::GuestTrouble;
use serde::{Deserialize, Serialize};

use super::{DeviceConfig, Guest};
use crate::settings::{Supervision, WallClock as ClockSetting};
use agent::Agent;
use check::{Checker, Route};
use power::Power;
use wall_clock::WallClock;

pub use agent::{AgentView, FileSystem, TRIM, Trimmed, fuzz_answers};

const SECOND: u64 = 1_000_000_000;
/// Kerberos refuses five times that.
const WRONG_CLOCK_MS: u64 = 60_000;

/// See the module's documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Supervisor {
    settings: Supervision,
    /// `None`: the machine has no port for one.
    agent: Option<Agent>,
    power: Power,
    clock: WallClock,
    checker: Checker,
}

/// What the log says at the start of an entry.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Moment {
    /// The guest's time.
    pub now: u64,
    /// Real time less that.
    pub ahead_ns: i64,
    /// The entry's author is a process that the log has not seen before, so no other one has survived to take over.
    pub has_new_author: bool,
    /// The nodes start anew after this entry, for another version or other settings.
    pub is_cutover: bool,
}

/// Why the supervisor has reset the guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restart {
    /// The guest had turned itself off, and the hosts have been down.
    AfterOutage,
    /// The guest had turned itself off.
    AfterPowerOff,
    /// The service had not answered for so many seconds.
    ServiceDown(u32),
}

/// What people see of the guest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GuestView {
    /// What is wrong.
    pub troubles: Vec<GuestTrouble>,
    /// How far its wall clock is ahead of real time; `None`: the guest is off, or the settings ignore its clock.
    pub clock_ahead_ms: Option<i64>,
    /// False: that follows from the pauses.
    pub is_clock_measured: bool,
    /// What is checked.
    pub check: Option<String>,
    /// `None`: the machine has no port for one.
    pub agent: Option<AgentView>,
}

impl GuestView {
    /// Agreed time is `owed_ms` further behind than the log says. Adds the trouble with the clock, if there is one.
    #[must_use]
    pub fn with_clock_judged(mut self, owed_ms: i64) -> GuestView {
        self.clock_ahead_ms = self.clock_ahead_ms.map(|ms| ms.saturating_sub(owed_ms));
        let wrong = self.clock_ahead_ms.filter(|ms| ms.unsigned_abs() > WRONG_CLOCK_MS);
        self.troubles.extend(wrong.map(|ms| GuestTrouble::WrongClock {
            ahead_s: ms / 1000,
            is_measured: self.is_clock_measured,
        }));
        self
    }

    /// Whether a service is checked, and answers.
    #[must_use]
    pub fn is_service_up(&self) -> bool {
        let is_of_clock = |it: &GuestTrouble| matches!(it, GuestTrouble::WrongClock { .. });
        self.check.is_some() && self.troubles.iter().all(is_of_clock)
    }
}

impl Supervisor {
    /// For a guest of which nothing is known yet.
    fn new(settings: Supervision, has_agent: bool, moment: Moment) -> Supervisor {
        Supervisor {
            settings,
            agent: has_agent.then(Agent::default),
            power: Power::default(),
            clock: WallClock::new(moment.ahead_ns),
            checker: Checker::new(moment.now),
        }
    }

    /// For a `machine` whose state has none.
    pub(super) fn beside(machine: &Machine, devices: Option<&DeviceConfig>, ahead_ns: i64) -> Supervisor {
        let moment = Moment {
            now: machine.time().0,
            ahead_ns,
            ..Moment::default()
        };
        let settings = devices.map(|it| it.extension.supervision.clone()).unwrap_or_default();
        Supervisor::new(settings, machine.has(Capability::GuestAgent), moment)
    }

    pub(super) fn is_replicated(&self) -> bool {
        self.agent.is_some() || self.settings != Supervision::default()
    }

    pub(super) fn is_sound(&self) -> bool {
        self.agent.as_ref().is_none_or(Agent::is_sound)
    }

    /// The settings or the hardware may have changed.
    fn follow(&mut self, settings: &Supervision, has_agent: bool, moment: Moment) {
        if (settings, has_agent) == (&self.settings, self.agent.is_some()) {
            return;
        }
        if !self.is_replicated() {
            // The nodes have watched for different times.
            *self = Supervisor::new(settings.clone(), has_agent, moment);
        }
        if settings.check != self.settings.check {
            self.checker = Checker::new(moment.now);
        }
        self.agent = has_agent.then(|| self.agent.take().unwrap_or_default());
        self.settings.clone_from(settings);
    }

    /// Sees the `inputs` of an entry before the `machine` does, and adds its own.
    pub(super) fn begin(
        &mut self,
        moment: Moment,
        (machine, devices): (&Machine, Option<&DeviceConfig>),
        inputs: &mut Vec<Input>,
    ) -> Option<Restart> {
        let (now, is_off) = (moment.now, machine.activity() == Activity::Stopped);
        self.follow(
            devices.map_or(&Supervision::default(), |it| &it.extension.supervision),
            machine.has(Capability::GuestAgent),
            moment,
        );
        let has_paused = self.clock.advance(moment);
        self.power.begin(moment, has_paused, is_off, inputs);
        let has_reverted = self.note_reverts(moment, machine, inputs);
        let route = Route::of(&self.settings, devices);
        let mut restart = self.power.restart(self.settings.on_power_off, now);
        if !is_off {
            if let Some(agent) = &mut self.agent {
                if has_paused || has_reverted {
                    agent.note_pause();
                }
                agent.begin(moment, &self.settings, inputs);
            }
            route.iter().for_each(|route| self.checker.begin(route, now, inputs));
            let may_reset = !self.power.is_asked_off(now) && !self.agent.as_ref().is_some_and(Agent::trims);
            restart = self.checker.restart(&self.settings, now).filter(|_| may_reset);
        }
        inputs.extend(restart.map(|_| Input::Reset));
        restart
    }

    /// Whether an input takes the guest back to a snapshot.
    fn note_reverts(&mut self, moment: Moment, machine: &Machine, inputs: &[Input]) -> bool {
        let reverted = inputs.iter().rev().find_map(|input| match input {
            Input::Snapshot {
                name,
                action: SnapshotAction::Revert,
            } => machine.snapshots().into_iter().find(|it| it.name == *name),
            _ => None,
        });
        let Some(snapshot) = reverted else { return false };
        self.start_anew(moment.now);
        self.clock.go_back(moment.real().saturating_sub(snapshot.created_ns));
        true
    }

    /// The guest's programs know nothing of what was said to them.
    fn start_anew(&mut self, now: u64) {
        self.checker = Checker::new(now);
        self.agent.iter_mut().for_each(Agent::start_anew);
    }

    /// Sees a frame of the guest. True: it belongs to the check, and goes no further.
    pub(super) fn takes(&mut self, frame: &FrameOut, devices: Option<&DeviceConfig>) -> bool {
        self.clock.overhear(frame);
        Route::of(&self.settings, devices).is_some_and(|route| self.checker.takes(&route, frame))
    }

    /// An entry has ended. It takes the agent's answers out of the `serial` output.
    pub(super) fn finish(&mut self, machine: &Machine, ended: Ended, serial: &mut Vec<SerialOut>) {
        let (now, is_off) = (machine.time().0, machine.activity() == Activity::Stopped);
        if let Some(agent) = &mut self.agent {
            for out in serial.extract_if(.., |out| out.port == AGENT_PORT) {
                agent.hear(&out.bytes, now, &mut self.clock);
            }
            let is_checked = self.settings.check.as_ref().is_some_and(|it| it.connection.is_none());
            if let Some(at) = agent.alive_at(now).filter(|_| is_checked) {
                self.checker.succeed(at);
            }
        }
        if ended.has_booted || is_off {
            self.start_anew(now);
        }
        // A microcontroller has no clock that outlasts a reset.
        if ended.has_booted && (machine.has(Capability::RealTime) || !machine.has_real_time_clock()) {
            self.clock.note_right();
        }
        self.power.finish(ended, is_off, now);
    }

    fn view(&self, machine: &Machine) -> GuestView {
        let (now, is_off) = (machine.time().0, machine.activity() == Activity::Stopped);
        let trouble = match (is_off, &self.settings.check) {
            (true, _) => Some(self.power.trouble(self.settings.on_power_off)),
            (false, check) => check.as_ref().and_then(|check| self.checker.trouble(check, now)),
        };
        let is_watched = !is_off && self.settings.wall_clock == ClockSetting::Set;
        GuestView {
            troubles: Vec::from_iter(trouble),
            clock_ahead_ms: is_watched.then(|| self.clock.error_ns() / 1_000_000),
            is_clock_measured: self.clock.is_measured(),
            check: self.settings.check.as_ref().map(ToString::to_string),
            agent: self.agent.as_ref().map(|agent| agent.view(now)),
        }
    }
}

/// What an entry has done to the machine.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ended {
    pub has_booted: bool,
    /// The machine is off because of a bug of ours.
    pub has_failed: bool,
}

impl Moment {
    fn real(self) -> u64 {
        self.now.saturating_add_signed(self.ahead_ns)
    }
}

impl Guest {
    /// Its power, its clock, its service, and what its agent has said.
    #[must_use]
    pub fn view(&self) -> GuestView {
        self.supervisor.view(&self.machine)
    }

    /// Why the supervisor has reset the machine in the last entry or the repeats that ran with it, if it has.
    #[must_use]
    pub fn restart(&self) -> Option<Restart> {
        self.restart
    }

    /// Its machine has been saved so long before this log began.
    pub(crate) fn note_gap(&mut self, gap_ns: u64) {
        self.supervisor.clock.go_back(gap_ns);
    }
}
