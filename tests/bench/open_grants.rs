//! What open grants save beside an idle guest, and what they cost a failover beside a computing one. Both beside the latest release.

use std::net::UdpSocket;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::lab::busy::BusyGuest;
use harness::lab::guests::in_default_guest;
use harness::lab::{Lab, TIMEOUT};
use quorate_demo::topology::inside;

use crate::spent::Spent;
use crate::{Figures, apart, latest, median};

const ROUNDS: usize = 3;
const FAULTS: u32 = 5;
const RAM_MB: u64 = 512;
const IDLE: Duration = Duration::from_secs(20);
/// Grants are open by then.
const QUIET: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_millis(5);

pub fn measure(figures: &mut Figures) {
    let (guest, release) = (BusyGuest::new(RAM_MB, &[]), latest::program());
    figures.medians("open_grants", ROUNDS, |round| {
        let [own, released] = [None, Some(release.clone())].map(|program| apart(|| side(&guest, program)));
        let keys = [
            "idle_cpu_percent",
            "idle_node_percent",
            "idle_member_percent",
            "idle_etcd_percent",
            "failover_ms",
        ];
        for (at, key) in keys.into_iter().enumerate() {
            round.add(&format!("open_grants_{key}"), own[at]);
            round.add(&format!("open_grants_released_{key}"), released[at]);
            round.add(&format!("open_grants_{key}_ratio"), own[at] / released[at]);
        }
    });
}

fn side(guest: &BusyGuest, program: Option<PathBuf>) -> [f64; 5] {
    let mut lab = guest.start(3, program).expect("the benchmarks need root and etcd");
    sleep(IDLE);
    let before = Spent::by(&lab);
    sleep(IDLE);
    let spent = Spent::by(&lab) - before;
    let node_s = spent.all_s - spent.member_s - spent.etcd_s;
    let [all, node, member, etcd] =
        [spent.all_s, node_s, spent.member_s, spent.etcd_s].map(|it| it / IDLE.as_secs_f64() * 100.0);
    in_default_guest("load compute");
    let silences = Vec::from_iter((0..FAULTS).map(|number| silence_ms(&mut lab, number)));
    println!("  silences: {silences:.0?}");
    [all, node, member, etcd, median(silences)]
}

/// From the loss of the host with all roles to the first echo. Nothing is sent before, because each input closes the grants.
fn silence_ms(lab: &mut Lab, number: u32) -> f64 {
    let socket = inside("client", || UdpSocket::bind("0.0.0.0:0")).unwrap();
    socket.connect(lab.guest(7)).unwrap();
    socket.set_read_timeout(Some(ASK_EVERY)).unwrap();
    let host = lab.gather_roles();
    sleep(QUIET + number * Duration::from_millis(17));
    lab.power_off(host);
    let struck = Instant::now();
    while socket.send(b"?").and_then(|_| socket.recv(&mut [0])).is_err() {
        assert!(struck.elapsed() < TIMEOUT, "the guest does not answer");
    }
    let silence = struck.elapsed();
    lab.power_on(host);
    lab.cluster.wait_members().unwrap();
    lab.cluster.wait_ready(3 * TIMEOUT).unwrap();
    silence.as_secs_f64() * 1000.0
}
