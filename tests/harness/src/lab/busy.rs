//! A guest with much memory and the loads of `tests/guests/load.c`, and a telephone call with it.

use std::net::UdpSocket;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use quorate_demo::client::connect;
use quorate_demo::debian::{Boot, Debian};
use quorate_demo::topology::inside;

use super::guests::in_default_guest;
use super::{GuestKind, Lab, Setup, debian_on};
use crate::shell::sh;

/// Gives the guest the command `load`.
const INSTALL: &str = "install /dev/vdb /usr/bin/load && cp /usr/bin/load /tmp/answer && /tmp/answer echo";
const DATAGRAM_EVERY: Duration = Duration::from_millis(20);
/// A frame of G.711 in RTP.
const DATAGRAM_BYTES: usize = 172;

/// Debian on a PC with one vCPU. Its second disk is the program.
pub struct BusyGuest {
    /// `[guest]`.
    pub settings: &'static str,
    _files: tempfile::TempDir,
}

impl BusyGuest {
    pub fn new(ram_mb: u64) -> BusyGuest {
        let (debian, files) = (debian_on("pc-x86-64"), tempfile::tempdir().unwrap());
        let (source, program) = (crate::source("tests/guests/load.c"), files.path().join("load.img"));
        sh(&format!(
            "x86_64-linux-gnu-gcc -O2 -Wall -Wextra -Werror -static -o {program:?} {source:?} && truncate -s %1M {program:?}"
        ));
        let usual = format!("ram_mb = {}", debian.parts(Boot::Services).ram_mb);
        let mut settings = debian
            .settings(Boot::Services, None)
            .replace(&usual, &format!("ram_mb = {ram_mb}"));
        settings += &format!("[[guest.disk]]\nimage = {program:?}\nraw = true\n");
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

    /// Boots it there.
    pub fn start(&self, nodes: usize) -> Option<Lab> {
        Lab::start(&self.setup(nodes)).inspect(Lab::install_loads)
    }
}

impl Lab {
    pub fn install_loads(&self) {
        self.wait("sshd", || connect(self.guest(22)).is_ok());
        in_default_guest(INSTALL);
    }

    /// Sends a datagram every 20 ms `meanwhile`, which the guest echoes.
    pub fn call(&self, meanwhile: impl FnOnce()) {
        let socket = inside("client", || UdpSocket::bind("0.0.0.0:0").unwrap());
        socket.connect(self.guest(7)).unwrap();
        std::thread::scope(|scope| {
            let ((_goes_on, ended), socket) = (mpsc::channel::<()>(), &socket);
            scope.spawn(move || {
                let mut next = Instant::now();
                while ended.recv_timeout(next.saturating_duration_since(Instant::now()))
                    == Err(RecvTimeoutError::Timeout)
                {
                    socket.send(&[0; DATAGRAM_BYTES]).unwrap();
                    next += DATAGRAM_EVERY;
                }
            });
            meanwhile();
        });
        socket.set_nonblocking(true).unwrap();
        socket.recv(&mut [0; DATAGRAM_BYTES]).expect("the guest has answered");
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
