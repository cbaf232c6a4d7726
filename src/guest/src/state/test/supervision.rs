//! The supervisor beside a guest that turns itself off at its first key. Each story runs twice: whole, and from a checkpoint of each entry.

use quorate_membership::report::{GuestTrouble, OffBy};
use quorate_protocol::log::InputId;

use super::change::{FIRST, Host, cutover};
use super::*;

const SECOND: i64 = 1_000_000_000;

fn host(keys: &str) -> Host {
    Host::new(&FIRST.replace("kernel = \"kernel\"\n", &format!("kernel = \"off\"\n{keys}\n")))
}

struct Run {
    host: Host,
    genesis: Entry,
    story: Story,
    /// The whole one, and the one that is cut.
    guests: [Guest; 2],
    restarts: Vec<Restart>,
    /// The sequencer's last input.
    sequenced: Option<InputId>,
}

impl Run {
    fn new(keys: &str) -> Run {
        let host = host(keys);
        let story = host.begin();
        Run::of(host, story)
    }

    /// One that release 0.4.0 has begun.
    fn released() -> Run {
        let host = host("");
        let story = host.begin_as_released();
        Run::of(host, story)
    }

    fn of(host: Host, story: Story) -> Run {
        let (genesis, guests) = (story.last.clone(), [(); 2].map(|()| host.guest(&story.last)));
        let mut run = Run {
            host,
            genesis,
            story,
            guests,
            restarts: Vec::new(),
            sequenced: None,
        };
        run.outage();
        run
    }

    fn apply(&mut self, entry: &Entry) {
        let [whole, cut] = &mut self.guests;
        assert_eq!(whole.apply(entry).effects, cut.apply(entry).effects);
        self.restarts.extend(whole.restart());
        *cut = self.host.load(&self.genesis, cut).unwrap();
        assert_eq!(whole.current_digest(), cut.current_digest());
    }

    /// The inputs of another node than the sequencer.
    fn give(&mut self, payloads: impl IntoIterator<Item = Payload>) -> &mut Run {
        let entry = self.story.entry(payloads.into_iter().map(|it| (1, it)).collect());
        self.apply(&entry);
        self
    }

    /// A new process of the sequencer says what real time is.
    fn come_back(&mut self, ahead_ns: i64) -> &mut Run {
        let entry = self.story.entry(vec![(0, Payload::RealTime { ahead_ns })]);
        self.sequenced = Some(entry.inputs[0].id);
        self.apply(&entry);
        self
    }

    /// A cutover to these `keys`, during which the sequencer's process stays the same.
    fn change(&mut self, keys: &str) {
        self.host = host(keys);
        for mut entry in cutover(&mut self.story, self.host.wants(&self.guests[0]).encode(), None) {
            for input in entry.inputs.iter_mut().filter(|it| it.id.origin == NodeId(0)) {
                let id = self.sequenced.as_mut().unwrap();
                id.sequence += 1;
                input.id = *id;
            }
            self.apply(&entry);
        }
    }

    fn outage(&mut self) -> &mut Run {
        self.come_back(self.guests[0].cluster_state().ahead_ns())
    }

    fn wait_s(&mut self, seconds: u64) -> &mut Run {
        let mut entry = self.story.entry(Vec::new());
        entry.grant.until.0 += seconds * SECOND as u64;
        self.story.last = entry.clone();
        self.apply(&entry);
        self.give([])
    }

    fn troubles(&self) -> Vec<GuestTrouble> {
        self.guests[0].view().with_clock_judged(0).troubles
    }

    fn off(&self) -> Option<(OffBy, bool)> {
        self.troubles().into_iter().find_map(|it| match it {
            GuestTrouble::Off { by, should_run } => Some((by, should_run)),
            _ => None,
        })
    }
}

#[test]
fn a_guest_that_has_turned_itself_off_does_what_its_settings_say() {
    let (stays, is_missed) = (Some((OffBy::Guest, false)), Some((OffBy::Guest, true)));
    for (wish, later, after_outage, restarts) in [
        ("stay-off", stays, stays, vec![]),
        ("start-after-outage", is_missed, None, vec![Restart::AfterOutage]),
        ("restart", None, None, vec![Restart::AfterPowerOff]),
    ] {
        let mut run = Run::new(&format!("on_power_off = '{wish}'"));
        assert_eq!(run.wait_s(600).off(), None);
        assert_eq!(run.give([typed("x")]).off(), later.or(stays), "a restart needs nobody");
        assert_eq!(run.wait_s(600).off(), later, "{wish}");
        assert_eq!(run.outage().off(), after_outage, "{wish}");
        assert_eq!(run.restarts, restarts);
    }
}

#[test]
fn a_guest_that_an_operator_has_turned_off_stays_off() {
    let button = Payload::Button;
    for wish in ["start-after-outage", "restart"] {
        for story in [
            vec![button(Button::Off)],
            vec![button(Button::Power), typed("x")],
            vec![typed("x"), button(Button::Off)],
        ] {
            let mut run = Run::new(&format!("on_power_off = '{wish}'"));
            run.wait_s(600);
            story.into_iter().for_each(|it| _ = run.give([it]));
            assert_eq!(
                run.wait_s(7200).outage().wait_s(10).off(),
                Some((OffBy::Operator, false))
            );
            assert_eq!(run.give([button(Button::Reset)]).off(), None);
            assert_eq!(
                run.give([typed("x")]).off(),
                Some((OffBy::Guest, wish != "restart")),
                "the wish is spent"
            );
        }
    }
}

#[test]
fn a_shutdown_that_an_outage_has_interrupted_ends_in_one_start() {
    let mut run = Run::new("on_power_off = 'start-after-outage'");
    assert_eq!(run.outage().wait_s(60).give([typed("x")]).wait_s(1).off(), None);
    assert_eq!(run.give([typed("x")]).wait_s(60).off(), Some((OffBy::Guest, true)));
}

#[test]
fn a_wish_comes_through_the_log_and_its_cutover_is_no_outage() {
    let mut run = Run::released();
    run.wait_s(600).give([typed("x")]);
    assert_eq!(run.guests[0].describe()[4], 6, "release 0.4.0 reads its checkpoints");
    run.change("on_power_off = 'start-after-outage'");
    // Nobody knows who has turned it off, because the nodes have watched for different times.
    assert_eq!(run.outage().off(), Some((OffBy::Unknown, false)));
    assert_eq!(run.guests[0].describe()[4], 7);
    run.give([Payload::Button(Button::Reset)]).give([typed("x")]);
    run.change("on_power_off = 'start-after-outage'\ncatch_up = 'fast'");
    assert_eq!(run.outage().wait_s(60).off(), Some((OffBy::Guest, true)));
    assert_eq!(run.outage().off(), None);
}

#[test]
fn a_pause_makes_the_clock_wrong_and_trips_no_check() {
    let check = "on_power_off = 'restart'\ncheck = { type = 'tcp', port = 7, reset_after_s = 30 }";
    let mut run = Run::new(check);
    let (check, why) = ("TCP port 7".to_owned(), "no answer".to_owned());
    let wrong = GuestTrouble::WrongClock {
        ahead_s: -3600,
        is_measured: false,
    };
    let starts = GuestTrouble::ServiceStarts { check: check.clone() };
    assert_eq!(run.come_back(3600 * SECOND).troubles(), [starts, wrong.clone()]);
    assert_eq!(
        run.wait_s(300).troubles(),
        [GuestTrouble::ServiceDown { check, why }, wrong]
    );
    assert_eq!(run.restarts, [], "it has never answered");
    assert_eq!(
        Run::new("wall_clock = 'ignore'").come_back(3600 * SECOND).troubles(),
        []
    );
}
