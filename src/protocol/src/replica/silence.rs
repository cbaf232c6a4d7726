//! Decides how long a sequencer may be silent before its peers consider it lost. The limit is learned from earlier silences
//! that ended.
//!
//! The log fences itself, so a wrong suspicion only causes a takeover. But each takeover is a pause for the guest, and on a
//! busy host every process is late now and then. So a peer waits [`TIMES`] times as long as the longest silence that ended,
//! which it gradually forgets. The lease remains the upper limit. (The idea is that of adaptive failure detectors: Chen,
//! Toueg, Aguilera, "On the quality of service of failure detectors", 2002.)

use super::Mono;

/// How much longer than any silence that ended one has to be.
const TIMES: u64 = 3;
/// No less than this: two signs of life are missing.
const LEAST_NS: u64 = 60_000_000;
/// What is assumed before anything was seen.
const FIRST_NS: u64 = 50_000_000;
/// The longest silence counts half after this time.
const HALVED_AFTER_NS: u64 = 300_000_000_000;

/// The learned limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Silence {
    longest_ns: u64,
    /// When that was.
    at: Mono,
}

impl Default for Silence {
    fn default() -> Silence {
        Silence {
            longest_ns: FIRST_NS,
            at: Mono::default(),
        }
    }
}

impl Silence {
    /// A silence of `silent_ns` ended now.
    pub(super) fn ended(&mut self, silent_ns: u64, now_mono: Mono) {
        if silent_ns >= self.longest_ns(now_mono) {
            (self.longest_ns, self.at) = (silent_ns, now_mono);
        }
    }

    /// How long the next one may be, at most `limit_ns`.
    #[must_use]
    pub(super) fn time_limit_ns(&self, now_mono: Mono, limit_ns: u64) -> u64 {
        (TIMES * self.longest_ns(now_mono)).max(LEAST_NS).min(limit_ns)
    }

    /// Half of it is forgotten linearly, then half of the rest.
    fn longest_ns(&self, now_mono: Mono) -> u64 {
        let passed = now_mono.since(self.at);
        let halved = u32::try_from(passed / HALVED_AFTER_NS).unwrap_or(u32::MAX);
        let longest_ns = self.longest_ns.checked_shr(halved).unwrap_or(0);
        let permille = 1000 - 500 * (passed % HALVED_AFTER_NS) / HALVED_AFTER_NS;
        longest_ns / 1000 * permille
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const LEASE: u64 = 1_000 * MS;

    #[test]
    fn patience_follows_what_was_seen() {
        let mut silence = Silence::default();
        assert_eq!(silence.time_limit_ns(Mono(0), LEASE), 150 * MS);
        silence.ended(80 * MS, Mono(0));
        silence.ended(30 * MS, Mono(MS));
        assert_eq!(silence.time_limit_ns(Mono(0), LEASE), 240 * MS);
        assert_eq!(silence.time_limit_ns(Mono(HALVED_AFTER_NS / 2), LEASE), 180 * MS);
        assert_eq!(silence.time_limit_ns(Mono(HALVED_AFTER_NS), LEASE), 120 * MS);
        assert_eq!(silence.time_limit_ns(Mono(u64::MAX), LEASE), LEAST_NS);
        silence.ended(700 * MS, Mono(HALVED_AFTER_NS));
        assert_eq!(silence.time_limit_ns(Mono(HALVED_AFTER_NS), LEASE), LEASE);
    }
}
