//! A real Linux host on the guest's side of the virtual gateway: what it makes of router, prefix and neighbours.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nat::{AgreedTime, Nat, NodeId};
use netbridge::tap::Options;
use netbridge::{Port, Tap};

const TIMEOUT: Duration = Duration::from_secs(20);

fn gateway() -> Nat {
    let config = nat::Config {
        guest: "10.77.0.2/24".parse().unwrap(),
        guest_mac: [2, 0, 0, 0, 0, 1],
        gateway: [10, 77, 0, 1].into(),
        gateway_mac: [2, 0, 0, 0, 0, 2],
        external: vec![[203, 0, 113, 10].into()],
        prefix: "2001:db8:77::/64".parse().ok(),
        forward: vec![],
        dns: vec!["2001:db8::53".parse().unwrap()],
        flows_max: 100,
    };
    Nat::new(config).unwrap()
}

/// Carries frames between the host and its gateway, behind which everybody answers pings.
fn carry(tap: &Tap, stop: &AtomicBool) {
    let (mut nat, start, mut buffer) = (gateway(), Instant::now(), [0; 2048]);
    while !stop.load(Ordering::Relaxed) {
        let now = AgreedTime(u64::try_from(start.elapsed().as_nanos()).unwrap());
        let send = |frames: Vec<Vec<u8>>| frames.iter().for_each(|frame| drop(tap.send(frame)));
        send(nat.advance(now).into_iter().collect());
        let Ok(length) = tap.recv(&mut buffer) else {
            std::thread::sleep(Duration::from_millis(1));
            continue;
        };
        let translated = nat.outbound(&buffer[..length], now);
        send(translated.guest);
        for packet in translated.world {
            send(nat.inbound(&pong(&packet.bytes), NodeId(0), now).guest);
        }
    }
}

/// The answer to an ICMPv6 echo request without extension headers.
fn pong(request: &[u8]) -> Vec<u8> {
    let [from, to] = [24, 8].map(|at| *request[at..].first_chunk::<16>().unwrap());
    let word = |at: usize| u16::from_be_bytes([request[at], request[at + 1]]);
    let mut reply = Vec::new();
    let builder = etherparse::PacketBuilder::ipv6(from, to, 64).icmpv6_echo_reply(word(44), word(46));
    builder.write(&mut reply, &request[48..]).unwrap();
    reply
}

fn run(command: &str) -> String {
    let mut words = command.split(' ');
    let output = Command::new(words.next().unwrap()).args(words).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn wait_for(what: &str, command: &str, is_so: impl Fn(&str) -> bool) {
    let start = Instant::now();
    while !is_so(&run(command)) {
        assert!(start.elapsed() < TIMEOUT, "no {what}: {}", run(command));
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn configure_and_ping() {
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
    let options = Options {
        carrier: true,
        ..Options::default()
    };
    let tap = Tap::open("eth0", options).unwrap();
    for change in ["down", "address 02:00:00:00:00:01", "up"] {
        run(&format!("ip link set eth0 {change}"));
    }
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| carry(&tap, &stop));
        let checked = std::panic::catch_unwind(|| {
            let own = "2001:db8:77::ff:fe00:1/64 scope global dynamic";
            wait_for("address", "ip -6 address show dev eth0", |text| {
                text.contains(own) && !text.contains("tentative")
            });
            wait_for("route", "ip -6 route show default", |text| {
                text.contains("default via fe80::1 dev eth0 proto ra")
            });
            for to in ["fe80::1%eth0", "2001:db8:1::7"] {
                wait_for("answer", &format!("ping -c 3 -i 0.1 -W 1 {to}"), |text| {
                    text.contains("3 received")
                });
            }
        });
        stop.store(true, Ordering::Relaxed);
        checked.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

#[test]
fn linux_takes_the_gateway_for_its_router_and_an_address_of_the_prefix() {
    if !nix::unistd::Uid::effective().is_root() {
        return skip::skip("a TAP needs root");
    }
    if !std::path::Path::new("/proc/sys/net/ipv6").is_dir() {
        return skip::skip("this kernel has no IPv6");
    }
    std::thread::spawn(configure_and_ping).join().unwrap();
}
