//! Whether the nodes vouch for a checkpoint. Somebody who can write to the database can store any state as a checkpoint, with
//! the right hashes. But every node has put its digest of that state into the log, and signed it.

use std::collections::BTreeMap;

use quorate_protocol::log::{Entry, Index, Input, Keys, Log, LogError, NodeId, Payload};

/// Rows read at once.
const PAGE: u32 = 128;

/// Whom a node believes.
#[derive(Debug, Clone, Copy)]
pub struct Trust<'a> {
    /// The keys of all nodes, and its own.
    pub keys: &'a Keys,
    /// Who invited it, and made its key. The cluster may have been smaller until then, so that few nodes could vote.
    pub inviter: Option<NodeId>,
}

/// Searches `log` for the nodes' votes on the state at `index`. Whether it was that of more than half of all nodes, or of this
/// node itself; or of half of them or the inviter, and nobody had another one.
///
/// # Errors
/// The database cannot be read.
pub(crate) async fn is_vouched(
    log: &impl Log,
    trust: Trust<'_>,
    index: Index,
    digest: [u8; 32],
) -> Result<bool, LogError> {
    let Trust { keys, inviter } = trust;
    let mut votes: BTreeMap<NodeId, bool> = BTreeMap::new();
    let mut from = index;
    let nodes = keys.public().0.len() - keys.removed().len();
    let agrees = |votes: &BTreeMap<NodeId, bool>, node: NodeId| votes.get(&node) == Some(&true);
    'search: loop {
        let rows = log.tail(from, PAGE).await?;
        let Some(last) = rows.last() else { break };
        from = last.index.next();
        for entry in rows.iter().filter_map(|row| Entry::decode(row).ok()) {
            let vote = |input: &Input| match input.payload {
                Payload::Digest {
                    index: at, digest: of, ..
                } if at == index => Some((input.id.origin, of == digest)),
                _ => None,
            };
            if entry.inputs.iter().any(|input| vote(input).is_some()) {
                let signed = keys.public().signed_inputs(&keys.log(), &entry).into_iter();
                votes.extend(
                    signed
                        .filter_map(vote)
                        .filter(|(node, _)| !keys.removed().contains(node)),
                );
            }
            if 2 * votes.values().filter(|agrees| **agrees).count() > nodes || agrees(&votes, keys.me()) {
                return Ok(true);
            }
            // Votes come at once, or from a node that was away; after the next snapshot none counts.
            let is_draft =
                |input: &Input| matches!(input.payload, Payload::Snapshot { .. }) && input.id.origin == entry.author;
            if entry.index > index && entry.inputs.iter().any(is_draft) {
                break 'search;
            }
        }
    }
    let is_unopposed = votes.values().all(|agrees| *agrees);
    let is_invited = inviter.is_some_and(|node| agrees(&votes, node));
    Ok(is_unopposed && (2 * votes.len() >= nodes || is_invited))
}
