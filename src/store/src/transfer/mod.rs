//! The one way in which the blocks of a checkpoint move: [`transfer`], from a [`Source`] to a [`Target`].
//!
//! | | source | target |
//! |---|---|---|
//! | a store, or another member's archive | [`Whole`], [`Changed`], [`Picked`] | [`Upload`] |
//! | a node's copy, the guest's files | [`Local`] | [`Pages`] |
//! | a snapshot | its own, which knows memory and disks | |
//! | a backup | [`Local`] | its own, which knows chunks |
//!
//! The places go first, and the target says which contents it lacks. So a transfer that is repeated moves nothing twice.

#![allow(
    missing_docs,
    async_fn_in_trait,
    clippy::missing_errors_doc,
    clippy::must_use_candidate
)] // only our own crates use it

mod local;
mod stored;
mod upload;

use machine::state::parts::{BLOCK_BYTES, ZERO_BLOCK};

use crate::checkpoints::{BlockError, contents};
use crate::{Place, StoredBlock};

pub use local::{GROUP_BLOCKS, Local, Page, Pages, at_once};
pub(crate) use stored::Lists;
pub use stored::{At, Changed, Picked, Whole, available};
pub use upload::{Upload, store_whole};

/// The fastest level; blocks are mostly code and heaps.
pub const ZSTD_LEVEL: i32 = 1;

/// A block whose contents match its hash.
pub struct Block {
    pub place: Place,
    pub bytes: Vec<u8>,
    /// The same compressed, if the source had that.
    packed: Option<Vec<u8>>,
}

/// A block, or what is wrong with it.
pub type Read = Result<Block, BlockError>;

impl Block {
    pub fn new(place: Place, bytes: Vec<u8>) -> Block {
        let packed = None;
        Block { place, bytes, packed }
    }

    fn unpack(place: Place, data: Option<Vec<u8>>) -> Read {
        let stored = StoredBlock { place, data };
        let bytes = contents(&stored)?.unwrap_or([0; BLOCK_BYTES]).to_vec();
        let packed = stored.data;
        Ok(Block { place, bytes, packed })
    }
}

/// Has blocks, and names each of them once.
pub trait Source {
    /// What it needs to read a block.
    type Handle;
    type Error;

    /// How many handles may be in memory.
    fn window(&self) -> usize {
        usize::MAX
    }
    /// The next blocks; none at the end.
    async fn next(&mut self) -> Result<Vec<(Place, Self::Handle)>, Self::Error>;
    /// One answer for each of `blocks`, of which none is zero.
    async fn read(&self, blocks: Vec<(Place, Self::Handle)>) -> Result<Vec<Read>, Self::Error>;
}

/// Takes blocks, one window after the other. Where a method returns false, another writer has taken the target over.
pub trait Target {
    type Error;
    /// It wants to see so many places together,
    const WINDOW: usize;
    /// and gets so many contents together.
    const AT_ONCE: usize;

    /// The positions in `window` of the blocks whose contents it needs, in the order in which it wants them.
    async fn lacks(&mut self, window: &[Place]) -> Result<Vec<usize>, Self::Error>;
    async fn put(&mut self, blocks: Vec<Block>) -> Result<bool, Self::Error>;
    /// Ends a window.
    async fn place(&mut self, window: Vec<Place>) -> Result<bool, Self::Error>;
    /// The source cannot read a block. Returns whether the transfer goes on without it.
    fn does_without(&mut self) -> bool {
        false
    }
}

/// Why a transfer has ended early.
#[derive(Debug)]
pub enum Stopped<S, T> {
    Source(S),
    /// Which block of the source is damaged, and how.
    Damaged(String),
    Target(T),
    /// Another writer has taken the target over.
    Contended,
}

impl<S, T> Stopped<S, T> {
    /// Takes the answer of a target.
    pub fn unless(is_done: Result<bool, T>) -> Result<(), Self> {
        is_done
            .map_err(Stopped::Target)?
            .then_some(())
            .ok_or(Stopped::Contended)
    }

    /// The caller's own error.
    pub fn into_error<E: From<S> + From<T>>(self, damaged: impl FnOnce(String) -> E, contended: E) -> E {
        match self {
            Stopped::Source(error) => error.into(),
            Stopped::Damaged(what) => damaged(what),
            Stopped::Target(error) => error.into(),
            Stopped::Contended => contended,
        }
    }
}

/// Moves all blocks of `source` into `target`.
pub async fn transfer<S: Source, T: Target>(mut source: S, target: &mut T) -> Result<(), Stopped<S::Error, T::Error>> {
    let mut has_ended = false;
    while !has_ended {
        let (mut places, mut handles) = (Vec::new(), Vec::new());
        while !has_ended && places.len() < T::WINDOW.min(source.window()) {
            let page = source.next().await.map_err(Stopped::Source)?;
            has_ended = page.is_empty();
            for (place, handle) in page {
                places.push(place);
                handles.push(Some(handle));
            }
        }
        if places.is_empty() {
            break;
        }
        let lacking = target.lacks(&places).await.map_err(Stopped::Target)?;
        for some in lacking.chunks(T::AT_ONCE) {
            let wanted = Vec::from_iter(some.iter().filter_map(|at| Some((places[*at], handles[*at].take()?))));
            let (read, mut blocks) = (source.read(wanted).await.map_err(Stopped::Source)?, Vec::new());
            for (at, block) in some.iter().zip(read) {
                let Place { space, number, .. } = places[*at];
                match block {
                    Ok(block) => blocks.push(block),
                    Err(_) if target.does_without() => {}
                    Err(what) => return Err(Stopped::Damaged(format!("block {number} of space {space}: {what}"))),
                }
            }
            Stopped::unless(target.put(blocks).await)?;
        }
        drop(handles);
        Stopped::unless(target.place(places).await)?;
    }
    Ok(())
}

/// The positions of the blocks that are not zero.
fn filled(window: &[Place]) -> Vec<usize> {
    (0..window.len()).filter(|at| window[*at].hash != ZERO_BLOCK).collect()
}

#[cfg(test)]
mod test;
