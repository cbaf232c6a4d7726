//! What members of the cluster who lie may say, properly signed, and a node that listens.

use serde::{Deserialize, Serialize};

use super::node::*;
use super::*;
use crate::log::{Grant, Offer, OfferSignature};

/// A fuzzer would make them ever longer.
const WORDS_MAX: usize = 100;
const PAUSE_MS_MAX: u64 = 10_000;

/// What a member says next.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Word {
    Message(PeerMessage),
    Offer(Vec<Input>, bool),
    /// An entry after the node's end, or elsewhere.
    Entry {
        inputs: Vec<Input>,
        term: u64,
        ticks: u64,
        until: u64,
        elsewhere: Option<u64>,
    },
    Pause(u64),
}

/// One word of a conversation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Said {
    /// Which of the two others says it, from 0.
    pub(super) peer: u16,
    /// Database and executor answer before the next word.
    pub(super) settles: bool,
    pub(super) word: Word,
}

/// `peer` says it, and signs it as itself.
fn say(node: &mut Node, peer: u16, word: Word) {
    let signature = |inputs: &[Input]| keys(peer).sign_offer(inputs);
    match word {
        Word::Message(message) => node.peer(peer, message),
        Word::Offer(inputs, overdue) => {
            let signature = Some(signature(&inputs));
            let offer = Offer { inputs, signature };
            node.peer(
                peer,
                if overdue {
                    PeerMessage::Overdue(offer)
                } else {
                    PeerMessage::Offer(offer)
                },
            );
        }
        Word::Entry {
            inputs,
            term,
            ticks,
            until,
            elsewhere,
        } => {
            let end = node.replica.follower.end().clone();
            let previous = (Index(elsewhere.unwrap_or(end.index.0).min(u64::MAX - 1)), end.chain);
            let until = crate::log::AgreedTime(end.grant.until.0.saturating_add(until));
            let is_offered = inputs.first().is_some_and(|input| input.id.origin != NodeId(peer));
            let offer = is_offered.then(|| OfferSignature {
                inputs: u32::try_from(inputs.len()).expect("a few"),
                signature: signature(&inputs),
            });
            let term = Term(end.term.0.saturating_add(term));
            let mut entry = Entry::by(NodeId(peer), previous, (term, 7), inputs, Grant { ticks, until });
            keys(peer).sign_entry(&mut entry, Vec::from_iter(offer));
            node.peer(peer, commit_notice(&entry.to_row()));
        }
        Word::Pause(ms) => node.now_ms += ms % PAUSE_MS_MAX,
    }
}

/// Node 0, the sequencer, or node 1, a follower, listens. It may not believe what it hears, but it goes on: it never panics, and
/// never stops itself.
pub(super) fn listen(me: u16, words: impl IntoIterator<Item = Said>) {
    let node = Node::new(me, 3).with_keys();
    let mut node = if me == 0 {
        make_sequencer(node)
    } else {
        make_follower(node)
    };
    for Said { peer, settles, word } in words {
        say(&mut node, (me + 1 + peer % 2) % 3, word);
        if settles {
            node.event(Event::Tick);
            node.settle();
        }
    }
    assert_eq!(node.only(&["fatal"]), "");
}

/// The same for cargo-fuzz: who listens, and what is said, encoded with postcard one after the other.
pub fn fuzz_conversation(data: &[u8]) {
    let Some((me, mut rest)) = data.split_first() else {
        return;
    };
    let words = std::iter::from_fn(|| {
        let (word, after) = postcard::take_from_bytes::<Said>(rest).ok()?;
        rest = after;
        Some(word)
    });
    listen(u16::from(me % 2), words.take(WORDS_MAX));
}
