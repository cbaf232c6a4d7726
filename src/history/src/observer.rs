//! Turns what a host sees into the beginnings and ends of conditions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::event::{Event, Text};
use crate::history::{History, Key, Record, Subject};
use crate::settings::Settings;
use crate::units::{DAY, HOUR, SECOND};

/// A condition is recorded when it has lasted for so long, and so is its end.
const STEADY: u64 = 3 * SECOND;
/// The parts of a host take longer to start. The protection that is lost meanwhile names them.
const PARTS_STEADY: u64 = 12 * SECOND;
/// Without a setting: a daily backup may be late, and one without a rhythm may be a weekly one.
const BACKUP_WITHIN_MIN: u64 = 26 * HOUR;
const FIRST_BACKUPS_WITHIN: u64 = 8 * DAY;
/// They span a weekend.
const BACKUPS_COMPARED: usize = 8;

/// From whom a host knows how the others are. The best comes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Sight {
    Node,
    Members,
    /// It cannot tell whether a node that its member has never heard is down.
    Witness,
    /// It reaches no majority.
    #[default]
    Blind,
}

/// What a host sees now.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// All that the machine has.
    pub hosts: Vec<Text>,
    pub sight: Sight,
    /// A node that follows the log has reported on the guest.
    pub knows_guest: bool,
    /// The guest's service has not answered since the boot, or the guest is off although no operator has wanted that.
    pub awaits_service: bool,
    /// The settings have so few hosts that none could be spared even if all were well.
    pub has_too_few_hosts: bool,
    /// Each with its host.
    pub conditions: Vec<(Option<Text>, Event)>,
}

impl View {
    pub(crate) fn misses(&self, host: &Text) -> bool {
        self.conditions
            .iter()
            .any(|it| it.0.as_ref() == Some(host) && it.1 == Event::HostLost)
    }

    pub(crate) fn serves(&self) -> bool {
        self.sight != Sight::Blind && !self.conditions.iter().any(|it| matches!(it.1, Event::Paused { .. }))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Observer {
    /// By their subjects, and whether the view has the condition.
    differences: BTreeMap<(Subject, bool), Difference>,
}

/// Between the view and the history.
#[derive(Debug)]
struct Difference {
    /// In monotonic time.
    since: u64,
    /// As it was when the difference had lasted long enough. A record is dated back, so a later reason would not fit its time.
    steady: Option<Event>,
}

impl Observer {
    pub(crate) fn is_settled(&self, mono: u64) -> bool {
        self.differences.values().all(|it| mono > it.since + 2 * STEADY)
    }

    /// The records that make `history` agree with what is `seen`, as far as this host `decides` that.
    pub(crate) fn compare(
        &mut self,
        history: &History,
        seen: &[Key],
        [mono, real]: [u64; 2],
        decides: impl Fn(&Key) -> bool,
    ) -> Vec<Record> {
        let (mut before, open) = (std::mem::take(&mut self.differences), Vec::from_iter(history.open()));
        let mut steady_since = |key: &Key, is_seen: bool| {
            let subject = (key.subject(), is_seen);
            let difference = self.differences.entry(subject).or_insert_with_key(|subject| {
                before.remove(subject).unwrap_or(Difference {
                    since: mono,
                    steady: None,
                })
            });
            let is_part = is_seen
                && matches!(
                    key.event,
                    Event::NodeDown { .. } | Event::MemberDown { .. } | Event::RecorderDown
                );
            if mono >= difference.since + if is_part { PARTS_STEADY } else { STEADY } {
                difference.steady.get_or_insert_with(|| key.event.clone());
            }
            let event = difference.steady.clone().filter(|_| decides(key))?;
            Some((real.saturating_sub(mono - difference.since), event))
        };
        let mut records = Vec::new();
        for key in seen
            .iter()
            .filter(|key| open.iter().all(|it| it.key.subject() != key.subject()))
        {
            records.extend(steady_since(key, true).map(|(at, event)| Record::new(at, key.host.clone(), event)));
        }
        for record in open {
            let ended_by = |ends: &dyn Fn(&Key) -> bool| {
                let later = history
                    .records()
                    .rev()
                    .take_while(|it| it.key.at_ms >= record.key.at_ms);
                later.filter(|it| ends(&it.key)).last().map(|it| it.key.at_ms)
            };
            // Nobody knows how the parts of a lost host are.
            let goes_on = |it: &Key| {
                it.subject() == record.key.subject()
                    || it.host == record.key.host
                        && it.event == Event::HostLost
                        && !matches!(record.key.event, Event::QuorumLost { .. })
            };
            let ended_ms = match record.key.event {
                Event::GuestPanic { .. } => ended_by(&|it| matches!(it.event, Event::GuestBoot | Event::GuestReverted)),
                // A job that is still broken has failed again within a day.
                Event::BackupFailed { .. } => ended_by(&|it| {
                    matches!(it.event, Event::Backup { .. })
                        && (it.host == record.key.host || it.at_ms > record.key.at_ms + BACKUP_WITHIN_MIN)
                }),
                _ if seen.iter().any(goes_on) => None,
                _ => steady_since(&record.key, false).map(|(at, _)| at),
            };
            records.extend(ended_ms.map(|_| Record {
                ended_ms,
                ..record.clone()
            }));
        }
        records
    }
}

pub(crate) fn overdue_backup(history: &History, settings: &Settings, real: u64) -> Option<Event> {
    let backups = history
        .records()
        .rev()
        .filter(|it| matches!(it.key.event, Event::Backup { .. }));
    let times = Vec::from_iter(
        backups
            .map(|it| it.key.at_ms)
            .filter(|at| *at < real + HOUR)
            .take(BACKUPS_COMPARED),
    );
    let usual = times.windows(2).map(|pair| pair[0] - pair[1]).max().unwrap_or(0) * 3 / 2;
    let (since, limit_ms) = match settings.backup_within_ms {
        (_, Some(0)) => return None,
        (set_at, Some(limit_ms)) => (*times.first().unwrap_or(&set_at), limit_ms),
        _ => (
            *times.first()?,
            usual.max(if times.len() < 3 {
                FIRST_BACKUPS_WITHIN
            } else {
                BACKUP_WITHIN_MIN
            }),
        ),
    };
    (real.saturating_sub(since) > limit_ms).then_some(Event::BackupOverdue { limit_ms })
}
