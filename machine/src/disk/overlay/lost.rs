//! Sectors whose contents no host has any more. The guest cannot read one until it has written it again, as on a real disk.
//!
//! Such a sector is filled with the disk's random [`Pattern`], so snapshots and checkpoints keep it like any other. No read gives that
//! pattern away, so no guest and no client can write it.

use super::{Contents, FILLED_COUNTS, Overlay};
use crate::disk::{BLOCK_BYTES, DiskError, SECTOR_BYTES};

pub(crate) type Pattern = std::num::NonZeroU128;

const SECTOR: usize = SECTOR_BYTES as usize;

fn is_lost(sector: &[u8], pattern: Pattern) -> bool {
    sector
        .as_chunks()
        .0
        .iter()
        .all(|part| *part == pattern.get().to_le_bytes())
}

impl Overlay {
    /// Reads `buffer.len()` bytes at `offset`. Sectors that were given up as lost read as zeroes.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.read_unless_lost(offset, buffer).map(drop)
    }

    /// The same, but returns false if one of the sectors is lost.
    pub(crate) fn read_unless_lost(&self, offset: u64, buffer: &mut [u8]) -> Result<bool, DiskError> {
        let Some(pattern) = self.lost else {
            return self.read_stored(offset, buffer).map(|()| true);
        };
        self.check(offset, buffer.len() as u64)?;
        let (skipped, mut is_whole) = (offset as usize % SECTOR, true);
        let mut sectors = vec![0; (skipped + buffer.len()).next_multiple_of(SECTOR)];
        self.read_stored(offset - skipped as u64, &mut sectors)?;
        for sector in sectors.chunks_mut(SECTOR).filter(|sector| is_lost(sector, pattern)) {
            sector.fill(0);
            is_whole = false;
        }
        buffer.copy_from_slice(&sectors[skipped..][..buffer.len()]);
        Ok(is_whole)
    }

    /// Gives a block up, also for the snapshots that share it. A disk keeps its first `pattern`.
    pub(crate) fn lose(&mut self, number: u32, pattern: Pattern) -> Result<(), DiskError> {
        self.check_block(number, FILLED_COUNTS)?;
        let inside = (self.bytes - u64::from(number) * BLOCK_BYTES as u64).min(BLOCK_BYTES as u64) as usize;
        let mut contents = [0; BLOCK_BYTES];
        contents[..inside]
            .as_chunks_mut()
            .0
            .fill(self.lost.get_or_insert(pattern).get().to_le_bytes());
        self.put_page(number, &contents, blake3::hash(&contents).into());
        Ok(())
    }

    /// The blocks that have a lost sector. If the disk has ever had one, this reads all written blocks.
    pub fn lost_blocks(&self) -> impl Iterator<Item = u32> {
        self.lost.into_iter().flat_map(|pattern| {
            let has_lost = move |contents: Contents<'_>| contents.bytes().chunks(SECTOR).any(|it| is_lost(it, pattern));
            self.blocks()
                .filter_map(move |(number, contents)| has_lost(contents?).then_some(number))
        })
    }
}
