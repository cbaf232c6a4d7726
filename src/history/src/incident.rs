//! Decides which records alarm, and when a target gets a message. That follows from the history alone, so any host can send it.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::{Concern, Event, Service, Severity, Text};
use crate::history::{History, Key, Record, Subject};
use crate::message::{Message, Occasion};
use crate::units::{DAY, MINUTE, SECOND};

/// One fault has all its consequences within this time.
const GATHER: u64 = 15 * SECOND;
/// A disk that fills up takes longer.
const DISK_GATHER: u64 = 2 * GATHER;
/// A condition that [can pass](Event::can_pass) alarms after so long.
const PASSES: u64 = 15 * SECOND;
const SICKNESS_PASSES: u64 = 30 * SECOND;
/// Another program may need much memory for a moment.
const SHORTAGE_PASSES: u64 = 30 * SECOND;
/// A host that shuts down may end its recorder long before its node.
const RECORDER_PASSES: u64 = 2 * MINUTE;
/// An NTP client that steps the clock may ask only every 32 s.
const CLOCK_PASSES: u64 = MINUTE;
/// Or if it comes so often in this time.
const RECURS: (usize, u64) = (5, 10 * MINUTE);
/// An incident is over after so long without an event.
const CALM: u64 = 15 * SECOND;
/// What comes so often, with shorter gaps than this, flaps. It is over after twice its longest gap.
const FLAPS: usize = 3;
const FLAP_GAP_MAX: u64 = 15 * MINUTE;
/// A repetition is told if it lasts for the first time. Unless it is critical, that doubles with each message, up to the second.
const FLAP_LENGTHS: (u64, u64) = (35 * SECOND, 10 * MINUTE);
/// The end of a critical event is told if its incident goes on for so long.
const EASED: u64 = 45 * SECOND;
/// A target that was down still gets what has ended within this time.
const OWED: u64 = 7 * DAY;
/// What planned work causes begins so near to it, or to another of its consequences.
const NEAR: u64 = 8 * SECOND;
/// A service that starts again within this time was restarted.
const RESTART: u64 = 25 * SECOND;

/// The records that may still need a message, in their order.
pub(crate) struct Alarms<'a> {
    records: Vec<&'a Record>,
    now: u64,
}

impl<'a> Alarms<'a> {
    pub(crate) fn of(history: &'a History, grace: u64, now: u64) -> Alarms<'a> {
        let is_recent = |it: &&Record| {
            it.end().is_none_or(|end| end + OWED + grace >= now) || it.told.values().any(|told| !told.is_over)
        };
        let recent = Vec::from_iter(history.records().filter(is_recent));
        let mut is_planned = vec![false; recent.len()];
        for (at, plan) in recent.iter().enumerate() {
            let Some(grace) = grace_of(&recent[at..], grace) else {
                continue;
            };
            let (first, mut reach) = (
                recent.partition_point(|it| it.key.at_ms + NEAR < plan.key.at_ms),
                plan.key.at_ms,
            );
            for (at, record) in recent.iter().enumerate().skip(first) {
                if record.key.at_ms > reach + NEAR {
                    break;
                }
                let end = record.end().unwrap_or(now);
                if explains(&plan.key, &record.key) && end < plan.key.at_ms + grace {
                    (is_planned[at], reach) = (true, reach.max(end));
                }
            }
        }
        let alarms = |it: &Record, is_planned: bool| {
            !it.told.is_empty()
                || it.key.event.alarm().is_some() && !is_planned && it.end().is_none_or(|end| end + OWED >= now)
        };
        Alarms {
            records: recent
                .into_iter()
                .zip(is_planned)
                .filter(|it| alarms(it.0, it.1))
                .map(|it| it.0)
                .collect(),
            now,
        }
    }

    /// Those that are worth a message by themselves.
    pub(crate) fn ripe(&self) -> impl Iterator<Item = &'a Record> {
        self.records.iter().copied().filter(|it| self.is_ripe(it))
    }

    /// A clock may have been wrong, so a time in the future is long ago, too.
    fn age(&self, at: u64) -> u64 {
        self.now.abs_diff(at)
    }

    fn is_ripe(&self, record: &Record) -> bool {
        let Key { at_ms, event, .. } = &record.key;
        let least = match event {
            Event::HostSick { .. } => SICKNESS_PASSES,
            Event::RecorderDown => RECORDER_PASSES,
            Event::GuestClock { .. } => CLOCK_PASSES,
            Event::Shortage { .. } => SHORTAGE_PASSES,
            _ if event.can_pass() => PASSES,
            _ => 0,
        };
        let earlier = self.records[..self.records.partition_point(|it| it.key.at_ms < *at_ms)]
            .iter()
            .rev();
        let mut same = earlier
            .take_while(|it| it.key.at_ms + RECURS.1 > *at_ms)
            .filter(|it| it.key.subject() == record.key.subject());
        let gather = if matches!(event, Event::DiskFull { .. }) {
            DISK_GATHER
        } else {
            GATHER
        };
        self.age(*at_ms) >= gather
            && (record.end().unwrap_or(self.now).abs_diff(*at_ms) >= least || same.nth(RECURS.0 - 2).is_some())
    }

    /// What host `me` would send to the target with this `id`. One fault can cause several incidents, so those that begin or end soon
    /// after each other share a message.
    pub(crate) fn message(&self, id: u64, me: &Text) -> Option<Message> {
        let mut due = self.due(id, me);
        let mut message = Message::new(due.values().map(|it| it.0).min()?);
        let soon = Alarms {
            records: self.records.clone(),
            now: self.now + DISK_GATHER,
        };
        // What has happened to the hosts is not complete before its time.
        let joins = |concern, occasion| {
            occasion == message.occasion && (concern, occasion) != (Concern::Hosts, Occasion::Begun)
        };
        for (concern, other) in soon.due(id, me).into_iter().filter(|it| joins(it.0, it.1.0)) {
            due.entry(concern).or_insert(other);
        }
        for (occasion, incident) in due.into_values() {
            message.add(
                occasion,
                &incident,
                self.flapping(&incident).values().any(|it| *it > CALM),
            );
        }
        Some(message)
    }

    fn due(&self, id: u64, me: &Text) -> BTreeMap<Concern, (Occasion, Vec<&'a Record>)> {
        let mut incidents = BTreeMap::<Concern, Vec<&Record>>::new();
        for record in &self.records {
            let is_owed = record
                .told
                .get(&id)
                .map_or(record.end().is_none_or(|end| end >= id), |told| !told.is_over);
            if let Some((concern, _)) = record.key.event.alarm().filter(|_| is_owed) {
                incidents.entry(concern).or_default().push(record);
            }
        }
        let due = |(concern, mut incident): (Concern, Vec<&'a Record>)| {
            let began = incident
                .iter()
                .find(|it| self.is_ripe(it) || it.told.contains_key(&id))?
                .key
                .at_ms;
            incident.retain(|it| it.end().is_none_or(|end| end + CALM >= began));
            Some((concern, (self.occasion(&incident, id, me)?, incident)))
        };
        incidents.into_iter().filter_map(due).collect()
    }

    fn occasion(&self, incident: &[&Record], id: u64, me: &Text) -> Option<Occasion> {
        let (told, untold): (Vec<&Record>, Vec<&Record>) = incident.iter().partition(|it| it.told.contains_key(&id));
        let flapping = self.flapping(incident);
        let calm = |it: &Record| flapping.get(&it.key.subject()).map_or(CALM, |calm| *calm);
        if incident
            .iter()
            .all(|it| it.end().is_some_and(|end| self.age(end) >= calm(it)))
        {
            return Some(if told.is_empty() {
                Occasion::Passed
            } else {
                Occasion::Over
            });
        }
        let is_news = |new: &&Record| {
            let severity = new.key.event.severity();
            let same = told
                .iter()
                .filter(|it| it.key.subject() == new.key.subject() && severity < Severity::Critical);
            let messages = same.map(|it| it.told[&id].count).max().unwrap_or(1).clamp(1, 8);
            let longest = FLAP_LENGTHS.1.min(FLAP_LENGTHS.0 << (messages - 1));
            let repeats = flapping.contains_key(&new.key.subject()) && self.age(new.key.at_ms) < longest;
            let covers = |old: &&Record| {
                let is_of_all = new.key.host.is_none() || old.key.event.severity() == Severity::Critical;
                let is_meanwhile = old.end().is_none_or(|end| new.key.at_ms < end + CALM);
                is_meanwhile && old.key.event.severity() >= severity && (old.key.host == new.key.host || is_of_all)
                    || repeats && old.key.subject() == new.key.subject()
            };
            // That record reaches another host only when it is about to end.
            let is_hearsay = matches!(new.key.event, Event::QuorumLost { .. }) && new.key.host.as_ref() != Some(me);
            let lasts =
                new.end().is_none() || told.is_empty() && (calm(new) > CALM || self.age(new.key.at_ms) > GATHER + CALM);
            // A pause is often recorded only at its end, and its incident may go on for days.
            let is_past_pause = matches!(new.key.event, Event::Paused { .. })
                && new.end().is_some_and(|end| self.age(end) > CALM + GATHER);
            self.is_ripe(new) && (lasts || is_past_pause) && !is_hearsay && !told.iter().any(covers)
        };
        if untold.iter().any(is_news) {
            return Some(Occasion::Begun);
        }
        let mut critical = incident
            .iter()
            .filter(|it| it.key.event.severity() == Severity::Critical);
        let is_told_as_lasting = |it: &&Record| it.told.get(&id).is_some_and(|told| told.lasted);
        if critical.clone().any(is_told_as_lasting)
            && critical.all(|it| it.end().is_some_and(|end| self.age(end) >= EASED))
        {
            return Some(Occasion::Eased);
        }
        let since = told.iter().map(|it| self.age(it.told[&id].at_ms)).min()?;
        (since >= DAY).then_some(Occasion::Reminder)
    }

    /// What flaps, and for how long it must stay away.
    fn flapping(&self, incident: &[&Record]) -> BTreeMap<Subject, u64> {
        // The faults of different hosts all cost the protection, so that alone keeps no incident open.
        let has_host = incident.iter().any(|it| it.key.host.is_some());
        let of = |subject: Subject| {
            let same = self
                .records
                .iter()
                .rev()
                .filter(|it| it.key.event.kinds().0 == subject.0 && it.key.host == subject.1);
            let pairs = same.clone().zip(same.skip(1));
            let gaps = pairs.filter_map(|(new, old)| new.key.at_ms.checked_sub(old.end()?));
            let gaps = Vec::from_iter(gaps.take_while(|gap| *gap < FLAP_GAP_MAX).take(2 * FLAPS));
            let calm = if subject.1.is_some() == has_host {
                2 * gaps.iter().max()?.max(&MINUTE)
            } else {
                CALM
            };
            (gaps.len() + 1 >= FLAPS).then_some((subject, calm))
        };
        BTreeSet::from_iter(incident.iter().map(|it| it.key.subject()))
            .into_iter()
            .filter_map(of)
            .collect()
    }
}

/// For how long the first of `records` excuses its consequences. `None`: it is no planned work.
fn grace_of(records: &[&Record], grace: u64) -> Option<u64> {
    let plan = &records[0].key;
    match plan.event {
        Event::HistoryBegins
        | Event::Drained
        | Event::ServiceStop {
            service: Service::Recorder,
        } => Some(grace),
        Event::ServiceStop { service } => {
            let mut soon = records.iter().take_while(|it| it.key.at_ms < plan.at_ms + RESTART);
            let is_back = soon.any(|it| it.key.host == plan.host && it.key.event == Event::ServiceStart { service });
            Some(if is_back { grace } else { RESTART.min(grace) })
        }
        Event::Drill => Some(MINUTE),
        _ => None,
    }
}

/// Nothing excuses a pause, or another host.
fn explains(plan: &Key, other: &Key) -> bool {
    match other.event {
        _ if plan.event == Event::HistoryBegins => other.event.can_pass(),
        Event::ProtectionLost { .. } => true,
        Event::HostBoot { .. } => false,
        _ => other.host == plan.host && matches!(other.event.alarm(), Some((Concern::Hosts, _))),
    }
}
