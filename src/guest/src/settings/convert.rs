//! Converts a [`Config`] into the settings of the other modules.

use std::time::Duration;

use quorate_protocol::log::Keys;
use quorate_protocol::log::signing::NodeKey;
use quorate_protocol::replica::{Detect, Settings};

use super::key::read_node_key;
use super::values::Release;
use super::{Config, ConfigError};
use crate::settings::{ClusterKey, PeersConfig};

/// A follower reads the database at least this often: twice within the time in which it must confirm the log by default.
const WATCH_EVERY: Duration = Duration::from_millis(750);

impl Config {
    /// This node's key and those of the others. `log`: the chain hash of the log's first entry.
    ///
    /// # Errors
    /// A key cannot be read, or this node's is not the one that `cluster.toml` lists.
    pub fn keys(&self, log: [u8; 32]) -> Result<Keys, ConfigError> {
        let public = self.cluster.public_keys()?;
        let listed = &self.cluster.node(self.me).keys;
        let own = match &self.key_file {
            Some(file) if !listed.is_empty() => {
                let own = read_node_key(file)?;
                if !listed.contains(&own.public()) {
                    return Err(ConfigError::Key {
                        file: file.clone(),
                        what: format!(
                            "it belongs to the public key {}, which is not that of node {}",
                            own.public(),
                            self.node
                        ),
                        fix: "write this public key into cluster.toml on every host, or use the right file",
                    });
                }
                own
            }
            _ => {
                let ClusterKey(key) = self.cluster.key()?;
                NodeKey::derived(&key, self.me)
            }
        };
        Ok(Keys::new((self.me, own), public, log).with_removed(self.cluster.removed()))
    }

    /// Settings of the replica. `seed`: random, for append ids.
    #[must_use]
    pub fn replica(&self, incarnation: u64, seed: u64, keys: Keys) -> Settings {
        let (timing, detect) = (&self.cluster.timing, &self.cluster.detect);
        let size = |value: u64| usize::try_from(value).expect("bounded far below 32 bits");
        Settings {
            me: self.me,
            nodes: u16::try_from(self.cluster.nodes.len()).expect("the number of nodes is bounded"),
            incarnation,
            lease: Duration::from_millis(timing.lease_ms.get()),
            lead_max: Duration::from_millis(timing.lead_max_ms.get()),
            cpus_per_core: self.cluster.guest.cpus_per_core(),
            confirm_max: Duration::from_millis(timing.confirm_max_ms.get()),
            lag_max: Duration::from_millis(timing.lag_max_ms.get()),
            watch_every: WATCH_EVERY,
            entry_bytes_max: size(self.limits.entry_bytes_max.get()),
            pending_max: size(self.limits.pending_max.get()),
            transparent: self
                .cluster
                .networks
                .iter()
                .map(|network| network.translation().is_none())
                .collect(),
            checkpoint_every: self.cluster.checkpoint.every(),
            detect: Detect {
                enabled: detect.enabled,
                status_max: Duration::from_millis(detect.status_max_ms.get()),
                heartbeat_max: Duration::from_millis(detect.heartbeat_max_ms.get()),
            },
            apart: self.cluster.apart.into(),
            votes_urgent: self.cluster.release() == Release::Vote,
            seed,
            keys: Some(keys),
            operators: self.cluster.operators.clone(),
        }
    }

    /// Settings of the peer links. `digest`: of [`Cluster::digest`](super::Cluster::digest); `engine`: the engine's id.
    ///
    /// # Errors
    /// If the cluster's key cannot be read.
    pub fn peers(
        &self,
        incarnation: u64,
        digest: [u8; 32],
        keys: Keys,
        engine: &str,
    ) -> Result<PeersConfig, ConfigError> {
        let nodes = self.cluster.current_nodes().map(|(id, node)| (id, node.peer)).collect();
        Ok(PeersConfig {
            me: self.me,
            incarnation,
            listen: self.listen,
            nodes,
            key: self.cluster.key()?,
            machine: self.cluster.machine.clone(),
            digest,
            log: keys.log(),
            keys,
            addresses: Vec::new(),
            engine: engine.to_owned(),
            processor: machine::host_processor().into_iter().map(str::to_owned).collect(),
            silence_max: PeersConfig::SILENCE_MAX,
        })
    }
}
