//! One host's part: it records what it sees, exchanges the history with the others, and takes its turn to send.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::event::{Event, Text};
use crate::history::{History, Key, Record, digest};
use crate::incident::Alarms;
use crate::message::{Message, Occasion};
use crate::observer::{Observer, Sight, View, overdue_backup};
use crate::settings::{Settings, Target};
use crate::units::{DAY, HOUR, MINUTE, SECOND};

/// A host's sight counts for so long.
const HEARD_FOR: u64 = 15 * SECOND;
/// After its start, or after it stood still or was cut off, a host lets the others tell it what it has missed.
const LISTENS_FOR: u64 = 7 * SECOND;
/// A message that is still due after so long goes out through the next host, too.
const TURN: u64 = 10 * SECOND;
const RETRY: u64 = 20 * SECOND;
/// After each refusal, a host waits twice as long, up to this. No target holds messages back for longer either.
const RETRY_MAX: u64 = HOUR;
const DAYS_AT_ONCE: usize = 20;
/// A service that keeps failing, or a scrub, makes one record in this time.
const REPEATS_AFTER: u64 = 20 * SECOND;
/// `quorate node replace` removes a host, and adds the new one within this time.
const REPLACED_WITHIN: u64 = 2 * MINUTE;

#[derive(Debug, Clone, Copy)]
pub struct Now {
    pub mono: u64,
    /// That of most hosts, as far as it is known.
    pub real: u64,
}

/// What two hosts tell each other in turn, until their digests are equal.
#[derive(Clone, Serialize, Deserialize)]
pub struct Gossip {
    /// Of the hosts that the sender has heard of, with their ages. So hosts with a broken link between them agree who records.
    sights: BTreeMap<Text, (Sight, u64)>,
    pub digest: u64,
    /// With the digests of the days.
    index: Option<(Settings, BTreeMap<u64, u64>)>,
    records: Vec<Record>,
    /// For how long each target, by its id, wants no message.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    holds: BTreeMap<u64, u64>,
}

/// Why a target has not taken a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failed {
    /// It may work at any moment.
    ForNow,
    /// It would refuse the same request again.
    Refused,
    /// It wants no message for so long, from any host.
    Busy(u64),
}

/// Only `history` and `settings` outlast a loss of power.
pub struct Recorder {
    pub history: History,
    pub settings: Settings,
    me: Text,
    view: View,
    observer: Observer,
    /// With when each host had it.
    sights: BTreeMap<Text, (Sight, u64)>,
    listens_until: u64,
    /// Since when the machine has had too few hosts to be protected.
    too_few_since: Option<u64>,
    /// When this host sends to each target that is owed a message.
    turns: BTreeMap<u64, u64>,
    /// When it has last reminded each. Hosts whose clocks are days apart would do that in turn, without an end.
    reminded: BTreeMap<u64, u64>,
    /// Until when each wants no message.
    holds: BTreeMap<u64, u64>,
    /// How often in a row each has refused one.
    refusals: BTreeMap<u64, u32>,
}

impl Recorder {
    pub fn new(me: Text, history: History, settings: Settings) -> Recorder {
        Recorder {
            history,
            settings,
            me,
            view: View::default(),
            observer: Observer::default(),
            sights: BTreeMap::new(),
            listens_until: u64::MAX,
            too_few_since: None,
            turns: BTreeMap::new(),
            reminded: BTreeMap::new(),
            holds: BTreeMap::new(),
            refusals: BTreeMap::new(),
        }
    }

    /// Takes what another process of this host has noted.
    pub fn note(&mut self, mut record: Record) {
        let key = &mut record.key;
        if !key.event.is_of_machine() {
            key.host.get_or_insert(self.me.clone());
        }
        let ends_series = |it: &Event| matches!((it, &key.event), (Event::ServiceStop { service }, Event::ServiceStart { service: own }) if service == own);
        let repeats = matches!(key.event, Event::ServiceStart { .. } | Event::Repair { .. })
            && self
                .history
                .records()
                .rev()
                .map(|it| &it.key)
                .filter(|it| it.host == key.host && it.at_ms <= key.at_ms)
                .take_while(|it| it.at_ms + REPEATS_AFTER > key.at_ms && !ends_series(&it.event))
                .any(|it| it.event == key.event);
        self.history.merge((!repeats).then_some(record));
    }

    /// Call this every few seconds.
    pub fn observe(&mut self, view: View, now: Now) {
        let before = self.sights.insert(self.me.clone(), (view.sight, now.mono));
        if before.is_none_or(|(sight, at)| now.mono > at + HEARD_FOR || sight == Sight::Blind && view.sight != sight) {
            (self.listens_until, self.observer) = (now.mono + LISTENS_FOR, Observer::default());
        }
        self.sights
            .retain(|host, (_, at)| view.hosts.contains(host) && now.mono < *at + HEARD_FOR);
        self.too_few_since = view.has_too_few_hosts.then(|| self.too_few_since.unwrap_or(now.mono));
        self.view = view;
        let (order, me, view) = (self.order(), &self.me, &self.view);
        let is_awake = now.mono >= self.listens_until;
        let speaks = view.sight != Sight::Blind && order.first().is_some_and(|it| it.1 == *me);
        if self.history.digests().len() < 3 && !self.history.records().any(|it| it.key.event == Event::HistoryBegins) {
            let begins = is_awake && speaks && view.serves();
            return self
                .history
                .merge(begins.then(|| Record::new(now.real, None, Event::HistoryBegins)));
        }
        let mut seen = view.conditions.clone();
        seen.extend(overdue_backup(&self.history, &self.settings, now.real).map(|it| (None, it)));
        seen.extend(self.lasting(now));
        // A recorder is reached through its host's member or node.
        let is_sound = |host: &Text| view.conditions.iter().all(|it| it.0.as_ref() != Some(host));
        let mute = view
            .hosts
            .iter()
            .filter(|it| !self.sights.contains_key(it) && is_sound(it));
        seen.extend(mute.map(|it| (Some(it.clone()), Event::RecorderDown)));
        if order.iter().all(|it| it.0 == Sight::Blind) {
            let misses = view
                .hosts
                .iter()
                .filter(|it| *it != me && view.misses(it))
                .cloned()
                .collect();
            seen.push((Some(me.clone()), Event::QuorumLost { misses }));
        }
        let decides = |key: &Key| match key
            .host
            .as_ref()
            .filter(|it| key.event.is_local() && view.hosts.contains(it))
        {
            Some(host) if host == me => true,
            Some(host) => speaks && matches!(key.event, Event::QuorumLost { .. }) && !self.sights.contains_key(host),
            None => speaks,
        };
        let seen = Vec::from_iter(seen.into_iter().map(|(host, event)| Key { at_ms: 0, event, host }));
        let records = self
            .observer
            .compare(&self.history, &seen, [now.mono, now.real], |key| {
                is_awake && decides(key)
            });
        self.history.merge(records);
    }

    /// The open conditions that the view lacks although nothing shows that they are over.
    fn lasting(&self, now: Now) -> Vec<(Option<Text>, Event)> {
        let view = &self.view;
        let awaits_host = self.too_few_since.is_some_and(|at| now.mono < at + REPLACED_WITHIN);
        let is_down = |host: &Option<Text>| {
            let mut conditions = view.conditions.iter();
            conditions.any(|it| it.0 == *host && matches!(it.1, Event::NodeDown { .. }))
        };
        let lasts = |key: &&Key| match &key.event {
            Event::ProtectionLost { .. } => awaits_host,
            // Only a node measures its host, and it may have left because of that shortage.
            Event::Shortage { .. } => is_down(&key.host),
            // A service is up only when it answers.
            Event::ServiceDown { .. } if view.awaits_service => true,
            // What is wrong inside the guest outlasts a pause.
            event => event.is_inside_guest() && !view.knows_guest,
        };
        let keys = self.history.open().map(|it| &it.key).filter(lasts);
        keys.map(|it| (it.host.clone(), it.event.clone())).collect()
    }

    /// Whether nothing is about to be recorded.
    pub fn is_settled(&self, now: Now) -> bool {
        now.mono >= self.listens_until && self.observer.is_settled(now.mono)
    }

    /// The hosts that are there. The first one records for all, and is the first to send.
    fn order(&self) -> Vec<(Sight, Text)> {
        let there = self
            .sights
            .iter()
            .filter(|(host, _)| **host == self.me || !self.view.misses(host));
        let mut order = Vec::from_iter(there.map(|(host, (sight, _))| (*sight, host.clone())));
        order.sort();
        order
    }

    /// The hosts that answer, although nothing has been heard of their recorders lately.
    pub fn unheard(&self, now: Now) -> Vec<Text> {
        let is_unheard =
            |it: &&Text| now.mono >= self.listens_until && !self.sights.contains_key(it) && !self.view.misses(it);
        self.view.hosts.iter().filter(is_unheard).cloned().collect()
    }

    pub fn digest(&self) -> u64 {
        digest(&(
            &self.settings,
            self.history.digests().values().fold(0, |all, day| all ^ day),
        ))
    }

    /// Begins an exchange.
    pub fn greet(&self, now: Now) -> Gossip {
        let sights = self
            .sights
            .iter()
            .map(|(host, (sight, at))| (host.clone(), (*sight, now.mono.saturating_sub(*at))));
        Gossip {
            sights: sights.collect(),
            digest: self.digest(),
            index: None,
            records: Vec::new(),
            holds: BTreeMap::from_iter(
                self.holds
                    .iter()
                    .filter_map(|(id, at)| Some((*id, at.checked_sub(now.mono)?))),
            ),
        }
    }

    /// Returns the answer.
    pub fn hear(&mut self, heard: Gossip, now: Now) -> Gossip {
        for (host, (sight, age)) in heard.sights {
            // Without the addition, two hosts would keep a third one's sight young between them.
            let at = now.mono.saturating_sub(age.saturating_add(SECOND / 2));
            if host != self.me && self.view.hosts.contains(&host) && self.sights.get(&host).is_none_or(|it| it.1 < at) {
                self.sights.insert(host, (sight, at));
            }
        }
        // Without the subtraction, two hosts would lengthen a hold by their delays.
        heard
            .holds
            .into_iter()
            .for_each(|(id, left)| self.hold(id, left.saturating_sub(SECOND / 2), now));
        self.history.merge(heard.records);
        let mut records = Vec::new();
        if let Some((settings, theirs)) = heard.index {
            self.settings.merge(settings);
            let other = self
                .history
                .digests()
                .iter()
                .rev()
                .filter(|(day, own)| theirs.get(day) != Some(own));
            records.extend(
                other
                    .take(DAYS_AT_ONCE)
                    .flat_map(|(day, _)| self.history.day(*day))
                    .cloned(),
            );
        }
        let own = self.greet(now);
        let index = (own.digest != heard.digest).then(|| (self.settings.clone(), self.history.digests().clone()));
        Gossip { index, records, ..own }
    }

    fn hold(&mut self, id: u64, length: u64, now: Now) {
        if self.settings.targets().any(|it| it.1 == id) {
            let until = self.holds.entry(id).or_default();
            *until = (*until).max(now.mono + length.min(RETRY_MAX));
        }
    }

    /// The records of the last week that are worth a message, and those that last.
    pub fn alarms(&self, now: Now) -> Vec<&Record> {
        Alarms::of(&self.history, self.settings.grace_ms(), now.real)
            .ripe()
            .collect()
    }

    /// What to send now, each with the name and the id of its target. Call [`Recorder::sent`] for each.
    pub fn outgoing(&mut self, now: Now) -> Vec<(Text, u64, Target, Message)> {
        let rank = self.order().iter().position(|it| it.1 == self.me).unwrap_or(0) as u64;
        self.reminded.retain(|_, at| now.mono < *at + DAY / 4);
        self.holds.retain(|_, until| now.mono < *until);
        self.refusals
            .retain(|id, _| self.settings.targets().any(|it| it.1 == *id));
        let alarms = Alarms::of(&self.history, self.settings.grace_ms(), now.real);
        let (before, mut outgoing) = (std::mem::take(&mut self.turns), Vec::new());
        for (name, id, target) in self.settings.targets() {
            let mut turn = before.get(&id).copied();
            let is_soon = |it: &Message| match it.occasion {
                Occasion::Reminder => self.reminded.contains_key(&id),
                Occasion::Over | Occasion::Passed | Occasion::Eased => !self.observer.is_settled(now.mono), // the fault may just be back
                _ => false,
            };
            match alarms
                .message(id, &self.me)
                .filter(|it| now.mono >= self.listens_until && !is_soon(it) && !self.holds.contains_key(&id))
            {
                None => turn = turn.filter(|turn| *turn == u64::MAX),
                Some(message) if now.mono >= *turn.get_or_insert(now.mono + rank * TURN) => {
                    turn = Some(u64::MAX);
                    outgoing.push((name.clone(), id, target.clone(), message));
                }
                Some(_) => {}
            }
            self.turns.extend(turn.map(|turn| (id, turn)));
        }
        outgoing
    }

    /// The target with this `id` has taken the message, or has failed.
    pub fn sent(&mut self, id: u64, taken: Result<Message, Failed>, now: Now) {
        self.turns.remove(&id);
        let refusals = self.refusals.remove(&id).unwrap_or(0);
        let wait = match taken {
            Ok(message) => {
                self.reminded
                    .extend((message.occasion == Occasion::Reminder).then_some((id, now.mono)));
                return self.history.merge(message.delivered(id, now.real));
            }
            Err(Failed::ForNow) => RETRY,
            Err(Failed::Refused) => {
                self.refusals.insert(id, refusals.saturating_add(1));
                RETRY_MAX.min(RETRY << refusals.min(8))
            }
            Err(Failed::Busy(length)) => {
                self.hold(id, length, now);
                RETRY
            }
        };
        self.turns.insert(id, now.mono + wait);
    }
}
