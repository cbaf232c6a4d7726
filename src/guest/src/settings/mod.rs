//! Settings: `node.toml` (this node) and `cluster.toml` (the same file on every node), read and checked once.
//!
//! [`Settings::load`] says which are in force, by the rules of `sources`.
//! A [`Config`] is complete and consistent: defaults are filled in, relative paths are resolved against the directory of the
//! file that contains them, and ids are looked up.
//!
//! This module contains the formats of the files, their checks, the cluster's key, the digest over the settings that must
//! be equal on all nodes, and the conversions for other modules. It does not check the environment (does the TAP exist,
//! does the database answer): the code that opens these things does. `docs/reference/settings.md` lists all keys with their
//! defaults, and `tests/documents/settings.rs` compares it with this module.

pub mod apart;
mod approval;
mod checkpoint;
pub mod cloud_init;
pub mod cluster;
mod cluster_at;
mod convert;
mod digest;
mod error;
mod files;
pub mod guest;
mod guest_file;
mod kept;
mod key;
mod logged;
mod members;
mod merge;
mod moved;
mod network;
pub mod node;
mod paths;
mod peers;
pub mod screen;
mod several;
mod shared;
mod sources;
pub mod spelling;
mod taps;
mod user_data;
mod values;
pub mod web;
mod witness;

#[cfg(test)]
mod test;

pub use approval::{MOVE_APPROVAL, ROOT_KEY, ROOT_PUB};
pub use checkpoint::Checkpoints;
pub(crate) use cloud_init::CloudInit;
pub use cluster::{Cluster, ClusterNode, Detect};
pub use error::ConfigError;
pub use files::{Files, Pending, Settings};
pub(crate) use guest::DISKS_MAX;
pub use guest::{Boot, Disk, Execution, Guest, PC_CPU, PC_HARDWARE};
pub(crate) use guest::{BootDisk, Bus};
pub use guest::{CatchUp, Check, Connection};
pub(crate) use guest::{OnPowerOff, Supervision, WallClock};
pub use guest_file::{guest_keys, read_guest, read_table};
pub(crate) use key::read_key_file;
pub use key::{check_secret, create_key_file, read_node_key, read_operator_key};
pub use logged::LoggedSettings;
pub use moved::Moves;
#[cfg(test)]
pub(crate) use network::PortSettings;
#[cfg(test)]
pub(crate) use network::QUALIFIED_RULES_MAX;
pub use network::{Mode, Network, all_external, routed_prefix};
pub(crate) use network::{first_defaults, shown_rules};
pub use node::{Config, Hooks, Limits, LogFormat, LogSettings, Metrics, NeedLinks, Tap, Uplink};
pub use paths::path_text;
pub use peers::{ClusterKey, PeersConfig};
pub use screen::Vnc;
pub use shared::{
    APPROVAL, BASED_ON, Difference, Hardware, LOCAL_KEYS, Revised, SharedSettings, by_hash, each_path, hash_in,
};
pub use sources::{Edit, EditState};
pub use taps::usual_taps;
#[cfg(test)]
pub(crate) use values::Blake3;
pub(crate) use values::Bounded;
#[cfg(test)]
pub(crate) use values::NicModel;
pub use values::{Egress, Mac, Release, Store};
pub use web::Web;
pub use witness::Witness;
