//! The verdict against reality: seeded clusters with closed ports, one-way links, stopped services and lagging archives. Each host takes
//! its survey from the reports that reach it. Then the hosts fail that may, and the guest must go on whichever member wins the election.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test

use std::collections::BTreeMap;

use quorate_membership::Rank;
use quorate_membership::health::{HostHealth, Vitals};
use quorate_membership::report::{
    HostReport, Listener, MemberReport, MemberState, NodeReport, NodeState, Obstacle, Path, add_node,
};
use quorate_membership::survey::{BEHIND_ENTRIES, StoreKind, Survey};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const SEEDS: u64 = 20_000;
const NODES: u16 = 7100;
const CLIENTS: u16 = 7200;
const RAFT: u16 = 7300;
const SERVICE: u16 = 7400;

#[derive(Debug, Clone, Default)]
struct Host {
    is_witness: bool,
    has_node: bool,
    has_member: bool,
    lags: bool,
}

#[derive(Debug, Clone)]
struct Cluster {
    hosts: Vec<Host>,
    /// By the host that connects, the other one, and the port.
    obstacles: BTreeMap<(usize, usize, u16), Obstacle>,
    /// The reports hide obstacles on this port, which the test has to notice.
    overlooked: Option<u16>,
}

fn name(at: usize) -> String {
    at.to_string()
}

impl Cluster {
    fn draw(seed: u64, overlooked: Option<u16>) -> Cluster {
        let mut random = StdRng::seed_from_u64(seed);
        let (nodes, witnesses) = [(2, 1), (3, 0), (3, 0), (4, 0), (4, 1), (5, 0)][random.random_range(0..6)];
        let host = |at| Host {
            is_witness: at >= nodes,
            has_node: at < nodes,
            has_member: true,
            lags: false,
        };
        let (mut hosts, mut obstacles) = (Vec::from_iter((0..nodes + witnesses).map(host)), BTreeMap::new());
        for _ in 0..random.random_range(0..4) {
            let [one, other] = [(); 2].map(|()| random.random_range(0..hosts.len()));
            let port = [NODES, CLIENTS, RAFT, SERVICE][random.random_range(0..4)];
            let obstacle = [Obstacle::Closed, Obstacle::DropsLarge][random.random_range(0..2)];
            match random.random_range(0..9) {
                0 => hosts[one].has_node = false,
                1 => hosts[one].has_member = false,
                2 => (hosts[one].has_node, hosts[one].has_member) = (false, false),
                3 => hosts[one].lags = true,
                // Packets pass in only one direction, so no connection comes about.
                4 => obstacles.extend(
                    [NODES, CLIENTS, RAFT, SERVICE]
                        .into_iter()
                        .flat_map(|port| [(one, other, port), (other, one, port)])
                        .map(|path| (path, Obstacle::Closed)),
                ),
                5 => obstacles.extend([((one, other, port), obstacle), ((other, one, port), obstacle)]),
                6 => obstacles.extend((0..hosts.len()).map(|from| ((from, one, port), obstacle))),
                _ => obstacles.extend([((one, other, port), obstacle)]),
            }
        }
        obstacles.retain(|(from, to, _), _| from != to);
        Cluster {
            hosts,
            obstacles,
            overlooked,
        }
    }

    fn those(&self, is_so: impl Fn(&Host) -> bool) -> Vec<usize> {
        (0..self.hosts.len()).filter(|at| is_so(&self.hosts[*at])).collect()
    }

    /// Short requests also pass where long ones do not.
    fn connects(&self, from: usize, to: usize, port: u16) -> bool {
        self.obstacles.get(&(from, to, port)) != Some(&Obstacle::Closed)
    }

    fn carries(&self, from: usize, to: usize, port: u16) -> bool {
        !self.obstacles.contains_key(&(from, to, port))
    }

    /// The first node connects.
    fn are_linked(&self, one: usize, other: usize) -> bool {
        self.hosts[one].has_node && self.hosts[other].has_node && self.carries(one.min(other), one.max(other), NODES)
    }

    /// Whether `to` has the votes of most members, if these need a connection that `works` in either direction.
    fn has_majority(&self, to: usize, works: impl Fn(usize, usize) -> bool) -> bool {
        let voters = self.those(|host| host.has_member).into_iter();
        2 * voters.filter(|at| works(*at, to) || works(to, *at)).count() > self.hosts.len()
    }

    fn candidates(&self) -> Vec<usize> {
        let mut members = self.those(|host| host.has_member);
        members.retain(|at| self.has_majority(*at, |from, to| self.connects(from, to, RAFT)));
        members
    }

    /// Whether the guest answers whoever leads, and whichever nodes get the roles.
    fn runs(&self) -> bool {
        let (candidates, nodes) = (self.candidates(), self.those(|host| host.has_node));
        let archives = self.those(|host| host.has_member && !host.is_witness && !host.lags);
        // Of a node without its member, nobody can know what it reaches.
        let proved = self.those(|host| host.has_node && host.has_member);
        let serves = |leader: &usize| {
            self.has_majority(*leader, |from, to| {
                self.carries(from, to, RAFT) && self.carries(to, from, RAFT)
            }) && proved.iter().all(|node| self.carries(*node, *leader, CLIENTS))
        };
        let has_history = |node: &usize| archives.iter().any(|archive| self.carries(*node, *archive, SERVICE));
        // The protocol drops nodes until the rest have links, and checkpoints need half of all.
        let is_enough = |choice: u32| {
            let chosen = Vec::from_iter(nodes.iter().filter(|node| choice >> **node & 1 == 1));
            2 * chosen.len() >= self.those(|host| !host.is_witness).len()
                && chosen
                    .iter()
                    .all(|one| chosen.iter().all(|other| self.are_linked(**one, **other)))
        };
        !candidates.is_empty()
            && candidates.iter().all(serves)
            && !proved.is_empty()
            && proved.iter().all(has_history)
            && (0..1 << self.hosts.len()).any(is_enough)
    }

    fn without(&self, lost: &[usize]) -> Cluster {
        let mut rest = self.clone();
        lost.iter()
            .for_each(|at| (rest.hosts[*at].has_node, rest.hosts[*at].has_member) = (false, false));
        rest
    }

    fn node_report(&self, by: usize) -> Option<NodeReport> {
        let has_link = |of: usize| self.are_linked(by, of) || self.overlooked == Some(NODES);
        // A third node passes the state on.
        let is_relayed = |of: usize| (0..self.hosts.len()).any(|third| has_link(third) && self.are_linked(third, of));
        let state = |of: usize| match self.hosts[of].has_node {
            false => NodeState::Lost,
            true if has_link(of) || is_relayed(of) => NodeState::Ready,
            true => NodeState::LostLink,
        };
        let nodes = self.those(|host| !host.is_witness).into_iter();
        self.hosts[by].has_node.then(|| NodeReport {
            unlinked: nodes.clone().filter(|of| !has_link(*of)).map(name).collect(),
            states: nodes.map(|of| (name(of), state(of))).collect(),
            port: NODES,
            ..NodeReport::default()
        })
    }

    fn member_report(&self, by: usize, leader: usize) -> MemberReport {
        let path = |to: usize, (listener, port)| Path {
            to: name(to),
            listener,
            port,
            obstacle: match self.hosts[to].has_member {
                true => self
                    .obstacles
                    .get(&(by, to, port))
                    .copied()
                    .filter(|_| self.overlooked != Some(port)),
                false => Some(Obstacle::Closed),
            },
        };
        let to_host = |to| {
            Listener::ALL
                .into_iter()
                .zip([CLIENTS, RAFT, SERVICE])
                .map(move |port| path(to, port))
        };
        MemberReport {
            state: match by == leader {
                true => MemberState::Leader,
                false if self.connects(by, leader, RAFT) || self.connects(leader, by, RAFT) => MemberState::Follower,
                false => MemberState::NoQuorum,
            },
            is_witness: self.hosts[by].is_witness,
            rank: Rank::new(1, 1),
            voters: (0..self.hosts.len()).map(name).collect(),
            archived: if self.hosts[by].lags { 0 } else { 2 * BEHIND_ENTRIES },
            logged: if self.hosts[by].has_node { 2 * BEHIND_ENTRIES } else { 0 },
            paths: Some((0..self.hosts.len()).filter(|to| *to != by).flat_map(to_host).collect()),
            ..MemberReport::default()
        }
    }

    fn survey(&self, on: usize, leader: usize) -> Survey {
        let report = |of: usize| {
            let answers =
                self.hosts[of].has_member && (self.connects(on, of, SERVICE) || self.overlooked == Some(SERVICE));
            HostReport {
                host: name(of),
                member: Some(if answers {
                    self.member_report(of, leader)
                } else {
                    MemberReport::default()
                }),
                node: self.node_report(of).filter(|_| answers),
            }
        };
        let mut reports = Vec::from_iter((0..self.hosts.len()).map(report));
        for of in (0..self.hosts.len()).filter(|of| self.are_linked(on, *of)) {
            add_node(&mut reports, &name(of), self.node_report(of).unwrap());
        }
        // Datagrams pass wherever any packet does.
        let measured = |of: usize| {
            let is_heard = [CLIENTS, RAFT, SERVICE].iter().any(|port| self.connects(of, on, *port));
            HostHealth {
                host: name(of),
                vitals: (self.hosts[of].has_member && is_heard).then(|| Vitals {
                    voter: Some(of as u64),
                    ..Vitals::default()
                }),
                ..HostHealth::default()
            }
        };
        Survey::of(
            StoreKind::BuiltIn,
            reports,
            (0..self.hosts.len()).map(measured).collect(),
        )
    }

    /// How many claims it has tried, or the first false one.
    fn try_claims(&self) -> Result<usize, String> {
        let mut tried = 0;
        for leader in self.candidates() {
            for on in self.those(|host| host.has_node || host.has_member) {
                let (verdict, all) = (self.survey(on, leader).tolerance, 0..self.hosts.len());
                let alone = all
                    .clone()
                    .filter(|at| verdict.spare_hosts > 0 || verdict.may_fail.contains(&name(*at)));
                let pairs = all.clone().flat_map(|one| (0..one).map(move |other| vec![one, other]));
                for lost in alone
                    .map(|at| vec![at])
                    .chain(pairs.filter(|_| verdict.spare_hosts > 1))
                {
                    if !self.without(&lost).runs() {
                        return Err(format!(
                            "{on} says {verdict:?} beside leader {leader}, and {lost:?} fail in {self:?}"
                        ));
                    }
                    tried += 1;
                }
            }
        }
        Ok(tried)
    }
}

#[test]
fn the_guest_outlasts_each_host_that_may_fail() {
    let tried = (0..SEEDS).map(|seed| {
        Cluster::draw(seed, None)
            .try_claims()
            .unwrap_or_else(|what| panic!("seed {seed}: {what}"))
    });
    assert!(tried.sum::<usize>() > 100_000);
}

#[test]
fn a_survey_that_overlooks_any_one_port_is_caught() {
    for port in [NODES, CLIENTS, RAFT, SERVICE] {
        assert!(
            (0..SEEDS).any(|seed| Cluster::draw(seed, Some(port)).try_claims().is_err()),
            "{port}"
        );
    }
}

#[test]
fn all_hosts_say_the_same_if_they_get_all_reports() {
    for cluster in (0..SEEDS).map(|seed| Cluster::draw(seed, None)) {
        let is_whole = cluster.obstacles.keys().all(|path| path.2 != SERVICE)
            && cluster.those(|host| host.has_node && !host.has_member).is_empty();
        let Some(leader) = cluster.candidates().pop().filter(|_| is_whole) else {
            continue;
        };
        let verdicts = Vec::from_iter(
            cluster
                .those(|host| host.has_member)
                .into_iter()
                .map(|on| cluster.survey(on, leader).tolerance),
        );
        assert!(
            verdicts.iter().all(|verdict| *verdict == verdicts[0]),
            "{verdicts:#?} in {cluster:#?}"
        );
    }
}
