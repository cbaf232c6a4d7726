//! Settings: `node.toml` (this node) and `cluster.toml` (the same file on every node), read and checked once.
//!
//! A [`Config`] is complete and consistent: defaults are filled in, relative paths are resolved against the directory of the
//! file that contains them, and ids are looked up.
//!
//! This module contains the formats of the files, their checks, the cluster's key, the digest over the settings that must
//! be equal on all nodes, and the conversions for other modules. It does not check the environment (does the TAP exist,
//! does the database answer): the code that opens these things does. `docs/reference/settings.md` lists all keys with their
//! defaults, and `tests/documents/settings.rs` compares it with this module.

pub mod apart;
mod checkpoint;
pub mod cloud_init;
pub mod cluster;
mod cluster_at;
mod convert;
mod digest;
mod error;
pub mod guest;
mod guest_file;
mod key;
mod logged;
mod merge;
mod moved;
mod network;
pub mod node;
mod paths;
mod peers;
mod port;
pub mod screen;
mod several;
mod shared;
pub mod spelling;
mod user_data;
mod values;
pub mod web;
mod witness;

#[cfg(test)]
mod test;

use std::path::Path;

use quorate_store::etcd::url::Member;

pub use cloud_init::CloudInit;
pub use cluster::{Checkpoints, Cluster, ClusterNode, Detect, Timing};
pub use digest::ClusterDigest;
pub use error::ConfigError;
pub(crate) use guest::DISKS_MAX;
pub use guest::{Boot, BootDisk, Bus, Disk, Execution, Guest, Media, PC_CPU, PC_HARDWARE};
pub use guest_file::{guest_keys, read_guest, read_table};
pub use key::{check_secret, create_key_file, read_key_file, read_node_key, read_operator_key};
pub use logged::{Hardware, LoggedSettings, Revised};
pub use moved::Moves;
#[cfg(test)]
pub(crate) use network::QUALIFIED_RULES_MAX;
pub use network::{Mode, Network, all_external, routed_prefix};
pub(crate) use network::{first_defaults, shown_rules};
pub use node::{Config, Hooks, Limits, LogFormat, LogSettings, Metrics, NeedLinks, Tap, Uplink};
#[doc(hidden)]
pub use paths::path_text;
pub use peers::{ClusterKey, PeersConfig};
pub use screen::Vnc;
pub use shared::{Difference, LOCAL_KEYS, SharedSettings, by_hash, each_path, hash_in};
pub use values::{Blake3, Bounded, Egress, Mac, NicModel, Release, Store};
pub use web::Web;
pub use witness::Witness;

// Names of release 0.2.0.
pub use LoggedSettings as Revisions;

use cluster_at::Wanted;
use error::Source;

impl Config {
    /// Reads `node.toml` at `path` and the cluster file it names. The result has what the node has learned since: newer settings from
    /// the log ([`LoggedSettings`]), and another store ([`Moves`]).
    ///
    /// # Errors
    /// Names the file, the line and the key, and what to do.
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        Config::load_as_written(path)?.in_present_store()
    }

    /// The same with the store that the files name.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn load_as_written(path: &Path) -> Result<Config, ConfigError> {
        Config::read(path, Wanted::Newest)
    }

    /// The same as [`Config::load`] with these `shared` settings, which somebody on this host has written.
    ///
    /// # Errors
    /// See [`Config::load`].
    pub fn load_with(path: &Path, shared: &SharedSettings) -> Result<Config, ConfigError> {
        Config::read(path, Wanted::These(shared))?.in_present_store()
    }

    /// The same with settings that come from another host. This one has run with `self`.
    ///
    /// # Errors
    /// Also that they name a file which this host's settings do not.
    pub fn revised(&self, path: &Path, shared: &SharedSettings) -> Result<Config, ConfigError> {
        let config = Config::load_with(path, shared)?;
        let first = self.logged_settings().first().unwrap_or_default();
        let on_host = SharedSettings(shared.on_host(&config.own.0));
        on_host
            .check_paths(&[&config.own, &self.shared, &first])
            .map(|()| config)
    }

    /// What this host keeps of the settings in the log.
    #[must_use]
    pub fn logged_settings(&self) -> LoggedSettings {
        LoggedSettings::at(&self.state_dir, &self.cluster.machine)
    }

    /// The former name of [`Self::logged_settings`].
    #[must_use]
    pub fn revisions(&self) -> LoggedSettings {
        self.logged_settings()
    }

    /// [`Config::load`] returns these settings from now on. The node has run with those `before`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn keep(&self, before: &Config) -> std::io::Result<()> {
        self.logged_settings()
            .keep((&before.own, &self.own), &before.shared, &self.shared)
    }

    /// Goes on with `store`. If that is the built-in one, its members follow the nodes and the witnesses of these settings.
    #[doc(hidden)]
    pub fn use_store(&mut self, store: Store) {
        self.cluster.use_store(store);
        let former = self.cluster.witnesses();
        if let (Store::Etcd(url), Some(witnesses)) = (&mut self.cluster.store, self.shared.witnesses()) {
            url.members.retain(|it| !former.contains(it));
            url.members
                .extend(witnesses.iter().map(|(name, peer)| Member::beside(name, *peer)));
        }
    }

    /// The settings for a service that runs as root. With `settings_from_log = false`, nothing in `state_dir` changes them.
    ///
    /// # Errors
    /// See [`Config::load`].
    #[doc(hidden)]
    pub fn load_as_root(path: &Path) -> Result<Config, ConfigError> {
        match Source::read(path)?.parse::<node::NodeFile>()?.settings_from_log {
            Some(false) => Config::read(path, Wanted::Own),
            _ => Config::load(path),
        }
    }

    fn read(path: &Path, wanted: Wanted<'_>) -> Result<Config, ConfigError> {
        let source = Source::read(path)?;
        let file: node::NodeFile = source.parse()?;
        let mut config = node::resolve(&source, file, wanted)?;
        if let Some(web) = &mut config.cluster.web {
            path.clone_into(&mut web.node_file);
        }
        Ok(config)
    }

    fn in_present_store(mut self) -> Result<Config, ConfigError> {
        let (moves, written) = (Moves::of(&self), self.cluster.store.clone());
        let moved = moves.in_force(&written)?.map(|notice| moves.store(&notice));
        self.use_store(moved.transpose()?.unwrap_or(written));
        Ok(self)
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
