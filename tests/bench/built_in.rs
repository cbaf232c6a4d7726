//! The built-in store beside three PostgreSQL servers with quorum commit under Patroni.
//!
//! The fault is the worst one: the host has the sequencer, the database's leader and the guest's address.

use std::time::{Duration, Instant};

use harness::hosts;
use harness::lab::{Lab, Setup, StoreKind, guest};
use harness::network::Layout;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_demo::client::{Conversation, Pace};
use quorate_demo::topology::EXTERNAL;

use crate::over_release::{self, Program};
use crate::throughput::{CUBIC, SINKS, listen, push};
use crate::{Figures, apart, setups};

const FAULTS: usize = 10;
/// Each takes Patroni half a minute.
const PATRONI_FAULTS: usize = 3;
const ROUNDS: usize = 3;
const BEFORE: Duration = Duration::from_secs(1);
const ECHOES: u64 = 1000;
/// Longer than the requests that etcd keeps in memory.
const UPLOAD_BYTES: usize = 300_000_000;
const NEEDS: &str = "the benchmarks need root, etcd, PostgreSQL and Patroni";

pub fn measure(figures: &mut Figures) {
    figures.add("rounds_built_in", FAULTS as f64);
    over_release::measure(figures, gaps);
    apart(|| moves(figures));
    over_release::measure(figures, installation);
}

fn installation(figures: &mut Figures, program: Program) {
    let package = hosts::package(&program.unwrap_or_else(harness::program), None);
    let mut lab = hosts::Lab::boot_all(Layout::Floating).expect(NEEDS);
    for host in lab.nodes {
        lab.copy(host, &package, "quorate.deb");
    }
    lab.install();
    figures.add("built_in_installed_s", lab.installed_after.as_secs_f64());
}

pub fn measure_beside_patroni(figures: &mut Figures) {
    figures.medians("stores", ROUNDS, |round| {
        let [own, other] = [StoreKind::BuiltIn, StoreKind::Quorum].map(|store| apart(|| speeds(store)));
        for (key, own, other) in [("echo_ms", own.0, other.0), ("upload_mb_s", own.1, other.1)] {
            round.add(&format!("built_in_{key}"), own);
            round.add(&format!("patroni_{key}"), other);
            round.add(&format!("built_in_{key}_over_patroni"), own / other);
        }
        round.add("built_in_member_mb", own.2);
    });
    apart(|| patroni_gaps(figures));
}

/// A streaming client's longest silence after `strike`.
pub fn gap(lab: &mut Lab, strike: impl FnOnce(&mut Lab)) -> Duration {
    let conversation = lab.converse();
    std::thread::sleep(BEFORE);
    let struck = Instant::now();
    strike(lab);
    (0..3).for_each(|_| lab.goes_on(&conversation));
    let transcript = conversation.finish();
    assert_eq!((transcript.broken.as_deref(), transcript.bytes_lost()), (None, 0));
    transcript.longest_gap(Some(struck))
}

fn gaps(figures: &mut Figures, program: Program) {
    let mut lab = Lab::start(&Setup::floating(StoreKind::BuiltIn).with_release(program)).expect(NEEDS);
    for (name, strike) in [
        ("powered_off", Lab::power_off as fn(&mut Lab, usize)),
        ("shut_down", shut_down),
    ] {
        let round = |_| {
            let host = lab.gather_roles();
            let gap = gap(&mut lab, |lab| strike(lab, host));
            lab.power_on(host);
            lab.cluster.wait_members().unwrap();
            lab.wait_answering();
            gap
        };
        let gaps: Vec<Duration> = (0..FAULTS).map(round).collect();
        println!("  {name}: {gaps:.0?}");
        figures.add_gaps(&format!("built_in_gap_{name}"), &gaps);
    }
    lab.assert_digests_equal();
}

fn moves(figures: &mut Figures) {
    let mut lab = Lab::start(&Setup::floating(StoreKind::Postgres)).expect(NEEDS);
    let first = lab.cluster.store_url();
    lab.sql("CREATE DATABASE second");
    let urls = [first.replace("/postgres?", "/second?"), first];
    let round = |round: usize| {
        gap(&mut lab, |lab| {
            drop(lab.prints(round % 3, &["db", "move", &urls[round % 2]]))
        })
    };
    let gaps: Vec<Duration> = (0..FAULTS).map(round).collect();
    println!("  moved: {gaps:.0?}");
    figures.add_gaps("move_gap", &gaps);
    lab.assert_digests_equal();
}

/// In the order of systemd.
fn shut_down(lab: &mut Lab, host: usize) {
    for pid in [lab.cluster.pid(host), lab.cluster.member_pid(host)] {
        end(lab, pid.expect("it runs"));
    }
    lab.power_off(host);
}

/// Tells a process of the cluster to end, and waits until it has.
pub fn end(lab: &Lab, pid: u32) {
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM).unwrap();
    let state = || std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    lab.wait("a process to end", || state().contains(") Z "));
}

fn patroni_gaps(figures: &mut Figures) {
    let mut lab = Lab::start(&Setup::on(StoreKind::Quorum)).expect(NEEDS);
    let round = |_| {
        let (node, primary) = (lab.sequencer(), lab.quorum().primary(None));
        lab.prefer(node);
        let gap = gap(&mut lab, |lab| {
            lab.cluster
                .topology
                .set_host_link(&harness::patroni::name(primary), false)
                .unwrap();
            lab.quorum().kill_host(primary);
            lab.cluster.kill(node);
        });
        lab.cluster
            .topology
            .set_host_link(&harness::patroni::name(primary), true)
            .unwrap();
        lab.quorum().start_host(primary);
        lab.cluster.start_node(node).unwrap();
        lab.quorum().wait_whole();
        lab.wait_answering();
        gap
    };
    let gaps: Vec<Duration> = (0..PATRONI_FAULTS).map(round).collect();
    println!("  Patroni: {gaps:.0?}");
    figures.add_gaps("patroni_gap_powered_off", &gaps);
}

/// Milliseconds of an echo, MB a second of an upload into Debian, and the most MB that an etcd had meanwhile.
fn speeds(store: StoreKind) -> (f64, f64, f64) {
    let echo = apart(|| {
        let lab = Lab::start(&setups::firmware_on(store)).expect(NEEDS);
        let conversation = Conversation::start(guest(7), 64, Pace::WhenBack).expect("the guest answers");
        lab.wait("the conversation", || conversation.echoes() > ECHOES);
        conversation.finish().round_trips(None).expect("messages came back").0
    });
    let lab = Lab::start(&Setup {
        store,
        ..setups::debian()
    })
    .expect(NEEDS);
    listen(EXTERNAL, 1, 0);
    let (took, memory) = std::thread::scope(|scope| {
        let (upload, mut memory) = (scope.spawn(|| push(guest(SINKS), CUBIC, UPLOAD_BYTES)), 0);
        while !upload.is_finished() {
            memory = lab
                .cluster
                .members()
                .iter()
                .fold(memory, |most, it| most.max(it.memory_bytes));
            std::thread::sleep(BEFORE);
        }
        (upload.join().unwrap(), memory)
    });
    let mb_s = UPLOAD_BYTES as f64 / 1e6 / took.as_secs_f64();
    (echo.as_secs_f64() * 1000.0, mb_s, memory as f64 / 1e6)
}
