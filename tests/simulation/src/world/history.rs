//! A database that loses entries, and the history that the nodes go on with: all entries that it ever had, as a tree.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_protocol::log::{Chain, Entry, Index, Log, NodeId};
use quorate_protocol::replica::cluster_state::ClusterState;
use quorate_protocol::replica::{Event, LogRequest, PeerMessage, Readiness};
use quorate_store::{AGREED, Content, Header, Memory, Restore, Store};

use super::{Mutation, World};
use crate::facts::Fact;
use crate::fake_log::now_or_never;

pub struct History {
    /// By chain hash.
    all: BTreeMap<[u8; 32], Arc<Entry>>,
    /// The newest branch. The database has its beginning, or all of it.
    line: Vec<Arc<Entry>>,
    /// Rows that were stored ahead of their predecessors, by the chain hashes of those.
    early: BTreeMap<[u8; 32], Entry>,
}

impl History {
    fn has(&self, entry: &Entry) -> bool {
        let there = self.line.get(entry.index.0 as usize);
        there.is_some_and(|there| there.chain == entry.chain)
    }

    /// The entry of this `chain` and its predecessors, oldest first, as far as the newest branch does not have them up to `end`.
    fn beyond(&self, chain: Chain, end: Index) -> Vec<Arc<Entry>> {
        let branch = std::iter::successors(self.all.get(&chain.0), |entry| self.all.get(&entry.previous.0));
        let beyond = branch.take_while(|entry| entry.index > end || !self.has(entry));
        let mut beyond: Vec<_> = beyond.cloned().collect();
        beyond.reverse();
        beyond
    }

    fn end(&self) -> Index {
        self.line.last().expect("it has the first entry").index
    }
}

fn names(entries: &[Arc<Entry>]) -> Vec<(Index, Chain)> {
    entries.iter().map(|entry| (entry.index, entry.chain)).collect()
}

impl World {
    /// Before anything happens: nodes keep their copies of the machine, so the database may lose something.
    pub fn give_disks(&mut self) {
        assert_eq!(self.now, 0, "or entries would be missing");
        let genesis = Arc::new(self.genesis.clone());
        self.history = Some(History {
            all: BTreeMap::from([(genesis.chain.0, Arc::clone(&genesis))]),
            line: vec![genesis],
            early: BTreeMap::new(),
        });
    }

    pub fn has_disks(&self) -> bool {
        self.history.is_some()
    }

    /// The last entry that let the guest run.
    pub fn last_run(&self) -> Index {
        let line = &self.history.as_ref().expect("nodes have disks").line;
        let last = line.iter().rfind(|entry| entry.grant.ticks > 0);
        last.map_or(Index(0), |entry| entry.index)
    }

    /// The database has got `entry`, which a replica `has_proposed`, or which comes from a disk. False: it has had it before.
    pub(super) fn is_news(&mut self, entry: &Entry, has_proposed: bool) -> bool {
        let Some(history) = &mut self.history else { return true };
        if history.has(entry) {
            return false;
        }
        history.all.insert(entry.chain.0, Arc::new(entry.clone()));
        let branch = history.beyond(entry.chain, history.end());
        let lost = history.line.split_off(branch[0].index.0 as usize);
        history.line.extend(branch);
        if !lost.is_empty() || !has_proposed {
            self.cluster_state = ClusterState::at(&self.genesis);
            for entry in &history.line[1..history.line.len() - usize::from(has_proposed)] {
                self.cluster_state.take_in(entry).expect("nodes have run it");
            }
            self.taken_back = true;
            self.note(|| format!("{} entries are replaced by {}", lost.len(), entry.index.0));
            let (lost, by) = (names(&lost), has_proposed.then_some(entry.id));
            self.fact(&Fact::Replaced { lost, by });
        }
        true
    }

    /// The database has said that it has stored the row of `request`.
    pub(super) fn note_stored(&mut self, request: &LogRequest) {
        if let (LogRequest::Append { row, .. }, Some(history)) = (request, &mut self.history) {
            let entry = Entry::decode(row).expect("nodes append entries");
            if !history.has(&entry) {
                history.early.insert(entry.previous.0, entry);
            }
        }
    }

    /// The next entry that is committed for its sequencer, but lies behind a hole that a failover has left in the log.
    pub(super) fn next_behind_hole(&mut self) -> Option<Entry> {
        let history = self.history.as_mut().filter(|_| self.log.has_lost)?;
        history.early.remove(&history.line.last()?.chain.0)
    }

    /// Entries were written from a disk.
    pub(super) fn note_mended(&mut self) {
        for entry in self.log.advance() {
            self.is_news(&entry, false);
        }
    }

    /// `node` goes on with the log up to `end`, and will not remember what it has run beside that. It cannot compare an entry that the
    /// log has removed because of a later checkpoint.
    pub(super) fn note_forgetting(&mut self, node: NodeId, end: Index) {
        let reached = self.host(node).disk.reached;
        let is_removed = reached.index < self.log.end() && self.log.memory.committed(reached.index).is_none();
        if let Some(history) = self.history.as_ref().filter(|_| !is_removed) {
            let lost = names(&history.beyond(reached.chain, end));
            self.fact(&Fact::Forgot { node, lost });
        }
    }

    /// The entry that `node` runs has an output for the client.
    pub(super) fn note_answer(&mut self, node: NodeId) {
        if let (true, Some(process)) = (self.has_disks(), &self.host(node).process) {
            let chain = Chain(process.guest.chain());
            self.fact(&Fact::Answered { chain });
        }
    }

    /// The replica of `node` is about to get `event`.
    pub(super) fn note_status(&mut self, node: NodeId, event: &mut Event) {
        let (Event::Peer(peer, PeerMessage::Status { known, readiness, .. }), true) = (event, self.has_disks()) else {
            return;
        };
        let (peer, at) = (*peer, self.now);
        self.fact(&Fact::Heard {
            node,
            peer,
            known: *known,
            at,
        });
        if self.mutation == Mutation::IgnoresPeers && *readiness != Readiness::Ready {
            *known = Index(0);
        }
    }

    pub(super) fn note_proposal(&mut self, node: NodeId, request: &LogRequest) {
        if let (LogRequest::Append { row, .. } | LogRequest::Barrier(row), true) = (request, self.has_disks()) {
            let (index, id, at) = (row.index, row.id, self.now);
            self.fact(&Fact::Proposed { node, index, id, at });
        }
    }

    /// The database as it is now: its entries, agreed checkpoints, lease and counts of starts. A standby that gets nothing more from now
    /// on has the same.
    pub fn dump(&self) -> Memory {
        let (from, to) = (&self.log.memory, Memory::new());
        let rows = (0..=self.log.end().0).filter_map(|index| from.committed(Index(index)));
        let copied = async {
            for row in rows {
                to.put_row(row).await?;
            }
            to.take_back(self.log.end().next(), self.log.lease());
            for node in self.nodes() {
                to.raise_incarnation(node, self.incarnation(node)).await?;
            }
            let mut base = None;
            for Header { index, digest, .. } in from.agreed().await? {
                let (header, blocks) = (from.header(index).await?, from.blocks(index, None, u32::MAX).await?);
                let header = Header {
                    blocks: blocks.len() as u64,
                    ..header.expect("it is agreed on")
                };
                to.begin(&header, base.replace(index)).await?;
                let places = blocks.iter().map(|block| block.place).collect();
                let contents = blocks.into_iter().filter_map(|block| {
                    let (hash, data) = (block.place.hash, block.data?);
                    Some(Content { hash, data })
                });
                to.put_contents(index, contents.collect()).await?;
                to.put_places(index, digest, places).await?;
                assert!(to.raise(index, AGREED).await?, "it has all blocks");
            }
            to.head().await
        };
        now_or_never(copied).expect("memory");
        to
    }

    /// From now on the nodes reach this database; `None`: an empty one.
    pub fn replace_database(&mut self, dump: Option<Memory>) {
        self.log.replace(dump);
        self.note_loss();
    }

    /// See [`FakeLog::take_back`](crate::fake_log::FakeLog::take_back).
    pub fn take_back(&mut self, rows: u64) {
        self.log.take_back(rows);
        self.note_loss();
    }

    pub(super) fn note_loss(&mut self) {
        let (end, left) = (self.history.as_ref().expect("nodes have disks").end(), self.log.end());
        self.note(|| format!("the database goes back from {} to {}", end.0, left.0));
        self.fact(&Fact::DatabaseLost { end, left });
    }
}
