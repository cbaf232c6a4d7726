//! How wrong the guest's wall clock is.
//!
//! The agent measures that, and so do the time stamps in most NTP requests. Otherwise it follows from the pauses. chrony sends random
//! stamps, so its clock is taken to slew at its default rate from its first request after a pause.

use etherparse::{LaxSlicedPacket, TransportSlice};
use machine::FrameOut;
use nat::packet::ntp::{CLIENT, Message, PORT, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Moment, SECOND};

/// A smaller change of real time is the drift of the hosts' clocks.
const STEP_NS_MIN: u64 = SECOND / 10;
/// No failover makes real time leap by so much.
const PAUSE_NS_MIN: i64 = SECOND.cast_signed();
/// chrony's `maxslewrate`.
const SLEW_DIVISOR: u64 = 12;
/// A stamp counts if it is no further than this from what the clock could show. A random one hardly ever is.
const STAMP_OFF_NS_MAX: i64 = 60 * SECOND.cast_signed();
/// An NTP request with a VLAN tag, IPv6 and a key's digest is shorter.
const REQUEST_BYTES: std::ops::RangeInclusive<usize> = 90..=160;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WallClock {
    /// Those of the last [`Moment`].
    now: u64,
    ahead_ns: i64,
    /// The guest's clock less real time.
    error_ns: i64,
    source: Source,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Source {
    #[default]
    Pauses,
    /// An NTP client has asked since the last pause.
    Slewing,
    Measured,
}

impl WallClock {
    pub(super) fn new(ahead_ns: i64) -> WallClock {
        WallClock {
            ahead_ns,
            ..WallClock::default()
        }
    }

    /// Returns whether the log has paused.
    pub(super) fn advance(&mut self, moment: Moment) -> bool {
        let passed = moment.now.saturating_sub(std::mem::replace(&mut self.now, moment.now));
        if self.source == Source::Slewing {
            let slewed = (passed / SLEW_DIVISOR).min(self.error_ns.unsigned_abs()).cast_signed();
            self.error_ns -= self.error_ns.signum() * slewed;
        }
        let step = moment.ahead_ns.saturating_sub(self.ahead_ns);
        self.ahead_ns = moment.ahead_ns;
        if step.unsigned_abs() >= STEP_NS_MIN {
            (self.error_ns, self.source) = (self.error_ns.saturating_sub(step), Source::Pauses);
        }
        step >= PAUSE_NS_MIN
    }

    /// The guest goes on from a state that is so old.
    pub(super) fn go_back(&mut self, age_ns: u64) {
        (self.error_ns, self.source) = (0_i64.saturating_sub_unsigned(age_ns), Source::Pauses);
    }

    /// The guest has booted with the right time.
    pub(super) fn note_right(&mut self) {
        self.go_back(0);
    }

    /// The guest's clock has shown `shown_ns` at some moment between these two. Returns the least error that explains this.
    pub(super) fn measure(&mut self, shown_ns: i64, [earliest, latest]: [u64; 2]) -> i64 {
        let real = |at: u64| self.ahead_ns.saturating_add_unsigned(at);
        let nearest = shown_ns.min(real(latest)).max(real(earliest));
        (self.error_ns, self.source) = (shown_ns.saturating_sub(nearest), Source::Measured);
        self.error_ns
    }

    /// Looks whether the guest asks any server for the time.
    pub(super) fn overhear(&mut self, frame: &FrameOut) {
        let Some(request) = ntp_request(&frame.bytes) else {
            return;
        };
        let real = Timestamp::from_unix_ns(frame.at.0.saturating_add_signed(self.ahead_ns));
        // In 2^-32 s, and across NTP's eras.
        let ahead = i128::from(request.transmit.0.wrapping_sub(real.0).cast_signed());
        let error_ns = ((ahead * i128::from(SECOND)) >> 32) as i64;
        let [least, most] = [
            self.error_ns.min(0).saturating_sub(STAMP_OFF_NS_MAX),
            self.error_ns.max(0).saturating_add(STAMP_OFF_NS_MAX),
        ];
        if (least..=most).contains(&error_ns) {
            (self.error_ns, self.source) = (error_ns, Source::Measured);
        } else if self.source == Source::Pauses {
            self.source = Source::Slewing;
        }
    }

    pub(super) fn error_ns(&self) -> i64 {
        self.error_ns
    }

    pub(super) fn is_measured(&self) -> bool {
        self.source == Source::Measured
    }
}

fn ntp_request(frame: &[u8]) -> Option<Message> {
    // Most frames are not parsed.
    REQUEST_BYTES.contains(&frame.len()).then_some(())?;
    match LaxSlicedPacket::from_ethernet(frame).ok()?.transport? {
        TransportSlice::Udp(udp) if udp.destination_port() == PORT => {
            Message::parse(udp.payload()).ok().filter(|it| it.mode == CLIENT)
        }
        _ => None,
    }
}
