//! Debian as the guest: its directory and its mail server work through every fault on one TCP connection, its console is a
//! login shell, and when it crashes or is switched off, all nodes agree.

use std::time::{Duration, Instant, SystemTime};

use crate::checkpoints::{assert_unbroken, goes_on};
use harness::lab::guests::patient_directory_client;
use harness::lab::{Lab, Setup, debian, guest, python, rounds};
use harness::terminal::Terminal;
use quorate_demo::mail::{BUCKET, maildir, once};
use quorate_demo::s3::S3;
use quorate_demo::ssh;
use quorate_demo::transactions::{Client, MAIL};
use quorate_protocol::replica::Readiness;

/// Transactions that must be acknowledged between two faults: the guest really works again.
const BETWEEN_LDAP: usize = 20;
const BETWEEN_MAIL: usize = 2;
/// Messages are of these lengths.
const SMALLEST_MESSAGE_BYTES: usize = 10_000;
const LARGEST_MESSAGE_BYTES: usize = 300_000;

/// It strikes, calls its argument to see that the client goes on, and mends.
type Fault = fn(&mut Lab, &dyn Fn(&Lab));

/// `default_installation` has the loss of the sequencer's host.
const FAULTS: [Fault; 3] = [
    |lab, goes_on| {
        let ingress = lab.follower(None);
        lab.prefer(ingress);
        goes_on(lab);
        lab.cluster.kill(ingress);
        goes_on(lab);
        lab.cluster.start_node(ingress).unwrap();
    },
    |lab, goes_on| {
        let ingress = lab.follower(None);
        lab.prefer(ingress);
        lab.cluster.topology.set_uplink(ingress, false).unwrap();
        goes_on(lab);
        lab.wait_readiness(ingress, Readiness::EdgeUnfit);
        lab.cluster.topology.set_uplink(ingress, true).unwrap();
    },
    |lab, goes_on| {
        let sequencer = lab.sequencer();
        lab.prefer(lab.follower(None));
        lab.cluster.pause(sequencer);
        goes_on(lab);
        lab.cluster.resume(sequencer);
    },
];

#[test]
fn mail_survives_every_fault_and_is_stored_once() {
    let Some(mut lab) = Lab::start(&Setup::debian()) else {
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
    for fault in (0..rounds(1)).flat_map(|_| FAULTS) {
        goes_on(&lab, &client, BETWEEN_MAIL);
        fault(&mut lab, &|lab| goes_on(lab, &client, BETWEEN_MAIL));
        lab.wait_ready();
        lab.assert_digests_equal();
    }
    goes_on(&lab, &client, BETWEEN_MAIL);
    let transcript = client.finish();
    let (acknowledged, _) = assert_unbroken(&transcript);
    let objects = server.objects(&python, BUCKET).unwrap();
    let objects = objects.into_iter().map(|object| object.sha256);
    assert_eq!(once(&transcript, objects), acknowledged, "in the bucket, once each");
    let kept = maildir(&debian().ssh_key()).unwrap();
    assert_eq!(once(&transcript, kept), acknowledged, "in the Maildir, once each");
    lab.assert_digests_equal();
}

fn takes_a_paste(lab: &Lab, shell: &mut Terminal) {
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
    let mut other = Terminal::open(lab, 2);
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
#[test]
fn the_clock_is_right_after_an_outage_of_the_store() {
    let (outage, within) = (Duration::from_secs(10), Duration::from_secs(180));
    let setup = Setup {
        guest_extra: "catch_up = 'fast'\n",
        ..Setup::debian()
    };
    let Some(lab) = Lab::start(&setup) else { return };
    wait_right(&lab);
    let chrony = "pkill -STOP chronyd; chronyd \"server $(cat /run/quorate-time) iburst\" 'makestep 1 3' 'maxupdateskew 100' \
                  'pidfile /run/default.pid' 'cmdport 0'; sleep 10";
    ssh::run(&debian().ssh_key(), chrony).unwrap();
    let client = patient_directory_client(&guest(389).ip().to_string(), outage);
    goes_on(&lab, &client, BETWEEN_LDAP);
    lab.without_store(|| std::thread::sleep(outage));
    let back = Instant::now();
    let offset_ms = || lab.json(0, "status")["clock_offset_ms"].as_i64();
    lab.wait("the status to show it", || offset_ms().is_some_and(|ms| ms < -4_000));
    assert!(lab.prints(0, &["status"]).contains("the guest's clock is"));
    goes_on(&lab, &client, BETWEEN_LDAP);
    assert_unbroken(&client.finish());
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

/// As after going on from a saved machine: the real-time clock leaps, and the guest's own service sets Linux' clock by it.
fn sets_its_clock(lab: &Lab, shell: &mut Terminal) {
    shell.type_in("now=$(date +%s); date -s @1000000000 >/dev/null; busybox hwclock -w -u; date -s @$now >/dev/null\r");
    shell.wait("off and is set");
    wait_right(lab);
    lab.assert_digests_equal();
}

fn panics_and_is_reset(lab: &Lab, shell: &mut Terminal) {
    shell.type_in("echo c >/proc/sysrq-trigger\r");
    let crash = |index| lab.cluster.status(index).and_then(|status| status.crash);
    let all = |lab: &Lab| lab.cluster.running().into_iter().all(|index| crash(index).is_some());
    lab.wait("every node to say that the guest has crashed", || all(lab));
    assert!(crash(2).unwrap().contains("Kernel panic"), "{:?}", crash(2));
    assert!(lab.prints(1, &["status"]).contains("Kernel panic"));
    lab.assert_digests_equal();
    lab.prints(1, &["reset"]);
    shell.wait("quorate: boot complete");
    lab.wait_answering();
    assert_eq!(crash(0), None);
    lab.assert_digests_equal();
}

#[test]
fn at_its_console_it_takes_a_paste_sets_its_clock_panics_reboots_and_powers_off() {
    let Some(lab) = Lab::start(&Setup::debian()) else {
        return;
    };
    let mut shell = Terminal::open(&lab, 1);
    shell.log_in();
    takes_a_paste(&lab, &mut shell);
    sets_its_clock(&lab, &mut shell);
    panics_and_is_reset(&lab, &mut shell);
    shell.log_in();
    shell.type_in("reboot\r");
    shell.wait("quorate: boot complete");
    shell.log_in();
    shell.type_in("poweroff\r");
    let stopped = |index| {
        lab.cluster
            .status(index)
            .is_some_and(|status| status.activity == "stopped")
    };
    shell.wait("quorate: root file system is read-only");
    lab.wait("every node to say that the guest has stopped", || (0..3).all(stopped));
    lab.assert_digests_equal();
}
