//! The real monitors of health beside a [`World`], with their own network, disks and timers, and a model of etcd's elections.

use std::collections::BTreeMap;

use quorate_membership::health::{
    Datagram, Fitness, HostHealth, MEMBERS_EVERY, Monitor, NodeVitals, Raft, host_id, slack,
};
use quorate_protocol::log::NodeId;
use quorate_protocol::replica::Fitnesses;

use crate::adversary::settle;
use crate::dice::{MS, US};
use crate::partial::run;
use crate::world::{Mutation, World};

/// What is wrong with a host. Numbers are milliseconds, or percent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    Fsync(u64),
    /// Its fsync takes 5 ms, and pauses for 300 ms now and then.
    Ssd,
    Frozen,
    /// It runs for a fifth of the time.
    Processor,
    Loss(u64),
    LossIn(u64),
    LossOut(u64),
    DropsLarge,
    Far(u64),
    Cut(usize),
    /// It says the worst of that host.
    Slanders(usize),
}

/// Something is broken on purpose, to see that a rule's test notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    None,
    /// No datagram is padded.
    ShortDatagrams,
    /// A node takes each other host that has an ailment for sick.
    ComparesNothing,
    /// A member takes one host's doubt for that of a majority.
    CampaignsAlone,
    /// A node takes a host that has just been sick for sound.
    NoRecovery,
    /// A node does not learn that a host is silent.
    MissesNobody,
    OwnClock,
    /// A node's timers ignore a slow voter.
    NoSlack,
}

pub struct Host {
    pub fault: Fault,
    /// `None`: it is off.
    pub monitor: Option<Monitor>,
    inbox: Vec<Datagram>,
    /// When its disk's thread goes on, and whether it is in a call.
    disk: (u64, bool),
}

pub struct Monitors {
    pub world: World,
    pub hosts: Vec<Host>,
    pub leader: usize,
    pub campaigns: u64,
    flaw: Flaw,
    under_way: BTreeMap<u64, Vec<(usize, Datagram)>>,
}

pub fn node(host: usize) -> NodeId {
    NodeId(host as u16)
}

impl Monitors {
    /// One host has all roles.
    pub fn new(seed: u64, count: u16, flaw: Flaw) -> Monitors {
        let mut world = World::new(seed, count, Mutation::None, true);
        world.log.latency_ns = 600 * US;
        world.set_clocks_right();
        settle(&mut world);
        let host = |_| Host {
            fault: Fault::None,
            monitor: None,
            inbox: Vec::new(),
            disk: (0, false),
        };
        let (leader, hosts) = (
            world.sequencer().expect("it has settled").0.into(),
            (0..count).map(host).collect(),
        );
        let mut all = Monitors {
            world,
            hosts,
            leader,
            campaigns: 0,
            flaw,
            under_way: BTreeMap::new(),
        };

        (0..count).for_each(|at| all.start(at.into()));
        all.run(3000);
        all
    }

    fn start(&mut self, at: usize) {
        let mut monitor = Monitor::new(
            &at.to_string(),
            false,
            MEMBERS_EVERY,
            self.world.dice.between(0, 1 << 30) as u32,
            self.now(at),
        );
        monitor.set_hosts(&Vec::from_iter((0..self.hosts.len()).map(|host| host.to_string())));
        self.hosts[at].monitor = Some(monitor);
    }

    pub fn power_off(&mut self, at: usize) {
        self.hosts[at].monitor = None;
        self.world.crash(node(at), true);
    }

    pub fn power_on(&mut self, at: usize) {
        self.hosts[at].inbox.clear();
        self.start(at);
        self.world.restart(node(at), MS);
    }

    /// What host `by` says.
    pub fn verdict(&self, by: usize) -> &[HostHealth] {
        self.hosts[by].monitor.as_ref().map_or(&[], |it| &it.health().hosts)
    }

    fn now(&self, at: usize) -> u64 {
        self.world.read_clock(node(at)).mono.0 / 1000
    }

    pub fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            run(&mut self.world, 1);
            let ms = self.world.now / MS;
            for (to, datagram) in self.under_way.remove(&ms).unwrap_or_default() {
                self.hosts[to].inbox.push(datagram);
            }
            for at in 0..self.hosts.len() {
                let runs = self.hosts[at].fault != Fault::Processor || (ms + 17 * at as u64) % 50 < 10;
                if let Some(mut monitor) = self.hosts[at].monitor.take_if(|_| runs) {
                    self.write(at, &mut monitor);
                    self.turn(at, &mut monitor);
                    self.hosts[at].monitor = Some(monitor);
                    self.tell_node(at);
                }
            }
        }
    }

    fn write(&mut self, at: usize, monitor: &mut Monitor) {
        let (now, Host { fault, disk, .. }) = (self.now(at), &mut self.hosts[at]);
        if disk.1 && now >= disk.0 && *fault != Fault::Frozen {
            monitor.disk.end(disk.0);
            *disk = (now, false);
        } else if !disk.1 && now >= disk.0 + monitor.disk_pauses()[usize::from(*fault != Fault::Frozen)] {
            monitor.disk.begin(now, *fault != Fault::Frozen);
            let takes = match *fault {
                Fault::Fsync(ms) => ms * 1000,
                Fault::Ssd => 5000 + 300_000_u64.saturating_sub(now % (3_000_000 + 700_000 * at as u64)),
                _ => self.world.dice.between(100, 900),
            };
            *disk = (now + takes, true);
        }
    }

    fn turn(&mut self, at: usize, monitor: &mut Monitor) {
        let now = self.now(at);
        self.hosts[at]
            .inbox
            .drain(..)
            .for_each(|datagram| monitor.receive(datagram, now));
        monitor.note_node(
            NodeVitals {
                is_busy: true,
                ..NodeVitals::default()
            },
            now,
        );
        for datagram in monitor.turn(now, self.world.read_clock(node(at)).wall / 1000) {
            self.send(at, datagram);
        }
        monitor.note_raft(
            Some(Raft {
                id: at as u64 + 1,
                leader: self.leader as u64 + 1,
                voters: self.hosts.len(),
            }),
            now,
        );
        let hears_doubt = || {
            monitor
                .health()
                .hosts
                .iter()
                .flat_map(|it| &it.vitals)
                .any(|it| it.doubts.is_some())
        };
        if self.flaw == Flaw::CampaignsAlone && hears_doubt() || monitor.campaigns(now) {
            self.campaigns += 1;
            // The first candidate may lack an entry, and a deaf one hears no vote.
            if (self.campaigns > 1 || self.world.dice.between(0, 1) == 0) && self.hosts[at].fault != Fault::LossIn(100)
            {
                self.leader = at;
            }
        }
    }

    fn send(&mut self, from: usize, mut datagram: Datagram) {
        let to = (0..)
            .find(|host: &usize| host_id(&host.to_string()) == datagram.to)
            .expect("it is one of them");
        let mut arrives_at = self.world.now / MS + 1;
        for (end, other) in [(from, to), (to, from)] {
            let chance = self.world.dice.between(0, 99);
            match self.hosts[end].fault {
                Fault::Loss(percent) if chance < percent => return,
                Fault::LossIn(percent) if chance < percent && end == to => return,
                Fault::LossOut(percent) if chance < percent && end == from => return,
                Fault::DropsLarge if datagram.is_large && self.flaw != Flaw::ShortDatagrams => return,
                Fault::Cut(host) if host == other => return,
                Fault::Far(ms) => arrives_at += ms / 2,
                Fault::Slanders(host) if end == from => {
                    let link = datagram.vitals.links.entry(host_id(&host.to_string())).or_default();
                    (link.drops_large, link.losses.short, link.round_trip_us) = (true, 999, 999_999);
                    link.is_silent = arrives_at % 8000 < 2000;
                    datagram.vitals.doubts = Some(host as u64 + 1);
                }
                _ => {}
            }
        }
        self.under_way.entry(arrives_at).or_default().push((to, datagram));
    }

    fn tell_node(&mut self, at: usize) {
        let fitness = |(host, it): (usize, &HostHealth)| match (self.flaw, it.fitness) {
            (Flaw::ComparesNothing, _) if host != at && !it.ailments.is_empty() => Fitness::Sick,
            (Flaw::NoRecovery, Fitness::Recovering) => Fitness::Sound,
            (Flaw::MissesNobody, Fitness::Silent) => Fitness::Unmeasured,
            (_, fitness) => fitness,
        };
        let those = |wanted| {
            self.verdict(at)
                .iter()
                .enumerate()
                .filter(|it| fitness(*it) == wanted)
                .map(|it| node(it.0))
                .collect()
        };
        let fitnesses = Fitnesses {
            sick: those(Fitness::Sick),
            sound: those(Fitness::Sound),
            silent: those(Fitness::Silent),
            hangs: self.verdict(at)[at].hangs(),
            slack_ns: if self.flaw == Flaw::NoSlack {
                0
            } else {
                1000 * slack(self.verdict(at))
            },
        };
        let clocks = self.hosts[at].monitor.iter().flat_map(|it| &it.health().clocks);
        let (clocks, now) = (
            Vec::from_iter(clocks.map(|us| us * 1000)),
            self.world.read_clock(node(at)),
        );
        if let Some(replica) = self.world.replica_mut(node(at)) {
            replica.note_fitnesses(fitnesses);
            if self.flaw != Flaw::OwnClock {
                replica.note_clocks(&clocks, now);
            }
        }
    }
}
