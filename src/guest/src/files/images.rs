//! The files a guest is made from, opened and hashed: firmware or kernel, disk images, a saved machine.
//!
//! Disks are opened in `disks`; what the guest writes to them is in memory and, if it is much, in a file beside it (`scratch`).

use std::io;
use std::path::{Path, PathBuf};

use machine::disk::Disk;
use machine::{Added, Boot, Definition, Machine, State};
use quorate_protocol::log::{AgreedTime, Entry, Index, Version};

use super::{cloud_init, disks};
use crate::config::{self, Cluster, ConfigError, Mode};
use crate::state::{DeviceConfig, DeviceConfigError, NetworkConfig};

/// What seeds of guests are derived in.
const SEED_CONTEXT: &str = "quorate guest seed 1";

/// What a guest is made from, besides its settings.
pub struct GuestFiles {
    boot: Boot,
    disks: Vec<Disk>,
    /// The disk for cloud-init of a guest that began with no card, with one, and so on; or none at all.
    cloud_init: Vec<Disk>,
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
        // Not /tmp, which may be in memory.
        let folder = std::env::var_os("TMPDIR").map_or_else(|| "/var/tmp".into(), PathBuf::from);
        Self::open_with(cluster, &folder)
    }

    /// The same, but what the guest writes to its disks goes into `folder`.
    ///
    /// # Errors
    /// Also that this is not possible.
    pub fn open_with(cluster: &Cluster, folder: &Path) -> Result<GuestFiles, ConfigError> {
        let guest = &cluster.guest;
        let mut hashes = Vec::new();
        let boot = match &guest.boot {
            config::Boot::Firmware { firmware } => {
                let firmware = read(firmware, "name a readable file as guest.firmware")?;
                hashes.push(("firmware", *blake3::hash(&firmware).as_bytes()));
                Boot::Firmware(firmware)
            }
            config::Boot::Linux {
                kernel,
                initramfs,
                command_line,
            } => {
                let kernel = read(kernel, "name a readable arm64 Image as guest.kernel")?;
                let initramfs = match initramfs {
                    Some(path) => read(path, "name a readable archive as guest.initramfs")?,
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
        let disks = guest.disks.iter().map(|disk| disks::open(disk, folder));
        let disks = disks.collect::<Result<Vec<_>, _>>()?;
        hashes.extend(disks.iter().map(|disk| ("disk", disk.digest)));
        let cloud_init = (0..=guest.macs.len()).filter_map(|cards| cloud_init::disk(cluster, cards).transpose());
        let cloud_init = cloud_init.collect::<Result<Vec<_>, _>>()?;
        hashes.extend(cloud_init.last().map(|disk| ("cloud-init", disk.digest)));
        let saved = match &guest.saved {
            Some(path) => Some(read(path, "name a readable saved machine as guest.saved")?),
            None => None,
        };
        hashes.extend(saved.iter().map(|saved| ("saved", *blake3::hash(saved).as_bytes())));
        Ok(GuestFiles {
            boot,
            disks,
            cloud_init,
            saved: saved.map(State),
            hashes,
        })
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
            Some(first) => first
                .check_supply(&self.device_config(cluster, Some(&first)))
                .map_err(misfit),
            None => cluster.digest(&self.hashes).check(genesis.config.unwrap_or_default()),
        }
    }

    /// What the settings say of disks and cards. `known`: any outline that the guest has had; `None`: its log has not begun.
    #[must_use]
    pub fn device_config(&self, cluster: &Cluster, known: Option<&DeviceConfig>) -> DeviceConfig {
        let mut fixed = self.hashes.clone();
        fixed.retain(|(name, _)| !["disk", "cloud-init"].contains(name));
        fixed.extend(self.cloud_init.first().map(|disk| ("cloud-init", disk.digest)));
        let (disks, added) = self.disks(cluster, known);
        let fixed = cluster.fixed_digest(&fixed);
        DeviceConfig::new(fixed, (&disks, &added), &macs(cluster), &networks(cluster))
    }

    #[doc(hidden)]
    pub fn outline(&self, cluster: &Cluster, known: Option<&DeviceConfig>) -> DeviceConfig {
        self.device_config(cluster, known)
    }

    /// The machine that the settings describe, in the log that `genesis` begins. What it has at a moment of this log, the log says.
    #[must_use]
    pub fn definition(&self, cluster: &Cluster, genesis: &Entry) -> Definition {
        assert_eq!(genesis.index, Index(0), "the caller read the first entry");
        let first = DeviceConfig::first(genesis).unwrap_or_default(); // `check` says that it cannot be read
        let (disks, added) = self.disks(cluster, first.as_ref());
        Definition {
            board: cluster.guest.board.clone(),
            boot: self.boot.clone(),
            ram_bytes: cluster.ram_bytes(),
            macs: macs(cluster),
            disks,
            added,
            seed: blake3::derive_key(SEED_CONTEXT, &genesis.chain.0),
            start: machine::AgreedTime(genesis.grant.until.0),
            options: cluster.guest.board_options(),
        }
    }

    /// The disks in the machine's order, and the devices that it did not begin with. The disk for cloud-init stays behind the first ones.
    fn disks(&self, cluster: &Cluster, known: Option<&DeviceConfig>) -> (Vec<Disk>, Vec<Added>) {
        let (cards, disks) = (cluster.guest.macs.len(), cluster.guest.disk_count());
        let added = match known {
            Some(known) => known.added_for(cards, disks),
            None => self.saved.as_ref().map(Machine::added_in).unwrap_or_default(),
        };
        let first_cards = cards.saturating_sub(Added::Card.count(&added));
        let first_disks = disks.saturating_sub(Added::Disk.count(&added));
        let mut disks = self.disks.clone();
        if let Some(cloud_init) = self.cloud_init.get(first_cards) {
            disks.insert(first_disks.saturating_sub(1), cloud_init.clone());
        }
        (disks, added)
    }
}

fn macs(cluster: &Cluster) -> Vec<[u8; 6]> {
    cluster.guest.macs.iter().map(|mac| mac.0).collect()
}

/// Makes `cluster`, which supplies a guest with this `outline`, describe just this guest.
pub fn narrow(cluster: &mut Cluster, outline: &DeviceConfig) {
    let (guest, mut disks) = (&mut cluster.guest, outline.disks.clone());
    let first_disks = disks.len() - Added::Disk.count(&outline.added);
    if guest.cloud_init.is_some() && first_disks > 0 {
        disks.remove(first_disks - 1);
    }
    guest.disks.truncate(disks.len());
    for (disk, own) in guest.disks.iter_mut().zip(disks) {
        disk.size_mb = own.bytes.is_multiple_of(1 << 20).then_some(own.bytes >> 20);
        disk.written_max_mb = (own.written_bytes_max != u64::MAX).then_some(own.written_bytes_max >> 20);
    }
    guest.macs.truncate(outline.cards.len());
    cluster.networks.truncate(outline.cards.len());
    follow_networks(cluster, outline);
}

/// Gives the cards that the guest has the networks of its `outline`, whatever `cluster` says.
pub fn follow_networks(cluster: &mut Cluster, outline: &DeviceConfig) {
    for (network, own) in cluster.networks.iter_mut().zip(outline.networks()) {
        if let Some((nat, options)) = own.translation() {
            (network.mode, network.options) = (Mode::Nat(nat.clone()), options.clone());
        }
    }
}

/// The networks a cluster's settings describe: of each network card.
#[must_use]
pub fn networks(cluster: &Cluster) -> Vec<NetworkConfig> {
    cluster.networks.iter().map(NetworkConfig::from).collect()
}

pub(super) fn read(path: &Path, fix: &'static str) -> Result<Vec<u8>, ConfigError> {
    std::fs::read(path).map_err(|error| unreadable(path, error, fix))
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
