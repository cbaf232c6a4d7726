//! Where a server runs. The client is on the same switch, and the programs and their data are the same everywhere.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::lab::guests::built_with;
use harness::lab::{Lab, Setup, StoreKind, TIMEOUT, debian_on};
use harness::shell::sh;
use quorate_demo::debian::Boot;
use quorate_demo::ssh;
use quorate_demo::topology::switch::{self, Attachment, BRIDGE, CLIENT_NIC, FLOATING};
use quorate_demo::topology::{inside, isolate, node, spawn};
use tempfile::TempDir;

use super::Served;
use crate::default_installation::{BOARD, Booted, finish, start};
use crate::latest;
use crate::qemu::{PC_V3, Qemu};
use crate::services::{GUEST, Stopped, serve_dhcp};
use crate::spent::Spent;

const RELEASE: &str = "a07745f";

/// They run in this order, in which those that are compared follow each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Host,
    /// Three hosts, the built-in store, and a PC with one vCPU.
    Installed,
    /// The same with the program of [`RELEASE`].
    Release,
    Qemu,
    /// Three hosts with the latest release.
    LatestInstalled,
    /// One node of the latest release.
    Latest,
    OneNode,
    /// On one node.
    TwoVcpus,
}

impl Side {
    pub fn name(self) -> &'static str {
        [
            "host",
            "installed",
            "release",
            "qemu",
            "latest_installed",
            "latest",
            "one_node",
            "two_vcpus",
        ][self as usize]
    }
}

/// What the sides need, and cannot build in their namespaces.
pub struct Guests {
    programs: PathBuf,
    release: Option<PathBuf>,
    latest: Option<PathBuf>,
    one_vcpu: Option<Booted>,
    two_vcpus: Option<Booted>,
    as_released: Option<Booted>,
}

enum Machine {
    /// It has a copy of the data.
    Host(TempDir, Option<Stopped>),
    Qemu(Box<Qemu>),
    Cluster(Box<Lab>),
}

pub struct Running {
    machine: Machine,
    address: Ipv4Addr,
    work: PathBuf,
}

impl Guests {
    pub fn new(sides: &[Side]) -> Guests {
        let programs = built_with("tests/guests/debian/serving", &[]);
        let has = |wanted: &[Side]| sides.iter().any(|it| wanted.contains(it));
        let booted = |cpus: u8| Booted::with_disk(&programs.join("disk.img"), cpus);
        Guests {
            release: has(&[Side::Release]).then(|| built_with("tests/released/program", &[RELEASE])),
            latest: has(&[Side::Latest, Side::LatestInstalled]).then(latest::program),
            one_vcpu: has(&[Side::Installed, Side::OneNode]).then(|| booted(1)),
            two_vcpus: has(&[Side::TwoVcpus]).then(|| booted(2)),
            as_released: has(&[Side::Release, Side::Latest, Side::LatestInstalled])
                .then(|| Booted::released_with_disk(&programs.join("disk.img"), 1)),
            programs,
        }
    }

    pub fn start(&self, side: Side, is_bridged: bool) -> Running {
        let (machine, address) = match side {
            Side::Host => (host(&self.programs), GUEST),
            Side::Qemu => (qemu(&self.programs), GUEST),
            _ => (
                Machine::Cluster(self.cluster(side, is_bridged).into()),
                if is_bridged { GUEST } else { FLOATING },
            ),
        };
        sh(&format!("ip -n client addr add 10.77.0.9/24 dev {CLIENT_NIC}"));
        let running = Running {
            machine,
            address,
            work: self.programs.join("root/work"),
        };
        if side != Side::Host {
            running.wait_for_port(22);
            running.run("mount /dev/vdb /mnt");
        }
        running
    }

    fn cluster(&self, side: Side, is_bridged: bool) -> Lab {
        let (booted, program, nodes) = match side {
            Side::Installed => (&self.one_vcpu, None, 3),
            Side::Release => (&self.as_released, self.release.clone(), 3),
            Side::LatestInstalled => (&self.as_released, self.latest.clone(), 3),
            Side::Latest => (&self.as_released, self.latest.clone(), 1),
            Side::TwoVcpus => (&self.two_vcpus, None, 1),
            _ => (&self.one_vcpu, None, 1),
        };
        let usual = booted.as_ref().unwrap().setup(StoreKind::BuiltIn);
        let setup = Setup { nodes, ..usual }.with_release(program);
        if !is_bridged {
            return start(&setup);
        }
        let bridged = Setup {
            switch: Some(Attachment::Bridge),
            mode: "l2",
            egress: "leader",
            network_extra: "bridge = 'br0'\n",
            ..setup
        };
        let lab = Lab::start_nodes(&bridged).expect("the benchmarks need root and etcd");
        lab.cluster.wait_ready(TIMEOUT).unwrap();
        lab.wait_for_checkpoint();
        lab
    }
}

fn one_host(address: &str) {
    isolate()
        .and_then(|()| switch::build(1, Attachment::BridgeWithTap))
        .expect("the benchmarks need root");
    sh(&format!("ip -n {} addr add {address}/24 dev {BRIDGE}", node(0)));
}

fn host(programs: &Path) -> Machine {
    one_host(&GUEST.to_string());
    let data = tempfile::tempdir().unwrap();
    sh(&format!(
        "cp -aT {:?} {1:?}; sync -f {1:?}",
        programs.join("root/srv"),
        data.path()
    ));
    Machine::Host(data, None)
}

fn qemu(programs: &Path) -> Machine {
    let parts = debian_on(BOARD).parts(Boot::Services);
    one_host("10.77.0.1");
    let _dhcp = serve_dhcp(BRIDGE);
    let mut qemu = Qemu::with_disk(PC_V3, &parts, &programs.join("disk.img"));
    qemu.terminal.wait("quorate: boot complete");
    Machine::Qemu(qemu.into())
}

impl Running {
    /// Runs a shell's `lines` beside the server.
    pub fn run(&self, lines: &str) {
        match self.machine {
            Machine::Host(..) => inside(&node(0), || sh(lines)),
            _ => drop(ssh::run_at(self.address, &debian_on(BOARD).ssh_key(), lines).expect("the guest takes commands")),
        }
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
            *server = Some(Stopped(spawn(&node(0), &mut command).unwrap()));
        } else {
            self.run(&format!(
                "/mnt/work {name} >/tmp/server.log 2>&1 </dev/null & echo $! >/tmp/server"
            ));
        }
        self.wait_for_port(port);
    }

    /// What it has written is no part of the next one's work.
    pub fn stop_server(&mut self) {
        match &mut self.machine {
            Machine::Host(_, server) => *server = None,
            _ => self.run("[ ! -e /tmp/server ] || kill -9 $(cat /tmp/server); rm -f /tmp/server; sync"),
        }
    }

    pub fn client(&self, load: &str, connections: u32, time: Duration, expected_per_s: f64) -> (Served, Spent) {
        let mut command = Command::new("python3");
        command
            .arg(harness::source("tests/bench/serving/clients.py"))
            .arg(&self.work);
        command.args(
            format!(
                "{load} {} {connections} {} {expected_per_s:.0}",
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

    pub fn spent(&self) -> Spent {
        match &self.machine {
            Machine::Host(_, server) => server.as_ref().map_or(Spent::default(), |it| Spent::by_tree(it.0.id())),
            Machine::Qemu(qemu) => Spent::by_tree(qemu.pid()),
            Machine::Cluster(lab) => Spent::by(lab),
        }
    }

    pub fn finish(self) {
        if let Machine::Cluster(lab) = &self.machine {
            finish(lab);
        }
    }
}
