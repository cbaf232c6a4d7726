//! What stands in the virtio slots of a machine: network cards, disks, the source of randomness, then the devices that only some
//! machines have, then the cards and disks that were added later.

use super::{Board, Kind};
use crate::Definition;
use crate::devices::Device;
use crate::devices::ahci::{self, Ahci};
use crate::devices::e1000::{self, E1000};
use crate::devices::pci::config::{Config, Function};
use crate::devices::virtio::agent::AgentPort;
use crate::devices::virtio::block::Block;
use crate::devices::virtio::cluster::ClusterPorts;
use crate::devices::virtio::empty::Empty;
use crate::devices::virtio::gpu::Gpu;
use crate::devices::virtio::input::{InputDevice, Shape};
use crate::devices::virtio::mem::Mem;
use crate::devices::virtio::net::{Controlled, Net};
use crate::devices::virtio::pci::Transitional;
use crate::devices::virtio::rng::Rng;
use crate::devices::virtio::scsi::{ScsiCd, ScsiDisk};
use crate::devices::virtio::{Legacy, Mmio, Pci, VirtioDevice};
use crate::disk::Disk;
use crate::{Added, Capability, ScreenDevice, Screens, Transport};

const CHECKED: &str = "the definition's disks were checked";

/// The device in a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occupant {
    /// The network card of this number.
    Net(usize),
    /// The disk of this number.
    Disk(usize),
    /// The source of randomness.
    Rng,
    /// The built-in CD drive.
    CdDrive,
    /// The guest agent's port.
    Agent,
    /// Memory that is plugged while the guest runs.
    Mem,
    /// The ports of an aware guest.
    Cluster,
    /// The screen of a seat.
    Gpu(Screens),
    /// The keyboard or tablet of the seat of this number.
    Input(Shape, u8),
}

/// What a disk or NIC is instead of a virtio device, with its number.
#[derive(Debug, Clone, Copy)]
pub(super) enum Model {
    Sata(usize),
    CdDrive(usize),
    BuiltInCdDrive,
    E1000(usize),
}

impl Occupant {
    pub(super) fn model(self, definition: &Definition) -> Option<Model> {
        let pc = definition.options.pc?;
        match self {
            Occupant::Disk(number) if pc.cdroms >> number & 1 != 0 => Some(Model::CdDrive(number)),
            Occupant::Disk(number) if pc.ahci >> number & 1 != 0 => Some(Model::Sata(number)),
            Occupant::Net(number) if pc.e1000 >> number & 1 != 0 => Some(Model::E1000(number)),
            // A system that needs emulated devices has no virtio drivers, and one that is built for virtio may have no others.
            Occupant::CdDrive if pc.ahci | pc.e1000 != 0 => Some(Model::BuiltInCdDrive),
            _ => None,
        }
    }
}

impl Model {
    fn build(self, definition: &Definition) -> Box<dyn Device> {
        let drive = match self {
            Model::E1000(number) => return Box::new(E1000::with_mtu(definition.macs[number], definition.mtu())),
            Model::Sata(number) => {
                Ahci::disk(&definition.disks[number], number as u8).map(|it| it.with_serial(definition.serial(number)))
            }
            Model::CdDrive(number) => Ahci::cdrom(&definition.disks[number], number as u8),
            Model::BuiltInCdDrive => Ahci::built_in(&Disk::in_cd_drive(definition.cd.as_ref())),
        };
        Box::new(drive.expect(CHECKED))
    }
}

/// The virtio devices of `definition`, in the order of their slots.
pub(crate) fn occupants(definition: &Definition) -> Vec<Occupant> {
    let (mut nics, mut disks) = (0..definition.macs.len(), 0..definition.disks.len());
    let first_nics = nics.len().saturating_sub(Added::Card.count(&definition.added));
    let first_disks = disks.len().saturating_sub(Added::Disk.count(&definition.added));
    let mut occupants: Vec<_> = nics.by_ref().take(first_nics).map(Occupant::Net).collect();
    occupants.extend(disks.by_ref().take(first_disks).map(Occupant::Disk));
    occupants.extend((!definition.choices.lacks_rng).then_some(Occupant::Rng));
    occupants.extend(definition.has(Capability::BuiltInCdDrive).then_some(Occupant::CdDrive));
    occupants.extend(definition.options.ram_max_bytes.map(|_| Occupant::Mem));
    occupants.extend(definition.options.aware.then_some(Occupant::Cluster));
    if let Some(screens) = definition.options.screens {
        for seat in 0..screens.seats {
            occupants.extend((screens.device == ScreenDevice::VirtioGpu).then_some(Occupant::Gpu(screens)));
            occupants.extend((screens.device != ScreenDevice::Vga).then_some(Occupant::Input(Shape::Keyboard, seat)));
            occupants.push(Occupant::Input(Shape::Tablet, seat));
        }
    }
    occupants.extend(definition.has(Capability::GuestAgent).then_some(Occupant::Agent));
    occupants.extend(definition.added.iter().filter_map(|kind| match kind {
        Added::Card => nics.next().map(Occupant::Net),
        Added::Disk => disks.next().map(Occupant::Disk),
    }));
    occupants
}

impl Board {
    /// How many virtio devices `definition` has, and how many slots the board has, if these are too few.
    pub(crate) fn lacks_slots(&self, definition: &Definition) -> Option<(usize, usize)> {
        let placements = self.placements(definition.options);
        let slots = placements.filter(|placement| placement.kind.is_virtio()).count();
        let mut occupants = occupants(definition);
        // A board without virtio has other network cards, and no source of randomness.
        occupants.retain(|occupant| slots > 0 || !matches!(occupant, Occupant::Net(_) | Occupant::Rng));
        (occupants.len() > slots).then_some((occupants.len(), slots))
    }
}

impl Kind {
    /// Whether it is a virtio slot, behind whichever transport.
    pub(crate) fn is_virtio(self) -> bool {
        self.slot().is_some()
    }

    /// Its number among the virtio slots, if it is one.
    pub(crate) fn slot(self) -> Option<usize> {
        match self {
            Kind::VirtioSlot { slot } | Kind::VirtioPci { slot } => Some(slot.into()),
            _ => None,
        }
    }

    /// Its number among the network cards of `definition`, if it is one.
    pub(crate) fn nic(self, definition: &Definition) -> Option<u8> {
        match (self, self.occupant(definition)) {
            (Kind::Lan9118 { nic }, _) => Some(nic),
            (_, Some(Occupant::Net(nic))) => Some(nic as u8),
            _ => None,
        }
    }

    /// What `definition` puts into it, if it is a virtio slot.
    pub(crate) fn occupant(self, definition: &Definition) -> Option<Occupant> {
        occupants(definition).get(self.slot()?).copied()
    }

    /// Whether it holds a device that was added to the running machine.
    pub(crate) fn is_added(self, definition: &Definition) -> bool {
        let count = occupants(definition).len();
        let added = count - definition.added.len()..count;
        self.slot().is_some_and(|slot| added.contains(&slot))
    }
}

/// The device in `slot` after power on. Its board takes `definition`.
pub(super) fn build_virtio(slot: u8, definition: &Definition, transport: Transport) -> Box<dyn Device> {
    let occupant = occupants(definition).get(usize::from(slot)).copied();
    if let Some(model) = occupant.and_then(|occupant| occupant.model(definition)) {
        return model.build(definition);
    }
    let transport = (transport, definition.has(Capability::Chipset));
    let is_transitional = definition.has(Capability::TransitionalVirtio);
    let disk = |number: usize| Block::new(&definition.disks[number], number as u8).expect(CHECKED);
    match occupant {
        Some(Occupant::Net(number)) if is_transitional => {
            Box::new(Transitional::new(Controlled::new(definition.macs[number])))
        }
        Some(Occupant::Net(number)) => attach(Net::new(definition.macs[number]), transport),
        Some(Occupant::Disk(number)) if definition.is_scsi(number) => Box::new(Transitional::new(
            ScsiDisk::new(&definition.disks[number], definition.serial(number)).expect(CHECKED),
        )),
        Some(Occupant::Disk(number)) if is_transitional => Box::new(Transitional::new(
            disk(number)
                .with_any_segment_size()
                .with_serial(&definition.serial(number)),
        )),
        Some(Occupant::Disk(number)) => attach(disk(number), transport),
        Some(Occupant::CdDrive) => Box::new(Transitional::new(
            ScsiCd::new(
                &Disk::in_cd_drive(definition.cd.as_ref()),
                definition.has(Capability::ScsiDisks),
            )
            .expect(CHECKED),
        )),
        Some(Occupant::Rng) if is_transitional => Box::new(Transitional::new(Rng::new(definition.seed))),
        Some(Occupant::Rng) => attach(Rng::new(definition.seed), transport),
        Some(Occupant::Mem) => {
            let layout =
                Board::find(&definition.board).and_then(|board| board.with(definition.options).pluggable(definition));
            attach(
                Mem::new(layout.expect("the definition's memory was checked")),
                transport,
            )
        }
        Some(Occupant::Agent) => attach(AgentPort::default(), transport),
        Some(Occupant::Cluster) => attach(ClusterPorts::default(), transport),
        Some(Occupant::Gpu(screens)) => attach(Gpu::new(screens.width, screens.height), transport),
        Some(Occupant::Input(shape, seat)) => attach(InputDevice::new(shape, seat), transport),
        None => attach(Empty, transport),
    }
}

/// The same slots as a PCI bus shows them.
pub(crate) fn functions(definition: &Definition) -> Vec<Function> {
    let function = |occupant| {
        let (id, class) = match occupant {
            Occupant::Net(_) => (Net::ID, 0x02_0000), // an Ethernet controller
            Occupant::Disk(number) if definition.is_scsi(number) => (ScsiDisk::ID, 0x01_0000), // mass storage
            Occupant::Disk(_) => (Block::ID, 0x01_0000),
            Occupant::CdDrive => (ScsiCd::ID, 0x01_0000),
            Occupant::Rng => (Rng::ID, 0xff_0000), // no class
            Occupant::Mem => (Mem::ID, 0xff_0000),
            Occupant::Cluster | Occupant::Agent => (ClusterPorts::ID, 0x07_8000), // a communication controller
            Occupant::Gpu(_) => (Gpu::ID, 0x03_8000),                             // a display controller without VGA
            Occupant::Input(..) => (InputDevice::ID, 0x09_8000),                  // an input controller
        };
        Function { id, class }
    };
    occupants(definition).into_iter().map(function).collect()
}

/// Their configuration spaces on a PC with a chipset.
pub(super) fn configs(definition: &Definition) -> Vec<Config> {
    let config = |(occupant, function): (Occupant, Function)| match occupant.model(definition) {
        Some(Model::Sata(_) | Model::CdDrive(_) | Model::BuiltInCdDrive) => Config::of(&ahci::HEADER),
        Some(Model::E1000(_)) => Config::of(&e1000::HEADER),
        None => Config::of_slot(&function, definition.has(Capability::TransitionalVirtio)),
    };
    occupants(definition)
        .into_iter()
        .zip(functions(definition))
        .map(config)
        .collect()
}

fn attach<D: VirtioDevice + 'static>(device: D, (transport, has_msi_x): (Transport, bool)) -> Box<dyn Device> {
    match transport {
        Transport::Mmio => Box::new(Mmio::new(device)),
        Transport::MmioLegacy => Box::new(Legacy::new(device)),
        Transport::Pci if has_msi_x => Box::new(Pci::with_messages(device)),
        Transport::Pci => Box::new(Pci::new(device)),
    }
}
