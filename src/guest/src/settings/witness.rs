//! `witness.toml`: all settings of a host that has only a member of the built-in store.

use std::path::{Path, PathBuf};

use quorate_store::etcd::url::Url;
use serde::Deserialize;
use toml::Spanned;

use super::cluster::check_name;
use super::error::Source;
use super::{ConfigError, Store};

/// A witness's settings, checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Witness {
    /// Its name in the store's URL.
    pub name: String,
    /// The machine that the store is for.
    pub machine: String,
    /// The store.
    pub store: Url,
    /// Where it keeps its files.
    pub state_dir: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct WitnessFile {
    witness: Spanned<String>,
    machine: Spanned<String>,
    store: Store,
    state_dir: PathBuf,
}

impl Witness {
    /// What its file is called.
    pub const FILE: &str = "witness.toml";

    /// The witness's file, if `file` is one, or is missing beside one.
    #[must_use]
    pub fn file_for(file: &Path) -> Option<PathBuf> {
        Some(file.with_file_name(Witness::FILE)).filter(|it| it.exists() && (it == file || !file.exists()))
    }

    /// Reads a `witness.toml`.
    ///
    /// # Errors
    /// Names the file, the line and the key, and what to do.
    pub fn load(path: &Path) -> Result<Witness, ConfigError> {
        let source = Source::read(path)?;
        let file: WitnessFile = source.parse()?;
        check_name(&source, &file.machine, "machine")?;
        match file.store.relative_to(|path| source.secret(path)) {
            Store::Etcd(store) if store.position(file.witness.get_ref()).is_some() => Ok(Witness {
                name: file.witness.into_inner(),
                machine: file.machine.into_inner(),
                state_dir: source.relative(&file.state_dir),
                store,
            }),
            _ => {
                let (what, fix) = ("`store` has no such member", "copy `store` from a node's cluster.toml");
                Err(source.wrong(&file.witness, "witness", what, fix))
            }
        }
    }
}
