//! The records of a machine, by days.
//!
//! Invariants:
//! 1. Two histories that have got the same records are equal, whatever the order.
//! 2. No clock removes a record, and the events of one day never displace those of another.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::event::{Event, Severity, Text};
use crate::units::{DAY, span};

/// Days without events do not count.
const DAYS_MAX: usize = 400;
pub const DAY_RECORDS_MAX: usize = 300;
const KEY_BYTES_MAX: usize = 2048;
const TOLD_MAX: usize = 32;
/// The year 9000. So no sum of times overflows.
pub(crate) const TIME_MAX: u64 = 222_000_000_000_000;

/// What has happened when, in real time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    pub at_ms: u64,
    pub event: Event,
    /// `None`: it is about the whole machine.
    pub host: Option<Text>,
}

/// A kind of event, and its host.
pub(crate) type Subject = (&'static str, Option<Text>);

impl Key {
    pub(crate) fn subject(&self) -> Subject {
        (self.event.kinds().0, self.host.clone())
    }

    pub(crate) fn name(&self) -> Text {
        self.host.clone().unwrap_or_default()
    }
}

/// An event, and what has become of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub key: Key,
    /// Of a condition.
    pub ended_ms: Option<u64>,
    /// By the [ids](crate::Settings::targets) of the targets.
    pub(crate) told: BTreeMap<u64, Told>,
}

/// The last message that has named a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Told {
    pub is_over: bool,
    /// It orders them whatever the clocks say.
    pub count: u32,
    /// The record had no end yet.
    pub lasted: bool,
    pub at_ms: u64,
}

impl Record {
    pub fn new(at_ms: u64, host: Option<Text>, event: Event) -> Record {
        Record {
            key: Key { at_ms, event, host },
            ended_ms: None,
            told: BTreeMap::new(),
        }
    }

    /// `None`: it lasts.
    pub fn end(&self) -> Option<u64> {
        if self.key.event.is_condition() {
            self.ended_ms
        } else {
            Some(self.key.at_ms)
        }
    }

    fn merge(&mut self, other: Record) {
        self.ended_ms = self
            .ended_ms
            .into_iter()
            .chain(other.ended_ms)
            .min()
            .map(|at| at.clamp(self.key.at_ms, TIME_MAX));
        for (target, told) in other.told {
            self.told
                .entry(target)
                .and_modify(|own| *own = told.max(*own))
                .or_insert(told);
        }
        while self.told.len() > TOLD_MAX {
            self.told.pop_first();
        }
    }
}

/// An event or the end of a condition, as people see it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Line {
    pub at_ms: u64,
    pub is_end: bool,
    pub key: Key,
}

impl Line {
    /// In the order of time. Two hosts may have recorded one condition, so those that overlap count as one.
    pub fn of<'a>(records: impl IntoIterator<Item = &'a Record>) -> Vec<Line> {
        let (mut joined, mut last) = (Vec::<(&Key, Option<u64>)>::new(), BTreeMap::<Subject, usize>::new());
        for Record { key, ended_ms, .. } in records {
            match last.get(&key.subject()).map(|at| &mut joined[*at].1) {
                Some(end) if key.event.is_condition() && end.is_none_or(|end| key.at_ms < end) => {
                    *end = end.zip(*ended_ms).map(|(one, other)| one.max(other));
                }
                _ => {
                    last.insert(key.subject(), joined.len());
                    joined.push((key, *ended_ms));
                }
            }
        }
        let mut lines = Vec::new();
        for (key, end) in joined {
            let line = |at_ms, is_end| Line {
                at_ms,
                is_end,
                key: key.clone(),
            };
            lines.extend([line(key.at_ms, false)].into_iter().chain(end.map(|at| line(at, true))));
        }
        lines.sort();
        lines
    }

    pub fn kind(&self) -> &'static str {
        let (begin, end) = self.key.event.kinds();
        end.filter(|_| self.is_end).unwrap_or(begin)
    }

    pub fn severity(&self) -> Severity {
        if self.is_end {
            Severity::Info
        } else {
            self.key.event.severity()
        }
    }

    fn lasted_ms(&self) -> u64 {
        self.at_ms.saturating_sub(self.key.at_ms)
    }

    pub fn text(&self) -> String {
        match self.is_end {
            true => format!(
                "{}, after {}",
                self.key.event.ending(&self.key.name()),
                span(self.lasted_ms())
            ),
            false => self.key.event.sentence(&self.key.name()),
        }
    }

    /// For scripts.
    pub fn json(&self) -> Value {
        let mut all = if self.is_end {
            json!({ "lasted_ms": self.lasted_ms() })
        } else {
            json!(self.key.event)
        };
        (all["at_ms"], all["kind"], all["host"]) = (json!(self.at_ms), json!(self.kind()), json!(self.key.host));
        (all["severity"], all["text"]) = (json!(self.severity()), json!(self.text()));
        all
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// Each is in the order of its keys.
    days: BTreeMap<u64, Vec<Record>>,
    digests: BTreeMap<u64, u64>,
}

impl History {
    pub fn merge(&mut self, records: impl IntoIterator<Item = Record>) {
        let fits =
            |key: &Key| key.event != Event::Unknown && key.at_ms < TIME_MAX && encode(key).len() <= KEY_BYTES_MAX;
        let mut touched = BTreeSet::new();
        for record in records.into_iter().filter(|it| fits(&it.key)) {
            let Key { at_ms, event, host } = record.key.clone();
            let day = self.days.entry(at_ms / DAY).or_default();
            let at = day.binary_search_by(|it| it.key.cmp(&record.key)).unwrap_or_else(|at| {
                day.insert(at, Record::new(at_ms, host, event));
                at
            });
            day[at].merge(record);
            touched.insert(at_ms / DAY);
        }
        for number in touched {
            let day = self.days.entry(number).or_default();
            thin(day);
            self.digests.insert(number, digest(day));
        }
        while self.days.len() > DAYS_MAX {
            self.days.pop_first();
            self.digests.pop_first();
        }
    }

    pub fn records(&self) -> impl DoubleEndedIterator<Item = &Record> {
        self.days.values().flatten()
    }

    /// The conditions that last.
    pub fn open(&self) -> impl Iterator<Item = &Record> {
        self.records().filter(|it| it.end().is_none())
    }

    /// Days count from the UNIX epoch.
    pub fn day(&self, number: u64) -> &[Record] {
        self.days.get(&number).map_or(&[], Vec::as_slice)
    }

    /// Of each day.
    pub fn digests(&self) -> &BTreeMap<u64, u64> {
        &self.digests
    }
}

/// Drops the middle of the longest series.
fn thin(day: &mut Vec<Record>) {
    if day.len() <= DAY_RECORDS_MAX {
        return;
    }
    let mut series = BTreeMap::<Subject, Vec<usize>>::new();
    day.iter()
        .enumerate()
        .for_each(|(at, it)| series.entry(it.key.subject()).or_default().push(at));
    let mut ranked = Vec::new();
    for (subject, places) in &series {
        let rank = |first: usize| (2 * first + 1).min(2 * (places.len() - 1 - first));
        ranked.extend(places.iter().enumerate().map(|(first, at)| (rank(first), subject, *at)));
    }
    ranked.sort_unstable();
    let kept = BTreeSet::from_iter(ranked[..DAY_RECORDS_MAX].iter().map(|it| it.2));
    *day = kept.into_iter().map(|at| day[at].clone()).collect();
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys are numbers or texts")
}

pub(crate) fn digest(value: &impl Serialize) -> u64 {
    u64::from_le_bytes(
        *blake3::hash(&encode(value))
            .as_bytes()
            .first_chunk()
            .expect("it has 32"),
    )
}
