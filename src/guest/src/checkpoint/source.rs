//! A snapshot as the source of a transfer.

use std::convert::Infallible;

use machine::state::parts::ZERO_BLOCK;
use quorate_store::Place;
use quorate_store::transfer::{Block, Read, Source};

use super::draft::{Draft, Filled};

const PAGE_BLOCKS: usize = 1024;

pub(super) struct Blocks<'a>(Box<dyn Iterator<Item = (Place, Filled<'a>)> + Send + Sync + 'a>);

impl<'a> Blocks<'a> {
    /// Those of `draft`, and further ones that are `cleared`.
    pub(super) fn of(draft: &'a Draft, cleared: Vec<Place>) -> Blocks<'a> {
        let zeroes = draft.places.iter().filter(|place| place.hash == ZERO_BLOCK).copied();
        let zeroes = zeroes.chain(cleared).map(|place| (place, Filled::Copied(&[])));
        Blocks(Box::new(draft.blocks().map(|(place, it)| (*place, it)).chain(zeroes)))
    }
}

impl<'a> Source for Blocks<'a> {
    type Handle = Filled<'a>;
    type Error = Infallible;

    async fn next(&mut self) -> Result<Vec<(Place, Filled<'a>)>, Infallible> {
        Ok(self.0.by_ref().take(PAGE_BLOCKS).collect())
    }

    async fn read(&self, blocks: Vec<(Place, Filled<'a>)>) -> Result<Vec<Read>, Infallible> {
        let read = |(place, filled): (Place, Filled<'_>)| Ok(Block::new(place, filled.bytes().into_owned()));
        Ok(blocks.into_iter().map(read).collect())
    }
}
