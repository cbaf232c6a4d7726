//! How long a streaming client waits when the floating address moves, with three hosts on one switch and default settings.
//!
//! `switch_gap_*_ms` is the longest silence of a client that sends every 5 ms. `switch_gap_*_receiving_ms` is that of a client that
//! downloads: it only acknowledges, so nothing but the guest's packets can end a silence. Each has rounds of its own, and nothing is
//! taken off.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use harness::lab::{Lab, Setup, StoreKind, TIMEOUT};
use quorate_demo::topology::inside;
use socket2::{Domain, Socket, Type};

use crate::Figures;
use crate::over_release::{self, Program};

/// Each fault this often for each client.
const ROUNDS: usize = 5;
/// Traffic before each fault, and after it.
const BEFORE: Duration = Duration::from_secs(1);
const AFTER: Duration = Duration::from_secs(2);
/// A small window paces the download, which would otherwise take all cores.
const RECEIVE_BUFFER_BYTES: usize = 8192;

/// What happens to the speaker, and how it is mended.
struct Fault {
    name: &'static str,
    strike: fn(&mut Lab, usize),
    mend: fn(&mut Lab, usize),
}

const FAULTS: [Fault; 2] = [
    Fault {
        name: "drained",
        strike: |lab, speaker| drop(lab.prints(speaker, &["node", "drain"])),
        mend: |lab, speaker| drop(lab.prints(speaker, &["node", "undrain"])),
    },
    Fault {
        name: "powered_off",
        strike: Lab::power_off,
        mend: Lab::power_on,
    },
];

/// Talks to the guest while a fault strikes a node, and returns its longest gap.
type Client = fn(&mut Lab, &Fault, usize) -> Duration;

pub fn measure(figures: &mut Figures) {
    over_release::measure(figures, side);
}

fn side(figures: &mut Figures, program: Program) {
    let setup = Setup::floating(StoreKind::Postgres).with_release(program);
    let mut lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    figures.add("rounds_switch", ROUNDS as f64);
    for fault in &FAULTS {
        for (suffix, client) in [("", sending as Client), ("_receiving", receiving)] {
            let round = |_| {
                let speaker = lab.speaker();
                let gap = client(&mut lab, fault, speaker);
                (fault.mend)(&mut lab, speaker);
                lab.wait_answering();
                gap
            };
            let gaps: Vec<Duration> = (0..ROUNDS).map(round).collect();
            println!("  {}: {gaps:.0?}", fault.name);
            figures.add_gaps(&format!("switch_gap_{}{suffix}", fault.name), &gaps);
        }
    }
    lab.assert_digests_equal();
}

fn sending(lab: &mut Lab, fault: &Fault, speaker: usize) -> Duration {
    let conversation = lab.converse();
    std::thread::sleep(BEFORE);
    let struck = Instant::now();
    (fault.strike)(lab, speaker);
    std::thread::sleep(AFTER);
    let transcript = conversation.finish();
    let outcome = (transcript.broken.as_deref(), transcript.bytes_lost());
    assert_eq!(outcome, (None, 0), "{}: {}", fault.name, lab.cluster.describe());
    transcript.longest_gap(Some(struck))
}

fn receiving(lab: &mut Lab, fault: &Fault, speaker: usize) -> Duration {
    let web = lab.guest(80);
    let (struck, arrivals) = std::thread::scope(|scope| {
        let download = scope.spawn(|| download(web, BEFORE + AFTER));
        std::thread::sleep(BEFORE);
        let struck = Instant::now();
        (fault.strike)(lab, speaker);
        (struck, download.join().expect("the download goes on"))
    });
    let gaps = arrivals.windows(2).filter(|pair| pair[1] >= struck);
    gaps.map(|pair| pair[1] - pair[0])
        .max()
        .expect("data came after the fault")
}

/// When data arrived. The last arrival is after `time`, so a silence at the end counts in full.
fn download(from: SocketAddr, time: Duration) -> Vec<Instant> {
    let socket = inside("client", || Socket::new(Domain::IPV4, Type::STREAM, None)).unwrap();
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.connect_timeout(&from.into(), TIMEOUT).unwrap();
    let mut stream = TcpStream::from(socket);
    stream
        .write_all(b"GET /stream?bytes=1000000000 HTTP/1.1\r\nHost: guest\r\n\r\n")
        .unwrap();
    let (until, mut arrivals, mut buffer) = (Instant::now() + time, Vec::new(), vec![0; 1 << 16]);
    while arrivals.last().is_none_or(|last| *last < until) {
        assert_ne!(stream.read(&mut buffer).unwrap(), 0, "the guest closed the connection");
        arrivals.push(Instant::now());
    }
    arrivals
}
