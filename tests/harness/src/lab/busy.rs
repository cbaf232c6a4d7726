//! A guest with much memory and the loads of `tests/guests/load.c`, and a telephone call with it.

use std::net::UdpSocket;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_demo::client::connect;
use quorate_demo::debian::{Boot, Debian};
use quorate_demo::topology::inside;

use super::guests::in_default_guest;
use super::{GuestKind, Lab, Setup, debian_on};
use crate::shell::sh;

/// Gives the guest the command `load`.
pub const INSTALL: &str = "install /dev/vdb /usr/bin/load && cp /usr/bin/load /tmp/answer && /tmp/answer echo";
const DATAGRAM_EVERY: Duration = Duration::from_millis(20);
/// A frame of G.711 in RTP.
const DATAGRAM_BYTES: usize = 172;
const LOST_AFTER: Duration = Duration::from_secs(2);

/// Debian on a PC with one vCPU. Its second disk is the program.
pub struct BusyGuest {
    /// `[guest]`.
    pub settings: &'static str,
    _files: tempfile::TempDir,
}

impl BusyGuest {
    pub fn new(ram_mb: u64, more_disks: &[PathBuf]) -> BusyGuest {
        let (debian, files) = (debian_on("pc-x86-64"), tempfile::tempdir().unwrap());
        let (source, program) = (crate::source("tests/guests/load.c"), files.path().join("load.img"));
        sh(&format!(
            "x86_64-linux-gnu-gcc -O2 -Wall -Wextra -Werror -static -o {program:?} {source:?} && truncate -s %1M {program:?}"
        ));
        let usual = format!("ram_mb = {}", debian.parts(Boot::Services).ram_mb);
        let mut settings = debian
            .settings(Boot::Services, None)
            .replace(&usual, &format!("ram_mb = {ram_mb}"));
        settings.extend(
            [&program]
                .into_iter()
                .chain(more_disks)
                .map(|disk| format!("[[guest.disk]]\nimage = {disk:?}\nraw = true\n")),
        );
        BusyGuest {
            settings: settings.leak(),
            _files: files,
        }
    }

    /// The default installation, with so many `nodes`.
    pub fn setup(&self, nodes: usize) -> Setup {
        let installed = Setup::default_installation();
        Setup {
            nodes,
            guest: GuestKind::Custom,
            guest_extra: self.settings,
            network_extra: (installed.network_extra.to_owned() + &Debian::network_settings()).leak(),
            ..installed
        }
    }

    /// Boots it there. Another `program` may be a release.
    pub fn start(&self, nodes: usize, program: Option<PathBuf>) -> Option<Lab> {
        Lab::start(&self.setup(nodes).with_release(program)).inspect(Lab::install_loads)
    }
}

/// Ends all loads.
pub fn rest() {
    in_default_guest("busybox killall load; while busybox pidof load; do sleep 0.2; done");
}

/// What a call has seen.
#[derive(Debug)]
pub struct Call {
    pub p99_ms: f64,
    pub longest_ms: f64,
    /// The longest time between two echoes.
    pub silence: Duration,
    pub lost: usize,
}

impl Lab {
    pub fn install_loads(&self) {
        self.wait("sshd", || connect(self.guest(22)).is_ok());
        in_default_guest(INSTALL);
    }

    /// Sends a datagram every 20 ms `meanwhile`.
    pub fn call(&self, meanwhile: impl FnOnce()) -> Call {
        let (socket, begun, ends) = (
            inside("client", || UdpSocket::bind("0.0.0.0:0").unwrap()),
            Instant::now(),
            AtomicBool::new(false),
        );
        socket.connect(self.guest(7)).unwrap();
        socket.set_read_timeout(Some(LOST_AFTER)).unwrap();
        let send = || {
            let (mut datagram, mut count) = ([0; DATAGRAM_BYTES], 0);
            while !ends.load(Ordering::Relaxed) {
                datagram[..16].copy_from_slice(&begun.elapsed().as_micros().to_le_bytes());
                socket.send(&datagram).unwrap();
                count += 1;
                std::thread::sleep((DATAGRAM_EVERY * count).saturating_sub(begun.elapsed()));
            }
            count as usize
        };
        let receive = || {
            let (mut trips, mut sent) = (std::collections::BTreeMap::new(), [0; 16]);
            loop {
                match socket.recv(&mut sent) {
                    Ok(_) => {
                        _ = trips
                            .entry(sent)
                            .or_insert(begun.elapsed().as_micros() - u128::from_le_bytes(sent))
                    }
                    Err(_) if ends.load(Ordering::Relaxed) => return trips,
                    Err(_) => {}
                }
            }
        };
        let (sent, trips) = std::thread::scope(|scope| {
            let (sender, receiver) = (scope.spawn(send), scope.spawn(receive));
            let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(meanwhile));
            ends.store(true, Ordering::Relaxed);
            done.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            (sender.join().unwrap(), receiver.join().unwrap())
        });
        let mut arrivals = Vec::from_iter(trips.iter().map(|(sent, trip)| u128::from_le_bytes(*sent) + trip));
        arrivals.sort_unstable();
        let silence_us = arrivals.windows(2).map(|two| two[1] - two[0]).max().unwrap_or(0);
        let mut trips = Vec::from_iter(trips.into_values());
        trips.sort_unstable();
        let [p99_ms, longest_ms] = [trips.len() * 99 / 100, trips.len() - 1].map(|at| trips[at] as f64 / 1000.0);
        Call {
            p99_ms,
            longest_ms,
            silence: Duration::from_micros(silence_us as u64),
            lost: sent - trips.len(),
        }
    }

    /// How often the running nodes have ceased to be ready.
    pub fn withdrawals(&self) -> usize {
        let of = |index| {
            let log = self.log(index);
            log.split("readiness=\"ready\"")
                .skip(1)
                .filter(|after| after.contains("readiness changed readiness="))
                .count()
        };
        self.cluster.running().into_iter().map(of).sum()
    }
}
