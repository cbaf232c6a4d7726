//! Puts each node into a city of its own: every packet between two nodes, and every byte to the database and back, takes its time.
//!
//! The kernel's own delay (netem) is not everywhere, so threads hold the packets and bytes back.

mod database;
mod network;

use std::io;
use std::path::Path;
use std::time::Duration;

pub use network::Network;

use super::topology::{Topology, node};

/// How far things are from each other, there and back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Distances {
    /// Two nodes.
    pub between: Duration,
    /// Each node and the database. A commit's way to the quorum is part of this.
    pub database: Vec<Duration>,
}

impl Distances {
    /// Cities that are `between` apart. The database's leader is in the last one, and needs the answer of another city for each commit.
    #[must_use]
    pub fn of_cities(nodes: usize, between: Duration) -> Distances {
        let database = (0..nodes).map(|index| if index + 1 == nodes { between } else { 2 * between });
        let database = database.collect();
        Distances { between, database }
    }

    /// Makes it so, before the nodes start. `store` is a PostgreSQL behind a Unix socket; the new sockets go into `directory`.
    /// Returns the network between the nodes, and the URL of the store for each of them.
    pub(super) fn build(
        &self,
        topology: &Topology,
        store: &str,
        directory: &Path,
    ) -> io::Result<(Network, Vec<String>)> {
        let far = |(index, distance): (usize, &Duration)| {
            database::delay(store, &directory.join(format!("db-{}", node(index))), *distance / 2)
        };
        let stores = self.database.iter().enumerate().map(far).collect::<io::Result<_>>()?;
        Ok((Network::start(topology, self.between / 2)?, stores))
    }
}
