//! Three recorders under faults. A step is a second.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test

use quorate_history::Occasion::{Begun, Eased, Over, Passed, Reminder};
use quorate_history::*;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

const NAMES: [&str; 3] = ["a", "b", "c"];
const EPOCH: u64 = 20_000 * DAY;

struct Hosts {
    recorders: [Recorder; 3],
    /// A step behind the recorders.
    disks: [(History, Settings); 3],
    is_on: [bool; 3],
    /// A host whose recorder does not run, and one whose disk is full.
    stopped: Option<usize>,
    full: Option<usize>,
    /// Whether the guest's service is down; `None`: it starts.
    service: Option<bool>,
    /// Why the protection is lost.
    reason: &'static str,
    /// The settings lack the host that is off.
    has_too_few: bool,
    cuts: Vec<[usize; 2]>,
    reaches_target: [bool; 3],
    /// What the target answers to a host that it does not serve, and how many requests it has had.
    failure: Failed,
    requests: usize,
    ahead: [u64; 3],
    time: u64,
    inbox: Vec<Message>,
}

impl Hosts {
    fn new() -> Hosts {
        let mut hosts = Hosts {
            recorders: NAMES.map(|name| Recorder::new(name.into(), History::default(), Settings::default())),
            disks: Default::default(),
            is_on: [true; 3],
            stopped: None,
            full: None,
            service: Some(false),
            reason: "few",
            has_too_few: false,
            cuts: Vec::new(),
            reaches_target: [true; 3],
            failure: Failed::ForNow,
            requests: 0,
            ahead: [0; 3],
            time: MINUTE,
            inbox: Vec::new(),
        };
        let target = Change::Add("ops".into(), Target::Command { program: String::new() });
        hosts.recorders[2].settings.change(target, EPOCH).unwrap();
        assert_eq!(hosts.run(30), []);
        hosts
    }

    fn now(&self, at: usize) -> Now {
        Now {
            mono: self.time,
            real: EPOCH + self.time + self.ahead[at],
        }
    }

    fn is_linked(&self, one: usize, other: usize) -> bool {
        self.is_on[one] && self.is_on[other] && !self.cuts.contains(&[one.min(other), one.max(other)])
    }

    fn view(&self, at: usize) -> View {
        let condition =
            |other: usize| match (0..3).any(|third| self.is_linked(at, third) && self.is_linked(third, other)) {
                true => (Some(NAMES[other].into()), Event::MemberDown { why: "cut".into() }),
                false => (Some(NAMES[other].into()), Event::HostLost),
            };
        let mut conditions = Vec::from_iter((0..3).filter(|other| !self.is_linked(at, *other)).map(condition));
        let sight = if conditions.len() < 2 {
            Sight::Node
        } else {
            Sight::Blind
        };
        if !conditions.is_empty() && !self.has_too_few {
            let why = self.reason.into();
            conditions.push((None, Event::ProtectionLost { why }));
        }
        conditions.extend((self.full == Some(at)).then(|| (Some(NAMES[at].into()), Event::DiskFull { free_bytes: 0 })));
        conditions.extend((self.service == Some(true)).then(|| (None, Event::ServiceDown { why: "refused".into() })));
        View {
            awaits_service: self.service.is_none(),
            has_too_few_hosts: self.has_too_few,
            hosts: NAMES.map(Text::from).into(),
            sight,
            conditions,
            knows_guest: sight == Sight::Node,
        }
    }

    fn power(&mut self, at: usize, is_on: bool) {
        let (history, settings) = self.disks[at].clone();
        (self.recorders[at], self.is_on[at]) = (Recorder::new(NAMES[at].into(), history, settings), is_on);
    }

    fn note(&mut self, at: usize, event: Event) {
        let record = Record::new(self.now(at).real, None, event);
        self.recorders[at].note(record);
        self.run(2);
    }

    fn step(&mut self, at: usize) {
        let (view, now) = (self.view(at), self.now(at));
        self.disks[at] = (self.recorders[at].history.clone(), self.recorders[at].settings.clone());
        for other in Vec::from_iter(
            (0..3).filter(|other| *other != at && self.stopped != Some(*other) && self.is_linked(at, *other)),
        ) {
            let mut gossip = self.recorders[at].greet(now);
            for to in [other, at, other, at] {
                gossip = self.recorders[to].hear(gossip, now);
            }
        }
        self.recorders[at].observe(view, now);
        for (_, id, _, message) in self.recorders[at].outgoing(now) {
            let taken = self.reaches_target[at].then_some(message);
            self.inbox.extend(taken.clone());
            self.requests += 1;
            self.recorders[at].sent(id, taken.ok_or(self.failure), now);
        }
    }

    /// Returns the occasions of the new messages.
    fn run(&mut self, seconds: u64) -> Vec<Occasion> {
        let before = self.inbox.len();
        for _ in 0..seconds {
            self.time += SECOND;
            Vec::from_iter((0..3).filter(|at| self.is_on[*at] && self.stopped != Some(*at)))
                .into_iter()
                .for_each(|at| self.step(at));
        }
        self.inbox[before..].iter().map(|it| it.occasion).collect()
    }

    fn skip(&mut self, ms: u64) -> Vec<Occasion> {
        self.time += ms;
        self.run(60)
    }

    fn last(&self) -> String {
        let message = self.inbox.last().unwrap();
        format!(
            "{}\n{}",
            message.subject("door"),
            message.body("door", |_| "then".into(), usize::MAX)
        )
    }

    /// All hosts must have the same.
    fn kinds(&self) -> Vec<&str> {
        assert!(self.recorders.iter().all(|it| it.history == self.recorders[0].history));
        Line::of(self.recorders[0].history.records())
            .iter()
            .skip(1)
            .map(Line::kind)
            .collect()
    }
}

#[test]
fn an_incident_gives_one_message_a_reminder_each_day_and_one_at_its_end() {
    for (lost, name) in NAMES.iter().enumerate() {
        let mut hosts = Hosts::new();
        assert_eq!(hosts.skip(DAY), []);
        hosts.power(lost, false);
        assert_eq!(hosts.run(20), [Begun]);
        let text = hosts.last();
        assert!(text.starts_with(&format!(
            "[quorate] door: host {} does not answer, and the machine is not protected\n",
            name
        )));
        assert!(
            text.contains("One more failure can stop") && text.contains("`quorate node replace"),
            "{text}"
        );
        assert_eq!(hosts.skip(23 * HOUR), []);
        (0..9).for_each(|_| assert_eq!(hosts.skip(DAY), [Reminder]));
        hosts.power(lost, true);
        assert_eq!(hosts.run(60), [Over]);
        let text = hosts.last();
        assert!(
            text.contains("the machine is as protected as its number of hosts allows"),
            "{text}"
        );
        assert_eq!(hosts.skip(DAY), []);
        assert_eq!(
            hosts.kinds(),
            ["host-lost", "protection-lost", "host-back", "protection-restored"]
        );
    }
}

#[test]
fn the_protection_stays_lost_while_a_host_is_replaced_but_not_after_it_is_removed() {
    for (seconds, ends) in [(60, false), (180, true)] {
        let mut hosts = Hosts::new();
        hosts.power(2, false);
        hosts.run(20);
        hosts.has_too_few = true;
        hosts.run(seconds);
        let mut open = hosts.recorders[0].history.open();
        assert_eq!(
            !open.any(|it| matches!(it.key.event, Event::ProtectionLost { .. })),
            ends
        );
    }
}

#[test]
fn a_late_record_has_the_reason_of_the_time_to_which_it_is_dated() {
    let mut hosts = Hosts::new();
    // The others wait for the recorder on a, which is the first to record.
    hosts.stopped = Some(0);
    hosts.cuts.push([1, 2]);
    let lost = |hosts: &Hosts| {
        let mut keys = hosts.recorders[1].history.records().map(|it| it.key.clone());
        keys.find(|it| matches!(it.event, Event::ProtectionLost { .. }))
    };
    let begun = hosts.now(1).real;
    hosts.run(6);
    assert_eq!(lost(&hosts), None);
    hosts.reason = "later";
    hosts.run(20);
    let key = lost(&hosts).unwrap();
    assert_eq!(key.event, Event::ProtectionLost { why: "few".into() });
    assert_eq!(key.at_ms, begun + SECOND);
}

#[test]
fn a_target_that_is_busy_or_refuses_is_spared_and_still_gets_the_message() {
    for (failure, requests_max) in [(Failed::Busy(10 * MINUTE), 1), (Failed::Refused, 15)] {
        let mut hosts = Hosts::new();
        (hosts.reaches_target, hosts.failure) = ([false; 3], failure);
        hosts.note(2, Event::BackupFailed { why: "no share".into() });
        hosts.run(590);
        assert!(
            (1..=requests_max).contains(&hosts.requests),
            "{failure:?}: {}",
            hosts.requests
        );
        hosts.reaches_target = [true; 3];
        assert_eq!(hosts.run(90), [Begun], "{failure:?}");
    }
}

#[test]
fn a_large_incident_fits_any_limit_and_keeps_its_advice() {
    let mut hosts = Hosts::new();
    hosts.reaches_target = [false; 3];
    for at in 0..9 {
        let why = Text::from("ü".repeat(200));
        let event = [Event::GuestRestart { why: why.clone() }, Event::BackupFailed { why }][at % 2].clone();
        hosts.recorders[0].note(Record::new(EPOCH + hosts.time, Some(format!("host{at}").into()), event));
    }
    hosts.run(5);
    hosts.reaches_target = [true; 3];
    hosts.run(60);
    let body = |bytes_max| hosts.inbox[0].body("door", |_| "then".into(), bytes_max);
    assert!(body(usize::MAX).len() > 2000 && body(1500).contains("Read the guest's log files"));
    (1..3000)
        .step_by(37)
        .for_each(|limit| assert!(body(limit).len() <= limit));
}

#[test]
fn a_message_arrives_whenever_its_sender_or_all_hosts_lose_their_power() {
    for (step, victims) in (0..25).flat_map(|step| [&[0][..], &[1], &[0, 1, 2]].map(|it| (step, it))) {
        let mut hosts = Hosts::new();
        hosts.note(2, Event::BackupFailed { why: "no share".into() });
        hosts.run(step);
        victims.iter().for_each(|at| hosts.power(*at, victims.len() == 3));
        hosts.run(58 - step);
        let copies = hosts
            .inbox
            .iter()
            .filter(|it| it.lines().iter().any(|it| it.0.kind() == "backup-failed"))
            .count();
        assert!((1..=2).contains(&copies), "{copies} after step {step} of {victims:?}");
    }
}

#[test]
fn the_last_host_tells_that_the_quorum_is_gone_and_the_others_learn_it() {
    let mut hosts = Hosts::new();
    hosts.power(0, false);
    assert_eq!(hosts.run(60), [Begun]);
    hosts.power(1, false);
    assert_eq!(hosts.run(60), [Begun]);
    assert!(
        hosts
            .last()
            .contains("host c finds no quorum: it does not reach a and b")
    );
    hosts.power(1, true);
    assert_eq!(hosts.run(200), [Eased]);
    assert!(hosts.last().contains("no longer critical, but host a does not answer"));
    (0..3).for_each(|at| hosts.power(at, true));
    assert_eq!(hosts.run(60), [Over]);
    assert_eq!(hosts.kinds()[..3], ["host-lost", "protection-lost", "quorum-lost"]);
}

#[test]
fn a_host_that_was_cut_off_blames_no_other() {
    let mut hosts = Hosts::new();
    (hosts.cuts, hosts.reaches_target[0]) = (vec![[0, 1], [0, 2]], false);
    assert_eq!(hosts.run(100), [Begun]);
    (hosts.cuts, hosts.reaches_target[0]) = (Vec::new(), true);
    assert_eq!(hosts.run(60), [Over]);
    assert!(hosts.last().contains("resolved (was: host a does not answer)"));
    assert_eq!(hosts.kinds().iter().filter(|it| **it == "host-lost").count(), 1);
}

#[test]
fn hosts_that_blame_each_other_make_one_record() {
    let mut hosts = Hosts::new();
    hosts.cuts = vec![[0, 1]];
    assert_eq!(hosts.run(300), [Begun]);
    assert_eq!(hosts.kinds(), ["member-down", "protection-lost"]);
}

#[test]
fn a_target_that_was_down_gets_what_it_has_missed_from_any_host() {
    let mut hosts = Hosts::new();
    hosts.reaches_target = [false; 3];
    for is_on in [false, true] {
        hosts.power(1, is_on);
        hosts.skip(DAY);
    }
    hosts.reaches_target[2] = true;
    assert_eq!(hosts.run(60), [Passed]);
}

#[test]
fn a_recorder_that_stays_away_is_told_by_the_others() {
    for at in 0..3 {
        let mut hosts = Hosts::new();
        hosts.stopped = Some(at);
        assert_eq!([hosts.run(120), hosts.run(60)], [vec![], vec![Begun]]);
        hosts.stopped = None;
        assert_eq!(hosts.run(60), [Over]);
        assert_eq!(hosts.kinds(), ["recorder-down", "recorder-back"]);
    }
}

#[test]
fn a_full_disk_shares_its_messages_with_what_it_causes() {
    let mut hosts = Hosts::new();
    for (full, cuts, occasion) in [(Some(1), vec![[0, 1]], Begun), (None, vec![], Over)] {
        hosts.full = full;
        hosts.run(8);
        hosts.cuts = cuts;
        assert_eq!(hosts.run(100), [occasion]);
        assert!(hosts.last().contains("nearly full") && hosts.last().contains("not protected"));
    }
}

#[test]
fn no_host_says_that_a_fault_is_over_while_it_sees_it_again() {
    for back_s in 10..20 {
        let mut hosts = Hosts::new();
        for (is_on, seconds) in [(false, 30), (true, back_s)] {
            hosts.power(2, is_on);
            hosts.run(seconds);
        }
        hosts.power(2, false);
        assert!(!hosts.run(60).contains(&Over), "{back_s}");
    }
}

#[test]
fn a_short_pause_is_told_although_its_incident_goes_on() {
    let mut hosts = Hosts::new();
    hosts.power(2, false);
    assert_eq!(hosts.run(60), [Begun]);
    let mut pause = Record::new(
        hosts.now(0).real - 4 * SECOND,
        None,
        Event::Paused { why: "late".into() },
    );
    pause.ended_ms = Some(hosts.now(0).real);
    hosts.recorders[0].note(pause);
    assert_eq!([hosts.run(50), hosts.run(300)], [vec![Begun], vec![]]);
    assert!(
        hosts
            .last()
            .starts_with("[quorate] door: the guest was paused; host c does not answer")
    );
}

#[test]
fn flapping_is_summed_up() {
    for (off_s, on_s) in [(6, 6), (6, 40), (30, 100)] {
        let mut hosts = Hosts::new();
        for (is_on, seconds) in [(false, off_s), (true, on_s)].repeat(20) {
            hosts.power(2, is_on);
            hosts.run(seconds);
        }
        assert!((1..=5).contains(&hosts.inbox.len()), "{}", hosts.inbox.len());
        assert_eq!(hosts.run(300), [Over]);
        assert!(hosts.last().contains(" times since then)"));
    }
}

#[test]
fn flapping_hides_no_fault_that_lasts_and_none_of_another_host() {
    for (flapping, lost) in [(&[2][..], [2, 1]), (&[2], [0, 2]), (&[1, 2], [2, 1])] {
        let mut hosts = Hosts::new();
        for (is_on, seconds) in [(false, 20), (true, 50)].repeat(6) {
            flapping.iter().for_each(|at| hosts.power(*at, is_on));
            hosts.run(seconds);
        }
        for at in lost {
            hosts.power(at, false);
            assert_eq!(hosts.run(60), [Begun], "{flapping:?} {at}");
        }
    }
}

#[test]
fn a_moment_without_protection_alarms_only_if_it_keeps_coming() {
    let mut hosts = Hosts::new();
    for round in 1..20 {
        for (cuts, seconds) in [(vec![[0, 1]], 6), (Vec::new(), 20)] {
            hosts.cuts = cuts;
            hosts.run(seconds);
        }
        assert_eq!(hosts.inbox.len(), usize::from(round >= 5), "{round}");
    }
    assert_eq!(hosts.run(200), [Over]);
}

#[test]
fn planned_work_has_a_grace_time_which_excuses_no_other_host() {
    let shut_down = |service| {
        let mut hosts = Hosts::new();
        hosts.note(0, Event::ServiceStop { service });
        hosts.power(0, false);
        hosts
    };
    let mut hosts = shut_down(Service::Recorder);
    hosts.run(300);
    hosts.power(0, true);
    hosts.run(30);
    assert!(hosts.inbox.is_empty() && hosts.kinds().contains(&"host-back"));
    hosts.power(0, false);
    assert_eq!(hosts.run(20), [Begun]);

    let mut hosts = shut_down(Service::Recorder);
    assert_eq!([hosts.run(590), hosts.run(20)], [vec![], vec![Begun]]);
    let mut hosts = shut_down(Service::Recorder);
    hosts.power(1, false);
    assert_eq!(hosts.run(20), [Begun]);
    assert_eq!(shut_down(Service::Member).run(30), [Begun]);
}

#[test]
fn a_backup_is_overdue_by_its_rhythm_or_by_the_setting() {
    let (mut hosts, backup) = (Hosts::new(), || Event::Backup { name: "one".into() });
    assert_eq!(hosts.skip(30 * DAY), []);
    for _ in 0..3 {
        hosts.note(1, backup());
        assert_eq!(hosts.skip(DAY), []);
    }
    assert_eq!(hosts.skip(13 * HOUR), [Begun]);
    hosts.note(2, backup());
    assert_eq!(hosts.run(60), [Over]);
    for (limit, occasion) in [(MINUTE, Begun), (0, Over)] {
        hosts.recorders[0]
            .settings
            .change(Change::BackupWithin(Some(limit)), EPOCH)
            .unwrap();
        assert_eq!(hosts.run(60), [occasion]);
    }
}

#[test]
fn after_any_faults_the_histories_are_equal_and_the_messages_end() {
    for seed in 0..40 {
        let (mut hosts, mut dice) = (Hosts::new(), StdRng::seed_from_u64(seed));
        for _ in 0..25 {
            let at = dice.random_range(0..3);
            match dice.random_range(0..9) {
                0 => hosts.cuts.push([at / 2, at.min(1) + 1]),
                1 => hosts.cuts.clear(),
                2 => hosts.reaches_target[at] ^= true,
                3 => hosts.ahead[2] = at as u64 * 3000 * DAY,
                4 => {
                    hosts.disks[1] = Default::default();
                    hosts.power(1, true);
                }
                _ => hosts.power(at, dice.random_bool(0.6)),
            }
            hosts.run(dice.random_range(1..40));
        }
        (hosts.cuts, hosts.reaches_target, hosts.ahead) = (Vec::new(), [true; 3], [0; 3]);
        (0..3).for_each(|at| hosts.power(at, true));
        hosts.run(60);
        hosts.skip(2 * HOUR);
        assert!(
            hosts.inbox.last().unwrap().occasion >= Passed && hosts.inbox.len() < 25,
            "seed {seed}"
        );
        assert_eq!(
            (hosts.skip(DAY), hosts.recorders[0].history.open().count()),
            (vec![], 0),
            "seed {seed}"
        );
        assert!(!hosts.kinds().is_empty());
        hosts.power(seed as usize % 3, false);
        assert_eq!(hosts.run(60), [Begun], "seed {seed}");
    }
}

#[test]
fn a_flood_displaces_only_its_own_middle_in_any_order() {
    let flood = (0..2000).map(|at| Record::new(EPOCH + at, Some(NAMES[at as usize % 2].into()), Event::GuestBoot));
    let rare = (0..500).map(|day| Record::new(EPOCH - day * DAY + 1000, None, Event::GuestOff));
    let (mut all, mut dice) = (Vec::from_iter(flood.chain(rare)), StdRng::seed_from_u64(1));
    let [one, other] = [2500, 70].map(|at_once| {
        let mut history = History::default();
        all.shuffle(&mut dice);
        all.chunks(at_once).for_each(|some| history.merge(some.to_vec()));
        history
    });
    let day = one.day(EPOCH / DAY);
    assert!(one == other && day.len() == DAY_RECORDS_MAX);
    assert_eq!([&day[0], day.last().unwrap()].map(|it| it.key.at_ms - EPOCH), [0, 1999]);
    assert_eq!(one.records().filter(|it| it.key.event == Event::GuestOff).count(), 400);
}

#[test]
fn a_service_is_up_only_when_it_answers_and_its_end_is_told_as_such_beside_a_short_incident() {
    let mut hosts = Hosts::new();
    hosts.service = Some(true);
    assert_eq!(hosts.run(60), [Occasion::Begun]);
    hosts.service = None;
    assert_eq!(hosts.run(200), []);
    hosts.service = Some(false);
    hosts.run(2);
    hosts.note(0, Event::HostBoot { was_shut_down: false });
    assert!(hosts.run(100).contains(&Occasion::Over));
}
