//! What it costs to have the machine in the database, and what that brings: coming back, going back, being found wrong.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use harness::flip::flip_bits;
use harness::lab::{Lab, Setup, TIMEOUT};
use harness::terminal::Terminal;
use quorate_demo::client::{Conversation, Pace};
use quorate_demo::topology::EXTERNAL;
use quorate_node::admin::Status;

use crate::over_release::{self, Program};
use crate::services::{search, search_at_most, serve};
use crate::throughput::{ECHO, at, listen};
use crate::{Figures, apart, median, setups};

/// For the peer of a cluster with checkpoints, and for a replay, which needs a log that nobody has trimmed.
const NEVER: &str = "\n[checkpoint]\nevery_s = 0\n";
/// Measured time of an idle guest, and of one that computes: three checkpoints.
const TIME: Duration = Duration::from_secs(30);
/// The benchmark asks for checkpoints, because none need be due in that time.
const CHECKPOINT_EVERY_S: usize = 10;
const ROUNDS: usize = 3;
/// A client makes all releases append equally often. Otherwise their windows cover different times, with or without the node's start.
const MESSAGE_EVERY: Duration = Duration::from_millis(5);
const MESSAGE_BYTES: usize = 64;
/// Searches a second in a log that is replayed: a busy directory, but not as many as this host can do.
const REPLAYED_PER_S: f64 = 200.0;
const MB: f64 = 1e6;
const BLOCK_BYTES: f64 = 4096.0;

pub fn measure(figures: &mut Figures) {
    apart(|| pauses_and_returns(figures));
    figures.medians("checkpoints", ROUNDS, |round| {
        let without = apart(|| busy(NEVER, None));
        over_release::measure(round, |side, program| {
            let with = busy("", program);
            let between = with.speed(|second| !second.storing);
            let slowdown_percent = |speed: f64| (1.0 - speed / between) * 100.0;
            let storing = with.speed(|second| second.storing);
            side.add("checkpoint_ticks_per_s", with.speed(|_| true));
            side.add("checkpoint_slowdown_percent", slowdown_percent(with.speed(|_| true)));
            side.add("checkpoint_storing_slowdown_percent", slowdown_percent(storing));
            side.add("checkpoint_append_p99_ms", with.append_p99_us / 1000.0);
            side.add(
                "checkpoint_append_p50_ratio",
                with.append_p50_us / without.append_p50_us,
            );
            side.add(
                "checkpoint_append_p99_ratio",
                with.append_p99_us / without.append_p99_us,
            );
        });
    });
    figures.add("replay_ratio", apart(replay_ratio));
}

pub fn measure_eviction(figures: &mut Figures) {
    figures.medians("evict", 3, |round| round.add("evict_s", eviction_s()));
}

/// The directory's address.
fn directory() -> Ipv4Addr {
    harness::lab::guest(389).ip().to_string().parse().expect("an address")
}

fn debian(cluster_extra: &'static str, program: Program) -> Lab {
    let setup = Setup {
        cluster_extra,
        ..setups::debian().with_release(program)
    };
    Lab::start(&setup).expect("the benchmarks need root and PostgreSQL")
}

/// How long the guest has run, at least, when a node is lost.
fn ran() -> Duration {
    let seconds = std::env::var("QUORATE_BENCH_RAN_S").map(|text| text.parse().expect("a number of seconds"));
    Duration::from_secs(seconds.unwrap_or(0))
}

fn statuses(lab: &Lab) -> Vec<Status> {
    let running = lab.cluster.running().into_iter();
    running.filter_map(|index| lab.cluster.status(index)).collect()
}

/// Pauses and appends while the directory is searched, the database's bytes, and how soon a node is back.
fn pauses_and_returns(figures: &mut Figures) {
    let mut lab = debian("", None);
    let begun = Instant::now();
    let wal = |lab: &Lab| -> f64 {
        let answer = lab.sql("SELECT pg_current_wal_lsn() - '0/0'");
        answer.trim().parse().expect("a number")
    };
    std::thread::sleep(Duration::from_secs(5));
    let (before, start) = (wal(&lab), Instant::now());
    std::thread::sleep(TIME);
    let mb_s = |bytes: f64, time: Duration| bytes / MB / time.as_secs_f64();
    figures.add("wal_idle_mb_s", mb_s(wal(&lab) - before, start.elapsed()));
    let (before, start) = (wal(&lab), Instant::now());
    let served = serve(search(directory()));
    figures.add("wal_ldap_mb_s", mb_s(wal(&lab) - before, start.elapsed()));
    figures.add("checkpoint_ldap_p50_ms", served.p50_ms);
    let statuses = statuses(&lab);
    let longest = statuses.iter().map(|status| status.snapshots.pause_max_us).max();
    let usual = statuses.iter().map(|status| status.snapshots.pause_p50_us).max();
    figures.add("checkpoint_pause_p50_ms", usual.unwrap_or_default() as f64 / 1000.0);
    figures.add("checkpoint_first_pause_ms", longest.unwrap_or_default() as f64 / 1000.0);
    let pause = usual.unwrap_or_default() as f64 / 1000.0;
    figures.add("checkpoint_pause_ms", pause);
    let stored = statuses.iter().find(|status| status.snapshots.stored > 0);
    let stored = stored.expect("one of them stores").snapshots;
    figures.add(
        "checkpoint_mb_s",
        stored.stored_blocks as f64 * BLOCK_BYTES / MB / (stored.stored_ms as f64 / 1000.0),
    );
    std::thread::sleep(ran().saturating_sub(begun.elapsed()));
    let rejoin_s = |_| {
        let victim = lab.follower(None);
        lab.cluster.kill(victim);
        std::thread::sleep(Duration::from_secs(5));
        let start = Instant::now();
        lab.cluster.start_node(victim).expect("it started before");
        lab.cluster.wait_ready(TIMEOUT).expect("it comes back");
        start.elapsed().as_secs_f64()
    };
    figures.add("rejoin_s", median((0..ROUNDS).map(rejoin_s).collect()));
    lab.assert_digests_equal();
}

/// A guest that computes.
struct Busy {
    seconds: Vec<Second>,
    /// The highest of all windows.
    append_p50_us: f64,
    append_p99_us: f64,
}

/// One of its seconds.
struct Second {
    /// Instructions.
    ticks: f64,
    length: Duration,
    /// Whether a checkpoint was taken or stored in it.
    storing: bool,
}

impl Busy {
    /// Instructions a second, in the seconds that count. Both kinds are from one run and a few seconds apart: two runs of
    /// the same machine differ by more than a checkpoint costs.
    fn speed(&self, counts: impl Fn(&Second) -> bool) -> f64 {
        let counted = || self.seconds.iter().filter(|second| counts(second));
        let length: Duration = counted().map(|second| second.length).sum();
        counted().map(|second| second.ticks).sum::<f64>() / length.as_secs_f64()
    }
}

fn busy(cluster_extra: &'static str, program: Program) -> Busy {
    let lab = debian(cluster_extra, program);
    let mut shell = Terminal::open(&lab, 0);
    shell.log_in();
    listen(EXTERNAL, 0, 0);
    // It computes, and writes memory: 16 MiB again and again.
    shell.type_in("(while :; do head -c 16000000 /dev/zero | md5sum; done) >/dev/null &\r");
    std::thread::sleep(Duration::from_secs(3));
    let conversation = Conversation::start(at(EXTERNAL, ECHO), MESSAGE_BYTES, Pace::Every(MESSAGE_EVERY));
    let (conversation, sequencer) = (conversation.expect("the guest answers"), lab.sequencer());
    let status = || lab.cluster.status(sequencer).expect("it answers");
    let (first, start) = (status(), Instant::now());
    let (mut seconds, mut stored, mut windows) = (Vec::new(), BTreeMap::new(), Vec::new());
    let (mut before, mut since) = (first.executed, start);
    let has_checkpoints = cluster_extra != NEVER;
    while since - start < TIME {
        if has_checkpoints && seconds.len() % CHECKPOINT_EVERY_S == 1 {
            lab.wish_checkpoint();
        }
        std::thread::sleep(Duration::from_secs(1));
        let (now, at) = (status(), Instant::now());
        seconds.push((since, at, (now.executed - before) as f64));
        (before, since) = (now.executed, at);
        if now.committed - first.committed >= quorate_node::admin::PERCENTILE_SAMPLES as u64 || at - start >= TIME {
            windows.push([now.append_p50_us, now.append_p99_us]);
        }
        for snapshots in statuses(&lab).into_iter().map(|status| status.snapshots) {
            let took = Duration::from_millis(snapshots.stored_ms) + Duration::from_micros(snapshots.pause_max_us);
            stored
                .entry(snapshots.stored)
                .or_insert((at - took.min(at - start), at));
        }
    }
    stored.remove(&0);
    assert!(!has_checkpoints || stored.len() > 1, "no checkpoint was stored");
    let storing = |from, to| stored.values().any(|&(begun, ended)| begun < to && from < ended);
    let seconds = seconds.into_iter().map(|(from, to, ticks)| Second {
        ticks,
        length: to - from,
        storing: storing(from, to),
    });
    drop(conversation.finish());
    let [append_p50_us, append_p99_us] = [0, 1].map(|percentile| {
        let highest = windows.iter().map(|window| window[percentile]).max();
        highest.expect("the last second has one") as f64
    });
    Busy {
        seconds: seconds.collect(),
        append_p50_us,
        append_p99_us,
    }
}

/// Agreed time that an offline replay runs through in a second, over a log in which the directory was searched so often.
fn replay_ratio() -> f64 {
    let mut lab = debian(NEVER, None);
    serve(search_at_most(REPLAYED_PER_S, directory()));
    let before = lab.cluster.status(lab.sequencer()).expect("it answers");
    for index in lab.cluster.running() {
        lab.cluster.kill(index);
    }
    let to = before.applied.to_string();
    let begun = lab.sql("SELECT pos FROM log ORDER BY pos LIMIT 1");
    assert_eq!(begun.trim(), "0", "nothing was trimmed");
    let start = Instant::now();
    lab.prints(0, &["replay", "--to", &to]);
    let took = start.elapsed();
    let uptime_s = before.uptime_ms as f64 / 1000.0;
    uptime_s / took.as_secs_f64()
}

/// From a bit that turned over to the others' word that the node is out.
fn eviction_s() -> f64 {
    let lab = debian("", None);
    let victim = lab.follower(None);
    let sequencer = lab.sequencer();
    flip_bits(lab.cluster.pid(victim).expect("it runs"));
    let start = Instant::now();
    lab.cluster
        .wait_for("the node to be put out", TIMEOUT, || {
            lab.log(sequencer).contains("evicted")
        })
        .expect("it is found");
    start.elapsed().as_secs_f64()
}
