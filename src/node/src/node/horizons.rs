//! Carries the horizons of open grants between the replica, the links and the executor.

use quorate_host::clock;
use quorate_protocol::log::Log;
use quorate_protocol::replica::{Event, HorizonAction};
use quorate_store::Store;
use quorate_store::heartbeats::Heartbeats;
use tokio::sync::watch::Receiver;

use super::{Node, Stop};
use crate::peers::Announced;

impl<L: Log + Store + Heartbeats> Node<L> {
    /// A peer has announced a horizon.
    pub(super) fn hear_horizon(&mut self, horizons: &mut Receiver<Announced>) -> Result<(), Stop> {
        if let Some((node, horizon)) = *horizons.borrow_and_update() {
            self.replica.hear_horizon(node, horizon);
        }
        self.handle(Event::Tick)
    }

    /// Call this after the replica's other actions.
    pub(super) fn follow_horizons(&mut self) -> Result<(), Stop> {
        for action in self.replica.take_horizon_actions() {
            match action {
                HorizonAction::Announce(horizon) => self.peers.broadcast_horizon(horizon),
                HorizonAction::Run(horizon) => {
                    if let Some(open) = self.replica.cluster_state().open_grant() {
                        let until = open.after(horizon.repeats);
                        self.statistics.committed_time = until;
                        self.health.repeated(until);
                        self.events.repeated(until);
                    }
                    self.executor.repeat(horizon, clock::mono_ns())?;
                }
            }
        }
        Ok(())
    }
}
