//! An overlay's digest. An overlay that has only the hashes of its groups is good for nothing else.

use super::{FILLED_COUNTS, GROUP_BLOCKS, Overlay, ZERO_HASH, ZEROES_COUNT, changed_group, in_group};
use crate::Digest;
use crate::disk::DiskError;

/// Begins what a digest is made from, so that no other hash of ours is over the same bytes.
const DIGEST_TAG: &[u8] = b"quorate disk 1";
/// The hash of a full group takes as long as those of so many blocks.
const GROUP_WORK: usize = 2;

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
    /// A hash over the base's digest and all written blocks: equal for equal disks, and cheap when little was written
    /// since the last one.
    pub fn digest(&self) -> Digest {
        let mut bytes = [
            DIGEST_TAG,
            &self.disk.digest,
            &self.bytes.to_le_bytes(),
            &[u8::from(self.disk.read_only)],
        ]
        .concat();
        bytes.reserve(self.groups.len() * size_of::<(u32, Digest)>());
        for (number, group) in &self.groups {
            bytes.extend_from_slice(&number.to_le_bytes());
            bytes.extend_from_slice(group.hash());
        }
        blake3::hash(&bytes).into()
    }

    /// Spends `work`, in blocks, on the next digest.
    pub(crate) fn hash_ahead(&mut self, work: &mut usize) {
        while *work > 0
            && let Some(number) = self.unhashed.pop_first()
        {
            if let Some(group) = self.groups.get(&number).filter(|group| group.hash.get().is_none()) {
                let blocks = group
                    .blocks
                    .iter()
                    .filter(|it| it.held.is_some() && it.hash.get().is_none());
                *work = work.saturating_sub(blocks.count() + GROUP_WORK);
                group.hash();
            }
        }
    }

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
