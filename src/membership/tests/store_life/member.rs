//! What `quorate-store` does around the controller: it looks, and carries the step out.

use quorate_membership::version::Version;
use quorate_membership::{
    Begin, Controller, Discard, Etcd, Hashes, Look, Order, Process, Rank, Report, Stage, Step, source,
};

use crate::etcd::{History, Op};
use crate::rules::{Broken, Rule};
use crate::world::{Flaw, Member, World};

const VERSION: Version = Version(3, 4, 23);

impl World {
    pub fn start_member(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let controller = Controller::new(
            host.me.clone(),
            host.is_witness,
            host.disk.settings.clone(),
            host.disk.is_removed,
        );
        let report = Report {
            address: host.me.1,
            rank: controller.rank(&host.disk.record),
            is_up: false,
            version: Some(VERSION),
            is_recovering: false,
        };
        host.member = Some(Member {
            controller,
            report,
            heard: None,
            planned: None,
            last: None,
            caller: None,
        });
    }

    /// The member asks the others for their reports.
    pub fn survey(&mut self, at: usize) {
        let Some(member) = &self.hosts[at].member else { return };
        let (mut reports, own) = (self.ask(at, &member.controller.contacts()), member.report.clone());
        reports.retain(|report| report.address != own.address);
        let is_noted = !matches!(self.flaw, Some(Flaw::NoRanks | Flaw::IgnoresCallers));
        let calls_former = self.etcds.servers[at].leader == Some(at) && self.flaw != Some(Flaw::ForgetsRemoved);
        let former = self.ask(at, &member.controller.former_hosts());
        let called = reports.iter().chain(former.iter().filter(|_| calls_former));
        for report in called.filter(|_| is_noted) {
            let asked = self.reach(at, report.address).unwrap();
            let caller = &mut self.hosts[asked].member.as_mut().unwrap().caller;
            *caller = caller
                .take()
                .into_iter()
                .chain([(own.address, own.rank)])
                .max_by_key(|it| it.1);
        }
        if self.flaw == Some(Flaw::NoRanks) {
            reports.iter_mut().for_each(|report| report.rank = Rank::default());
        }
        // A member that has not looked since its etcd ended still says that it is up.
        let is_true = |it: &Report| !it.is_up || self.etcds.read(self.reach(at, it.address).unwrap()).is_some();
        let heard_at = if reports.iter().all(is_true) {
            self.events
        } else {
            u64::MAX
        };
        self.hosts[at].member.as_mut().unwrap().heard = Some((reports, heard_at));
    }

    /// The member looks and decides, or does what it has decided. The world may change in between. An `unreliable` network loses requests,
    /// or delivers them late.
    pub fn turn(&mut self, at: usize, unreliable: bool) -> Result<(), Broken> {
        let Some(member) = &mut self.hosts[at].member else {
            return Ok(());
        };
        if let Some((step, heard_at)) = member.planned.take() {
            if !matches!(step, Step::Wait(_)) || member.last.as_ref() != Some(&step) {
                self.say(at, format!("{step:?}"));
            }
            self.hosts[at].member.as_mut().unwrap().last = Some(step.clone());
            return self.keeping_data(at, |world| world.perform(at, (step, heard_at), unreliable));
        }
        if member.heard.is_none() {
            self.survey(at);
        }
        let look = self.look(at);
        let host = &mut self.hosts[at];
        let member = host.member.as_mut().unwrap();
        member.planned = Some((member.controller.decide(&look), member.heard.as_ref().unwrap().1));
        member.report.rank = member.controller.rank(&look.record);
        let is_open = look.record.stage == Stage::Member;
        member.report.is_up = is_open && look.process.current().is_some();
        let is_sound = self.etcds.servers[at]
            .data
            .as_ref()
            .is_some_and(|data| data.damage == 0);
        let damaged = self
            .etcds
            .servers
            .iter()
            .filter(|it| it.data.as_ref().is_some_and(|data| data.damage != 0));
        let is_blamed = member.controller.is_damaged() && look.hashes.is_some() && is_sound;
        Rule::KeepsData.holds(
            !is_blamed || damaged.count() > 1,
            "a sound member takes itself for damaged",
        )
    }

    fn look(&mut self, at: usize) -> Look {
        let (random, has_ended) = (self.random(), self.has_ended(at));
        let caller = self.hosts[at].member.as_mut().unwrap().caller.take();
        let (host, server, current) = (&self.hosts[at], &self.etcds.servers[at], self.etcds.read(at));
        let process = match self.etcds.running(at) {
            None if has_ended => Process::Ended,
            None => Process::Stopped,
            Some(data) => Process::Answers(Box::new(Etcd {
                id: data.id,
                is_learner: self.etcds.is_learner(at),
                leads: server.leader == Some(at),
                has_alarm: data.state.has_alarm,
                is_at_quota: false,
                view: (!self.etcds.is_learner(at)).then(|| data.state.view.clone()),
                is_current: current.is_some(),
            })),
        };
        let reports = host.member.as_ref().unwrap().heard.clone().unwrap().0;
        let view_of = |address| Some((address, self.etcds.read(self.reach(at, address)?)?.view.clone()));
        let damage = |other: usize| self.etcds.running(other).unwrap().damage;
        let is_peer = |other: &usize| {
            *other != at && self.etcds.servers[*other].leader == server.leader && !self.etcds.is_learner(*other)
        };
        let obeys = self.flaw == Some(Flaw::ObeysOldOrders) && host.disk.order == Some(Order::Recover);
        Look {
            now: host.clock,
            random,
            record: host.disk.record,
            has_data: server.data.is_some(),
            has_room: !server.is_full,
            version: Some(VERSION),
            order: host.disk.order,
            is_recovering: host.recovery.is_some() || obeys,
            other: source(&reports, &process, random).and_then(view_of),
            hashes: current.map(|_| {
                let (own, others) = (
                    damage(at),
                    Vec::from_iter((0..self.hosts.len()).filter(is_peer).map(damage)),
                );
                // Damage may also shift the revisions, which grow while they are read.
                let round = [&[own], &others[..]].concat();
                let revisions = Vec::from_iter((0..).zip(round.repeat(2)).map(|(writes, shift)| writes + (shift << 8)));
                Hashes::of_revisions(&revisions)
                    .filter(|_| random % 2 == 0)
                    .unwrap_or(Hashes { own, others })
            }),
            is_unhindered: self.flaw == Some(Flaw::BlamesItsData)
                || self.etcds.servers.iter().all(|other| other.side == server.side),
            reports,
            caller,
            process,
        }
    }

    fn perform(&mut self, at: usize, (step, heard_at): (Step, u64), unreliable: bool) -> Result<(), Broken> {
        let (own, is_full) = (self.hosts[at].me.1, self.etcds.servers[at].is_full);
        let disk = &mut self.hosts[at].disk;
        let (to, op) = match step {
            Step::Add { at } => (at, Op::Add(own)),
            Step::Promote { at, id } => (at, Op::Promote(id)),
            Step::Remove { at, id } => (at, Op::Remove(id)),
            Step::Readdress(id) => (own, Op::Readdress(id, own)),
            Step::Open(generation) => (own, Op::Open(generation)),
            Step::NewEpoch(before, after) => (own, Op::NewEpoch(before, after)),
            Step::Disarm if self.flaw != Some(Flaw::NeverDisarms) => (own, Op::Alarm(false)),
            Step::Seed {
                mut roster,
                is_provisional,
            } => {
                roster.entry = roster.entry.min(disk.archive.entries.len() as u64);
                let is_provisional = is_provisional && self.flaw != Some(Flaw::ObeysOldOrders);
                (own, Op::Seed(disk.archive.clone(), roster, is_provisional))
            }
            local => {
                self.perform_here(at, local, is_full, unreliable);
                return Ok(());
            }
        };
        let Some(to) = self.reach(at, to) else { return Ok(()) };
        match if unreliable { self.below(12) } else { 2 } {
            0 => {}
            1 => self.late.extend(self.etcds.running(to).map(|data| (to, data.id, op))),
            _ => return self.change(to, op, heard_at),
        }
        Ok(())
    }

    fn perform_here(&mut self, at: usize, step: Step, is_full: bool, may_fail: bool) {
        let is_cut_short = may_fail && self.below(8) == 0;
        let disk = &mut self.hosts[at].disk;
        match step {
            Step::Write(record) if !is_full => disk.write(record),
            Step::Reset(discard, record) => {
                let data = self.etcds.servers[at].data.take().filter(|_| discard == Discard::Etcd);
                disk.replaced = disk.replaced.take().or(data.map(|data| data.state.history));
                if discard == Discard::History {
                    let given_up = std::mem::take(&mut disk.archive);
                    disk.aside
                        .extend((self.flaw != Some(Flaw::Deletes)).then_some(given_up));
                }
                if is_cut_short {
                    self.power_off(at);
                } else if !is_full {
                    disk.write(record);
                }
            }
            Step::DropOrder => disk.order = None,
            Step::Start(Begin::Found) => self.etcds.found(at),
            Step::Start(Begin::Join(members)) => self.etcds.join(at, &members),
            Step::Start(Begin::Again) => self.etcds.start(at),
            Step::Stop => {
                self.events += 1;
                self.etcds.stop(at);
            }
            Step::End => self.stop_member(at),
            _ => {}
        }
    }

    /// The archive follows the store of its own generation.
    pub fn archive(&mut self, at: usize) {
        let (host, mut newest) = (&self.hosts[at], None::<&History>);
        let Some(member) = host.member.as_ref().filter(|_| !host.is_witness) else {
            return;
        };
        for (_, address) in &member.controller.contacts() {
            let state = self.reach(at, *address).and_then(|other| self.etcds.read(other));
            let own = state.filter(|it| it.view.generation == host.disk.record.generation && it.view.generation > 0);
            newest = own
                .map(|it| &it.history)
                .filter(|it| it.entries.starts_with(&host.disk.archive.entries))
                .or(newest);
        }
        if let Some(history) = newest.filter(|_| !self.etcds.servers[at].is_full) {
            self.hosts[at].disk.archive = history.clone();
        }
    }
}
