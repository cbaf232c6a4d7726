//! Drills that are begun on all hosts at once, over slow links, with nodes that are held up or lose their power.

use std::collections::VecDeque;

use quorate_protocol::drill::{Drills, HOLD, OUTAGE, Round, Stance, Step};
use quorate_protocol::log::NodeId;
use quorate_protocol::replica::Mono;

use crate::dice::{Dice, MS};

const STEP: u64 = 10 * MS;

struct Host {
    drills: Drills,
    /// By sender: what is under way, with the time of its arrival, and what has arrived.
    links: Vec<(VecDeque<(u64, Stance)>, Stance)>,
    told: Option<Stance>,
    runs_at: u64,
    out_until: u64,
    /// The next round of its drill, and when that asks for it.
    next: (Round, u64),
}

struct Cluster {
    hosts: Vec<Host>,
    dice: Dice,
    now: u64,
    delay_ms_max: u64,
    outages: usize,
}

impl Cluster {
    /// The first `drills` hosts run one.
    fn new(seed: u64, hosts: usize, drills: usize, delay_ms_max: u64) -> Cluster {
        let host = |at: usize| Host {
            drills: Drills::new(NodeId(at as u16), Mono(0)),
            links: vec![Default::default(); hosts],
            told: None,
            runs_at: 0,
            out_until: 0,
            next: (
                Round {
                    drill: at as u64,
                    number: 0,
                    node: None,
                },
                if at < drills { 0 } else { u64::MAX },
            ),
        };
        Cluster {
            hosts: (0..hosts).map(host).collect(),
            dice: Dice::new(seed),
            now: 0,
            delay_ms_max,
            outages: 0,
        }
    }

    fn step(&mut self) {
        self.now += STEP;
        for at in 0..self.hosts.len() {
            if self.hosts[at].runs_at.max(self.hosts[at].out_until) <= self.now {
                self.look(at);
            }
        }
        let out = self.hosts.iter().filter(|host| host.out_until > self.now);
        assert!(out.count() <= 1, "two hosts are out at {} ms", self.now / MS);
    }

    /// Each node believes that all serve, and each drill asks again at once: neither may matter.
    fn look(&mut self, at: usize) {
        let (now, count, host) = (self.now, self.hosts.len() as u64, &mut self.hosts[at]);
        if host.next.1 <= now {
            host.next.0.number += 1;
            host.next.0.node = Some(NodeId(self.dice.between(0, count - 1) as u16));
            host.next.1 = now + self.dice.between(10, 3000) * MS;
            host.drills.ask(host.next.0, Mono(now));
        }
        for (under_way, arrived) in &mut host.links {
            while let Some((_, stance)) = under_way.pop_front_if(|(due, _)| *due <= now) {
                *arrived = stance;
            }
        }
        let others = host.links.iter().enumerate().filter(|(other, _)| *other != at);
        let others: Vec<Stance> = others.map(|(_, link)| link.1).collect();
        if host.drills.look(Mono(now), &others, true) == Some(Step::StandStill) {
            host.out_until = now + OUTAGE.as_nanos() as u64;
            self.outages += 1;
        }
        let stance = host.drills.stance();
        if host.told.replace(stance) != Some(stance) {
            for other in &mut self.hosts {
                let due = now + self.dice.between(0, self.delay_ms_max) * MS;
                other.links[at].0.push_back((due, stance));
            }
        }
    }

    /// Its drill ends with it, and another one is begun. The others go on seeing its last stance for a while.
    fn restart(&mut self, at: usize) {
        self.hosts.iter_mut().for_each(|host| host.told = None);
        let host = &mut self.hosts[at];
        (host.drills, host.out_until) = (Drills::new(NodeId(at as u16), Mono(self.now)), 0);
        host.links.fill(Default::default());
        host.next.0.drill += 100;
    }
}

#[test]
fn one_drill_gets_its_rounds() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 2 + seed as usize % 3, 1, 50);
        (0..6000).for_each(|_| cluster.step());
        assert!(cluster.outages >= 4, "seed {seed}: {}", cluster.outages);
    }
}

#[test]
fn no_two_hosts_are_out_at_once() {
    let mut outages = 0;
    for seed in 0..300 {
        let hosts = 2 + seed as usize % 3;
        let mut cluster = Cluster::new(seed, hosts, hosts, [0, 100, 700, 3000][seed as usize % 4]);
        for _ in 0..12_000 {
            cluster.step();
            if cluster.dice.one_in(500) {
                let at = cluster.dice.between(0, hosts as u64 - 1) as usize;
                cluster.hosts[at].runs_at = cluster.now + cluster.dice.between(10, 12_000) * MS;
            }
        }
        outages += cluster.outages;
    }
    assert!(outages > 300, "{outages}");
}

#[test]
fn that_holds_with_a_loss_of_power_after_any_step() {
    let quiet = HOLD.as_nanos() as u64 / STEP;
    for steps in quiet..quiet + 400 {
        for victim in 0..2 {
            let mut cluster = Cluster::new(steps % 4, 2, 2, 100);
            (0..steps).for_each(|_| cluster.step());
            cluster.restart(victim);
            (0..2 * quiet).for_each(|_| cluster.step());
        }
    }
}
