//! A store's checkpoint as a source.

use std::collections::BTreeMap;

use quorate_protocol::log::{Index, LogError};

use super::{Block, Read, Source};
use crate::{ChangeKey, ChangedBlocks, Changes, Content, Place, Store};

/// Blocks in one read: some 4 MiB; and changes, which have no contents.
const BLOCKS_READ: u32 = 1024;
const CHANGES_READ: u32 = 8192;

/// The blocks of the checkpoint at `index` that follow `after`, in their order. Their contents come with them.
pub struct Whole<'a, S> {
    pub store: &'a S,
    pub index: Index,
    pub after: Option<(i64, i64)>,
}

impl<'a, S> Whole<'a, S> {
    /// All of them.
    pub fn new(store: &'a S, index: Index) -> Self {
        let after = None;
        Whole { store, index, after }
    }
}

impl<S: Store> Source for Whole<'_, S> {
    type Handle = Option<Vec<u8>>;
    type Error = LogError;

    fn window(&self) -> usize {
        8 * BLOCKS_READ as usize
    }

    async fn next(&mut self) -> Result<Vec<(Place, Self::Handle)>, LogError> {
        let blocks = self.store.blocks(self.index, self.after, BLOCKS_READ).await?;
        self.after = blocks.last().map(|it| (it.place.space, it.place.number)).or(self.after);
        Ok(blocks.into_iter().map(|it| (it.place, it.data)).collect())
    }

    async fn read(&self, blocks: Vec<(Place, Self::Handle)>) -> Result<Vec<Read>, LogError> {
        Ok(Vec::from_iter(
            blocks.into_iter().map(|(place, data)| Block::unpack(place, data)),
        ))
    }
}

/// A checkpoint that names its blocks apart from their contents.
pub trait Lists {
    /// See [`Changes::changes`].
    async fn changes(&self, after: ChangeKey, limit: u32) -> Result<Vec<(Index, Place)>, LogError>;
    /// See [`Changes::contents_at`].
    async fn contents(&self, places: Vec<Place>) -> Result<Vec<Content>, LogError>;
}

/// The checkpoint of a store at an index.
pub struct At<'a, S>(pub &'a S, pub Index);

impl<S: Changes> Lists for At<'_, S> {
    async fn changes(&self, after: ChangeKey, limit: u32) -> Result<Vec<(Index, Place)>, LogError> {
        self.0.changes(after, self.1, limit).await
    }

    async fn contents(&self, places: Vec<Place>) -> Result<Vec<Content>, LogError> {
        self.0.contents_at(self.1, places).await
    }
}

async fn read(from: &impl Lists, blocks: Vec<(Place, ())>) -> Result<Vec<Read>, LogError> {
    let places = Vec::from_iter(blocks.into_iter().map(|(place, ())| place));
    let found = from.contents(places.clone()).await?;
    Ok(unpacked(places, found))
}

/// Reads what the hosts that answer have of these blocks of the checkpoint at `index`.
pub async fn available(store: &impl Changes, index: Index, places: Vec<Place>) -> Result<Vec<Read>, LogError> {
    let found = store.available_at(index, places.clone()).await?;
    Ok(unpacked(places, found))
}

fn unpacked(places: Vec<Place>, found: Vec<Content>) -> Vec<Read> {
    let found = BTreeMap::from_iter(found.into_iter().map(|it| (it.hash, it.data)));
    let unpack = |place: Place| Block::unpack(place, found.get(&place.hash).cloned());
    places.into_iter().map(unpack).collect()
}

/// Some blocks of a checkpoint.
pub struct Picked<L, I>(pub L, pub I);

impl<L: Lists, I: Iterator<Item = Place>> Source for Picked<L, I> {
    type Handle = ();
    type Error = LogError;

    async fn next(&mut self) -> Result<Vec<(Place, ())>, LogError> {
        Ok(self.1.by_ref().take(BLOCKS_READ as usize).map(|it| (it, ())).collect())
    }

    async fn read(&self, blocks: Vec<(Place, ())>) -> Result<Vec<Read>, LogError> {
        read(&self.0, blocks).await
    }
}

/// The blocks in which a checkpoint differs from an earlier one.
pub struct Changed<L> {
    from: L,
    after: ChangeKey,
    /// When those have changed last that have changed more than once.
    repeated: BTreeMap<(i64, i64), Index>,
    named: ChangedBlocks,
    /// How many there are.
    pub count: u64,
}

impl<L: Lists> Changed<L> {
    /// Counts them. Without a `base`, all blocks differ.
    pub async fn since(from: L, base: Option<Index>) -> Result<Self, LogError> {
        let (mut after, mut all) = (ChangedBlocks::after(base), ChangedBlocks::default());
        let mut repeated = BTreeMap::new();
        while let page @ [.., (index, last)] = &from.changes(after, CHANGES_READ).await?[..] {
            after = (*index, last.space, last.number);
            for (at, place) in page {
                if !all.insert(place) {
                    repeated.insert((place.space, place.number), *at);
                }
            }
        }
        Ok(Changed {
            from,
            after: ChangedBlocks::after(base),
            repeated,
            named: ChangedBlocks::default(),
            count: all.count(),
        })
    }
}

impl<L: Lists> Source for Changed<L> {
    type Handle = ();
    type Error = LogError;

    async fn next(&mut self) -> Result<Vec<(Place, ())>, LogError> {
        loop {
            let mut page = self.from.changes(self.after, CHANGES_READ).await?;
            let Some((index, last)) = page.last() else {
                return Ok(Vec::new());
            };
            self.after = (*index, last.space, last.number);
            page.retain(|(at, it)| self.repeated.get(&(it.space, it.number)).is_none_or(|last| at >= last));
            if !page.iter().all(|(_, place)| self.named.insert(place)) {
                let why = "another host has begun to send the checkpoint; try again";
                return Err(LogError::Unavailable(why.to_owned()));
            }
            if !page.is_empty() {
                return Ok(page.into_iter().map(|(_, place)| (place, ())).collect());
            }
        }
    }

    async fn read(&self, blocks: Vec<(Place, ())>) -> Result<Vec<Read>, LogError> {
        read(&self.from, blocks).await
    }
}
