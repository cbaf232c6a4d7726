//! Processor time for each MB and each small packet.
//!
//! The kernel counts time by thread. A node's time **outside the guest** is that of all its threads but the executor. The executor's own
//! figure has the guest, and with it the NAT, the journal, the digests and the writes to the TAPs.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use harness::lab::{GuestKind, Lab, Setup, TIMEOUT, ip};
use harness::terminal::Terminal;
use quorate_demo::client::connect_from;
use quorate_demo::topology::{EXTERNAL, SEGMENT_CLIENT, TAP, inside, node};

use crate::noise::{process_s, process_times};
use crate::throughput::{BYTES, CUBIC, SINKS, at, push_into};
use crate::{Figures, apart, median, setups};

const ROUNDS: usize = 5;
/// Small packets of a round, and how many of them are sent each millisecond: three emulated routers on two cores keep up with that.
const PACKETS: u32 = 8000;
const BURST: u32 = 4;
/// Of a frame of 64 bytes.
const PAYLOAD: [u8; 22] = [0x51; 22];

/// Where the traffic goes. It always enters at a follower.
#[derive(Clone, Copy, PartialEq)]
enum Traffic {
    /// Through the NAT into the guest.
    Upload,
    /// From the follower's host into one NIC, and out of another to the client. Both have mode `l2`.
    Routed,
}

/// Whose time is counted. `node`, `follower` and `executor` are means.
const PARTS: [&str; 5] = ["node", "sequencer", "follower", "executor", "database"];
type Times = [f64; PARTS.len()];
const UNITS: [&str; 2] = ["ms_per_mb", "us_per_packet"];
type Round = [Times; UNITS.len()];

pub fn measure(figures: &mut Figures) {
    GuestKind::Shell.settings(); // builds it while this thread still reaches the packages
    figures.add("rounds_nic", ROUNDS as f64);
    for (name, traffic) in [("upload", Traffic::Upload), ("routed", Traffic::Routed)] {
        let rounds = apart(|| rounds(traffic));
        for (load, unit) in UNITS.iter().enumerate() {
            for (place, part) in PARTS.iter().enumerate() {
                let values = rounds.iter().map(|round| round[load][place]);
                figures.add(&format!("{name}_{part}_{unit}"), median(values.collect()));
            }
        }
    }
}

fn rounds(traffic: Traffic) -> Vec<Round> {
    let site = Site::start(traffic);
    let round = |_| {
        let bulk = site.times_of(|| site.transfer(BYTES));
        let before = site.inputs();
        let small = site.times_of(|| site.send_packets());
        let packets = (site.inputs() - before).min(PACKETS.into());
        assert!(packets > u64::from(PACKETS / 2), "only {packets} entered the log");
        [
            bulk.map(|s| s * 1e9 / BYTES as f64),
            small.map(|s| s * 1e6 / packets as f64),
        ]
    };
    let rounds = (0..ROUNDS).map(round).collect();
    site.lab.assert_digests_equal();
    rounds
}

/// A cluster whose guest is ready for the traffic.
struct Site {
    lab: Lab,
    /// The sender's namespace.
    from: String,
    to: Ipv4Addr,
    /// What receives behind a router.
    behind: Option<(TcpListener, UdpSocket)>,
}

impl Site {
    fn start(traffic: Traffic) -> Site {
        let is_routed = traffic == Traffic::Routed;
        let setup = Setup {
            guest: GuestKind::Shell,
            mode: if is_routed { "l2" } else { "nat" },
            second_nic: is_routed,
            ..setups::firmware()
        };
        let lab = Lab::start_nodes(&setup).expect("the benchmarks need root and PostgreSQL");
        if is_routed {
            // A node is not ready while one of its TAPs leads nowhere.
            (0..3).for_each(|index| ip(&node(index), &["addr", "add", "10.78.0.1/24", "dev", TAP]));
        }
        lab.wait_answering();
        let mut shell = Terminal::open(&lab, 0);
        shell.wait_for("quorate# ", 2 * TIMEOUT);
        let script = match traffic {
            Traffic::Upload => &format!(
                "ip addr add 10.77.0.2/24 dev eth0; ip route add default via 10.77.0.1; \
                 (nc -ll -p {SINKS} -e sh -c 'dd of=/dev/null bs=262144 2>/dev/null' &)"
            ),
            Traffic::Routed => {
                "ip addr add 10.78.0.2/24 dev eth0; ip addr add 10.77.0.2/24 dev eth1; ip link set eth1 up; \
                 echo 1 >/proc/sys/net/ipv4/ip_forward"
            }
        };
        shell.type_in(&format!("ip link set eth0 up; {script}; echo is''set\r"));
        shell.wait("isset");
        let follower = lab.follower(None);
        let (from, to, behind) = if is_routed {
            let (host, sink) = (node(follower), at(SEGMENT_CLIENT, SINKS));
            ip(&host, &["route", "add", "10.77.0.0/24", "via", "10.78.0.2"]);
            ip("client", &["route", "add", "10.78.0.0/24", "via", "10.77.0.2"]);
            let bind = || (TcpListener::bind(sink).unwrap(), UdpSocket::bind(sink).unwrap());
            (host, SEGMENT_CLIENT, Some(inside("client", bind)))
        } else {
            lab.prefer(follower);
            lab.wait("the sink", || connect_from("client", at(EXTERNAL, SINKS)).is_ok());
            ("client".to_owned(), EXTERNAL, None)
        };
        let site = Site { lab, from, to, behind };
        site.transfer(BYTES / 8); // the guest's code is translated
        site.lab.wait_for_checkpoint(); // storing the guest's boot is no cost of its traffic
        site
    }

    fn transfer(&self, bytes: usize) {
        let stream = connect_from(&self.from, at(self.to, SINKS)).expect("the sink listens");
        std::thread::scope(|scope| {
            if let Some((listener, _)) = &self.behind {
                let (mut sink, _) = listener.accept().unwrap();
                sink.set_read_timeout(Some(TIMEOUT)).unwrap();
                scope.spawn(move || assert_eq!(std::io::copy(&mut sink, &mut std::io::sink()).unwrap(), bytes as u64));
            }
            push_into(stream, CUBIC, bytes);
        });
    }

    fn send_packets(&self) {
        let socket = inside(&self.from, || UdpSocket::bind("0.0.0.0:0")).unwrap();
        let start = Instant::now();
        for ms in 1..=PACKETS / BURST {
            for _ in 0..BURST {
                socket.send_to(&PAYLOAD, at(self.to, SINKS)).unwrap();
            }
            std::thread::sleep(Duration::from_millis(ms.into()).saturating_sub(start.elapsed()));
        }
    }

    fn inputs(&self) -> u64 {
        self.lab.cluster.status(0).expect("it answers").inputs
    }

    /// Seconds that are used from the start of `load` until all nodes have executed it.
    fn times_of(&self, load: impl FnOnce()) -> Times {
        let (cluster, sequencer) = (&self.lab.cluster, self.lab.sequencer());
        let before = self.times(sequencer);
        load();
        let end = cluster.status(sequencer).expect("it answers").committed;
        let has_run = |index| cluster.status(index).is_some_and(|status| status.applied >= end);
        self.lab.wait("all nodes to catch up", || (0..3).all(has_run));
        let after = self.times(sequencer);
        std::array::from_fn(|part| after[part] - before[part])
    }

    fn times(&self, sequencer: usize) -> Times {
        let pids = [0, 1, 2].map(|index| self.lab.cluster.pid(index).expect("it runs"));
        let executors = pids.map(harness::executor::of).map(executor_s);
        let node_s = |pid| {
            harness::executor::with(pid)
                .into_iter()
                .filter_map(process_s)
                .sum::<f64>()
        };
        let outside = [0, 1, 2].map(|index| node_s(pids[index]) - executors[index]);
        let all: f64 = outside.iter().sum();
        [
            all / 3.0,
            outside[sequencer],
            (all - outside[sequencer]) / 2.0,
            executors.iter().sum::<f64>() / 3.0,
            database_s(self.lab.postgres().pid()),
        ]
    }
}

fn executor_s(pid: u32) -> f64 {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let ns = threads.find_map(|thread| {
        let read = |name| std::fs::read_to_string(thread.path().join(name)).ok();
        read("comm").filter(|name| name.trim() == "executor")?;
        read("schedstat")?.split(' ').next()?.parse::<f64>().ok()
    });
    ns.expect("a node has an executor, and the kernel has CONFIG_SCHED_INFO") / 1e9
}

/// Of PostgreSQL's first process and its children, with those that have ended.
fn database_s(pid: u32) -> f64 {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    let running = children
        .split_whitespace()
        .filter_map(|pid| process_s(pid.parse().ok()?));
    running.chain(process_times(&pid.to_string())).sum()
}
