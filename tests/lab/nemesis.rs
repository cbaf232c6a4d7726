//! Seeded faults and commands on three installed hosts with the built-in store, under a client that checks every acknowledged write.
//!
//! The guest counts its HTTP requests, so each answer must have a higher count than the one before. `QUORATE_SEED` names the only seed;
//! otherwise there are `QUORATE_ROUNDS` of them, from 0 on. A PC keeps a ledger instead, whose whole disk is checked during each fault and
//! after it. Each seed deals all faults out to the two tests.

use std::cell::OnceCell;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use harness::bulk;
use harness::disk::Disk;
use harness::hosts::Lab;
use harness::network::{HOSTS, Layout, set_silent};
use harness::seed;
use harness::shell::sh;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::events::{MINUTE, add_targets, recorded};
use crate::hosts::{join, wait_for_verdict};
use crate::ledger::{Ledger, flood};
use crate::outages::{STATE, add_disks, ask, new_disk, wait_for_boot, web_server};
use crate::procedures::refuses;

/// It makes entries that are long enough for payloads.
const UPLOAD_BYTES: usize = 60_000;
/// A member compares its data with the others' every ten seconds, and scrubs its archive as long after its start.
pub const DAMAGE_SHOWS_WITHIN: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// With all that was not synced.
    Power,
    Cable,
    Hangs,
    FullDisk,
    HungDisk,
    MemberStopped,
    EmptyDisk,
    /// The host comes back with the member's files of its first day.
    OldImage,
    /// In etcd's database.
    FlippedBit,
    /// Half of them are removed, and the others damaged.
    LostPayloads,
}

use Fault::{Cable, EmptyDisk, FlippedBit, FullDisk, Hangs, HungDisk, LostPayloads, MemberStopped, OldImage, Power};

/// With the event that tells of each.
const FAULTS: [(Fault, &str); 10] = [
    (Power, "host-lost"),
    (Cable, "host-lost"),
    (Hangs, "host-lost"),
    (EmptyDisk, "host-lost"),
    (FullDisk, "disk-full"),
    (HungDisk, "member-down"),
    (MemberStopped, "member-down"),
    (OldImage, "member-down"),
    (FlippedBit, "member-down"),
    (LostPayloads, "member-down"),
];

#[derive(Debug, Clone, Copy)]
enum Step {
    Strike((Fault, &'static str), Meanwhile),
    Recover { is_interrupted: bool },
    Replace,
}

/// What happens while a host has a fault.
#[derive(Debug, Clone, Copy)]
enum Meanwhile {
    Command(&'static str),
    SecondPowerCut,
    /// Of a sound node, which must be refused.
    Removal,
}

/// Each may fail, as long as the guest does not.
const COMMANDS: [&str; 4] = [
    "quorate snapshot create one; quorate snapshot delete one",
    "quorate backup /root/backups --keep 2 && quorate backup verify /root/backups",
    "quorate config show | sed 's/every_s = 3/every_s = 4/;t;s/every_s = 4/every_s = 3/' >/root/new.toml; quorate config apply /root/new.toml --wait 30",
    "quorate db recover --accept-data-loss --timeout 5",
];

struct Site {
    random: StdRng,
    /// The counts in the guest's answers. The client begins no request while this is locked, and ends when it is dropped.
    counts: Arc<Mutex<Vec<u64>>>,
    /// If the guest is a PC.
    ledger: Option<Ledger>,
    disks: [Disk; 3],
    lab: Lab,
}

impl Site {
    /// Two `nodes` have a witness.
    fn start(random: StdRng, nodes: usize, is_pc: bool, is_a_year_old: bool) -> Option<Site> {
        let mut lab = Lab::boot_all(Layout::Floating)?;
        let disks = add_disks(&mut lab);
        lab.nodes = &HOSTS[..nodes];
        let ledger = is_pc.then(|| Ledger::prepare(&lab));
        lab.init_and_join();
        lab.settle();
        if is_a_year_old {
            crate::age::by_a_year(&lab);
        }
        ledger.iter().for_each(|ledger| ledger.boots(&lab));
        lab.on("a", "quorate config show | sed '/^sql_blocks = false/a every_s = 3' >/root/new.toml; quorate config apply /root/new.toml");
        for host in HOSTS {
            let copy = format!("cp -a --sparse=always {STATE}/door.store /root/image");
            lab.on(
                host,
                &format!("systemctl stop quorate-store@door; {copy}; systemctl start quorate-store@door"),
            );
            lab.settle();
        }
        let counts = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::downgrade(&counts);
        std::thread::spawn(move || {
            while let Some(counts) = shared.upgrade() {
                drop(counts.lock().unwrap());
                if is_pc {
                    flood();
                } else {
                    let answer = ask();
                    let _ = bulk::upload(web_server(), &[7; UPLOAD_BYTES]); // it fails while the guest is paused
                    counts.lock().unwrap().extend(answer);
                }
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        Some(Site {
            random,
            counts,
            ledger,
            disks,
            lab,
        })
    }

    /// `host` has a node, and no fault.
    fn goes_on(&mut self, host: &str) {
        if let Some(ledger) = &mut self.ledger {
            return ledger.works(&self.lab, host, &(ledger.keys % 8).to_string());
        }
        let answers = || self.counts.lock().unwrap().len();
        let before = answers();
        self.lab.wait("the guest to answer", |_| answers() > before + 5);
        let counts = self.counts.lock().unwrap();
        assert_eq!(
            counts.windows(2).find(|it| it[0] >= it[1]),
            None,
            "the guest has forgotten a request"
        );
    }

    fn strike(&mut self, at: usize, fault: Fault) {
        let host = HOSTS[at];
        eprintln!("{host}: {fault:?}");
        match fault {
            Power | EmptyDisk => {
                self.lab.power_off(host);
                self.disks[at].lose_power();
            }
            Cable => set_silent(Layout::Floating, host, true),
            Hangs => drop(self.lab.on(host, "kill -s STOP -- -1")),
            FullDisk => self.disks[at].fill(true),
            HungDisk => self.disks[at].freeze(true),
            MemberStopped | OldImage | FlippedBit | LostPayloads => {
                drop(self.lab.on(host, "systemctl stop quorate-store@door"))
            }
        }
    }

    fn mend(&mut self, at: usize, fault: Fault) {
        let (host, start) = (HOSTS[at], "systemctl start quorate-store@door");
        match fault {
            Power => self.lab.power_on(host),
            EmptyDisk => {
                self.disks[at].replace();
                self.lab.power_on(host);
            }
            Cable => set_silent(Layout::Floating, host, false),
            Hangs => drop(self.lab.on(host, "kill -s CONT -- -1")),
            FullDisk => self.disks[at].fill(false),
            HungDisk => self.disks[at].freeze(false),
            MemberStopped => drop(self.lab.on(host, start)),
            FlippedBit => {
                let file = self
                    .lab
                    .root(host)
                    .join(&STATE[1..])
                    .join("door.store/etcd/member/snap/db");
                let mut bytes = std::fs::read(&file).unwrap();
                let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
                let (choice, bit) = (self.random.random::<u32>() as usize, self.random.random_range(0..8));
                bytes[used[choice % used.len()]] ^= 1 << bit;
                std::fs::write(file, bytes).unwrap();
                self.lab.on(host, &format!("sync -f {STATE}; {start}"));
            }
            LostPayloads => {
                let harm = "while read -r one; do rm $one; read -r other && echo damage 1<>$other; done";
                self.lab.on(
                    host,
                    &format!("find {STATE}/door.store/payloads -type f | {harm}; {start}"),
                );
            }
            OldImage => drop(self.lab.on(
                host,
                &format!("rm -r {STATE}/door.store; cp -a /root/image {STATE}/door.store; sync -f {STATE}; {start}"),
            )),
        }
        // No verdict knows of damage before something has read it. Two nodes have only one further archive.
        if fault == FlippedBit || fault == LostPayloads && self.lab.nodes.len() == 2 {
            wait_for_verdict(&self.lab, "any one host may fail");
            std::thread::sleep(DAMAGE_SHOWS_WITHIN);
        }
    }

    /// Two hosts lose their power, and the third recovers the store. The command is `interrupted`, or the others join its store later.
    fn recover(&mut self, [own, one, other]: [usize; 3], interrupted: bool) {
        eprintln!("{}: recovers, interrupted: {interrupted}", HOSTS[own]);
        let counts = Arc::clone(&self.counts);
        // The recovery may lose what this node has not executed.
        let paused = counts.lock().unwrap();
        let entry = || {
            HOSTS
                .iter()
                .filter_map(|host| self.lab.status(host))
                .map(|it| it.committed)
                .max()
        };
        let last = entry();
        self.lab.wait("the last answer", |lab| {
            lab.status(HOSTS[own]).map(|it| it.applied) > last
        });
        self.strike(one, Power);
        self.strike(other, Power);
        drop(paused);
        let command = "quorate db recover --accept-data-loss --timeout 5";
        let wait = format!(
            "until [ -e {STATE}/door.found ] || ! kill -0 $!; do sleep 0.01; done; sleep 0.{}",
            self.random.random_range(0..9)
        );
        if interrupted {
            drop(self.lab.try_on(HOSTS[own], &format!("{command} & {wait}; kill -9 $!")));
        } else {
            self.lab.on(HOSTS[own], command);
            self.goes_on(HOSTS[own]);
        }
        self.mend(one, Power);
        self.mend(other, Power);
    }

    /// Another host takes the place of host `at`, by a command on `from` that is killed the first time.
    fn replace(&mut self, at: usize, from: &str) {
        let (host, kept) = (HOSTS[at], self.lab.folder.path().join("image"));
        eprintln!("{from}: replaces {host}");
        let (image, kept) = (self.lab.root(host).join("root/image"), kept.display());
        sh(&format!(
            "rm -rf {kept}; cp -a --sparse=always {} {kept}",
            image.display()
        ));
        self.lab.exchange(host);
        self.lab.power_off(host);
        self.disks[at] = new_disk(&self.lab, host);
        sh(&format!("cp -a --sparse=always {kept} {}", image.display()));
        self.lab.power_on(host);
        wait_for_boot(&self.lab, host);
        let (command, ms) = (
            format!("quorate node replace {host}"),
            self.random.random_range(1..3000),
        );
        drop(self.lab.try_on(from, &format!("timeout -s KILL {ms}e-3 {command}")));
        self.goes_on(from);
        let said = OnceCell::new();
        let succeeds = |lab: &Lab| {
            let tried = lab.try_on(from, &command).inspect_err(|why| eprintln!("{why}"));
            tried.is_ok_and(|text| said.set(text).is_ok())
        };
        self.lab.wait("the replacement", succeeds);
        join(&self.lab, said.get().unwrap(), host);
    }

    /// Within a minute, `observer` has recorded the `event` of the `fault`, and a webhook was told.
    fn strike_and_be_told(&mut self, at: usize, (fault, event): (Fault, &str), observer: &str) {
        let (event, count) = (format!("{event} {}", HOSTS[at]), |lab: &Lab, event: &str| {
            recorded(lab, observer, event)
        });
        self.lab.wait("the last incident's end", |lab| {
            count(lab, "protection-lost") == count(lab, "protection-restored")
        });
        self.lab.on(observer, "quorate wait --any && sleep 8");
        // New targets know of no flapping.
        let (hook, before) = (add_targets(&self.lab, "ops"), count(&self.lab, &event));
        let usual = std::mem::replace(&mut self.lab.timeout, MINUTE);
        self.strike(at, fault);
        // A hung disk may stop the node first. One message then covers the host's whole incident.
        let is_told = || {
            hook.has_told("ops", &event)
                || fault == HungDisk && hook.has_told("ops", &format!("node-down {}", HOSTS[at]))
        };
        self.lab.wait(&event, |lab| is_told() && count(lab, &event) > before);
        self.lab.timeout = usual;
    }

    fn step(&mut self, step: Step) {
        let (mut order, nodes) = ([0, 1, 2], self.lab.nodes.len());
        // The last one gives the commands, which a witness does not take.
        order.swap(2, self.random.random_range(0..nodes));
        order[..2].shuffle(&mut self.random);
        let ([first, second, third], commander) = (order, HOSTS[order[2]]);
        let ((fault, event), meanwhile) = match step {
            Step::Recover { is_interrupted } => return self.recover([third, first, second], is_interrupted),
            Step::Replace => return self.replace(first, commander),
            Step::Strike(fault, meanwhile) => (fault, meanwhile),
        };
        // A witness has no node that could tell of its member.
        let event = if first >= nodes && event == "member-down" {
            "host-lost"
        } else {
            event
        };
        let pauses = recorded(&self.lab, commander, "paused");
        self.strike_and_be_told(first, (fault, event), commander);
        self.goes_on(commander);
        let admits = |lab: &Lab| {
            lab.try_on(commander, "quorate status")
                .is_ok_and(|it| !it.contains("any one host"))
        };
        self.lab.wait("the status to say so", admits);
        assert_eq!(
            recorded(&self.lab, commander, "paused"),
            pauses,
            "one fault pauses nothing"
        );
        match meanwhile {
            Meanwhile::Command(command) => {
                eprintln!(
                    "{commander}: {command}: {:?}",
                    self.lab.try_on(commander, command).map(drop)
                );
                self.goes_on(commander);
            }
            Meanwhile::Removal if nodes == 3 && !matches!(fault, FullDisk | HungDisk) => {
                let command = format!("quorate node remove {}", HOSTS[second]);
                refuses(&self.lab, commander, &command, &format!("({}: ", HOSTS[first]));
                self.goes_on(commander);
            }
            Meanwhile::Removal | Meanwhile::SecondPowerCut => {
                self.strike(second, Power);
                self.mend(second, Power);
            }
        }
        self.mend(first, fault);
    }
}

/// The steps of both tests.
fn deal(random: &mut StdRng) -> Vec<Step> {
    let mut meanwhile = Vec::from(COMMANDS.map(Meanwhile::Command));
    meanwhile.extend([Meanwhile::SecondPowerCut, Meanwhile::Removal]);
    meanwhile.shuffle(random);
    let strikes = FAULTS.into_iter().zip(meanwhile.into_iter().cycle());
    let mut steps = Vec::from_iter(strikes.map(|(fault, meanwhile)| Step::Strike(fault, meanwhile)));
    steps.extend([true, false].map(|is_interrupted| Step::Recover { is_interrupted }));
    steps.push(Step::Replace);
    steps.shuffle(random);
    steps
}

/// The PC gets every second step. With an even seed, it has a witness, and the firmware's cluster is a year old.
fn run(seed: u64, is_pc: bool) {
    eprintln!("QUORATE_SEED={seed}");
    let (mut random, has_witness) = (StdRng::seed_from_u64(seed), is_pc == seed.is_multiple_of(2));
    let (steps, nodes) = (deal(&mut random), if has_witness { 2 } else { 3 });
    let Some(mut site) = Site::start(random, nodes, is_pc, !has_witness) else {
        return;
    };
    for step in steps.into_iter().skip(is_pc.into()).step_by(2) {
        site.step(step);
        site.lab.settle();
        wait_for_verdict(&site.lab, "any one host may fail");
        site.goes_on("a");
    }
    site.lab.on(HOSTS[seed as usize % nodes], "quorate log verify");
}

fn run_each_seed(is_pc: bool) {
    let count = if std::env::var_os("QUORATE_SEED").is_some() {
        1
    } else {
        harness::lab::rounds(1)
    };
    for seed in (seed()..).take(count) {
        std::thread::spawn(move || run(seed, is_pc)).join().unwrap(); // a thread has one lab
    }
}

#[test]
#[ignore = "make test-all"]
fn no_answer_is_taken_back_and_each_fault_is_told() {
    run_each_seed(false);
}

#[test]
#[ignore = "make test-all"]
fn no_write_of_a_pc_is_lost_and_each_fault_is_told() {
    run_each_seed(true);
}
