//! An overlay that has only the hashes of its groups. It is good for nothing but its digest.

use super::{FILLED_COUNTS, GROUP_BLOCKS, Overlay, ZERO_HASH, ZEROES_COUNT, changed_group, in_group};
use crate::Digest;
use crate::disk::DiskError;

impl Overlay {
    /// Whether two blocks have to be in one call of [`Overlay::put_hashed`].
    pub(crate) fn are_hashed_together(one: u64, other: u64) -> bool {
        one / u64::from(GROUP_BLOCKS) == other / u64::from(GROUP_BLOCKS)
    }

    /// Adds the group that ends with the block `last`, and has these ascending `blocks`.
    pub(crate) fn put_hashed(&mut self, last: u32, blocks: &[(u64, Digest)]) -> Result<(), DiskError> {
        let (mut bytes, mut counts) = (Vec::new(), 0);
        for (number, hash) in blocks {
            bytes.push(in_group(*number as u32));
            bytes.extend_from_slice(hash);
            counts += if *hash == ZERO_HASH {
                ZEROES_COUNT
            } else {
                FILLED_COUNTS
            };
        }
        self.check_block(last, counts)?;
        self.written += counts;
        changed_group(&mut self.groups, last, self.now).hash = Digest::from(blake3::hash(&bytes)).into();
        Ok(())
    }
}
