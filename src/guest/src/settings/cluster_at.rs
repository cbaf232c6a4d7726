//! The key `cluster` of `node.toml`: the name of a file, or its contents as a table.

use std::path::PathBuf;

use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::cluster::ClusterFile;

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
