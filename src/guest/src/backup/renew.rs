//! Restores a backup under another name, or with other addresses. Its log has both, so the machine begins a new one.
//!
//! The guest is rebuilt on this host, with its disks in a spill file. It keeps all but the NAT's flows, and gets other random numbers.

use machine::state::parts::BLOCK_BYTES;
use quorate_host::{build, clock};
use quorate_protocol::log::signing::NodeKey;
use quorate_protocol::log::{AgreedTime, Entry, Index, Keys, NodeId};
use quorate_store::AnyLog;
use quorate_store::checkpoints::unpack;

use super::manifest::Checkpoint;
use super::{BackupError, Backups, Manifest, damaged};
use crate::checkpoint::load;
use crate::convert::{ConvertError, NewLog};
use crate::files::images::{GuestFiles, networks};
use crate::settings::{Cluster, Config, ConfigError};
use crate::state::{Guest, GuestAssembly, GuestError};

/// Why a backup does not begin a new log.
#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    /// The backup, or the store.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The settings, or the guest's files.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// This program cannot build the guest.
    #[error("the guest of the backup cannot be built: {0}")]
    Guest(#[from] GuestError),
}

impl Backups {
    /// Writes the machine of `manifest`, whose settings were `original`, into the empty `store` as that of `config`. `signers`: the keys
    /// of all its nodes. `read` is told of further bytes.
    ///
    /// # Errors
    /// See [`RenewError`].
    pub async fn restore_as(
        &self,
        (manifest, original): (&Manifest, &Cluster),
        (config, signers): (&Config, Vec<NodeKey>),
        store: &AnyLog,
        read: impl Fn(u64),
    ) -> Result<(), RenewError> {
        let mut guest = self.rebuild(
            manifest,
            original,
            &GuestFiles::open_with(original, &config.state_dir)?,
            read,
        )?;
        let (cluster, present) = (&config.cluster, guest.present_device_config());
        let files = GuestFiles::open_with(cluster, &config.state_dir)?;
        let (start, id) = (
            AgreedTime(clock::wall_ns()).max(guest.time()),
            uuid::Uuid::new_v4().as_u128(),
        );
        let devices = files.device_config(cluster, present).encode();
        let genesis =
            Entry::begin(cluster.digest(files.hashes()).digest, start, id).outlining(build::version().clone(), devices);
        let definition = files.definition(cluster, &genesis);
        let stopped_at = guest.time().0.saturating_add_signed(guest.cluster_state().ahead_ns());
        let machine = guest.machine_mut().transplant(&definition).map_err(GuestError::from)?;
        drop(guest);
        let public = cluster.public_keys()?;
        let keys = (0..)
            .map(NodeId)
            .zip(signers)
            .map(|own| Keys::new(own, public.clone(), genesis.chain.0))
            .collect();
        let written = async {
            NewLog::new(
                cluster,
                (genesis, &definition),
                keys,
                (machine, start.0.saturating_sub(stopped_at)),
            )?
            .write(store, cluster, &definition)
            .await
        };
        written.await.map_err(|error| match error {
            ConvertError::Log(error) => BackupError::Log(error).into(),
            ConvertError::Guest(error) => error.into(),
            other => damaged(&self.path, other).into(),
        })
    }

    /// The guest after the backup's last entry.
    pub(super) fn rebuild(
        &self,
        manifest: &Manifest,
        cluster: &Cluster,
        files: &GuestFiles,
        read: impl Fn(u64),
    ) -> Result<Guest, RenewError> {
        let [genesis, first, _] = self.ends(manifest)?;
        files.check(cluster, &genesis)?;
        let (definition, networks) = (files.definition(cluster, &genesis), networks(cluster));
        let mut guest = match &manifest.checkpoint {
            None => Guest::new(&definition, &networks, files.saved(), &genesis)?,
            Some(checkpoint) => {
                let description =
                    unpack(&self.read(&checkpoint.description)?).map_err(|what| damaged(&self.path, what))?;
                self.assemble(
                    GuestAssembly::new(&definition, &networks, &description)?,
                    (checkpoint, first.index),
                    read,
                )?
            }
        };
        for entry in self.entries(manifest).skip_while(|entry| entry.index <= first.index) {
            guest.check_supply().map_err(GuestError::from)?;
            guest.apply(&entry);
        }
        match guest.applied() == manifest.entry {
            true => Ok(guest),
            false => Err(damaged(&self.path, "the log of the backup cannot be read to its end").into()),
        }
    }

    fn assemble(
        &self,
        mut assembly: GuestAssembly,
        (checkpoint, index): (&Checkpoint, Index),
        read: impl Fn(u64),
    ) -> Result<Guest, RenewError> {
        for (space, position, id) in &checkpoint.chunks {
            for (place, bytes) in self.chunks.get(id)?.placed(*space, *position) {
                load::put(&mut assembly, (place, Some(bytes)), index).map_err(|error| damaged(&self.path, error))?;
                read(BLOCK_BYTES as u64);
            }
        }
        let mut guest = assembly.finish()?;
        let found = guest.current_digest();
        match (found.index, found.digest) == (index, checkpoint.digest) {
            true => Ok(guest),
            false => Err(damaged(&self.path, "the backup's checkpoint differs from its digest").into()),
        }
    }
}
