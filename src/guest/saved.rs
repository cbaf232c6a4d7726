//! Saves a guest as bytes and restores it: either complete, or as a description with the blocks of memory and disks stored
//! separately.

use machine::state::parts::{Assembly, Space};
use machine::strict::Hal;
use machine::{Definition, Machine, State};
use serde::{Deserialize, Serialize};

use super::network::{Networks, SavedNetwork};
use super::people::People;
use super::{Guest, GuestError, NetworkConfig, Stopped};
use crate::log::Index;
use crate::replica::roll::Roll;

/// A saved guest: the data to restore it, given the same definition and settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    applied: Index,
    chain: [u8; 32],
    machine: Vec<u8>,
    rest: Rest,
    stopped: Option<Stopped>,
}

/// Everything replicated but the machine, and why it is off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rest {
    pub(super) networks: Vec<SavedNetwork>,
    pub(super) outputs: [u8; 32],
    roll: Roll,
    people: People,
}

/// A guest without its blocks: what [`Guest::describe`] writes, as postcard. If the machine failed, [`Stopped`] follows.
#[derive(Serialize, Deserialize)]
struct Description {
    applied: Index,
    chain: [u8; 32],
    machine: Vec<u8>,
    rest: Rest,
}

impl Guest {
    /// Saves the whole guest. Takes `&mut`, because the saved machine and the running one must be equal afterwards (the
    /// engine's caches are flushed).
    pub fn save(&mut self) -> Saved {
        Saved {
            applied: self.applied,
            chain: self.chain,
            machine: self.machine.save().0,
            rest: self.rest(),
            stopped: self.stopped.clone(),
        }
    }

    pub(super) fn rest(&self) -> Rest {
        Rest {
            networks: self.networks.save(),
            outputs: self.outputs,
            roll: self.roll.clone(),
            people: self.people.clone(),
        }
    }

    /// Restore what was saved from a guest with the same definition and settings.
    ///
    /// # Errors
    /// The definition or the settings differ.
    pub fn restore(definition: &Definition, networks: &[NetworkConfig], saved: &Saved) -> Result<Guest, GuestError> {
        let machine = Machine::restore(definition, &State(saved.machine.clone()))?;
        let (at, stopped) = ((saved.applied, saved.chain), saved.stopped.clone());
        Guest::with(machine, networks, at, saved.rest.clone(), stopped)
    }

    /// A guest in strict mode that continues from another guest's saved state, with its machine's registers and memory in
    /// `hal`; see [`Machine::strict`].
    ///
    /// # Errors
    /// The board has no strict mode, or `saved` is from another guest.
    pub fn strict(
        definition: &Definition,
        networks: &[NetworkConfig],
        saved: &Saved,
        hal: Box<dyn Hal>,
    ) -> Result<Guest, GuestError> {
        let machine = Machine::strict_from(definition, &State(saved.machine.clone()), hal)?;
        let (at, stopped) = ((saved.applied, saved.chain), saved.stopped.clone());
        Guest::with(machine, networks, at, saved.rest.clone(), stopped)
    }

    fn with(
        machine: Machine,
        networks: &[NetworkConfig],
        (applied, chain): (Index, [u8; 32]),
        rest: Rest,
        stopped: Option<Stopped>,
    ) -> Result<Guest, GuestError> {
        Ok(Guest {
            machine,
            networks: Networks::restore(networks, rest.networks)?,
            outputs: rest.outputs,
            roll: rest.roll,
            people: rest.people,
            stopped,
            applied,
            chain,
        })
    }

    /// Reads the roll from a description made by [`Guest::describe`].
    ///
    /// # Errors
    /// `description` is malformed.
    pub fn roll_in(description: &[u8]) -> Result<Roll, GuestError> {
        Ok(read(description)?.0.rest.roll)
    }

    /// Everything but the machine's memory and disks, as bytes.
    #[must_use]
    pub fn describe(&self) -> Vec<u8> {
        let description = Description {
            applied: self.applied,
            chain: self.chain,
            machine: self.machine.describe(),
            rest: self.rest(),
        };
        const PLAIN: &str = "plain data: postcard cannot refuse it";
        let bytes = postcard::to_stdvec(&description).expect(PLAIN);
        match &self.stopped {
            Some(stopped) => postcard::to_extend(stopped, bytes).expect(PLAIN),
            None => bytes,
        }
    }
}

fn read(description: &[u8]) -> Result<(Description, Option<Stopped>), postcard::Error> {
    let (description, rest) = postcard::take_from_bytes(description)?;
    let stopped = (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose()?;
    Ok((description, stopped))
}

/// A guest on its way from its description and blocks.
pub struct GuestAssembly(Assembly);

impl GuestAssembly {
    /// An empty guest, without any blocks.
    ///
    /// # Errors
    /// `definition` is invalid.
    pub fn new(definition: &Definition) -> Result<GuestAssembly, GuestError> {
        Ok(GuestAssembly(Assembly::new(definition)?))
    }

    /// Stores a block at its place.
    ///
    /// # Errors
    /// There is no such block.
    pub fn put(&mut self, space: Space, number: u64, contents: Option<&[u8; 4096]>) -> Result<(), GuestError> {
        Ok(self.0.put(space, number, contents)?)
    }

    /// Returns the guest after all blocks were stored. Its digest shows whether it is correct.
    ///
    /// # Errors
    /// `description` does not fit this guest.
    pub fn finish(self, networks: &[NetworkConfig], description: &[u8]) -> Result<Guest, GuestError> {
        let (description, stopped) = read(description)?;
        let machine = self.0.finish(&description.machine)?;
        let at = (description.applied, description.chain);
        Guest::with(machine, networks, at, description.rest, stopped)
    }
}
