//! Traffic that the Debian guest begins (`tests/guests/debian/traffic.py`), and its counterpart on the client's host.

use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_demo::topology::inside;
use quorate_demo::{s3, ssh};

use crate::lab::{Lab, debian};

/// Root's shell in a Debian guest that has the script.
pub struct Guest {
    key: PathBuf,
}

impl Guest {
    /// Brings the script in.
    pub fn log_in() -> Guest {
        let guest = Guest {
            key: debian().ssh_key(),
        };
        let script = crate::source("tests/guests/debian/traffic.py");
        guest.feed("cat >traffic.py", &script);
        guest
    }

    /// What `command` prints; it must succeed.
    pub fn run(&self, command: &str) -> String {
        ssh::run(&self.key, command).unwrap_or_else(|error| panic!("{command}: {error}"))
    }

    /// Runs `command` with `file` as its input.
    pub fn feed(&self, command: &str, file: &Path) {
        ssh::feed(&self.key, command, file).unwrap_or_else(|error| panic!("{command}: {error}"));
    }

    /// What the script prints for these arguments.
    pub fn traffic(&self, arguments: &str) -> String {
        self.run(&format!("python3 traffic.py {arguments}")).trim().to_owned()
    }

    /// The guest asks a server that answers at once; returns how many of the answers it misses. An equal share of them enters through
    /// each running node, so most enter through one that did not send the question. The guest's ephemeral ports must not be
    /// forwarded, or the nodes would admit the answers without knowing their flows.
    pub fn lost_answers(&self, lab: &Lab, questions: usize) -> usize {
        let server = inside("client", || UdpSocket::bind((s3::ADDRESS, 0))).unwrap();
        server.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        let port = server.local_addr().unwrap().port();
        let running = lab.cluster.running();
        let share = |place: usize| (questions + place) / running.len();
        let ask = |(place, index): (usize, &usize)| {
            lab.prefer(*index);
            let command = format!("python3 traffic.py ask {} {port} {}", s3::ADDRESS, share(place));
            let is_done = AtomicBool::new(false);
            let printed = std::thread::scope(|scope| {
                scope.spawn(|| answer(&server, &is_done));
                let printed = ssh::run(&self.key, &command);
                is_done.store(true, Ordering::Relaxed);
                printed
            });
            printed.unwrap().trim().parse::<usize>().unwrap()
        };
        running.iter().enumerate().map(ask).sum()
    }
}

fn answer(server: &UdpSocket, is_done: &AtomicBool) {
    while !is_done.load(Ordering::Relaxed) {
        if let Ok((_, asker)) = server.recv_from(&mut [0]) {
            server.send_to(b"!", asker).unwrap();
        }
    }
}
