//! The files a guest is made from, opened and hashed: firmware or kernel, disk images, a saved machine.
//!
//! Disks are opened in `disks`; what the guest writes to them is in memory and, if it is much, in a file beside it (`scratch`).

use std::io;
use std::path::Path;
use std::sync::Arc;

use machine::Capability;
use machine::Definition;
use machine::board::{Architecture, Board};
use machine::disk::Disk;
use machine::{Added, BoardOptions, Boot, Machine, Revision, State};
use quorate_protocol::log::{AgreedTime, Entry, Index, Version};

use super::checks::Checks;
use super::disks::Opened;
use super::opener::{Opener, Plain, read_start};
use super::{bootable, chain, cloud_init, programs, unpacked};
use crate::settings::{self, Cluster, Config, ConfigError, Mode};
use crate::state::{DeviceConfig, DeviceConfigError, Guest, GuestError, NetworkConfig};

/// What seeds of guests are derived in.
const SEED_CONTEXT: &str = "quorate guest seed 1";

/// What a guest is made from, besides its settings.
pub struct GuestFiles {
    boot: Boot,
    disks: Vec<Opened>,
    /// The disk for cloud-init of a guest that began with no card, with one, and so on; or none at all.
    cloud_init: Vec<Disk>,
    user_data_objection: Option<ConfigError>,
    saved: Option<State>,
    hashes: Vec<(&'static str, [u8; 32])>,
}

impl GuestFiles {
    /// Open and hash what `cluster` names. Takes about a second for a GiB on its disks. What the guest writes to its disks goes
    /// into a folder for temporary files.
    ///
    /// # Errors
    /// A file cannot be read, or its hash differs from the settings.
    pub fn open(cluster: &Cluster) -> Result<GuestFiles, ConfigError> {
        Self::open_with(cluster, &unpacked::temporary_directory())
    }

    /// The same, but what the guest writes to its disks goes into `folder`.
    ///
    /// # Errors
    /// Also that this is not possible.
    pub(crate) fn open_with(cluster: &Cluster, folder: &Path) -> Result<GuestFiles, ConfigError> {
        GuestFiles::open_by(&(Arc::new(Plain) as _), cluster, folder)
    }

    /// The same on a node's host, where each read is checked, and no image is read as a whole again.
    pub fn checked(checks: &Checks, cluster: &Cluster, folder: &Path) -> Result<GuestFiles, ConfigError> {
        GuestFiles::open_by(&(Arc::new(checks.clone()) as _), cluster, folder)
    }

    /// The same for a command.
    pub fn of_host(config: &Config) -> Result<GuestFiles, ConfigError> {
        GuestFiles::checked(
            &Checks::new(config, false),
            &config.cluster,
            &unpacked::temporary_directory(),
        )
    }

    /// The node of `config` has loaded a guest from these files. From now on, a change of those that it has at `present` is damage.
    pub fn confirm(&self, checks: &Checks, config: &Config, present: Option<&DeviceConfig>) {
        let (mut guest, mut opened) = (config.cluster.guest.clone(), self.disks.iter());
        let is_used = |disk: &Opened| present.is_none_or(|it| it.has_disk(disk.for_guest(present)));
        guest.disks.retain(|_| opened.next().is_some_and(is_used));
        checks.confirm(config, &Vec::from_iter(guest.files_mut().map(|path| path.clone())));
    }

    pub(crate) fn open_by(
        shared: &Arc<dyn Opener>,
        cluster: &Cluster,
        folder: &Path,
    ) -> Result<GuestFiles, ConfigError> {
        let (guest, opener, mut hashes) = (&cluster.guest, &**shared, Vec::new());
        let boot = match &guest.boot {
            settings::Boot::Firmware { firmware } => {
                let convert = |file| match Board::find(&guest.board) {
                    Some(board) => programs::firmware(file, board.architecture == Architecture::CortexM0),
                    None => Ok(file),
                };
                let firmware = programs::read(
                    opener,
                    firmware,
                    "name a readable firmware for this board as guest.firmware",
                    convert,
                )?;
                hashes.push(("firmware", *blake3::hash(&firmware).as_bytes()));
                match vga_bios(opener, guest, &firmware)? {
                    Some(vga_bios) => {
                        hashes.push(("VGA BIOS", *blake3::hash(&vga_bios).as_bytes()));
                        Boot::Bios { firmware, vga_bios }
                    }
                    None => Boot::Firmware(firmware),
                }
            }
            settings::Boot::Linux {
                kernel,
                initramfs,
                command_line,
            } => {
                let kernel = programs::read(
                    opener,
                    kernel,
                    "name a readable arm64 Image as guest.kernel",
                    programs::kernel,
                )?;
                let initramfs = match initramfs {
                    Some(path) => programs::read(opener, path, "name a readable archive as guest.initramfs", Ok)?,
                    None => Vec::new(),
                };
                hashes.push(("kernel", *blake3::hash(&kernel).as_bytes()));
                hashes.push(("initramfs", *blake3::hash(&initramfs).as_bytes()));
                Boot::Linux {
                    kernel: kernel.into(),
                    initramfs,
                    command_line: command_line.clone(),
                }
            }
        };
        let disks = guest.disks.iter().map(|disk| Opened::new(shared, disk, folder));
        let disks = disks.collect::<Result<Vec<_>, _>>()?;
        hashes.extend(disks.iter().map(|opened| ("disk", opened.disk.digest)));
        let (cloud_init, user_data_objection) = cloud_init::disks(opener, cluster)?;
        hashes.extend(cloud_init.last().map(|disk| ("cloud-init", disk.digest)));
        let saved = guest.saved.as_ref().map(|path| read_saved(opener, path)).transpose()?;
        hashes.extend(saved.iter().map(|saved| ("saved", *blake3::hash(saved).as_bytes())));
        Ok(GuestFiles {
            boot,
            disks,
            cloud_init,
            user_data_objection,
            saved: saved.map(State),
            hashes,
        })
    }

    /// What is wrong with disks or user data that a machine could run with, but that cannot be meant. A machine keeps what it has in its
    /// `present` outline: an earlier version may have accepted that.
    pub fn objections<'a>(&'a self, present: Option<&'a DeviceConfig>) -> impl Iterator<Item = ConfigError> + 'a {
        let is_new = move |disk: &Disk| present.is_none_or(|present| !present.has_disk(disk));
        let disks = self
            .disks
            .iter()
            .filter(move |opened| is_new(opened.for_guest(present)));
        let user_data = self
            .user_data_objection
            .iter()
            .filter(move |_| self.cloud_init.iter().all(is_new));
        disks
            .flat_map(|opened| &opened.objection)
            .chain(user_data)
            .map(|objection| match objection {
                ConfigError::Unusable { file, what, fix } => unusable(file, what.clone(), fix),
                other => ConfigError::Misfit {
                    what: other.to_string(),
                    fix: "copy the right file to this host, or correct the hash",
                },
            })
    }

    /// Why a PC's firmware may find nothing to start. `is_new`: the guest has not written to its disks.
    #[must_use]
    pub fn boot_warning(&self, guest: &settings::Guest, is_new: bool) -> Option<String> {
        Board::find(&guest.board).filter(|board| board.architecture == Architecture::X86_64)?;
        let disks: Vec<&Disk> = self.disks.iter().map(|opened| &opened.disk).collect();
        bootable::doubt(guest, self.boot.firmware()?, &disks, is_new && self.saved.is_none())
    }

    /// Checks that a new machine of `cluster` would start, without making one.
    ///
    /// # Errors
    /// Those of [`Guest::check`].
    pub fn check_start(&self, cluster: &Cluster) -> Result<(), GuestError> {
        let definition = self.definition(cluster, &Entry::genesis([0; 32], AgreedTime::default()));
        Guest::check(&definition, &networks(cluster), self.saved())
    }

    /// Name and hash of each file, in the settings' order: BLAKE3, and of a disk its [identity](diskimage::Hashes::identity).
    #[must_use]
    pub fn hashes(&self) -> &[(&'static str, [u8; 32])] {
        &self.hashes
    }

    /// The saved machine to continue from, if the settings name one.
    #[must_use]
    pub fn saved(&self) -> Option<&State> {
        self.saved.as_ref()
    }

    /// The first entry of a new log, which `version` executes. See [`Entry::begin`] for the rest.
    #[must_use]
    pub fn genesis(&self, cluster: &Cluster, version: Version, start: AgreedTime, id: u128) -> Entry {
        let first = Entry::begin(cluster.digest(&self.hashes).digest, start, id);
        first.outlining(version, self.device_config(cluster, None).encode())
    }

    /// Checks that these files and `cluster` are of the machine that `genesis` begins. Its disks and cards may have changed since.
    ///
    /// # Errors
    /// They are of another one.
    pub fn check(&self, cluster: &Cluster, genesis: &Entry) -> Result<(), ConfigError> {
        let misfit = |error: DeviceConfigError| ConfigError::Misfit {
            what: error.to_string(),
            fix: error.fix(),
        };
        match DeviceConfig::first(genesis).map_err(misfit)? {
            Some(_) if cluster.hardware().is_some() => Ok(()), // only checkpoints know of it
            Some(first) => first
                .check_supply(&self.device_config(cluster, Some(&first)))
                .map_err(|error| self.objections(Some(&first)).next().unwrap_or_else(|| misfit(error))),
            None => cluster.digest(&self.hashes).check(genesis.config.unwrap_or_default()),
        }
    }

    /// Whether these files and `cluster` have all that a guest with this `device_config` needs.
    #[must_use]
    pub fn supplies(&self, cluster: &Cluster, device_config: &DeviceConfig) -> bool {
        device_config
            .check_supply(&self.device_config(cluster, Some(device_config)))
            .is_ok()
    }

    /// What the settings say of disks and cards. `known`: any outline that the guest has had; `None`: its log has not begun.
    #[must_use]
    pub fn device_config(&self, cluster: &Cluster, known: Option<&DeviceConfig>) -> DeviceConfig {
        let mut fixed = self.hashes.clone();
        fixed.retain(|(name, _)| !["disk", "cloud-init"].contains(name));
        fixed.extend(self.cloud_init.first().map(|disk| ("cloud-init", disk.digest)));
        let (disks, cd, added) = self.disks(cluster, known);
        let fixed = cluster.fixed_digest(&fixed);
        let devices = DeviceConfig::of(fixed, (&disks, cd.as_ref(), &added), &macs(cluster), &networks(cluster))
            .with_ports_of(known)
            .with_supervision(cluster.guest.supervision.clone())
            .modernized_like(known, Revision::of_new(cluster.guest.version()));
        // Ports and the second revision come together.
        if cluster.guest.has(Capability::SecondRevision) {
            devices.with_ports()
        } else {
            devices
        }
    }

    /// The machine that the settings describe, in the log that `genesis` begins. What it has at a moment of this log, the log says.
    #[must_use]
    pub fn definition(&self, cluster: &Cluster, genesis: &Entry) -> Definition {
        assert_eq!(genesis.index, Index(0), "the caller read the first entry");
        let first = DeviceConfig::first(genesis).unwrap_or_default(); // `check` says that it cannot be read
        let (disks, cd, added) = self.disks(cluster, first.as_ref());
        let mut seed = genesis.chain.0.to_vec();
        seed.extend(
            cluster
                .last_rebuild()
                .into_iter()
                .flat_map(|hardware| hardware.seed.to_le_bytes()),
        );
        Definition {
            board: cluster.guest.board.clone(),
            choices: cluster.guest.choices.clone(),
            cd,
            boot: self.boot.clone(),
            ram_bytes: cluster.ram_bytes(),
            macs: macs(cluster),
            options: board_options(&cluster.guest, &disks, &added),
            disks,
            added,
            seed: blake3::derive_key(SEED_CONTEXT, &seed),
            start: machine::AgreedTime(genesis.grant.until.0),
        }
    }

    /// The machine's disks, its CD, and the devices that it did not begin with. The disk for cloud-init stays behind the first ones.
    fn disks(&self, cluster: &Cluster, known: Option<&DeviceConfig>) -> (Vec<Disk>, Option<Disk>, Vec<Added>) {
        let (nics, disks) = (cluster.guest.macs.len(), cluster.guest.disk_count());
        let added = match (cluster.last_rebuild(), known) {
            (Some(hardware), _) => {
                let nics = (hardware.nics.into()..nics).map(|_| Added::Card);
                nics.chain((hardware.disks.into()..disks).map(|_| Added::Disk))
                    .collect()
            }
            (None, Some(known)) => known.added_for(nics, disks),
            (None, None) => self.saved.as_ref().map(Machine::added_in).unwrap_or_default(),
        };
        let first_nics = nics.saturating_sub(Added::Card.count(&added));
        let first_disks = disks.saturating_sub(Added::Disk.count(&added));
        let mut disks: Vec<Disk> = self
            .disks
            .iter()
            .map(|opened| opened.for_guest(known).clone())
            .collect();
        let cd = disks.pop_if(|_| cluster.guest.cd().is_some());
        if let Some(cloud_init) = self.cloud_init.get(first_nics) {
            disks.insert(first_disks.saturating_sub(1), cloud_init.clone());
        }
        (disks, cd, added)
    }
}

/// A BIOS needs one for a VGA screen. UEFI has a driver of its own.
fn vga_bios(opener: &dyn Opener, guest: &settings::Guest, firmware: &[u8]) -> Result<Option<Vec<u8>>, ConfigError> {
    const FIX: &str =
        "write vga_bios = \"/usr/share/seabios/vgabios-stdvga.bin\" in [guest]; Debian's package seabios has it";
    let has_vga = guest.has_vga();
    let misfit = |what: &str, fix| {
        let what = format!("guest.vga_bios: {what}");
        Err(ConfigError::Misfit { what, fix })
    };
    match (&guest.vga_bios, has_vga && programs::is_bios(firmware.len() as u64)) {
        (Some(path), true) => programs::read(opener, path, FIX, programs::option_rom).map(Some),
        (None, true) => misfit("it is missing, and a BIOS needs it for a VGA screen", FIX),
        (Some(_), false) if has_vga => misfit("UEFI firmware has a VGA driver of its own", "remove it"),
        (_, false) => Ok(None),
    }
}

/// The options of the settings, and what follows from the machine's `disks`.
fn board_options(guest: &settings::Guest, disks: &[Disk], added: &[Added]) -> BoardOptions {
    let mut options = guest.board_options();
    let Some(pc) = &mut options.pc else { return options };
    for (number, disk) in disks.iter().enumerate() {
        if pc.cdroms >> number & 1 == 1 && is_only_for_usb(disk) {
            pc.cdroms &= !(1 << number);
        }
    }
    // A guest whose first disk is on AHCI may have no virtio driver with which cloud-init could read its own.
    if guest.cloud_init.is_some() && (pc.ahci | pc.cdroms) & 1 == 1 {
        let number = (guest.disk_count() - 1).saturating_sub(Added::Disk.count(added));
        pc.ahci |= 1 << number & !pc.cdroms;
    }
    options
}

/// No CD drive boots an image with a partition table and no ISO 9660 volume, so that stays a disk, as on the other boards.
fn is_only_for_usb(disk: &Disk) -> bool {
    let mut start = vec![0; disk.image.bytes().min(64 << 10) as usize];
    disk.image.read(0, &mut start);
    lacks_cd_volume(&start)
}

/// The same for an image's file. One that cannot be read is not.
#[must_use]
pub fn is_file_only_for_usb(image: &Path) -> bool {
    let disk = settings::Disk {
        image: image.to_owned(),
        ..settings::Disk::default()
    };
    chain::open(&Plain, &disk, &unpacked::temporary_directory()).is_ok_and(|it| {
        let mut start = vec![0; it.contents.bytes().min(64 << 10) as usize];
        it.contents.read(0, &mut start).is_ok() && lacks_cd_volume(&start)
    })
}

fn lacks_cd_volume(start: &[u8]) -> bool {
    start.get(510..512) == Some(&[0x55, 0xaa]) && start.get(0x8001..0x8006) != Some(b"CD001")
}

fn macs(cluster: &Cluster) -> Vec<[u8; 6]> {
    cluster.guest.macs.iter().map(|mac| mac.0).collect()
}

impl Cluster {
    /// Makes these settings, which supply a guest with this `device_config`, describe just this guest.
    pub fn narrow(&mut self, device_config: &DeviceConfig) {
        let (guest, mut disks) = (&mut self.guest, device_config.disks.clone());
        let first_disks = disks.len() - Added::Disk.count(&device_config.added);
        if guest.cloud_init.is_some() && first_disks > 0 {
            disks.remove(first_disks - 1);
        }
        let cd = guest.cd().filter(|_| device_config.has_cd()).cloned();
        guest.disks.truncate(disks.len());
        guest.disks.extend(cd);
        for (disk, own) in guest.disks.iter_mut().zip(disks) {
            disk.size_mb = own.bytes.is_multiple_of(1 << 20).then_some(own.bytes >> 20);
            disk.written_max_mb = (own.written_bytes_max != u64::MAX).then_some(own.written_bytes_max >> 20);
        }
        guest.macs.truncate(device_config.nics.len());
        self.networks.truncate(device_config.nics.len());
        self.guest.supervision.clone_from(&device_config.extension.supervision);
        self.follow_networks(device_config);
    }

    /// Gives the cards that the guest has the networks of its `device_config`, whatever these settings say.
    pub fn follow_networks(&mut self, device_config: &DeviceConfig) {
        for (network, own) in self.networks.iter_mut().zip(device_config.networks()) {
            if let Some((nat, options)) = own.translation() {
                (network.mode, network.options) = (Mode::Nat(nat.clone()), options.clone());
            }
        }
    }
}

/// The networks a cluster's settings describe: of each network card.
#[must_use]
pub fn networks(cluster: &Cluster) -> Vec<NetworkConfig> {
    cluster.networks.iter().map(NetworkConfig::from).collect()
}

fn read_saved(opener: &dyn Opener, path: &Path) -> Result<Vec<u8>, ConfigError> {
    let saved = opener.open(path).and_then(|file| read_start(&*file, u64::MAX));
    saved.map_err(|error| unreadable(path, error, "name a readable saved machine as guest.saved"))
}

pub(super) fn unreadable(path: &Path, error: io::Error, fix: &'static str) -> ConfigError {
    ConfigError::Read {
        file: path.to_owned(),
        error,
        fix,
    }
}

pub(super) fn unusable(path: &Path, what: String, fix: &'static str) -> ConfigError {
    ConfigError::Unusable {
        file: path.to_owned(),
        what,
        fix,
    }
}
