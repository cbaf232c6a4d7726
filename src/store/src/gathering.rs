//! Collects the contents of blocks from hosts that may each have only some of them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_protocol::log::LogError;

use crate::{Content, Place, StoredBlock};

/// The caller asks one host after the other while anything is `lacking`.
pub(crate) struct Gathering {
    pub lacking: BTreeSet<[u8; 32]>,
    pub found: Vec<Content>,
    failure: Option<LogError>,
}

impl Gathering {
    pub(crate) fn of(lacking: BTreeSet<[u8; 32]>) -> Gathering {
        let (found, failure) = (Vec::new(), None);
        Gathering {
            lacking,
            found,
            failure,
        }
    }

    /// Those of `places` whose contents are lacking.
    pub(crate) fn among(&self, places: &[Place]) -> Vec<Place> {
        Vec::from_iter(places.iter().filter(|it| self.lacking.contains(&it.hash)).copied())
    }

    /// Takes a host's answer, or why there is none.
    pub(crate) fn take(&mut self, answer: Result<Vec<Content>, LogError>) {
        match answer {
            Ok(some) => (self.found).extend(some.into_iter().filter(|it| self.lacking.remove(&it.hash))),
            Err(why) => self.failure = Some(why),
        }
    }

    /// Fails if some contents are lacking, and a host has not answered.
    pub(crate) fn finish(self) -> Result<Vec<Content>, LogError> {
        match self.failure {
            Some(why) if !self.lacking.is_empty() => Err(why),
            _ => Ok(self.found),
        }
    }
}

pub(crate) fn hashes(places: &[Place]) -> BTreeSet<[u8; 32]> {
    places.iter().map(|place| place.hash).collect()
}

/// Gives each of the `damaged` blocks its contents from `sound`, or none.
pub(crate) fn mend(damaged: Vec<&mut StoredBlock>, sound: &[Content]) {
    let sound = BTreeMap::from_iter(sound.iter().map(|it| (it.hash, &it.data)));
    for block in damaged {
        block.data = sound.get(&block.place.hash).copied().cloned();
    }
}
