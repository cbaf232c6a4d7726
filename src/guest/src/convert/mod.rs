//! Converts a machine of commit 9885944 (entries 1, tables 3, saved machines 3): its newest state begins a new log.
//!
//! ```text
//!   old checkpoint (`checkpoint`) ---------------------------+--> machine::state::old --> new log, in memory (`new_log`)
//!   + the entries after it (`entry`), run by the old program |                              |  the tables are upgraded
//!     (`program`) -------------------------------------------+                              v
//!                                      NAME/old <-- NAME <-- NAME/converting-ID: stored, and loaded again
//! ```
//!
//! Invariants:
//! 1. [`Old::prepare`] writes nothing to the database. So the old program runs the machine until it is known to convert.
//! 2. The old log and its checkpoints are never changed, and they have the machine's name until the new log takes it, in one step. So
//!    an interrupted conversion can be repeated.
//! 3. A conversion that fails takes its upgrade of the tables back.
//!
//! The flows of the address translation are not converted.

mod checkpoint;
mod entry;
mod new_log;
mod program;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use machine::Definition;
use machine::Machine;
use machine::state::old::Converted;
use quorate_host::build;
use quorate_host::clock;
use quorate_protocol::log::{AgreedTime, Index, LogError};
use quorate_store::old::{Named, OldStore};
use quorate_store::{self as store, Migrated, SCHEMA_VERSION, TIMEOUT};
use tracing::warn;

use crate::checkpoint::LoadError;
use crate::files::images::GuestFiles;
use crate::settings::{Config, ConfigError};
use crate::state::GuestError;
pub use entry::Tail;
pub(crate) use new_log::NewLog;
use program::OldProgram;

/// Why a machine is not converted.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// The database.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The settings, or the guest's files.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The guest cannot be built on this host.
    #[error("the guest cannot be built: {0}")]
    Guest(#[from] GuestError),
    /// The settings are not those of the machine.
    #[error("the settings describe a different guest than the machine's checkpoint")]
    OtherGuest,
    /// The settings list keys of the nodes.
    #[error("cluster.toml lists keys of the nodes, which the machine did not have")]
    NodeKeys,
    /// An entry of the old log is damaged.
    #[error("entry {} of the old log is damaged: {what}", index.0)]
    Entry {
        /// Which.
        index: Index,
        /// What is wrong.
        what: String,
    },
    /// A checkpoint of the old log is damaged.
    #[error("the old checkpoint at entry {} is damaged: {what}", index.0)]
    Checkpoint {
        /// Which.
        index: Index,
        /// What is wrong.
        what: String,
    },
    /// The old program is needed, and is not there.
    #[error(
        "only the program of commit 9885944 can execute the end of the log, and it is not installed: {0} would be lost"
    )]
    WouldLose(Box<Tail>),
    /// The old program failed.
    #[error("{}: {what}", path.display())]
    Program {
        /// Which.
        path: PathBuf,
        /// What it said.
        what: String,
    },
    /// A node of the old program has run meanwhile, or another conversion.
    #[error("the machine changed during the conversion")]
    Changed,
    /// The new checkpoint does not load.
    #[error("the converted machine cannot be loaded again: {0}")]
    Reload(#[from] LoadError),
    /// A file.
    #[error("{}: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// What the system said.
        error: io::Error,
    },
}

/// What the operator has chosen.
#[derive(Debug, Clone, Default)]
pub struct Choices {
    /// The old program; `None`: look for it.
    pub old_program: Option<PathBuf>,
    /// Without the old program, begin from the newest checkpoint.
    pub accept_data_loss: bool,
    /// Take only the disks.
    pub boot_from_disks: bool,
}

/// What became of the entries after the newest checkpoint.
#[derive(Debug, Clone)]
pub enum End {
    /// There were none.
    Empty,
    /// This program executed them.
    Executed(Tail, PathBuf),
    /// Nobody executed them.
    Lost(Tail),
}

/// What the guest goes on with.
#[derive(Debug, Clone)]
pub enum Kept {
    /// Its disks, its memory, its processor and its devices.
    Everything,
    /// Its disks, for this reason.
    Disks(String),
    /// Nothing but its files: the old log has no checkpoint.
    Nothing,
}

/// A database with machines of the old format.
pub struct Old {
    store: OldStore,
    url: String,
    machines: Vec<Named>,
    /// The version of its tables.
    pub version: u64,
}

/// A converted machine that is not stored yet.
pub struct Prepared {
    /// What became of the log's end.
    pub end: End,
    /// What the guest goes on with.
    pub kept: Kept,
    machine: Named,
    last: Index,
    definition: Definition,
    log: NewLog,
    id: u128,
}

/// What a conversion reads.
struct Sources<'a> {
    machine: &'a Named,
    config: &'a Config,
    settings: &'a Path,
    files: GuestFiles,
    choices: &'a Choices,
    program: Option<OldProgram>,
}

impl Old {
    /// Looks into the database at `url`. `None`: it holds no machine that must be converted.
    ///
    /// # Errors
    /// The database cannot be read.
    pub async fn find(url: &str, time_limit: Duration) -> Result<Option<Old>, LogError> {
        let Some(store) = OldStore::open(url, time_limit).await? else {
            return Ok(None);
        };
        let version = store.version().await?;
        if version > SCHEMA_VERSION {
            return Ok(None);
        }
        let (machines, url) = (store.unconverted().await?, url.to_owned());
        Ok((!machines.is_empty()).then_some(Old {
            store,
            url,
            machines,
            version,
        }))
    }

    /// The names of the machines that must be converted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.machines.iter().map(|machine| machine.name.as_str())
    }

    /// Refuses while nodes run, if the tables must change. No old node can run on newer ones.
    ///
    /// # Errors
    /// A node runs, or the database cannot be read.
    pub async fn nobody_runs(&self) -> Result<(), LogError> {
        match self.version {
            SCHEMA_VERSION => Ok(()),
            _ => self.store.nobody_runs().await,
        }
    }

    /// Converts the machine of `config`, which was read from `settings`, and checks it. Nothing is written to the database.
    ///
    /// # Errors
    /// See [`ConvertError`].
    pub async fn prepare(&self, config: &Config, settings: &Path, choices: &Choices) -> Result<Prepared, ConvertError> {
        let name = &config.cluster.machine;
        let machine = self.machines.iter().find(|machine| machine.name == *name);
        let machine = machine.ok_or_else(|| LogError::Machine(format!("there is no old machine {name:?}")))?;
        let scratch = scratch(config)?;
        let mut sources = Sources {
            machine,
            config,
            settings,
            files: GuestFiles::open_with(&config.cluster, &scratch)?,
            choices,
            program: None,
        };
        let mut bases = self.store.checkpoints(machine).await?;
        if bases.is_empty() {
            bases.push(Index(0));
        }
        let mut damage = None;
        for base in bases {
            let tail = Tail::read(&self.store, machine, base).await?;
            if tail.entries() > 0 {
                sources.program = find_program(choices, &scratch).await?;
            }
            let mut prepared = self.prepare_from(&sources, tail).await;
            if let Err(error @ ConvertError::Program { .. }) = &prepared
                && choices.accept_data_loss
                && choices.old_program.is_none()
            {
                warn!(%error, "the installed old program failed: converting the checkpoint without it");
                sources.program = None;
                prepared = self.prepare_from(&sources, tail).await;
            }
            match prepared {
                Err(error @ ConvertError::Checkpoint { .. }) => {
                    warn!(%error, "looking for an older checkpoint");
                    damage.get_or_insert(error);
                }
                prepared => return prepared,
            }
        }
        Err(damage.expect("there is at least one base"))
    }

    async fn prepare_from(&self, sources: &Sources<'_>, tail: Tail) -> Result<Prepared, ConvertError> {
        let Sources { files, choices, .. } = sources;
        let (old, cluster) = ((&self.store, sources.machine), &sources.config.cluster);
        let start = AgreedTime(clock::wall_ns()).max(tail.last.until);
        let id = uuid::Uuid::new_v4().as_u128();
        let genesis = files.genesis(cluster, build::version().clone(), start, id);
        let (definition, keys) = (files.definition(cluster, &genesis), new_log::keys(cluster, &genesis)?);
        // Also where the old program is there: its messages do not tell damage from wrong settings.
        let mut converted = match tail.base.index {
            Index(0) => None,
            index => {
                let finished = checkpoint::load(old, &definition, &tail.base)
                    .await?
                    .finish(&definition);
                Some(finished.map_err(|error| checkpoint::refusal(index, error))?)
            }
        };
        let end = match &sources.program {
            _ if tail.entries() == 0 => End::Empty,
            Some(program) => {
                drop(converted.take());
                let executed = program.execute(old, &tail, sources.settings, &definition).await?;
                converted = Some(executed.finish(&definition).map_err(GuestError::from)?);
                End::Executed(tail, program.path.clone())
            }
            None if choices.accept_data_loss => End::Lost(tail),
            None => return Err(ConvertError::WouldLose(Box::new(tail))),
        };
        let (machine, kept) = go_on(converted, sources, &definition)?;
        Ok(Prepared {
            end,
            kept,
            machine: sources.machine.clone(),
            last: tail.last.index,
            log: NewLog::new(cluster, (genesis, &definition), keys, (machine, 0))?,
            definition,
            id,
        })
    }

    /// Upgrades the tables, although the old program cannot run its machines afterwards.
    ///
    /// # Errors
    /// See [`store::migrate`].
    pub async fn migrate(&self) -> Result<Migrated, LogError> {
        store::migrate_tables(&self.url, TIMEOUT).await
    }

    /// Upgrades the tables, and stores the new log under the machine's name. Returns the name under which the old log is kept.
    ///
    /// # Errors
    /// See [`ConvertError`]. The machine still has its old log then, and the tables their old version.
    pub async fn commit(&self, prepared: Prepared, config: &Config) -> Result<(Migrated, String), ConvertError> {
        let replaced = self.replace(prepared, config).await;
        if replaced.is_err()
            && self.version == store::old::SCHEMA_VERSION
            && let Err(error) = self.store.revert().await
        {
            warn!(%error, "the tables may keep their new version, which the old program refuses");
        }
        replaced
    }

    async fn replace(&self, prepared: Prepared, config: &Config) -> Result<(Migrated, String), ConvertError> {
        let (machine, last) = (&prepared.machine, prepared.last);
        let is_unchanged = async || match self.store.rows(machine, last.next(), 1).await?.is_empty() {
            true => Ok(()),
            false => Err(ConvertError::Changed),
        };
        is_unchanged().await?;
        let migrated = self.migrate().await?;
        let unfinished = format!("{}/converting-", machine.name);
        let new = format!("{unfinished}{:08x}", prepared.id as u32);
        let kept = format!("{}/old", machine.name);
        let stored = prepared
            .log
            .store(&self.url, &new, &config.cluster, &prepared.definition);
        let replaced = async {
            stored.await?;
            is_unchanged().await?;
            let before = self.store.machines().await?;
            self.store.replace(machine, &kept, &new).await?;
            let after = self.store.machines().await?;
            let number = |all: &[Named], name: &str| all.iter().find(|one| one.name == name).map(|one| one.number);
            match number(&after, &machine.name) == number(&before, &new) {
                true => Ok(after),
                false => Err(ConvertError::Changed),
            }
        };
        let replaced = replaced.await;
        // Others are removed only now: before, another conversion may still have needed them.
        let leftovers = match &replaced {
            Ok(all) => all.iter().map(|one| one.name.clone()).collect(),
            Err(_) => vec![new.clone()],
        };
        for name in leftovers.iter().filter(|name| name.starts_with(&unfinished)) {
            match store::remove(&self.url, name, TIMEOUT).await {
                Ok(_) | Err(LogError::Machine(_)) => {}
                Err(error) => warn!(%error, name, "an unfinished conversion stays in the database"),
            }
        }
        replaced.map(|_| (migrated, kept))
    }
}

/// The machine with which the new log begins.
fn go_on(
    converted: Option<Converted>,
    sources: &Sources<'_>,
    definition: &Definition,
) -> Result<(Machine, Kept), GuestError> {
    let Some(Converted { machine, boots }) = converted else {
        return Ok(match sources.files.saved() {
            Some(saved) => (Machine::resume(definition, saved)?, Kept::Nothing),
            None => (Machine::new(definition)?, Kept::Nothing),
        });
    };
    Ok(match boots {
        Some(error) => (machine, Kept::Disks(format!("its state cannot be converted: {error}"))),
        None if sources.choices.boot_from_disks => {
            let why = "--boot-from-disks was given".to_owned();
            (machine.booting(definition)?, Kept::Disks(why))
        }
        None => (machine, Kept::Everything),
    })
}

/// The program that the operator named, or else an installed one.
async fn find_program(choices: &Choices, scratch: &Path) -> Result<Option<OldProgram>, ConvertError> {
    if let Some(named) = &choices.old_program {
        return OldProgram::probe(named, scratch).await.map(Some);
    }
    for path in program::installed() {
        match OldProgram::probe(&path, scratch).await {
            Err(ConvertError::Program { .. }) => {}
            found => return found.map(Some),
        }
    }
    Ok(None)
}

/// The folder for what the guest wrote to its disks: that of the node, if it is there. /tmp may be in memory.
fn scratch(config: &Config) -> Result<PathBuf, ConvertError> {
    let path = match std::env::var_os("TMPDIR") {
        Some(named) => named.into(),
        None if config.state_dir.is_dir() => config.state_dir.clone(),
        None => "/var/tmp".into(),
    };
    std::path::absolute(&path).map_err(|error| ConvertError::File { path, error })
}
