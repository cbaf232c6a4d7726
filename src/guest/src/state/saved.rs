//! Saves a guest as bytes and restores it: either complete, or as a description with the blocks of memory and disks stored
//! separately.
//!
//! ```text
//!  0  4  magic "QGST"
//!  4  1  format
//!  5  1  length of the name of the version that executes the next entry; 0: the log names none
//!  6  .  that name
//!     .  in format 7: postcard of `Supervised`, and a byte with the format of the rest
//!     .  in formats 2, 3, 5 and 6: postcard of `DeviceConfigs`
//!     .  postcard of `Description`, and of `Stopped` if the machine failed
//! ```
//! All formats begin like this up to the name, so that every version can tell which one has to read the rest.

use std::ops::RangeInclusive;

use machine::Definition;
use machine::state::parts::{Assembly, Hashed, Space};
use machine::strict::Hal;
use machine::{Machine, State, StateError};
use quorate_protocol::log::{Entry, Index, StateDigest, Version};
use quorate_protocol::replica::cluster_state::ClusterState;
use serde::{Deserialize, Serialize};

use super::change::{Changes, DeviceConfigs, Fitted};
use super::extension::Extension;
use super::network::{Networks, SavedNetwork};
use super::people::People;
use super::supervisor::Supervisor;
use super::{DeviceConfig, Guest, GuestError, NetworkConfig, Stopped};

const MAGIC: [u8; 4] = *b"QGST";
/// The format of descriptions that is written, that of a guest with outlines of the first format, that of a guest without any, and
/// those that are read.
const FORMAT: u8 = 3;
const FORMAT_FIRST_DEVICE_CONFIGS: u8 = 2;
const FORMAT_PLAIN: u8 = 1;
/// Those of a guest whose log has settings: without outlines, and with them.
const FORMAT_PLAIN_SETTINGS: u8 = 4;
const FORMAT_SETTINGS: u8 = 5;
/// That of a guest whose NICs have ports.
const FORMAT_PORTS: u8 = 6;
/// That of a guest with an agent's port, settings for its supervision, open grants, or the third revision of a PC's processor.
const FORMAT_SUPERVISED: u8 = 7;
pub(super) const FORMATS: RangeInclusive<u8> = FORMAT_PLAIN..=FORMAT_SUPERVISED;

/// A saved guest: the data to restore it, given the same definition and settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    applied: Index,
    chain: [u8; 32],
    machine: Vec<u8>,
    rest: Rest,
    stopped: Option<Stopped>,
    device_configs: Option<DeviceConfigs>,
    supervised: Option<Supervised>,
}

/// What the earlier formats lack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Supervised {
    /// See [`DeviceConfigs::extensions`].
    settings: [Extension; 2],
    /// `None`: it is replicated only from the next entry on.
    supervisor: Option<Supervisor>,
    /// See [`Guest::repeats`].
    repeats: u8,
}

impl Supervised {
    /// Completes the `device_configs` that were stored with it.
    fn complete(this: Option<&Supervised>, mut device_configs: Option<DeviceConfigs>) -> Option<DeviceConfigs> {
        if let Some((this, device_configs)) = this.zip(device_configs.as_mut()) {
            device_configs.set_extensions(this.settings.clone());
        }
        device_configs
    }
}

/// Everything replicated but the machine, and why it is off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rest {
    pub(super) networks: Vec<SavedNetwork>,
    pub(super) outputs: [u8; 32],
    cluster_state: ClusterState,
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
            device_configs: self.changes.as_ref().map(|changes| changes.device_configs.clone()),
            supervised: self.supervised(),
        }
    }

    /// `None`: the earlier formats have room for this guest.
    pub(super) fn supervised(&self) -> Option<Supervised> {
        let settings = self.changes.as_ref().map(|it| it.device_configs.extensions());
        let supervised = Supervised {
            settings: settings.unwrap_or_default(),
            supervisor: self.supervisor.is_replicated().then(|| self.supervisor.clone()),
            repeats: self.repeats,
        };
        (supervised != Supervised::default()).then_some(supervised)
    }

    pub(super) fn rest(&self) -> Rest {
        Rest {
            networks: self.networks.save(),
            outputs: self.outputs,
            cluster_state: self.cluster_state.clone(),
            people: self.people.clone(),
        }
    }

    /// Restore what was saved from a guest with the same definition and settings.
    ///
    /// # Errors
    /// The definition or the settings differ.
    pub fn restore(definition: &Definition, networks: &[NetworkConfig], saved: &Saved) -> Result<Guest, GuestError> {
        let fitted = saved.fitted(definition, networks)?;
        saved.with(
            Machine::restore(&fitted.definition, &State(saved.machine.clone()))?,
            fitted,
        )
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
        let fitted = saved.fitted(definition, networks)?;
        let machine = Machine::strict_from(&fitted.definition, &State(saved.machine.clone()), hal)?;
        saved.with(machine, fitted)
    }

    fn with(
        machine: Machine,
        fitted: Fitted,
        (applied, chain): (Index, [u8; 32]),
        rest: Rest,
        (stopped, supervised): (Option<Stopped>, Option<Supervised>),
    ) -> Result<Guest, GuestError> {
        let devices = fitted.changes.as_ref().map(|it| it.device_configs.present());
        let repeats = supervised.as_ref().map_or(0, |it| it.repeats);
        let supervisor = supervised.and_then(|it| it.supervisor);
        let supervisor =
            supervisor.unwrap_or_else(|| Supervisor::beside(&machine, devices, rest.cluster_state.ahead_ns()));
        Ok(Guest {
            supervisor,
            restart: None,
            machine,
            networks: fitted.with_ports(Networks::restore(&fitted.networks, rest.networks)?),
            outputs: rest.outputs,
            cluster_state: rest.cluster_state,
            people: rest.people,
            changes: fitted.changes,
            stopped,
            applied,
            chain,
            repeats,
        })
    }

    /// Reads the roll from a description made by [`Guest::describe`].
    ///
    /// # Errors
    /// `description` is malformed.
    pub fn cluster_state_in(description: &[u8]) -> Result<ClusterState, GuestError> {
        Ok(read(description)?.description.rest.cluster_state)
    }

    /// Reads the last entry's index and chain hash, and the cluster's state, from such a description.
    ///
    /// # Errors
    /// `description` is malformed.
    pub fn position_in(description: &[u8]) -> Result<(Index, [u8; 32], ClusterState), GuestError> {
        let Description {
            applied, chain, rest, ..
        } = read(description)?.description;
        Ok((applied, chain, rest.cluster_state))
    }

    /// Checks that `definition` and `networks` have the disks and NICs of the guest after `genesis`.
    ///
    /// # Errors
    /// Those of [`Guest::new`] that need no machine.
    pub fn check_first(definition: &Definition, networks: &[NetworkConfig], genesis: &Entry) -> Result<(), GuestError> {
        let fitted = Fitted::new(
            definition,
            networks,
            DeviceConfig::first(genesis)?.map(DeviceConfigs::first),
        )?;
        Guest::check(&fitted.definition, &fitted.networks, None)
    }

    /// The same for the guest of a `description`. Returns what [`Guest::position_in`] does.
    ///
    /// # Errors
    /// Those of [`GuestAssembly::new`] that need no machine.
    pub fn check_described(
        definition: &Definition,
        networks: &[NetworkConfig],
        description: &[u8],
    ) -> Result<(Index, [u8; 32], ClusterState), GuestError> {
        let read = read(description)?;
        Fitted::new(definition, networks, read.device_configs)?;
        let described = read.description;
        Ok((described.applied, described.chain, described.rest.cluster_state))
    }

    /// Reads the disks and cards of its machine from such a description.
    ///
    /// # Errors
    /// `description` is malformed.
    pub fn device_config_in(description: &[u8]) -> Result<Option<DeviceConfig>, GuestError> {
        Ok(read(description)?.device_configs.map(|it| it.present().clone()))
    }

    /// The version that goes on from a description, whatever its format is.
    ///
    /// # Errors
    /// `description` is none.
    pub fn version_in(description: &[u8]) -> Result<Option<Version>, GuestError> {
        Ok(read_head(description).ok_or(GuestError::Format)?.1)
    }

    /// See [`machine::state::parts::is_of_former_engine`].
    pub fn is_of_former_engine(description: &[u8]) -> Result<bool, GuestError> {
        let machine = read(description)?.description.machine;
        Ok(machine::state::parts::is_of_former_engine(&machine))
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
        let name = self.cluster_state.version().map_or("", Version::as_str).as_bytes();
        let length = u8::try_from(name.len()).expect("names of versions are short");
        let head = |format: u8| match self.supervised() {
            Some(supervised) => {
                let head = [&MAGIC[..], &[FORMAT_SUPERVISED, length], name].concat();
                postcard::to_extend(&(supervised, format), head).expect(PLAIN)
            }
            None => [&MAGIC[..], &[format, length], name].concat(),
        };
        let has_settings = self.cluster_state.settings_entry().is_some() || self.cluster_state.proposal().is_some();
        let head = match &self.changes {
            Some(Changes { device_configs, .. }) => {
                let format = if device_configs.have_ports() {
                    FORMAT_PORTS
                } else if has_settings {
                    FORMAT_SETTINGS
                } else if device_configs.have_first_format() {
                    FORMAT_FIRST_DEVICE_CONFIGS
                } else {
                    FORMAT
                };
                postcard::to_extend(device_configs, head(format)).expect(PLAIN)
            }
            None if has_settings => head(FORMAT_PLAIN_SETTINGS),
            None => head(FORMAT_PLAIN),
        };
        let bytes = postcard::to_extend(&description, head).expect(PLAIN);
        match &self.stopped {
            Some(stopped) => postcard::to_extend(stopped, bytes).expect(PLAIN),
            None => bytes,
        }
    }
}

impl Saved {
    fn fitted(&self, definition: &Definition, networks: &[NetworkConfig]) -> Result<Fitted, GuestError> {
        let device_configs = Supervised::complete(self.supervised.as_ref(), self.device_configs.clone());
        Fitted::new(definition, networks, device_configs)
    }

    fn with(&self, machine: Machine, fitted: Fitted) -> Result<Guest, GuestError> {
        let (at, further) = (
            (self.applied, self.chain),
            (self.stopped.clone(), self.supervised.clone()),
        );
        Guest::with(machine, fitted, at, self.rest.clone(), further)
    }
}

/// Format, version, and the rest.
fn read_head(description: &[u8]) -> Option<(u8, Option<Version>, &[u8])> {
    let ([format, length], rest) = description.strip_prefix(&MAGIC)?.split_first_chunk()?;
    let (name, rest) = rest.split_at_checked(usize::from(*length))?;
    let version = match name {
        [] => None,
        name => Some(std::str::from_utf8(name).ok()?.parse().ok()?),
    };
    Some((*format, version, rest))
}

/// All that [`Guest::describe`] writes.
struct Described {
    device_configs: Option<DeviceConfigs>,
    description: Description,
    stopped: Option<Stopped>,
    supervised: Option<Supervised>,
}

fn read(description: &[u8]) -> Result<Described, GuestError> {
    let head = read_head(description).filter(|(format, ..)| FORMATS.contains(format));
    let (format, version, rest) = head.ok_or(GuestError::Format)?;
    let ((supervised, format), rest) = match format {
        FORMAT_SUPERVISED => {
            postcard::take_from_bytes::<(Supervised, u8)>(rest).map(|(it, rest)| ((Some(it.0), it.1), rest))?
        }
        _ => ((None, format), rest),
    };
    let mut supervisor = supervised.iter().flat_map(|it| &it.supervisor);
    let (device_configs, rest) = match format {
        0 | FORMAT_SUPERVISED.. => return Err(GuestError::Format),
        _ if !supervisor.all(Supervisor::is_sound) => return Err(GuestError::Format),
        FORMAT_PLAIN | FORMAT_PLAIN_SETTINGS => (None, rest),
        _ => postcard::take_from_bytes(rest).map(|(device_configs, rest)| (Some(device_configs), rest))?,
    };
    let (description, rest) = postcard::take_from_bytes::<Description>(rest)?;
    // No digest covers the head.
    if description.rest.cluster_state.version() != version.as_ref() {
        return Err(GuestError::Format);
    }
    let stopped = (!rest.is_empty()).then(|| postcard::from_bytes(rest)).transpose()?;
    Ok(Described {
        device_configs: Supervised::complete(supervised.as_ref(), device_configs),
        description,
        stopped,
        supervised,
    })
}

/// A guest on its way from its description and blocks.
pub struct GuestAssembly {
    machine: Assembly,
    fitted: Fitted,
    description: Description,
    stopped: Option<Stopped>,
    supervised: Option<Supervised>,
}

impl GuestAssembly {
    /// The guest that `description` describes, without any blocks. `definition` and `networks` are those of the settings.
    ///
    /// # Errors
    /// `definition` is invalid, or `description` does not fit it.
    pub fn new(definition: &Definition, networks: &[NetworkConfig], description: &[u8]) -> Result<Self, GuestError> {
        Self::by(Assembly::new, definition, networks, description)
    }

    /// The same for a state that another version may have computed: see [`Assembly::of_any_engine`].
    ///
    /// # Errors
    /// Those of [`GuestAssembly::new`].
    pub fn of_any_version(
        definition: &Definition,
        networks: &[NetworkConfig],
        description: &[u8],
    ) -> Result<Self, GuestError> {
        Self::by(Assembly::of_any_engine, definition, networks, description)
    }

    fn by(
        begin: fn(&Definition) -> Result<Assembly, StateError>,
        definition: &Definition,
        networks: &[NetworkConfig],
        description: &[u8],
    ) -> Result<Self, GuestError> {
        let Described {
            device_configs,
            description,
            stopped,
            supervised,
        } = read(description)?;
        let fitted = Fitted::new(definition, networks, device_configs)?;
        Ok(GuestAssembly {
            machine: begin(&fitted.definition)?,
            fitted,
            description,
            stopped,
            supervised,
        })
    }

    /// Stores a block at its place.
    ///
    /// # Errors
    /// There is no such block.
    pub fn put(&mut self, space: Space, number: u64, contents: Option<&[u8; 4096]>) -> Result<(), GuestError> {
        Ok(self.machine.put(space, number, contents)?)
    }

    /// The machine's part, to give it blocks that are in a file already.
    pub fn machine(&mut self) -> &mut Assembly {
        &mut self.machine
    }

    /// The digest of the guest whose blocks are `hashed`.
    pub(crate) fn digest(mut self, mut hashed: Hashed) -> Result<StateDigest, GuestError> {
        hashed.flush(&mut self.machine)?;
        let mut guest = self.finish()?;
        guest.networks.settle();
        Ok(guest.digest_with(hashed.digest(&guest.machine)?))
    }

    /// Returns the guest after all blocks were stored. Its digest shows whether it is correct.
    ///
    /// # Errors
    /// The description does not fit the machine or the blocks.
    pub fn finish(self) -> Result<Guest, GuestError> {
        let description = self.description;
        let machine = self.machine.finish(&description.machine)?;
        let at = (description.applied, description.chain);
        Guest::with(
            machine,
            self.fitted,
            at,
            description.rest,
            (self.stopped, self.supervised),
        )
    }
}
