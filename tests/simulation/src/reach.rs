//! Probers and judges on one network, with hosts that lose a hop, are held up, or lose their power.

use std::collections::BTreeMap;

use quorate_protocol::log::NodeId;
use quorate_protocol::reach::{Changeover, Hop, Judge, Look, Prober, Report, Reports, Seen, Stamp};
use quorate_protocol::replica::Mono;

use crate::dice::{Dice, MS};

const HOPS: [Hop; 4] = [Hop::Interface, Hop::Network, Hop::HostToNode, Hop::NodeToHost];
const SEEDS: u64 = 60;

struct Host {
    prober: Prober,
    judge: Judge,
    changeover: Changeover<u8>,
    is_paused: bool,
    /// The guest's address as its node has it, and the one to which the host has a route.
    agreed: u8,
    routed: u8,
    /// The prober's last word, and the node's.
    seen: Seen,
    report: Report,
    heard: BTreeMap<NodeId, Report>,
    /// Who has sent the probes in its TAP, and the answers in its prober's socket.
    probes: Vec<(usize, Stamp)>,
    answers: Vec<usize>,
    answered: BTreeMap<(u8, NodeId), Stamp>,
    next_look: u64,
    /// Until when its node, and its prober, do not run.
    held_until: [u64; 2],
    broken: Option<Hop>,
    is_on: bool,
    returned_at: Option<Mono>,
}

impl Host {
    fn new(number: usize) -> Host {
        Host {
            prober: Prober::default(),
            judge: Judge::new(id(number)),
            changeover: Changeover::default(),
            is_paused: false,
            agreed: 0,
            routed: 0,
            seen: Seen::default(),
            report: Report::default(),
            heard: BTreeMap::new(),
            probes: Vec::new(),
            answers: Vec::new(),
            answered: BTreeMap::new(),
            next_look: 0,
            held_until: [0; 2],
            broken: None,
            is_on: true,
            returned_at: None,
        }
    }

    fn has_network(&self) -> bool {
        self.is_on && !matches!(self.broken, Some(Hop::Interface | Hop::Network))
    }
}

fn id(number: usize) -> NodeId {
    NodeId(number as u16)
}

struct Network {
    hosts: Vec<Host>,
    dice: Dice,
    now: u64,
    is_busy: bool,
    has_neighbour: bool,
    /// With anycast: whether each host's router returns probes.
    routers: Option<Vec<bool>>,
}

impl Network {
    /// It has run for some seconds.
    fn new(seed: u64, hosts: usize, is_busy: bool) -> Network {
        Network::with_routers(seed, hosts, is_busy, None)
    }

    fn with_routers(seed: u64, hosts: usize, is_busy: bool, routers: Option<Vec<bool>>) -> Network {
        let mut network = Network {
            hosts: (0..hosts).map(Host::new).collect(),
            dice: Dice::new(seed),
            now: 0,
            is_busy,
            has_neighbour: true,
            routers,
        };
        let ms = network.dice.between(2000, 3000);
        network.run(ms, |it| assert_eq!(it.faults(), []));
        network
    }

    fn faults(&self) -> Vec<(usize, Hop)> {
        let on = self.hosts.iter().enumerate().filter(|(_, host)| host.is_on);
        on.filter_map(|(at, host)| Some((at, host.judge.fault()?.hop)))
            .collect()
    }

    fn run(&mut self, ms: u64, mut each: impl FnMut(&mut Network)) {
        for _ in 0..ms {
            self.now += MS;
            for at in 0..self.hosts.len() {
                let [node, prober] = self.hosts[at]
                    .held_until
                    .map(|until| self.hosts[at].is_on && until <= self.now);
                if prober {
                    self.probe(at);
                }
                if node {
                    self.serve(at);
                }
            }
            each(self);
        }
    }

    fn probe(&mut self, at: usize) {
        let (now, host) = (Mono(self.now), &mut self.hosts[at]);
        if host.broken == Some(Hop::Interface) {
            (host.prober, host.seen) = (Prober::default(), Seen::default());
            return;
        }
        let has_mac = |report: &Report| report.seen.get(&0).is_some_and(|seen| seen.mac.is_some());
        let address = host.agreed;
        host.is_paused = host.changeover.pauses(&[address], now);
        let targets = host.heard.iter().filter(|(_, it)| has_mac(it) && !host.is_paused);
        let targets: Vec<NodeId> = targets.map(|(node, _)| *node).collect();
        match self.routers {
            Some(_) => host.prober.aim(&[id(at)], false),
            None => host.prober.aim(&targets, self.is_busy),
        }
        host.answers
            .drain(..)
            .for_each(|from| host.prober.answered(id(from), now));
        let (due, has_network) = (host.prober.take_due(now), host.has_network());
        if due.asks_neighbours && has_network && self.has_neighbour {
            host.prober.neighbour_answered([192, 0, 2, 9]);
        }
        let has_network = has_network && self.routers.as_ref().is_none_or(|returns| returns[at]);
        if has_network && !due.probes.is_empty() {
            host.returned_at = Some(now);
        }
        host.seen = match self.routers {
            Some(_) => host.prober.seen_through_router([2; 6], host.returned_at, now),
            None => host.prober.seen([2; 6]),
        };
        for (target, stamp) in due.probes.into_iter().filter(|_| has_network) {
            let target = &mut self.hosts[usize::from(target.0)];
            if target.routed == address && matches!(target.broken, None | Some(Hop::NodeToHost)) {
                target.probes.push((at, stamp));
            }
        }
    }

    /// Like a node's main loop, it looks around before it reads its TAP.
    fn serve(&mut self, at: usize) {
        if self.hosts[at].next_look <= self.now {
            self.look(at);
        }
        for (from, stamp) in std::mem::take(&mut self.hosts[at].probes) {
            self.hosts[at].answered.insert((0, id(from)), stamp);
            if self.hosts[at].broken.is_none() && self.hosts[from].has_network() {
                self.hosts[from].answers.push(at);
            }
        }
    }

    fn look(&mut self, at: usize) {
        let on = self
            .hosts
            .iter()
            .enumerate()
            .filter(|(other, host)| *other != at && host.is_on);
        let heard = on.map(|(other, host)| (id(other), host.report.clone())).collect();
        let host = &mut self.hosts[at];
        host.heard = heard;
        host.next_look = self.now + if self.is_busy { 10 * MS } else { 50 * MS } + self.dice.between(0, MS);
        let is_started = (host.seen.mac.is_some() || host.broken.is_some()) && !host.is_paused;
        host.report.is_willing = true;
        host.report.seen = is_started.then(|| (0, host.seen.clone())).into_iter().collect();
        let others = host.heard.iter().map(|(node, report)| (*node, report));
        host.judge.look(Look {
            now: Mono(self.now),
            reports: Reports(&others.chain([(id(at), &host.report)]).collect::<Vec<_>>()),
            answered: &host.answered,
            is_busy: self.is_busy,
            has_unread: !host.probes.is_empty(),
        });
        host.report.fault = host.judge.fault();
    }
}

#[test]
fn only_the_node_behind_a_broken_hop_gives_up_and_it_returns() {
    for seed in 0..SEEDS {
        for (hosts, is_busy, within_ms) in [(2, true, 250), (3, true, 250), (2, false, 3000), (3, false, 3000)] {
            let (mut network, hop) = (Network::new(seed, hosts, is_busy), HOPS[seed as usize % 4]);
            let case = format!("seed {seed}, {hosts} hosts, {hop:?}, busy: {is_busy}");
            let only_the_first = |it: &mut Network| assert!(it.faults().iter().all(|it| it.0 == 0), "{case}");
            network.hosts[0].broken = Some(hop);
            // A node that still gets probes cannot tell its lost answers from late ones.
            let within_ms = within_ms + if hop == Hop::NodeToHost { 1500 } else { 0 };
            network.run(within_ms, only_the_first);
            network.run(3000, |it| assert_eq!(it.faults(), [(0, hop)], "{case}"));
            network.hosts[0].broken = None;
            network.run(2000, only_the_first);
            assert_eq!(network.faults(), [], "{case}");
        }
    }
}

#[test]
fn the_same_holds_with_anycast_and_a_router_that_returns_no_probes_changes_nothing() {
    for seed in 0..SEEDS {
        let (routers, hop) = (Some(vec![true, true, false]), HOPS[seed as usize % 4]);
        let mut network = Network::with_routers(seed, 3, seed % 8 < 4, routers);
        let only_the_first = |it: &mut Network| assert!(it.faults().iter().all(|it| it.0 == 0), "seed {seed}");
        network.hosts[0].broken = Some(hop);
        network.run(3000, only_the_first);
        network.run(3000, |it| assert_eq!(it.faults(), [(0, hop)], "seed {seed}"));
        network.hosts[0].broken = None;
        network.run(2000, only_the_first);
        network.hosts[..2]
            .iter_mut()
            .for_each(|host| host.broken = Some(Hop::HostToNode));
        network.run(5000, |it| assert_eq!(it.faults(), [], "seed {seed}"));
    }
}

#[test]
fn nobody_gives_up_if_no_probe_gets_through_anywhere() {
    for seed in 0..SEEDS {
        let mut network = Network::new(seed, 2 + seed as usize % 3, seed % 5 > 1);
        let hop = HOPS[seed as usize % 4];
        network.hosts.iter_mut().for_each(|host| host.broken = Some(hop));
        network.run(5000, |it| assert_eq!(it.faults(), [], "seed {seed}"));
    }
    let mut network = Network::new(0, 2, true);
    (network.has_neighbour, network.hosts[0].broken) = (false, Some(Hop::Network));
    network.run(5000, |it| assert_eq!(it.faults(), [], "two hosts alone cannot tell"));
}

#[test]
fn nobody_gives_up_because_processes_are_held_up() {
    for seed in 0..SEEDS {
        let mut network = Network::new(seed, 2 + seed as usize % 2, true);
        network.run(20_000, |it| {
            for host in &mut it.hosts {
                for until in host.held_until.iter_mut().filter(|until| **until < it.now) {
                    if it.dice.one_in(100) {
                        *until = it.now + it.dice.between(1, 400) * MS;
                    }
                }
            }
            assert_eq!(it.faults(), [], "seed {seed} at {} ms", it.now / MS);
        });
    }
}

#[test]
fn only_a_host_that_never_routes_a_new_address_gives_up() {
    for seed in 0..SEEDS {
        let mut network = Network::new(seed, 2 + seed as usize % 3, seed % 4 > 1);
        let (begun, fails) = (network.now, seed % 2 == 1);
        let delays = |_| [network.dice.between(0, 900), network.dice.between(900, 2500)].map(|ms| begun + ms * MS);
        let steps: Vec<[u64; 2]> = (0..network.hosts.len()).map(delays).collect();
        network.run(8000, |it| {
            for (at, (host, [cutover, route])) in it.hosts.iter_mut().zip(&steps).enumerate() {
                host.agreed = (it.now >= *cutover).into();
                host.routed = (it.now >= *route && !(fails && at == 0)).into();
            }
            assert!(it.faults().iter().all(|it| fails && it.0 == 0), "seed {seed}");
        });
        let expected = Vec::from_iter(fails.then_some((0, Hop::HostToNode)));
        assert_eq!(network.faults(), expected, "seed {seed}");
    }
}

#[test]
fn a_node_that_clients_reach_serves_after_a_loss_of_power_at_any_step() {
    for ms in 0..200 {
        for victim in 0..3 {
            let mut network = Network::new(ms, 3, true);
            network.hosts[0].broken = Some(Hop::Network);
            network.run(ms, |_| {});
            network.hosts[victim].is_on = false;
            let others_serve = |it: &mut Network| assert!(it.faults().iter().all(|it| it.0 == 0), "{victim} at {ms}");
            network.run(2000, others_serve);
            assert_eq!(network.faults().len(), usize::from(victim != 0), "{victim} at {ms}");
            let broken = network.hosts[victim].broken;
            network.hosts[victim] = Host {
                broken,
                ..Host::new(victim)
            };
            network.run(2000, others_serve);
            assert_eq!(network.faults(), [(0, Hop::Network)], "{victim} at {ms}");
        }
    }
}
