//! The nodes, and the commands of the manual.

use std::time::Duration;

use quorate_membership::quorum::next_to_leave;
use quorate_membership::tolerance::{Standing, may_leave};
use quorate_membership::{Order, Roster, Stage, recovery};

use crate::etcd::Op;
use crate::rules::Broken;
use crate::world::{Computer, Flaw, World, address};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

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
            host.disk.settings = state.history.settings;
            host.disk.is_removed = !host.disk.settings.members.contains(&host.me);
        }
        let settings = host.disk.settings.clone();
        if host.disk.is_removed || settings.entry != logged || self.etcds.apply(store, Op::Announce(settings.clone())) {
            return Ok(());
        }
        let (roster, mut reports) = (state.view.roster.clone().unwrap_or_default(), self.ask(at, &settings));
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
            }
        };
        hosts.into_iter().map(standing).collect()
    }

    /// Whether more than half of the nodes follow the log, without the one that is `leaving`.
    fn has_majority(&self, at: usize, leaving: &str) -> bool {
        let standings = self.standings(at).into_iter().filter(|it| it.name != leaving);
        let nodes: Vec<_> = standings.filter_map(|it| it.node).collect();
        2 * nodes.iter().filter(|node| node.is_ok()).count() > nodes.len()
    }

    fn next_entry(&self, at: usize) -> Option<u64> {
        Some(self.etcds.read(self.store_of(at)?)?.history.entries.len() as u64 + 1)
    }

    /// Puts `change` into force through the log.
    fn revise(&mut self, at: usize, leaving: &str, change: impl FnOnce(&mut Roster)) -> Option<Roster> {
        let (mut settings, logged) = (
            self.hosts[at].disk.settings.clone(),
            self.etcds.read(self.store_of(at)?)?,
        );
        if logged.history.settings.entry > settings.entry || !self.has_majority(at, leaving) {
            return None;
        }
        settings.entry = self.next_entry(at)?;
        change(&mut settings);
        self.append(at, Some(settings.clone())).then_some(())?;
        self.say(at, format!("revises: {settings:?}"));
        self.hosts[at].disk.settings = settings.clone();
        Some(settings)
    }

    /// `quorate node remove`, of another node.
    pub fn remove(&mut self, at: usize, name: &str) -> Option<()> {
        let is_checked = self.flaw != Some(Flaw::RemovesBlindly);
        if name == "w" || name == self.hosts[at].me.0 || is_checked && may_leave(&self.standings(at), name).is_err() {
            return None;
        }
        let change = |settings: &mut Roster| {
            settings
                .removed
                .extend(settings.members.extract_if(.., |it| it.0 == name))
        };
        self.revise(at, name, change).map(drop)
    }

    /// `quorate node add`, and `quorate join` on a new host.
    pub fn add(&mut self, at: usize, name: &str) -> Option<()> {
        let new = (name.to_owned(), address(self.hosts.len()));
        let settings = self.revise(at, "", |settings| settings.members.push(new.clone()))?;
        let new = self.install(new, settings);
        self.power_on(new);
        Some(())
    }

    /// `quorate node replace` at a new address, and `quorate join` there. A witness keeps its address.
    pub fn replace(&mut self, at: usize, name: &str) -> Option<()> {
        let (store, mut settings) = (self.store_of(at)?, self.hosts[at].disk.settings.clone());
        if name != "w" && self.has_majority(at, name) {
            return self.remove(at, name).and_then(|()| self.add(at, name));
        }
        let new = settings
            .members
            .iter_mut()
            .find(|it| it.0 == name && it.0 != self.hosts[at].me.0)?;
        if name != "w" {
            new.1 = address(self.hosts.len());
            let mut roster = self.etcds.read(store)?.view.roster.clone()?;
            roster.readdress(name, new.1, self.next_entry(at)?);
            self.append(at, None).then_some(())?;
            self.etcds.apply(store, Op::Announce(roster)).then_some(())?;
        }
        let new = new.clone();
        self.say(at, format!("replaces without the log: {new:?}"));
        for other in self.all(|host| {
            has_node(host) && host.disk.settings.entry == settings.entry && settings.members.contains(&host.me)
        }) {
            self.hosts[other].disk.settings = settings.clone(); // as the command asks
        }
        let new = self.install(new, settings);
        self.power_on(new);
        Some(())
    }

    /// `quorate db recover --accept-data-loss` up to its order.
    pub fn begin_recovery(&mut self, at: usize, is_useless: bool) {
        let host = &self.hosts[at];
        if has_copy(host)
            && !host.is_recovering
            && recovery::may_begin(host.me.1, &self.ask(at, &host.disk.settings), is_useless).is_ok()
        {
            self.say(at, "recovers");
            self.hosts[at].ordered_at = self.hosts[at].clock;
            (self.hosts[at].is_recovering, self.hosts[at].disk.order) = (true, Some(Order::Recover));
        }
    }

    /// The rest of it, when the member has obeyed.
    pub fn complete_recovery(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        if host.is_recovering && host.clock > host.ordered_at + COMMAND_TIMEOUT {
            host.is_recovering = false;
            self.say(at, "has waited in vain");
        }
        let host = &self.hosts[at];
        let is_open = self.etcds.read(at).is_some_and(|state| state.view.generation > 0);
        if host.is_recovering && host.disk.order.is_none() && (is_open || host.disk.record.stage != Stage::Provisional)
        {
            self.may_lose |= host.disk.record.stage == Stage::Provisional && self.etcds.apply(at, Op::Complete);
            self.hosts[at].is_recovering = false;
            self.say(at, "has recovered");
        }
    }
}
