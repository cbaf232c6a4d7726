//! Writes a node's copy into a database: its checkpoint, and the entries after it.
//!
//! The result is the same log as before, without its older part. So the nodes go on with the states that they have, and the guest keeps
//! its connections. While it is written, the lease says so ([`Lease::RECOVERING`]); after an interruption it is simply written again.

use std::io;

use machine::state::parts::BLOCK_BYTES;
use quorate_protocol::log::{Entry, Lease, Log, LogError, NodeId, Payload, Term};
use quorate_protocol::replica::cluster_state::ClusterState;
use quorate_store::checkpoints::unpack;
use quorate_store::transfer::{Pages, Stopped, at_once, store_whole, transfer};
use quorate_store::{Header, Restore, STORING, Store};

use super::{accept_loss, following, mend, take_in, take_lease};
use crate::copy::{Directory, Kept, Reached, journal};
use crate::state::Guest;

/// Why a copy cannot be written into a database.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The database.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The copy.
    #[error("this node's copy of the machine is damaged: {0}")]
    Damaged(#[from] io::Error),
    /// A node, or another such command.
    #[error("another process is writing this machine to the database")]
    Contended,
}

/// What a node's copy can put into a database.
pub struct Plan {
    /// `None`: the log goes on from `first`, which the database has.
    checkpoint: Option<(Kept, ClusterState)>,
    /// The entry after which the journal is appended.
    pub first: Entry,
    /// The last one.
    pub last: Entry,
    /// The nodes that let output out there; `None`: that is not known.
    pub ready: Option<Vec<NodeId>>,
    /// Whether the database's own entries and checkpoints are removed.
    pub replaces: bool,
}

impl Plan {
    /// The plan that gets furthest. `end`: the database's last entry, if its log is the beginning of the node's, and can be used.
    #[must_use]
    pub fn best(directory: &Directory, genesis: &Entry, end: Option<&Entry>) -> Plan {
        let with_cluster_state = |kept: Kept| {
            let cluster_state = Guest::cluster_state_in(&unpack(&kept.description).ok()?).ok()?;
            Some((kept, cluster_state))
        };
        let own = match directory.kept().and_then(with_cluster_state) {
            Some((kept, cluster_state)) => {
                Plan::after(directory, kept.entry.clone(), Some((kept, cluster_state)), true)
            }
            None => Plan::after(directory, genesis.clone(), None, true),
        };
        let Some(end) = end else { return own };
        let appended = Plan::after(directory, end.clone(), None, false);
        // All nodes would have to run the entries before a checkpoint again.
        let lacks_checkpoint = end.index.0 == 0 && own.checkpoint.is_some();
        match appended.last.index >= own.last.index && !lacks_checkpoint {
            true => Plan {
                ready: appended.ready.or(own.ready),
                ..appended
            },
            false => own,
        }
    }

    fn after(directory: &Directory, first: Entry, checkpoint: Option<(Kept, ClusterState)>, replaces: bool) -> Plan {
        let mut ready = checkpoint
            .as_ref()
            .map(|(_, cluster_state)| cluster_state.ready().to_vec());
        let mut last = first.clone();
        for entry in following(&first, journal::with_salvaged(directory)) {
            for input in entry.inputs.iter().filter(|input| input.id.origin == entry.author) {
                if let Payload::Membership { ready: listed, .. } = &input.payload {
                    ready = Some(listed.clone());
                }
            }
            last = entry;
        }
        Plan {
            checkpoint,
            first,
            last,
            ready,
            replaces,
        }
    }

    /// Reads all of the checkpoint: nothing may be removed for one that is damaged. Returns how many blocks it has.
    ///
    /// # Errors
    /// It is damaged.
    pub fn check(&self) -> Result<u64, RestoreError> {
        let Some((kept, _)) = &self.checkpoint else {
            return Ok(0);
        };
        let mut count = 0;
        let mut counted = Pages::new(|page| {
            count += page.len() as u64;
            Ok::<_, RestoreError>(())
        });
        at_once(transfer(kept.source()?, &mut counted)).map_err(stopped)?;
        Ok(count)
    }
}

/// Who writes, and what it knows.
pub struct Writer<'a> {
    /// The node's copy.
    pub directory: &'a Directory,
    /// The node.
    pub me: NodeId,
    /// How many the machine has.
    pub nodes: u16,
    /// What it has run.
    pub reached: Reached,
    /// Nodes have to forget what they have run beyond the plan.
    pub accepts_loss: bool,
    /// If the plan replaces the database's checkpoints, the contents of their blocks go, too: they may be damaged.
    pub replaces_contents: bool,
}

impl Writer<'_> {
    /// Carries out `plan`, whose checkpoint has so many `blocks`. `wrote` is told of them as they are written.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub async fn write<S: Store + Restore>(
        &self,
        store: &S,
        (plan, blocks): (&Plan, u64),
        wrote: impl Fn(u64),
    ) -> Result<(), RestoreError> {
        let claim = self.begin(store, plan).await?;
        self.fill((store, claim), (plan, blocks), wrote).await
    }

    /// The first half of [`Writer::write`]: closes `store`, and returns the claim.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub async fn begin(&self, store: &impl Restore, plan: &Plan) -> Result<Term, RestoreError> {
        store.raise_term(self.reached.term.max(plan.last.term)).await?;
        let mut claim = self.claim(store).await?;
        if self.accepts_loss {
            accept_loss(store, &self.reached).await?;
            claim = self.claim(store).await?;
        }
        Ok(claim)
    }

    /// The second half, which opens `store` in the end.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub async fn fill(
        &self,
        (store, claim): (&(impl Store + Restore), Term),
        (plan, blocks): (&Plan, u64),
        wrote: impl Fn(u64),
    ) -> Result<(), RestoreError> {
        store.raise_incarnation(self.me, self.reached.incarnation).await?;
        if plan.replaces {
            store.clear_in(claim).await?;
        }
        if plan.replaces && self.replaces_contents {
            store.clear_contents_in(claim).await?;
        }
        if store.watch().await?.0.term != claim {
            return Err(RestoreError::Contended);
        }
        if let Some((kept, cluster_state)) = &plan.checkpoint {
            self.raise_incarnations(store, cluster_state).await?;
            self.write_checkpoint(store, (kept, blocks), wrote).await?;
            store.put_row(kept.entry.to_row_again()).await?;
        }
        if mend(
            store,
            &plan.first,
            &self.reached,
            journal::with_salvaged(self.directory),
        )
        .await?
            < plan.last.index
        {
            return Err(RestoreError::Contended);
        }
        let opened = take_in(store, claim, self.me, 0).await?;
        opened.map(drop).ok_or(RestoreError::Contended)
    }

    pub(super) async fn raise_incarnations(&self, store: &impl Restore, state: &ClusterState) -> Result<(), LogError> {
        for node in (0..self.nodes).map(NodeId) {
            store.raise_incarnation(node, state.marks().incarnation(node)).await?;
        }
        Ok(())
    }

    /// Makes nodes wait that still name `former`, from which the machine moves. They would become a second machine.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub async fn close(&self, former: &impl Log) -> Result<(), RestoreError> {
        self.claim(former).await.map(drop)
    }

    /// Closes `log`. Returns the term, which lasts until another command does the same.
    async fn claim(&self, log: &impl Log) -> Result<Term, RestoreError> {
        take_lease(log, self.me, Lease::RECOVERING)
            .await?
            .ok_or(RestoreError::Contended)
    }

    async fn write_checkpoint(
        &self,
        store: &impl Store,
        (kept, blocks): (&Kept, u64),
        wrote: impl Fn(u64),
    ) -> Result<(), RestoreError> {
        let (index, digest) = (kept.entry.index, kept.digest);
        let header = Header {
            index,
            state: STORING,
            uploader: self.me,
            at_ns: kept.entry.grant.until.0,
            digest,
            description: kept.description.clone(),
            blocks,
            bytes: blocks * BLOCK_BYTES as u64,
        };
        store_whole(store, (&header, None), kept.source()?, wrote)
            .await
            .map_err(stopped)
    }
}

fn stopped<T>(why: Stopped<io::Error, T>) -> RestoreError
where
    RestoreError: From<T>,
{
    why.into_error(|what| io::Error::other(what).into(), RestoreError::Contended)
}
