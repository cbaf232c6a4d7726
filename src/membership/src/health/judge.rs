//! Finds a host's ailments in the vitals of all, and whether they single it out.
//!
//! Invariants:
//! 1. Only what is clearly worse than on a majority of the hosts, or on nodes that could take its roles, singles a host out.
//! 2. That takes the host's own word, or that of two others.

use std::collections::BTreeMap;

use super::ailment::Ailment;
use super::disk::NOTICEABLE_US;
use super::vitals::{HostId, Link, Losses, NodeVitals, Vitals};
use super::{Fitness, HostHealth};

/// What is clearly worse is so many times worse.
const FACTOR: u32 = 4;
/// One outage counts for six.
const LOSSES_MIN: u16 = 8;
/// These are named also if all hosts have them. A spinning disk that has nothing else to do needs half of the first.
const DISK_US: u32 = 50_000;
const LATE_US: u32 = 20_000;
/// One other busy thread on each core makes it 50.
const WAITS_PERCENT: u8 = 40;
const CLOCK_MS: u64 = 500;
/// On a LAN, and if the settings have `[apart]`.
const LINK_US: [u32; 2] = [10_000, 400_000];
const STORE_MS: [u32; 2] = [100, 1000];
/// A sequencer needs three commits within its lease.
const VOTE_MS: [u64; 2] = [330, 1000];

/// An ailment, and whether it singles its host out.
pub(super) type Symptom = (Ailment, bool);

pub(super) struct Judge<'a> {
    /// The names and vitals of the hosts that are heard.
    pub heard: BTreeMap<HostId, (&'a str, &'a Vitals)>,
    /// How many the cluster has.
    pub hosts: usize,
}

impl<'a> Judge<'a> {
    pub(crate) fn symptoms(&self, of: &Vitals) -> Vec<Symptom> {
        let (late, large) = (
            self.processor(of),
            self.links(of, |own, usual| own.drops_large && !usual.drops_large),
        );
        let lossy = || self.links(of, |own, usual| loses_more(own.losses, usual.losses));
        let losses = large
            .map(|(to, is_own)| (Ailment::DropsLarge { to }, is_own))
            .or_else(|| lossy().map(|(to, is_own)| (Ailment::Lossy { to }, is_own)));
        // A host that is late answers late.
        let distance = self.distance(of).filter(|_| late.is_none());
        let symptoms = [
            late,
            self.disk(of),
            self.silence(of),
            losses,
            distance,
            self.clients(of),
        ];
        let (ms, ahead_ms) = (of.commit_us() / 1000, of.clock_ahead_ms);
        let remarks = [
            (of.voter.is_some() && ms >= VOTE_MS[self.apart()]).then_some(Ailment::TooSlowToVote { ms }),
            (ahead_ms.unsigned_abs() >= CLOCK_MS).then_some(Ailment::WrongClock { ahead_ms }),
        ];
        let remarks = remarks
            .into_iter()
            .chain(of.node.iter().flat_map(|node| self.node(node)));
        symptoms
            .into_iter()
            .flatten()
            .chain(remarks.flatten().map(|it| (it, false)))
            .collect()
    }

    fn others(&self, of: &Vitals) -> impl Iterator<Item = &'a Vitals> {
        self.heard.values().map(|it| it.1).filter(|other| other.host != of.host)
    }

    fn names(&self, hosts: impl Iterator<Item = &'a Vitals>) -> Vec<String> {
        let mut names = Vec::from_iter(hosts.map(|it| self.heard[&it.host].0.to_owned()));
        names.sort_unstable();
        names
    }

    fn apart(&self) -> usize {
        usize::from(self.heard.values().flat_map(|it| &it.1.node).any(|node| node.is_apart))
    }

    /// Whether it holds for a majority of the hosts, or for all others that are heard.
    fn most(&self, of: &Vitals, holds: impl Fn(&Vitals) -> bool) -> bool {
        let needed = (self.hosts / 2 + 1).min(self.others(of).count()).max(1);
        self.others(of).filter(|other| holds(other)).count() >= needed
    }

    fn processor(&self, of: &Vitals) -> Option<Symptom> {
        let is_better = |other: &Vitals| other.late_us <= of.late_us / FACTOR;
        // A cheap witness is no excuse.
        let is_own = of.late_us >= NOTICEABLE_US
            && self.others(of).any(is_better)
            && self.most(of, |other| other.is_witness || is_better(other));
        (is_own || of.late_us >= LATE_US).then_some((Ailment::Late { ms: of.late_us / 1000 }, is_own))
    }

    /// Its fastest write is compared with the others' slowest.
    fn disk(&self, of: &Vitals) -> Option<Symptom> {
        let (us, ms) = (of.disk.least_us, of.disk.least_us / 1000);
        let is_better = |other: &Vitals| other.disk.most_us <= us / FACTOR;
        let is_slow = us >= DISK_US && !of.disk.hangs;
        let is_own = us >= NOTICEABLE_US && self.most(of, is_better)
            || is_slow && self.others(of).any(|other| !other.is_witness && is_better(other));
        let ailment = if of.disk.hangs {
            Ailment::DiskHangs { ms }
        } else {
            Ailment::SlowDisk { ms }
        };
        (is_own || us >= DISK_US).then_some((ailment, is_own))
    }

    /// The other ends of its links that are `worse` than a perfect one, and whether their other links show that the fault is this host's.
    fn links(&self, of: &Vitals, worse: impl Fn(Link, Link) -> bool) -> Option<(Vec<String>, bool)> {
        let is_bad =
            |one: &Vitals, other: &Vitals| between(one, other).is_some_and(|link| worse(link, Link::default()));
        let count = |one: &Vitals| self.others(one).filter(|other| is_bad(one, other)).count();
        // A bad link is named at the end that has more of them.
        let to = self.names(
            self.others(of)
                .filter(|other| is_bad(of, other) && count(other) <= count(of)),
        );
        let has_better = |other: &Vitals| {
            let mut theirs = self.others(other).filter_map(|third| between(other, third));
            between(of, other).is_some_and(|own| theirs.any(|link| worse(own, link)))
        };
        (!to.is_empty()).then(|| (to, self.most(of, has_better)))
    }

    fn distance(&self, of: &Vitals) -> Option<Symptom> {
        let least_us = LINK_US[self.apart()];
        let (to, is_own) = self.links(of, |own, usual| {
            own.round_trip_us >= least_us && own.round_trip_us / FACTOR >= usual.round_trip_us
        })?;
        let us = self
            .others(of)
            .filter_map(|other| Some(between(of, other)?.round_trip_us))
            .max()?;
        Some((Ailment::SlowLink { ms: us / 1000, to }, is_own))
    }

    /// Links that come back after an outage do so one after the other. So only hosts that have missed nothing can tell.
    fn silence(&self, of: &Vitals) -> Option<Symptom> {
        let misses = |one: &Vitals, other: &Vitals| one.links.get(&other.host).is_some_and(|link| link.is_silent);
        let hears = |one: &Vitals, other: &Vitals| {
            one.links
                .get(&other.host)
                .is_some_and(|link| !link.is_silent && link.losses.short == 0)
        };
        if self.others(of).count() > 1 && self.others(of).all(|other| misses(of, other) && hears(other, of)) {
            return Some((Ailment::Deaf, true));
        }
        let is_bridged = |other: &Vitals| {
            self.others(of)
                .any(|third| [of, other].iter().all(|end| hears(third, end) && hears(end, third)))
        };
        let cut = || {
            self.others(of)
                .filter(|other| (misses(of, other) || misses(other, of)) && is_bridged(other))
        };
        cut().next()?;
        Some((
            Ailment::Cut { to: self.names(cut()) },
            cut().any(|other| misses(of, other)),
        ))
    }

    /// All other nodes' hosts lose more probes to it than it loses to them.
    fn clients(&self, of: &Vitals) -> Option<Symptom> {
        let probers = || self.others(of).filter(|other| other.probes.contains_key(&of.host));
        let blames = |prober: &Vitals| {
            let mut usual = prober.probes.values().chain(of.probes.get(&prober.host));
            usual.any(|usual| loses_more(prober.probes[&of.host], *usual))
        };
        (probers().next().is_some() && probers().all(blames)).then_some((Ailment::LosesClients, true))
    }

    /// These depend on a node's role, or on other hosts, so they move nothing.
    fn node(&self, node: &NodeVitals) -> [Option<Ailment>; 3] {
        let (percent, ms) = (node.waits_percent, node.commit_ms);
        let crowded = (percent >= WAITS_PERCENT).then_some(Ailment::Crowded { percent });
        [
            crowded.or(node.is_saturated.then_some(Ailment::Saturated)),
            (ms >= STORE_MS[self.apart()]).then_some(Ailment::SlowStore { ms }),
            node.rival.map(|mac| Ailment::Rival { mac }),
        ]
    }
}

/// The ailments of a host that cannot be compared with others.
#[must_use]
pub fn judge_alone(name: &str, vitals: Vitals) -> HostHealth {
    let judge = Judge {
        heard: [(vitals.host, (name, &vitals))].into(),
        hosts: 1,
    };
    HostHealth {
        host: name.to_owned(),
        fitness: Fitness::Unmeasured,
        ailments: judge.symptoms(&vitals).into_iter().map(|it| it.0).collect(),
        vitals: Some(vitals),
    }
}

/// `None`: they do not hear each other.
fn between(one: &Vitals, other: &Vitals) -> Option<Link> {
    Some(one.links.get(&other.host)?.and(*other.links.get(&one.host)?)).filter(|link| !link.is_silent)
}

/// The long window finds rare losses, and the short one is not misled by a fault that is over.
fn loses_more(own: Losses, usual: Losses) -> bool {
    let is_more = |own: u16, usual: u16| u32::from(own) >= u32::from(LOSSES_MIN) + FACTOR * u32::from(usual);
    own.short > usual.short && (is_more(own.short, usual.short) || is_more(own.long, usual.long))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Those of the first of three hosts, which has this `node` and is so far from the others.
    fn symptoms(node: NodeVitals, far_ms: u32) -> Vec<Symptom> {
        let link = |ends: [HostId; 2]| Link {
            round_trip_us: if ends.contains(&0) { far_ms * 1000 } else { 100 },
            ..Link::default()
        };
        let all = [0, 1, 2].map(|host| Vitals {
            host,
            links: (0..3)
                .filter(|to| *to != host)
                .map(|to| (to, link([host, to])))
                .collect(),
            node: (host == 0).then(|| node.clone()),
            ..Vitals::default()
        });
        let heard = (0..).zip(["a", "b", "c"].into_iter().zip(&all)).collect();
        Judge { heard, hosts: 3 }.symptoms(&all[0])
    }

    #[test]
    fn hosts_that_are_apart_may_have_long_links_and_commits() {
        let node = |is_apart| NodeVitals {
            is_apart,
            commit_ms: 160,
            ..NodeVitals::default()
        };
        let slow = |ms| {
            (
                Ailment::SlowLink {
                    ms,
                    to: vec!["b".into(), "c".into()],
                },
                true,
            )
        };
        assert_eq!(
            symptoms(node(false), 80),
            [slow(80), (Ailment::SlowStore { ms: 160 }, false)]
        );
        assert_eq!(symptoms(node(true), 80), []);
        assert_eq!(symptoms(node(true), 500), [slow(500)]);
    }

    #[test]
    fn a_busy_node_is_named_and_keeps_its_roles() {
        let of = |waits_percent, is_saturated| {
            symptoms(
                NodeVitals {
                    waits_percent,
                    is_saturated,
                    ..NodeVitals::default()
                },
                0,
            )
        };
        assert_eq!(of(39, false), []);
        assert_eq!(of(50, true), [(Ailment::Crowded { percent: 50 }, false)]);
        assert_eq!(of(0, true), [(Ailment::Saturated, false)]);
    }
}
