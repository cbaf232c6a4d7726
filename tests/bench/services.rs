//! A client of the Debian guest's directory, and the same guest on plain QEMU.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use harness::lab::{debian, ip, python};
use harness::process::Running;
use harness::terminal::Terminal;
use quorate_demo::debian::Parts;
use quorate_demo::topology::{TAP, Topology, inside, isolate, node, uplink_address};
use quorate_demo::transactions::Client;

use crate::qemu;

/// A client that only searches.
const SEARCH: &str = include_str!("search.py");
/// The guest translates its code and fills its caches first.
const SETTLE: Duration = Duration::from_secs(3);
const TIME: Duration = Duration::from_secs(10);
/// The guest's own address, and its gateway's.
pub const GUEST: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

/// A DHCP server that gives the guest its address.
const DHCP: [&str; 6] = [
    "--keep-in-foreground",
    "--conf-file=/dev/null",
    "--port=0",
    "--bind-interfaces",
    "--leasefile-ro",
    "--dhcp-range=10.77.0.2,10.77.0.2",
];

/// A client that searches, so many times a second if the answers come fast enough.
pub fn search_at_most(per_s: f64, host: Ipv4Addr) -> Client {
    let (host, per_s, debian) = (host.to_string(), per_s.to_string(), debian());
    let arguments = [host.as_str(), "389", &debian.directory().suffix, &per_s];
    Client::start(&python(), SEARCH, &arguments).expect("the client starts")
}

/// The median time of the searches of a client that never pauses.
pub fn search_p50_ms(host: Ipv4Addr) -> f64 {
    let client = search_at_most(f64::INFINITY, host);
    std::thread::sleep(SETTLE);
    let start = Instant::now();
    std::thread::sleep(TIME);
    let (end, alive) = (Instant::now(), client.alive());
    let transcript = client.finish();
    assert!(
        alive && transcript.broken().is_none(),
        "the client broke: {transcript:?}"
    );
    let counted = transcript.done().filter(|(at, _)| (start..end).contains(at));
    let mut times: Vec<f64> = counted.map(|(_, ms)| ms).collect();
    times.sort_unstable_by(f64::total_cmp);
    times[(times.len() - 1) / 2]
}

/// What `measure` finds while the same guest runs on plain QEMU, at the address [`GUEST`]: the same way through router and TAP,
/// no translation.
pub fn beside_qemu<T>(parts: &Parts, measure: impl FnOnce() -> T) -> T {
    isolate().expect("the benchmarks need root");
    let _topology = Topology::build(1).expect("the benchmarks need root");
    let (via, gateway) = (uplink_address(0).to_string(), format!("{GATEWAY}/24"));
    ip("router", &["route", "add", &format!("{GUEST}/32"), "via", &via]);
    ip(&node(0), &["addr", "add", &gateway, "dev", TAP]);
    let mut dnsmasq = Command::new("/usr/sbin/dnsmasq");
    dnsmasq.args(DHCP).args(["--interface", TAP]);
    let _dhcp = Running::on(&node(0), &mut dnsmasq);
    let (_qemu, mut terminal) = Terminal::run(&node(0), &mut qemu::command(parts));
    terminal.wait("quorate: boot complete");
    let reached = inside("client", || std::net::TcpStream::connect((GUEST, 389)));
    drop(reached.expect("the guest answers through router and TAP"));
    measure()
}
