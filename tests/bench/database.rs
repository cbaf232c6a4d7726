//! The database itself: a host of it that hangs, what encryption costs, and how fast what is old goes.

use std::future::ready;
use std::time::{Duration, Instant};

use harness::lab::{Lab, Setup, StoreKind, TIMEOUT as LAB_TIMEOUT};
use harness::large::{self, CHECKPOINTS, CONTENT_BYTES, ENTRY_BYTES, Size};
use harness::postgres::{Options, Postgres};
use quorate_protocol::log::{Appended, Entry, Grant, Index, Log, Term};
use quorate_store::{AnyLog, Missing, Removal, TIMEOUT, migrate, open};

use crate::{Figures, apart, median};

/// The busiest host hangs this often.
const ROUNDS: usize = 5;
/// How long one hangs.
const HANGS: Duration = Duration::from_secs(4);
/// Appends in a row on each connection, and how often they take turns.
const APPENDS: u64 = 200;
const TURNS: u64 = 10;
/// What is removed: a tenth of a checkpoint of 800 MB, and the log before it.
const SIZE: Size = Size {
    blocks: 200_000,
    changed: 20_000,
};

pub fn measure(figures: &mut Figures) {
    let gaps = apart(gateway_hangs);
    figures.add("rounds_database", ROUNDS as f64);
    figures.add_gaps("gap_database_gateway", &gaps);
    let runtime = tokio::runtime::Runtime::new().expect("threads can be made");
    figures.add("trim_mb_s", runtime.block_on(removal()));
}

pub fn measure_tls(figures: &mut Figures) {
    let runtime = tokio::runtime::Runtime::new().expect("threads can be made");
    let [plain, encrypted, ratio] = runtime.block_on(appends());
    figures.add("append_tcp_p50_ms", plain);
    figures.add("append_tls_p50_ms", encrypted);
    figures.add("append_tls_ratio", ratio);
}

/// One of three hosts of the database hangs with all its connections while a client talks: its longest wait in each round.
fn gateway_hangs() -> Vec<Duration> {
    let lab = Lab::start(&Setup::on(StoreKind::Hosts)).expect("the benchmarks need root and PostgreSQL");
    let round = |_| {
        let conversation = lab.converse();
        let host = lab.busiest_host();
        lab.gateways[host].set_silent(true);
        std::thread::sleep(HANGS);
        lab.gateways[host].set_silent(false);
        lab.cluster.wait_ready(LAB_TIMEOUT).expect("the cluster mends");
        let transcript = conversation.finish();
        assert_eq!((transcript.broken.as_deref(), transcript.bytes_lost()), (None, 0));
        transcript.longest_gap(None)
    };
    (0..ROUNDS).map(round).collect()
}

fn genesis() -> Entry {
    Entry::genesis([7; 32], quorate_protocol::log::AgreedTime(1))
}

/// Appends entries in a row, and returns the median time in ms.
async fn append(log: &AnyLog, last: &mut Entry) -> f64 {
    let mut times = Vec::new();
    for _ in 0..APPENDS {
        let until = last.grant.until;
        let next = Entry::after(
            &*last,
            Term(1),
            u128::from(last.index.0) + 1,
            vec![],
            Grant { ticks: 1, until },
        );
        let begun = Instant::now();
        assert_eq!(log.append(next.to_row()).await, Ok(Appended::Committed));
        times.push(begun.elapsed().as_secs_f64() * 1000.0);
        *last = next;
    }
    median(times)
}

/// Median append in ms, over TCP and over TCP with TLS, in turns; and the median of the turns' ratios.
async fn appends() -> [f64; 3] {
    let options = Options {
        listen: vec!["127.0.0.1".to_owned()],
        tls: Some("IP:127.0.0.1".to_owned()),
        ..Options::default()
    };
    let postgres = Postgres::start_or_skip(options).expect("the benchmarks need PostgreSQL");
    postgres.psql("CREATE ROLE plain SUPERUSER LOGIN").expect("we may");
    migrate(&postgres.url(), TIMEOUT).await.expect("it answers");
    let plain = postgres.tcp_url("127.0.0.1").replace("postgres@", "plain@");
    let encrypted = format!("{}&sslmode=verify-full", postgres.tls_url("127.0.0.1"));
    let mut ways = Vec::new();
    for (url, name) in [(plain, "plain"), (encrypted, "encrypted")] {
        let log = open(&url, name, TIMEOUT, Missing::Create).await.expect("it answers");
        let first = genesis();
        log.genesis(first.to_row()).await.expect("it answers");
        let barrier = Entry::after(&first, Term(1), 1, vec![], first.grant);
        assert_eq!(log.barrier(barrier.to_row()).await, Ok(Appended::Committed));
        ways.push((log, barrier, Vec::new()));
    }
    for _ in 0..TURNS {
        for (log, last, times) in &mut ways {
            times.push(append(log, last).await);
        }
    }
    let [(_, _, plain), (_, _, encrypted)] = <[_; 2]>::try_from(ways).expect("two");
    let ratios = encrypted
        .iter()
        .zip(&plain)
        .map(|(encrypted, plain)| encrypted / plain)
        .collect();
    [plain, encrypted, ratios].map(median)
}

/// Megabytes a second.
async fn removal() -> f64 {
    let options = Options {
        settings: large::settings(),
        ..Options::default()
    };
    let postgres = Postgres::start_or_skip(options).expect("the benchmarks need PostgreSQL");
    migrate(&postgres.url(), TIMEOUT).await.expect("it answers");
    let log = open(&postgres.url(), "large", TIMEOUT, Missing::Create)
        .await
        .expect("it answers");
    log.genesis(genesis().to_row()).await.expect("it answers");
    large::fill(&postgres, "large", SIZE);
    let newest = CHECKPOINTS[1];
    let begun = Instant::now();
    let all = Removal::default()
        .run(&log, Index(newest), usize::MAX, |_| ready(()))
        .await;
    assert_eq!(all, Ok(true));
    let bytes = SIZE.changed * CONTENT_BYTES + newest * ENTRY_BYTES;
    bytes as f64 / 1e6 / begun.elapsed().as_secs_f64()
}
