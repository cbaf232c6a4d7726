//! What a machine keeps of its named snapshots. `state::snapshots` takes them, and goes back to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Definition;
use crate::disk::{Overlay, Slots};
use crate::{AgreedTime, Digest};

/// A machine keeps so many snapshots at most.
pub const SNAPSHOTS_MAX: usize = 32;
/// The layers of disk N are this one plus 2 N, and the next. Those before belong to the blocks of memory.
pub(crate) const DISK_LAYERS: u16 = 256;

/// The id of a snapshot, and the number of one of its layers.
pub(crate) type LayerId = (u8, u16);

/// A snapshot, for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Its name.
    pub name: String,
    /// When it was asked for, in nanoseconds since the UNIX epoch.
    pub created_ns: u64,
    /// The room that it takes.
    pub bytes: u64,
    /// False while memory is still being copied.
    pub complete: bool,
    /// A revert boots the guest from the snapshot's disks, because it has other devices now.
    pub boots: bool,
    /// How often the machine has gone back to it.
    pub reverts: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub name: String,
    pub id: u8,
    pub created_ns: u64,
    pub reverts: u64,
    pub hardware: Digest,
    /// Of the machine without snapshots; empty while it is being taken.
    pub description: Vec<u8>,
}

/// How far the copy of the memory is.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Copying {
    /// The block of memory and the page with which the next step begins.
    pub next: (u16, u32),
    pub passes: u8,
    /// Pages that this pass has copied.
    pub pages: u64,
    pub due: AgreedTime,
}

/// The part of a machine's description.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Listed {
    /// The oldest first.
    pub all: Vec<Snapshot>,
    /// Of the last one.
    pub copying: Option<Copying>,
}

/// A machine's snapshots, without what its disks keep for them.
pub(crate) struct Snapshots {
    /// `None`: the machine has never had one.
    pub listed: Option<Listed>,
    pub memory: BTreeMap<LayerId, Overlay>,
    /// The trees know which pages may differ from the snapshot that is being taken. This is not state.
    pub knows_uncopied: bool,
    /// Those of all shelves.
    pub slots: Arc<Slots>,
}

impl Snapshots {
    pub(crate) fn new(definition: &Definition) -> Snapshots {
        let slots = definition.media().next().map(|disk| Arc::clone(&disk.slots));
        Snapshots {
            listed: None,
            memory: BTreeMap::new(),
            knows_uncopied: false,
            slots: slots.unwrap_or_else(Slots::in_memory),
        }
    }

    pub(crate) fn memory(&mut self, layer: LayerId) -> &mut Overlay {
        self.memory.entry(layer).or_insert_with(|| Overlay::layer(&self.slots))
    }

    pub(crate) fn forget_memory(&mut self, id: u8) {
        for (_, layer) in self.memory.range_mut((id, 0)..=(id, u16::MAX)) {
            layer.remove_all();
        }
    }
}

impl Listed {
    /// Whether a machine can have this list.
    pub(crate) fn is_sound(&self) -> bool {
        let is_unique = |one: &Snapshot| self.all.iter().filter(|other| other.id == one.id).count() == 1;
        let is_right = |one: &Snapshot| usize::from(one.id) < SNAPSHOTS_MAX && is_unique(one);
        self.all.len() <= SNAPSHOTS_MAX
            && self.all.iter().all(is_right)
            && (self.copying.is_none() || !self.all.is_empty())
    }

    pub(crate) fn complete(&self) -> &[Snapshot] {
        &self.all[..self.all.len() - usize::from(self.copying.is_some())]
    }
}
