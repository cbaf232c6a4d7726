//! The host's clocks: the only place that reads them.

use nix::time::{ClockId, clock_gettime};

/// Nanoseconds of a clock that never goes backwards, and that continues while the process or the host is suspended
/// (`CLOCK_BOOTTIME`): a node that was paused must notice this when it resumes.
#[must_use]
pub fn mono_ns() -> u64 {
    read(ClockId::CLOCK_BOOTTIME)
}

/// Nanoseconds since the UNIX epoch as the host believes. May be skewed, may jump.
#[must_use]
pub fn wall_ns() -> u64 {
    read(ClockId::CLOCK_REALTIME)
}

fn read(clock: ClockId) -> u64 {
    let time = clock_gettime(clock).expect("the clocks read here exist on every Linux since 2.6.39");
    let seconds = u64::try_from(time.tv_sec()).unwrap_or(0); // before 1970: as good as never set
    seconds * 1_000_000_000 + u64::try_from(time.tv_nsec()).unwrap_or(0)
}

/// Whether a service keeps this host's clock right. `None`: this process may not ask.
#[must_use]
#[allow(unsafe_code)]
pub fn is_synchronized() -> Option<bool> {
    /// The kernel's estimate of the error grows to this when nobody corrects the clock. systemd judges by it, too.
    const UNKNOWN_ERROR_US: libc::c_long = 16_000_000;
    // SAFETY: `timex` has only integers, so zeros are valid.
    let mut state: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: `state` is ours for the call. Its `modes` are zero, so the call only reads the clock's state.
    let answer = unsafe { libc::adjtimex(&raw mut state) };
    (answer >= 0).then_some(state.maxerror < UNKNOWN_ERROR_US)
}
