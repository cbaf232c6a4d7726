//! Hosts change their roles and their addresses.

use quorate_membership::change::{self, Command, Wish};
use quorate_membership::readdress::{Action, Facts, Refusal, plan};
use quorate_membership::{Host, Roster};

use crate::commands::has_node;
use crate::etcd::Op;
use crate::world::World;

fn healthy(seed: u64) -> World {
    let mut world = World::new(seed, None);
    world.shares_witnesses = true;
    (0..world.hosts.len()).for_each(|at| world.power_on(at));
    (0..3).for_each(|_| world.rest().unwrap());
    world.assert_whole();
    world
}

fn readdressed(mut settings: Roster, moves: &[Host]) -> Roster {
    for host in &mut settings.members {
        host.1 = moves.iter().find(|it| it.0 == host.0).unwrap_or(host).1;
    }
    settings
}

impl World {
    /// All hosts vote at their present addresses, nobody else does, and no entry is lost.
    fn assert_whole(&mut self) {
        (0..3).for_each(|_| self.rest().unwrap());
        let is_whole = self.append(0, None)
            && (0..self.hosts.len()).all(|at| {
                self.etcds.read(at).is_some_and(|it| {
                    it.view.voters().len() == self.hosts.len()
                        && it.view.at(self.hosts[at].me.1).is_some()
                        && self.acknowledged.iter().all(|(_, id)| it.history.entries.contains(id))
                })
            });
        assert!(is_whole, "{}", self.trace.join("\n"));
        self.rest().unwrap();
    }

    /// A member takes its address from the settings when it starts.
    fn boot_with_settings(&mut self, at: usize) {
        self.power_off(at);
        let host = &mut self.hosts[at];
        host.me = host
            .disk
            .settings
            .members
            .iter()
            .find(|it| it.0 == host.me.0)
            .unwrap()
            .clone();
        (host.disk.is_removed, self.etcds.servers[at].address) = (false, host.me.1);
        self.power_on(at);
    }

    /// `quorate node readdress`. The host loses its power after so many `steps`.
    fn readdress(&mut self, at: usize, moves: &[Host], steps: usize) -> Result<(), Refusal> {
        // A witness asks its member where the others are.
        let host = &mut self.hosts[at];
        if let Some(member) = host
            .member
            .as_ref()
            .filter(|it| host.is_witness && it.controller.roster().members.contains(&host.me))
        {
            host.disk.settings.members = member.controller.roster().members.clone();
        }
        let (host, mut hosts) = (&self.hosts[at], self.standings(at));
        hosts.iter_mut().for_each(|it| it.node = None);
        let facts = Facts {
            own: host.me.0.clone(),
            moving: moves
                .iter()
                .filter(|it| !host.disk.settings.members.contains(it))
                .map(|it| it.0.clone())
                .collect(),
            has_majority: self.store_of(at).is_some() && self.has_majority(at, ""),
            hosts,
        };
        for (step, action) in plan(&facts)?.into_iter().enumerate() {
            if step == steps {
                self.boot_with_settings(at);
                break;
            }
            self.say(at, format!("{action:?} for {moves:?}"));
            let settings = readdressed(self.hosts[at].disk.settings.clone(), moves);
            match action {
                Action::Log => self.change_settings(at, settings, "", None).unwrap(),
                Action::Announce => moves.iter().for_each(|host| _ = self.announce(host)),
                Action::File => self.hosts[at].disk.settings = settings,
                Action::RestartMember
                    if !settings.members.contains(&self.hosts[at].me) || self.etcds.read(at).is_none() =>
                {
                    self.boot_with_settings(at)
                }
                Action::Wait | Action::RestartMember | Action::RestartNode => {}
            }
            (0..self.below(40)).for_each(|_| self.stir().unwrap());
            (0..self.hosts.len()).for_each(|at| self.power_on(at)); // a step may have cut the power
        }
        Ok(())
    }

    fn announce(&mut self, host: &Host) -> Option<bool> {
        let store = *self.leaders().first()?;
        let state = self.etcds.read(store)?;
        let mut roster = state.view.roster.clone().filter(|it| !it.members.contains(host))?;
        roster.readdress(&host.0, host.1, state.history.entries.len() as u64);
        Some(self.etcds.apply(store, Op::Announce(roster)))
    }

    /// Only the etcd of hosts on the same side reach each other.
    fn divide(&mut self, side: impl Fn(usize) -> usize) {
        self.etcds
            .servers
            .iter_mut()
            .enumerate()
            .for_each(|(at, it)| it.side = side(at) as u8);
        self.events += 1;
        self.etcds.settle();
    }
}

#[test]
fn a_witness_that_comes_and_goes_amid_faults_breaks_no_rule() {
    // In the last one, a removed witness meets a recovered store.
    for seed in (0..crate::number("QUORATE_STORE_SEEDS").unwrap_or(500) / 4).chain([594]) {
        let mut world = World::new(seed, None);
        world.shares_witnesses = true;
        if let Err(broken) = crate::live(&mut world) {
            panic!(
                "{}\nseed {seed}: {}",
                broken.trace.unwrap_or(world.trace).join("\n"),
                broken.what
            );
        }
    }
}

#[test]
fn the_witness_becomes_a_node_only_on_its_own_host_and_stays_while_it_is_needed() {
    let mut world = (0..)
        .map(healthy)
        .find(|it| it.all(has_node).len() == 2 && it.hosts.len() == 3)
        .unwrap();
    let (witness, other) = (world.hosts[2].me.clone(), world.new_address());
    let first = |world: &World, name, wish| Command::new(name, wish).next(&world.facts(0));
    assert_eq!(
        first(&world, "w", Wish::Add(witness.1)),
        Ok(change::Action::Add { has_member: true })
    );
    assert_eq!(
        first(&world, "w", Wish::Add(other)),
        Err(change::Refusal::Taken(witness))
    );
    assert_eq!(
        first(&world, "x", Wish::AddWitness(other)),
        Err(change::Refusal::HasWitness("w".into()))
    );
    world.power_off(1);
    world.rest().unwrap();
    assert!(matches!(
        first(&world, "w", Wish::Remove),
        Err(change::Refusal::Needed(_))
    ));
}

#[test]
fn each_host_gets_a_new_address_whenever_the_power_fails() {
    for seed in 0..60 {
        let mut world = healthy(seed);
        for at in 0..world.hosts.len() {
            let (moves, other) = (
                [(world.hosts[at].me.0.clone(), world.new_address())],
                usize::from(at == 0),
            );
            for on in [[at, other], [other, at]][world.below(2)] {
                for steps in [world.below(5), usize::MAX] {
                    world.readdress(on, &moves, steps).unwrap();
                    world.rest().unwrap();
                }
            }
            world.assert_whole();
        }
    }
}

#[test]
fn all_hosts_get_new_addresses_only_while_the_machine_stands_still() {
    for seed in 0..30 {
        let mut world = healthy(seed);
        let all = 0..world.hosts.len();
        let moves = Vec::from_iter(
            all.clone()
                .map(|at| (world.hosts[at].me.0.clone(), world.new_address())),
        );
        assert_eq!(world.readdress(0, &moves, usize::MAX), Err(Refusal::OneAtATime));
        // The witness's settings are older than these.
        world
            .change_settings(0, world.hosts[0].disk.settings.clone(), "", None)
            .unwrap();
        world.rest().unwrap();
        world.is_cut_partial = true;
        world.divide(|at| at);
        world.rest().unwrap();
        for at in all {
            for steps in [world.below(4), usize::MAX] {
                world.readdress(at, &moves, steps).unwrap();
            }
        }
        world.rest().unwrap();
        world.begin_recovery(0, false);
        world.rest().unwrap();
        world.heal();
        world.assert_whole();
    }
}
