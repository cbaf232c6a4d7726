//! Open grants let time pass without a commit.
//!
//! While nothing comes in, the grant of each entry is **open**: it **repeats**, with the same instructions and the same duration, a fixed
//! number of times. The next entry **cuts** it: the repeats that end by that entry's `until` run before its inputs, and the others never
//! run. The first entry of a term cuts none.
//!
//! ```text
//!   entry 7    repeats                entry 8
//!   |=====|-----|-----|-----|         |===|
//!                           ^ - - - - ^   ^ its `until` lies within the fourth repeat, so three run
//! ```
//!
//! So the log alone says what the guest does, and a node may run a repeat early once it knows that no entry will cut it.

use serde::{Deserialize, Serialize};

use super::ClusterState;
use crate::log::{AgreedTime, CodecError, EncodedDeviceConfig, Entry, Grant, Input};

// These constants are part of the log's format.
/// Grants are open when the log has had only votes and real time for so many nanoseconds. No client waits for an answer then.
const OPEN_AFTER_NS: u64 = 500_000_000;
/// A grant repeats at most so often. A failover has to run the repeats that are left before it takes an input.
pub(crate) const REPEATS_MAX: u8 = 15;
/// All its repeats take at most so many nanoseconds. A failover moves an idle guest's clock ahead by what is left of them.
const REPEATS_NS_MAX: u64 = 450_000_000;
/// Shorter and longer grants are not open.
const GRANT_NS: std::ops::RangeInclusive<u64> = 1_000_000..=100_000_000;
/// Nor are those with more instructions.
const TICKS_MAX: u64 = Grant::TICKS_MAX / (REPEATS_MAX as u64 + 1);

/// A grant that repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenGrant {
    /// As its entry has it.
    pub grant: Grant,
    /// Its duration; not 0.
    pub ns: u64,
}

impl OpenGrant {
    /// How often it repeats unless an entry cuts it.
    #[must_use]
    pub fn repeats(&self) -> u8 {
        u8::try_from(REPEATS_NS_MAX / self.ns.max(1)).map_or(REPEATS_MAX, |repeats| repeats.min(REPEATS_MAX))
    }

    /// Agreed time after so many `repeats`.
    #[must_use]
    pub fn after(&self, repeats: u8) -> AgreedTime {
        let ns = self.ns.saturating_mul(repeats.into());
        AgreedTime(self.grant.until.0.saturating_add(ns))
    }

    /// Agreed time after all of them.
    #[must_use]
    pub fn end(&self) -> AgreedTime {
        self.after(self.repeats())
    }

    /// How many of them end by `time`.
    #[must_use]
    pub(crate) fn repeats_by(&self, time: AgreedTime) -> u8 {
        let ended = time.0.saturating_sub(self.grant.until.0) / self.ns.max(1);
        u8::try_from(ended).unwrap_or(u8::MAX).min(self.repeats())
    }
}

/// The repeats that run before an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cut {
    /// How many; 0 if the grant before the entry is not open.
    pub repeats: u8,
    /// The instructions of each.
    pub ticks: u64,
    /// Agreed time after them, where the entry's own grant begins.
    pub at: AgreedTime,
}

impl Cut {
    /// A grant that has `ended` is cut by an entry that lasts `until`.
    fn of(open: Option<OpenGrant>, ended: AgreedTime, until: AgreedTime) -> Cut {
        let repeats = open.map_or(0, |open| open.repeats_by(until));
        let (ticks, at) = open.map_or((0, ended), |open| (open.grant.ticks, open.after(repeats)));
        Cut { repeats, ticks, at }
    }

    /// # Errors
    /// Fewer repeats run than were `certain`.
    pub fn keeps(&self, certain: u8) -> Result<(), CodecError> {
        match self.repeats {
            repeats if repeats >= certain => Ok(()),
            repeats => Err(CodecError::Misfit(format!(
                "it cuts the open grant after {repeats} repeats, but {certain} were certain"
            ))),
        }
    }
}

/// What decides whether a grant is open, in a log that has open grants. The sequencer has a copy for the entries that are under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quiet {
    /// The end of the last entry with an input that could not wait.
    since: AgreedTime,
    /// The end of the last entry.
    until: AgreedTime,
    open: Option<OpenGrant>,
}

impl Quiet {
    fn since(since: AgreedTime) -> Quiet {
        let (until, open) = (since, None);
        Quiet { since, until, open }
    }

    /// The grant of the last entry, if it is open.
    #[must_use]
    pub(crate) fn open(&self) -> Option<OpenGrant> {
        self.open
    }

    /// Whether an entry with these `inputs` is open if its own grant has a usual length, and begins at `begin`.
    #[must_use]
    pub(crate) fn opens(&self, inputs: &[Input], begin: AgreedTime) -> bool {
        self.has_lasted(begin) && may_wait(inputs)
    }

    fn has_lasted(&self, until: AgreedTime) -> bool {
        until.0.saturating_sub(self.since.0) >= OPEN_AFTER_NS
    }

    /// Processes the next entry.
    pub(crate) fn take_in(&mut self, entry: &Entry) {
        let grant = entry.grant;
        if !may_wait(&entry.inputs) {
            *self = Quiet::since(grant.until);
            return;
        }
        let begin = Cut::of(self.open, self.until, grant.until).at;
        let ns = grant.until.0.saturating_sub(begin.0);
        let is_usual = GRANT_NS.contains(&ns) && (1..=TICKS_MAX).contains(&grant.ticks);
        self.open = (is_usual && self.has_lasted(begin)).then_some(OpenGrant { grant, ns });
        self.until = grant.until;
    }
}

fn may_wait(inputs: &[Input]) -> bool {
    inputs.iter().all(|input| input.payload.may_wait())
}

impl ClusterState {
    /// The grant of the last entry, if it is open.
    #[must_use]
    pub fn open_grant(&self) -> Option<OpenGrant> {
        self.versions.quiet?.open
    }

    /// How often the last entry's grant repeats before the `next` entry.
    #[must_use]
    pub fn repeats_before(&self, next: &Entry) -> u8 {
        self.open_grant().map_or(0, |open| open.repeats_by(next.grant.until))
    }

    /// Checks that `next` [follows](Entry::follows) `last`, the last entry, and says where it cuts that entry's grant.
    ///
    /// # Errors
    /// `next` does not follow, or it is the first entry of a term and cuts a repeat.
    pub fn check_next(&self, last: &Entry, next: &Entry) -> Result<Cut, CodecError> {
        next.follows(last)?;
        let cut = Cut::of(self.open_grant(), last.grant.until, next.grant.until);
        let uncut = self.open_grant().filter(|_| next.term > last.term);
        cut.keeps(uncut.map_or(0, |open| open.repeats())).map(|()| cut)
    }

    /// The grant of the first entry of a term that follows `last`, the last entry. It cuts no repeat, because some node may have run it.
    #[must_use]
    pub fn barrier_grant(&self, last: &Entry) -> Grant {
        let until = self.open_grant().map_or(last.grant.until, |open| open.end());
        Grant { ticks: 0, until }
    }

    /// `None`: this log has no open grants.
    pub(in crate::replica) fn quiet(&self) -> Option<Quiet> {
        self.versions.quiet
    }

    /// The guest has this `device_config` from `now` on. A log that has had open grants keeps them.
    pub(super) fn configure_grants(&mut self, device_config: Option<&EncodedDeviceConfig>, now: AgreedTime) {
        if device_config.is_some_and(EncodedDeviceConfig::has_open_grants) {
            self.versions.quiet.get_or_insert(Quiet::since(now));
        }
    }

    /// After all inputs of `entry`. No time passes during a split.
    pub(super) fn note_grant(&mut self, entry: &Entry) {
        if let Some(quiet) = &mut self.versions.quiet {
            quiet.take_in(entry);
            quiet.open.take_if(|_| self.split.is_some());
        }
    }
}

#[cfg(test)]
mod test;
