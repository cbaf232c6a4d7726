//! Hosts stop, start, are cut off and lose their power in a seeded order, until `quorate db recover` is needed. Without consent it takes no
//! answer back, and with consent none that a disk within its reach has.

use harness::by_seed;
use harness::disk::Disk;
use harness::hosts::Lab;
use harness::lab::rounds;
use harness::network::{HOSTS, Layout, set_silent};
use harness::seed;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::changes::wait_until_protected;
use crate::outages::{add_disks, answer, wait_for_member};

const RECOVER: &str = "quorate db recover --timeout 5";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Runs,
    Stopped,
    CutOff,
    Off,
}

struct Site {
    lab: Lab,
    disks: [Disk; 3],
    states: [State; 3],
    /// The guest's last count in each phase, and the hosts that ran then. Any two of them may have been the quorum.
    phases: Vec<(u64, Vec<usize>)>,
}

impl Site {
    fn start(nodes: usize) -> Option<Site> {
        let mut lab = Lab::boot_all(Layout::Floating)?;
        let disks = add_disks(&mut lab);
        lab.nodes = &HOSTS[..nodes];
        lab.install();
        wait_until_protected(&lab, "a");
        let (states, phases) = ([State::Runs; 3], Vec::new());
        Some(Site {
            lab,
            disks,
            states,
            phases,
        })
    }

    fn those(&self, state: State) -> Vec<usize> {
        (0..3).filter(|at| self.states[*at] == state).collect()
    }

    fn set(&mut self, at: usize, state: State) {
        let host = HOSTS[at];
        let node = if at < self.lab.nodes.len() { "quorate@door" } else { "" };
        eprintln!("{host}: {state:?}");
        match (std::mem::replace(&mut self.states[at], state), state) {
            (_, State::Off) => {
                self.lab.power_off(host);
                self.disks[at].lose_power();
            }
            (_, State::Stopped) => drop(self.lab.on(host, &format!("systemctl stop {node} quorate-store@door"))),
            (State::Off | State::Stopped, _) => {
                self.lab.power_off(host);
                set_silent(Layout::Floating, host, state == State::CutOff);
                self.lab.boot(host);
                wait_for_member(&self.lab, host);
            }
            _ => set_silent(Layout::Floating, host, state == State::CutOff),
        }
    }

    /// Lets the guest answer, if the hosts that run have a quorum.
    fn serve(&mut self) {
        let running = self.those(State::Runs);
        if running.len() >= 2 {
            let (first, last) = (answer(&self.lab), (0..5).map(|_| answer(&self.lab)).max().unwrap());
            assert!(
                self.phases.iter().all(|phase| first > phase.0),
                "{first} after {:?}",
                self.phases
            );
            self.phases.push((last, running));
        }
    }

    /// On the host `at`, which runs and reaches no other one.
    fn recover(&mut self, at: usize) {
        let (host, last) = (HOSTS[at], self.phases.last().unwrap().0);
        let refusal = std::cell::RefCell::new(String::new());
        self.lab.wait("the refusal", |lab| {
            *refusal.borrow_mut() = lab.try_on(host, RECOVER).expect_err("the others may have gone on");
            refusal.borrow().contains("--accept-data-loss")
        });
        assert!(!refusal.borrow().contains("nothing is lost"), "{}", refusal.borrow());
        let said = self.lab.on(host, &format!("{RECOVER} --accept-data-loss"));
        assert!(!said.contains("nothing is lost"), "{said}");
        let has = |phase: &&(u64, Vec<usize>)| phase.1.len() <= 2 && phase.1.contains(&at);
        let on_its_disk = self.phases.iter().filter(has).map(|phase| phase.0).max();
        let count = answer(&self.lab);
        eprintln!("{host} has recovered {count} of {} answers", last + 1);
        assert!(Some(count) > on_its_disk, "{count} after {:?}", self.phases);
        self.phases = vec![(count, vec![at])];
    }

    fn heal(&mut self) {
        for at in 0..3 {
            if self.states[at] != State::Runs {
                self.set(at, State::Runs);
            }
        }
        HOSTS.iter().for_each(|host| wait_until_protected(&self.lab, host));
        self.serve();
    }

    fn round(&mut self, random: &mut StdRng) {
        let faults = [State::Stopped, State::CutOff, State::Off, State::Off];
        self.serve();
        for _ in 0..random.random_range(1..4) {
            let at = random.random_range(0..3);
            let is_down = self.states[at] != State::Runs;
            self.set(
                at,
                if is_down {
                    State::Runs
                } else {
                    faults[random.random_range(0..4)]
                },
            );
            self.serve();
        }
        let at = random.random_range(0..self.lab.nodes.len());
        for other in self.those(State::Runs).into_iter().filter(|other| *other != at) {
            self.set(other, faults[random.random_range(0..4)]);
        }
        if random.random() && self.states[at] != State::Off {
            self.set(at, State::Off);
        }
        if self.states[at] != State::Runs {
            self.set(at, State::Runs);
        }
        self.recover(at);
        self.heal();
    }
}

#[test]
#[ignore = "make test-all"]
fn no_order_of_outages_takes_an_answer_back() {
    let nodes = by_seed([3, 2]);
    let mut random = StdRng::seed_from_u64(seed());
    let Some(mut site) = Site::start(nodes) else { return };
    (0..rounds(2)).for_each(|_| site.round(&mut random));
}

/// Only etcd has synced the last answers. The second time, the machine has only two hosts.
#[test]
fn a_recovery_asks_for_consent_and_has_all_that_etcd_has_synced() {
    let Some(mut site) = Site::start(2) else { return };
    site.set(2, State::Stopped);
    site.serve();
    (0..2).for_each(|at| site.set(at, State::Off));
    site.set(0, State::Runs);
    site.lab.wait("the advice", |lab| {
        let checked = lab
            .try_on("a", "! quorate check --json --timeout 1")
            .unwrap_or_default();
        checked
            .find("reconnect")
            .is_some_and(|at| Some(at) < checked.find("db recover"))
    });
    site.recover(0);
    site.heal();

    site.lab.on("a", "quorate node remove c");
    site.serve();
    (0..2).for_each(|at| site.set(at, State::Off));
    site.set(1, State::Runs);
    site.recover(1);
}
