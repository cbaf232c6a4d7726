//! The datagrams between two hosts. They are numbered, so a sender that was held up has lost none.

use serde::{Deserialize, Serialize};

use super::time::Clock;
use super::vitals::{HostId, Link, Vitals};
use super::window::Window;
use super::{MS, SECOND};

/// So many datagrams of full size in a row are not lost by chance, while all short ones arrive.
const LARGE_LOST: u64 = 4;
/// See [`Losses`](super::Losses).
const RUN_MAX: u64 = 3;
/// A host that was held up for no longer than this may be silent for twice as long during the next minute.
const LEARNED_MAX: u64 = 300 * MS;
const LEARNED_FOR: u64 = 60 * SECOND;
/// A slower exchange says too little about a clock.
const TIMED_WITHIN: u64 = 500 * MS;

/// What one host sends to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Datagram {
    /// The receiver.
    pub to: HostId,
    /// It is padded to the longest packet of the path.
    pub is_large: bool,
    /// Tells the sender's processes apart.
    pub process: u32,
    /// How many it has sent there, with this one, and how many large ones.
    pub counts: [u64; 2],
    /// On the sender's clock.
    pub sent_at: u64,
    /// The same of the last datagram in the other direction, plus the time since that arrived.
    pub echo: Option<u64>,
    /// Real time less `sent_at`, by the sender's own clock.
    pub clock: i64,
    /// The same by the majority's, if the sender knows that.
    pub agreed: Option<i64>,
    /// The sender's.
    pub vitals: Vitals,
    /// Those of a host that the receiver does not hear.
    pub relayed: Option<Vitals>,
}

/// What a host knows of another one.
#[derive(Debug, Clone, Default)]
pub(super) struct Peer {
    pub sent: [u64; 2],
    /// The newest one, and when it came.
    pub last: Option<(Datagram, u64)>,
    /// Its newest vitals, perhaps relayed, and when they came. The time in which this host did not run is added.
    pub vitals: Option<(Vitals, u64)>,
    /// The id that its etcd had last.
    pub voter: Option<u64>,
    pub clock: Option<Clock>,
    pub probes: Window,
    heard_at: u64,
    /// Its longest recent delay, and when that ended.
    held_up: (u64, u64),
    large_count: u64,
    losses: Window,
    round_trips: Window,
    /// The shortest since the last tick: after a pause, many old datagrams arrive at once.
    round_trip: Option<u64>,
}

impl Peer {
    /// Returns false for a datagram that is out of date. `limit`: see [`Peer::is_silent`].
    pub(super) fn receive(&mut self, datagram: Datagram, now: u64, limit: u64) -> bool {
        match &self.last {
            Some((last, _)) if last.process == datagram.process => {
                match datagram.counts[0].saturating_sub(last.counts[0]) {
                    0 => return false,
                    1 => self.learn(now),
                    step => {
                        self.losses.add(now, (step - 1).min(RUN_MAX));
                        let large = datagram.counts[1].saturating_sub(last.counts[1] + u64::from(datagram.is_large));
                        if step - 1 > large {
                            self.large_count = datagram.counts[1];
                        }
                    }
                }
            }
            Some(_) if !self.is_silent(now, limit) => return false,
            _ => self.large_count = datagram.counts[1],
        }
        if datagram.is_large {
            self.large_count = datagram.counts[1];
        }
        if let Some(round_trip) = datagram.echo.map(|echo| now.abs_diff(echo)) {
            self.round_trip = Some(self.round_trip.map_or(round_trip, |other| other.min(round_trip)));
            let shift = datagram
                .sent_at
                .wrapping_add(round_trip / 2)
                .wrapping_sub(now)
                .cast_signed();
            self.clock = (round_trip <= TIMED_WITHIN).then(|| Clock {
                own: datagram.clock.saturating_add(shift),
                agreed: datagram.agreed.map(|agreed| agreed.saturating_add(shift)),
                error: round_trip / 2,
            });
        }
        self.note_vitals(datagram.vitals.clone(), now);
        (self.heard_at, self.last) = (now, Some((datagram, now)));
        true
    }

    pub(crate) fn note_vitals(&mut self, vitals: Vitals, now: u64) {
        (self.voter, self.vitals) = (vitals.voter.or(self.voter), Some((vitals, now)));
    }

    fn learn(&mut self, now: u64) {
        let delay = now.saturating_sub(self.heard_at);
        if delay <= LEARNED_MAX && (delay > self.held_up.0 || now > self.held_up.1 + LEARNED_FOR) {
            self.held_up = (delay, now);
        }
    }

    /// This host's tick has come so `late`.
    pub(super) fn tick(&mut self, now: u64, late: u64) {
        for at in self.vitals.iter_mut().map(|it| &mut it.1).chain([&mut self.heard_at]) {
            *at = now.min(*at + late);
        }
        if let Some(round_trip) = self.round_trip.take() {
            self.round_trips.add(now, round_trip);
        }
    }

    /// When it counts as silent, if an even sender does so after `limit`.
    pub(crate) fn silent_at(&self, limit: u64) -> u64 {
        self.heard_at + limit.max(2 * self.held_up.0)
    }

    pub(super) fn is_silent(&self, now: u64, limit: u64) -> bool {
        self.last.is_none() || now >= self.silent_at(limit)
    }

    /// `None`: they are out of date.
    pub(super) fn vitals(&self, now: u64, limit: u64) -> Option<&Vitals> {
        let (vitals, at) = self.vitals.as_ref()?;
        (!self.is_silent(now, limit) || now < at + limit).then_some(vitals)
    }

    pub(super) fn link(&self, now: u64, limit: u64) -> Option<Link> {
        let ((last, _), is_silent) = (self.last.as_ref()?, self.is_silent(now, limit));
        Some(Link {
            is_silent,
            drops_large: !is_silent && last.counts[1].saturating_sub(self.large_count) >= LARGE_LOST,
            losses: self.losses.losses(now),
            round_trip_us: self.round_trips.upper_quartile(now),
        })
    }
}
