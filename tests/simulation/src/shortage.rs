//! Hosts run out of disk space, while the usual faults strike. Each node's pilot decides from what that node has last heard.

use quorate_membership::budget::{Carrier, Course, Pilot};
use quorate_membership::report::{NodeState, Resource, Shortage};
use quorate_protocol::log::{Button, NodeId, Payload};
use quorate_protocol::replica::Event;

use crate::adversary::settled;
use crate::dice::MS;
use crate::partial::run;
use crate::world::{Mutation, World};
use crate::{faults, operator, progress};

const LOOK_EVERY_MS: u64 = 20;

/// The disks of all hosts, and what the nodes make of them.
struct Hosts {
    /// Whether each one has a shortage, and whether that has exhausted it.
    disks: Vec<Option<bool>>,
    pilots: Vec<Pilot>,
    stepped_out: Vec<NodeId>,
}

impl Hosts {
    fn new(count: usize) -> Hosts {
        Hosts {
            disks: vec![None; count],
            pilots: vec![Pilot::default(); count],
            stepped_out: Vec::new(),
        }
    }

    fn shortage(&self, node: NodeId) -> Option<Shortage> {
        self.disks[usize::from(node.0)].map(|is_exhausted| Shortage {
            resource: Resource::Disk,
            is_exhausted,
        })
    }

    fn look(&mut self, world: &mut World, node: NodeId) {
        let Some(replica) = world.replica(node).filter(|_| !world.is_paused(node)) else {
            return;
        };
        let peers = replica.peers(world.read_clock(node).mono);
        let heard = peers.map(|peer| (peer.node, peer.status.filter(|_| peer.fresh).map(|it| it.readiness)));
        let carriers = Vec::from_iter(
            heard
                .chain([(node, Some(replica.readiness()))])
                .map(|(other, readiness)| Carrier {
                    follows: readiness.is_some_and(|it| NodeState::from(it).follows()),
                    shortage: readiness.and(self.shortage(other)),
                }),
        );
        let own = self.shortage(node);
        match self.pilots[usize::from(node.0)].choose(own, &carriers, world.now / MS) {
            Course::StepOut(_) => {
                world.crash(node, false);
                self.stepped_out.push(node);
            }
            course => {
                world
                    .replica_mut(node)
                    .expect("it runs")
                    .pause_guest(course == Course::Pause);
                world.tell(node, Event::Tick);
            }
        }
    }

    fn run(&mut self, world: &mut World, ms: u64) {
        for _ in 0..ms / LOOK_EVERY_MS {
            world.nodes().into_iter().for_each(|node| self.look(world, node));
            run(world, LOOK_EVERY_MS);
        }
    }

    /// How many ticks the log grants within a second.
    fn grants(&mut self, world: &mut World) -> u64 {
        let before = world.granted;
        self.run(world, 1000);
        world.granted - before
    }

    fn free_all(&mut self, world: &mut World) {
        self.disks.fill(None);
        self.stepped_out.drain(..).for_each(|node| world.restart(node, MS));
        for node in world.nodes() {
            world.replica_mut(node).into_iter().for_each(|it| it.pause_guest(false));
        }
    }
}

#[test]
fn one_full_disk_costs_its_node_and_most_full_disks_pause_the_guest() {
    for seed in 0..10 {
        let (mut world, mut hosts) = (settled(seed, 3), Hosts::new(3));
        world.visit(seed, 100 * MS);
        hosts.disks[seed as usize % 3] = Some(true);
        hosts.run(&mut world, 5000);
        assert!(
            hosts.grants(&mut world) > 0 && hosts.stepped_out.len() == 1,
            "seed {seed}"
        );
        hosts.disks[(seed as usize + 1) % 3] = Some(true);
        hosts.run(&mut world, 5000);
        assert_eq!(
            (hosts.grants(&mut world), hosts.stepped_out.len()),
            (0, 1),
            "seed {seed}"
        );
        hosts.free_all(&mut world);
        progress::recover(&mut world).unwrap();
    }
}

/// The command is in the log, a checkpoint follows it, and no time has passed, whoever loses its power at whichever moment.
#[test]
fn a_command_during_a_pause_gets_its_checkpoint() {
    for seed in 0..30 {
        let (mut world, mut hosts) = (settled(seed, 3), Hosts::new(3));
        world.visit(seed, 1000 * MS);
        hosts.disks.fill(Some(seed % 2 == 0));
        hosts.run(&mut world, 3000);
        let (before, victim) = (world.log.end(), NodeId(seed as u16 % 3));
        world.tell(NodeId((victim.0 + 1) % 3), Event::Local(Payload::Button(Button::Power)));
        hosts.run(&mut world, seed / 3 % 10 * LOOK_EVERY_MS);
        world.crash(victim, seed % 5 == 0);
        world.restart(victim, 500 * MS);
        hosts.run(&mut world, 30_000);
        assert!(world.newest_checkpoint() > Some(before), "seed {seed}");
        assert_eq!(
            (hosts.grants(&mut world), hosts.stepped_out.len()),
            (0, 0),
            "seed {seed}"
        );
        hosts.free_all(&mut world);
        progress::recover(&mut world).unwrap();
    }
}

#[test]
fn all_invariants_hold_while_disks_fill_and_faults_strike() {
    for seed in 0..60 {
        let nodes = [3, 2, 5][seed as usize % 3];
        let (mut world, mut hosts) = (World::new(seed, nodes, Mutation::None, false), Hosts::new(nodes.into()));
        world.visit(seed, 100 * MS);
        while world.now < 6000 * MS && !world.beyond_votes {
            let (at, level) = (world.dice.between(0, u64::from(nodes) - 1), world.dice.between(0, 30));
            if let Some(disk) = [None, None, Some(false), Some(true)].get(level as usize) {
                hosts.disks[at as usize] = *disk;
            }
            hosts.run(&mut world, 2 * LOOK_EVERY_MS);
            faults::strike(&mut world);
            operator::look(&mut world);
        }
        hosts.free_all(&mut world);
        progress::recover(&mut world).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
    }
}
