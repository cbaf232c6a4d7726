//! Decides which processors run next, and for how long. All lengths are ticks.
//!
//! The schedule is part of the machine's state, and depends only on counts that all hosts share. Its constants are therefore part
//! of the format: nodes with other values compute other states.

use serde::{Deserialize, Serialize};

/// Bounds of a parallel phase. A processor that is blocked loses the rest of the phase, so phases shrink when that happens.
const PHASE_MIN: u64 = 6_000;
const PHASE_MAX: u64 = 400_000;
/// A blocked processor runs alone until it has needed no page for so long,
const CALM: u64 = 1_000;
/// but so many times at most.
const CALMS_MAX: u8 = 16;
/// The turn of the only processor that is awake. One that it wakes waits for the rest of it. While all share one engine, nothing
/// is gained by letting that one run soon, so this is a whole turn then.
const LONE_TURN: u64 = 50_000;
/// A turn while phases do not pay. The pages that processors share change hands once in each.
const TURN: u64 = 1_000_000;
/// What hosts need for a phase besides its instructions,
const PHASE_PRICE: u64 = 1_500;
/// and for a page that changes hands after it.
const PAGE_PRICE: u64 = 1_200;
/// How much phases may lose when they are tried,
const CREDIT_FIRST: u64 = 500_000;
/// and when they have gained for long.
const CREDIT_MAX: u64 = 4_000_000;
/// Bounds of the time in turns before phases are tried again. It doubles each time that they fail.
const PAUSE_MIN: u64 = 2_000_000;
const PAUSE_MAX: u64 = 128_000_000;
/// In a pause of this length or more, all turns use one engine. The others then lose their pages, so a short pause does without.
const PAUSE_SHARED: u64 = 8_000_000;
/// Each trial costs a busy server some milliseconds. So the longest pauses pass this much slower, unless a turn ends with two
/// processors in user mode, where phases may pay.
const SLOW_PAUSE: u64 = 4;

/// A set of processors: bit n is processor n.
pub(crate) type Set = u8;

/// The processors in `set`, ascending.
pub(crate) fn numbers_in(set: Set) -> impl Iterator<Item = usize> + Clone {
    let mut rest = set;
    std::iter::from_fn(move || {
        let lowest = (rest != 0).then(|| rest.trailing_zeros() as usize);
        rest &= rest.wrapping_sub(1);
        lowest
    })
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// The processor whose turn it is, or was last.
    turn: u8,
    /// What is left of that turn.
    left: u64,
    /// How often it may still be extended,
    calms: u8,
    /// and whether it will be: the processor has taken a page.
    took: bool,
    /// Those that the last phase blocked, and that have not had their turn since.
    blocked: Set,
    /// Length of the next phase.
    phase: u64,
    /// What phases have saved lately, less their price.
    credit: u64,
    /// There are no phases for so long.
    pause_left: u64,
    /// Length of the next pause.
    pause: u64,
    /// Turns use one engine until the next phase.
    shares_engine: bool,
}

impl Schedule {
    pub(crate) fn new() -> Self {
        Schedule {
            turn: 0,
            left: 0,
            calms: 0,
            took: false,
            blocked: 0,
            phase: PHASE_MIN,
            credit: CREDIT_FIRST,
            pause_left: 0,
            pause: PAUSE_MIN,
            shares_engine: false,
        }
    }

    /// The processor whose turn it is, or was last.
    pub(crate) fn turn(&self) -> usize {
        self.turn.into()
    }

    /// What is left of the turn; 0: call [`Schedule::choose`].
    pub(crate) fn left(&self) -> u64 {
        self.left
    }

    /// Whether a turn takes over the engine of the one before.
    pub(crate) fn shares_engine(&self) -> bool {
        self.shares_engine
    }

    /// Whether phases have failed so often that [`SLOW_PAUSE`] applies.
    pub(crate) fn is_in_slow_pause(&self) -> bool {
        self.pause_left != 0 && self.pause == PAUSE_MAX
    }

    /// In a slow pause: lets a whole turn that has just ended count in full.
    pub(crate) fn hasten(&mut self) {
        self.pause_left = self.pause_left.saturating_sub(TURN - TURN / SLOW_PAUSE);
    }

    /// Begins a turn of one of the processors that are `awake`, or returns the length of a phase for all of them.
    pub(crate) fn choose(&mut self, awake: Set) -> Option<u64> {
        self.blocked &= awake;
        if self.credit == 0 {
            (self.pause_left, self.credit) = (self.pause, CREDIT_FIRST);
            self.shares_engine = self.pause >= PAUSE_SHARED;
            self.pause = PAUSE_MAX.min(2 * self.pause);
        }
        let (among, length, calms) = if self.blocked != 0 {
            (self.blocked, CALM, CALMS_MAX)
        } else if awake.is_power_of_two() && !(self.shares_engine && self.pause_left != 0) {
            (awake, LONE_TURN, 0)
        } else if self.pause_left != 0 {
            (awake, TURN, 0)
        } else {
            self.shares_engine = false;
            return Some(self.phase);
        };
        let later = numbers_in(among).filter(|&number| number > self.turn());
        self.turn = later.chain(numbers_in(among)).next().expect("one is awake") as u8;
        self.blocked &= !(1 << self.turn);
        (self.left, self.calms, self.took) = (length, calms, false);
        None
    }

    /// The processor ran so many `ticks` of its turn, took so many pages, and `ends` the turn or not. To report a run in parts
    /// gives the same.
    pub(crate) fn ran_alone(&mut self, ticks: u64, taken: u32, ends: bool) {
        let left = self.left.saturating_sub(ticks);
        let passed = if self.is_in_slow_pause() {
            self.left.div_ceil(SLOW_PAUSE) - left.div_ceil(SLOW_PAUSE)
        } else {
            ticks
        };
        (self.left, self.pause_left) = (left, self.pause_left.saturating_sub(passed));
        if self.calms != 0 {
            self.credit = self.credit.saturating_sub(u64::from(taken) * PAGE_PRICE);
            self.took |= taken != 0;
        }
        if ends {
            self.left = 0;
        } else if self.left == 0 && self.took {
            (self.left, self.calms, self.took) = (CALM, self.calms.saturating_sub(1), false);
        }
    }

    /// A phase has ended. Turns would have taken `saved` ticks longer. It was `whole` if all ran up to its end.
    pub(crate) fn ran_in_parallel(&mut self, saved: u64, blocked: Set, whole: bool) {
        self.blocked = blocked;
        let phase = if whole {
            self.phase + self.phase / 8
        } else {
            self.phase / 2
        };
        self.phase = phase.clamp(PHASE_MIN, PHASE_MAX);
        self.credit = (self.credit + saved).saturating_sub(PHASE_PRICE).min(CREDIT_MAX);
        if self.credit == CREDIT_MAX {
            self.pause = PAUSE_MIN;
        }
    }

    /// Whether a machine with `count` processors, of which these are `awake`, can go on with it.
    pub(crate) fn is_sound(&self, count: usize, awake: Set) -> bool {
        self.turn() < count
            && (self.left == 0 || awake >> self.turn & 1 != 0)
            && self.left <= TURN
            && self.credit <= CREDIT_MAX
            && (PHASE_MIN..=PHASE_MAX).contains(&self.phase)
            && self.pause.max(self.pause_left) <= PAUSE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// At the start of the longest pause.
    fn contended() -> Schedule {
        Schedule {
            credit: 0,
            pause: PAUSE_MAX,
            ..Schedule::new()
        }
    }

    #[test]
    fn a_long_pause_is_longer_unless_programs_run() {
        let turns = |programs: bool| {
            let (mut schedule, mut turns) = (contended(), 0);
            while schedule.choose(0b11).is_none() {
                schedule.ran_alone(TURN, 0, false);
                turns += 1;
                if programs && schedule.is_in_slow_pause() {
                    schedule.hasten();
                }
            }
            turns
        };
        assert_eq!((turns(true), turns(false)), (128, 512));
    }

    #[test]
    fn a_turn_counts_the_same_in_parts() {
        let after = |parts: &[u64]| {
            let mut schedule = contended();
            assert_eq!(schedule.choose(0b11), None);
            parts.iter().for_each(|&ticks| schedule.ran_alone(ticks, 0, false));
            schedule
        };
        assert_eq!(after(&[1, 2, 3, 5, 7]), after(&[18]));
        assert_eq!(after(&[TURN - 1, 9]), after(&[TURN + 8]));
    }
}
