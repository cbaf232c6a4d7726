//! All TAPs of a node: one for each network card of the guest. The node serves all of them, or none.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;

use netbridge::counters::Counters;
use netbridge::pcapng::Direction;
use netbridge::{Tap, TapError};
use quorate_protocol::log::{NodeId, Payload};
use quorate_protocol::reach::Stamp;

use crate::node::edge::{Edge, Received, Wire};

/// Frames taken from one card, if others have some: most may be for nobody.
const FRAMES_A_TURN: usize = 8;

/// The [`Edge`] of each network card, in their order.
pub(super) struct Edges {
    edges: Vec<Edge>,
    /// Whose turn it is to be read: a flood at one card does not silence the others.
    next: usize,
}

impl Edges {
    /// `edges`: at least one.
    pub(super) fn new(edges: Vec<Edge>) -> Edges {
        Edges { edges, next: 0 }
    }

    /// The halves for the executor.
    pub(super) fn wires(&self) -> impl Iterator<Item = Arc<Wire>> {
        self.edges.iter().map(Edge::wire)
    }

    /// Wait until there may be something to [`receive`](Edges::receive). Cancel safe.
    pub(super) async fn readable(&self) -> io::Result<()> {
        poll_fn(|context| {
            let mut readable = self.edges.iter().map(|edge| edge.poll_readable(context));
            readable.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }

    /// See [`Edge::receive`].
    pub(super) fn receive(&mut self, now: u64, queue_left_permille: u32, frames_left: &mut usize) -> Option<Payload> {
        let mut empty = 0;
        while empty < self.edges.len() && *frames_left > 0 {
            let nic = self.next;
            self.next = (nic + 1) % self.edges.len();
            let turn = FRAMES_A_TURN.min(*frames_left);
            let mut left = turn;
            let received = self.edges[nic].receive(now, queue_left_permille, &mut left);
            *frames_left -= turn - left;
            if let Some(Received { bytes, proved }) = received {
                let nic = u8::try_from(nic).expect("a board has a few NICs");
                return Some(Payload::Frame { nic, proved, bytes });
            }
            // Its turn may be over before it has nothing more.
            empty = if left == 0 { 0 } else { empty + 1 };
        }
        None
    }

    /// What may come in changed at network card `nic`.
    pub(super) fn set_view(&mut self, nic: u8, view: nat::View) {
        if let Some(edge) = self.edges.get_mut(usize::from(nic)) {
            edge.set_view(view);
        }
    }

    /// See [`Edge::expire`].
    pub(super) fn expire(&mut self, horizon: u64) {
        self.edges.iter_mut().for_each(|edge| edge.expire(horizon));
    }

    /// See [`Edge::set_speaker`].
    pub(super) fn set_speaker(&mut self, is_speaker: bool, floats: bool) {
        self.edges
            .iter_mut()
            .for_each(|edge| edge.set_speaker(is_speaker, floats));
    }

    /// See [`Edge::is_on_segment`].
    pub(super) fn are_on_segment(&self) -> bool {
        self.edges.iter().any(Edge::is_on_segment)
    }

    /// See [`Edge::answered`].
    pub(super) fn answered(&self) -> BTreeMap<(u8, NodeId), Stamp> {
        let edges = (0..).zip(&self.edges);
        let all = edges.flat_map(|(nic, edge)| edge.answered().iter().map(move |(node, stamp)| ((nic, *node), *stamp)));
        all.collect()
    }

    /// See [`Edge::has_unread`].
    pub(super) fn have_unread(&self) -> bool {
        self.edges.iter().any(Edge::has_unread)
    }

    /// See [`Edge::in_use`].
    pub(super) fn in_use(&self) -> Vec<std::net::Ipv6Addr> {
        self.edges.iter().flat_map(Edge::in_use).collect()
    }

    /// Shows in captures that an input found no room in the queue for the log.
    pub(super) fn note_refused(&self, input: &Payload) {
        if let Payload::Frame { nic, bytes, .. } = input
            && let Some(edge) = self.edges.get(usize::from(*nic))
        {
            edge.wire().note_drop(Direction::Inbound, bytes, "queue-full");
        }
    }

    /// See [`Edge::close_to_unknown_sources`].
    pub(super) fn close_to_unknown_sources(&mut self, close: bool) -> bool {
        let edges = self.edges.iter_mut();
        edges.fold(false, |is_new, edge| is_new | edge.close_to_unknown_sources(close))
    }

    /// The TAPs whose carriers routing daemons watch.
    pub(super) fn announcing(&self) -> impl Iterator<Item = &Tap> {
        self.edges.iter().map(Edge::announcing)
    }

    /// Of each card the guest's TAP, and the announcing one if there is one.
    pub(super) fn taps(&self) -> impl Iterator<Item = &Tap> {
        self.edges.iter().flat_map(Edge::taps)
    }

    /// Whether all devices are there.
    pub(super) fn are_there(&self) -> bool {
        self.edges.iter().all(Edge::is_there)
    }

    /// Whether a route can go before the carrier of its TAP does.
    pub(super) fn announce_apart(&self) -> bool {
        self.edges.iter().any(Edge::announces_apart)
    }

    /// See [`Edge::set_carrier`]. All are tried, whatever becomes of one.
    pub(super) fn set_carrier(&self, up: bool, announce: bool) -> Result<(), TapError> {
        let set = self.edges.iter().map(|edge| edge.set_carrier(up, announce));
        set.fold(Ok(()), Result::and)
    }

    /// Whether every card has as many uplinks with a carrier as it needs.
    pub(super) fn links_up(&self) -> bool {
        self.edges.iter().all(Edge::links_up)
    }

    /// See [`Edge::set_quiet`].
    pub(super) fn set_quiet(&self, is_quiet: bool) {
        self.edges.iter().for_each(|edge| edge.set_quiet(is_quiet));
    }

    /// See [`Edge::losses`].
    pub(super) fn losses(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.edges.iter().flat_map(Edge::losses)
    }

    /// Of all together.
    pub(super) fn counters(&self) -> Counters {
        let mut sum = Counters::default();
        self.edges.iter().for_each(|edge| sum += &edge.counters());
        sum
    }
}
