//! What a guest is made from, and why it cannot be, on the way between a node and its executor.

use std::sync::Arc;

use machine::Definition;
use machine::disk::{Disk, Image, Slots};
use machine::{Added, AgreedTime, BoardOptions, Boot, DefinitionError, Pc, PcChoices, StateError};
use quorate_guest::state::{GuestError, NetworkConfig};
use quorate_protocol::log::octets;
use serde::{Deserialize, Deserializer, Serialize};

/// A [`Definition`] whose images stay with the node, and the networks.
#[derive(Serialize, Deserialize)]
pub(super) struct Supply {
    board: String,
    choices: PcChoices,
    /// `None`: the executor builds no machine from this supply.
    boot: Option<SuppliedBoot>,
    ram_bytes: u64,
    macs: Vec<[u8; 6]>,
    disks: Vec<Medium>,
    cd: Option<Medium>,
    added: Vec<Added>,
    seed: [u8; 32],
    start: AgreedTime,
    /// With the two fields that its own serialization skips.
    options: (BoardOptions, [Option<u8>; 4], Option<Pc>),
    networks: Vec<NetworkConfig>,
}

#[derive(Serialize, Deserialize)]
struct SuppliedBoot(#[serde(with = "BootAsBytes")] Boot);

/// [`Boot`]'s own serialization takes a call for each byte.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Boot")]
enum BootAsBytes {
    Firmware(#[serde(with = "octets")] Vec<u8>),
    Linux {
        #[serde(serialize_with = "octets::serialize", deserialize_with = "shared_octets")]
        kernel: Arc<Vec<u8>>,
        #[serde(with = "octets")]
        initramfs: Vec<u8>,
        command_line: String,
    },
    Bios {
        #[serde(with = "octets")]
        firmware: Vec<u8>,
        #[serde(with = "octets")]
        vga_bios: Vec<u8>,
    },
}

fn shared_octets<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<Vec<u8>>, D::Error> {
    octets::deserialize(from).map(Arc::new)
}

#[derive(Serialize, Deserialize)]
struct Medium {
    image: u32,
    bytes: u64,
    digest: [u8; 32],
    read_only: bool,
    written_bytes_max: u64,
}

impl Supply {
    /// `number` gives each image the number by which the executor asks for it. `builds_machine`: the executor needs the kernel or firmware.
    pub(super) fn of(
        definition: &Definition,
        networks: &[NetworkConfig],
        builds_machine: bool,
        mut number: impl FnMut(&Disk) -> u32,
    ) -> Supply {
        let mut medium = |disk: &Disk| Medium {
            image: number(disk),
            bytes: disk.image.bytes(),
            digest: disk.digest,
            read_only: disk.read_only,
            written_bytes_max: disk.written_bytes_max,
        };
        let options = definition.options;
        Supply {
            board: definition.board.clone(),
            choices: definition.choices.clone(),
            boot: builds_machine.then(|| SuppliedBoot(definition.boot.clone())),
            ram_bytes: definition.ram_bytes,
            macs: definition.macs.clone(),
            disks: definition.disks.iter().map(&mut medium).collect(),
            cd: definition.cd.as_ref().map(medium),
            added: definition.added.clone(),
            seed: definition.seed,
            start: definition.start,
            options: (options, options.boot_order, options.pc),
            networks: networks.to_vec(),
        }
    }

    /// The reverse, with disks that write into `slots`. `image` gets a number and a length.
    pub(super) fn open(
        self,
        slots: &Arc<Slots>,
        image: impl Fn(u32, u64) -> Arc<dyn Image>,
    ) -> (Definition, Vec<NetworkConfig>) {
        let disk = |medium: Medium| Disk {
            image: image(medium.image, medium.bytes),
            digest: medium.digest,
            read_only: medium.read_only,
            written_bytes_max: medium.written_bytes_max,
            slots: Arc::clone(slots),
        };
        let (options, boot_order, pc) = self.options;
        let definition = Definition {
            board: self.board,
            choices: self.choices,
            boot: self.boot.map_or(Boot::Firmware(Vec::new()), |supplied| supplied.0),
            ram_bytes: self.ram_bytes,
            macs: self.macs,
            disks: self.disks.into_iter().map(disk).collect(),
            cd: self.cd.map(disk),
            added: self.added,
            seed: self.seed,
            start: self.start,
            options: BoardOptions {
                boot_order,
                pc,
                ..options
            },
        };
        (definition, self.networks)
    }
}

/// A [`GuestError`] that only a machine shows. The node looks for the others itself.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Refusal {
    Memory { mib: u64 },
    Translation,
    Version { found: u32 },
    Engine { found: String },
    OtherDefinition,
    Malformed(String),
    Other(String),
}

impl From<GuestError> for Refusal {
    fn from(error: GuestError) -> Refusal {
        match error {
            GuestError::Machine(error) | GuestError::MachineState(StateError::Definition(error)) => match error {
                DefinitionError::Memory { mib } => Refusal::Memory { mib },
                DefinitionError::Translation => Refusal::Translation,
                other => Refusal::Other(other.to_string()),
            },
            GuestError::MachineState(error) => match error {
                StateError::Version { found } => Refusal::Version { found },
                StateError::Engine { found } => Refusal::Engine { found },
                StateError::OtherDefinition => Refusal::OtherDefinition,
                StateError::Malformed(what) => Refusal::Malformed(what),
                StateError::Impossible(what) => Refusal::Other(what),
                other => Refusal::Other(other.to_string()),
            },
            other => Refusal::Other(other.to_string()),
        }
    }
}

impl From<Refusal> for GuestError {
    fn from(refusal: Refusal) -> GuestError {
        match refusal {
            Refusal::Memory { mib } => DefinitionError::Memory { mib }.into(),
            Refusal::Translation => DefinitionError::Translation.into(),
            Refusal::Version { found } => StateError::Version { found }.into(),
            Refusal::Engine { found } => StateError::Engine { found }.into(),
            Refusal::OtherDefinition => StateError::OtherDefinition.into(),
            Refusal::Malformed(what) => StateError::Malformed(what).into(),
            Refusal::Other(what) => StateError::Impossible(what).into(),
        }
    }
}
