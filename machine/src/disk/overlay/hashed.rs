//! An overlay that has only the hashes of its groups. It is good for nothing but its digest.

use super::{FILLED_COUNTS, GROUP_BLOCKS, Overlay, ZERO_HASH, ZEROES_COUNT, changed_group, in_group};
use crate::Digest;
use crate::disk::DiskError;

/// The hash of a group with these blocks. They are hashed at once, because BLAKE3 is several times faster on long input.
pub(super) fn of_group<'a>(blocks: impl ExactSizeIterator<Item = (u8, &'a Digest)>) -> Digest {
    let mut bytes = Vec::with_capacity(blocks.len() * (1 + size_of::<Digest>()));
    for (number, hash) in blocks {
        bytes.push(number);
        bytes.extend_from_slice(hash);
    }
    blake3::hash(&bytes).into()
}

impl Overlay {
    /// Whether two blocks have to be in one call of [`Overlay::put_hashed`].
    pub(crate) fn are_hashed_together(one: u64, other: u64) -> bool {
        one / u64::from(GROUP_BLOCKS) == other / u64::from(GROUP_BLOCKS)
    }

    /// Adds the group that ends with the block `last`, and has these ascending `blocks`.
    pub(crate) fn put_hashed(&mut self, last: u32, blocks: &[(u64, Digest)]) -> Result<(), DiskError> {
        let counts = |(_, hash): &(u64, Digest)| {
            if *hash == ZERO_HASH {
                ZEROES_COUNT
            } else {
                FILLED_COUNTS
            }
        };
        let counts = blocks.iter().map(counts).sum();
        self.check_block(last, counts)?;
        self.written += counts;
        changed_group(&mut self.groups, last, self.now).hash =
            of_group(blocks.iter().map(|(number, hash)| (in_group(*number as u32), hash))).into();
        Ok(())
    }
}
