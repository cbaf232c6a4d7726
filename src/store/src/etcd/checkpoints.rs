//! Checkpoints in the built-in store. etcd decides which ones exist; the archives have their descriptions and blocks.
//!
//! Invariants:
//! 1. At most one checkpoint is **pending**, that is not agreed. Its uploader writes it into one archive, which has its base; or
//!    each node has it in its own copy (`copies.rs`).
//! 2. The pending checkpoint becomes whole only when enough archives have it on disk (`is_enough`).

use std::collections::BTreeSet;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_protocol::log::{Index, LogError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::keys::{self, Keys, Marker, decode};
use super::proto::Txn;
use super::service::{Ask, Holding, RETRY_AFTER};
use super::{Etcd, archives, is_enough};
use crate::checkpoints::Named;
use crate::gathering::{Gathering, hashes};
use crate::rpc::{Refusal, encode};
use crate::{
    AGREED, AtHand, ChangeKey, Changes, Content, Header, Page, Place, ReadableState, STORING, Store, StoredBlock, WHOLE,
};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct State {
    /// The newest agreed checkpoint.
    pub newest: Option<Index>,
    pub pending: Option<Pending>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Pending {
    /// Without its description.
    pub header: Header,
    /// The member whose archive gets it from the uploader; empty: each archive gets it from its node's copy.
    pub archive: String,
    /// Tells this attempt from others at the same entry.
    pub claim: u64,
    /// That archive has all of it, so the others may fetch it.
    pub is_uploaded: bool,
}

impl State {
    /// Makes the pending checkpoint agreed if it is whole, and at `index`.
    fn agree(&mut self, index: Option<Index>, keys: &Keys, txn: Txn) -> Txn {
        let is_meant = |pending: &mut Pending| Some(pending.header.index) == index && pending.header.state == WHOLE;
        let Some(Pending { mut header, .. }) = self.pending.take_if(is_meant) else {
            return txn;
        };
        (self.newest, header.state) = (index, AGREED);
        txn.put(&keys.agreed(header.index), encode(&header))
    }
}

impl Etcd {
    /// The state, and the header of the checkpoint at `index` without its description.
    pub(crate) async fn find(&self, index: Index) -> Result<(Marker, State, Option<Header>), LogError> {
        let reads = |txn: Txn| txn.get(&self.keys.state()).get(&self.keys.agreed(index));
        let (marker, mut found) = self.read(reads).await?;
        let state: State = found.one().as_ref().map(decode).transpose()?.unwrap_or_default();
        let pending = state.pending.as_ref().map(|pending| pending.header.clone());
        let agreed = found.one().as_ref().map(decode).transpose()?;
        Ok((marker, state, agreed.or(pending.filter(|it| it.index == index))))
    }

    pub(crate) async fn state(&self) -> Result<State, LogError> {
        Ok(self.find(Index(0)).await?.1)
    }

    /// The oldest agreed checkpoint from `from` on.
    pub(crate) async fn agreed_from(&self, from: Index) -> Result<Option<Header>, LogError> {
        let (from, end) = (self.keys.agreed(from), self.keys.agreed(Index(u64::MAX)));
        let (_, mut found) = self.read(|txn| txn.range(&from, &end, 1)).await?;
        found.one().as_ref().map(decode).transpose()
    }

    /// Makes `new` the pending checkpoint, if [`Store::begin`] allows that.
    pub(super) async fn claim(&self, new: Pending, base: Option<Index>) -> Result<bool, LogError> {
        let index = new.header.index;
        let change = |state: &mut State, txn| {
            let txn = state.agree(base, &self.keys, txn);
            let hinders =
                |it: &Pending| it.header.index > index || it.header.index == index && it.header.state >= WHOLE;
            let may = state.newest == base && Some(index) > base && !state.pending.as_ref().is_some_and(hinders);
            if may {
                state.pending = Some(new.clone());
            }
            (may, Some(txn))
        };
        self.update(&self.keys.state(), change).await
    }

    /// The archives, in the order in which they are offered a checkpoint. One that has a part of an upload comes first while it works,
    /// because it need not get those contents again.
    async fn upload_targets(&self) -> Result<Vec<usize>, LogError> {
        let mut members = archives(&self.client, self.time_limit).await?;
        let (marker, state, _) = self.find(Index(0)).await?;
        let works = |holding: Holding| holding.faults.iter().all(Option::is_none);
        if let Some(pending) = state.pending.filter(|it| it.header.state == STORING)
            && let Some(begun) = self.client.url().position(&pending.archive)
            && self.holding(begun, marker, None).await.is_ok_and(works)
        {
            members.sort_by_key(|member| *member != begun);
        }
        Ok(members)
    }

    /// Changes the pending checkpoint, if it has this `claim`.
    pub(super) async fn change_pending(&self, claim: u64, change: impl Fn(&mut Pending)) -> Result<bool, LogError> {
        let change = |state: &mut State, txn| {
            let is_there = state
                .pending
                .as_mut()
                .filter(|it| it.claim == claim)
                .map(&change)
                .is_some();
            (is_there, is_there.then_some(txn))
        };
        self.update(&self.keys.state(), change).await
    }

    /// Asks the archive into which the checkpoint at `index` is being stored; the default if it is not.
    async fn write<T: DeserializeOwned + Default>(&self, index: Index, ask: Ask) -> Result<T, LogError> {
        let (marker, state, _) = self.find(index).await?;
        let storing = state
            .pending
            .filter(|it| (it.header.index, it.header.state) == (index, STORING));
        let Some(member) = storing.and_then(|pending| self.client.url().position(&pending.archive)) else {
            return Ok(T::default());
        };
        let failed = |refusal| LogError::Unavailable(format!("the archive of {}: {refusal}", self.client.name(member)));
        self.ask(member, marker, ask).await.map_err(failed)
    }

    /// Asks any archive about the checkpoint at `index`; the default if there is no such checkpoint.
    async fn about<T: DeserializeOwned + Default>(
        &self,
        index: Index,
        ask: impl Fn(Named) -> Ask,
    ) -> Result<T, LogError> {
        match self.find(index).await? {
            (marker, _, Some(header)) if header.state >= WHOLE => {
                let answer = self.ask_any(marker, ask((index, header.digest))).await;
                Ok(self.unless_removed(index, answer).await?.unwrap_or_default())
            }
            _ => Ok(T::default()),
        }
    }

    /// `None`: the archives have failed to answer because the checkpoint at `index` was removed meanwhile.
    async fn unless_removed<T>(&self, index: Index, answer: Result<T, LogError>) -> Result<Option<T>, LogError> {
        match answer {
            Err(_) if matches!(self.find(index).await, Ok((.., None))) => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Whether the pending checkpoint is not that of `claim` any more.
    pub(super) async fn is_replaced(&self, claim: u64) -> Result<bool, LogError> {
        Ok(self.state().await?.pending.is_none_or(|now| now.claim != claim))
    }

    /// Waits until enough archives have `pending`, for as long as one of them gets on. False: another checkpoint has replaced it.
    async fn spread(&self, marker: Marker, pending: &Pending) -> Result<bool, LogError> {
        let (named, mut until, mut steps) = ((pending.header.index, pending.header.digest), Instant::now(), None);
        loop {
            let members = archives(&self.client, self.time_limit).await?;
            let ask = |member: &usize| self.holding(*member, marker, Some(named));
            let mut answers: FuturesUnordered<_> = members.iter().map(ask).collect();
            let (mut have, mut coming, mut sum) = (0, 0, 0);
            while let Some(answer) = answers.next().await {
                let Ok(holding) = answer else { continue };
                sum += holding.steps;
                have += usize::from(holding.checkpoint == Some(named));
                // One that fetches its first checkpoint would hold this one up for long.
                let follows = holding.checkpoint.is_some() || holding.fetching.is_none_or(|it| it.0 == named.0);
                coming += usize::from(
                    holding.checkpoint != Some(named) && follows && holding.faults[Holding::CHECKPOINTS].is_none(),
                );
                if is_enough(have, coming + answers.len(), members.len()) {
                    return Ok(true);
                }
            }
            if is_enough(have, coming, members.len()) {
                return Ok(true);
            }
            if self.is_replaced(pending.claim).await? {
                return Ok(false);
            }
            if steps.replace(sum) != Some(sum) {
                until = Instant::now() + self.time_limit;
            } else if Instant::now() >= until {
                let all = members.len();
                return Err(LogError::Unavailable(format!(
                    "only {have} of {all} archives have the checkpoint"
                )));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Gives up the checkpoints and entries before `oldest`. The archives follow by themselves.
    pub(crate) async fn forget_before(&self, marker: Marker, oldest: Index) -> Result<(), LogError> {
        let (key, value) = (self.keys.oldest(), oldest.0.to_be_bytes());
        let txn = self.unless_cleared(marker).if_below(&key, &value).put(&key, value);
        let txn = txn.delete(&self.keys.agreed(Index(0)), &self.keys.agreed(oldest));
        self.run(&txn).await.map(drop)
    }

    /// Gives up the agreed checkpoints before `newest` that none of the `archives` has, if all answer. A host misses those of the time
    /// when it is away, so the loss of another host can take one from the middle. Returns their number.
    pub(crate) async fn forget_missing(
        &self,
        marker: Marker,
        archives: &[usize],
        newest: Index,
    ) -> Result<usize, LogError> {
        let listed = self.agreed().await?.into_iter().map(|header| header.index);
        let mut missing = BTreeSet::from_iter(listed.filter(|index| *index < newest));
        for member in archives {
            if missing.is_empty() {
                return Ok(0);
            }
            let Ok(has) = self.ask::<BTreeSet<Index>>(*member, marker, Ask::Checkpoints).await else {
                return Ok(0);
            };
            missing.retain(|index| !has.contains(index));
        }
        // One that has become too old meanwhile is not lost.
        let still_listed = self.agreed().await?;
        missing.retain(|index| still_listed.iter().any(|header| header.index == *index));
        for index in &missing {
            self.run(&self.unless_cleared(marker).delete(&self.keys.agreed(*index), ""))
                .await?;
        }
        Ok(missing.len())
    }

    /// Gives up the agreed checkpoints after `held` if the newest is still `newest`: no archive has them.
    pub(crate) async fn forget_after(&self, held: Option<Index>, newest: Index) -> Result<(), LogError> {
        let mut kept = self.agreed().await?;
        kept.retain(|header| Some(header.index) <= held);
        let kept = kept.last().map(|header| header.index);
        let (from, end) = (kept.map_or(Index(0), Index::next), newest.next());
        let change = |state: &mut State, txn: Txn| {
            let is_same = std::mem::take(state).newest == Some(newest);
            state.newest = kept;
            (
                (),
                is_same.then(|| txn.delete(&self.keys.agreed(from), &self.keys.agreed(end))),
            )
        };
        self.update(&self.keys.state(), change).await
    }
}

impl Store for Etcd {
    async fn begin(&self, header: &Header, base: Option<Index>) -> Result<bool, LogError> {
        let until = Instant::now() + self.time_limit;
        let listed = Header {
            state: STORING,
            description: Vec::new(),
            ..*header
        };
        loop {
            let mut refusals = Vec::new();
            for member in self.upload_targets().await? {
                let (archive, claim) = (self.client.name(member).to_owned(), keys::random()?);
                let pending = Pending {
                    header: listed.clone(),
                    archive,
                    claim,
                    is_uploaded: false,
                };
                if !self.claim(pending, base).await? {
                    return Ok(false);
                }
                let (marker, header) = (self.read(|txn| txn).await?.0, header.clone());
                match self.ask(member, marker, Ask::Begin { header, base, claim }).await {
                    Ok(is_begun) => return Ok(is_begun),
                    Err(Refusal::Lacks) => refusals.push(format!("{} lacks the one before", self.client.name(member))),
                    Err(refusal) => refusals.push(format!("{}: {refusal}", self.client.name(member))),
                }
            }
            if Instant::now() >= until {
                let refusals = refusals.join("; ");
                return Err(LogError::Unavailable(format!(
                    "no archive takes the checkpoint ({refusals})"
                )));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn at_hand(&self) -> Result<AtHand, LogError> {
        self.find_at_hand().await
    }

    async fn put_contents(&self, index: Index, contents: Vec<Content>) -> Result<bool, LogError> {
        self.write(index, Ask::PutContents(index, contents)).await
    }

    async fn reuse(&self, index: Index, hashes: Vec<[u8; 32]>) -> Result<Vec<[u8; 32]>, LogError> {
        self.write(index, Ask::Reuse(index, hashes)).await
    }

    async fn put_places(&self, index: Index, digest: [u8; 32], places: Vec<Place>) -> Result<bool, LogError> {
        self.write(index, Ask::PutPlaces((index, digest), places)).await
    }

    async fn put_readable(&self, index: Index, readable: ReadableState) -> Result<(), LogError> {
        self.write(index, Ask::PutReadable(index, readable.into())).await
    }

    async fn raise(&self, index: Index, state: i64) -> Result<bool, LogError> {
        let (marker, State { pending, .. }, header) = self.find(index).await?;
        let Some(pending) = pending.filter(|pending| pending.header.index == index) else {
            return Ok(header.is_some());
        };
        let is_whole = pending.header.state == WHOLE
            || self.write(index, Ask::Finish(index)).await?
                && self.change_pending(pending.claim, |it| it.is_uploaded = true).await?
                && self.spread(marker, &pending).await?
                && self.change_pending(pending.claim, |it| it.header.state = WHOLE).await?;
        if !is_whole || state < AGREED {
            return Ok(is_whole);
        }
        let agree = |state: &mut State, txn| {
            let txn = state.agree(Some(index), &self.keys, txn);
            ((), Some(txn))
        };
        self.update(&self.keys.state(), agree).await?;
        Ok(self.find(index).await?.2.is_some_and(|header| header.state == AGREED))
    }

    async fn agreed(&self) -> Result<Vec<Header>, LogError> {
        let all = |txn: Txn| txn.get_all(&self.keys.named("checkpoint/agreed/"), 0);
        self.read(all).await?.1.all().iter().map(decode).collect()
    }

    async fn header(&self, index: Index) -> Result<Option<Header>, LogError> {
        match self.find(index).await? {
            (marker, _, Some(header)) if header.state >= WHOLE => {
                let answer = self.ask_any(marker, Ask::Header((index, header.digest))).await;
                let whole = |Header { description, .. }| Header { description, ..header };
                Ok(self.unless_removed(index, answer).await?.map(whole))
            }
            (.., header) => Ok(header),
        }
    }

    async fn blocks(&self, index: Index, after: Option<(i64, i64)>, limit: u32) -> Result<Vec<StoredBlock>, LogError> {
        self.about(index, |of| Ask::Blocks { of, after, limit }).await
    }

    async fn remove(&self, page: Page, oldest: Index, _: u32) -> Result<Option<Page>, LogError> {
        if page == Page::Checkpoints {
            self.forget_before(self.read(|txn| txn).await?.0, oldest).await?;
        }
        Ok(None)
    }
}

impl Changes for Etcd {
    async fn changes(&self, after: ChangeKey, until: Index, limit: u32) -> Result<Vec<(Index, Place)>, LogError> {
        self.about(until, |of| Ask::Changes { of, after, limit }).await
    }

    async fn contents(&self, hashes: Vec<[u8; 32]>) -> Result<Vec<Content>, LogError> {
        self.gather(hashes.into_iter().collect(), None).await?.finish()
    }

    async fn contents_at(&self, index: Index, places: Vec<Place>) -> Result<Vec<Content>, LogError> {
        self.gather(hashes(&places), Some((index, places))).await?.finish()
    }

    async fn available_at(&self, index: Index, places: Vec<Place>) -> Result<Vec<Content>, LogError> {
        Ok(self.gather(hashes(&places), Some((index, places))).await?.found)
    }
}

impl Etcd {
    /// Asks one archive after the other for the contents that are still `lacking`. `at`: where a checkpoint has them.
    async fn gather(
        &self,
        lacking: BTreeSet<[u8; 32]>,
        at: Option<(Index, Vec<Place>)>,
    ) -> Result<Gathering, LogError> {
        let (marker, mut gathering) = (self.read(|txn| txn).await?.0, Gathering::of(lacking));
        for member in archives(&self.client, self.time_limit).await? {
            if gathering.lacking.is_empty() {
                break;
            }
            let ask = match &at {
                Some((index, places)) => Ask::ContentsAt(*index, gathering.among(places)),
                None => Ask::Contents(Vec::from_iter(gathering.lacking.clone())),
            };
            let (answer, name) = (self.ask(member, marker, ask).await, self.client.name(member));
            gathering
                .take(answer.map_err(|refusal| LogError::Unavailable(format!("the archive of {name}: {refusal}"))));
        }
        Ok(gathering)
    }
}
