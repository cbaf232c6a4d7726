//! The seven rules. Two are checked at each step, and the others by trying: on a copy of the world, or at the end of the run.

use std::time::Duration;

use quorate_membership::change::Wish;
use quorate_membership::recovery::unknown_quorum;
use quorate_membership::{Reason, Stage, Step};

use crate::commands::{has_copy, has_node};
use crate::etcd::Op;
use crate::world::{Computer, Flaw, World};

/// Rounds in which nobody has anything to do, and which last longer than any timeout of a member.
const QUIET_ROUNDS: usize = 8;
const ROUND: Duration = Duration::from_secs(9);
const ROUNDS_MAX: usize = 120;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The hosts that reach each other end with one store and one history.
    OneStore,
    /// No change of the members takes the quorum away.
    KeepsQuorum,
    /// A host that returns does no harm.
    HarmlessReturn,
    /// Sound data is set aside, not deleted, and the damaged member is the one that begins anew.
    KeepsData,
    /// The manual's commands lead to three healthy hosts.
    WayBack,
    /// A host that may fail according to the verdict can really fail.
    TrueVerdict,
    /// A recovery that asks for no consent finds every acknowledged entry on the disks that it reads.
    Consent,
}

#[derive(Debug)]
pub struct Broken {
    pub rule: Rule,
    pub what: &'static str,
    /// Of the copy of the world, if the rule was tried on one.
    pub trace: Option<Vec<String>>,
}

impl Rule {
    pub fn holds(self, holds: bool, what: &'static str) -> Result<(), Broken> {
        let (rule, trace) = (self, None);
        if holds {
            Ok(())
        } else {
            Err(Broken { rule, what, trace })
        }
    }
}

fn is_well(host: &Computer) -> bool {
    let last = host.member.as_ref().and_then(|member| member.last.as_ref());
    last == Some(&Step::Wait(Reason::Well))
}

impl World {
    /// Changes etcd at server `at`, by a decision on facts from the time of so many `events`.
    pub fn change(&mut self, at: usize, op: Op, events: u64) -> Result<(), Broken> {
        let cluster = |world: &World, at: usize| world.etcds.running(at).map(|data| data.cluster);
        let (is_informed, own) = (events == self.events, cluster(self, at));
        let is_change = matches!(op, Op::Remove(_) | Op::Promote(_));
        if !self.etcds.apply(at, op) || !is_change {
            return Ok(());
        }
        self.events += 1;
        let works = (0..self.hosts.len()).any(|at| self.etcds.read(at).is_some() && cluster(self, at) == own);
        Rule::KeepsQuorum.holds(works || !is_informed, "a change of the members has stopped the store")
    }

    /// Runs a step of host `at`, which must not cost it an entry.
    pub fn keeping_data(
        &mut self,
        at: usize,
        step: impl FnOnce(&mut World) -> Result<(), Broken>,
    ) -> Result<(), Broken> {
        let before = self.hosts[at].disk.archive.entries.clone();
        step(self)?;
        let disk = &self.hosts[at].disk;
        let is_kept = disk
            .aside
            .iter()
            .chain([&disk.archive])
            .any(|it| it.entries.starts_with(&before));
        Rule::KeepsData.holds(is_kept, "an archive was deleted")
    }

    /// Lets all hosts work without faults until nothing changes any more.
    pub fn rest(&mut self) -> Result<(), Broken> {
        let mut quiet = 0;
        while !self.late.is_empty() {
            self.deliver();
        }
        for _ in 0..ROUNDS_MAX {
            let before = self.trace.len();
            for at in self.all(|host| host.is_on) {
                self.hosts[at].clock += if quiet > 1 { ROUND } else { Duration::from_millis(500) };
                if self.hosts[at].member.as_ref().is_some_and(|it| it.planned.is_some()) {
                    self.events += 1;
                    self.turn(at, false)?;
                }
                self.survey(at);
                (0..2).try_for_each(|_| self.turn(at, false))?;
                self.archive(at);
                self.node(at)?;
                self.go_on_with_recovery(at);
                (0..2).for_each(|_| _ = self.go_on_with_change(at));
            }
            quiet = if self.trace.len() == before { quiet + 1 } else { 0 };
            let are_well = self.hosts.iter().all(|host| host.member.is_none() || is_well(host));
            if quiet > QUIET_ROUNDS + 1 || quiet > 2 && are_well {
                break;
            }
        }
        Ok(())
    }

    fn try_on_copy(&self, attempt: impl FnOnce(&mut World) -> Result<(), Broken>) -> Result<(), Broken> {
        let mut copy = self.clone();
        attempt(&mut copy).map_err(|broken| Broken {
            trace: broken.trace.or(Some(copy.trace)),
            ..broken
        })
    }

    /// A node that can append now, to the only store that works.
    fn serving(&mut self) -> Option<usize> {
        let nodes = self.all(has_node).into_iter().filter(|_| self.leaders().len() == 1);
        nodes.collect::<Vec<_>>().into_iter().find(|at| self.append(*at, None))
    }

    /// Fails each host that may fail according to the status of a node.
    pub fn try_verdict(&self) -> Result<(), Broken> {
        self.try_on_copy(|world| {
            world.rest()?;
            let Some(at) = world.serving() else { return Ok(()) };
            let settings = world.hosts[at].disk.settings.clone();
            let may_fail = world.survey_at(at).tolerance.may_fail;
            for (_, address) in settings.members.iter().filter(|it| may_fail.contains(&it.0)) {
                world.try_on_copy(|world| {
                    world
                        .reach(at, *address)
                        .into_iter()
                        .for_each(|victim| world.power_off(victim));
                    Rule::TrueVerdict.holds(world.serving().is_some(), "a host that may fail has stopped the guest")
                })?;
            }
            Ok(())
        })
    }

    /// Of a recovery on each host whose node finds no store.
    pub fn check_consent(&self) -> Result<(), Broken> {
        for at in self.all(|host| has_copy(host) && host.member.is_some()) {
            let disk = |(name, address): &'_ (String, _)| {
                let other = self
                    .reach(at, *address)
                    .filter(|other| self.hosts[*other].member.is_some())?;
                let (disk, data) = (&self.hosts[other].disk, self.etcds.servers[other].data.as_ref());
                let open = data.filter(|_| matches!(disk.record.stage, Stage::Member | Stage::GivenUp));
                Some((
                    name.clone(),
                    disk.replaced.as_ref().or(open.map(|it| &it.state.history))?,
                ))
            };
            let disks = Vec::from_iter(self.hosts[at].disk.settings.members.iter().filter_map(disk));
            let names = Vec::from_iter(disks.iter().map(|it| it.0.as_str()));
            let asks = unknown_quorum(&self.survey_at(at), &self.hosts[at].me.0, &names).is_some();
            if self.may_lose || self.store_of(at).is_some() || asks && self.flaw != Some(Flaw::AsksNobody) {
                continue;
            }
            let histories = || disks.iter().map(|it| it.1).chain([&self.hosts[at].disk.archive]);
            let is_found = |(_, id): &(u64, u64)| histories().any(|history| history.entries.contains(id));
            Rule::Consent.holds(
                self.acknowledged.iter().all(is_found),
                "a recovery would take an answer back unasked",
            )?;
        }
        Ok(())
    }

    /// Switches on a host that is off, with its disk or an image of it, while the guest runs.
    pub fn try_return(&self) -> Result<(), Broken> {
        self.try_on_copy(|world| {
            world.heal();
            world.rest()?;
            for host in &mut world.hosts {
                (host.recovery, host.change) = (None, None);
            }
            let (Some(at), Some(off)) = (world.serving(), world.any(|host| !host.is_on && !host.is_lost)) else {
                return Ok(());
            };
            let before = world.etcds.read(world.store_of(at).unwrap()).unwrap().clone();
            let (images, choice) = (world.hosts[off].images.clone(), world.below(3));
            images
                .into_iter()
                .nth(choice)
                .into_iter()
                .for_each(|image| world.put_back(off, image));
            // A complete recovery is meant to replace this store, also if a third host tells of it, and a removal is meant to hold.
            let (disk, data) = world.image(off);
            let announced = data.as_ref().and_then(|it| it.state.view.roster.as_ref());
            let has_removed =
                announced.is_some_and(|it| it.removed.iter().any(|gone| before.view.at(gone.1).is_some()));
            let recovered = data
                .map(|it| it.state.view)
                .filter(|it| !it.is_provisional)
                .map(|it| it.rank());
            let known = world.hosts.iter().filter(|it| it.is_on).map(|it| it.disk.record.rank());
            if known.chain(recovered).fold(disk.record.rank(), Ord::max) > before.view.rank()
                || has_removed
                || disk.settings.entry > before.history.settings.entry
            {
                return Ok(());
            }
            world.power_on(off);
            world.rest()?;
            let is_alone = world.leaders().contains(&off) && world.leaders().len() > 1;
            Rule::HarmlessReturn.holds(!is_alone, "a host that returned runs a store of its own")?;
            let after = world
                .append(at, None)
                .then(|| world.etcds.read(world.store_of(at).unwrap()).unwrap());
            let is_same = after.is_some_and(|after| {
                after.view.generation == before.view.generation
                    && after.history.entries.starts_with(&before.history.entries)
            });
            Rule::HarmlessReturn.holds(is_same, "a host that returned has stopped or replaced the store")
        })
    }

    /// After all faults have ended.
    pub fn check_one_store(&mut self) -> Result<(), Broken> {
        self.heal();
        (0..self.hosts.len()).for_each(|at| self.power_on(at));
        self.rest()?;
        let leaders = self.leaders();
        let knows = |one: usize, other: usize| {
            let roster = self.hosts[one].member.as_ref().unwrap().controller.contacts();
            let asked = roster.iter().filter_map(|it| self.reach(one, it.1));
            asked
                .into_iter()
                .any(|at| self.etcds.servers[at].leader == Some(other) && !self.etcds.is_learner(at))
        };
        // Hosts that have removed each other have no way to meet.
        let meet = |one: usize| {
            leaders
                .iter()
                .any(|other| one != *other && knows(one, *other) && knows(*other, one))
        };
        Rule::OneStore.holds(!leaders.iter().any(|one| meet(*one)), "two stores work")?;
        let [leader] = leaders[..] else { return Ok(()) };
        let state = self.etcds.read(leader).unwrap();
        let has_all = self
            .acknowledged
            .iter()
            .all(|(_, id)| state.history.entries.contains(id));
        Rule::OneStore.holds(has_all || self.may_lose, "an acknowledged entry is lost")?;
        let voters = self
            .all(is_well)
            .into_iter()
            .filter(|at| self.etcds.servers[*at].leader == Some(leader));
        let mut damages: Vec<u64> = voters.map(|at| self.etcds.running(at).unwrap().damage).collect();
        damages.dedup();
        Rule::KeepsData.holds(damages.len() <= 1, "members with different data say that all is well")
    }

    /// Follows the manual from here, after any hosts but one are lost.
    pub fn check_way_back(&mut self) -> Result<(), Broken> {
        let is_sound = |host: &Computer| has_node(host) && host.member.is_some();
        let Some(at) = self.any(|host| is_sound(host) && has_copy(host)) else {
            return Ok(());
        };
        let (own, loses_all) = (
            self.store_of(at).map(|store| self.etcds.servers[store].leader),
            self.below(2) == 0,
        );
        for other in self.all(|host| !host.is_lost).into_iter().filter(|other| *other != at) {
            let is_rival = self.etcds.servers[other].leader.is_some_and(|it| own != Some(Some(it)));
            if loses_all || is_rival || self.below(3) == 0 {
                self.lose(other);
            }
        }
        for _ in 0..12 {
            self.hosts[at].followed = Default::default(); // the operator restarts the node
            self.rest()?;
            let last = self.hosts[at].member.as_ref().and_then(|it| it.last.clone());
            if !is_sound(&self.hosts[at]) || last == Some(Step::Wait(Reason::Unannounced)) {
                return Ok(()); // it has learned that it is no member
            }
            let standings = self.standings(at);
            let works = |part: &Option<Result<(), String>>| part.as_ref().is_some_and(Result::is_ok);
            let ill = standings
                .iter()
                .filter(|it| !it.name.contains(':')) // no command can name a voter that the settings lack
                .filter(|it| !works(&it.vote) || it.node.as_ref().is_some_and(Result::is_err));
            let differs = |host: &Computer| {
                host.member
                    .as_ref()
                    .is_some_and(|it| it.last == Some(Step::Wait(Reason::Differs)))
            };
            // As the refusals say, dead nodes are replaced first.
            let (filed, new) = (self.hosts[at].disk.filed.clone(), self.new_address());
            match (
                self.store_of(at),
                ill.min_by_key(|it| (Some(&it.name) != filed.as_ref(), it.name != "w", works(&it.node))),
            ) {
                (None, _) => self.begin_recovery(at, false),
                _ if self.hosts.iter().any(differs) => self.begin_recovery(at, true),
                (_, Some(ill)) => self.begin_change(at, &ill.name, Wish::Replace(new)),
                _ if standings.len() < 3 => self.begin_change(at, &format!("n{}", self.addresses), Wish::Add(new)),
                _ if self.survey_at(at).tolerance.spare_hosts > 0 && self.append(at, None) => return Ok(()),
                _ if standings.iter().filter(|it| it.node.is_some()).count() < 2 => {
                    self.begin_change(at, "m", Wish::Add(new))
                }
                _ => {}
            }
        }
        self.say(at, format!("knows {:?}", self.standings(at)));
        Rule::WayBack.holds(false, "the manual's commands do not lead to three healthy hosts")
    }
}
