//! Fetches one checkpoint from the tables of another member's archive.

use std::time::{Duration, Instant};

use machine::state::parts::BLOCK_BYTES;
use quorate_protocol::log::{Index, LogError};
use serde::de::DeserializeOwned;
use tracing::info;

use super::archived::{ArchivedMachine, END};
use crate::checkpoints::{Named, Readable};
use crate::etcd::service::{Ask, Holding};
use crate::transfer::{Changed, Lists, Stopped, Upload, transfer};
use crate::{ChangeKey, Content, Header, Place, Store, WHOLE};

const SAY_EVERY: Duration = Duration::from_secs(5);

pub(super) fn interrupted(why: &str) -> LogError {
    LogError::Unavailable(why.to_owned())
}

/// A checkpoint in the archive of the member `source`.
#[derive(Clone, Copy)]
pub(super) struct Fetch<'a> {
    pub archived: &'a ArchivedMachine,
    pub source: usize,
    pub named: Named,
}

impl Lists for Fetch<'_> {
    async fn changes(&self, after: ChangeKey, limit: u32) -> Result<Vec<(Index, Place)>, LogError> {
        let of = self.named;
        self.ask(Ask::Changes { of, after, limit }).await
    }

    async fn contents(&self, places: Vec<Place>) -> Result<Vec<Content>, LogError> {
        let hashes = Vec::from_iter(places.into_iter().map(|place| place.hash));
        self.ask(Ask::Contents(hashes)).await
    }
}

impl Fetch<'_> {
    async fn ask<T: DeserializeOwned>(&self, ask: Ask) -> Result<T, LogError> {
        let ArchivedMachine {
            store, marker, holding, ..
        } = self.archived;
        let answer = store.ask(self.source, *marker, ask).await;
        let name = store.client().name(self.source);
        let answer = answer.map_err(|refusal| interrupted(&format!("the archive of {name}: {refusal}")))?;
        holding
            .send_modify(|holding| (holding.steps, holding.faults[Holding::CHECKPOINTS]) = (holding.steps + 1, None));
        Ok(answer)
    }

    /// Stores it as the changes since `base`.
    pub(super) async fn run(self, base: Option<Index>) -> Result<(), LogError> {
        let damaged = |what| interrupted(&format!("the other archive is damaged: {what}"));
        let stopped = |why: Stopped<_, _>| why.into_error(damaged, interrupted("the checkpoint was replaced"));
        let (archived, (index, digest), store) = (self.archived, self.named, &*self.archived.file);
        let header: Header = self.ask(Ask::Header(self.named)).await?;
        archived
            .holding
            .send_modify(|it| it.fetching = Some((index, 0, header.bytes)));
        let changed = Changed::since(self, base).await?;
        let blocks = changed.count;
        Stopped::unless(archived.restart(&Header { blocks, ..header }, base).await).map_err(stopped)?;
        let (mut has, of, mut said_at) = (0, blocks * BLOCK_BYTES as u64, Instant::now());
        let done = |blocks: u64| {
            has += blocks * BLOCK_BYTES as u64;
            archived.holding.send_modify(|it| it.fetching = Some((index, has, of)));
            if said_at.elapsed() >= SAY_EVERY {
                said_at = Instant::now();
                info!(entry = index.0, mib = has >> 20, of = of >> 20, "fetching a checkpoint");
            }
        };
        let rest = |_: Duration| archived.note_step();
        let mut upload = Upload {
            store,
            index,
            digest,
            rest,
            done,
        };
        transfer(changed, &mut upload).await.map_err(stopped)?;
        let (of, since) = (self.named, base.unwrap_or_default());
        let readable: Readable = self.ask(Ask::Readable { of, since }).await?;
        store.put_readable(index, readable.into()).await?;
        let is_whole = archived.finish(index).await? && store.newest(WHOLE, END).await? == Some(self.named);
        Stopped::unless(Ok(is_whole)).map_err(stopped)
    }
}
