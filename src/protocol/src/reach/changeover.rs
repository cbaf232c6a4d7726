//! Decides when a host takes no part in the probes, because the guest has got other addresses.
//!
//! Each host makes the routes for these after its own node has executed the cutover. Until all have, a probe may have an address that its
//! target does not route yet, or any more, and would blame a sound host.

use crate::replica::Mono;

/// A host that takes longer for its routes is not reached by clients either.
const PAUSE_NS: u64 = 3_000_000_000;

/// See the module's documentation.
#[derive(Debug)]
pub struct Changeover<Address> {
    agreed: Vec<Address>,
    ends_at: Mono,
}

impl<Address> Default for Changeover<Address> {
    fn default() -> Self {
        Changeover {
            agreed: Vec::new(),
            ends_at: Mono::default(),
        }
    }
}

impl<Address: Clone + PartialEq> Changeover<Address> {
    /// The log names the `agreed` addresses; none: the node has not said which. Returns whether the host neither probes
    /// nor reports at `now`.
    pub fn pauses(&mut self, agreed: &[Address], now: Mono) -> bool {
        if !agreed.is_empty() && self.agreed != agreed {
            if !self.agreed.is_empty() {
                self.ends_at = now + PAUSE_NS;
            }
            self.agreed = agreed.to_vec();
        }
        now < self.ends_at
    }
}
