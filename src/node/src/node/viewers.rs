//! The node's side of the guest's seats: viewers' input becomes this node's offers, and the executor takes their pictures.

use quorate_guest::settings::Config;
use quorate_protocol::log::{Entry, Payload, SeatInput};
use quorate_protocol::replica::Event;
use quorate_protocol::replica::cluster_state::ClusterState;
use tokio::sync::mpsc;

use super::NodeError;
use super::executor::Executor;
use crate::screen::{Seats, Server, Tls};

/// Viewers wait while so many control inputs do. So they never take the room of votes, and none of their keys is refused.
const PENDING_MAX: u64 = 64;

/// The main loop's end. A guest without a screen has no seats, and no server.
pub(super) struct Viewers {
    seats: Seats,
    inputs: mpsc::Receiver<SeatInput>,
    pending_max: usize,
    /// This node's settings list operators, who may not be in force yet.
    lists_operators: bool,
    server: Option<Server>,
}

impl Viewers {
    /// Begins to serve VNC.
    pub(super) async fn start(config: &Config, cluster_state: &ClusterState) -> Result<Viewers, NodeError> {
        let count = config.cluster.guest.screen.map_or(0, |screens| screens.seats);
        let (seats, inputs) = Seats::new(&config.cluster.machine, count);
        let mut viewers = Viewers {
            seats,
            inputs,
            pending_max: PENDING_MAX.min(config.limits.pending_max.get().div_ceil(2)) as usize,
            lists_operators: !config.cluster.operators.is_empty(),
            server: None,
        };
        viewers.lock(cluster_state);
        if count > 0 {
            let network = config
                .vnc
                .as_ref()
                .map(|vnc| Tls::load(vnc).map(|tls| (vnc.listen, tls)));
            let server = Server::start(&viewers.seats, &config.state_dir, network.transpose()?).await;
            let what = "listen for VNC viewers".into();
            viewers.server = Some(server.map_err(|error| NodeError::Io { what, error })?);
        }
        Ok(viewers)
    }

    pub(super) fn seats(&self) -> Option<Seats> {
        self.server.as_ref().map(|_| self.seats.clone())
    }

    /// Also if there are none.
    pub(super) fn for_executor(&self) -> Seats {
        self.seats.clone()
    }

    /// Whether the input of a person may join so many `pending` control inputs.
    pub(super) fn has_room(&self, pending: usize) -> bool {
        pending < self.pending_max
    }

    /// The next input, or (`None`) a new viewer. So many control inputs are `pending`. Cancel safe.
    pub(super) async fn next(&mut self, pending: usize) -> Option<SeatInput> {
        if self.server.is_none() {
            return std::future::pending().await;
        }
        tokio::select! {
            Some(input) = self.inputs.recv(), if pending < self.pending_max => Some(input),
            () = self.seats.arrival() => None,
        }
    }

    /// The event for what [`Viewers::next`] returned.
    pub(super) fn take(&self, input: Option<SeatInput>, executor: &Executor) -> Event {
        match input {
            Some(input) if !self.seats.are_locked() => return Event::Local(Payload::Seat(input)),
            Some(_) => {}
            None => executor.wake(),
        }
        Event::Tick
    }

    /// `entry` is committed. If it has a key, a viewer here waits for the executor.
    pub(super) fn committed(&self, entry: &Entry, cluster_state: &ClusterState, executor: &mut Executor) {
        self.lock(cluster_state);
        if self.seats.are_watched() && entry.seats_used().next().is_some() {
            executor.hurry();
        }
    }

    /// This only spares the log: the roll of every node decides what counts.
    fn lock(&self, cluster_state: &ClusterState) {
        let in_force = cluster_state.operators().in_force();
        self.seats.set_locked(self.lists_operators || !in_force.is_empty());
    }
}
