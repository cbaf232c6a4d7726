//! Where a rebuild begins.

use quorate_protocol::log::{Entry, Index};

use super::{Rebuilt, ReplayError, Source, moment};
use crate::config::Cluster;
use crate::files::images::{GuestFiles, networks};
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
    let mut start = Start::choose(source, index, wanted)?;
    let rebuilt = loop {
        match start.build(source, genesis.clone(), cluster, files) {
            // The nodes have removed the checkpoint while it was read.
            Err(ReplayError::Checkpoint(_)) if !source.checkpoints()?.contains(&start.index()) => {
                start = Start::choose(source, index, wanted)?;
            }
            built => break built?,
        }
    };
    let own = quorate_host::build::version();
    if let Some(ran) = rebuilt.guest().cluster_state().version().filter(|ran| *ran != own) {
        tracing::warn!(%ran, %own, "a different version executed these entries: only that version is sure to compute the same state");
    }
    Ok(rebuilt)
}
