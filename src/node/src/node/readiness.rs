//! What a node's readiness depends on at its edges, and what follows from it: the gate, the carriers, and what systemd is told.

use quorate_protocol::log::Log;
use quorate_protocol::replica::{Event, Readiness};
use quorate_store::Store;
use quorate_store::heartbeats::Heartbeats;
use tracing::{error, info, warn};

use super::{Node, Stop, transitions};
use crate::admin::NodeState;

impl<L: Log + Store + Heartbeats> Node<L> {
    /// Tells the replica whether clients can find and reach this node. `is_quiet`: the guest gets no input.
    pub(super) fn look_at_edges(&mut self, is_quiet: bool) -> Result<(), Stop> {
        self.look_at_reach(!is_quiet);
        let fit = self.can_be_found() && !self.reach.has_fault();
        self.set_edge_fit(fit)?;
        // The readiness stays the same when an uplink fails beside the probes.
        let waits = self.waits_for_probes();
        if std::mem::replace(&mut self.reach.has_waited, waits) != waits {
            self.set_carrier(self.is_ready());
        }
        Ok(())
    }

    pub(super) fn set_edge_fit(&mut self, fit: bool) -> Result<(), Stop> {
        if fit == self.edge_fit {
            return Ok(());
        }
        self.edge_fit = fit;
        match fit {
            true => info!("the uplink and the TAPs are up"),
            false if self.reach.has_fault() => {}
            false => info!("an uplink or a TAP is down"),
        }
        self.handle(Event::Edge { fit })
    }

    /// The carrier is the node's readiness as routing daemons see it.
    pub(super) fn readiness(&mut self, readiness: Readiness) {
        let (own, readiness) = (readiness, self.upgrade.excuse(readiness));
        if !readiness.may_emit() {
            self.gate.set_ready(false); // first the gate: nothing leaves after this line
        }
        self.set_carrier(readiness == Readiness::Ready);
        if readiness.may_emit() {
            self.gate.set_ready(true);
        }
        transitions::log_readiness(own);
        let state = NodeState::from(readiness);
        self.watched.tell(readiness == Readiness::Ready, &state.to_string());
        match readiness {
            Readiness::Split => self.split(),
            Readiness::DatabaseBehind => {
                error!("another node has executed entries that the database lacks: this node stops serving")
            }
            _ => {}
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.upgrade.excuse(self.replica.readiness()) == Readiness::Ready
    }

    /// Raise or drop the carriers of a node that is ready, or not.
    pub(super) fn set_carrier(&mut self, ready: bool) {
        let takes_in = ready || self.drain.still_serves() || self.waits_for_probes();
        match self.edges.set_carrier(takes_in, ready && self.drain.announces()) {
            Ok(()) => self.health.carrier = ready,
            Err(error) => warn!(%error, "the TAP's carrier cannot be set"),
        }
    }
}
