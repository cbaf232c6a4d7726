//! The other nodes, as seen by this node: their links, last messages and heartbeats, and which of them are ready.
//!
//! There are two sources. First, each node reports its status over its link ten times a second (a sequencer more often); a
//! node must send these reports to count as ready. Second, each node writes a heartbeat into the database about once a
//! second. If a node's heartbeat stands still while this node can read heartbeats, that node does not count as ready,
//! whatever it reports. The second source is slower, but it detects a failure that the first one cannot: a node that wrongly
//! believes that it can reach the database. A node that is known only from the database is not ready either: nobody would
//! append its inputs.
//!
//! For the cluster as a whole, only the membership in the log counts. The sequencer updates it from its own view here.

use std::collections::{BTreeMap, BTreeSet};

use crate::log::{Index, NodeId, Term};

use super::bandwidth::Bandwidth;
use super::grants::is_hopeless;
use super::placement::is_faster;
use super::relay::Relay;
use super::{Action, Beat, Detect, Mono, PeerMessage, Placement, Readiness, Settings, ns};

/// Two peers whose last signs of life lie closer together than this are thought to be lost by one cause. A link that went
/// silent is noticed within about a second.
const TOGETHER_NS: u64 = 3_000_000_000;

/// The last status a peer sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerStatus {
    /// Highest index it applied.
    pub applied: Index,
    /// Highest index it knows to be committed.
    pub known: Index,
    /// Whether it is ready.
    pub readiness: Readiness,
    /// Busy speed in instructions a second; 0: not known.
    pub ticks_per_s: u64,
    /// The term in which it sequences.
    pub sequencing: Option<Term>,
    /// The term of the sequencer from which it gets messages.
    pub hears: Option<Term>,
    /// The term whose sequencer leaves something out.
    pub suspects: Option<Term>,
    /// Where the sequencer should be.
    pub placement: Placement,
    /// When it came.
    pub at: Mono,
}

/// A peer.
#[derive(Debug, Clone, Default)]
pub(super) struct Peer {
    /// Whether there is a link.
    pub linked: bool,
    /// Its last status, received on this link or through another node.
    pub status: Option<PeerStatus>,
    /// The nodes to which it has a link, according to its last status.
    pub links: BTreeSet<NodeId>,
    /// When anything came from it.
    pub heard_at: Mono,
    /// When it sent the last message that another node passed on, by its own count (see [`Relayed`](crate::log::signing::Relayed)).
    pub relayed_at: (u64, u64),
    /// Its newest heartbeat.
    pub beat: Option<LastBeat>,
    /// What entries and inputs use of the way to it.
    pub bandwidth: Bandwidth,
}

impl Peer {
    /// Stores its current links. Returns the links that it has lost.
    pub(crate) fn note_links(&mut self, links: Vec<NodeId>) -> Vec<NodeId> {
        let before = std::mem::replace(&mut self.links, links.into_iter().collect());
        before.difference(&self.links).copied().collect()
    }
}

/// The newest heartbeat of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LastBeat {
    counter: u64,
    /// When it was seen to have moved.
    pub moved_at: Mono,
}

/// A peer as it looks now, for people.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerView {
    /// Which node.
    pub node: NodeId,
    /// Whether there is a link.
    pub linked: bool,
    /// Its last status on this link.
    pub status: Option<PeerStatus>,
    /// Whether that status is recent enough.
    pub fresh: bool,
    /// When anything came from it; `None`: never.
    pub heard_at: Option<Mono>,
    /// When its heartbeat moved last; `None`: it was never seen.
    pub moved_at: Option<Mono>,
    /// Whether its heartbeat stands still; `None`: the heartbeats were not read lately, or it has none.
    pub still: Option<bool>,
}

/// The verdict on the nodes' hosts. A host that is not measured, or has just recovered, is in no set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fitnesses {
    /// They are clearly worse than most.
    pub sick: BTreeSet<NodeId>,
    /// They are not.
    pub sound: BTreeSet<NodeId>,
    /// Neither this host hears them, nor any that it hears.
    pub silent: BTreeSet<NodeId>,
    /// This node's own disk hangs.
    pub hangs: bool,
    /// A lease and a confirmation last so much longer, because the store needs a slow voter.
    pub slack_ns: u64,
}

/// All peers.
#[derive(Debug)]
pub(super) struct Peers {
    me: NodeId,
    peers: BTreeMap<NodeId, Peer>,
    status_ns_max: u64,
    heartbeat_ns_max: u64,
    /// When heartbeats were read last.
    beats_at: Option<Mono>,
    relay: Relay,
    /// Of all nodes, this one included.
    pub fitnesses: Fitnesses,
}

impl Peers {
    /// Nothing heard yet. The cluster's nodes are 0 to `nodes - 1`.
    #[must_use]
    pub(super) fn new(me: NodeId, nodes: u16, detect: &Detect) -> Peers {
        let peers = (0..nodes).map(NodeId).filter(|node| *node != me);
        Peers {
            me,
            peers: peers.map(|node| (node, Peer::default())).collect(),
            status_ns_max: ns(detect.status_max),
            heartbeat_ns_max: ns(detect.heartbeat_max),
            beats_at: None,
            relay: Relay::default(),
            fitnesses: Fitnesses::default(),
        }
    }

    /// Without the nodes that were `removed`.
    pub(super) fn without(mut self, removed: &[NodeId]) -> Peers {
        self.peers.retain(|node, _| !removed.contains(node));
        self
    }

    /// All heartbeats were read.
    pub(crate) fn note_beats(&mut self, beats: &[Beat], now_mono: Mono) {
        self.beats_at = Some(now_mono);
        for Beat { node, counter, age_ns } in beats.iter().copied() {
            let Some(peer) = self.peers.get_mut(&node) else {
                continue;
            };
            let moved_at = match peer.beat {
                Some(last) if last.counter == counter => continue,
                Some(_) => now_mono,
                None => now_mono.before(age_ns),
            };
            peer.beat = Some(LastBeat { counter, moved_at });
        }
    }

    /// Whether a peer spoke within the limit, whoever passed it on.
    fn speaks(&self, peer: &Peer, now_mono: Mono) -> bool {
        let recent = |status: &PeerStatus| now_mono.since(status.at) <= self.status_ns_max;
        peer.status.as_ref().is_some_and(recent)
    }

    /// A node that can relay messages to `node`: the first peer with links to both.
    #[must_use]
    pub(super) fn between(&self, node: NodeId, now_mono: Mono) -> Option<NodeId> {
        let linked = |(_, peer): &(&NodeId, &Peer)| peer.linked && peer.links.contains(&node);
        let mut others = self.peers.iter().filter(linked);
        others
            .find(|(_, peer)| self.speaks(peer, now_mono))
            .map(|(other, _)| *other)
    }

    /// The action that sends `message` to a peer, over its link or through another peer. `None`: there is neither.
    pub(super) fn route(
        &mut self,
        settings: &Settings,
        to: NodeId,
        message: PeerMessage,
        now_mono: Mono,
    ) -> Option<Action> {
        if self.linked(to) {
            return Some(Action::Send(to, message));
        }
        let between = self.between(to, now_mono)?;
        Some(Action::Send(between, self.relay.wrap(settings, to, &message)))
    }

    /// Whether there is a way to `node`.
    #[must_use]
    pub(super) fn reaches(&self, node: NodeId, now_mono: Mono) -> bool {
        self.linked(node) || self.between(node, now_mono).is_some()
    }

    fn is_fresh(&self, node: NodeId, peer: &Peer, now_mono: Mono) -> bool {
        self.speaks(peer, now_mono) && self.reaches(node, now_mono)
    }

    /// Whether a peer's heartbeat stands still; `None`: who does not read them cannot tell.
    fn stands_still(&self, peer: &Peer, now_mono: Mono) -> Option<bool> {
        let reads = |at: &Mono| now_mono.since(*at) <= self.heartbeat_ns_max;
        let (read_at, last) = (self.beats_at.filter(reads)?, peer.beat?);
        Some(read_at.since(last.moved_at) > self.heartbeat_ns_max)
    }

    fn is_ready(&self, node: NodeId, peer: &Peer, now_mono: Mono) -> bool {
        self.is_there(node, peer, now_mono, Readiness::takes_part) && self.stands_still(peer, now_mono) != Some(true)
    }

    /// Whether a peer is heard, and says that it is `so`.
    fn is_there(&self, node: NodeId, peer: &Peer, now_mono: Mono, so: fn(Readiness) -> bool) -> bool {
        self.is_fresh(node, peer, now_mono) && peer.status.is_some_and(|status| so(status.readiness))
    }

    /// The peers that compute and vote, ascending, ready or not: some have no uplink, others a heartbeat that stands still.
    #[must_use]
    pub(super) fn voting(&self, now_mono: Mono) -> Vec<NodeId> {
        let votes = |(node, peer): &(&NodeId, &Peer)| self.is_there(**node, peer, now_mono, Readiness::votes);
        self.peers.iter().filter(votes).map(|(node, _)| *node).collect()
    }

    /// This node was stopped for this long, so the silence of its peers during that time does not count.
    pub(super) fn slept(&mut self, ns: u64) {
        for status in self.peers.values_mut().filter_map(|peer| peer.status.as_mut()) {
            status.at = status.at + ns;
        }
    }

    /// The peers as they look now, ascending.
    pub(super) fn views(&self, now_mono: Mono) -> impl Iterator<Item = PeerView> {
        self.peers.iter().map(move |(node, peer)| PeerView {
            node: *node,
            linked: peer.linked,
            status: peer.status,
            fresh: self.is_fresh(*node, peer, now_mono),
            heard_at: Some(peer.heard_at).filter(|at| *at > Mono::default()),
            moved_at: peer.beat.map(|beat| beat.moved_at),
            still: self.stands_still(peer, now_mono),
        })
    }

    /// A peer; `None` for this node itself and for unknown ones.
    #[must_use]
    pub(super) fn get(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(&node)
    }

    /// Like [`Peers::get`].
    pub(super) fn get_mut(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.peers.get_mut(&node)
    }

    /// Whether there is a link to `node`.
    #[must_use]
    pub(super) fn linked(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.linked)
    }

    /// All peers, ascending.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.peers.keys().copied()
    }

    /// Peers with a link, ascending.
    pub(super) fn links(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.linked).map(|(node, _)| *node)
    }

    /// The ready nodes, ascending. `me_ready` is this node's own.
    #[must_use]
    pub(super) fn ready(&self, now_mono: Mono, me_ready: bool) -> Vec<NodeId> {
        let others = self
            .peers
            .iter()
            .filter(|(node, peer)| self.is_ready(**node, peer, now_mono));
        let mut ready: Vec<NodeId> = others.map(|(node, _)| *node).collect();
        if me_ready {
            ready.push(self.me);
            ready.sort_unstable();
        }
        ready
    }

    /// When the next listed peer stops counting if it stays silent.
    #[must_use]
    pub(crate) fn expires_at(&self, now_mono: Mono) -> Option<Mono> {
        let counts = |readiness: Readiness| readiness.takes_part() || readiness.votes();
        let listed = self
            .peers
            .iter()
            .filter(|(node, peer)| self.is_there(**node, peer, now_mono, counts));
        let times = listed.filter_map(|(_, peer)| peer.status.map(|status| status.at));
        times.min().map(|at| at + self.status_ns_max + 1)
    }

    /// Whether at least half of the ready peers hear the sequencer of `term`. Then only this node's connection to it is
    /// broken.
    #[must_use]
    pub(super) fn is_heard(&self, term: Term, now_mono: Mono) -> bool {
        let hears = |(_, peer): &(&NodeId, &Peer)| peer.status.is_some_and(|status| status.hears == Some(term));
        let ready = || {
            self.peers
                .iter()
                .filter(|(node, peer)| self.is_ready(**node, peer, now_mono))
        };
        let hearing = ready().filter(hears).count();
        hearing > 0 && 2 * hearing >= ready().count()
    }

    /// How many peers say that the sequencer of `term` leaves something out.
    #[must_use]
    pub(crate) fn suspecting(&self, term: Term, now_mono: Mono) -> usize {
        let suspects = |(node, peer): &(&NodeId, &Peer)| {
            self.is_fresh(**node, peer, now_mono) && peer.status.is_some_and(|status| status.suspects == Some(term))
        };
        self.peers.iter().filter(suspects).count()
    }

    /// Whether the loss of `lost` at `lost_at` looks like a failure of this node's own network: the other nodes that were
    /// present fell silent at the same time, and no node is heard now, not even `lost` (which might still report that it
    /// gave up its term).
    #[must_use]
    pub(crate) fn all_silent(&self, now_mono: Mono, lost: NodeId, lost_at: Mono) -> bool {
        let others = || {
            self.peers
                .iter()
                .filter(|(node, _)| **node != lost)
                .map(|(_, peer)| peer)
        };
        let together = |peer: &Peer| peer.heard_at > Mono::default() && peer.heard_at + TOGETHER_NS >= lost_at;
        others().any(together)
            && !self.peers.iter().any(|(node, peer)| {
                // Its last word before it fell silent is none.
                let spoke = |status: PeerStatus| *node != lost || status.at >= lost_at;
                self.is_fresh(*node, peer, now_mono) && peer.status.is_some_and(spoke)
            })
    }

    /// The peers that were heard of lately: how ready they are, and their busy speeds.
    pub(super) fn speeds(&self, now_mono: Mono) -> impl Iterator<Item = (Readiness, u64)> {
        let fresh = self
            .peers
            .iter()
            .filter(move |(node, peer)| self.is_fresh(**node, peer, now_mono));
        let statuses = fresh.filter_map(|(_, peer)| peer.status);
        statuses.map(|status| (status.readiness, status.ticks_per_s))
    }

    /// The ready peers on hosts that are not sick, and fast enough beside `usual`, with the times of their writes in microseconds.
    pub(super) fn fit(&self, now_mono: Mono, usual: u64) -> impl Iterator<Item = (NodeId, Option<u32>)> {
        self.peers.iter().filter_map(move |(node, peer)| {
            let status = peer.status?;
            let is_fit = self.is_ready(*node, peer, now_mono) && !is_hopeless(status.ticks_per_s, usual);
            (is_fit && !self.fitnesses.sick.contains(node)).then_some((*node, status.placement.write_us))
        })
    }

    /// How many nodes should try to take over before this one. [Fit](Peers::fit) nodes go first, of them those whose writes are not
    /// clearly slower than another's, then the order is by number; `lost` is left out. `me`: whether this node is fit, and the time
    /// of its writes.
    #[must_use]
    pub(super) fn rank(&self, now_mono: Mono, me: (bool, Option<u32>), usual: u64, lost: Option<NodeId>) -> u64 {
        let others = self.fit(now_mono, usual).filter(|(node, _)| Some(*node) != lost);
        let fit: BTreeMap<_, _> = others.chain(me.0.then_some((self.me, me.1))).collect();
        let fastest_us = fit.values().flatten().min().copied();
        let place = |node: NodeId| match fit.get(&node) {
            Some(write_us) => (false, is_faster(fastest_us, *write_us), node),
            None => (true, false, node),
        };
        let before =
            |node: &NodeId| Some(*node) != lost && self.reaches(*node, now_mono) && place(*node) < place(self.me);
        self.nodes().filter(before).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers() -> Peers {
        let mut peers = Peers::new(NodeId(1), 4, &Detect::default());
        for node in [0, 2, 3] {
            *peers.get_mut(NodeId(node)).expect("a peer") = Peer {
                linked: true,
                status: Some(PeerStatus {
                    applied: Index(1),
                    known: Index(1),
                    readiness: Readiness::Ready,
                    ticks_per_s: 100 * u64::from(node),
                    sequencing: None,
                    hears: None,
                    suspects: None,
                    placement: Placement::default(),
                    at: Mono(1000),
                }),
                links: BTreeSet::new(),
                heard_at: Mono(1000),
                beat: None,
                ..Peer::default()
            };
        }
        peers
    }

    #[test]
    fn ready_needs_a_link_and_a_fresh_status() {
        let mut peers = peers();
        assert_eq!(peers.ready(Mono(1000), true), [0, 1, 2, 3].map(NodeId));
        peers.get_mut(NodeId(2)).expect("a peer").linked = false;
        assert_eq!(peers.ready(Mono(1000), false), [0, 3].map(NodeId));
        let expires_at = peers.expires_at(Mono(1000)).expect("two are ready");
        assert_eq!(peers.ready(expires_at.before(1), false), [0, 3].map(NodeId));
        assert_eq!(peers.ready(expires_at, true), [1].map(NodeId));
    }

    #[test]
    fn a_heartbeat_that_stands_still_counts_while_heartbeats_are_read() {
        const S: u64 = 1_000_000_000;
        let beat = |node, counter, age_ns| Beat {
            node: NodeId(node),
            counter,
            age_ns,
        };
        let mut peers = peers();
        let still = |peers: &Peers, now| -> Vec<Option<bool>> { peers.views(now).map(|peer| peer.still).collect() };
        assert_eq!(still(&peers, Mono(20 * S)), [None; 3], "nothing read");
        peers.note_beats(&[beat(0, 5, S), beat(1, 1, 0), beat(2, 9, 60 * S)], Mono(100 * S));
        assert_eq!(
            still(&peers, Mono(100 * S)),
            [Some(false), Some(true), None],
            "the database's clock, once"
        );
        peers.note_beats(&[beat(0, 5, 0), beat(2, 10, 60 * S)], Mono(102 * S));
        assert_eq!(still(&peers, Mono(102 * S)), [Some(false), Some(false), None]);
        peers.note_beats(&[beat(0, 5, 0), beat(2, 11, 0)], Mono(105 * S));
        assert_eq!(still(&peers, Mono(105 * S)), [Some(true), Some(false), None]);
        assert_eq!(still(&peers, Mono(111 * S)), [None; 3], "not read any more");
        for peer in peers.peers.values_mut() {
            peer.status.as_mut().expect("all said something").at = Mono(105 * S);
        }
        assert_eq!(peers.ready(Mono(105 * S), false), [2, 3].map(NodeId));
    }

    #[test]
    fn the_first_to_take_over_is_ready_and_has_the_lowest_number() {
        let mut peers = peers();
        assert_eq!(peers.rank(Mono(1000), (true, None), 0, None), 1);
        assert_eq!(peers.rank(Mono(1000), (true, None), 0, Some(NodeId(0))), 0);
        assert_eq!(peers.rank(Mono(1000), (false, None), 0, Some(NodeId(0))), 2);
        assert_eq!(
            peers.rank(Mono(1000), (false, None), 500, Some(NodeId(0))),
            1,
            "node 2 is too slow"
        );
        peers.get_mut(NodeId(0)).expect("a peer").linked = false;
        assert_eq!(peers.rank(Mono(1000), (true, None), 0, None), 0);
    }
}
