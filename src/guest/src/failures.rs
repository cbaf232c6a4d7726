//! The exit code of each error of this crate, and what to do about it.

use machine::DefinitionError;
use quorate_host::failure::{Exit, Failure};

use crate::backup::{BackupError, RenewError};
use crate::checkpoint::LoadError;
use crate::files::solo::SoloError;
use crate::import::Obstacle;
use crate::moving::MoveError;
use crate::recovery::restore::RestoreError;
use crate::replay::ReplayError;
use crate::replay::fork::ForkError;
use crate::settings::ConfigError;
use crate::state::{DeviceConfigError, GuestError};
use crate::strict::compare::CompareError;

impl ConfigError {
    /// Why a service cannot read its settings. systemd starts it again if only the name server may be late.
    pub fn of_service(self) -> Failure {
        match self.is_unresolved() {
            true => Failure::new(
                Exit::Temporary,
                self.to_string(),
                "check the name server, or write the IP address",
            ),
            false => self.into(),
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Failure {
        if error.is_permission() {
            let fix = "run as the service's user, or change the file's permissions";
            return Failure::new(Exit::Permission, error.to_string(), fix);
        }
        Failure::new(Exit::Config, error.to_string(), error.fix())
    }
}

impl From<DeviceConfigError> for Failure {
    fn from(error: DeviceConfigError) -> Failure {
        Failure::new(Exit::Config, error.to_string(), error.fix())
    }
}

impl From<GuestError> for Failure {
    fn from(error: GuestError) -> Failure {
        let (exit, fix) = match &error {
            _ if error.lacks_memory() => (
                Exit::Temporary,
                "stop other programs, raise this process's limit (ulimit -v), or reduce the guest's memory (guest.ram_mb)",
            ),
            GuestError::DeviceConfig(error) => (Exit::Config, error.fix()),
            GuestError::Network(_) => (Exit::Config, "correct [network] in cluster.toml"),
            GuestError::Machine(DefinitionError::Translation) => (
                Exit::Permission,
                "allow executable memory: execmem, and execute on tmpfs files, in the SELinux policy",
            ),
            GuestError::Machine(DefinitionError::NotBuilt { .. }) => {
                (Exit::Config, "build the whole program: cargo build --release")
            }
            GuestError::MachineState(_) => (
                Exit::Data,
                "set guest.saved to a machine that this version saved with the same board, files and memory size",
            ),
            _ => (
                Exit::Data,
                "use files that were built for this board in [guest] of cluster.toml",
            ),
        };
        Failure::new(exit, format!("the guest cannot be built: {error}"), fix)
    }
}

impl From<LoadError> for Failure {
    fn from(error: LoadError) -> Failure {
        let what = error.to_string();
        match error {
            LoadError::Guest { error, .. } if error.lacks_memory() || matches!(error, GuestError::DeviceConfig(_)) => {
                let cause = Failure::from(error);
                Failure::new(cause.exit, what, cause.fix())
            }
            LoadError::Log(error) => error.into(),
            LoadError::Copy(error) => Failure::io(
                &error,
                what,
                "state_dir needs free space, and the node's user must be able to write there",
            ),
            _ => Failure::new(
                Exit::Data,
                what,
                "use the program version and guest files that wrote the checkpoint, or see docs/how-to/recovery.md: \
                 the nodes' copies are newer than any backup; for missing blocks, see docs/how-to/damage.md",
            ),
        }
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Failure {
        let what = error.to_string();
        match error {
            BackupError::File { error, .. } if error.kind() == std::io::ErrorKind::InvalidData => {
                Failure::new(Exit::Data, what, "see docs/how-to/damage.md")
            }
            BackupError::File { error, .. } => Failure::of_file(&error, what),
            BackupError::Damaged { .. } => Failure::new(
                Exit::Data,
                what,
                "`quorate backup verify` shows which backups are sound",
            ),
            BackupError::Copy(_) => Failure::new(
                Exit::Data,
                what,
                "run the command as root, or on another host; if all have the damage, see docs/how-to/damage.md",
            ),
            BackupError::OtherMachine(_) => Failure::new(Exit::Usage, what, "give each machine a directory of its own"),
            BackupError::Busy => Failure::new(Exit::Temporary, what, "wait until it has ended"),
            BackupError::Log(error) => error.into(),
            BackupError::Occupied => {
                Failure::new(Exit::Config, what, "name an empty database, or use `quorate db remove`")
            }
        }
    }
}

impl From<RenewError> for Failure {
    fn from(error: RenewError) -> Failure {
        match error {
            RenewError::Backup(error) => error.into(),
            RenewError::Config(error) => error.into(),
            other => Failure::new(
                Exit::Data,
                other.to_string(),
                "use the version that ran the machine, or another backup",
            ),
        }
    }
}

impl From<SoloError> for Failure {
    fn from(error: SoloError) -> Failure {
        match error {
            SoloError::Config(error) => error.into(),
            SoloError::Guest(error) => error.into(),
        }
    }
}

impl From<Obstacle> for Failure {
    fn from(obstacle: Obstacle) -> Failure {
        Failure::new(
            Exit::Data,
            format!("it cannot boot here: {}", obstacle.what),
            obstacle.fix,
        )
    }
}

impl From<MoveError> for Failure {
    fn from(error: MoveError) -> Failure {
        let what = error.to_string();
        let (exit, fix) = match error {
            MoveError::Source(error) | MoveError::Target(error) => {
                let failure = Failure::from(error);
                return Failure::new(failure.exit, what, failure.fix());
            }
            MoveError::OtherMachine => (
                Exit::Config,
                "name another database, or use `quorate db remove NAME --store URL` on it",
            ),
            MoveError::Occupied => (
                Exit::Config,
                "if it is the present store under another URL, edit `store` in cluster.toml; if it has an old dump, use `quorate db \
                 remove NAME --store URL` on it",
            ),
            MoveError::Closed => (
                Exit::Temporary,
                "run that command again, or `quorate db recover` to stay in this store; if the other nodes have moved, set `store` in this \
                 host's cluster.toml",
            ),
            MoveError::Contended => (Exit::Temporary, "run the command again, on one host only"),
            MoveError::Outrun => (
                Exit::Temporary,
                "the machine stays where it is; try again when the guest has less traffic, or raise keep_s and keep_mb",
            ),
            MoveError::Paused(_) => (
                Exit::Temporary,
                "run the command again; if the new store is lost, `quorate db recover` goes on in the former one",
            ),
        };
        Failure::new(exit, what, fix)
    }
}

impl From<RestoreError> for Failure {
    fn from(error: RestoreError) -> Failure {
        let what = error.to_string();
        match error {
            RestoreError::Log(error) => error.into(),
            RestoreError::Damaged(_) => Failure::new(
                Exit::Data,
                what,
                "stop this node, and run the command on another host; if none is left, see docs/how-to/damage.md",
            ),
            RestoreError::Contended => Failure::new(
                Exit::Temporary,
                what,
                "unless that succeeds, run the command again, on one host only",
            ),
        }
    }
}

impl From<ReplayError> for Failure {
    fn from(error: ReplayError) -> Failure {
        let what = error.to_string();
        match error {
            ReplayError::Log(error) => error.into(),
            ReplayError::Config(error) => error.into(),
            ReplayError::Checkpoint(error) => error.into(),
            ReplayError::Guest(error) => error.into(),
            ReplayError::Damaged { .. } => Failure::new(
                Exit::Data,
                what,
                "run `quorate log verify` to find the first damaged entry",
            ),
            ReplayError::Beyond { .. } => Failure::new(Exit::Data, what, "choose an earlier point in time"),
            ReplayError::BeforeRetained { .. } => Failure::new(Exit::Data, what, "choose a later point in time"),
            ReplayError::Io { error, .. } => Failure::io(&error, what, ""),
        }
    }
}

impl From<ForkError> for Failure {
    fn from(error: ForkError) -> Failure {
        let what = error.to_string();
        match error {
            ForkError::Taken(_) => Failure::new(Exit::Usage, what, "choose another name, or another --store"),
            ForkError::File { error, .. } => Failure::io(&error, what, "name a new directory with --into"),
            ForkError::Toml(_) => Failure::new(Exit::Data, what, ""),
            ForkError::Replay(error) => error.into(),
        }
    }
}

impl From<CompareError> for Failure {
    fn from(error: CompareError) -> Failure {
        match error {
            CompareError::Solo(error) => error.into(),
            CompareError::Store(error) => error.into(),
            CompareError::Hal(error) => Failure::new(
                Exit::Database,
                error.to_string(),
                "check that the database is reachable, and that no other `quorate strict` is running for this machine",
            ),
            CompareError::Idle(_) => Failure::new(
                Exit::Temporary,
                error.to_string(),
                "use fewer --instructions, or start the comparison later with --after",
            ),
        }
    }
}
