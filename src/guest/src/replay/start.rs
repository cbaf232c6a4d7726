//! Where a rebuild begins.

use quorate_protocol::log::{Entry, Index};

use super::{Rebuilt, ReplayError, Source, moment};
use crate::files::images::{GuestFiles, networks};
use crate::settings::Cluster;
use crate::state::Guest;

/// An available state at or before the requested one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The machine as it was switched on.
    Genesis,
    /// The machine as the checkpoint at this entry has it.
    Checkpoint(Index),
}

/// The purpose of a rebuild.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// The state at an index: the nearest start is the best.
    State,
    /// Also what happened on the way there: the earliest start is the best.
    History,
}

impl Start {
    /// The start to take for the state after entry `index`.
    ///
    /// # Errors
    /// The database is away, or nothing so early is retained.
    pub fn choose(source: &Source, index: Index, wanted: Wanted) -> Result<Start, ReplayError> {
        let checkpoints = source.checkpoints()?;
        let nearest = checkpoints.into_iter().rev().find(|checkpoint| *checkpoint <= index);
        if let (Wanted::State, Some(nearest)) = (wanted, nearest) {
            return Ok(Start::Checkpoint(nearest));
        }
        let earliest = source.earliest()?;
        match earliest.index {
            Index(0) => Ok(Start::Genesis),
            oldest if oldest <= index => Ok(Start::Checkpoint(oldest)),
            _ => Err(moment::before(format!("entry {}", index.0), &earliest)),
        }
    }

    /// This one, or the first one up to `index` after the guest's hardware last changed: the settings have no other.
    pub(super) fn on_present_hardware(
        self,
        source: &Source,
        cluster: &Cluster,
        index: Index,
    ) -> Result<Start, ReplayError> {
        let Some(hardware) = cluster.hardware().filter(|hardware| self.index().0 <= hardware.entry) else {
            return Ok(self);
        };
        let first = source.checkpoints()?.into_iter().find(|it| it.0 > hardware.entry);
        first
            .filter(|first| *first <= index)
            .map(Start::Checkpoint)
            .ok_or_else(|| {
                let what = format!("the guest got other hardware or lost a CD at entry {}", hardware.entry);
                let fix =
                    "choose a moment after the next checkpoint, or use the settings and files of before with --config";
                crate::settings::ConfigError::Misfit { what, fix }.into()
            })
    }

    /// Its index.
    #[must_use]
    pub fn index(&self) -> Index {
        match self {
            Start::Genesis => Index(0),
            Start::Checkpoint(index) => *index,
        }
    }

    /// The guest there.
    fn build(
        self,
        source: &Source,
        genesis: Entry,
        cluster: &Cluster,
        files: &GuestFiles,
    ) -> Result<Rebuilt, ReplayError> {
        let (definition, networks) = (files.definition(cluster, &genesis), networks(cluster));
        match self {
            Start::Genesis => {
                let guest = Guest::new(&definition, &networks, files.saved(), &genesis)?;
                Ok(Rebuilt::new(guest, genesis))
            }
            Start::Checkpoint(index) => {
                let loaded = source.load(&definition, &networks, index)?;
                Ok(Rebuilt::new(loaded.guest, loaded.start.end))
            }
        }
    }
}

/// The guest of `cluster` at the best starting point for the state after entry `index`. The caller then applies the log's
/// entries from there.
///
/// # Errors
/// The settings do not fit the log, nothing so early is retained, or the database is away.
pub fn begin(
    source: &Source,
    cluster: &Cluster,
    files: &GuestFiles,
    index: Index,
    wanted: Wanted,
) -> Result<Rebuilt, ReplayError> {
    let genesis = source.first()?;
    files.check(cluster, &genesis)?;
    let choose = || Start::choose(source, index, wanted)?.on_present_hardware(source, cluster, index);
    let mut start = choose()?;
    let rebuilt = loop {
        match start.build(source, genesis.clone(), cluster, files) {
            // The nodes have removed the checkpoint while it was read.
            Err(ReplayError::Checkpoint(_)) if !source.checkpoints()?.contains(&start.index()) => {
                start = choose()?;
            }
            built => break built?,
        }
    };
    let own = quorate_host::build::version();
    if let Some(ran) = rebuilt
        .guest()
        .cluster_state()
        .version()
        .filter(|ran| !quorate_host::build::computes_alike(ran))
    {
        tracing::warn!(%ran, %own, "a different version executed these entries: only that version is sure to compute the same state");
    }
    Ok(rebuilt)
}
