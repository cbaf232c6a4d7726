//! Uploads into Debian: with one node beside plain QEMU, and one of two minutes that the guest writes to its disk.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown};
use std::time::{Duration, Instant};

use harness::lab::{GuestKind, Lab, Setup, TIMEOUT, debian};
use quorate_demo::client::connect;
use quorate_demo::ssh;
use quorate_demo::topology::EXTERNAL;
use rand::Rng;

use crate::services::{GUEST, beside_qemu};
use crate::throughput::{BYTES, CUBIC, SINKS, at, listen, push, start};
use crate::turns::{Turn, in_turns, median_ratio};
use crate::{Figures, median, setups};

const ROUNDS: u16 = 5;
const ROUND_BYTES: usize = 3 * BYTES;
/// The long transfer has so many periods of this length.
const PERIODS: u32 = 6;
const PERIOD: Duration = Duration::from_secs(20);
/// More than the default limits let in during that time. The image is sparse.
const DISK_BYTES: u64 = 32 << 30;

pub fn measure_one_node(figures: &mut Figures) {
    let setup = Setup {
        nodes: 1,
        ..setups::debian()
    };
    setup.guest.settings(); // builds it while this thread still reaches the packages
    let on_node = |turn: &Turn| {
        let _lab = start(&setup);
        uploads_mb_s(EXTERNAL, turn)
    };
    let [node, qemu] = in_turns([&on_node, &|turn| beside_qemu(|| uploads_mb_s(GUEST, turn))]);
    figures.add("rounds_one_node", ROUNDS.into());
    figures.add("one_node_in_over_qemu", median_ratio(&node, &qemu));
    figures.add("one_node_in_mb_s", median(node));
    figures.add("one_node_in_qemu_mb_s", median(qemu));
}

fn uploads_mb_s(guest: Ipv4Addr, turn: &Turn) -> Vec<f64> {
    listen(guest, ROUNDS, 0);
    let round = |number| {
        turn.pass();
        ROUND_BYTES as f64 / 1e6 / push(at(guest, SINKS + number), CUBIC, ROUND_BYTES).as_secs_f64()
    };
    (0..ROUNDS).map(round).collect()
}

pub fn measure_long(figures: &mut Figures) {
    let image = tempfile::NamedTempFile::new().unwrap();
    image.as_file().set_len(DISK_BYTES).unwrap();
    let lab = start(&Setup {
        guest: GuestKind::DebianWith(Box::leak(image.path().into())),
        ..setups::debian()
    });
    lab.wait("sshd", || connect(lab.guest(22)).is_ok());
    let sink = "/bin/dd of=/dev/vdb bs=1M iflag=fullblock";
    let script = format!("busybox nc -l -p {SINKS} -e {sink} >/dev/null 2>&1 </dev/null &");
    ssh::run(&debian().ssh_key(), &script).expect("the guest takes commands");
    lab.wait_for_checkpoint();
    let before_mb = database_mb(&lab);
    let periods_mb = send_periods(&lab);
    let after_mb = database_mb(&lab);
    println!("  MB in each period: {periods_mb:.0?}");
    let (first, last) = (periods_mb[0], periods_mb[periods_mb.len() - 1]);
    figures.add("long_first_mb_s", first / PERIOD.as_secs_f64());
    figures.add("long_last_mb_s", last / PERIOD.as_secs_f64());
    figures.add("long_last_over_first", last / first);
    figures.add("long_last_over_second", last / periods_mb[1]);
    figures.add("long_database_mb", after_mb);
    let sent_mb: f64 = periods_mb.iter().sum();
    figures.add("long_database_per_byte", (after_mb - before_mb) / sent_mb);
}

/// Sends data that neither repeats nor can be compressed. Returns the MB of each period.
fn send_periods(lab: &Lab) -> Vec<f64> {
    let mut stream = None;
    lab.wait("the sink", || {
        stream = connect(lab.guest(SINKS)).ok();
        stream.is_some()
    });
    let mut stream = stream.unwrap();
    stream.set_write_timeout(Some(TIMEOUT)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (mut chunk, start) = (vec![0; 1 << 18], Instant::now());
    let period = |number| {
        let mut bytes = 0;
        while start.elapsed() < PERIOD * number {
            rand::rng().fill_bytes(&mut chunk);
            stream.write_all(&chunk).expect("the guest takes it");
            bytes += chunk.len();
        }
        bytes as f64 / 1e6
    };
    let periods = (1..=PERIODS).map(period).collect();
    stream.shutdown(Shutdown::Write).expect("the connection is open");
    stream.read_to_end(&mut Vec::new()).expect("the guest closes it");
    periods
}

fn database_mb(lab: &Lab) -> f64 {
    let bytes = lab.sql("SELECT pg_database_size(current_database())");
    bytes.trim().parse::<f64>().expect("it is a number") / 1e6
}
