//! A source and a target for what this process reads and writes itself.

use std::iter::Peekable;

use futures_util::FutureExt;
use machine::state::parts::ZERO_BLOCK;

use super::{Block, Read, Source, Target, filled};
use crate::Place;
use crate::checkpoints::BlockError;

/// A page of a [`Local`] never ends within a group of so many neighbours, because a backup stores them together.
pub const GROUP_BLOCKS: u8 = 64;
const PAGE_BLOCKS: usize = 1024;
/// So many blocks may be in memory with their contents: 96 MiB.
const IN_MEMORY_BLOCKS: usize = 24 << 10;

/// Runs a transfer without a runtime.
///
/// # Panics
/// One of its ends is a store.
pub fn at_once<T>(transfer: impl Future<Output = T>) -> T {
    transfer.now_or_never().expect("only a store makes a transfer wait")
}

/// The blocks of an iterator.
pub struct Local<I: Iterator, F> {
    blocks: Peekable<I>,
    read: F,
    window: usize,
}

impl<I: Iterator, F> Local<I, F> {
    /// `read` returns a block's contents if they match its hash.
    pub fn new<H, E>(blocks: I, read: F) -> Self
    where
        I: Iterator<Item = Result<(Place, H), E>>,
        F: Fn(Place, H) -> Option<Vec<u8>>,
    {
        let (blocks, window) = (blocks.peekable(), usize::MAX);
        Local { blocks, read, window }
    }
}

impl<I: Iterator> Local<I, fn(Place, Vec<u8>) -> Option<Vec<u8>>> {
    /// Each block comes with contents that match its hash.
    pub fn with_contents(blocks: I) -> Self {
        Local {
            blocks: blocks.peekable(),
            read: |_, bytes| Some(bytes),
            window: IN_MEMORY_BLOCKS,
        }
    }
}

impl<H, E, I: Iterator<Item = Result<(Place, H), E>>, F: Fn(Place, H) -> Option<Vec<u8>>> Source for Local<I, F> {
    type Handle = H;
    type Error = E;

    fn window(&self) -> usize {
        self.window
    }

    async fn next(&mut self) -> Result<Vec<(Place, H)>, E> {
        let group = |place: &Place| (place.space, place.number / i64::from(GROUP_BLOCKS));
        let mut page = self.blocks.by_ref().take(PAGE_BLOCKS).collect::<Result<Vec<_>, E>>()?;
        let last = page.last().map(|(place, _)| group(place));
        let belongs = |next: &I::Item| next.as_ref().is_ok_and(|(place, _)| Some(group(place)) == last);
        page.extend(std::iter::from_fn(|| self.blocks.next_if(belongs)?.ok()));
        Ok(page)
    }

    async fn read(&self, blocks: Vec<(Place, H)>) -> Result<Vec<Read>, E> {
        let read = |(place, handle)| {
            let bytes = (self.read)(place, handle).ok_or(BlockError::OtherBytes)?;
            Ok(Block::new(place, bytes))
        };
        Ok(blocks.into_iter().map(read).collect())
    }
}

/// Blocks in the source's order, with their contents unless they are zero.
pub type Page = Vec<(Place, Option<Vec<u8>>)>;

/// Gives all blocks to a function.
pub struct Pages<F> {
    take: F,
    blocks: Vec<Block>,
}

impl<E, F: FnMut(Page) -> Result<(), E>> Pages<F> {
    pub fn new(take: F) -> Self {
        let blocks = Vec::new();
        Pages { take, blocks }
    }
}

impl<E, F: FnMut(Page) -> Result<(), E>> Target for Pages<F> {
    type Error = E;
    const WINDOW: usize = 1;
    const AT_ONCE: usize = PAGE_BLOCKS;

    async fn lacks(&mut self, window: &[Place]) -> Result<Vec<usize>, E> {
        Ok(filled(window))
    }

    async fn put(&mut self, blocks: Vec<Block>) -> Result<bool, E> {
        self.blocks.extend(blocks);
        Ok(true)
    }

    async fn place(&mut self, window: Vec<Place>) -> Result<bool, E> {
        let mut contents = self.blocks.drain(..).map(|block| block.bytes);
        let block = |place: Place| (place, (place.hash != ZERO_BLOCK).then(|| contents.next()).flatten());
        (self.take)(window.into_iter().map(block).collect()).map(|()| true)
    }
}
