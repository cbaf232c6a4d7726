//! Lets a log go on from a state that its entries do not lead to, because an operator has given up some blocks. No time passes:
//!
//! ```text
//!   N      the guest's last entry. It is removed, like all before it
//!   N + 1  is never stored, so that no node gets past it with the former state
//!   N + 2  asks for a draft; the checkpoint is here
//!   N + 3  this node's vote on it, and the word that it is stored
//! ```

use quorate_protocol::log::{Appended, Entry, Input, InputId, Keys, Payload, Term};
use quorate_store::{AGREED, Restore, Store};

use super::restore::{RestoreError, Writer};
use super::take_in;
use crate::checkpoint::{Draft, Record, store_at_pace};
use crate::state::Guest;

impl Writer<'_> {
    /// Like [`Writer::fill`], with `guest` in the place of the copy. Its `last` entry is N. Returns the number of its blocks.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub async fn resume(
        &self,
        (store, claim): (&(impl Store + Restore), Term),
        (mut guest, mut last): (Guest, Entry),
        keys: &Keys,
    ) -> Result<u64, RestoreError> {
        let (origin, nodes) = (self.me, self.nodes - keys.removed().len() as u16);
        let incarnation = guest
            .cluster_state()
            .marks()
            .incarnation(origin)
            .max(self.reached.incarnation)
            + 1;
        let mut ids = (1..).map(|sequence| InputId {
            origin,
            incarnation,
            sequence,
        });
        let grant = guest.cluster_state().barrier_grant(&last);
        let mut next = |payloads: Vec<Payload>| {
            let inputs = payloads
                .into_iter()
                .zip(&mut ids)
                .map(|(payload, id)| Input { id, payload });
            let id = uuid::Uuid::new_v4().as_u128();
            last = Entry::by(origin, &last, (claim, id), inputs.collect(), grant);
            keys.sign_entry(&mut last, Vec::new());
            last.clone()
        };
        guest.apply(&next(vec![Payload::Membership {
            ready: Vec::new(),
            witnesses: Vec::new(),
            nodes,
        }]));
        let asking = next(vec![Payload::Snapshot { uploader: origin }]);
        guest.apply(&asking);
        let state = guest.current_digest();
        let (draft, index, digest) = (
            Draft::take(&guest, state, None, &mut Record::default()),
            state.index,
            state.digest,
        );
        let voting = next(vec![
            Payload::Digest { index, digest, nodes },
            Payload::Stored { index, digest },
        ]);

        let alone = |is_so: bool| is_so.then_some(()).ok_or(RestoreError::Contended);
        store.clear_in(claim).await?;
        store.clear_contents_in(claim).await?;
        alone(store.watch().await?.0.term == claim)?;
        self.raise_incarnations(store, guest.cluster_state()).await?;
        alone(store_at_pace(store, origin, &draft, |_| std::future::ready(())).await?)?;
        alone(store.raise(index, AGREED).await?)?;
        store.put_row(asking.to_row()).await?;
        alone(store.append(voting.to_row()).await? == Appended::Committed)?;
        alone(take_in(store, claim, origin, 0).await?.is_some())?;
        Ok(draft.places().count() as u64)
    }
}
