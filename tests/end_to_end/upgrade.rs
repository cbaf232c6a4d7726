//! Upgrades of a running cluster. The versions are one program in several folders: to a node, the folder is the version.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use harness::flip::flip_bits;
use harness::lab::{Lab, Setup, StoreKind, TIMEOUT};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_demo::client::Conversation;
use quorate_demo::topology::{ANNOUNCE, inside, node, output};
use quorate_guest::settings::{create_key_file, read_operator_key};
use quorate_node::admin::{Process, Service, UpgradeStatus};
use quorate_node::node::HANGS_AFTER;
use quorate_protocol::log::Finding;

const EVERY_SECOND: &str = "[checkpoint]\nevery_s = 1\n";
const NEVER: &str = "[checkpoint]\nevery_s = 0\n";

fn start(cluster_extra: &'static str) -> Option<Lab> {
    start_as(Setup {
        cluster_extra,
        ..Setup::default()
    })
}

fn start_as(setup: Setup) -> Option<Lab> {
    let lab = Lab::start(&Setup {
        version: Some("1.0"),
        ..setup
    })?;
    lab.install("2.0");
    Some(lab)
}

fn state(lab: &Lab, index: usize) -> UpgradeStatus {
    lab.cluster
        .status(index)
        .map(|status| status.upgrade)
        .unwrap_or_default()
}

/// Waits until all running nodes are ready, with the program of `version`, while the log names `named`.
fn all_run(lab: &Lab, version: &str, named: &str, process: Process) {
    let runs = |index| {
        lab.cluster.status(index).is_some_and(|status| {
            let is_named = status.upgrade.version.is_some_and(|version| version.as_str() == named);
            status.version.starts_with(&format!("{version}+")) && is_named && status.upgrade.process == process
        })
    };
    let all = || lab.cluster.running().into_iter().all(runs);
    lab.wait(&format!("version {version}"), all);
    lab.wait_ready();
}

/// `quorate upgrade ...` at node 0 ends with `code`, and says `what`.
fn fails(lab: &Lab, arguments: &[&str], code: i32, what: &str) {
    lab.fails(0, &[&["upgrade"], arguments].concat(), code, what);
}

fn survived(lab: &Lab, conversation: Conversation) {
    lab.assert_survived(conversation);
    assert!(
        (0..3).all(|index| !lab.log(index).contains("UDP is unavailable")),
        "each process got the port"
    );
}

/// Its first thread is a zombie before the others have ended, and only then can its parent get the exit code.
pub fn has_ended(pid: u32) -> bool {
    let is_over = |status: String| status.contains("(zombie)") && status.contains("\nThreads:\t1\n");
    fs::read_to_string(format!("/proc/{pid}/status")).map_or(true, is_over)
}

#[test]
fn a_connection_lives_through_an_upgrade_and_a_rollback() {
    let Some(mut lab) = start(EVERY_SECOND) else {
        return;
    };
    let conversation = lab.converse();
    fails(&lab, &["2.0"], 75, "nobody has tried");
    fails(&lab, &["--try", "../../bin"], 64, "begins with a digit");
    fails(&lab, &["--try", "3.0"], 78, "node1: not installed");
    fails(&lab, &["3.0"], 75, "not installed");
    assert!(
        lab.prints(0, &["upgrade", "--try", "2.0"])
            .contains("node2: equal digests")
    );
    let shadows = [0, 1, 2].map(|index| lab.shadow(index));
    assert_eq!(lab.prints(1, &["upgrade", "2.0"]), "the machine runs version 2.0\n");
    all_run(&lab, "2.0", "2.0", Process::Running);
    assert_eq!([0, 1, 2].map(|index| state(&lab, index).pid), shadows);
    assert!(
        (0..3).all(|index| !lab.log(index).contains("whole state")),
        "nothing is copied"
    );

    // Killed, a node takes all its processes along. The old program starts it, and becomes the new one.
    lab.wait_for_checkpoint();
    lab.cluster.kill_node(2);
    lab.wait("its end", || has_ended(shadows[2]));
    lab.cluster.start_node(2).unwrap();
    all_run(&lab, "2.0", "2.0", Process::Running);
    assert_eq!(Some(state(&lab, 2).pid), lab.cluster.pid(2));

    lab.prints(1, &["node", "drain"]);
    lab.upgrade("1.0");
    let is_drained = || {
        lab.cluster
            .status(1)
            .is_some_and(|it| it.version.starts_with("1.0+") && it.service == Service::Drained)
    };
    lab.wait("it to stay drained", is_drained);
    lab.prints(1, &["node", "undrain"]);
    all_run(&lab, "1.0", "1.0", Process::Running);
    lab.wait("the middle process to end", || has_ended(shadows[1]));
    survived(&lab, conversation);
    lab.prints(0, &["log", "verify"]);

    // The first process passes the signal on to the third, and ends as that does.
    let last = state(&lab, 1).pid;
    lab.cluster.terminate(1);
    lab.wait("its end", || has_ended(last));
    let first = lab.cluster.pid(1).unwrap();
    lab.wait("the keeper's end", || has_ended(first));
    assert_eq!(lab.cluster.ended(1).unwrap().code(), Some(0));
}

/// How often node `index` has announced or withdrawn its route, as Linux counts it.
fn carrier_changes(index: usize) -> u64 {
    let arguments = ["-json", "-s", "-s", "link", "show", ANNOUNCE];
    let shown = output(&node(index), Command::new("ip").args(arguments)).unwrap();
    let links: serde_json::Value = serde_json::from_slice(&shown.stdout).unwrap();
    links[0]["stats64"]["tx"]["carrier_changes"].as_u64().unwrap()
}

/// How long node `index` says that its latest handover took.
fn handover_time(lab: &Lab, index: usize) -> Duration {
    let log = lab.log(index);
    let (_, fields) = log.rsplit_once("handed over to the new process ms=").unwrap();
    Duration::from_millis(fields.split_whitespace().next().unwrap().parse().unwrap())
}

/// A handover commits once, and the nodes rightly withdraw their routes if a busy disk delays that. Every other cutover must keep them.
#[test]
fn a_cutover_withdraws_no_route() {
    const CUTOVERS: usize = 6;
    let Some(lab) = start(EVERY_SECOND) else {
        return;
    };
    let conversation = lab.converse();
    let is_in_time = |version: &&str| {
        let before = [0, 1, 2].map(carrier_changes);
        lab.upgrade(version);
        all_run(&lab, version, version, Process::Running);
        let took = [0, 1, 2].map(|index| handover_time(&lab, index));
        let is_in_time = took.iter().all(|time| *time < HANGS_AFTER);
        let after = [0, 1, 2].map(carrier_changes);
        assert!(!is_in_time || after == before, "{before:?}, then {after:?} in {took:?}");
        is_in_time
    };
    let versions = ["2.0", "1.0"].repeat(2 * CUTOVERS).into_iter();
    let in_time = versions.filter(is_in_time).take(CUTOVERS).count();
    assert_eq!(in_time, CUTOVERS, "most handovers took longer than {HANGS_AFTER:?}");
    let before = carrier_changes(1);
    lab.prints(1, &["node", "drain"]);
    assert!(carrier_changes(1) > before, "the counter shows a withdrawal");
    survived(&lab, conversation);
}

/// Without checkpoints, a node that starts executes the whole log: each part with its version. An operator gives the orders.
#[test]
fn a_version_that_differs_or_a_node_that_was_away_takes_the_whole_state() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("alice");
    create_key_file(&file).unwrap();
    let (public, key) = (read_operator_key(&file).unwrap().public(), file.to_str().unwrap());
    let settings = format!("{NEVER}[[operator]]\nname = \"alice\"\nkey = \"{public}\"\n");
    let Some(mut lab) = start(settings.leak()) else {
        return;
    };
    fails(&lab, &["--try", "2.0", "--key", "/nowhere"], 77, "only an operator");
    lab.cluster.kill_node(2);
    lab.wait_answering();
    let conversation = lab.converse();
    lab.prints(0, &["upgrade", "--try", "2.0", "--key", key]);
    flip_bits(lab.shadow(1));
    let differs = || {
        lab.prints(0, &["status"])
            .contains("node1: the first difference is in entries")
    };
    lab.wait("the difference", differs);
    fails(&lab, &["2.0", "--key", key], 75, "first difference");
    lab.prints(0, &["upgrade", "2.0", "--allow-divergence", "--key", key]);
    lab.cluster.start_node(2).unwrap();
    all_run(&lab, "2.0", "2.0", Process::Running);
    let copied = [0, 1, 2].map(|index| lab.log(index).contains("copied the whole state"));
    assert_eq!(copied, [false, true, true]);
    survived(&lab, conversation);
}

#[test]
fn a_version_that_fails_does_not_lose_the_machine() {
    let Some(lab) = start(EVERY_SECOND) else {
        return;
    };
    let conversation = lab.converse();
    let broken = lab.install("3.0");
    fs::remove_file(&broken).unwrap();
    fs::write(&broken, "#!/bin/sh\nexit 1\n").unwrap();
    fs::set_permissions(&broken, PermissionsExt::from_mode(0o755)).unwrap();
    fails(&lab, &["--try", "3.0"], 65, "node0: failed");
    fails(&lab, &["3.0", "--allow-divergence"], 75, "failed");

    // A shadow opens no socket, so this shows only when it takes over: on all nodes at once.
    let settings = [0, 1, 2].map(|index| lab.cluster.node_directory(index).join("node.toml"));
    let before = settings.clone().map(|file| fs::read_to_string(file).unwrap());
    let write = |more: &str| {
        for (file, text) in settings.iter().zip(&before) {
            fs::write(file, format!("{text}{more}")).unwrap();
        }
    };
    write("[metrics]\nlisten = \"198.51.100.99:9464\"\n");
    lab.prints(0, &["upgrade", "--try", "2.0"]);
    fails(&lab, &["2.0"], 65, "failed to take over");
    all_run(&lab, "1.0", "2.0", Process::StandsIn);

    // The rollback reads the settings anew, too.
    write("[metrics]\nlisten = \"127.0.0.1:9464\"\n");
    lab.upgrade("1.0");
    all_run(&lab, "1.0", "1.0", Process::Running);
    let address = ([127, 0, 0, 1], 9464).into();
    let listens = move || std::net::TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok();
    assert!(quorate_demo::topology::inside(&node(0), listens));
    survived(&lab, conversation);
}

/// Several appends are under way when the cutover comes.
#[test]
#[ignore = "make test-all"]
fn nodes_in_different_cities_cut_over() {
    let Some(lab) = start_as(Setup::apart(20)) else { return };
    let conversation = lab.converse();
    for version in ["2.0", "1.0"] {
        lab.upgrade(version);
        all_run(&lab, version, version, Process::Running);
    }
    survived(&lab, conversation);
}

/// A shadow that hangs stops counting; one that dies fails; and one that dies as the node is replaced by its predecessor.
#[test]
#[ignore = "make test-all"]
fn successors_that_hang_and_die() {
    let Some(lab) = start(EVERY_SECOND) else {
        return;
    };
    let conversation = lab.converse();
    let strike = |pid: u32, by| kill(Pid::from_raw(pid.cast_signed()), by).unwrap();
    lab.prints(0, &["upgrade", "--try", "2.0"]);
    for (by, found) in [
        (Signal::SIGSTOP, "node1: catching up"),
        (Signal::SIGKILL, "node1: failed"),
    ] {
        strike(lab.shadow(1), by);
        lab.wait(found, || lab.prints(0, &["status"]).contains(found));
        fails(&lab, &["2.0"], 75, found);
    }
    let shadow = lab.shadow(0);
    lab.prints(0, &["upgrade", "--cancel"]);
    lab.wait("its end", || has_ended(shadow));

    lab.prints(0, &["upgrade", "--try", "2.0"]);
    let victim = lab.sequencer();
    let shadow = lab.shadow(victim);
    std::thread::scope(|scope| {
        scope.spawn(|| lab.prints((victim + 1) % 3, &["upgrade", "2.0"]));
        let has_arrived = || state(&lab, victim).pid == shadow;
        lab.wait("the handover", has_arrived);
        strike(shadow, Signal::SIGKILL);
    });
    let stands_in = || state(&lab, victim).process == Process::StandsIn;
    lab.wait("the old program", stands_in);
    lab.wait_answering();
    survived(&lab, conversation);
}

/// After a switch at which every node took a whole state, none has a mark at the last checkpoint.
#[test]
#[ignore = "make test-all"]
fn checkpoints_go_on_after_all_nodes_took_the_whole_state() {
    let Some(mut lab) = start(EVERY_SECOND) else {
        return;
    };
    let conversation = lab.converse();
    lab.wait_for_checkpoint();
    lab.prints(0, &["upgrade", "--try", "2.0"]);
    (0..3).for_each(|index| flip_bits(lab.shadow(index)));
    let all_differ = || lab.prints(0, &["status"]).matches("first difference").count() == 3;
    lab.wait("the differences", all_differ);
    lab.prints(0, &["upgrade", "2.0", "--allow-divergence"]);
    all_run(&lab, "2.0", "2.0", Process::Running);
    lab.wait_for_checkpoint();
    for index in 0..3 {
        lab.cluster.kill_node(index);
    }
    (0..3).for_each(|index| lab.cluster.start_node(index).unwrap());
    all_run(&lab, "2.0", "2.0", Process::Running);
    survived(&lab, conversation);
}

/// Node 2 is paused while another trial begins and ends, and then reads both at once.
#[test]
fn the_shadow_of_an_earlier_shadow_run_does_not_take_over() {
    let Some(mut lab) = start(NEVER) else {
        return;
    };
    lab.install("3.0");
    lab.prints(0, &["upgrade", "--try", "2.0"]);
    flip_bits(lab.shadow(2));
    let differs = || lab.prints(0, &["status"]).contains("node2: the first difference");
    lab.wait("the difference", differs);
    lab.cluster.pause(2);
    let is_unlisted = || {
        state(&lab, 0)
            .trial
            .is_some_and(|shadow_run| !shadow_run.nodes[2].is_ready)
    };
    lab.wait("node 2 to be unlisted", is_unlisted);
    lab.upgrade("3.0");
    lab.cluster.resume(2);
    let has_cut_over = || {
        let now = state(&lab, 2);
        now.process == Process::Running && now.version.is_some_and(|version| version.as_str() == "3.0")
    };
    lab.wait("its switch", has_cut_over);
    let runs = lab.cluster.status(2).unwrap().version;
    assert!(runs.starts_with("3.0+"), "the log names 3.0, and node 2 runs {runs}");
}

#[test]
fn settings_that_change_during_the_shadow_run_end_it() {
    let Some(lab) = start(EVERY_SECOND) else {
        return;
    };
    lab.prints(0, &["upgrade", "--try", "2.0"]);
    let file = lab.cluster.node_directory(0).join("node.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("{text}[metrics]\nlisten = \"127.0.0.1:9464\"\n")).unwrap();
    let has_failed = || {
        state(&lab, 0)
            .trial
            .is_some_and(|shadow_run| shadow_run.nodes[0].finding == Some(Finding::Failed))
    };
    lab.wait("the trial to fail", has_failed);
    assert!(lab.log(0).contains("the settings have changed"));
    lab.upgrade("2.0");
    all_run(&lab, "2.0", "2.0", Process::Running);
    let address = ([127, 0, 0, 1], 9464).into();
    inside(&node(0), || std::net::TcpStream::connect_timeout(&address, TIMEOUT)).unwrap();
}

/// The lock stands for an outage right after the switch's commit. `node` is where starts are counted.
#[test]
#[ignore = "waits for twenty seconds: make test-all"]
fn an_outage_of_the_database_is_no_failure_of_the_new_version() {
    let setup = Setup {
        cluster_extra: EVERY_SECOND,
        ..Setup::on(StoreKind::Postgres)
    };
    let Some(mut lab) = start_as(setup) else {
        return;
    };
    lab.prints(0, &["upgrade", "--try", "2.0"]);
    std::thread::scope(|scope| {
        let outage = scope.spawn(|| lab.sql("BEGIN; LOCK TABLE node; SELECT pg_sleep(20); COMMIT"));
        let locks = "SELECT count(*) FROM pg_locks WHERE relation = 'node'::regclass AND mode = 'AccessExclusiveLock' AND granted";
        lab.wait("the lock", || lab.sql(locks).trim() == "1");
        scope.spawn(|| lab.prints(0, &["upgrade", "2.0"]));
        // A node can be stopped meanwhile.
        let (pid, cuts_over) = (lab.cluster.pid(2).unwrap(), || lab.log(2).contains("cutting over"));
        lab.wait("the switch", cuts_over);
        kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM).unwrap();
        lab.wait("its end", || has_ended(pid));
        assert!(!outage.is_finished());
    });
    assert_eq!(lab.cluster.ended(2).unwrap().code(), Some(0));
    lab.cluster.kill_node(2);
    all_run(&lab, "2.0", "2.0", Process::Running);
}
