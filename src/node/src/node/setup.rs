//! A node's settings, with the guest's files.

use std::sync::Arc;

use machine::StateError;
use quorate_guest::copy::Directory;
use quorate_guest::files::checks::Checks;
use quorate_guest::files::fetched;
use quorate_guest::files::images::GuestFiles;
use quorate_guest::files::stored::StoredError;
use quorate_guest::settings::{Config, ConfigError};
use quorate_guest::state::{DeviceConfig, GuestError};
use quorate_protocol::log::LogError;

use super::{NodeError, log_id};

/// What a node is made from.
#[derive(Clone)]
pub(super) struct NodeSetup {
    pub config: Config,
    pub files: Arc<GuestFiles>,
    pub checks: Checks,
    /// Of the node's copy of the machine.
    pub directory: Directory,
    /// The saved machine that they name has other disks or cards. They may be those of a guest that has changed since its log began.
    pub is_saved_other: bool,
    /// Set while `config` is what another node has told.
    pub heard: Option<Heard>,
}

/// Where settings come from that the log has not confirmed yet.
#[derive(Clone)]
pub(super) struct Heard {
    pub teller: String,
    /// The host's own settings.
    pub own: Config,
}

/// A host that has forgotten its machine may begin one with other files, which the former checksums would take for damage.
fn first_checks(config: &Config) -> Checks {
    let (state_dir, machine) = (&config.state_dir, &config.cluster.machine);
    if !log_id::file(state_dir, machine).exists() && Directory::of(state_dir, machine).genesis().is_none() {
        let _ = std::fs::remove_dir_all(quorate_store::checked::directory(state_dir, machine)); // there are none
    }
    Checks::new(config, true)
}

impl NodeSetup {
    /// Before anything else is touched: a wrong file is found at once. Only files that this host has yet to fetch need the database.
    /// Those of `known` setups are not read again.
    pub(super) async fn open(config: Config, known: &[&NodeSetup]) -> Result<NodeSetup, NodeError> {
        let cluster = &config.cluster;
        if let Some(other) = known.iter().find(|it| it.config.cluster.has_guest_of(cluster)) {
            return Ok(NodeSetup {
                config,
                ..NodeSetup::clone(other)
            });
        }
        fetched::fetch(&config, |_| ()).await?;
        let checks = known
            .first()
            .map_or_else(|| first_checks(&config), |other| other.checks.clone());
        let files = match GuestFiles::checked(&checks, cluster, &config.state_dir) {
            opened if checks.has_waited_in_vain() => {
                let why = opened
                    .err()
                    .map_or("one of the guest's files is damaged".to_owned(), |error| {
                        error.to_string()
                    });
                return Err(LogError::Unavailable(why).into());
            }
            opened => opened?,
        };
        let is_saved_other = match files.check_start(cluster) {
            Err(GuestError::MachineState(StateError::OtherDefinition)) => true,
            checked => checked.map(|()| false)?,
        };
        Ok(NodeSetup {
            directory: Directory::of(&config.state_dir, &cluster.machine),
            config,
            files: Arc::new(files),
            checks,
            is_saved_other,
            heard: None,
        })
    }

    /// Whether they have all that a guest with this `device_config` needs.
    pub(super) fn supplies(&self, device_config: Option<&DeviceConfig>) -> bool {
        device_config.is_none_or(|device_config| self.files.supplies(&self.config.cluster, device_config))
    }
}

impl From<StoredError> for NodeError {
    fn from(error: StoredError) -> NodeError {
        match error {
            StoredError::Log(error) => error.into(),
            StoredError::File { path, error } => NodeError::Io {
                what: format!("write {}", path.display()),
                error,
            },
            StoredError::Files(what) => {
                let fix = "give the guest that file again with `quorate config edit`";
                ConfigError::Misfit { what, fix }.into()
            }
        }
    }
}
