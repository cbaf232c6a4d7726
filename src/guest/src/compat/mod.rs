//! Released types that have complete successors, and the functions that return or change them. The product uses none of this.

pub mod config;
pub(crate) mod import;
mod methods;
mod types;

use std::path::PathBuf;

use machine::Definition;
use machine::disk::Disk;
use machine::whole::{self, AsWhole};
use quorate_protocol::log::{Entry, Log};
use quorate_store::Changes;

use crate::checkpoint::{LoadError, Trust};
use crate::copy::builder::Here;
use crate::copy::load::{WholeLoader, WithCopy};
use crate::copy::{Directory, LocalCopy};
use crate::files::images::GuestFiles;
use crate::replay::Rebuilt;
use crate::replay::fork::{ForkError, Plan, create};
use crate::state::{DeviceConfig, NetworkConfig};
use types::{Cluster, Config};

impl GuestFiles {
    /// The machine that the settings describe, in the log that `genesis` begins.
    #[must_use]
    pub fn definition(&self, cluster: &Cluster, genesis: &Entry) -> Definition {
        self.whole_definition(&cluster.whole(), genesis).into()
    }
}

impl LocalCopy {
    /// `definition` with disks that write into this copy's file.
    #[must_use]
    pub fn fit(&self, definition: &Definition) -> Definition {
        self.fitted(&definition.whole()).into()
    }
}

impl DeviceConfig {
    /// `fixed`: the digest of all other settings.
    #[must_use]
    pub fn new(
        fixed: [u8; 32],
        (disks, added): (&[Disk], &[machine::Added]),
        macs: &[[u8; 6]],
        networks: &[NetworkConfig],
    ) -> DeviceConfig {
        match disks {
            [disks @ .., cd] if cd.is_cd() => DeviceConfig::of(fixed, (disks, Some(cd), added), macs, networks),
            _ => DeviceConfig::of(fixed, (disks, None, added), macs, networks),
        }
    }
}

/// Makes `cluster`, which supplies a guest with this `device_config`, describe just this guest.
pub fn narrow(cluster: &mut Cluster, device_config: &DeviceConfig) {
    cluster.edit(|it| it.narrow(device_config));
}

/// Gives the guest's NICs the networks of its `device_config`, whatever `cluster` says.
pub fn follow_networks(cluster: &mut Cluster, device_config: &DeviceConfig) {
    cluster.edit(|it| it.follow_networks(device_config));
}

/// A fork that is ready to be run.
#[derive(Debug)]
pub struct Forked {
    /// Its node's settings, as a node reads them.
    pub config: Config,
    /// Where they are.
    pub config_file: PathBuf,
    /// The first entry of its log.
    pub genesis: Entry,
}

/// Makes a fork of the machine of `cluster` at the rebuilt moment. The original machine stays as it is.
///
/// # Errors
/// The name is taken, the directory exists, or one of the two cannot be written. Then no directory is left behind.
pub fn fork(rebuilt: &mut Rebuilt, cluster: &Cluster, plan: &Plan) -> Result<Forked, ForkError> {
    create(rebuilt, &cluster.whole(), plan).map(|it| Forked {
        config: it.config.into(),
        config_file: it.config_file,
        genesis: it.genesis,
    })
}

/// Where a guest comes from.
pub struct Loader<'a, S> {
    /// The node's.
    pub directory: &'a Directory,
    /// The machine's.
    pub store: &'a S,
    /// As the settings have it.
    pub definition: &'a Definition,
    /// The same.
    pub networks: &'a [NetworkConfig],
    /// Whose votes make a checkpoint of the database count.
    pub trust: Trust<'a>,
}

impl<S: Changes + Log> Loader<'_, S> {
    /// The guest at the newest checkpoint, be it the copy's or the database's.
    pub async fn newest(&self) -> Result<Option<WithCopy>, LoadError> {
        self.with(&self.definition.whole()).newest().await
    }

    /// The guest at the database's newest checkpoint, which another version may have stored; and whether this one computes its digest.
    pub async fn of_any_version(&self) -> Result<Option<(WithCopy, bool)>, LoadError> {
        self.with(&self.definition.whole()).of_any_version().await
    }

    fn with<'a>(&'a self, definition: &'a whole::Definition) -> WholeLoader<'a, S, Here> {
        WholeLoader {
            builder: Here,
            directory: self.directory,
            store: self.store,
            definition,
            networks: self.networks,
            trust: self.trust,
        }
    }
}
