//! What a floating address is compared with: Debian's keepalived with its defaults, on three hosts of one switch.

use std::net::UdpSocket;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::lab::TIMEOUT;
use harness::shell::printed;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_demo::topology::switch::{self, Attachment, FLOATING};
use quorate_demo::topology::{UPLINK, inside, isolate, node, spawn};

const EVERY: Duration = Duration::from_millis(5);

/// A client's silence each time the host with the address loses the network, but not its carrier.
pub fn gaps(faults: usize) -> Vec<Duration> {
    isolate().unwrap();
    let (_topology, files) = (
        switch::build(3, Attachment::Plain).unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let start = |host: usize| {
        let file = |name: &str| files.path().join(format!("{host}.{name}"));
        let instance = format!("interface {UPLINK}\nvirtual_router_id 1\nvirtual_ipaddress {{\n{FLOATING}\n}}");
        std::fs::write(file("conf"), format!("vrrp_instance guest {{\n{instance}\n}}\n")).unwrap();
        let mut command = Command::new("/usr/sbin/keepalived");
        command.args(["--dont-fork", "--vrrp"]).stderr(Stdio::null());
        for (option, name) in [("--use-file", "conf"), ("--pid", "pid"), ("--vrrp_pid", "vrrp")] {
            command.arg(option).arg(file(name));
        }
        quorate_node::node::lifetime::tie(&mut command);
        spawn(&node(host), &mut command).expect("the benchmarks need keepalived")
    };
    let daemons = [0, 1, 2].map(start);
    let client = inside("client", || UdpSocket::bind("0.0.0.0:0")).unwrap();
    let servers = [0, 1, 2].map(|host| inside(&node(host), || UdpSocket::bind("0.0.0.0:7")).unwrap());
    servers.iter().for_each(|it| it.set_nonblocking(true).unwrap());
    // Returns when a datagram for the address has reached another host than `lost`.
    let reach = |lost: Option<usize>| {
        let begun = Instant::now();
        loop {
            client.send_to(&[0], (FLOATING, 7)).unwrap();
            std::thread::sleep(EVERY);
            let has_some = |host: &usize| std::iter::from_fn(|| servers[*host].recv(&mut [0]).ok()).count() > 0;
            if let Some(host) = (0..3).filter(has_some).filter(|host| Some(*host) != lost).max() {
                return (host, begun.elapsed());
            }
            assert!(begun.elapsed() < TIMEOUT, "no host has the address");
        }
    };
    let has_address = |host: &usize| printed(&format!("ip -n {} addr", node(*host))).contains(&FLOATING.to_string());
    let fault = |_| {
        let begun = Instant::now();
        while (0..3).filter(has_address).count() != 1 {
            assert!(begun.elapsed() < TIMEOUT, "the hosts do not agree");
        }
        let (master, _) = reach(None);
        switch::set_silent(master, true).unwrap();
        let (_, gap) = reach(Some(master));
        switch::set_silent(master, false).unwrap();
        gap
    };
    let gaps = (0..faults).map(fault).collect();
    for mut daemon in daemons {
        kill(Pid::from_raw(daemon.id().cast_signed()), Signal::SIGTERM).unwrap();
        daemon.wait().unwrap();
    }
    gaps
}
