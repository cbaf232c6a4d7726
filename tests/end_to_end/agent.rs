//! Debian's qemu-guest-agent and a web server that is checked, on a log that is made up here.

use std::collections::VecDeque;

use harness::lab::{built, debian_on};
use quorate_demo::cluster::Spec;
use quorate_demo::debian::{Boot, Debian};
use quorate_guest::files::images::{GuestFiles, networks};
use quorate_guest::settings::Cluster;
use quorate_guest::state::{Guest, GuestView, Restart};
use quorate_protocol::log::{AgreedTime, Entry, Grant, Input, InputId, NodeId, Payload, Term};

const SECOND: u64 = 1_000_000_000;
const START: u64 = 1_800_000_000 * SECOND;
const CHECK: &str = "[guest.check]\ntype = 'http'\npath = '/health'\nnic = 1\naddress = '10.5.0.2'\nfrom = '10.5.0.9'\nreset_after_s = 40\n";
const SERVE: &str = "tar -xf /dev/vdb -C /; qemu-ga -d -t /run -p /dev/vport*p1; pkill -STOP chronyd; pkill -STOP quorate-clock; \
                     ip address add 10.5.0.2/24 dev eth1; ip link set eth1 up; cd /run; touch health; busybox httpd\n";

struct Run {
    guest: Guest,
    log: Vec<Entry>,
    due: VecDeque<Payload>,
    shown: String,
}

impl Run {
    /// Runs entries of 20 ms.
    fn until(&mut self, what: &str, is_so: impl Fn(&Run) -> bool) {
        let limit = self.log.len() + 10_000;
        while !is_so(self) {
            assert!(self.log.len() < limit, "{what}: {:?}\n{}", self.view(), self.shown);
            let last = self.log.last().unwrap();
            let sequence = 1 + self.log[1..].iter().filter(|it| !it.inputs.is_empty()).count() as u64;
            let (origin, incarnation) = (NodeId(0), 1);
            let id = InputId {
                origin,
                incarnation,
                sequence,
            };
            let inputs = Vec::from_iter(self.due.pop_front().map(|payload| Input { id, payload }));
            let until = AgreedTime(last.grant.until.0 + SECOND / 50);
            let entry = Entry::after(
                last,
                Term(1),
                self.log.len() as u128,
                inputs,
                Grant {
                    ticks: 20_000_000,
                    until,
                },
            );
            for out in self.guest.apply(&entry).serial {
                assert_eq!(out.port, 0, "the agent's answers reach no console");
                self.shown += &String::from_utf8_lossy(&out.bytes);
            }
            self.log.push(entry);
        }
    }

    fn type_in(&mut self, text: &str, answer: &str) {
        self.shown.clear();
        let bytes = text.as_bytes().to_vec();
        self.due.push_back(Payload::Serial { port: 0, bytes });
        self.until(answer, |run| run.shown.contains(answer));
    }

    fn view(&self) -> GuestView {
        self.guest.view()
    }
}

#[test]
fn the_agent_and_the_check_are_the_same_twice_and_after_cuts() {
    let programs = built("tests/guests/debian/services");
    let guest = debian_on("pc-x86-64").settings(Boot::Services, None)
        + &format!("[[guest.disk]]\nimage = {programs:?}\nraw = true\n");
    let text = Spec::settings_of_one(&(guest + CHECK), &Debian::network_settings()).replace("[network]", "[[network]]");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text + "[[network]]\nmode = 'l2'\n").unwrap();
    let cluster = Cluster::load(file.path()).unwrap();
    let (files, networks) = (GuestFiles::open(&cluster).unwrap(), networks(&cluster));
    let genesis = files.genesis(&cluster, "1".parse().unwrap(), AgreedTime(START), 1);
    let definition = files.definition(&cluster, &genesis);
    let new = || Guest::new(&definition, &networks, None, &genesis).unwrap();

    let mut run = Run {
        guest: new(),
        log: vec![genesis.clone()],
        due: VecDeque::new(),
        shown: String::new(),
    };
    run.until("the boot", |run| run.shown.contains("login:"));
    run.type_in("root\n", "Password:");
    run.type_in("quorate\n", "~# ");
    run.type_in(SERVE, "/run# ");
    let first_cut = run.log.len();
    let has_facts = |view: GuestView| {
        view.agent
            .is_some_and(|it| it.addresses.len() == 3 && !it.file_systems.is_empty())
    };
    run.until("the agent", |run| has_facts(run.view()) && run.view().is_service_up());

    let ahead_ns = 3600 * SECOND as i64;
    run.due.push_back(Payload::RealTime { ahead_ns });
    run.until("the pause", |run| run.view().clock_ahead_ms < Some(-3_000_000));
    run.until("the clock", |run| {
        run.view().clock_ahead_ms.is_some_and(|ms| ms.abs() < 200)
    });
    run.type_in("echo hours=$(( ($(date +%s) - 1800000000) / 3600 ))\n", "hours=1\r");
    assert!(run.view().is_service_up());

    run.type_in("rm health\n", "/run# ");
    run.until("the check", |run| !run.view().is_service_up());
    let trouble = run.view().troubles[0].to_string();
    assert_eq!(
        trouble,
        "the guest's service is down (HTTP /health on port 80, status 404)"
    );
    run.until("the reset", |run| run.guest.restart() == Some(Restart::ServiceDown(40)));

    // Most requests take one entry, so only dense cuts meet them.
    let (mut again, mut last) = (new(), None);
    for (at, entry) in run.log.iter().enumerate().skip(1) {
        again.apply(entry);
        if at > first_cut && (last.replace(again.view()) != Some(again.view()) || at % 251 < 3) {
            again = Guest::restore(&definition, &networks, &again.save()).unwrap();
        }
    }
    assert_eq!(again.current_digest(), run.guest.current_digest());
}
