//! The nodes, and the commands of the manual.

use std::net::SocketAddr;

use quorate_membership::change::{self, Action, Facts, Node, Wish};
use quorate_membership::quorum::next_to_leave;
use quorate_membership::report::{HostReport, Listener, MemberReport, MemberState, NodeReport, NodeState, Path};
use quorate_membership::survey::{StoreKind, Survey};
use quorate_membership::tolerance::Standing;
use quorate_membership::{Host, Order, Roster, Stage, recovery};

use crate::etcd::Op;
use crate::rules::Broken;
use crate::world::{Computer, Flaw, World, address};

/// `quorate node add`, `remove` or `replace`.
#[derive(Debug, Clone)]
pub struct Changing {
    command: change::Command,
    /// It has decided on this step with these settings, and not taken it yet.
    planned: Option<(Action, Roster)>,
}

/// Whether it has a node that is not known to be removed, and is on.
pub fn has_node(host: &Computer) -> bool {
    host.is_on && !host.is_witness && !host.disk.is_removed
}

/// Whether it has a copy of the machine, with the settings that it runs with.
pub fn has_copy(host: &Computer) -> bool {
    let archive = &host.disk.archive;
    has_node(host) && !archive.entries.is_empty() && archive.settings.entry >= host.disk.settings.entry
}

impl World {
    /// The server that the node on this host uses.
    pub fn store_of(&self, at: usize) -> Option<usize> {
        let host = Some(&self.hosts[at]).filter(|host| has_node(host))?;
        let servers = host.disk.settings.members.iter().filter_map(|it| self.reach(at, it.1));
        let ranked = servers.filter_map(|server| Some((self.rank_at(server)?, server)));
        // A store from before the one that this host had lacks entries that its node has executed.
        ranked
            .max()
            .filter(|(rank, _)| *rank >= host.followed.max(host.disk.record.rank()))
            .map(|it| it.1)
    }

    /// A client's request enters the log through this host. Returns whether it was acknowledged.
    pub fn append(&mut self, at: usize, settings: Option<Roster>) -> bool {
        let (Some(store), id) = (self.store_of(at), self.etcds.new_id()) else {
            return false;
        };
        let generation = self.rank_at(store).unwrap().generation();
        let is_committed = self.etcds.apply(store, Op::Append(id, settings));
        self.acknowledged.extend(is_committed.then_some((generation, id)));
        is_committed
    }

    /// The node follows the settings in the log, announces them, and takes removed members out of etcd.
    pub fn node(&mut self, at: usize) -> Result<(), Broken> {
        let Some(store) = self.store_of(at) else { return Ok(()) };
        let (state, host) = (self.etcds.read(store).unwrap().clone(), &mut self.hosts[at]);
        host.followed = state.view.rank();
        let logged = state.history.settings.entry;
        if logged > host.disk.settings.entry {
            let own = std::mem::replace(&mut host.disk.settings, state.history.settings);
            if !self.shares_witnesses {
                host.disk.settings.members.retain(|it| it.0 != "w");
                host.disk
                    .settings
                    .members
                    .extend(own.members.into_iter().find(|it| it.0 == "w"));
            }
            host.disk.is_removed = !host.disk.settings.members.contains(&host.me);
        }
        let settings = host.disk.settings.clone();
        let (roster, mut wanted) = (state.view.roster.clone().unwrap_or_default(), settings.clone());
        wanted.keep_moves(&roster, (!self.shares_witnesses).then(|| "w".to_owned()).as_slice());
        if host.disk.is_removed || settings.entry == logged && self.etcds.apply(store, Op::Announce(wanted)) {
            return Ok(());
        }
        let listed = Vec::from_iter(state.view.members.iter().map(|it| (String::new(), it.address)));
        let mut reports = self.ask(at, &listed);
        if self.flaw == Some(Flaw::RemovesBlindly) {
            let gone = state.view.members.iter().find(|it| roster.evicts(it.address));
            return gone.map_or(Ok(()), |gone| self.change(store, Op::Remove(gone.id), self.events));
        }
        reports.retain(|report| self.etcds.read(self.reach(at, report.address).unwrap()).is_some());
        match next_to_leave(&state.view, &reports, |address| roster.evicts(address)) {
            Some(next) => self.change(store, Op::Remove(next.id), self.events),
            None => Ok(()),
        }
    }

    /// What `quorate status` on this host knows of all hosts.
    pub fn standings(&self, at: usize) -> Vec<Standing> {
        let (settings, store) = (&self.hosts[at].disk.settings, self.store_of(at));
        let state = store.and_then(|store| self.etcds.read(store));
        let mut hosts = settings.members.clone();
        let voters = state.iter().flat_map(|it| &it.view.members).filter(|it| !it.is_learner);
        let unnamed = voters
            .clone()
            .filter(|it| settings.members.iter().all(|host| host.1 != it.address));
        hosts.extend(unnamed.map(|it| (it.address.to_string(), it.address)));
        let standing = |(name, address): (String, _)| {
            let (other, is_node) = (self.reach(at, address), name != "w" && !name.contains(':'));
            let host = other.map(|other| &self.hosts[other]);
            let member = host.and_then(|host| host.member.as_ref());
            let is_up = member.is_some_and(|it| it.report.is_up || self.flaw == Some(Flaw::CountsAnswers));
            let votes = state.is_none() || voters.clone().any(|it| it.address == address);
            let part = |has: bool, works: bool| has.then(|| works.then_some(()).ok_or_else(|| "down".to_owned()));
            Standing {
                vote: part(votes || self.flaw == Some(Flaw::CountsAnswers), is_up),
                archive: part(is_node && votes, is_up),
                node: part(is_node, other.is_some_and(|other| self.store_of(other).is_some())),
                risk: other
                    .filter(|other| self.etcds.servers[*other].is_full && self.flaw != Some(Flaw::CountsAnswers))
                    .map(|_| "full".to_owned()),
                name,
                ..Standing::default()
            }
        };
        hosts.into_iter().map(standing).collect()
    }

    /// The survey on this host. A host that answers is reached on all ports.
    pub fn survey_at(&self, at: usize) -> Survey {
        let (members, standings) = (&self.hosts[at].disk.settings.members, self.standings(at));
        let path = |to: &String, listener| Path {
            to: to.clone(),
            listener,
            port: 0,
            obstacle: None,
        };
        let paths = members
            .iter()
            .flat_map(|host| Listener::ALL.map(|listener| path(&host.0, listener)));
        let voters = standings
            .iter()
            .filter(|it| it.vote.is_some())
            .map(|it| it.name.clone());
        let member = |address| {
            let other = self.reach(at, address)?;
            let (member, is_blind) = (
                self.hosts[other].member.as_ref()?,
                self.flaw == Some(Flaw::CountsAnswers),
            );
            Some(MemberReport {
                state: match member.report.is_up || is_blind {
                    true => MemberState::Follower,
                    false if self.etcds.running(other).is_none() || self.etcds.is_learner(other) => {
                        MemberState::Joining
                    }
                    false => MemberState::NoQuorum,
                },
                is_witness: self.hosts[other].is_witness,
                rank: member.report.rank,
                roster: member.controller.roster().clone(),
                voters: voters.clone().collect(),
                fault: (self.etcds.servers[other].is_full && !is_blind).then(|| "full".to_owned()),
                paths: Some(paths.clone().collect()),
                ..MemberReport::default()
            })
        };
        let state = |it: &Standing| {
            let state = it.node.clone()?.map_or(NodeState::Lost, |()| NodeState::Ready);
            Some((it.name.clone(), state))
        };
        let report = |(name, address): &Host| HostReport {
            host: name.clone(),
            member: Some(member(*address).unwrap_or_default()),
            node: (*name == self.hosts[at].me.0).then(|| NodeReport {
                states: standings.iter().filter_map(state).collect(),
                ..NodeReport::default()
            }),
        };
        Survey::of(StoreKind::BuiltIn, members.iter().map(report).collect(), Vec::new())
    }

    /// Whether more than half of the nodes follow the log, without the one that is `leaving`.
    pub fn has_majority(&self, at: usize, leaving: &str) -> bool {
        let standings = self.standings(at).into_iter().filter(|it| it.name != leaving);
        let nodes: Vec<_> = standings.filter_map(|it| it.node).collect();
        2 * nodes.iter().filter(|node| node.is_ok()).count() > nodes.len()
    }

    pub fn next_entry(&self, at: usize) -> Option<u64> {
        Some(self.etcds.read(self.store_of(at)?)?.history.entries.len() as u64 + 1)
    }

    pub fn facts(&self, at: usize) -> Facts {
        let (disk, mut hosts) = (&self.hosts[at].disk, self.standings(at));
        let state = self.store_of(at).and_then(|store| self.etcds.read(store));
        let node = |((name, address), is_removed): (&Host, bool)| Node {
            name: name.clone(),
            address: *address,
            is_removed,
            follows: hosts.iter().any(|it| it.name == *name && it.node == Some(Ok(()))),
            has_run: self.hosts.iter().any(|it| it.me.1 == *address),
            has_member: true,
            votes: state.is_some_and(|it| it.view.at(*address).is_some_and(|it| !it.is_learner)),
        };
        let (witnesses, present): (Vec<Host>, _) = disk.settings.members.iter().cloned().partition(|it| it.0 == "w");
        let removed = disk.settings.removed.iter().map(|it| (it, true));
        let nodes = removed.chain(present.iter().map(|it| (it, false))).map(node).collect();
        hosts.iter_mut().for_each(|host| host.node = None);
        if self.flaw == Some(Flaw::RemovesBlindly) {
            hosts.clear();
        }
        let (own, filed) = (Some(self.hosts[at].me.0.clone()), disk.filed.clone());
        Facts {
            nodes,
            witnesses,
            shares_witnesses: self.shares_witnesses,
            hosts,
            own,
            filed,
        }
    }

    /// An address that no host has had.
    pub fn new_address(&mut self) -> SocketAddr {
        self.addresses += 1;
        address(self.addresses)
    }

    /// The operator enters the command, in place of one that runs.
    pub fn begin_change(&mut self, at: usize, name: &str, wish: Wish) {
        let (command, planned) = (change::Command::new(name, wish), None);
        self.hosts[at].change = Some(Changing { command, planned });
    }

    /// The command looks and decides, or takes its step. After the last one, the operator lets the new host join.
    pub fn go_on_with_change(&mut self, at: usize) -> Option<()> {
        let Changing { mut command, planned } = self.hosts[at].change.take()?;
        let planned = match planned {
            None => Some((
                command.next(&self.facts(at)).ok()?,
                self.hosts[at].disk.settings.clone(),
            )),
            Some((action, settings)) => {
                let new = match command.wish {
                    Wish::Add(address) | Wish::AddWitness(address) | Wish::Replace(address) => {
                        Some((command.name.clone(), address))
                    }
                    Wish::Remove => None,
                };
                self.take(at, (action, settings), &command.name, new)?;
                None
            }
        };
        self.hosts[at].change = Some(Changing { command, planned });
        Some(())
    }

    /// `None`: the command ends.
    fn take(
        &mut self,
        at: usize,
        (action, mut settings): (Action, Roster),
        name: &str,
        new: Option<Host>,
    ) -> Option<()> {
        if action != Action::Wait {
            self.say(at, format!("{action:?} for {name}, {new:?}"));
        }
        match action {
            Action::Wait | Action::AddKey(_) => Some(()),
            Action::Remove(_) => self.change_settings(at, settings, name, None),
            Action::Add { .. } => self.change_settings(at, settings, "", new),
            Action::SetWitness(_) => {
                settings.members.retain(|it| it.0 != name);
                self.change_settings(at, settings, "", new)
            }
            Action::Announce => {
                let store = self.store_of(at)?;
                let mut roster = self.etcds.read(store)?.view.roster.clone()?;
                roster.readdress(name, new?.1, self.next_entry(at)?);
                self.append(at, None).then_some(())?;
                self.etcds.apply(store, Op::Announce(roster)).then_some(())
            }
            Action::File => {
                let (new, before) = (new?, settings.clone());
                settings
                    .members
                    .iter_mut()
                    .filter(|it| it.0 == name)
                    .for_each(|it| *it = new.clone());
                self.hosts[at].disk.filed = (name != "w").then(|| name.to_owned());
                // The operator copies the file, as the command asks.
                for other in self.all(|it| {
                    has_node(it) && it.disk.settings.entry == before.entry && settings.members.contains(&it.me)
                }) {
                    self.hosts[other].disk.settings = settings.clone();
                }
                Some(())
            }
            Action::Done => {
                let new = self.install(new.filter(|new| settings.members.contains(new))?, settings);
                self.power_on(new);
                None
            }
        }
    }

    /// Changes `settings` through the log, unless somebody else has done so.
    pub fn change_settings(&mut self, at: usize, mut settings: Roster, leaving: &str, new: Option<Host>) -> Option<()> {
        let logged = self.etcds.read(self.store_of(at)?)?;
        if logged.history.settings.entry > settings.entry || !self.has_majority(at, leaving) {
            return None;
        }
        settings.entry = self.next_entry(at)?;
        settings
            .removed
            .extend(settings.members.extract_if(.., |it| it.0 == leaving));
        settings.members.extend(new);
        self.append(at, Some(settings.clone())).then_some(())?;
        self.say(at, format!("revises: {settings:?}"));
        let host = &mut self.hosts[at];
        (host.disk.is_removed, host.disk.settings) = (host.me.0 == leaving, settings);
        Some(())
    }

    /// The operator enters `quorate db recover --accept-data-loss`.
    pub fn begin_recovery(&mut self, at: usize, is_useless: bool) {
        let host = &mut self.hosts[at];
        if has_copy(host) && host.recovery.is_none() {
            host.recovery = Some(recovery::Command::new(host.me.1, is_useless));
        }
    }

    /// That command takes a step.
    pub fn go_on_with_recovery(&mut self, at: usize) {
        let Some(mut command) = self.hosts[at].recovery.take() else {
            return;
        };
        let host = &self.hosts[at];
        let (reports, stage) = (self.ask(at, &host.disk.settings.members), host.disk.record.stage);
        let is_open = self.etcds.read(at).is_some_and(|state| state.view.generation > 0);
        match command.next(host.clock, &reports, host.disk.order.is_some()) {
            Ok(recovery::Action::Order) => {
                self.say(at, "recovers");
                self.hosts[at].disk.order = Some(Order::Recover);
            }
            Ok(recovery::Action::Fill) if is_open || stage != Stage::Provisional => {
                self.may_lose |= stage == Stage::Provisional && self.etcds.apply(at, Op::Complete);
                return self.say(at, "has recovered");
            }
            Ok(recovery::Action::Wait) => {}
            ended => return self.say(at, format!("does not recover: {ended:?}")),
        }
        self.hosts[at].recovery = Some(command);
    }
}
