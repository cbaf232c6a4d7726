//! Begins a log with a converted or restored machine. It looks like any log whose beginning was removed:
//!
//! ```text
//!   0  the first entry, as a node would write it
//!   1  is removed, so that no node starts from the guest's files if the checkpoint is lost
//!   2  asks for a snapshot; the checkpoint is here
//!   3  the votes of all nodes on it, and the word that it is stored
//! ```
//!
//! No time passes in these entries. The nodes of an old machine derive their keys from the cluster's key, so the holder of that key
//! can sign for each of them.

use std::time::Duration;

use machine::Definition;
use machine::Machine;
use quorate_protocol::log::signing::{NodeKey, PublicKeys};
use quorate_protocol::log::{
    Appended, Entry, Grant, Index, Input, InputId, Keys, Lease, Log, LogError, NodeId, OfferSignature, Payload, Term,
};
use quorate_store::{self as store, AGREED, AnyLog, Missing, Removal, Store};

use super::{ConvertError, TIMEOUT};
use crate::checkpoint::{Draft, Record, Trust, load, store_draft};
use crate::files::images::networks;
use crate::settings::Cluster;
use crate::settings::ClusterKey;
use crate::state::Guest;

/// The node in whose name the entries are appended.
const AUTHOR: NodeId = NodeId(0);
const TERM: Term = Term(1);
const CHECKPOINT: Index = Index(2);

/// A log that is not stored yet.
pub(crate) struct NewLog {
    entries: [Entry; 4],
    draft: Draft,
    keys: Vec<Keys>,
}

/// The keys of all nodes, for the log that `genesis` begins.
pub(super) fn keys(cluster: &Cluster, genesis: &Entry) -> Result<Vec<Keys>, ConvertError> {
    if cluster.has_node_keys() {
        return Err(ConvertError::NodeKeys);
    }
    let (ClusterKey(key), nodes) = (cluster.key()?, cluster.nodes.len() as u16);
    let of_node = |node| {
        let own = (node, NodeKey::derived(&key, node));
        Keys::new(own, PublicKeys::derived(&key, nodes), genesis.chain.0)
    };
    Ok((0..nodes).map(NodeId).map(of_node).collect())
}

impl NewLog {
    /// The log in which `machine` goes on, `gap_ns` of real time after it has stopped. It is of `definition`, which is that of `genesis`.
    pub(crate) fn new(
        cluster: &Cluster,
        (genesis, definition): (Entry, &Definition),
        keys: Vec<Keys>,
        (machine, gap_ns): (Machine, u64),
    ) -> Result<NewLog, ConvertError> {
        let mut guest = Guest::new(definition, &networks(cluster), None, &genesis)?;
        *guest.machine_mut() = machine;
        guest.note_gap(gap_ns);
        let nodes = keys.len() as u16;
        let membership = Payload::Membership {
            ready: Vec::new(),
            witnesses: Vec::new(),
            nodes,
        };
        let first = signed(&genesis, &keys, vec![input(AUTHOR, 1, membership)]);
        let asking = signed(
            &first,
            &keys,
            vec![input(AUTHOR, 2, Payload::Snapshot { uploader: AUTHOR })],
        );
        guest.apply(&first);
        guest.apply(&asking);
        let state = guest.current_digest();
        let draft = Draft::take(&guest, state, None, &mut Record::default());
        let (index, digest) = (state.index, state.digest);
        let vote = Payload::Digest { index, digest, nodes };
        let others = (1..nodes).map(|node| input(NodeId(node), 1, vote.clone()));
        let own = [
            input(AUTHOR, 3, vote.clone()),
            input(AUTHOR, 4, Payload::Stored { index, digest }),
        ];
        let voting = signed(&asking, &keys, others.chain(own).collect());
        guest.apply(&voting);
        assert_eq!(guest.cluster_state().stored(), Some(CHECKPOINT), "all nodes have voted");
        Ok(NewLog {
            entries: [genesis, first, asking, voting],
            draft,
            keys,
        })
    }

    /// Stores it as the new machine `name`, and loads it again as a node does.
    pub(crate) async fn store(
        self,
        url: &str,
        name: &str,
        cluster: &Cluster,
        definition: &Definition,
    ) -> Result<(), ConvertError> {
        let log = store::open(url, name, TIMEOUT, Missing::Create).await?;
        self.write(&log, cluster, definition).await
    }

    /// The same into a `log` that is empty.
    pub(crate) async fn write(
        self,
        log: &AnyLog,
        cluster: &Cluster,
        definition: &Definition,
    ) -> Result<(), ConvertError> {
        let name = &cluster.machine;
        let NewLog { entries, draft, keys } = self;
        let alone = |is_so: bool| match is_so {
            true => Ok(()),
            false => Err(LogError::Refused(format!(
                "another program writes to the machine {name:?}"
            ))),
        };
        let genesis = entries[0].to_row();
        alone(log.genesis(genesis.clone()).await? == genesis)?;
        for node in &keys {
            log.incarnate(node.me()).await?;
        }
        alone(log.take(Lease::default(), AUTHOR, 1, Duration::ZERO).await? == Some(TERM))?;
        alone(log.barrier(entries[1].to_row()).await? == Appended::Committed)?;
        alone(log.append(entries[2].to_row()).await? == Appended::Committed)?;
        alone(store_draft(log, AUTHOR, &draft).await?)?;
        drop(draft);
        alone(log.append(entries[3].to_row()).await? == Appended::Committed)?;
        alone(log.raise(CHECKPOINT, AGREED).await?)?;
        let no_rest = |_| std::future::ready(());
        Removal::default().run(log, CHECKPOINT, usize::MAX, no_rest).await?;
        let trust = Trust {
            keys: &keys[0],
            inviter: None,
        };
        let loaded = load::newest(log, definition, &networks(cluster), None, Some(trust)).await?;
        Ok(alone(loaded.is_some())?)
    }
}

fn input(origin: NodeId, sequence: u64, payload: Payload) -> Input {
    let id = InputId {
        origin,
        incarnation: 1,
        sequence,
    };
    Input { id, payload }
}

/// The entry after `previous`. Each input of another node than the author is an offer of its own.
fn signed(previous: &Entry, keys: &[Keys], inputs: Vec<Input>) -> Entry {
    let offer = |input: &Input| OfferSignature {
        inputs: 1,
        signature: keys[usize::from(input.id.origin.0)].sign_offer(std::slice::from_ref(input)),
    };
    let offers = inputs
        .iter()
        .filter(|input| input.id.origin != AUTHOR)
        .map(offer)
        .collect();
    let grant = Grant {
        ticks: 0,
        until: previous.grant.until,
    };
    let mut entry = Entry::by(AUTHOR, previous, (TERM, previous.id.wrapping_add(1)), inputs, grant);
    keys[0].sign_entry(&mut entry, offers);
    entry
}
