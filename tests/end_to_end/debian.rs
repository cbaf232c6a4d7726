//! Debian as the guest: its directory and its mail server work through every fault on one TCP connection, its console is a
//! login shell, and when it crashes or is switched off, all nodes agree.

use std::time::{Duration, Instant, SystemTime};

use harness::lab::guests::patient_directory_client;
use harness::lab::{Lab, Setup, StoreKind, TIMEOUT, debian, guest, python, rounds};
use harness::terminal::Terminal;
use quorate_demo::mail::{BUCKET, maildir, once};
use quorate_demo::s3::{self, S3};
use quorate_demo::ssh;
use quorate_demo::topology::uplink_address;
use quorate_demo::transactions::{Client, MAIL, Transcript};
use quorate_protocol::replica::Readiness;

/// Transactions that must be acknowledged between two faults: the guest really works again.
const BETWEEN_LDAP: usize = 20;
const BETWEEN_MAIL: usize = 2;
/// Messages are of these lengths.
const SMALLEST_MESSAGE_BYTES: usize = 10_000;
const LARGEST_MESSAGE_BYTES: usize = 300_000;

/// Wait until `client` has done `more` further transactions.
pub fn goes_on(lab: &Lab, client: &Client, more: usize) {
    let before = client.done();
    let time_limit = Duration::from_secs(120); // a message of a megabyte on a busy host
    lab.cluster
        .wait_for("the transactions to go on", time_limit, || {
            assert!(client.alive(), "the client ended: {:?}", client.said().last());
            client.done() >= before + more
        })
        .unwrap();
}

/// Every fault, one after the other, while `client` works; after each one the cluster is whole again.
fn faults(lab: &mut Lab, client: &Client, between: usize) {
    for (name, fault) in FAULTS {
        let start = Instant::now();
        goes_on(lab, client, between);
        fault(lab, client, between);
        lab.cluster.wait_ready(3 * TIMEOUT).unwrap(); // a node catches up with a guest that the client keeps busy
        lab.assert_digests_equal();
        eprintln!("{name}: {:.1?}, {} transactions so far", start.elapsed(), client.done());
    }
    goes_on(lab, client, between);
}

type Fault = fn(&mut Lab, &Client, usize);

const FAULTS: [(&str, Fault); 5] = [
    ("sequencer killed", |lab, client, between| {
        let victim = lab.sequencer();
        lab.cluster.kill(victim);
        goes_on(lab, client, between);
        lab.cluster.start_node(victim).unwrap();
    }),
    (
        "follower killed, through which the traffic comes",
        |lab, client, between| {
            let victim = lab.follower(None);
            lab.prefer(victim);
            goes_on(lab, client, between);
            lab.cluster.kill(victim);
            goes_on(lab, client, between);
            lab.cluster.start_node(victim).unwrap();
        },
    ),
    ("uplink cut", |lab, client, between| {
        let victim = lab.follower(None);
        lab.prefer(victim);
        lab.cluster.topology.set_uplink(victim, false).unwrap();
        goes_on(lab, client, between);
        lab.wait_readiness(victim, Readiness::EdgeUnfit);
        lab.cluster.topology.set_uplink(victim, true).unwrap();
    }),
    ("the sequencer's database cut", |lab, client, between| {
        let victim = lab.sequencer();
        lab.gateways[victim].set_cut(true);
        goes_on(lab, client, between);
        lab.wait_readiness(victim, Readiness::Unconfirmed);
        lab.gateways[victim].set_cut(false);
    }),
    ("sequencer paused past its lease", |lab, client, between| {
        let victim = lab.sequencer();
        lab.prefer(lab.follower(None));
        lab.cluster.pause(victim);
        goes_on(lab, client, between);
        lab.cluster.resume(victim);
    }),
];

pub fn ended_well(transcript: &Transcript) -> (u64, Option<u64>) {
    assert_eq!(transcript.broken(), None, "{}", transcript.errors);
    let (transactions, acknowledged, found) = transcript.counts();
    eprintln!(
        "{transactions} transactions, {acknowledged} acknowledged, longest gap {:.0?}",
        transcript.longest_gap(None)
    );
    (acknowledged, found)
}

#[test]
fn mail_survives_every_fault_and_is_stored_once() {
    let Some(mut lab) = Lab::start(&Setup::debian_on(StoreKind::Postgres)) else {
        return;
    };
    let python = python();
    let server = S3::start(&python).unwrap();
    let host = guest(25).ip().to_string();
    // All messages stay on the guest's disk: in many rounds they must be smaller.
    let largest = (LARGEST_MESSAGE_BYTES / rounds(1))
        .max(SMALLEST_MESSAGE_BYTES)
        .to_string();
    let smallest = SMALLEST_MESSAGE_BYTES.to_string();
    let arguments = [&host, "25", "a@client.example", "b@example.org", &smallest, &largest];
    let client = Client::start(&python, MAIL, &arguments).unwrap();
    for _ in 0..rounds(1) {
        faults(&mut lab, &client, BETWEEN_MAIL);
    }
    let transcript = client.finish();
    let (acknowledged, _) = ended_well(&transcript);
    let objects = server.objects(&python, BUCKET).unwrap();
    let objects = objects.into_iter().map(|object| object.sha256);
    assert_eq!(once(&transcript, objects), acknowledged, "in the bucket, once each");
    let kept = maildir(&debian().ssh_key()).unwrap();
    assert_eq!(once(&transcript, kept), acknowledged, "in the Maildir, once each");
    lab.assert_digests_equal();
}

/// Somebody who has taken over the guest gets no further.
#[test]
fn the_guest_cannot_begin_to_talk_to_its_hosts() {
    let Some(lab) = Lab::start(&Setup::debian_on(StoreKind::BuiltIn)) else {
        return;
    };
    let key = debian().ssh_key();
    // The client's host refuses the connection at once; nobody hears of one to a node.
    let client = s3::ADDRESS;
    let attempt = |to: &str| format!("busybox nc -w 2 {to} 7 </dev/null 2>&1 || true; ");
    let is_refused = || ssh::run(&key, &attempt(&client.to_string())).is_ok_and(|said| said.contains("refused"));
    lab.wait("the client's host to refuse", is_refused);
    for index in 0..3 {
        let said = ssh::run(&key, &attempt(&uplink_address(index).to_string())).unwrap();
        assert!(!said.contains("refused"), "node {index}: {said}");
    }
    let refused = |index| {
        lab.cluster
            .status(index)
            .unwrap()
            .edge
            .dropped
            .get("to-a-host")
            .copied()
    };
    assert!((0..3).any(|index| refused(index) > Some(0)));
    lab.assert_digests_equal();
}

#[test]
fn the_console_is_a_login_shell_and_takes_a_paste() {
    let Some(lab) = Lab::start(&Setup::debian_on(StoreKind::BuiltIn)) else {
        return;
    };
    let mut shell = Terminal::open(&lab, 1);
    shell.log_in();
    // line editing: a typing mistake, rubbed out
    shell.type_in("echo right-wrong\x7f\x7f\x7f\x7f\x7fanswer | tr a-z A-Z\r");
    shell.wait("RIGHT-ANSWER");
    // a paste of more than 4 KiB arrives whole
    let lines: String = (0..64)
        .map(|line| format!("{line:04} {}\n", "0123456789abcdef".repeat(4)))
        .collect();
    assert!(lines.len() > 4096);
    shell.type_in("stty -echo; cat >/tmp/paste <<'END'\r");
    shell.type_in(&lines.replace('\n', "\r"));
    shell.type_in("END\rstty echo; wc -c </tmp/paste; md5sum </tmp/paste | cut -c 1-32 | sed 's/^/sum /'\r");
    shell.wait(&format!("{}\r\n", lines.len()));
    shell.wait("sum ");
    let sum = lab.client("sh", &["-c", &format!("printf '%s' '{lines}' | md5sum | cut -c 1-32")]);
    shell.wait(sum.trim());
    // what one console shows, all show
    let mut other = Terminal::open(&lab, 2);
    other.wait(sum.trim());
    lab.assert_digests_equal();
}

/// How far the guest's clock is behind the host's, in seconds, at least: the question takes a while.
fn behind_s() -> f64 {
    let now = || {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        now.unwrap().as_secs_f64()
    };
    let asked = now();
    let shown = ssh::run(&debian().ssh_key(), "date +%s.%N").unwrap();
    let shown: f64 = shown.trim().parse().unwrap();
    shown.clamp(asked, now()) - shown
}

fn wait_right(lab: &Lab) {
    let what = "the guest's clock to be right";
    let time_limit = Duration::from_secs(180); // the client steps after some answers, one in 16 s
    lab.cluster
        .wait_for(what, time_limit, || behind_s().abs() < 1.0)
        .unwrap();
}

/// Its NTP client is chrony with Debian's default, which steps the clock only at its start, so the guest catches up fast.
fn is_right_after(outage: Duration, within: Duration) {
    let setup = Setup {
        guest_extra: "catch_up = 'fast'\n",
        ..Setup::debian_on(StoreKind::Postgres)
    };
    let Some(lab) = Lab::start(&setup) else { return };
    wait_right(&lab);
    let chrony = "pkill -STOP chronyd; chronyd \"server $(cat /run/quorate-time) iburst\" 'makestep 1 3' 'maxupdateskew 100' \
                  'pidfile /run/default.pid' 'cmdport 0'; sleep 10";
    ssh::run(&debian().ssh_key(), chrony).unwrap();
    let client = patient_directory_client(&guest(389).ip().to_string(), outage);
    goes_on(&lab, &client, BETWEEN_LDAP);
    let cut = |cut| lab.gateways.iter().for_each(|gateway| gateway.set_cut(cut));
    cut(true);
    std::thread::sleep(outage);
    cut(false);
    let back = Instant::now();
    let offset_ms = || lab.json(0, "status")["clock_offset_ms"].as_i64();
    lab.wait("the status to show it", || offset_ms().is_some_and(|ms| ms < -4_000));
    assert!(lab.prints(0, &["status"]).contains("the guest's clock is"));
    goes_on(&lab, &client, BETWEEN_LDAP);
    ended_well(&client.finish());
    let has_caught_up = || offset_ms().is_some_and(|ms| ms.abs() < 1_000);
    lab.cluster
        .wait_for("the board's clock", within, has_caught_up)
        .unwrap();
    lab.wait("the guest's clock", || behind_s().abs() < 1.0);
    eprintln!(
        "the clock is right {:.0?} after an outage of {outage:?}",
        back.elapsed()
    );
    lab.assert_digests_equal();
}

#[test]
fn the_clock_is_right_after_an_outage_of_the_database() {
    is_right_after(Duration::from_secs(10), Duration::from_secs(180));
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn the_clock_is_right_after_an_outage_of_three_minutes() {
    is_right_after(Duration::from_secs(180), Duration::from_secs(300));
}

/// As after going on from a saved machine: the real-time clock leaps, and the guest's own service sets Linux' clock by it.
#[test]
fn a_clock_is_set_when_the_machine_goes_on_elsewhere() {
    let Some(lab) = Lab::start(&Setup::debian_on(StoreKind::Sqlite)) else {
        return;
    };
    let mut shell = Terminal::open(&lab, 0);
    shell.log_in();
    shell.type_in("now=$(date +%s); date -s @1000000000 >/dev/null; busybox hwclock -w -u; date -s @$now >/dev/null\r");
    shell.wait("off and is set");
    wait_right(&lab);
    lab.assert_digests_equal();
}

#[test]
fn a_panic_is_shown_by_every_node_and_a_reset_starts_it_again() {
    let Some(lab) = Lab::start(&Setup::debian_on(StoreKind::Sqlite)) else {
        return;
    };
    let mut shell = Terminal::open(&lab, 0);
    shell.log_in();
    shell.type_in("echo c >/proc/sysrq-trigger\r");
    let crash = |index| lab.cluster.status(index).and_then(|status| status.crash);
    let all = |lab: &Lab| lab.cluster.running().into_iter().all(|index| crash(index).is_some());
    lab.cluster
        .wait_for("every node to say that the guest has crashed", TIMEOUT, || all(&lab))
        .unwrap();
    assert!(crash(2).unwrap().contains("Kernel panic"), "{:?}", crash(2));
    assert!(lab.prints(1, &["status"]).contains("Kernel panic"));
    lab.assert_digests_equal();
    lab.prints(1, &["reset"]);
    lab.wait_answering();
    assert_eq!(crash(0), None);
    lab.assert_digests_equal();
}

#[test]
fn it_reboots_and_powers_off_on_all_nodes_at_once() {
    let Some(lab) = Lab::start(&Setup::debian_on(StoreKind::Sqlite)) else {
        return;
    };
    let mut shell = Terminal::open(&lab, 0);
    shell.log_in();
    shell.type_in("reboot\r");
    shell.wait("quorate: boot complete");
    lab.wait_answering();
    shell.log_in();
    shell.type_in("poweroff\r");
    let stopped = |index| {
        lab.cluster
            .status(index)
            .is_some_and(|status| status.activity == "stopped")
    };
    shell.wait("quorate: root file system is read-only");
    lab.cluster
        .wait_for("every node to say that the guest has stopped", TIMEOUT, || {
            (0..3).all(stopped)
        })
        .unwrap();
    lab.assert_digests_equal();
}
