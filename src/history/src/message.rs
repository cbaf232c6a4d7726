//! What a target is told.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;

use crate::event::{Concern, Event, Severity};
use crate::history::{Line, Record, Told};

/// Nobody reads more.
const LINES_MAX: usize = 20;

/// The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Occasion {
    /// Or it has got worse.
    Begun,
    Reminder,
    /// It is no longer critical.
    Eased,
    /// It was over before its first message.
    Passed,
    Over,
    Test,
}

#[derive(Debug, Clone)]
pub struct Message {
    pub occasion: Occasion,
    /// Each with whether its incident is over.
    records: Vec<(Record, bool)>,
    flaps: bool,
}

impl Message {
    pub fn new(occasion: Occasion) -> Message {
        Message {
            occasion,
            records: Vec::new(),
            flaps: false,
        }
    }

    pub(crate) fn add(&mut self, occasion: Occasion, incident: &[&Record], flaps: bool) {
        let is_over = occasion >= Occasion::Passed;
        // A receiver may wait for the end of what it was told of.
        self.occasion = match is_over && self.occasion >= Occasion::Passed {
            true => self.occasion.max(occasion),
            false => self.occasion.min(occasion),
        };
        self.flaps |= flaps && !is_over;
        self.records.extend(incident.iter().map(|it| ((*it).clone(), is_over)));
        self.records.sort_by(|one, other| one.0.key.cmp(&other.0.key));
    }

    /// Its records, when the target with this `id` has it.
    pub(crate) fn delivered(self, id: u64, at_ms: u64) -> impl Iterator<Item = Record> {
        self.records.into_iter().map(move |(mut record, is_over)| {
            let count = record.told.get(&id).map_or(1, |told| told.count.saturating_add(1));
            let lasted = record.end().is_none();
            record.told.insert(
                id,
                Told {
                    is_over,
                    count,
                    lasted,
                    at_ms,
                },
            );
            record
        })
    }

    /// The gravest comes first, and a cause before its consequence.
    fn ranked(&self) -> Vec<&Record> {
        let mut all = Vec::from_iter(self.records.iter().map(|it| &it.0));
        // A host that was cut off has learned since that the guest went on, or else there is a pause.
        let is_moot = |it: &Record| it.end().is_some() && matches!(it.key.event, Event::QuorumLost { .. });
        all.sort_by_key(|it| {
            (
                it.end().is_some(),
                is_moot(it),
                Reverse(it.key.event.severity()),
                it.key.event.clone(),
            )
        });
        all
    }

    pub fn severity(&self) -> Severity {
        self.ranked()
            .first()
            .filter(|it| it.end().is_none() || !matches!(self.occasion, Occasion::Over | Occasion::Eased))
            .map_or(Severity::Info, |it| it.key.event.severity())
    }

    /// It is printable ASCII.
    pub fn subject(&self, machine: &str) -> String {
        let ranked = self.ranked();
        let mut headline = ranked
            .first()
            .map_or("this is a test".to_owned(), |it| it.key.event.headline(&it.key.name()));
        let is_exposed = |it: &&Record| it.end().is_none() && matches!(it.key.event, Event::ProtectionLost { .. });
        if self.severity() < Severity::Critical && ranked.iter().position(is_exposed) > Some(0) {
            headline += ", and the machine is not protected";
        }
        let was_paused = ranked.iter().any(|it| matches!(it.key.event, Event::Paused { .. }));
        if self.occasion == Occasion::Begun && self.severity() < Severity::Critical && was_paused {
            headline.insert_str(0, "the guest was paused; ");
        }
        let subject = match self.occasion {
            Occasion::Eased if self.severity() == Severity::Info => "no longer critical".to_owned(),
            Occasion::Eased => format!("no longer critical, but {headline}"),
            Occasion::Reminder => format!("reminder: {headline}"),
            Occasion::Passed | Occasion::Over => format!("resolved (was: {headline})"),
            Occasion::Begun if ranked.iter().all(|it| it.end().is_some()) => format!("over for now (was: {headline})"),
            Occasion::Begun | Occasion::Test => headline,
        };
        format!("[quorate] {machine}: {subject}").replace(|it| !matches!(it, ' '..='~'), "?")
    }

    /// The last line of each kind and host, with how many there are, and when the first was.
    pub fn lines(&self) -> Vec<(Line, usize, u64)> {
        let mut series = BTreeMap::new();
        for line in Line::of(self.records.iter().map(|it| &it.0)) {
            let sum = series
                .entry((line.kind(), line.key.host.clone()))
                .or_insert((line.clone(), 0, line.at_ms));
            *sum = (line, sum.1 + 1, sum.2);
        }
        let mut lines = Vec::from_iter(series.into_values());
        lines.sort();
        lines
    }

    /// `time` writes a time for people. To fit into `bytes_max`, it first loses events, and then its end.
    pub fn body(&self, machine: &str, time: impl Fn(u64) -> String, bytes_max: usize) -> String {
        let mut bodies = (1..=LINES_MAX).rev().map(|lines| self.body_with(machine, &time, lines));
        bodies.find(|it| it.len() <= bytes_max).unwrap_or_else(|| {
            let shortest = self.body_with(machine, &time, 1);
            format!(
                "{}\n",
                &shortest[..shortest.floor_char_boundary(bytes_max.saturating_sub(1))]
            )
        })
    }

    fn body_with(&self, machine: &str, time: &dyn Fn(u64) -> String, lines_max: usize) -> String {
        if self.occasion == Occasion::Test {
            return format!(
                "Somebody has run `quorate notify test`. Messages about {machine} will arrive like this one.\n"
            );
        }
        let (mut text, mut lines) = ("What happened:\n".to_owned(), self.lines());
        let lasts = |line: &Line| {
            !line.is_end
                && self
                    .records
                    .iter()
                    .any(|it| it.0.key.subject() == line.key.subject() && it.0.end().is_none())
        };
        lines.sort_by_key(|it| !lasts(&it.0));
        let lasting = lines.partition_point(|it| lasts(&it.0));
        for (at, (line, count, first)) in lines.iter().take(lines_max).enumerate() {
            text.extend((at == lasting && at > 0).then_some("\nWhat is past:\n"));
            let sum = if *count > 1 {
                format!(" ({count} times since {})", time(*first))
            } else {
                String::new()
            };
            text += &format!("  {}  {}{sum}\n", time(line.at_ms), line.text());
        }
        text.extend((lines.len() > lines_max).then_some("  `quorate events` has the rest.\n"));
        let is_current = |it: &&Record| {
            it.end().is_none()
                || !it.key.event.is_condition() && it.key.event.severity() > Severity::Notice
                || matches!(it.key.event, Event::Repair { .. })
        };
        // The advice for one host needs a machine that runs.
        let is_down = self
            .ranked()
            .first()
            .is_some_and(|it| it.end().is_none() && it.key.event.alarm() == Some((Concern::Hosts, Severity::Critical)));
        let advice = self
            .ranked()
            .into_iter()
            .filter(is_current)
            .filter(|it| !is_down || it.key.event.severity() == Severity::Critical)
            .map(|it| it.key.event.advice(&it.key.name(), machine));
        let (mut meanings, mut remedies): (Vec<String>, Vec<String>) = advice.unzip();
        let eased = lines
            .iter()
            .map(|it| &it.0)
            .filter(|it| it.is_end && it.key.event.severity() == Severity::Critical);
        if let Some(line) = eased
            .max_by_key(|it| &it.key.event)
            .filter(|_| self.occasion == Occasion::Eased)
        {
            meanings.insert(0, format!("The worst is over: {}.", line.text()));
        }
        if self.flaps && !is_down {
            meanings.push(
                "One of these faults comes and goes. Its short repetitions are summed up until it stays away.".into(),
            );
        }
        if self.occasion >= Occasion::Passed || meanings.is_empty() {
            meanings.insert(0, "The fault is gone.".into());
        }
        if remedies.is_empty() {
            remedies.push("If you do not know the cause, read `quorate events` and the hosts' journals.".into());
        }
        for (heading, all) in [("What it means", meanings), ("What to do", remedies)] {
            text += &format!("\n{heading}:\n");
            let distinct = all.iter().enumerate().filter(|(at, it)| !all[..*at].contains(it));
            text.extend(distinct.map(|(_, it)| format!("  {it}\n")));
        }
        text
    }
}
