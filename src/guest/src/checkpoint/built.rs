//! What a loader needs of the guest that it has built, which may be in another process.

use quorate_protocol::log::StateDigest;
use quorate_protocol::replica::cluster_state::ClusterState;

use crate::state::Guest;

/// Each method is that of a [`Guest`].
pub trait Built {
    /// See [`Guest::current_digest`].
    fn current_digest(&mut self) -> StateDigest;

    /// See [`Guest::chain`].
    fn chain(&self) -> [u8; 32];

    /// See [`Guest::cluster_state`].
    fn cluster_state(&self) -> &ClusterState;
}

impl Built for Guest {
    fn current_digest(&mut self) -> StateDigest {
        Guest::current_digest(self)
    }

    fn chain(&self) -> [u8; 32] {
        Guest::chain(self)
    }

    fn cluster_state(&self) -> &ClusterState {
        Guest::cluster_state(self)
    }
}
