//! How long a client waits when a node is lost.
//!
//! Two clients talk to the guest through each fault, at the same time. `gap_*_streaming_*` is the longest silence of one that says
//! something every few milliseconds, and `gap_*_asking_*` that of one that waits for each answer. Both include routing and the client's
//! timer: when its only packet under way is lost, Linux sends it again after 200 ms at the earliest, however fast everything else is.
//!
//! `gap_*_ms` is for developers, and is not published: the streaming client's longest silence, less the time the route took to move.
//! Nothing is taken off for silent faults. (A route may move then too: a sequencer that lost its peers and still has the
//! SQLite file they share writes into the log that they are not ready, and they believe the log.)
//!
//! The traffic enters through the node that is lost, but for the silent faults: such a node keeps its TAP's carrier, and
//! routing by carrier cannot see that it is gone.

use std::time::{Duration, Instant};

use harness::lab::{Lab, Setup, StoreKind, TIMEOUT, guest};
use quorate_demo::client::{Conversation, Pace, Transcript};

use crate::over_release::{self, Program};
use crate::{Figures, apart, key};

/// Each fault this often.
const ROUNDS: usize = 5;
/// Conversation before each fault.
const BEFORE: Duration = Duration::from_secs(1);
/// What a client says, and how often the one that does not wait.
const MESSAGE_BYTES: usize = 256;
const PACE: Pace = Pace::Every(Duration::from_millis(5));
/// Routing that is told of a fault by a link moves within this time; a route that moves later has another reason, and its
/// time counts.
const ROUTING_MAX: Duration = Duration::from_millis(100);
/// Longest write transaction of a healthy store on a busy host.
const TRANSACTION_MAX: Duration = Duration::from_millis(50);

/// What happens to which node, and how it is mended.
struct Fault {
    name: &'static str,
    /// The sequencer is struck; otherwise the follower that takes the clients' packets in.
    sequencer: bool,
    /// Nobody is told: no link goes down, no connection is closed.
    silent: bool,
    /// The fault cuts the wire to the database, so the fault injector must be on that wire.
    needs_injector: bool,
    /// Conversation after the fault.
    after: Duration,
    strike: fn(&mut Lab, usize),
    mend: fn(&mut Lab, usize),
}

const FAULTS: [Fault; 5] = [
    Fault {
        name: "follower",
        sequencer: false,
        silent: false,
        needs_injector: false,
        after: Duration::from_secs(1),
        strike: |lab, victim| {
            lab.cluster.kill(victim);
        },
        mend: |lab, victim| lab.cluster.start_node(victim).expect("it started before"),
    },
    Fault {
        name: "uplink",
        sequencer: false,
        silent: false,
        needs_injector: false,
        after: Duration::from_secs(1),
        strike: |lab, victim| set_uplink(lab, victim, false),
        mend: |lab, victim| set_uplink(lab, victim, true),
    },
    Fault {
        name: "sequencer",
        sequencer: true,
        silent: false,
        needs_injector: false,
        after: Duration::from_secs(2),
        strike: |lab, victim| {
            lab.cluster.kill(victim);
        },
        mend: |lab, victim| lab.cluster.start_node(victim).expect("it started before"),
    },
    Fault {
        name: "sequencer_silent",
        sequencer: true,
        silent: true,
        needs_injector: false,
        after: Duration::from_secs(3),
        strike: pause_outside_a_transaction,
        mend: |lab, victim| lab.cluster.resume(victim),
    },
    Fault {
        name: "sequencer_cut",
        sequencer: true,
        silent: true,
        needs_injector: true,
        after: Duration::from_secs(3),
        strike: |lab, victim| set_cut(lab, victim, true),
        mend: |lab, victim| set_cut(lab, victim, false),
    },
];

fn set_uplink(lab: &mut Lab, victim: usize, up: bool) {
    lab.cluster
        .topology
        .set_uplink(victim, up)
        .expect("a link can be set up and down");
}

/// Packets to the peers vanish, connections to the database end. An SQLite file cannot be cut off: it stays.
fn set_cut(lab: &mut Lab, victim: usize, cut: bool) {
    let topology = &lab.cluster.topology;
    topology
        .set_peer_link(victim, !cut)
        .expect("a link can be set up and down");
    if let Some(gateway) = lab.gateways.get(victim) {
        gateway.set_cut(cut);
    }
}

/// A process that is paused while it writes to an SQLite file keeps the file's write lock, and nobody can append until it
/// goes on: that is a limit of this store (a server's would end with the connection) and no gap that can be measured.
fn pause_outside_a_transaction(lab: &mut Lab, victim: usize) {
    let start = Instant::now();
    loop {
        lab.cluster.pause(victim);
        if !holds_write_lock(lab.cluster.pid(victim).expect("it runs")) {
            return;
        }
        lab.cluster.resume(victim);
        assert!(
            start.elapsed() < TRANSACTION_MAX,
            "the store's transaction does not end"
        );
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Whether the process holds the write lock of an SQLite file: byte 120 of its `-shm` file (the WAL-index's
/// `WAL_WRITE_LOCK`, <https://sqlite.org/walformat.html> 2.3.1), as /proc/locks shows it (proc(5)).
fn holds_write_lock(pid: u32) -> bool {
    let locks = std::fs::read_to_string("/proc/locks").expect("every Linux has it");
    locks.lines().any(|line| {
        let fields: Vec<&str> = line.split_whitespace().skip(3).collect();
        matches!(fields[..], ["WRITE", holder, _, "120", "120"] if holder == pid.to_string())
    })
}

pub fn measure(figures: &mut Figures) {
    figures.add("rounds_gaps", ROUNDS as f64);
    for has_injector in [false, true] {
        over_release::measure(figures, |figures, program| {
            on(StoreKind::Postgres, has_injector, program, figures);
        });
        apart(|| on(StoreKind::Sqlite, has_injector, None, figures));
    }
}

fn on(store: StoreKind, has_injector: bool, program: Program, figures: &mut Figures) {
    let setup = Setup {
        direct: !has_injector,
        ..Setup::on(store).with_release(program)
    };
    let mut lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    for fault in FAULTS.iter().filter(|fault| fault.needs_injector == has_injector) {
        let gaps: Vec<Gaps> = (0..ROUNDS).map(|_| round(&mut lab, fault)).collect();
        println!("  {}: {gaps:.0?}", fault.name);
        let all = |of: fn(&Gaps) -> Duration| gaps.iter().map(of).collect::<Vec<_>>();
        let name = key(store, &format!("gap_{}", fault.name));
        figures.add_gaps(&format!("{name}_streaming"), &all(|gaps| gaps.streaming));
        figures.add_gaps(&format!("{name}_asking"), &all(|gaps| gaps.asking));
        figures.add_gaps(&name, &all(|gaps| gaps.cluster));
    }
}

/// What one fault cost.
#[derive(Debug)]
struct Gaps {
    /// The streaming client's longest silence, less the time until the route had moved where a link told of the fault.
    cluster: Duration,
    /// The streaming client's longest silence.
    streaming: Duration,
    /// The longest silence of the client that waits.
    asking: Duration,
    /// From the fault until the route had moved for the last time; zero: it stayed. (For the reader of the output.)
    #[allow(dead_code)]
    moved_after: Duration,
}

fn round(lab: &mut Lab, fault: &Fault) -> Gaps {
    lab.cluster.wait_ready(TIMEOUT).expect("the cluster mends");
    let (sequencer, follower) = (lab.sequencer(), lab.follower(None));
    let victim = if fault.sequencer { sequencer } else { follower };
    let through = if fault.silent { follower } else { victim };
    let others = lab.cluster.running().into_iter().filter(|&index| index != through);
    lab.cluster
        .router
        .prefer(std::iter::once(through).chain(others).collect());
    let moved = || lab.cluster.router.route().node == Some(through);
    lab.cluster.wait_for("the route", TIMEOUT, moved).expect("it is ready");
    let [streaming, asking] =
        [PACE, Pace::WhenBack].map(|pace| Conversation::start(guest(7), MESSAGE_BYTES, pace).expect("it answers"));
    std::thread::sleep(BEFORE);
    assert_eq!(lab.cluster.sequencer(), Some(sequencer), "nothing has happened yet");
    let struck = Instant::now();
    (fault.strike)(lab, victim);
    std::thread::sleep(fault.after);
    let moved = lab.cluster.router.route().since;
    let [streaming, asking] = [streaming, asking].map(|conversation| {
        let transcript = conversation.finish();
        let outcome = (transcript.broken.as_deref(), transcript.bytes_lost());
        assert_eq!(outcome, (None, 0), "{}: {}", fault.name, lab.cluster.describe());
        transcript
    });
    (fault.mend)(lab, victim);
    let told = !fault.silent && moved.saturating_duration_since(struck) <= ROUTING_MAX;
    Gaps {
        cluster: longest_gap(&streaming, struck, if told { moved } else { struck }),
        streaming: streaming.longest_gap(Some(struck)),
        asking: asking.longest_gap(Some(struck)),
        moved_after: moved.saturating_duration_since(struck),
    }
}

/// The longest silence that ended after the fault, without the part of it between `struck` and `moved`.
fn longest_gap(transcript: &Transcript, struck: Instant, moved: Instant) -> Duration {
    let echoes: Vec<Instant> = transcript.echoes.iter().map(|echo| echo.at).collect();
    let gaps = echoes.windows(2).filter(|pair| pair[1] >= struck).map(|pair| {
        let routing = moved.min(pair[1]).saturating_duration_since(struck.max(pair[0]));
        pair[1] - pair[0] - routing
    });
    gaps.max().expect("the conversation went on")
}
