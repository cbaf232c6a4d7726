//! Carries long commit notices between the replica and the links.
//!
//! The built-in store has already sent a long entry to each host's member. Its notice then has only the store's stub, and the receiver
//! reads its member's file. The replica checks that like any notice, and reads the store if it is missing or wrong.
//!
//! A short notice never overtakes a long one, because its receiver would read the store for the gap.

use std::future::{poll_fn, ready};
use std::task::Poll;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use quorate_guest::settings::Config;
use quorate_protocol::log::{Log, NodeId};
use quorate_protocol::replica::{Event, PeerMessage};
use quorate_store::heartbeats::Heartbeats;
use quorate_store::member::archive_file;
use quorate_store::{OwnPayloads, Store};
use tokio::task::yield_now;

use super::{Node, Stop};

/// A notice with more bytes is long.
const SHORT_BYTES_MAX: usize = 32 << 10;
/// Further notices go to the replica as they are.
const RECEIVED_MAX: usize = 32;

pub(super) struct CommitNotices {
    /// These wait until the next append has begun.
    pub unsent: Vec<(NodeId, PeerMessage)>,
    /// These wait for their entries, or for earlier ones.
    pub received: FuturesOrdered<BoxFuture<'static, Event>>,
    payloads: OwnPayloads,
}

fn is_commit_notice(message: &PeerMessage) -> bool {
    matches!(
        message,
        PeerMessage::Committed { .. } | PeerMessage::Abridged(_) | PeerMessage::Bare { .. }
    )
}

impl CommitNotices {
    pub(super) fn new(config: &Config) -> CommitNotices {
        CommitNotices {
            unsent: Vec::new(),
            received: FuturesOrdered::new(),
            payloads: OwnPayloads::beside(&archive_file(&config.state_dir, &config.cluster.machine)),
        }
    }

    /// Returns the event of any message, unless it has to wait.
    pub(super) fn receive(&mut self, from: NodeId, message: PeerMessage) -> Option<Event> {
        let has_room = self.received.len() < RECEIVED_MAX;
        if let PeerMessage::Committed {
            index,
            term,
            id,
            ref entry,
        } = message
            && let Some(read) = self.payloads.read(entry).filter(|_| has_room)
        {
            let event = move |entry| match entry {
                Some(entry) => Event::Peer(from, PeerMessage::Committed { index, term, id, entry }),
                None => Event::Peer(from, PeerMessage::Bare { index, term }),
            };
            self.received.push_back(read.map(event).boxed());
        } else if has_room && !self.received.is_empty() && is_commit_notice(&message) {
            self.received.push_back(ready(Event::Peer(from, message)).boxed());
        } else {
            return Some(Event::Peer(from, message));
        }
        None
    }
}

impl<L: Log + Store + Heartbeats> Node<L> {
    /// Sends any message of the replica.
    pub(super) fn send(&mut self, to: NodeId, mut message: PeerMessage) {
        if let PeerMessage::Committed { id, entry, .. } = &mut message
            && entry.len() > SHORT_BYTES_MAX
            && let Some(stub) = self.log.stub_for(&self.admin.node_name(to), *id)
        {
            *entry = stub;
        }
        let unsent = &mut self.commit_notices.unsent;
        if is_commit_notice(&message) && (message.carried_bytes() > SHORT_BYTES_MAX || !unsent.is_empty()) {
            unsent.push((to, message));
        } else {
            self.peers.send(to, &message);
        }
    }

    /// Send large entries to the other nodes. Encrypting them takes a millisecond, in which the database can be at work.
    pub(super) async fn ring(&mut self) -> Result<(), Stop> {
        let answers = &mut self.answers;
        let answer = poll_fn(|context| Poll::Ready(answers.poll_next_unpin(context))).await;
        yield_now().await; // the database's connection sends what was just asked
        for (to, message) in self.commit_notices.unsent.drain(..) {
            self.peers.send(to, &message);
        }
        match answer {
            Poll::Ready(Some((tag, started, answer))) => self.answered(tag, started, answer),
            _ => Ok(()),
        }
    }
}
