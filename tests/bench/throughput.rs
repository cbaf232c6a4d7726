//! Bulk data over one TCP connection into the Debian guest and out of it, beside plain QEMU; what the log takes for it; and
//! what a small message and a long one wait for.
//!
//! In the guest, `dd` is given the socket: netcat moves a kilobyte a system call and would measure itself.

use std::io::{Read, Seek, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::time::{Duration, Instant};

use harness::lab::{Lab, Setup, StoreKind, debian, python};
use quorate::demo::client::{Conversation, Pace, connect};
use quorate::demo::s3::S3;
use quorate::demo::ssh;
use quorate::demo::topology::EXTERNAL;
use quorate::demo::transactions::{Client, MAIL};
use rand::Rng;

use crate::services::{GUEST, beside_qemu};
use crate::{Bound, Figures, apart};

/// Bytes of a transfer, and in MB.
const BYTES: usize = 64_000_000;
const MB: f64 = BYTES as f64 / 1e6;
/// Transfers each way; the median counts.
const ROUNDS: u16 = 5;
/// Ports of the guest's sinks, sources and echo.
pub const SINKS: u16 = 5001;
const SOURCES: u16 = 5101;
const ECHO: u16 = 5201;
/// What the log takes, and nothing else: the first checkpoint, of all memory, is larger than what is sent here. What
/// checkpoints take is measured with them (`db_mb_per_hour_*`).
pub const NO_CHECKPOINTS: &str = "\n[checkpoint]\nevery_s = 0\n";
/// Over and above a frame's payload: Ethernet, IPv4 and TCP headers (with timestamps).
const HEADERS: usize = 14 + 20 + 32;
/// Payload of a full frame.
const SEGMENT: usize = 1448;

/// The first so many long mails find the guest's programs not yet translated, and the first checkpoint under way.
const MAILS_COLD: usize = 3;
/// Those after them; the median counts.
const MAILS_WARM: usize = 9;
const MAILS_TIMEOUT: Duration = Duration::from_secs(180);
const ONE_NODE: Bound = Bound::Note("one node and PostgreSQL, which have the host to themselves");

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
    let setup = Setup {
        cluster_extra: NO_CHECKPOINTS,
        direct: true,
        ..Setup::debian_on(StoreKind::Postgres)
    };
    let (beside, qemu) = apart(|| beside_qemu(|| (beside_bulk(GUEST), transfers(GUEST))));
    figures.add(
        "echo_beside_bulk_qemu_p99_ms",
        beside.p99_ms,
        Bound::Note("on plain QEMU"),
    );
    figures.add(
        "tcp_in_qemu_mb_s",
        qemu.into,
        Bound::Note("into the guest, on plain QEMU"),
    );
    figures.add("tcp_out_qemu_mb_s", qemu.out, Bound::Note("out of it, on plain QEMU"));
    let nodes = apart(|| {
        let lab = lab_in_use(&setup);
        let speed = transfers(EXTERNAL);
        lab.assert_digests_equal();
        speed
    });
    figures.add("tcp_in_mb_s", nodes.into, Bound::AtLeast(50.0));
    figures.add(
        "tcp_in_bbr_mb_s",
        nodes.into_with_bbr,
        Bound::Note("the client uses BBR"),
    );
    figures.add("tcp_out_mb_s", nodes.out, Bound::AtLeast(90.0));
    let one = apart(|| {
        let setup = Setup {
            nodes: 1,
            store: StoreKind::Sqlite,
            ..setup.clone()
        };
        let _lab = Lab::start(&setup).expect("the benchmarks need root");
        transfers(EXTERNAL)
    });
    figures.add("tcp_in_one_node_mb_s", one.into, Bound::AtLeast(120.0));
    let note = Bound::Note("this host's disk alone, if it writes everything twice, as SQLite does");
    figures.add("disk_twice_mb_s", disk_mb_s() / 2.0, note);
    figures.add("tcp_out_one_node_mb_s", one.out, Bound::AtLeast(200.0));
    apart(|| costs(&setup, figures));
    echo_beside_bulk(&setup, figures);
    apart(|| with_two_appends(&setup, figures));
    long_mail(figures);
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
    median((0..=ROUNDS).map(round).skip(1).collect())
}

/// Whether a second append under way pays in one room.
fn with_two_appends(setup: &Setup, figures: &mut Figures) {
    let setup = Setup {
        cluster_extra: format!("{NO_CHECKPOINTS}[apart]\nappends_min = 2\n").leak(),
        ..setup.clone()
    };
    let _lab = lab_in_use(&setup);
    let note = || Bound::Note("with appends_min = 2");
    figures.add(
        "echo_beside_bulk_two_appends_p99_ms",
        beside_bulk(EXTERNAL).p99_ms,
        note(),
    );
    figures.add("tcp_in_two_appends_mb_s", transfers(EXTERNAL).into, note());
}

fn lab_in_use(setup: &Setup) -> Lab {
    let lab = Lab::start(setup).expect("the benchmarks need root and PostgreSQL");
    put_into_use(&lab);
    lab
}

/// Makes the database one that has been in use: it has files for its write-ahead log. A new one makes each when it is needed,
/// which takes 30 ms after every 16 MB.
pub fn put_into_use(lab: &Lab) {
    lab.sql("ALTER SYSTEM SET min_wal_size = '1GB'");
    lab.sql("SELECT pg_reload_conf()");
    for _ in 0..60 {
        lab.sql("SELECT pg_logical_emit_message(false, 'quorate', 'any')");
        lab.sql("SELECT pg_switch_wal()");
    }
    lab.sql("CHECKPOINT");
}

/// Transfers in turn, each with a program of its own in the guest.
fn transfers(guest: Ipv4Addr) -> Speed {
    let (mut into, mut into_with_bbr, mut out) = (Vec::new(), Vec::new(), Vec::new());
    listen(guest, 2 * ROUNDS, ROUNDS);
    for round in 0..ROUNDS {
        into.push(MB / push(at(guest, SINKS + 2 * round), CUBIC, BYTES).as_secs_f64());
        into_with_bbr.push(MB / push(at(guest, SINKS + 2 * round + 1), BBR, BYTES).as_secs_f64());
        out.push(MB / pull(at(guest, SOURCES + round)).as_secs_f64());
    }
    Speed {
        into: median(into),
        into_with_bbr: median(into_with_bbr),
        out: median(out),
    }
}

pub fn median(mut of: Vec<f64>) -> f64 {
    of.sort_unstable_by(f64::total_cmp);
    of[of.len() / 2]
}

fn at(guest: Ipv4Addr, port: u16) -> SocketAddr {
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
    let mut chunk = vec![0; 1 << 18];
    rand::rng().fill_bytes(&mut chunk); // PostgreSQL compresses what it can
    let mut stream = connect(to).expect("the guest listens");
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

fn pull(from: SocketAddr) -> Duration {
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
fn costs(setup: &Setup, figures: &mut Figures) {
    let lab = Lab::start(setup).expect("the benchmarks need root and PostgreSQL");
    listen(EXTERNAL, 1, 1);
    let before = written(&lab);
    push(at(EXTERNAL, SINKS), CUBIC, BYTES);
    let came_in = difference(written(&lab), before);
    let before = written(&lab);
    pull(at(EXTERNAL, SOURCES));
    let went_out = difference(written(&lab), before);
    for (way, written) in [("in", came_in), ("out", went_out)] {
        let per_mb = |key: &str, value: f64, note| (format!("tcp_{way}_{key}_per_mb"), value / MB, Bound::Note(note));
        for (key, value, note) in [
            per_mb("entries", written.entries, "log entries for a MB of data"),
            per_mb("db_bytes", written.entry_bytes, "bytes of these entries"),
            per_mb(
                "wal_bytes",
                written.wal_bytes,
                "written ahead by PostgreSQL, pages and all",
            ),
        ] {
            figures.add(&key, value, note);
        }
    }
    let frames = BYTES + BYTES.div_ceil(SEGMENT) * HEADERS;
    figures.add(
        "db_bytes_per_frame_byte",
        came_in.wal_bytes / frames as f64,
        Bound::AtMost(1.3),
    );
}

fn echo_beside_bulk(setup: &Setup, figures: &mut Figures) {
    let [beside, alone] = [setup.nodes, 1].map(|nodes| {
        apart(|| {
            let _lab = lab_in_use(&Setup { nodes, ..setup.clone() });
            beside_bulk(EXTERNAL)
        })
    });
    figures.add(
        "tcp_in_beside_echo_mb_s",
        beside.mb_s,
        Bound::Note("the upload gives way"),
    );
    let note = Bound::Note("beside an upload that sends all it can");
    figures.add("echo_beside_bulk_p50_ms", beside.p50_ms, note);
    figures.add("echo_beside_bulk_p99_ms", beside.p99_ms, Bound::AtMost(5.0));
    figures.add("echo_beside_bulk_one_node_p99_ms", alone.p99_ms, ONE_NODE);
    figures.add("tcp_in_beside_echo_one_node_mb_s", alone.mb_s, ONE_NODE);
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
    let [mails, alone] = [3, 1].map(|nodes| apart(|| mails_ms(nodes)));
    println!("  mails, ms with three nodes and with one: {mails:.0?} {alone:.0?}");
    let warm = |all: &[f64]| median(all[MAILS_COLD..].to_vec());
    figures.add("mail_5mb_ms", warm(&mails), Bound::AtMost(1200.0));
    figures.add("mail_5mb_first_ms", mails[0], Bound::Note("the first after the boot"));
    figures.add("mail_5mb_one_node_ms", warm(&alone), ONE_NODE);
}

/// The times of messages of 5 MB, one after the other, as fast as the guest takes them.
fn mails_ms(nodes: usize) -> Vec<f64> {
    let client = MAIL.replace("CHUNK_PAUSE_S = 0.005", "CHUNK_PAUSE_S = 0");
    assert_ne!(client, MAIL, "the client pauses, for the demo");
    const MESSAGE_BYTES: &str = "5000000";
    let setup = Setup {
        nodes,
        direct: true,
        ..Setup::debian_on(StoreKind::Postgres)
    };
    let lab = lab_in_use(&setup);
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
