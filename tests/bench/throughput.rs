//! Bulk data over one TCP connection into the Debian guest and out of it, beside plain QEMU; what the log takes for it; and
//! what a small message and a long one wait for.
//!
//! In the guest, `dd` is given the socket: netcat moves a kilobyte a system call and would measure itself.

use std::io::{Read, Seek, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::time::{Duration, Instant};

use harness::lab::{Lab, Setup, StoreKind, debian, python};
use quorate_demo::client::{Conversation, Pace, connect};
use quorate_demo::s3::S3;
use quorate_demo::ssh;
use quorate_demo::topology::EXTERNAL;
use quorate_demo::transactions::{Client, MAIL};
use rand::Rng;

use crate::over_release::{Program, latest_program};
use crate::services::{GUEST, beside_qemu};
use crate::turns::{Turn, in_turns};
use crate::{Figures, apart, median, setups};

/// Bytes of a transfer, and in MB.
pub const BYTES: usize = 64_000_000;
const MB: f64 = BYTES as f64 / 1e6;
/// Each has a new QEMU and a new cluster.
const ROUNDS: usize = 3;
const NODES: usize = 3;
/// Transfers each way in a round. Their times add up, so that those which meet a checkpoint count, too.
const TRANSFERS: u16 = 5;
/// Ports of the guest's sinks, sources and echo.
pub const SINKS: u16 = 5001;
pub const SOURCES: u16 = 5101;
const ECHO: u16 = 5201;
/// Only for counting what the log takes: checkpoints would trim its rows, and add their own bytes. No speed is measured with it.
const NO_CHECKPOINTS: &str = "\n[checkpoint]\nevery_s = 0\n";
/// Over and above a frame's payload: Ethernet, IPv4 and TCP headers (with timestamps).
const HEADERS: usize = 14 + 20 + 32;
/// Payload of a full frame.
const SEGMENT: usize = 1448;

/// The first so many long mails find the guest's programs not yet translated, and the first checkpoint under way.
const MAILS_COLD: usize = 3;
/// Those after them; the median counts.
const MAILS_WARM: usize = 9;
const MAILS_TIMEOUT: Duration = Duration::from_secs(180);

/// Congestion controls of the client (Linux' names).
pub const CUBIC: &str = "cubic";
const BBR: &str = "bbr";

/// What the log holds.
#[derive(Clone, Copy)]
struct Written {
    entries: f64,
    entry_bytes: f64,
    /// Everything the database wrote first of all: its write-ahead log.
    wal_bytes: f64,
}

/// MB a second.
struct Speed {
    into: f64,
    into_with_bbr: f64,
    out: f64,
}

pub fn measure(figures: &mut Figures) {
    figures.medians("throughput", ROUNDS, round);
    let one_node = Setup {
        nodes: 1,
        ..setups::debian()
    };
    let one = apart(|| {
        let _lab = start(&Setup {
            store: StoreKind::Sqlite,
            ..one_node.clone()
        });
        transfers(EXTERNAL, |_| ())
    });
    figures.add("tcp_in_one_node_mb_s", one.into);
    figures.add("tcp_out_one_node_mb_s", one.out);
    figures.add("disk_twice_mb_s", disk_mb_s() / 2.0); // SQLite writes everything twice
    let alone = apart(|| {
        let _lab = start(&one_node);
        beside_bulk(EXTERNAL)
    });
    figures.add("echo_beside_bulk_one_node_p99_ms", alone.p99_ms);
    figures.add("tcp_in_beside_echo_one_node_mb_s", alone.mb_s);
    apart(|| costs(figures));
    long_mail(figures);
}

/// Plain QEMU, and then three nodes of this build in turns with three of the latest release.
fn round(figures: &mut Figures) {
    let (qemu_beside, qemu) = apart(|| beside_qemu(|| (beside_bulk(GUEST), transfers(GUEST, |_| ()))));
    let three_nodes = |program: Program, turn: &Turn| {
        let lab = start(&Setup {
            program,
            ..setups::debian()
        });
        // The way through a follower is longer, and the sides must not differ in their ways.
        let enter_at_next_node = |number: u16| {
            turn.pass();
            lab.prefer((lab.sequencer() + usize::from(number)) % NODES);
        };
        lab.prefer(lab.follower(None));
        let measured = (beside_bulk(EXTERNAL), transfers(EXTERNAL, enter_at_next_node));
        lab.assert_digests_equal();
        measured
    };
    let of_release = |turn: &Turn| three_nodes(Some(latest_program()), turn);
    let [(beside, nodes), (_, released)] = in_turns([&|turn| three_nodes(None, turn), &of_release]);
    for (way, own, released, qemu) in [
        ("in", nodes.into, released.into, qemu.into),
        ("out", nodes.out, released.out, qemu.out),
    ] {
        figures.add(&format!("tcp_{way}_mb_s"), own);
        figures.add(&format!("tcp_{way}_mb_s_over_release"), own / released);
        figures.add(&format!("tcp_{way}_qemu_mb_s"), qemu);
        figures.add(&format!("tcp_{way}_over_qemu"), own / qemu);
    }
    figures.add("tcp_in_bbr_mb_s", nodes.into_with_bbr);
    figures.add("tcp_in_beside_echo_mb_s", beside.mb_s);
    figures.add("echo_beside_bulk_p50_ms", beside.p50_ms);
    figures.add("echo_beside_bulk_p99_ms", beside.p99_ms);
    figures.add("echo_beside_bulk_qemu_p99_ms", qemu_beside.p99_ms);
    figures.add("echo_beside_bulk_p99_over_qemu", beside.p99_ms / qemu_beside.p99_ms);
}

fn start(setup: &Setup) -> Lab {
    Lab::start(setup).expect("the benchmarks need root and PostgreSQL")
}

/// Pieces as long as a full entry, each synchronized, over a file that exists.
fn disk_mb_s() -> f64 {
    let (mut file, mut piece) = (tempfile::tempfile().unwrap(), vec![0; 768 << 10]);
    rand::rng().fill_bytes(&mut piece);
    let pieces = BYTES / piece.len();
    let round = |_| {
        let start = Instant::now();
        file.rewind().unwrap();
        for _ in 0..pieces {
            file.write_all(&piece).and_then(|()| file.sync_data()).unwrap();
        }
        (pieces * piece.len()) as f64 / 1e6 / start.elapsed().as_secs_f64()
    };
    median((0..=TRANSFERS).map(round).skip(1).collect())
}

/// Transfers in turn, each with a program of its own in the guest. `prepare` gets the number of the next transfers.
fn transfers(guest: Ipv4Addr, prepare: impl Fn(u16)) -> Speed {
    listen(guest, 2 * TRANSFERS, TRANSFERS);
    let each_way = |number: u16| {
        prepare(number);
        [
            push(at(guest, SINKS + 2 * number), CUBIC, BYTES),
            push(at(guest, SINKS + 2 * number + 1), BBR, BYTES),
            pull(at(guest, SOURCES + number)),
        ]
    };
    let times = Vec::from_iter((0..TRANSFERS).map(each_way));
    println!("  transfers in, in with BBR, and out: {times:.2?}");
    let [into, into_with_bbr, out] = [0, 1, 2].map(|way| {
        let time: Duration = times.iter().map(|of_turn| of_turn[way]).sum();
        MB * f64::from(TRANSFERS) / time.as_secs_f64()
    });
    Speed {
        into,
        into_with_bbr,
        out,
    }
}

pub fn at(guest: Ipv4Addr, port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(guest), port)
}

/// Starts so many sinks and sources in the guest, and an echo.
pub fn listen(guest: Ipv4Addr, sinks: u16, sources: u16) {
    let serve =
        |port: u16, program: &str| format!("busybox nc -l -p {port} -e {program} >/dev/null 2>&1 </dev/null &\n");
    let sink = |number| serve(SINKS + number, "/bin/dd of=/dev/null bs=262144");
    let source = |number| {
        let blocks = BYTES / 250_000;
        serve(
            SOURCES + number,
            &format!("/bin/dd if=/dev/zero bs=250000 count={blocks}"),
        )
    };
    let mut script: String = (0..sinks).map(sink).chain((0..sources).map(source)).collect();
    script += &serve(ECHO, "/bin/cat");
    let count = sinks + sources + 1;
    // The guest's table of sockets: ports 5001 to 5201 are 1389 to 1451.
    script += &format!(
        "until [ $(grep -cE ':1[34][0-9A-F]{{2}} 0*:0000 0A' /proc/net/tcp6) -ge {count} ]; do sleep 0.1; done"
    );
    ssh::run_at(guest, &debian().ssh_key(), &script).expect("the guest takes commands");
}

/// Sends `bytes` and waits until the guest has read them: it closes the connection then.
pub fn push(to: SocketAddr, congestion: &str, bytes: usize) -> Duration {
    let mut stream = connect(to).expect("the guest listens");
    let mut chunk = vec![0; 1 << 18];
    rand::rng().fill_bytes(&mut chunk); // PostgreSQL compresses what it can
    let socket = socket2::SockRef::from(&stream);
    socket
        .set_tcp_congestion(congestion.as_bytes())
        .expect("this kernel has it");
    let start = Instant::now();
    let mut left = bytes;
    while left > 0 {
        let length = left.min(chunk.len());
        stream.write_all(&chunk[..length]).expect("the guest takes it");
        left -= length;
    }
    stream.shutdown(Shutdown::Write).expect("the connection is open");
    let end = stream.read_to_end(&mut Vec::new());
    end.expect("the guest closes it");
    start.elapsed()
}

pub fn pull(from: SocketAddr) -> Duration {
    let mut stream = connect(from).expect("the guest listens");
    let (start, mut count, mut buffer) = (Instant::now(), 0, vec![0; 1 << 18]);
    loop {
        match stream.read(&mut buffer).expect("the guest sends") {
            0 => break,
            more => count += more,
        }
    }
    assert!(count >= BYTES, "the guest sent {count} bytes");
    start.elapsed()
}

/// What the log takes for a transfer each way.
fn costs(figures: &mut Figures) {
    let lab = start(&Setup {
        cluster_extra: NO_CHECKPOINTS,
        ..setups::debian()
    });
    listen(EXTERNAL, 1, 1);
    let before = written(&lab);
    push(at(EXTERNAL, SINKS), CUBIC, BYTES);
    let came_in = difference(written(&lab), before);
    let before = written(&lab);
    pull(at(EXTERNAL, SOURCES));
    let went_out = difference(written(&lab), before);
    for (way, written) in [("in", came_in), ("out", went_out)] {
        figures.add(&format!("tcp_{way}_entries_per_mb"), written.entries / MB);
        figures.add(&format!("tcp_{way}_db_bytes_per_mb"), written.entry_bytes / MB);
        figures.add(&format!("tcp_{way}_wal_bytes_per_mb"), written.wal_bytes / MB);
    }
    let frames = BYTES + BYTES.div_ceil(SEGMENT) * HEADERS;
    figures.add("db_bytes_per_frame_byte", came_in.wal_bytes / frames as f64);
}

/// The speed of an upload, and the round trips of small messages beside it.
struct Beside {
    mb_s: f64,
    p50_ms: f64,
    p99_ms: f64,
}

/// One client sends as much as it can; another one waits for an answer to each small message.
fn beside_bulk(guest: Ipv4Addr) -> Beside {
    const MESSAGE_BYTES: usize = 64;
    listen(guest, 1, 0);
    let start = Instant::now();
    let ((median, worst), end) = std::thread::scope(|scope| {
        let bulk = scope.spawn(|| apart_push(at(guest, SINKS), 4 * BYTES));
        std::thread::sleep(Duration::from_millis(300)); // past the connection's slow start
        let conversation = Conversation::start(at(guest, ECHO), MESSAGE_BYTES, Pace::WhenBack);
        let conversation = conversation.expect("the guest answers");
        let end = bulk.join().expect("the transfer ends");
        let trips = conversation.finish().round_trips(Some(end));
        (trips.expect("messages came back"), end)
    });
    Beside {
        mb_s: 4.0 * MB / (end - start).as_secs_f64(),
        p50_ms: median.as_secs_f64() * 1e3,
        p99_ms: worst.as_secs_f64() * 1e3,
    }
}

/// When it ended.
fn apart_push(to: SocketAddr, bytes: usize) -> Instant {
    push(to, CUBIC, bytes);
    Instant::now()
}

fn long_mail(figures: &mut Figures) {
    let [mails, alone] = [NODES, 1].map(|nodes| apart(|| mails_ms(nodes)));
    println!("  mails, ms with three nodes and with one: {mails:.0?} {alone:.0?}");
    let warm = |all: &[f64]| median(all[MAILS_COLD..].to_vec());
    figures.add("rounds_mail_5mb", (mails.len() - MAILS_COLD) as f64);
    figures.add("mail_5mb_ms", warm(&mails));
    figures.add("mail_5mb_first_ms", mails[0]);
    figures.add("mail_5mb_one_node_ms", warm(&alone));
}

/// The times of messages of 5 MB, one after the other, as fast as the guest takes them.
fn mails_ms(nodes: usize) -> Vec<f64> {
    let client = MAIL.replace("CHUNK_PAUSE_S = 0.005", "CHUNK_PAUSE_S = 0");
    assert_ne!(client, MAIL, "the client pauses, for the demo");
    const MESSAGE_BYTES: &str = "5000000";
    let setup = Setup {
        nodes,
        ..setups::debian()
    };
    let lab = start(&setup);
    let _server = S3::start(&python()).expect("the S3 server starts");
    let host = EXTERNAL.to_string();
    let arguments = [&host, "25", "a@client.example", "b@example.org", MESSAGE_BYTES];
    let client = Client::start(&python(), &client, &arguments).expect("the client starts");
    let is_over = || client.done() >= MAILS_COLD + MAILS_WARM || !client.alive();
    lab.cluster.wait_for("the mails", MAILS_TIMEOUT, is_over).unwrap();
    let transcript = client.finish();
    assert!(transcript.broken().is_none(), "the client broke: {transcript:?}");
    transcript.done().map(|(_, ms)| ms).collect()
}

fn written(lab: &Lab) -> Written {
    let answer = lab.sql("SELECT count(*), sum(length(entry)), pg_current_wal_lsn() - '0/0' FROM log");
    let numbers: Vec<f64> = answer.split('|').filter_map(|number| number.parse().ok()).collect();
    let [entries, entry_bytes, wal_bytes] = numbers[..] else {
        panic!("PostgreSQL answered {answer:?}");
    };
    Written {
        entries,
        entry_bytes,
        wal_bytes,
    }
}

fn difference(after: Written, before: Written) -> Written {
    Written {
        entries: after.entries - before.entries,
        entry_bytes: after.entry_bytes - before.entry_bytes,
        wal_bytes: after.wal_bytes - before.wal_bytes,
    }
}
