//! The oracle: Linux forwards between two TUN devices in a network namespace of the test's own.
//!
//! The kernel forwards a packet within the write(2) that hands it to a TUN device. When that call returns, everything that
//! the packet caused can be read from the devices, so nothing here waits. If that were ever untrue, the test would fail:
//! every step states whether Linux delivers it.

use std::io::{ErrorKind, Write};
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, unshare};
use tun_tap::{Iface, Mode};

use crate::network::{Network, Output, Side};

/// The namespace lives as long as the devices are open.
pub struct Netfilter {
    world: Iface,
    guest: Iface,
    buffer: Vec<u8>,
}

impl Netfilter {
    /// Why the oracle cannot run on this host, if it cannot.
    pub fn obstacle() -> Option<String> {
        let probe = in_new_namespace(|| {
            open("probe")?;
            run("ip", &["-batch", "-"], "link set lo up\n")?;
            let chain = "add chain ip6 probe probe { type nat hook prerouting priority 0; }";
            run("nft", &["-f", "-"], &format!("add table ip6 probe\n{chain}\n"))
        });
        probe.err()
    }

    /// A router with an empty conntrack table. Apart from forwarding, all sysctls have their defaults.
    pub fn new(network: &Network) -> Result<Self, String> {
        in_new_namespace(|| {
            let (world, guest) = (open("world")?, open("guest")?);
            run("nft", &["-f", "-"], &network.ruleset())?;
            for setting in ["ipv4/ip_forward", "ipv6/conf/all/forwarding"] {
                let path = format!("/proc/sys/net/{setting}");
                std::fs::write(&path, "1").map_err(|error| format!("cannot write {path}: {error}"))?;
            }
            let (ipv4, ipv6) = (network.ipv4.network, network.ipv6.network);
            let links = format!(
                "link set lo up
                link set world up
                link set guest up
                route add {ipv4} dev guest
                route add {ipv6} dev guest
                route add 0.0.0.0/0 dev world
                route add 2000::/3 dev world\n"
            );
            run("ip", &["-batch", "-"], &links)?;
            let buffer = vec![0; 1 << 16];
            Ok(Self { world, guest, buffer })
        })
    }

    /// Hands Linux a packet on one link, and returns what it sends on both.
    pub fn send(&mut self, side: Side, packet: &[u8]) -> Vec<Output> {
        let device = if side == Side::World { &self.world } else { &self.guest };
        device.send(packet).expect("a TUN device that is up takes every packet");
        let mut outputs = Vec::new();
        for (side, device) in [(Side::World, &self.world), (Side::Guest, &self.guest)] {
            loop {
                match device.recv(&mut self.buffer) {
                    Ok(len) => outputs.push((side, self.buffer[..len].to_vec())),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => panic!("cannot read from {}: {error}", device.name()),
                }
            }
        }
        outputs
    }
}

/// unshare(2) moves only the calling thread, and the programs that it starts, so `work` gets a thread of its own.
fn in_new_namespace<T: Send>(work: impl FnOnce() -> Result<T, String> + Send) -> Result<T, String> {
    let inside = || {
        unshare(CloneFlags::CLONE_NEWNET).map_err(|error| format!("a network namespace needs root: {error}"))?;
        work()
    };
    std::thread::scope(|scope| scope.spawn(inside).join().expect("the set-up returns its errors"))
}

fn open(name: &str) -> Result<Iface, String> {
    let device = Iface::without_packet_info(name, Mode::Tun);
    let device = device.and_then(|device| device.set_non_blocking().map(|()| device));
    device.map_err(|error| format!("cannot create a TUN device: {error}"))
}

fn run(program: &str, arguments: &[&str], input: &str) -> Result<(), String> {
    let failed = |error| format!("cannot run {program}: {error}");
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    let written = child.stdin.take().expect("it is piped").write_all(input.as_bytes());
    let output = child.wait_with_output().map_err(failed)?;
    if !output.status.success() {
        return Err(format!("{program} failed: {}", String::from_utf8_lossy(&output.stderr)));
    }
    written.map_err(failed)
}
