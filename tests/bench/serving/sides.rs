//! Where a server runs. The client is on the same switch, and the programs and their data are the same everywhere.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::lab::guests::built_with;
use harness::lab::{Lab, Setup, StoreKind, TIMEOUT, debian_on};
use harness::shell::sh;
use quorate_demo::ssh;
use quorate_demo::topology::switch::{self, Attachment, BRIDGE, CLIENT_NIC, FLOATING};
use quorate_demo::topology::{inside, isolate, node, spawn};
use tempfile::TempDir;

use super::{CONNECTIONS, Served};
use crate::default_installation::{BOARD, Booted, finish, start};
use crate::services::GUEST;
use crate::spent::Spent;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Host,
    /// Three hosts, the built-in store, and a PC with one vCPU.
    Installed,
    OneNode,
}

impl Side {
    pub fn name(self) -> &'static str {
        ["host", "installed", "one_node"][self as usize]
    }
}

/// What the sides need, and cannot build in their namespaces.
pub struct Guests {
    programs: PathBuf,
    booted: Booted,
}

enum Machine {
    /// It has a copy of the data.
    Host(TempDir, Option<harness::process::Running>),
    Cluster(Box<Lab>),
}

pub struct Running {
    machine: Machine,
    address: Ipv4Addr,
    work: PathBuf,
}

impl Guests {
    pub fn build() -> Guests {
        let programs = built_with("tests/guests/debian/serving", &[]);
        let booted = Booted::with_disk(&programs.join("disk.img"));
        Guests { programs, booted }
    }

    pub fn start(&self, side: Side) -> Running {
        let (machine, address) = match side {
            Side::Host => (host(&self.programs), GUEST),
            Side::Installed => (self.cluster(3), FLOATING),
            Side::OneNode => (self.cluster(1), FLOATING),
        };
        sh(&format!("ip -n client addr add 10.77.0.9/24 dev {CLIENT_NIC}"));
        let running = Running {
            machine,
            address,
            work: self.programs.join("root/work"),
        };
        if side != Side::Host {
            running.wait_for_port(22);
            running.run_in_guest("mount /dev/vdb /mnt");
        }
        running
    }

    fn cluster(&self, nodes: usize) -> Machine {
        let usual = self.booted.setup(StoreKind::BuiltIn, None);
        Machine::Cluster(start(&Setup { nodes, ..usual }).into())
    }
}

fn host(programs: &Path) -> Machine {
    isolate()
        .and_then(|()| switch::build(1, Attachment::BridgeWithTap))
        .expect("the benchmarks need root");
    sh(&format!("ip -n {} addr add {GUEST}/24 dev {BRIDGE}", node(0)));
    let data = tempfile::tempdir().unwrap();
    sh(&format!(
        "cp -aT {:?} {1:?}; sync -f {1:?}",
        programs.join("root/srv"),
        data.path()
    ));
    Machine::Host(data, None)
}

impl Running {
    fn run_in_guest(&self, lines: &str) {
        ssh::run_at(self.address, &debian_on(BOARD).ssh_key(), lines).expect("the guest takes commands");
    }

    fn wait_for_port(&self, port: u16) {
        let (begun, address) = (Instant::now(), (self.address, port).into());
        while inside("client", || TcpStream::connect_timeout(&address, TIMEOUT)).is_err() {
            assert!(begun.elapsed() < TIMEOUT, "nothing listens at port {port}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    pub fn start_server(&mut self, name: &str, port: u16) {
        if let Machine::Host(data, server) = &mut self.machine {
            let mut command = Command::new(&self.work);
            command
                .arg(name)
                .env("DATA", data.path())
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            *server = Some(harness::process::Running::on(&node(0), &mut command));
        } else {
            self.run_in_guest(&format!(
                "/mnt/work {name} >/tmp/server.log 2>&1 </dev/null & echo $! >/tmp/server"
            ));
        }
        self.wait_for_port(port);
    }

    /// What it has written is no part of the next one's work.
    pub fn stop_server(&mut self) {
        match &mut self.machine {
            Machine::Host(_, server) => *server = None,
            Machine::Cluster(_) => {
                self.run_in_guest("[ ! -e /tmp/server ] || kill -9 $(cat /tmp/server); rm -f /tmp/server; sync")
            }
        }
    }

    pub fn client(&self, load: &str, time: Duration, expected_per_s: f64) -> (Served, Spent) {
        let mut command = Command::new("python3");
        command
            .arg(harness::source("tests/bench/serving/clients.py"))
            .arg(&self.work);
        command.args(
            format!(
                "{load} {} {CONNECTIONS} {} {expected_per_s:.0}",
                self.address,
                time.as_secs()
            )
            .split(' '),
        );
        let mut client = spawn("client", command.stdout(Stdio::piped())).unwrap();
        let lines = BufReader::new(client.stdout.take().unwrap()).lines();
        let lines = Vec::from_iter(lines.map(|line| (line.unwrap(), self.spent())));
        assert!(client.wait().unwrap().success(), "{command:?}");
        let [(_, before), (said, after)] = lines.last_chunk().unwrap();
        let numbers = Vec::from_iter(said.split_whitespace().map(|it| it.parse().unwrap()));
        let [requests, per_s, p99_ms] = numbers.try_into().unwrap();
        (
            Served {
                requests,
                per_s,
                p99_ms,
            },
            *after - *before,
        )
    }

    fn spent(&self) -> Spent {
        match &self.machine {
            Machine::Host(_, server) => server.as_ref().map_or(Spent::default(), |it| Spent::by_tree(it.0.id())),
            Machine::Cluster(lab) => Spent::by(lab),
        }
    }

    pub fn finish(self) {
        if let Machine::Cluster(lab) = &self.machine {
            finish(lab);
        }
    }
}
