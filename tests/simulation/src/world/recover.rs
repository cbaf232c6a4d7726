//! `quorate db recover` on a node that waits. The command itself reads a directory, so its steps are repeated here around the real
//! functions of [`recovery`].

use std::future::ready;
use std::time::Duration;

use quorate_guest::checkpoint::store_at_pace;
use quorate_guest::recovery::{self, Standing};
use quorate_protocol::log::{Entry, Index, Lease, Log, LogError, NodeId, Payload};
use quorate_store::{AGREED, Restore, Store};

use super::World;
use crate::dice::MS;
use crate::facts::Fact;
use crate::fake_log::now_or_never;
use crate::guest::Guest;

/// The command's options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    /// It has none.
    NoLoss,
    /// `--accept-data-loss`
    Loss,
    /// `--accept-data-loss --from-database`
    FromDatabase,
}

/// As [`recovery::restore::Plan`].
pub struct Plan {
    checkpoint: Option<Guest>,
    first: Entry,
    pub last: Entry,
    ready: Option<Vec<NodeId>>,
    replaces: bool,
}

impl World {
    /// Runs the command on the host of `node`. The error says why it has changed nothing.
    pub fn recover(&mut self, node: NodeId, consent: Consent) -> Result<(), String> {
        let standing = self.standing(node).map_err(|error| error.to_string())?;
        let end = match (&standing, consent) {
            (Some(Standing::Whole | Standing::GivenUp), _) => return Err("there is nothing to recover".into()),
            (Some(Standing::Older(_) | Standing::Other(..)), Consent::FromDatabase) => {
                self.accept_loss(node);
                return Ok(());
            }
            (_, Consent::FromDatabase) => return Err("the database has no state to go back to".into()),
            (Some(Standing::Older(last)), _) => Some(&**last),
            _ => None,
        };
        let serves = |node: &NodeId| self.replica(*node).is_some_and(|replica| replica.readiness().votes());
        if standing.is_some() && self.nodes().iter().any(serves) {
            return Err("nodes run the machine from its database".into());
        }
        let plan = self.plan(node, end);
        let mut losses = self.losses(node, &plan)?;
        if matches!(standing, Some(Standing::Other(..))) || plan.replaces && self.log.end() > plan.last.index {
            losses.push("the database has entries that this node has not".into());
        }
        if !losses.is_empty() && consent == Consent::NoLoss {
            return Err(losses.join("; "));
        }
        self.note(|| {
            format!(
                "the operator recovers up to {} from node {}: {losses:?}",
                plan.last.index.0, node.0
            )
        });
        now_or_never(self.begin_writing(node, &plan, !losses.is_empty())).expect("memory");
        let after = self.dice.between(10 * MS, 900 * MS);
        self.later(after, move |world| {
            now_or_never(world.finish_writing(node, &plan)).expect("memory")
        });
        Ok(())
    }

    /// The plan that gets furthest. `end`: the database's last entry, if its log is the beginning of the node's.
    pub(super) fn plan(&self, node: NodeId, end: Option<&Entry>) -> Plan {
        let disk = &self.hosts[usize::from(node.0)].disk;
        let after = |first: &Entry, checkpoint: Option<&Guest>, replaces| {
            let (mut ready, mut last) = (
                checkpoint.map(|guest| guest.cluster_state().ready().to_vec()),
                first.clone(),
            );
            for entry in recovery::following(first, disk.entries()) {
                for input in entry.inputs.iter().filter(|input| input.id.origin == entry.author) {
                    if let Payload::Membership { ready: listed, .. } = &input.payload {
                        ready = Some(listed.clone());
                    }
                }
                last = entry;
            }
            let (checkpoint, first) = (checkpoint.cloned(), first.clone());
            Plan {
                checkpoint,
                first,
                last,
                ready,
                replaces,
            }
        };
        let own = match &disk.checkpoint {
            Some((guest, entry)) => after(entry, Some(guest), true),
            None => after(&self.genesis, None, true),
        };
        let Some(end) = end else { return own };
        let appended = after(end, None, false);
        let lacks_checkpoint = end.index.0 == 0 && own.checkpoint.is_some();
        if appended.last.index < own.last.index || lacks_checkpoint {
            return own;
        }
        Plan {
            ready: appended.ready.or(own.ready),
            ..appended
        }
    }

    /// What the nodes have run beyond `plan`, or may have. The error names a node whose copy has more.
    fn losses(&self, node: NodeId, plan: &Plan) -> Result<Vec<String>, String> {
        let host = &self.hosts[usize::from(node.0)];
        let (heard, reached) = (
            &host.room.as_ref().ok_or("the node does not wait")?.heard,
            host.disk.reached,
        );
        if let Some((peer, _)) = heard.iter().find(|(_, (applied, _))| *applied > plan.last.index) {
            return Err(format!("node {} has a newer state", peer.0));
        }
        let mut losses = Vec::new();
        losses.extend((reached.index > plan.last.index).then(|| "the copy lacks entries".to_owned()));
        losses.extend(host.disk.is_uncertain.then(|| "the host went down".to_owned()));
        for peer in self.nodes().into_iter().filter(|peer| *peer != node) {
            let served = plan.ready.as_ref().is_none_or(|ready| ready.contains(&peer));
            match heard.get(&peer) {
                Some((_, known)) if *known > plan.last.index.max(reached.index) => {
                    losses.push(format!("the copy of node {} lacks entries", peer.0));
                }
                None if served => losses.push(format!("node {} is not heard", peer.0)),
                _ => {}
            }
        }
        Ok(losses)
    }

    fn accept_loss(&mut self, node: NodeId) {
        let reached = self.host(node).disk.reached;
        now_or_never(recovery::accept_loss(&self.log.memory, &reached)).expect("memory");
        self.note(|| format!("the operator accepts a loss on node {}", node.0));
        self.operator.losses_accepted += 1;
        self.fact(&Fact::LossAccepted);
    }

    async fn begin_writing(&mut self, node: NodeId, plan: &Plan, accepts_loss: bool) -> Result<(), LogError> {
        let (store, reached) = (self.log.memory.clone(), self.host(node).disk.reached);
        store.genesis(self.genesis.to_row()).await?;
        self.log.is_missing = false;
        self.operator.recoveries += 1;
        store.raise_term(reached.term.max(plan.last.term)).await?;
        take_lease(&store, node, Lease::RECOVERING).await?;
        if accepts_loss {
            self.accept_loss(node);
        }
        store.raise_incarnation(node, reached.incarnation).await?;
        if plan.replaces {
            store.clear().await?;
            self.log.restart_at(Index(0));
            self.note_loss();
        }
        Ok(())
    }

    async fn finish_writing(&mut self, node: NodeId, plan: &Plan) -> Result<(), LogError> {
        let store = self.log.memory.clone();
        if let Some(guest) = &plan.checkpoint {
            for node in self.nodes() {
                store
                    .raise_incarnation(node, guest.cluster_state().marks().incarnation(node))
                    .await?;
            }
            let is_whole = store_at_pace(&store, node, &guest.draft(None), |_| ready(())).await?;
            assert!(
                is_whole && store.raise(guest.applied(), AGREED).await?,
                "nobody else writes"
            );
            store.put_row(plan.first.to_row()).await?;
            self.log.restart_at(plan.first.index);
            self.is_news(&plan.first, false);
        }
        let disk = &self.hosts[usize::from(node.0)].disk;
        let end = recovery::mend(&store, &plan.first, &disk.reached, disk.entries()).await?;
        self.note_mended();
        // Otherwise the command fails, and the operator runs it again.
        if end >= plan.last.index {
            take_lease(&store, node, 0).await?;
        }
        Ok(())
    }
}

async fn take_lease(log: &impl Log, me: NodeId, incarnation: u64) -> Result<(), LogError> {
    let (mut seen, _) = log.watch().await?;
    seen.renewal = Lease::ANY_RENEWAL;
    let taken = log.take(seen, me, incarnation, Duration::ZERO).await?;
    assert!(taken.is_some(), "nothing happens between the two calls");
    Ok(())
}
