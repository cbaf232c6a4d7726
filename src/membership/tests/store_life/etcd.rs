//! A model of etcd: members, learners, quorum, alarms and damage. `conformance.rs` holds it against the real one.
//!
//! Elections and replication take no time: after each change, [`Etcds::settle`] finds who leads whom.

use std::net::SocketAddr;

use quorate_membership::{Epoch, Listed, Roster, View};

/// The machine's log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// An id for each entry.
    pub entries: Vec<u64>,
    /// The newest settings in it.
    pub settings: Roster,
}

/// What Raft replicates.
#[derive(Debug, Clone, Default)]
pub struct State {
    log: Vec<u64>,
    /// The ids of removed members.
    gone: Vec<u64>,
    pub view: View,
    pub has_alarm: bool,
    pub history: History,
}

/// etcd's directory.
#[derive(Debug, Clone)]
pub struct Data {
    pub cluster: u64,
    pub id: u64,
    pub state: State,
    /// Not 0: a value differs from what Raft has written.
    pub damage: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Run {
    Stopped,
    Runs,
    Ended,
}

#[derive(Debug, Clone)]
pub struct Server {
    pub address: SocketAddr,
    pub data: Option<Data>,
    pub run: Run,
    pub is_full: bool,
    /// Hosts reach each other if this is the same.
    pub side: u8,
    pub leader: Option<usize>,
}

#[derive(Debug, Clone)]
pub enum Op {
    Add(SocketAddr),
    Promote(u64),
    Remove(u64),
    Readdress(u64, SocketAddr),
    Alarm(bool),
    Seed(History, Roster, bool),
    Open(u64),
    NewEpoch(Epoch, Epoch),
    Announce(Roster),
    /// An entry of the machine's log, perhaps with settings.
    Append(u64, Option<Roster>),
    /// The last step of a recovery.
    Complete,
}

#[derive(Debug, Clone, Default)]
pub struct Etcds {
    pub servers: Vec<Server>,
    ids: u64,
}

impl Etcds {
    pub fn new_id(&mut self) -> u64 {
        self.ids += 1;
        self.ids
    }

    pub fn add_host(&mut self, address: SocketAddr) -> usize {
        self.servers.push(Server {
            address,
            data: None,
            run: Run::Stopped,
            is_full: false,
            side: 0,
            leader: None,
        });
        self.servers.len() - 1
    }

    /// The data of a server that runs.
    pub fn running(&self, at: usize) -> Option<&Data> {
        let server = &self.servers[at];
        server.data.as_ref().filter(|_| server.run == Run::Runs)
    }

    pub fn is_learner(&self, at: usize) -> bool {
        let votes = |data: &Data| data.state.view.voters().contains(&data.id);
        self.running(at).is_some_and(|data| !votes(data))
    }

    /// What a linearizable read at this server finds.
    pub fn read(&self, at: usize) -> Option<&State> {
        self.servers[at].leader.filter(|_| !self.is_learner(at))?;
        Some(&self.running(at)?.state)
    }

    /// The other servers that run, and that this one reaches.
    fn reached(&self, at: usize) -> impl Iterator<Item = (usize, &Data)> {
        let others = (0..self.servers.len()).filter(move |other| *other != at);
        let near = others.filter(move |other| self.servers[*other].side == self.servers[at].side);
        near.filter_map(|other| Some((other, self.running(other)?)))
    }

    pub fn found(&mut self, at: usize) {
        let (cluster, id, mut state) = (self.new_id(), self.new_id(), State::default());
        state.log.push(id);
        state.view.members.push(Listed {
            id,
            address: self.servers[at].address,
            is_learner: false,
            has_started: true,
        });
        self.begin(at, Some((cluster, id, state)));
    }

    /// etcd compares `members` with the list of one of them.
    pub fn join(&mut self, at: usize, members: &[Listed]) {
        let addresses = |members: &[Listed]| members.iter().map(|it| it.address).collect::<Vec<_>>();
        let is_named = |other: usize| members.iter().any(|it| it.address == self.servers[other].address);
        let asked = self.reached(at).find(|(other, _)| is_named(*other)).map(|it| it.1);
        let fitting = asked.filter(|data| addresses(&data.state.view.members) == addresses(members));
        let new = fitting.and_then(|data| {
            let own = data
                .state
                .view
                .at(self.servers[at].address)
                .filter(|it| !it.has_started)?;
            Some((data.cluster, own.id, State::default()))
        });
        self.begin(at, new);
    }

    pub fn start(&mut self, at: usize) {
        self.begin(at, None);
    }

    /// Data that is there counts more than the flags.
    fn begin(&mut self, at: usize, new: Option<(u64, u64, State)>) {
        let server = &mut self.servers[at];
        let new = new.filter(|_| !server.is_full).map(|(cluster, id, state)| Data {
            cluster,
            id,
            state,
            damage: 0,
        });
        server.data = server.data.take().or(new);
        server.run = if server.data.is_some() { Run::Runs } else { Run::Ended };
        self.settle();
    }

    pub fn stop(&mut self, at: usize) {
        self.servers[at].run = Run::Stopped;
        self.settle();
    }

    pub fn settle(&mut self) {
        for at in 0..self.servers.len() {
            let Some(own) = self.running(at) else { continue };
            let knows_it_gone = |data: &Data| data.cluster == own.cluster && data.state.gone.contains(&own.id);
            if self.servers[at].is_full || knows_it_gone(own) || self.reached(at).any(|it| knows_it_gone(it.1)) {
                self.servers[at].run = Run::Ended;
            }
        }
        let mut candidates: Vec<usize> = (0..self.servers.len())
            .filter(|at| self.running(*at).is_some())
            .collect();
        let claim = |at: &usize| {
            (
                self.running(*at).unwrap().state.log.len(),
                self.servers[*at].leader == Some(*at),
            )
        };
        candidates.sort_by_key(claim);
        self.servers.iter_mut().for_each(|server| server.leader = None);
        for at in candidates.into_iter().rev() {
            if self.servers[at].leader.is_none() && self.running(at).is_some() && !self.is_learner(at) {
                self.campaign(at);
            }
        }
    }

    fn campaign(&mut self, at: usize) {
        let mut own = self.running(at).unwrap().clone();
        let is_member = |data: &Data| own.state.view.members.iter().any(|it| it.id == data.id);
        let heard = |(other, data): &(usize, &Data)| {
            data.cluster == own.cluster && is_member(data) && self.servers[*other].leader.is_none()
        };
        let fits = |(_, data): &(usize, &Data)| own.state.log.starts_with(&data.state.log);
        let (followers, forks): (Vec<_>, Vec<_>) = self.reached(at).filter(heard).partition(fits);
        let (voters, ids) = (
            own.state.view.voters(),
            followers.iter().map(|it| it.1.id).collect::<Vec<_>>(),
        );
        if 2 * (1 + ids.iter().filter(|id| voters.contains(id)).count()) <= voters.len() {
            return;
        }
        let [followers, forks] = [followers, forks].map(|all| all.iter().map(|it| it.0).collect::<Vec<_>>());
        for member in &mut own.state.view.members {
            member.has_started |= ids.contains(&member.id);
        }
        for other in followers.into_iter().chain([at]) {
            let data = self.servers[other].data.as_mut().unwrap();
            if data.state.log.is_empty() {
                data.damage = own.damage; // it gets a snapshot
            }
            data.state.clone_from(&own.state);
            self.servers[other].leader = Some(at);
        }
        // Raft panics at a log that contradicts what is committed.
        forks.into_iter().for_each(|other| self.servers[other].run = Run::Ended);
    }

    /// Returns whether `op` was committed.
    pub fn apply(&mut self, at: usize, op: Op) -> bool {
        let (Some(mut state), leader) = (self.read(at).cloned(), self.servers[at].leader) else {
            return false;
        };
        let group: Vec<usize> = (0..self.servers.len())
            .filter(|it| self.servers[*it].leader == leader)
            .collect();
        let (id, following) = (self.new_id(), |id| {
            group.iter().any(|it| self.running(*it).unwrap().id == id)
        });
        if state.change(op, id, following).is_none() {
            return false;
        }
        state.log.push(id);
        for member in group {
            self.servers[member].data.as_mut().unwrap().state.clone_from(&state);
        }
        self.settle();
        true
    }
}

impl State {
    fn change(&mut self, op: Op, new_id: u64, is_following: impl Fn(u64) -> bool) -> Option<()> {
        let view = &mut self.view;
        let position = |view: &View, id| view.members.iter().position(|it| it.id == id);
        match op {
            Op::Add(address) if view.members.iter().any(|it| it.is_learner || it.address == address) => return None,
            Op::Add(address) => view.members.push(Listed {
                id: new_id,
                address,
                is_learner: true,
                has_started: false,
            }),
            Op::Promote(id) => {
                let at = position(view, id).filter(|at| view.members[*at].is_learner && is_following(id))?;
                view.members[at].is_learner = false;
            }
            Op::Remove(id) => self.gone.push(view.members.remove(position(view, id)?).id),
            Op::Readdress(id, address) => {
                let at = position(view, id).filter(|_| view.at(address).is_none())?;
                view.members[at].address = address;
            }
            Op::Alarm(is_raised) => self.has_alarm = is_raised,
            _ if self.has_alarm => return None,
            Op::Seed(history, roster, is_provisional) if view.roster.is_none() => {
                (self.history, view.roster, view.is_provisional) = (history, Some(roster), is_provisional);
            }
            Op::Open(generation) if view.generation == 0 => view.generation = generation,
            Op::NewEpoch(before, after) if view.epoch == before => view.epoch = after,
            Op::Announce(mut roster) if view.roster.as_ref().is_none_or(|it| it.entry < roster.entry) => {
                roster.succeed(view);
                view.roster = Some(roster);
            }
            Op::Seed(..) | Op::Open(_) | Op::NewEpoch(..) | Op::Announce(_) => return None,
            Op::Append(id, settings) => {
                self.history.entries.push(id);
                self.history.settings = settings.unwrap_or(self.history.settings.clone());
            }
            Op::Complete => view.is_provisional = false,
        }
        Some(())
    }
}
