//! The VM generation ID. A new one tells the guest that it has gone back in time, or is a copy.

use crate::boot::acpi::generation::EVENT;

/// Every field is state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Generation {
    id: u128,
    /// See [`crate::Machine::enter_era`].
    pub era: u64,
    /// The guest has not acknowledged the last change.
    pub has_news: bool,
}

fn derived(from: &[u8]) -> u128 {
    let hash = blake3::derive_key("quorate generation id 1", from);
    u128::from_le_bytes(std::array::from_fn(|at| hash[at]))
}

impl Generation {
    pub(crate) fn first(seed: &[u8; 32]) -> Generation {
        Generation {
            id: derived(seed),
            era: 0,
            has_news: false,
        }
    }

    /// The next one. Copies of a machine must give different `entropy`.
    pub(crate) fn renewed(self, entropy: &[u8]) -> Generation {
        Generation {
            id: derived(&[&self.id.to_le_bytes(), entropy].concat()),
            has_news: true,
            ..self
        }
    }

    /// The bytes from `offset` of its page on.
    pub(super) fn read(self, offset: u32) -> u32 {
        self.id.checked_shr(8 * offset).unwrap_or(0) as u32
    }

    /// Its bit among the general-purpose events.
    pub(super) fn status(self) -> u8 {
        u8::from(self.has_news) << EVENT
    }

    /// The guest writes `ones` to those.
    pub(super) fn acknowledge(&mut self, ones: u8) {
        self.has_news &= ones >> EVENT & 1 == 0;
    }

    pub(super) fn save(self) -> [u64; 4] {
        [self.id as u64, (self.id >> 64) as u64, self.era, self.has_news.into()]
    }

    pub(super) fn restored([low, high, era, has_news]: [u64; 4]) -> Generation {
        Generation {
            id: u128::from(high) << 64 | u128::from(low),
            era,
            has_news: has_news != 0,
        }
    }
}
