//! Each command that changes something is killed before one of its steps (`interrupt.c`), and the same line is entered again.
//!
//! A test has a cycle of commands that ends where it began. It goes round for the first step, the second, and so on, until no command has
//! so many. Without `QUORATE_ROUNDS`, it goes round once, for a seeded step; `QUORATE_STEP` names the first one.
//! Afterwards a new host joins, and an old one loses its state.

use std::cell::Cell;

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, number};
use harness::seed;
use harness::shell::sh;

use crate::changes::{start, wait_until_protected};
use crate::hosts::join;
use crate::manual::invitation;
use crate::outages::answer;
use crate::returning::loses_its_state;

/// Most commands have so many steps.
const COMMON_STEPS: u64 = 12;

struct Killer {
    step: u64,
    has_killed: Cell<bool>,
}

impl Killer {
    /// Returns what the `line` prints when it is entered again on `host`, or in a run that has too few steps.
    fn run(&self, lab: &Lab, host: &str, line: &str) -> String {
        self.run_or(lab, host, line, None)
    }

    /// The same for a command that fails, and says these words, when its job is `done` already. The caller checks the job.
    fn run_or(&self, lab: &Lab, host: &str, line: &str, done: Option<&str>) -> String {
        let killed = line.replacen("quorate ", &format!("/root/interrupt {} quorate ", self.step), 1);
        let why = match lab.try_on(host, &killed) {
            Ok(said) => return said,
            Err(why) => why,
        };
        assert!(
            why.starts_with("exit status: 99"),
            "on {host}: {killed}: {why}\n{}",
            lab.describe()
        );
        self.has_killed.set(true);
        let before = why.lines().find_map(|it| it.split_once("killed before")).unwrap().1;
        eprintln!(
            "{:.60}: killed before step {},{before}",
            &line[line.find("quorate ").unwrap()..],
            self.step
        );
        match lab.try_on(host, line) {
            Err(said) if done.is_some_and(|done| said.contains(done)) => said,
            again => again.unwrap_or_else(|why| panic!("on {host}, again: {line}: {why}\n{}", lab.describe())),
        }
    }

    /// Lets `host` join with its invitation in what a command has `said`.
    fn join(&self, lab: &Lab, host: &str, said: &str) {
        self.run(lab, host, &format!("echo {} | quorate join", invitation(said, host)));
    }

    fn clear(&self, lab: &Lab, host: &str, command: &str) {
        self.run_or(lab, host, command, Some("no machine"));
        let left = "ls -A /etc/quorate /var/lib/quorate | grep -v :; systemctl list-units --all --plain --no-legend '*@door.*'; true";
        assert_eq!(lab.on(host, left).trim(), "", "on {host}");
    }
}

fn equip(lab: &Lab, host: &str) {
    let (source, program) = (
        harness::source("tests/lab/interrupt.c"),
        lab.root(host).join("root/interrupt"),
    );
    sh(&format!("cc -static -O1 -o {program:?} {source:?}"));
    lab.on(host, "dpkg -s quorate >/dev/null 2>&1 || dpkg -i /root/quorate.deb");
}

/// The `cycle` begins and ends with a protected machine on a, b and c.
fn go_round(lab: &mut Lab, mut cycle: impl FnMut(&mut Lab, &Killer)) {
    HOSTS.iter().for_each(|host| equip(lab, host));
    let is_whole = std::env::var_os("QUORATE_ROUNDS").is_some();
    let first = match std::env::var("QUORATE_STEP") {
        Ok(step) => step.parse().unwrap(),
        Err(_) if is_whole => 1,
        Err(_) => 1 + seed() % COMMON_STEPS,
    };
    for step in first.. {
        let killer = Killer {
            step,
            has_killed: Cell::new(false),
        };
        wait_until_protected(lab, "a");
        cycle(lab, &killer);
        assert!(killer.has_killed.get() || step > 1, "no step was counted");
        if !is_whole || !killer.has_killed.get() {
            break;
        }
    }
    wait_until_protected(lab, "a");
    lab.add_host("e");
    join(
        lab,
        &lab.on("a", &format!("quorate node add e=10.9.0.{}", number("e"))),
        "e",
    );
    wait_until_protected(lab, "e");
    loses_its_state(lab, "b");
    answer(lab);
}

#[test]
#[ignore = "make test-all"]
fn installing_restoring_and_destroying() {
    let Some(mut lab) = start(2) else { return };
    lab.on("a", "quorate backup /root/backups");
    let hosts = "--node a=10.9.0.11 --node b=10.9.0.12 --witness c=10.9.0.13";
    let init = format!(
        "quorate init door {hosts} --external {} --forward all --guest /root/guest.toml",
        FLOATING[0]
    );
    go_round(&mut lab, |lab, killer| {
        let begin = if killer.step % 2 == 0 {
            [&*init, "quorate restore /root/backups"]
        } else {
            ["quorate restore /root/backups", &init]
        };
        for line in begin {
            HOSTS
                .iter()
                .for_each(|host| killer.clear(lab, host, "quorate destroy door --yes"));
            let said = killer.run(lab, "a", line);
            ["b", "c"].iter().for_each(|host| killer.join(lab, host, &said));
            wait_until_protected(lab, "a");
            answer(lab);
        }
    });
}

#[test]
#[ignore = "make test-all"]
fn adding_promoting_replacing_and_removing_a_host() {
    let Some(mut lab) = start(2) else { return };
    go_round(&mut lab, |lab, killer| {
        killer.join(lab, "c", &killer.run(lab, "a", "quorate node add c"));
        wait_until_protected(lab, "c");
        let said = killer.run(lab, "a", "quorate node replace c");
        killer.clear(lab, "c", "quorate leave --yes");
        killer.join(lab, "c", &said);
        wait_until_protected(lab, "c");
        killer.clear(lab, "c", "quorate leave --yes");
        killer.join(
            lab,
            "c",
            &killer.run(lab, "b", "quorate node add --witness c=10.9.0.13"),
        );
        wait_until_protected(lab, "b");
        killer.run_or(lab, "a", "quorate node remove c", Some("c is not a node"));
        lab.on("c", "quorate leave --yes");
        crate::manual::paste(
            lab,
            "c",
            "quorate join",
            &lab.on("a", "quorate node add --witness c=10.9.0.13"),
        );
    });
}

#[test]
#[ignore = "make test-all"]
fn changing_addresses_and_keys() {
    let Some(mut lab) = start(3) else { return };
    lab.on("b", "ip addr add 10.9.0.42/24 dev m0");
    go_round(&mut lab, |lab, killer| {
        let address = ["10.9.0.12", "10.9.0.42"][killer.step as usize % 2];
        killer.run(lab, "b", &format!("quorate node readdress b={address}"));
        wait_until_protected(lab, "b");
        assert!(lab.on("a", "quorate config show").contains(address));
        let said = lab.on("a", "quorate key generate");
        for host in HOSTS {
            let line = format!("echo {} | quorate key change", invitation(&said, host));
            drop(if host == "b" {
                killer.run(lab, host, &line)
            } else {
                lab.on(host, &line)
            });
        }
        lab.on("a", "quorate key change --finish");
        killer.run(lab, "b", "quorate key change --finish");
        lab.on("c", "quorate key change --finish");
        wait_until_protected(lab, "b");
        assert!(!lab.on("b", "quorate check --json; true").contains("former keys"));
    });
}

#[test]
#[ignore = "make test-all"]
fn changing_the_settings_and_the_guest() {
    let Some(mut lab) = start(3) else { return };
    go_round(&mut lab, |lab, killer| {
        let (step, shows) = (killer.step, |command, text: &str| lab.on("b", command).contains(text));
        let port = format!("tcp/{}", 1000 + step);
        lab.on("a", &format!("quorate config show | sed 's,^forward = .*,forward = [\"tcp/7\"\\, \"tcp/80\"\\, \"{port}\"],' >/root/new.toml"));
        killer.run(lab, "a", "quorate config apply /root/new.toml");
        lab.wait("the settings", |_| shows("quorate config show", &port));
        killer.run(lab, "a", &format!("quorate web enable --port {}", 8000 + step));
        killer.run_or(lab, "a", "quorate snapshot create kept", Some("already"));
        lab.wait("the snapshot", |_| shows("quorate snapshot list", "kept"));
        killer.run(lab, "a", "quorate snapshot revert kept");
        killer.run_or(lab, "a", "quorate snapshot delete kept", Some("no snapshot"));
        lab.wait("its removal", |_| !shows("quorate snapshot list", "kept"));
        killer.run(lab, "a", "quorate notify add ops --webhook http://10.9.0.11:9/");
        lab.wait("the target", |_| shows("quorate notify list", "ops"));
        killer.run_or(lab, "a", "quorate notify remove ops", Some("no target"));
        killer.run(lab, "a", "quorate guest stop --force");
        killer.run(lab, "a", "quorate guest start");
        killer.run(lab, "b", "quorate node drain");
        killer.run(lab, "b", "quorate node undrain");
        killer.run(lab, "c", "quorate backup /root/backups --keep 1");
        assert_eq!(
            lab.on("c", "quorate backup verify /root/backups | grep -c sound"),
            "1\n"
        );
        answer(lab);
    });
}

#[test]
#[ignore = "make test-all"]
fn recovering() {
    let Some(mut lab) = start(3) else { return };
    go_round(&mut lab, |lab, killer| {
        let before = answer(lab);
        ["b", "c"].iter().for_each(|host| lab.power_off(host));
        killer.run(lab, "a", "quorate db recover --accept-data-loss --timeout 3");
        assert!(answer(lab) > before);
        ["b", "c"].iter().for_each(|host| lab.power_on(host));
    });
}

#[test]
#[ignore = "make test-all"]
fn moving_between_stores() {
    let Some(mut lab) = Lab::start_beside_database() else {
        return;
    };
    let database = lab.on("a", "sed -n 's/^store = //p' /etc/quorate/door/cluster.toml");
    go_round(&mut lab, |lab, killer| {
        let before = answer(lab);
        for target in ["built-in", database.trim()] {
            killer.run(lab, "a", &format!("quorate db move {target}"));
            HOSTS
                .iter()
                .for_each(|host| drop(killer.run(lab, host, "quorate db move --finish")));
            wait_until_protected(lab, "a");
        }
        assert!(answer(lab) > before);
    });
}
