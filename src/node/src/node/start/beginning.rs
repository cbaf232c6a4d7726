//! Finds the log that a node follows, or begins it.

use machine::StateError;
use quorate_guest::copy::open_store;
use quorate_guest::settings::ConfigError;
use quorate_guest::state::{DeviceConfig, GuestError};
use quorate_host::clock;
use quorate_protocol::log::{AgreedTime, Entry, Index, Input, Keys, Log, LogError};
use quorate_store::{AnyLog, Missing};
use tracing::warn;

use super::{TIMEOUT, io_error, random_id};
use crate::node::executor::GuestProcess;
use crate::node::setup::NodeSetup;
use crate::node::{NodeError, build, log_id};

/// Rows in one read.
const PAGE: u32 = 256;

impl NodeSetup {
    /// Reaches the database, and reads the first entry. Only a node that never followed a log may write it.
    pub(super) async fn reach(&self) -> Result<(AnyLog, Entry, Keys), NodeError> {
        let _ = build::name(); // reads the whole program: not in the main loop
        let config = &self.config;
        let machine = &config.cluster.machine;
        let file = log_id::file(&config.state_dir, machine);
        let known = log_id::read(&file).map_err(io_error(format!("read {}", file.display())))?;
        let objection = || self.files.objections(None).next();
        let other = |what: String| match known {
            Some(_) => NodeError::OtherLog {
                what,
                file: file.clone(),
            },
            None if config.cluster.revision.is_some() => NodeError::Config(ConfigError::Misfit {
                what: format!("the settings come from the log of a machine, and the database lacks it ({what})"),
                fix: "correct `store` in cluster.toml; for a new machine, remove [revision] there, and MACHINE.settings in state_dir",
            }),
            None if let Some(objection) = objection() => objection.into(),
            None => GuestError::MachineState(StateError::OtherDefinition).into(),
        };
        let may_begin =
            known.is_none() && !self.is_saved_other && config.cluster.revision.is_none() && objection().is_none();
        let missing = if may_begin { Missing::Create } else { Missing::Refuse };
        let log = match open_store(config, TIMEOUT, missing).await {
            Err(LogError::Machine(what)) if !may_begin => return Err(other(what)),
            opened => opened?,
        };
        let first = match may_begin {
            true => {
                let (start, version) = (AgreedTime(clock::wall_ns()), build::version().clone());
                let first = self.files.genesis(&config.cluster, version, start, random_id()?);
                Some(log.genesis(first.to_row()).await?)
            }
            false => log.tail(Index(0), 1).await?.pop(),
        };
        let genesis = Entry::decode(&first.ok_or_else(|| other("the machine's log is empty".into()))?)?;
        if known.is_some_and(|id| !log_id::is_same(&id, &genesis.chain.0)) {
            return Err(other("the machine's log has a different first entry".into()));
        }
        let begun = self.directory.begin(&genesis);
        begun.map_err(io_error(format!("write in {}", self.directory.path().display())))?;
        let keys = self.believed().keys(genesis.chain.0)?;
        Ok((log, genesis, keys))
    }

    /// Remembers the log of `genesis`, in which this node has loaded `guest`.
    ///
    /// # Errors
    /// It is the node's first start, and nobody has asked for the disks and networks of its settings. Otherwise whoever began the log
    /// would decide alone what the guest has.
    pub(super) async fn follow(&self, log: &AnyLog, genesis: &Entry, guest: &GuestProcess) -> Result<(), NodeError> {
        let file = log_id::file(&self.config.state_dir, &self.config.cluster.machine);
        let known = log_id::read(&file).unwrap_or_default();
        if known == Some(genesis.chain.0) {
            return Ok(());
        }
        if let (Some(device_config), Some(own)) = (guest.device_config(), guest.other_settings())
            && known.is_none()
            && self.config.cluster.revised_at() <= guest.applied()
            && !own.continues(device_config)
            && !is_proposed(log, guest.applied(), own).await?
        {
            let changes = device_config
                .changes_to(own)
                .map_or_else(|error| error.to_string(), |lines| lines.join("; "));
            let what = format!("a new node must have the settings of the log, but these would change {changes}");
            let fix = "use the cluster.toml of a running node; `quorate guest apply` changes it later";
            return Err(ConfigError::Misfit { what, fix }.into());
        }
        if let Err(error) = log_id::write(&file, &genesis.chain.0) {
            warn!(%error, file = %file.display(), "cannot record the log's identity: a wrong `store` would go unnoticed");
        }
        Ok(())
    }
}

/// Whether an entry after `last` begins a trial of `wanted`.
async fn is_proposed(log: &AnyLog, mut last: Index, wanted: &DeviceConfig) -> Result<bool, LogError> {
    let end = log.head().await?.index;
    loop {
        let rows = log.tail(last.next(), PAGE).await?;
        let entries = rows.iter().filter_map(|row| Entry::decode(row).ok());
        let mut inputs = entries.flat_map(|entry| entry.inputs);
        let device_config = |input: Input| DeviceConfig::decode(input.payload.step()?.device_config()?).ok();
        if inputs.any(|input| device_config(input).is_some_and(|proposed| proposed.says_the_same(wanted))) {
            return Ok(true);
        }
        match rows.last() {
            Some(row) if row.index < end => last = row.index,
            _ => return Ok(false),
        }
    }
}
