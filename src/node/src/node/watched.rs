//! Supervision of this process: by systemd, and by our own guard, which drops the carrier when the main loop hangs.
//!
//! The node also reports its status to systemd (sd_notify(3)). Under another supervisor these reports have no effect.

use std::process::Command;
use std::time::{Duration, Instant};

use netbridge::Tap;
use netbridge::guard::{Answer, Guard};
use sd_notify::NotifyState;
use tracing::warn;

/// The main loop says so often that it turns.
const BEAT_EVERY: Duration = Duration::from_millis(50);
/// The carrier is dropped if the main loop has not responded for this long. A host's scheduler may delay a process by 100
/// ms.
pub const HANGS_AFTER: Duration = Duration::from_millis(250);
/// From the end of the main loop to that of the process.
const ENDING_MAX: Duration = Duration::from_secs(10);
/// A guard that ended is started again after this.
const GUARD_AGAIN: Duration = Duration::from_secs(1);

/// What looks after the main loop.
#[derive(Debug)]
pub(super) struct Watched {
    /// Of each TAP that announces a route.
    guards: Vec<Guarded>,
    beaten_at: Instant,
    is_started: bool,
}

/// A TAP's guard, and when it was started.
#[derive(Debug)]
struct Guarded {
    guard: Option<Guard>,
    at: Instant,
    /// That it ended was said.
    is_told: bool,
}

impl Watched {
    /// A guard for each of `taps`.
    pub(super) fn new<'a>(taps: impl Iterator<Item = &'a Tap>) -> Watched {
        let at = Instant::now();
        let guarded = |tap| Guarded {
            guard: start_guard(tap),
            at,
            is_told: false,
        };
        Watched {
            guards: taps.map(guarded).collect(),
            beaten_at: at,
            is_started: false,
        }
    }

    /// Takes the guards away: they outlive the main loop. A last beat gives what follows the whole of [`HANGS_AFTER`].
    pub(super) fn take(&mut self) -> Watched {
        let mut guards = std::mem::take(&mut self.guards);
        for guard in guards.iter_mut().filter_map(|guarded| guarded.guard.as_mut()) {
            guard.beat();
        }
        Watched { guards, ..*self }
    }

    /// The main loop turns. True: a guard dropped the carrier of one of `taps`, because it had not.
    pub(super) fn beat<'a>(&mut self, taps: impl Iterator<Item = &'a Tap>) -> bool {
        let now = Instant::now();
        if now.duration_since(self.beaten_at) < BEAT_EVERY {
            return false;
        }
        self.beaten_at = now;
        say(&[NotifyState::Watchdog]);
        let mut dropped = false;
        for (guarded, tap) in self.guards.iter_mut().zip(taps) {
            dropped |= guarded.beat(tap, now);
        }
        if dropped {
            warn!("this process was unresponsive for a while: its guard dropped the carrier");
        }
        dropped
    }

    /// How the node is, in words. It has started when it has served once.
    pub(super) fn tell(&mut self, serves: bool, how: &str) {
        if serves && !std::mem::replace(&mut self.is_started, true) {
            say(&[NotifyState::Ready]);
        }
        say(&[NotifyState::Status(how)]);
    }
}

impl Guarded {
    /// True: it dropped the carrier of `tap`.
    fn beat(&mut self, tap: &Tap, now: Instant) -> bool {
        match self.guard.as_mut().map(Guard::beat) {
            Some(Answer::Fine) => false,
            Some(Answer::Dropped) => true,
            None | Some(Answer::Gone) => {
                self.guard = None;
                if now.duration_since(self.at) >= GUARD_AGAIN {
                    if !std::mem::replace(&mut self.is_told, true) {
                        warn!("the guard has exited: restarting it");
                    }
                    self.at = now;
                    self.guard = start_guard(tap);
                }
                false
            }
        }
    }
}

/// It is this program, whatever a package has put into its place meanwhile.
fn start_guard(tap: &Tap) -> Option<Guard> {
    let mut command = Command::new("/proc/self/exe");
    command.arg("guard");
    let guard = Guard::start(command, tap);
    guard
        .inspect_err(
            |error| warn!(%error, "the guard cannot start: if this process hangs, its host still receives traffic"),
        )
        .ok()
}

/// Tell systemd. What is lost is said again.
pub(super) fn say(state: &[NotifyState<'_>]) {
    let _ = sd_notify::notify(state);
}

/// The process ends in order, and needs this long for it at most.
pub(super) fn ends_within(time: Duration) {
    let us = u32::try_from((time + ENDING_MAX).as_micros()).unwrap_or(u32::MAX);
    say(&[NotifyState::ExtendTimeoutUsec(us)]);
}

/// Whoever started this process need not wait any longer.
pub(super) fn is_ready() {
    say(&[NotifyState::Ready]);
}

/// What is said while something is waited for that may take for ever.
pub(super) fn wait_for(what: &str) {
    crate::admin::waits::say(what);
    say(&[NotifyState::Watchdog, NotifyState::Status(what)]);
}

/// The main loop does not turn for a while: systemd's watchdog waits for so long.
pub(super) fn busy_for(time: Duration) {
    if sd_notify::watchdog_enabled().is_some() {
        let us = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        say(&[NotifyState::WatchdogUsec(us), NotifyState::Watchdog]);
    }
}

/// It turns again.
pub(super) fn busy_no_more() {
    crate::admin::waits::say(crate::admin::waits::BUSY);
    if let Some(limit) = sd_notify::watchdog_enabled() {
        busy_for(limit);
    }
}
