//! Which of two stores of one machine goes on when they meet. No clock has a part in that.

use serde::{Deserialize, Serialize};

/// The first store of a machine has a generation below this. Release 0.2.0 took the Unix time, which is above it.
const FIRST_MAX: u64 = 1 << 30;
/// Each recovery adds this. The bits below are random, so that two recoveries never have the same generation.
const RECOVERY: u64 = 1 << 32;

/// A store outranks the one that it was recovered from. Of two stores after equally many recoveries, the one whose voters have changed more
/// often is higher: it has gone on with other hosts. The same holds for an old image of a disk and the store that has gone on since.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank {
    level: u64,
    epoch: u64,
    generation: u64,
}

impl Rank {
    /// Of the store of this `generation`, whose [`Epoch`](crate::Epoch) has this number.
    #[must_use]
    pub fn new(generation: u64, epoch: u64) -> Rank {
        let level = match generation {
            ..FIRST_MAX => 0,
            FIRST_MAX..RECOVERY => generation,
            _ => generation - generation % RECOVERY,
        };
        Rank {
            level,
            epoch,
            generation,
        }
    }

    /// Names the etcd cluster; 0: there is none.
    #[must_use]
    pub fn generation(self) -> u64 {
        self.generation
    }

    /// The number of its [`Epoch`](crate::Epoch).
    #[must_use]
    pub fn epoch(self) -> u64 {
        self.epoch
    }

    /// Whether both are different stores, and neither was recovered from the other.
    #[must_use]
    pub(crate) fn is_sibling(self, other: Rank) -> bool {
        self.level == other.level && self.generation != other.generation
    }

    /// The generation of a machine's first store.
    pub(crate) fn first(random: u64) -> u64 {
        1 + random % (FIRST_MAX - 1)
    }

    /// The generation of a store that is recovered from this one.
    pub(crate) fn recovered(self, random: u64) -> u64 {
        (self.generation / RECOVERY + 1).saturating_mul(RECOVERY) | (random % RECOVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_outranks_its_origin_whatever_the_epochs_and_the_random_numbers_are() {
        let released = 1_798_000_000;
        for origin in [Rank::first(u64::MAX), released, RECOVERY + 7, 2 * RECOVERY - 1] {
            let origin = Rank::new(origin, u64::MAX);
            assert!(Rank::new(origin.recovered(0), 0) > origin, "{origin:?}");
        }
        assert!(Rank::new(released + 1, 0) > Rank::new(released, 9));
        assert!(Rank::new(released, 0) > Rank::new(Rank::first(u64::MAX), 9));
        assert!(Rank::new(RECOVERY + 1, 1) > Rank::new(RECOVERY + 2, 0));
    }
}
