//! Who has turned the guest off, and whether it starts again.

use machine::{Input, SnapshotAction};
use quorate_membership::report::{GuestTrouble, OffBy};
use serde::{Deserialize, Serialize};

use super::{Ended, Moment, Restart, SECOND};
use crate::settings::OnPowerOff;

/// A guest that goes off so soon after the power button has obeyed it. Windows may install updates first.
const OBEYS_WITHIN: u64 = 3600 * SECOND;
/// The hosts may lose their power in the middle of the guest's shutdown, which then ends so soon after the outage.
const SHUTDOWN_ENDS_WITHIN: u64 = 300 * SECOND;
/// The nodes have started anew after a cutover by then.
const CUTOVER_WITHIN: u64 = 10 * SECOND;
/// A guest that cannot boot does not keep the hosts busy.
const RESTART_AFTER: u64 = 5 * SECOND;

/// All times are the guest's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Power {
    /// Who has turned it off, and when.
    off: Option<(OffBy, u64)>,
    /// When an operator has last asked for that.
    asked_at: Option<u64>,
    /// The end of the last outage after which the guest has not booted.
    outage_at: Option<u64>,
    cutover_at: Option<u64>,
}

impl Power {
    /// `has_paused`: the log has stood still for longer than a failover takes.
    pub(super) fn begin(&mut self, moment: Moment, has_paused: bool, is_off: bool, inputs: &[Input]) {
        let now = moment.now;
        if is_off {
            self.off.get_or_insert((OffBy::Unknown, now));
        }
        let is_planned = |at: &mut u64| moment.has_new_author && now.saturating_sub(*at) < CUTOVER_WITHIN;
        if (moment.has_new_author && self.cutover_at.take_if(is_planned).is_none()) || has_paused {
            self.outage_at = Some(now);
        }
        self.cutover_at = moment.is_cutover.then_some(now).or(self.cutover_at);
        for input in inputs {
            match input {
                Input::PowerButton if self.off.is_none() => self.asked_at = Some(now),
                Input::PowerButton | Input::PowerCut => self.off = Some((OffBy::Operator, now)),
                // If the snapshot is of a guest that is off, the operator has wanted that.
                Input::Snapshot {
                    action: SnapshotAction::Revert,
                    ..
                } => (self.off, self.asked_at) = (Some((OffBy::Operator, now)), None),
                Input::Reset | Input::Clear => self.off = None,
                _ => {}
            }
        }
    }

    pub(super) fn is_asked_off(&self, now: u64) -> bool {
        self.asked_at.is_some_and(|at| now.saturating_sub(at) < OBEYS_WITHIN)
    }

    /// Whether the guest starts now.
    pub(super) fn restart(&mut self, wish: OnPowerOff, now: u64) -> Option<Restart> {
        let Some((OffBy::Guest, off_at)) = self.off else {
            return None;
        };
        let restart = match wish {
            OnPowerOff::StayOff => None,
            OnPowerOff::Restart => (now.saturating_sub(off_at) >= RESTART_AFTER).then_some(Restart::AfterPowerOff),
            OnPowerOff::StartAfterOutage => {
                let is_due = |at: &mut u64| off_at.saturating_sub(*at) < SHUTDOWN_ENDS_WITHIN;
                self.outage_at.take_if(is_due).map(|_| Restart::AfterOutage)
            }
        };
        restart.inspect(|_| self.off = None)
    }

    pub(super) fn finish(&mut self, ended: Ended, is_off: bool, now: u64) {
        if ended.has_booted {
            (self.asked_at, self.outage_at) = (None, None);
        }
        let by = match () {
            () if ended.has_failed => OffBy::Unknown,
            () if self.is_asked_off(now) => OffBy::Operator,
            () => OffBy::Guest,
        };
        self.off = is_off.then(|| self.off.unwrap_or((by, now)));
    }

    /// Of a guest that is off.
    pub(super) fn trouble(&self, wish: OnPowerOff) -> GuestTrouble {
        let by = self.off.map_or(OffBy::Unknown, |(by, _)| by);
        // With `Restart`, nobody has to act.
        let should_run = by == OffBy::Guest && wish == OnPowerOff::StartAfterOutage;
        GuestTrouble::Off { by, should_run }
    }
}
