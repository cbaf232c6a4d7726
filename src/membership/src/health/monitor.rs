//! One host's part: it measures, tells the others, and keeps the verdict.

use std::collections::BTreeMap;

use super::ailment::Ailment;
use super::disk::DiskGauge;
use super::election::{self, Election, Raft};
use super::judge::Judge;
use super::peer::{Datagram, Peer};
use super::time::{self, Clock};
use super::vitals::{HostId, NodeVitals, Vitals, host_id};
use super::window::Window;
use super::writes::Rate;
use super::{Fitness, Health, HostHealth, MS, SECOND};

/// The time between two ticks of a member. The others miss a leader after three and a half.
pub const MEMBERS_EVERY: u64 = 40 * MS;
/// The same of a node beside a database.
pub const NODES_EVERY: u64 = 100 * MS;
/// One tick in so many sends a large datagram, too. While any host has losses, each sends so many, of which one is large.
const LARGE_EVERY: u64 = 6;
const ALERT_DATAGRAMS: u64 = 4;
/// A host that was sick relieves no other one for so long.
const RECOVERS_FOR: u64 = 10 * SECOND;
/// The hosts that run have been heard by then.
const HEARD_WITHIN: u64 = SECOND;
/// A verdict on slowness can be so old, so a leader keeps its role for as long, unless it stalls.
const LEADS_FOR: u64 = 2 * SECOND;
/// An etcd that has lately been slow gets ten times its slowest answer more, so overloaded hosts call no elections.
const RAFT_TIMEOUT: u64 = 300 * MS;
const RAFT_SLOWEST_MAX: u64 = 160 * MS;
const EXCUSES_US: u32 = 100_000;
/// What the node has said counts for so long.
const NODE_COUNTS: u64 = 3 * SECOND;

/// See the module's documentation.
#[derive(Debug, Clone)]
pub struct Monitor {
    /// The caller's thread for the disk writes to it.
    pub disk: DiskGauge,
    /// See [`Vitals::writes`].
    pub writes: Option<Rate>,
    own: Vitals,
    process: u32,
    every: u64,
    begun: u64,
    ticks: u64,
    tick_at: u64,
    reviewed_at: u64,
    lateness: Window,
    node_at: u64,
    clock: Clock,
    peers: BTreeMap<HostId, Peer>,
    /// Since when each host is singled out, and until when it recovers.
    spells: BTreeMap<HostId, (Option<u64>, u64)>,
    health: Health,
    raft: Option<Raft>,
    raft_asked_at: u64,
    raft_slowest: u64,
    /// When a leader has got its role although it was sick.
    led_sick_at: Option<u64>,
    election: Election,
}

impl Monitor {
    /// That of the host called `name`, which ticks `every` so often. `process` is random.
    #[must_use]
    pub fn new(name: &str, is_witness: bool, every: u64, process: u32, now: u64) -> Monitor {
        Monitor {
            disk: DiskGauge::default(),
            writes: None,
            own: Vitals {
                host: host_id(name),
                is_witness,
                ..Vitals::default()
            },
            process,
            every,
            begun: now,
            ticks: 0,
            tick_at: now,
            reviewed_at: now,
            lateness: Window::default(),
            node_at: now,
            clock: Clock {
                own: 0,
                agreed: None,
                error: 0,
            },
            peers: BTreeMap::new(),
            spells: BTreeMap::new(),
            health: Health::default(),
            raft: None,
            raft_asked_at: now,
            raft_slowest: 0,
            led_sick_at: None,
            election: Election::default(),
        }
    }

    /// The cluster has these hosts now, this one included.
    pub fn set_hosts(&mut self, names: &[String]) {
        let mut known = std::mem::take(&mut self.peers);
        let others = names.iter().map(|name| host_id(name)).filter(|id| *id != self.own.host);
        self.peers = others.map(|id| (id, known.remove(&id).unwrap_or_default())).collect();
        self.spells.retain(|id, _| !known.contains_key(id));
        self.health.hosts = names
            .iter()
            .map(|name| HostHealth {
                host: name.clone(),
                ..HostHealth::default()
            })
            .collect();
        self.judge(self.reviewed_at);
    }

    /// As of the last turn.
    #[must_use]
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// This host's node has measured that.
    pub fn note_node(&mut self, node: NodeVitals, now: u64) {
        for (id, before) in self.own.node.iter().flat_map(|it| &it.lost_probes) {
            if let (Some(peer), Some(lost)) = (self.peers.get_mut(id), node.lost_probes.get(id)) {
                peer.probes.add(now, lost.saturating_sub(*before).into());
            }
        }
        (self.own.node, self.node_at) = (Some(node), now);
    }

    /// `None`: this host's etcd does not run, or does not vote.
    pub fn note_raft(&mut self, raft: Option<Raft>, now: u64) {
        if raft.is_some_and(|new| new.leader != 0 && Some(new) != self.raft) {
            self.election = Election::default();
            let leader = raft.and_then(|raft| election::leader(raft, &self.health.hosts));
            self.led_sick_at = leader
                .filter(|it| it.fitness == Fitness::Sick && !it.stalls())
                .map(|_| now);
        }
        self.raft = raft;
        self.review_election(now);
    }

    /// The caller asks this host's etcd for its status. Returns the timeout.
    pub fn ask_raft(&mut self, now: u64) -> u64 {
        self.raft_asked_at = now;
        RAFT_TIMEOUT + 10 * self.raft_slowest
    }

    /// That call has ended. An etcd that is not in time hangs, unless the disk or the processor explains that.
    pub fn note_raft_answer(&mut self, is_in_time: bool, now: u64) {
        let took = now.saturating_sub(self.raft_asked_at);
        self.raft_slowest = took.max(self.raft_slowest * 199 / 200).min(RAFT_SLOWEST_MAX);
        if !is_in_time && self.disk.read(now).most_us.max(self.lateness.most(now)) < EXCUSES_US {
            self.note_raft(None, now);
        }
    }

    /// Whether it wants another leader. The caller then asks etcd often.
    #[must_use]
    pub fn doubts_leader(&self) -> bool {
        self.doubted().is_some()
    }

    /// Whether clients wait for this host's etcd. The caller then asks often whether that hangs.
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.raft.is_some_and(|raft| raft.id == raft.leader) && self.is_busy()
    }

    /// Whether this host's etcd should stand for election now. Call this right after [`Monitor::note_raft`].
    pub fn campaigns(&mut self, now: u64) -> bool {
        self.election.take_turn(now)
    }

    /// The time between two writes that measure the disk, and between two fsyncs. Those wear it, so they are rare while nobody waits.
    #[must_use]
    pub fn disk_pauses(&self) -> [u64; 2] {
        let all = || self.health.hosts.iter().flat_map(|host| &host.vitals);
        match self.is_busy() {
            _ if all().any(|it| it.disk.is_changing && !it.disk.hangs) => [50 * MS, 50 * MS],
            true => [50 * MS, 250 * MS],
            false => [250 * MS, 2 * SECOND],
        }
    }

    fn is_busy(&self) -> bool {
        self.health
            .hosts
            .iter()
            .flat_map(|host| &host.vitals)
            .flat_map(|it| &it.node)
            .any(|node| node.is_busy)
    }

    /// An authentic datagram has arrived.
    pub fn receive(&mut self, mut datagram: Datagram, now: u64) {
        let (relayed, limit) = (datagram.relayed.take(), self.limit());
        let Some(peer) = self
            .peers
            .get_mut(&datagram.vitals.host)
            .filter(|_| datagram.to == self.own.host)
        else {
            return;
        };
        let before = peer.vitals.as_ref().map(|(it, _)| (it.voter, it.doubts));
        let is_urgent = before != Some((datagram.vitals.voter, datagram.vitals.doubts));
        if !peer.receive(datagram, now, limit) {
            return;
        }
        if let Some(vitals) = relayed
            && let Some(third) = self.peers.get_mut(&vitals.host).filter(|it| it.is_silent(now, limit))
        {
            third.note_vitals(vitals, now);
        }
        if is_urgent {
            self.tick_at = self.tick_at.min(now);
        }
    }

    /// When [`Monitor::turn`] is due.
    #[must_use]
    pub fn deadline(&self) -> u64 {
        let silences = self.peers.values().map(|peer| peer.silent_at(self.limit()));
        silences
            .filter(|at| *at > self.reviewed_at)
            .fold(self.tick_at, u64::min)
    }

    /// Judges again, and returns what to send. The caller has read all datagrams, and this host's clock shows `real` time.
    pub fn turn(&mut self, now: u64, real: u64) -> Vec<Datagram> {
        let Some(late) = now.checked_sub(self.deadline()) else {
            return Vec::new();
        };
        self.lateness.add(now, late);
        self.disk.discount(late);
        self.peers.values_mut().for_each(|peer| peer.tick(now, late));
        self.ticks += 1;
        // An uneven tick does not fall into step with a CPU quota.
        let jitter = (self.ticks + u64::from(self.process)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        (self.tick_at, self.reviewed_at) = (now + self.every * 3 / 4 + jitter % (self.every / 2), now);
        self.compare_clocks(real.wrapping_sub(now).cast_signed(), now);
        self.measure(now);
        self.judge(now);
        self.review_election(now);
        let heard = self.health.hosts.iter().flat_map(|host| &host.vitals);
        let count = match heard.flat_map(|it| it.links.values()).any(|link| link.losses.short > 0) {
            true => ALERT_DATAGRAMS,
            false => 1 + u64::from(self.ticks.is_multiple_of(LARGE_EVERY)),
        };
        let counts = self
            .peers
            .iter()
            .map(|(to, peer)| (*to, if peer.is_silent(now, self.limit()) { 1 } else { count }));
        let all = Vec::from_iter(counts.flat_map(|(to, count)| (0..count).map(move |at| (to, at == 0 && count > 1))));
        all.into_iter()
            .map(|(to, is_large)| self.datagram(to, is_large, now))
            .collect()
    }

    /// After so long, a host is silent.
    fn limit(&self) -> u64 {
        self.every * 7 / 2
    }

    fn compare_clocks(&mut self, own: i64, now: u64) {
        self.clock.own = own;
        let heard = self.peers.values().filter(|peer| !peer.is_silent(now, self.limit()));
        let clocks = Vec::from_iter([self.clock].into_iter().chain(heard.filter_map(|peer| peer.clock)));
        self.clock.agreed = time::agreed(&clocks, self.peers.len() + 1);
        self.health.clocks = match self.clock.agreed {
            None if now >= self.begun + HEARD_WITHIN => clocks.iter().map(|clock| clock.own).collect(),
            agreed => agreed.into_iter().collect(),
        };
        self.own.clock_ahead_ms = self
            .health
            .clocks
            .last()
            .map_or(0, |other| own.saturating_sub(*other) / 1000);
    }

    fn measure(&mut self, now: u64) {
        let (limit, own) = (self.limit(), &mut self.own);
        if let Some(node) = own.node.as_mut().filter(|_| now > self.node_at + NODE_COUNTS) {
            *node = NodeVitals {
                unready: Some("lost".to_owned()),
                is_apart: node.is_apart,
                ..NodeVitals::default()
            };
        }
        (own.disk, own.late_us) = (self.disk.read(now), self.lateness.upper_quartile(now));
        (own.writes, own.voter) = (self.writes, self.raft.map(|raft| raft.id));
        own.leader = self.raft.map(|raft| raft.leader);
        own.links = self
            .peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, peer.link(now, limit)?)))
            .collect();
        let probed = own.node.iter().flat_map(|node| node.lost_probes.keys());
        own.probes = probed
            .filter_map(|id| Some((*id, self.peers.get(id)?.probes.losses(now))))
            .collect();
    }

    fn judge(&mut self, now: u64) {
        let (limit, is_busy) = (self.limit(), self.is_busy());
        let vitals = |id: HostId| {
            self.peers
                .get(&id)
                .map_or(Some(&self.own), |peer| peer.vitals(now, limit))
        };
        let named = || self.health.hosts.iter().map(|it| (host_id(&it.host), it.host.as_str()));
        let judge = Judge {
            heard: named()
                .filter_map(|(id, name)| Some((id, (name, vitals(id)?))))
                .collect(),
            hosts: self.health.hosts.len(),
        };
        let host = |(id, name): (HostId, &str)| {
            let symptoms = vitals(id).map(|of| judge.symptoms(of)).unwrap_or_default();
            let needed = symptoms
                .iter()
                .filter(|it| it.1)
                .map(|it| has_to_last(&it.0, is_busy))
                .min();
            let (since, recovers_until) = self.spells.entry(id).or_default();
            *since = needed.map(|_| since.unwrap_or(now));
            let fitness = match vitals(id) {
                None if self.peers[&id].vitals.is_some() => Fitness::Silent,
                None => Fitness::Unmeasured,
                Some(_) if since.zip(needed).is_some_and(|(since, needed)| now >= since + needed) => {
                    *recovers_until = now + RECOVERS_FOR;
                    Fitness::Sick
                }
                Some(_) if now < *recovers_until => Fitness::Recovering,
                Some(_) => Fitness::Sound,
            };
            HostHealth {
                host: name.to_owned(),
                fitness,
                ailments: symptoms.into_iter().map(|it| it.0).collect(),
                vitals: vitals(id).cloned(),
            }
        };
        self.health.hosts = named().map(host).collect();
        if self.health.hosts.iter().any(HostHealth::stalls) {
            let recovering = self
                .health
                .hosts
                .iter_mut()
                .filter(|it| it.fitness == Fitness::Recovering);
            recovering.for_each(|it| it.fitness = Fitness::Sound);
        }
    }

    fn doubted(&self) -> Option<Raft> {
        let is_spared = self.led_sick_at.is_some_and(|at| self.reviewed_at < at + LEADS_FOR);
        let is_known = |leader| self.peers.values().any(|peer| peer.voter == Some(leader));
        self.raft
            .filter(|raft| election::doubts(*raft, is_known(raft.leader), is_spared, &self.health.hosts))
    }

    fn review_election(&mut self, now: u64) {
        let doubted = self.doubted();
        self.own.doubts = doubted.map(|raft| raft.leader);
        self.election.review(self.own.host, doubted, &self.health.hosts, now);
    }

    fn datagram(&mut self, to: HostId, is_large: bool, now: u64) -> Datagram {
        let theirs = self.peers[&to].vitals(now, self.limit());
        let misses =
            |id: &HostId| *id != to && theirs.is_some_and(|it| it.links.get(id).is_none_or(|link| link.is_silent));
        let missed = self
            .peers
            .iter()
            .filter(|(id, _)| misses(id))
            .flat_map(|(_, peer)| &peer.last);
        let missed = Vec::from_iter(missed.filter(|(_, at)| now < at + self.limit() / 2));
        let relayed = missed
            .get(self.ticks as usize % missed.len().max(1))
            .map(|it| it.0.vitals.clone());
        let peer = self.peers.get_mut(&to).expect("it is one of them");
        peer.sent = [peer.sent[0] + 1, peer.sent[1] + u64::from(is_large)];
        Datagram {
            to,
            is_large,
            process: self.process,
            counts: peer.sent,
            sent_at: now,
            echo: peer
                .last
                .as_ref()
                .map(|(last, at)| last.sent_at.wrapping_add(now.saturating_sub(*at))),
            clock: self.clock.own,
            agreed: self.clock.agreed,
            vitals: self.own.clone(),
            relayed,
        }
    }
}

/// So long an ailment has to single a host out: a fault of all hosts shows on one of them first.
fn has_to_last(ailment: &Ailment, is_busy: bool) -> u64 {
    match ailment {
        // Beside a quiet guest, the others measure their disks rarely.
        Ailment::DiskHangs { .. } | Ailment::SlowDisk { .. } if !is_busy => 500 * MS,
        Ailment::Late { .. } | Ailment::SlowLink { .. } => 1500 * MS,
        Ailment::LosesClients => 600 * MS,
        Ailment::Cut { .. } | Ailment::Lossy { .. } => 200 * MS,
        Ailment::DropsLarge { .. } | Ailment::SlowDisk { .. } => 100 * MS,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often a leader is given up whose etcd takes these times to answer.
    fn given_up(answers_ms: &[u64]) -> usize {
        let (mut monitor, mut now) = (Monitor::new("a", false, MEMBERS_EVERY, 0, 0), 0);
        let gives_up = |ms: &&u64| {
            monitor.note_raft(
                Some(Raft {
                    id: 1,
                    leader: 1,
                    voters: 3,
                }),
                now,
            );
            let timeout = monitor.ask_raft(now);
            now += timeout.min(*ms * MS);
            monitor.note_raft_answer(*ms * MS < timeout, now);
            monitor.raft.is_none()
        };
        answers_ms.iter().filter(gives_up).count()
    }

    #[test]
    fn an_overloaded_etcd_keeps_its_role_and_one_that_hangs_does_not() {
        assert_eq!(given_up(&[30, 500, 5, 1200].repeat(100)), 0);
        assert_eq!(given_up(&[1, 700].repeat(100)), 1);
        assert_eq!(given_up(&[100, 1200, 2000]), 1);
        assert_eq!(given_up(&[&[200][..], &[1; 1000], &[400]].concat()), 1);
    }
}
