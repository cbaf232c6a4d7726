//! Settings: `node.toml` (this node) and `cluster.toml` (the same file on every node), read and checked once.
//!
//! A [`Config`] is complete and consistent: defaults are filled in, relative paths are resolved against the directory of the
//! file that contains them, and ids are looked up.
//!
//! This module contains the formats of the files, their checks, the cluster's key, the digest over the settings that must
//! be equal on all nodes, and the conversions for other modules. It does not check the environment (does the TAP exist,
//! does the database answer): the code that opens these things does. `docs/settings.md` lists all keys with their
//! defaults, and `tests/documents/settings.rs` compares it with this module.

pub mod apart;
pub mod cloud_init;
pub mod cluster;
mod convert;
mod digest;
mod error;
pub mod guest;
mod key;
mod moved;
mod network;
pub mod node;
mod peers;
pub mod screen;
mod several;
mod values;
pub mod web;
mod witness;

#[cfg(test)]
mod test;

use std::path::Path;

pub use cloud_init::CloudInit;
pub use cluster::{Checkpoints, Cluster, ClusterNode, Detect, Timing};
pub use digest::ClusterDigest;
pub use error::ConfigError;
pub use guest::{Boot, Disk, Execution, Guest};
pub use key::{check_secret, create_key_file, read_key_file, read_node_key, read_operator_key};
pub use moved::Moves;
#[cfg(test)]
pub(crate) use network::QUALIFIED_RULES_MAX;
pub use network::{Mode, Network, all_external, routed_prefix};
pub(crate) use network::{first_defaults, shown_rules};
pub use node::{Config, Hooks, Limits, LogFormat, LogSettings, Metrics, NeedLinks, Tap, Uplink};
pub use peers::{ClusterKey, PeersConfig};
pub use screen::Vnc;
pub use values::{Blake3, Bounded, Egress, Mac, Release, Store};
pub use web::Web;
pub use witness::Witness;

use error::Source;

/// A settings file is a page; what is longer is not one.
const FILE_BYTES_MAX: u64 = 1 << 20;

impl Config {
    /// Reads `node.toml` at `path` and the cluster file it names. If the node has left the store that they name, the result has the
    /// present one ([`Moves`]).
    ///
    /// # Errors
    /// Names the file, the line and the key, and what to do.
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        let mut config = Config::load_as_written(path)?;
        let moves = Moves::of(&config);
        if let Some(notice) = moves.in_force(&config.cluster.store)? {
            config.cluster.store = moves.store(&notice)?;
        }
        Ok(config)
    }

    /// The same with the store that they name.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn load_as_written(path: &Path) -> Result<Config, ConfigError> {
        let source = Source::read(path)?;
        let file: node::NodeFile = source.parse()?;
        let mut config = node::resolve(&source, file)?;
        if let Some(web) = &mut config.cluster.web {
            path.clone_into(&mut web.node_file);
        }
        Ok(config)
    }
}

impl Cluster {
    /// Reads a `cluster.toml`.
    ///
    /// # Errors
    /// Names the file, the line and the key, and what to do.
    pub fn load(path: &Path) -> Result<Cluster, ConfigError> {
        let source = Source::read(path)?;
        let file: cluster::ClusterFile = source.parse()?;
        cluster::resolve(&source, file)
    }
}
