//! Hosts with their disks, and the network between them.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_membership::{Controller, Host, Order, Rank, Record, Report, Roster, Stage, Step, recovery};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::commands::Changing;
use crate::etcd::{Data, Etcds, History, Op, Run};

/// A mistake that is built into a run on purpose. The simulation has to find each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// Members do not tell each other their ranks.
    NoRanks,
    /// Members are removed whoever is down.
    RemovesBlindly,
    /// A member does not note who asks for its report.
    IgnoresCallers,
    /// Nobody calls a removed host.
    ForgetsRemoved,
    /// A recovery goes on without its command.
    ObeysOldOrders,
    /// What is given up is deleted.
    Deletes,
    /// Alarms stay.
    NeverDisarms,
    /// The verdict counts members that answer, not those that vote.
    CountsAnswers,
    /// A recovery asks for no consent, whoever is missing.
    AsksNobody,
    /// A member takes a bad network for damage.
    BlamesItsData,
}

/// All but etcd's directory.
#[derive(Debug, Clone, Default)]
pub struct Disk {
    pub record: Record,
    pub order: Option<Order>,
    pub archive: History,
    /// The archives that were given up.
    pub aside: Vec<History>,
    /// etcd's entries that a recovery replaces, until the member belongs to a store again.
    pub replaced: Option<History>,
    pub settings: Roster,
    /// The node that has last got a new host without the log.
    pub filed: Option<String>,
    /// The settings have removed this host's node.
    pub is_removed: bool,
}

impl Disk {
    pub fn write(&mut self, record: Record) {
        self.record = record;
        self.replaced.take_if(|_| record.stage == Stage::Member);
    }
}

/// A disk as it once was.
pub type Image = (Disk, Option<Data>);

/// The service `quorate store`.
#[derive(Debug, Clone)]
pub struct Member {
    pub controller: Controller,
    /// What it answers.
    pub report: Report,
    /// What the others have answered, and the number of the world's events then.
    pub heard: Option<(Vec<Report>, u64)>,
    /// It has decided on this with the reports of that time, and not done it yet.
    pub planned: Option<(Step, u64)>,
    pub last: Option<Step>,
    pub caller: Option<(SocketAddr, Rank)>,
}

#[derive(Debug, Clone)]
pub struct Computer {
    pub me: Host,
    pub is_witness: bool,
    pub is_on: bool,
    /// It will never be switched on again.
    pub is_lost: bool,
    pub disk: Disk,
    pub images: Vec<Image>,
    pub member: Option<Member>,
    /// `quorate db recover` runs.
    pub recovery: Option<recovery::Command>,
    /// `quorate node` runs.
    pub change: Option<Changing>,
    /// The node never goes back to a lower store while it runs.
    pub followed: Rank,
    /// Each clock has its own beginning.
    pub clock: Duration,
}

#[derive(Debug, Clone)]
pub struct World {
    seed: u64,
    pub flaw: Option<Flaw>,
    pub etcds: Etcds,
    pub hosts: Vec<Computer>,
    /// Requests whose senders have given up, and which may still arrive.
    pub late: Vec<(usize, u64, Op)>,
    /// The entries that clients have seen committed, with the generation of their store.
    pub acknowledged: Vec<(u64, u64)>,
    /// Counts all that can make a report untrue.
    pub events: u64,
    /// A disk went back in time or was renewed while its data counted, or somebody accepted a loss.
    pub may_lose: bool,
    /// Only etcd's own messages do not pass between the sides.
    pub is_cut_partial: bool,
    /// The settings in the log name the witness.
    pub shares_witnesses: bool,
    /// The number of the last address that was given out.
    pub addresses: usize,
    pub trace: Vec<String>,
}

impl World {
    /// After `quorate init` on the first host, and `quorate join` on the others.
    pub fn new(seed: u64, flaw: Option<Flaw>) -> World {
        let mut world = World {
            seed,
            flaw,
            etcds: Etcds::default(),
            hosts: Vec::new(),
            late: Vec::new(),
            acknowledged: Vec::new(),
            events: 0,
            may_lose: false,
            is_cut_partial: false,
            shares_witnesses: false,
            addresses: 5,
            trace: Vec::new(),
        };
        let (nodes, has_witness) =
            [(2, false), (2, true), (3, false), (3, false), (4, true), (5, false)][world.below(6)];
        let names = ["a", "b", "c", "d", "e"][..nodes]
            .iter()
            .chain(has_witness.then_some(&"w"));
        let members: Vec<Host> = (0..)
            .zip(names)
            .map(|(at, name)| ((*name).to_owned(), address(at)))
            .collect();
        let settings = Roster {
            members: members.clone(),
            ..Roster::default()
        };
        members
            .into_iter()
            .for_each(|me| _ = world.install(me, settings.clone()));
        world.hosts[0].disk.order = Some(Order::Begin);
        world
    }

    pub fn random(&mut self) -> u64 {
        self.seed = StdRng::seed_from_u64(self.seed).random();
        self.seed
    }

    pub fn below(&mut self, end: usize) -> usize {
        (self.random() % end as u64) as usize
    }

    pub fn say(&mut self, at: usize, what: impl std::fmt::Display) {
        self.trace.push(format!("{}{at}: {what}", self.hosts[at].me.0));
    }

    /// A new host, which is off. One that had its address is gone.
    pub fn install(&mut self, me: Host, settings: Roster) -> usize {
        for former in self.all(|host| host.me.1 == me.1) {
            self.lose(former);
        }
        self.hosts.push(Computer {
            is_witness: me.0 == "w",
            is_on: false,
            is_lost: false,
            disk: Disk {
                settings,
                ..Disk::default()
            },
            images: Vec::new(),
            member: None,
            recovery: None,
            change: None,
            followed: Rank::default(),
            clock: Duration::ZERO,
            me: me.clone(),
        });
        self.etcds.add_host(me.1)
    }

    pub fn all(&self, fits: impl Fn(&Computer) -> bool) -> Vec<usize> {
        (0..self.hosts.len()).filter(|at| fits(&self.hosts[*at])).collect()
    }

    pub fn any(&mut self, fits: impl Fn(&Computer) -> bool) -> Option<usize> {
        let all = self.all(fits);
        (!all.is_empty()).then(|| all[self.below(all.len())])
    }

    /// The host at `address`, if it is on, and `from` reaches it.
    pub fn reach(&self, from: usize, address: SocketAddr) -> Option<usize> {
        let side = |at: usize| self.etcds.servers[at].side;
        let is_it = |at: &usize| {
            self.hosts[*at].is_on && self.hosts[*at].me.1 == address && (self.is_cut_partial || side(*at) == side(from))
        };
        (0..self.hosts.len()).find(is_it)
    }

    /// What the members of `hosts` answer to host `from`.
    pub fn ask(&self, from: usize, hosts: &[Host]) -> Vec<Report> {
        let report = |(_, address): &Host| {
            let host = &self.hosts[self.reach(from, *address)?];
            let report = host.member.as_ref()?.report.clone();
            Some(Report {
                is_recovering: host.recovery.is_some(),
                ..report
            })
        };
        hosts.iter().filter_map(report).collect()
    }

    pub fn power_on(&mut self, at: usize) {
        if !self.hosts[at].is_on && !self.hosts[at].is_lost {
            self.say(at, "on");
            self.hosts[at].clock = Duration::from_secs(self.random() >> 44);
            self.hosts[at].is_on = true;
            self.start_member(at);
        }
    }

    pub fn power_off(&mut self, at: usize) {
        self.say(at, "off");
        let host = &mut self.hosts[at];
        (host.is_on, host.recovery, host.change, host.followed) = (false, None, None, Rank::default());
        self.stop_member(at);
    }

    pub fn lose(&mut self, at: usize) {
        self.power_off(at);
        self.hosts[at].is_lost = true;
    }

    pub fn stop_member(&mut self, at: usize) {
        self.events += 1;
        self.hosts[at].member = None;
        self.etcds.stop(at);
    }

    pub fn image(&self, at: usize) -> Image {
        (self.hosts[at].disk.clone(), self.etcds.servers[at].data.clone())
    }

    pub fn put_back(&mut self, at: usize, image: Image) {
        self.say(at, format!("gets a disk with {:?}", image.0.record));
        (self.hosts[at].disk, self.etcds.servers[at].data) = image;
    }

    /// The servers that lead a store which clients may use.
    pub fn leaders(&self) -> Vec<usize> {
        let leads = |at: &usize| self.etcds.servers[*at].leader == Some(*at) && self.rank_at(*at).is_some();
        (0..self.hosts.len()).filter(leads).collect()
    }

    /// Of the store that works at this server.
    pub fn rank_at(&self, at: usize) -> Option<Rank> {
        let view = &self.etcds.read(at)?.view;
        (view.generation > 0 && !view.is_provisional).then(|| view.rank())
    }

    pub fn has_ended(&mut self, at: usize) -> bool {
        let run = &mut self.etcds.servers[at].run;
        *run == Run::Ended && std::mem::replace(run, Run::Stopped) == Run::Ended
    }
}

/// Of the host with this number.
pub fn address(number: usize) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, u8::try_from(number + 1).unwrap()], 7200))
}
