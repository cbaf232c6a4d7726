//! What is around the nodes: the store answers, or not; links come and go.

use std::sync::Arc;

use quorate_protocol::log::{Appended, Entry, NodeId};
use quorate_protocol::replica::{Event, LogReply, LogRequest};

use super::{Coming, Item, Mutation, World};
use crate::clock::EPOCH;
use crate::dice::{MS, US};
use crate::facts::Fact;
use crate::fake_log::Kind;

impl World {
    pub fn replica_mut(&mut self, node: NodeId) -> Option<&mut quorate_protocol::replica::Replica> {
        Some(&mut self.host(node).process.as_mut()?.replica)
    }

    pub(super) fn ask(&mut self, node: NodeId, tag: u64, mut request: LogRequest) {
        self.mutate_barrier(node, &mut request);
        let appends = matches!(request, LogRequest::Append { .. } | LogRequest::Barrier(_));
        let (mono, sessions) = (self.read_clock(node).mono.0, usize::from(self.sessions));
        self.happened.ahead += u64::from(matches!(request, LogRequest::Append { ahead: 1.., .. }));
        if let (Mutation::ExecutesUncommitted, LogRequest::Append { row, .. }) = (self.mutation, &request) {
            self.hand(node, Arc::new(Entry::decode(row).expect("own entry")));
        }
        self.note_proposal(node, &request);
        let Some(process) = &mut self.host(node).process else {
            return;
        };
        if appends && process.open.iter().filter(|open| open.2).count() >= sessions {
            self.violate("a session for each append", format!("node {}", node.0));
            return;
        }
        process.open.push((tag, mono, appends));
        let life = self.host(node).life;
        let fate = self.log.fate(node, &request, self.now, &mut self.dice);
        if !matches!(request, LogRequest::Watch | LogRequest::Tail { .. }) || !fate.answered {
            let answered = if fate.answered { "" } else { " (no answer)" };
            self.note(|| format!("node {} asks {}{answered}", node.0, brief(&request)));
        }
        let answered_at = fate.answered.then_some(self.now + fate.answer_after);
        if let Some(after) = fate.effect_after {
            self.schedule(
                after,
                Coming::Effect {
                    node,
                    life,
                    tag,
                    request,
                    answered_at,
                },
            );
        }
        if !fate.answered {
            self.happened.unanswered += u64::from(appends);
            let error = quorate_protocol::log::LogError::Unavailable("as the dice have it".into());
            let item = Item::Event(Event::Log(tag, Err(error)));
            self.schedule(fate.answer_after, Coming::Deliver { node, life, item });
        }
    }

    pub(super) fn effect(&mut self, node: NodeId, life: u64, tag: u64, request: &LogRequest, answered_at: Option<u64>) {
        if self.log.is_missing {
            if let Some(at) = answered_at {
                let item = Item::Missing;
                self.schedule(at - self.now, Coming::Deliver { node, life, item });
            }
            return;
        }
        let incarnation = self.incarnation(node);
        let invisible = self.dice.one_in(self.log.invisible);
        if let (true, LogRequest::Append { row, .. } | LogRequest::Barrier(row)) = (invisible, request) {
            self.happened.invisible += 1;
            self.log.conceal(row.index);
            let after = self.dice.between(MS, 80 * MS);
            self.schedule(after, Coming::Reveal(row.index));
        }
        let (reply, new) = self.log.execute(node, incarnation, request);
        if matches!(reply, Ok(LogReply::Appended(Appended::Fenced | Appended::Taken))) {
            self.happened.too_late += 1;
        }
        self.happened.replaced = self.log.replaced;
        for entry in new {
            self.committed(entry, answered_at.is_some());
        }
        if matches!(reply, Ok(LogReply::Appended(Appended::Committed))) {
            self.note_stored(request);
            while let Some(entry) = self.next_behind_hole() {
                self.committed(entry, answered_at.is_some());
            }
        }
        if let Some(at) = answered_at {
            let item = Item::Event(Event::Log(tag, reply));
            self.schedule(at - self.now, Coming::Deliver { node, life, item });
        }
    }

    fn committed(&mut self, entry: Entry, is_answered: bool) {
        if !self.is_news(&entry, true) {
            return;
        }
        self.happened.entries += 1;
        self.happened.inputs += entry.inputs.len() as u64;
        self.happened.landed_unanswered += u64::from(!is_answered);
        let true_ns = EPOCH + self.now;
        self.note(|| {
            let inputs: Vec<String> = entry.inputs.iter().map(|input| input.id.to_string()).collect();
            let ahead_us = (entry.grant.until.0 as i64 - true_ns as i64) / US as i64;
            format!(
                "committed {} of term {}, {ahead_us} us ahead [{}]",
                entry.index.0,
                entry.term.0,
                inputs.join(" ")
            )
        });
        self.granted += entry.grant.ticks;
        self.note_time_passes();
        self.note_cut(&entry);
        let (entry, at) = (Arc::new(entry), self.now);
        let committed = Arc::clone(&entry);
        self.fact(&Fact::Committed { entry, at });
        self.turn(&committed);
    }

    pub(super) fn note_time_passes(&mut self) {
        self.longest_pause_ns = self.longest_pause_ns.max(self.now - self.committed_at);
        self.committed_at = self.now;
    }

    pub fn connect(&mut self, a: NodeId, b: NodeId) {
        if !(self.listens(a) && self.listens(b) && self.knows(a, b) && self.knows(b, a)) || self.net.is_up(a, b) {
            return;
        }
        let generation = self.net.connect(a, b);
        self.note(|| format!("link {}-{} is up", a.0, b.0));
        let twice = self.dice.one_in(5) && !self.healed;
        for (node, peer) in [(a, b), (b, a)] {
            for _ in 0..=u64::from(twice) {
                let after = self.dice.between(10 * US, 2 * MS);
                self.schedule(
                    after,
                    Coming::LinkNotice {
                        node,
                        peer,
                        generation,
                        up: true,
                    },
                );
            }
        }
    }

    pub(super) fn connect_all(&mut self, node: NodeId) {
        for peer in self.others(node) {
            self.connect(node, peer);
        }
    }

    pub fn cut_all(&mut self, node: NodeId, silent: bool) {
        for peer in self.others(node) {
            self.cut(node, peer, silent);
        }
    }

    /// Nothing passes any more between these. Each side notices at its own time; both reconnect later if they can.
    pub fn cut(&mut self, a: NodeId, b: NodeId, silent: bool) {
        if !self.net.is_up(a, b) {
            return;
        }
        self.net.cut(a, b);
        self.happened.cuts += 1;
        let generation = self.net.generation(a, b);
        self.note(|| format!("link {}-{} is cut{}", a.0, b.0, if silent { " silently" } else { "" }));
        for (node, peer) in [(a, b), (b, a)] {
            let after = if silent {
                self.dice.between(500 * MS, 3000 * MS)
            } else {
                self.dice.between(100 * US, 5 * MS)
            };
            self.schedule(
                after,
                Coming::LinkNotice {
                    node,
                    peer,
                    generation,
                    up: false,
                },
            );
        }
    }

    /// Nothing arrives from `from` at `to` for a while, and then everything at once: the other direction works.
    pub fn stall(&mut self, from: NodeId, to: NodeId, duration: u64) {
        let until = self.now + duration;
        self.net.stall(from, to, until);
        self.note(|| format!("link {}-{} stalls one way for {} ms", from.0, to.0, duration / MS));
    }

    /// The link between these carries so little from now on.
    pub fn thin(&mut self, a: NodeId, b: NodeId, bytes_per_s: u64) {
        self.net.thin.insert((a.min(b), a.max(b)), bytes_per_s);
        self.note(|| format!("link {}-{} carries {bytes_per_s} bytes a second", a.0, b.0));
    }

    /// All links carry everything again; those that did not are new ones.
    pub fn widen(&mut self) {
        for (a, b) in std::mem::take(&mut self.net.thin).into_keys() {
            self.cut(a, b, false);
            self.reconnect(a, b, 50 * MS);
        }
    }

    /// From now on every node writes a heartbeat so often, and learns how long that took.
    pub fn beat(&mut self, every_ns: u64) {
        for node in self.nodes() {
            let took_ns = self.log.takes_ns(node, &mut self.dice);
            self.tell(node, Event::Wrote(took_ns));
        }
        self.later(every_ns, move |world| world.beat(every_ns));
    }

    /// Requests of this kind get no answer from this node for a while.
    pub fn lose_table(&mut self, node: NodeId, kind: Kind, duration: u64) {
        self.log.unheard.push((node, kind, self.now + duration));
        self.note(|| format!("node {} loses a table for {} ms", node.0, duration / MS));
    }

    pub fn reconnect(&mut self, a: NodeId, b: NodeId, after: u64) {
        self.schedule(after, Coming::Reconnect { a, b });
    }

    /// All faults end: everybody runs, is linked, and reaches the store.
    pub fn heal(&mut self) {
        self.note(|| "all faults end".into());
        self.healed = true;
        self.log.heal();
        self.cannot_store = None;
        for node in self.nodes() {
            self.host(node).shared = 1;
            self.restart(node, 0);
            if self.is_paused(node) {
                self.resume(node);
            }
            self.set_edge(node, true);
            self.drain(node, false);
        }
        for a in self.nodes() {
            for b in self.nodes().into_iter().filter(|b| *b > a) {
                self.reconnect(a, b, 10 * MS);
            }
        }
    }
}

fn brief(request: &LogRequest) -> String {
    match request {
        LogRequest::Tail { from, .. } => format!("tail from {}", from.0),
        LogRequest::Watch => "watch".into(),
        LogRequest::Take { seen, .. } => format!("take after {}.{}", seen.term.0, seen.renewal),
        LogRequest::Renew { term, .. } => format!("renew {}", term.0),
        LogRequest::Barrier(row) => format!("barrier {} of term {}", row.index.0, row.term.0),
        LogRequest::Append { row, .. } => format!("append {} of term {}", row.index.0, row.term.0),
    }
}
