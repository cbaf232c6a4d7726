//! Finds a node's cluster settings: in a file, in a table of `node.toml`, or in the log.

use std::path::{Path, PathBuf};

use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use toml::{Table, Value};

use super::cluster::{self, ClusterFile};
use super::error::Source;
use super::{Cluster, ConfigError, LoggedSettings, SharedSettings};

/// The settings of a node's cluster.
pub(super) struct Found {
    pub cluster: Cluster,
    /// As they are written.
    pub shared: SharedSettings,
    /// Those of the host's own file.
    pub own: SharedSettings,
}

/// Which settings a node is to have.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// Those of its files, or what it has kept of the log.
    Newest,
    /// Only those of its files.
    Own,
    These(&'a SharedSettings),
}

/// Where the cluster's settings are.
#[derive(Debug)]
pub(super) enum ClusterAt {
    File(PathBuf),
    Here(Box<ClusterFile>),
}

impl Default for ClusterAt {
    fn default() -> ClusterAt {
        ClusterAt::File(PathBuf::from("cluster.toml"))
    }
}

/// By hand, because an untagged enum would lose line and key of every error inside.
impl<'de> Deserialize<'de> for ClusterAt {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ClusterAt, D::Error> {
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = ClusterAt;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("the path of a cluster file, or its contents as a table")
            }

            fn visit_str<E>(self, path: &str) -> Result<ClusterAt, E> {
                Ok(ClusterAt::File(PathBuf::from(path)))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<ClusterAt, A::Error> {
                ClusterFile::deserialize(MapAccessDeserializer::new(map)).map(|file| ClusterAt::Here(Box::new(file)))
            }
        }
        deserializer.deserialize_any(Either)
    }
}

impl ClusterAt {
    /// `node_file` has it.
    pub(super) fn read(self, node_file: &Source, state_dir: &Path, wanted: Wanted<'_>) -> Result<Found, ConfigError> {
        let (mut source, inside) = match self {
            ClusterAt::File(path) => (Source::read(&node_file.relative(&path))?, None),
            ClusterAt::Here(inside) => (node_file.clone(), Some(*inside)),
        };
        let mut whole: Table = source.table()?;
        if let Some(Value::Table(table)) = whole.remove("cluster").filter(|_| inside.is_some()) {
            whole = table;
        }
        let logged_settings = LoggedSettings::at(
            state_dir,
            whole.get("machine").and_then(Value::as_str).unwrap_or_default(),
        );
        source.fetched = logged_settings.fetched();
        let own = SharedSettings::of(whole.clone());
        let revised = match wanted {
            Wanted::Newest => logged_settings.over(&own)?,
            Wanted::Own => None,
            Wanted::These(shared) => Some(shared.clone()),
        };
        // The host's own file first: its mistakes have a line.
        let mut file = inside.map_or_else(|| source.parse(), Ok);
        // The log may have removed a host whose name is gone.
        if let Some(shared) = &revised
            && file.as_ref().err().is_none_or(ConfigError::is_unresolved)
        {
            source = source.revised(shared.on_host(&whole).to_string());
            file = source.parse();
        }
        Ok(Found {
            cluster: cluster::resolve(&source, file?)?,
            shared: revised.unwrap_or_else(|| own.clone()),
            own,
        })
    }
}
