//! How a sequencer uses open grants: when a repeat can stand in for an entry, and which grants repeat well.
//!
//! A repeat has a fixed duration, so the guest's clock keeps up with real time only while the guest keeps its speed. If it does not, an
//! entry cuts the grant. Each new grant spreads the clock's error over its repeats.

use super::Activity;
use super::cluster_state::{OpenGrant, REPEATS_MAX};
use super::grants::{self, Purpose, QUIET_TICKS_MAX, STEP_NS_MAX, Situation};
use super::sequencer::Outlook;
use crate::log::{AgreedTime, Grant};

/// A busy guest's open grant takes so many nanoseconds at the guest's present speed. A failover may have to run all its repeats.
const BUSY_NS: u64 = 5_000_000;
/// It has enough instructions to show the guest's speed.
const TICKS_MIN: u64 = 200_000;
/// It is cut if its repeats would leave the guest's clock wrong by more than so many nanoseconds, and by more than a grant.
const DRIFT_NS_MAX: u64 = 25_000_000;

/// The open grant of the newest entry that was built.
#[derive(Debug, Clone, Copy)]
pub(super) struct Repeating {
    pub open: OpenGrant,
    /// So many repeats are certain: the next entry of this term must not cut them.
    pub horizon: u8,
}

impl Repeating {
    /// A later horizon that serves `purpose` as well as an entry without inputs would. `now`: of the agreed clock.
    #[must_use]
    pub(super) fn advance(&self, purpose: Purpose, outlook: &Outlook, now: AgreedTime) -> Option<u8> {
        let horizon = match purpose {
            _ if outlook.wants_entry => return None,
            Purpose::Idle => self.open.repeats_by(after(now, outlook.lead_ns_max)),
            Purpose::Work => self.advance_busy(outlook, now)?,
            Purpose::Stopped | Purpose::Frozen => return None,
        };
        Some(horizon.min(self.open.repeats_by(outlook.until_max))).filter(|horizon| *horizon > self.horizon)
    }

    fn advance_busy(&self, outlook: &Outlook, now: AgreedTime) -> Option<u8> {
        let takes_ns = grants::duration_ns(outlook.speed, self.open.grant.ticks).max(1);
        let left = self.open.repeats() - self.horizon;
        let right_end = after(right_time(outlook, now), takes_ns.saturating_mul(left.into()));
        if self.open.end().0.abs_diff(right_end.0) > DRIFT_NS_MAX.max(outlook.busy_ns) {
            return None;
        }
        let wanted = grants::takes_ns(outlook.rate, outlook.busy_ns) / takes_ns;
        let more = u8::try_from(wanted).unwrap_or(u8::MAX).max(1).min(left);
        Some((self.horizon + more).min(self.open.repeats_by(latest(outlook, now))))
    }

    /// `until` of the next entry, which should be `wanted`. If a guest has work or inputs, no further repeat may come before them. So that
    /// entry is shorter than a repeat. Without inputs it then lets no time pass, and is not open, so that the entry after it can be longer.
    #[must_use]
    pub(super) fn cut(&self, wanted: AgreedTime, purpose: Purpose, has_inputs: bool) -> AgreedTime {
        if purpose != Purpose::Work || self.open.repeats_by(wanted) == self.horizon {
            return wanted;
        }
        match has_inputs {
            true => AgreedTime(self.open.after(self.horizon + 1).0 - 1),
            false => self.open.after(self.horizon),
        }
    }
}

/// The grant of an entry that is going to be open. `None`: the usual grant will do.
#[must_use]
pub(super) fn open_grant(situation: &Situation, outlook: &Outlook) -> Option<Grant> {
    match (situation.purpose, outlook.activity) {
        _ if outlook.wants_entry => None,
        (Purpose::Work, Activity::Busy) => Some(busy_grant(situation, outlook)),
        // A repeat is due when real time has reached its beginning, and then leads by its whole duration.
        (Purpose::Idle, _) => {
            let usual = grants::grant(situation);
            let until = usual.until.min(after(outlook.end, outlook.lead_ns_max));
            Some(Grant { until, ..usual })
        }
        _ => None,
    }
}

fn busy_grant(situation: &Situation, outlook: &Outlook) -> Grant {
    let most = match outlook.steady_rate {
        0 => QUIET_TICKS_MAX,
        _ => u64::MAX,
    };
    let ticks = grants::ticks(outlook.speed, BUSY_NS).clamp(TICKS_MIN, most);
    let (ticks, now) = (ticks.min(situation.ticks_max()), situation.now);
    let grants = u64::from(REPEATS_MAX) + 1;
    let takes_ns = grants::duration_ns(outlook.speed, ticks).saturating_mul(grants);
    let ns = after(right_time(outlook, now), takes_ns)
        .0
        .saturating_sub(outlook.end.0)
        / grants;
    let until = after(outlook.end, ns.min(STEP_NS_MAX)).min(latest(outlook, now));
    Grant {
        ticks,
        until: until.max(outlook.end),
    }
}

/// Where the work that was granted so far should end: at the present, if the nodes have just as much of it left as they should.
fn right_time(outlook: &Outlook, now: AgreedTime) -> AgreedTime {
    let reserve_ns = outlook.early_ns + grants::takes_ns(outlook.rate, outlook.busy_ns) * 3 / 2;
    AgreedTime(after(now, outlook.work_ns).0.saturating_sub(reserve_ns))
}

/// How far a busy guest's clock may lead.
fn latest(outlook: &Outlook, now: AgreedTime) -> AgreedTime {
    after(now, outlook.lead_ns_max.max(2 * outlook.busy_ns))
}

fn after(time: AgreedTime, ns: u64) -> AgreedTime {
    AgreedTime(time.0.saturating_add(ns))
}
