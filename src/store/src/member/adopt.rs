//! Keeps a shelf's list of hollow checkpoints in step with the [copy](crate::copies) of this host's node.

use std::time::Duration;

use quorate_membership::keeping::Keeps;
use quorate_protocol::log::{Index, LogError};
use tokio::time::{sleep, timeout};
use tracing::info;

use super::archived::{ArchivedMachine, WAIT_MAX};
use super::fetch::interrupted;
use crate::checkpoints::Named;
use crate::transfer::{Upload, Whole, transfer};
use crate::{Header, WHOLE};

/// How often the copy is looked at while a checkpoint is expected there.
const LOOK_EVERY: Duration = Duration::from_millis(20);

impl ArchivedMachine {
    fn is_in_copy(&self, (index, digest): Named) -> bool {
        let copy = self.file.copy();
        copy.0.file_stem().is_some_and(|name| name == self.store.machine())
            && copy.open(index, Some(digest)).is_some()
            && copy.details(index, digest).is_some()
    }

    /// Returns when the copy has one of these checkpoints.
    pub(super) async fn until_in_copy(&self, expected: &[Named]) {
        if expected.is_empty() {
            return std::future::pending().await;
        }
        loop {
            sleep(LOOK_EVERY).await;
            if expected.iter().any(|named| self.is_in_copy(*named)) {
                return;
            }
        }
    }

    /// Lists the checkpoint if the copy has it. The caller holds `writing`.
    pub(super) async fn adopt(&self, header: &Header, base: Option<Index>) -> Result<bool, LogError> {
        if !self.is_in_copy((header.index, header.digest)) {
            return Ok(false);
        }
        self.file.drop_pending().await?;
        let is_listed = self.file.put_hollow(header, base).await;
        self.note_newest().await.and(is_listed)
    }

    /// Takes the newest checkpoints off the list if the copy has lost them. The caller holds `writing`.
    pub(super) async fn drop_lost(&self) -> Result<(), LogError> {
        while let Some(index) = self.file.newest_hollow().await?
            && let Some(digest) = self.file.hollow(index).await?
            && !self.is_in_copy((index, digest))
        {
            self.file.drop_hollow(index).await?;
            self.note_newest().await?;
        }
        Ok(())
    }

    pub(super) async fn is_hollow(&self, index: Option<Index>) -> Result<bool, LogError> {
        Ok(self.file.hollow(index.unwrap_or_default()).await?.is_some())
    }

    /// A checkpoint in the tables needs its `base` there. The caller holds `writing`.
    pub(super) async fn fill(&self, base: Option<Index>) -> Result<(), LogError> {
        let index = base.unwrap_or_default();
        let Some(digest) = self.file.hollow(index).await? else {
            return Ok(());
        };
        info!(entry = index.0, "copying a checkpoint's blocks into the archive");
        let (store, rest, done) = (&*self.file, |_: Duration| self.note_step(), drop::<u64>);
        let mut upload = Upload {
            store,
            index,
            digest,
            rest,
            done,
        };
        let damaged = |what| LogError::Damaged { index, what };
        let filled = transfer(Whole::new(store, index), &mut upload).await;
        filled.map_err(|why| why.into_error(damaged, interrupted("the checkpoint was removed")))?;
        store.end_hollow((index, digest)).await
    }

    pub(super) async fn keeps(&self, named: Named, waits: bool) -> Result<Keeps, LogError> {
        let has = async || Ok::<_, LogError>(self.file.newest(WHOLE, named.0).await? == Some(named));
        let is_coming = waits && (self.is_in_copy(named) || self.file.copy().is_in_use());
        if is_coming && !has().await? {
            drop(
                timeout(
                    WAIT_MAX,
                    self.holding.subscribe().wait_for(|it| it.checkpoint == Some(named)),
                )
                .await,
            );
        }
        Ok(match has().await? {
            true if self.is_hollow(Some(named.0)).await? => Keeps::InCopy,
            true => Keeps::InTables,
            false if is_coming => Keeps::Coming,
            false => Keeps::Never,
        })
    }
}
