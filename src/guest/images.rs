//! The files a guest is made from, opened and hashed: firmware or kernel, disk images, a saved machine.
//!
//! Disks are opened in `disks`; what the guest writes to them is in memory and, if it is much, in a file beside it (`scratch`).

use std::io;
use std::path::{Path, PathBuf};

use machine::disk::Disk;
use machine::{Boot, Definition, State};

use super::{NetworkConfig, cloud_init, disks};
use crate::config::{self, Cluster, ConfigError, Mode, Network};
use crate::log::{Entry, Index};

/// What seeds of guests are derived in.
const SEED_CONTEXT: &str = "quorate guest seed 1";

/// What a guest is made from, besides its settings.
pub struct GuestFiles {
    boot: Boot,
    disks: Vec<Disk>,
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
        let mut disks = disks.collect::<Result<Vec<_>, _>>()?;
        hashes.extend(disks.iter().map(|disk| ("disk", disk.digest)));
        if let Some(disk) = cloud_init::disk(cluster)? {
            hashes.push(("cloud-init", disk.digest));
            disks.push(disk);
        }
        let saved = match &guest.saved {
            Some(path) => Some(read(path, "name a readable saved machine as guest.saved")?),
            None => None,
        };
        hashes.extend(saved.iter().map(|saved| ("saved", *blake3::hash(saved).as_bytes())));
        Ok(GuestFiles {
            boot,
            disks,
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

    /// The machine before the first entry after `genesis`.
    #[must_use]
    pub fn definition(&self, cluster: &Cluster, genesis: &Entry) -> Definition {
        assert_eq!(genesis.index, Index(0), "the caller read the first entry");
        Definition {
            board: cluster.guest.board.clone(),
            boot: self.boot.clone(),
            ram_bytes: cluster.ram_bytes(),
            macs: cluster.guest.macs.iter().map(|mac| mac.0).collect(),
            disks: self.disks.clone(),
            seed: blake3::derive_key(SEED_CONTEXT, &genesis.chain.0),
            start: machine::AgreedTime(genesis.grant.until.0),
            options: cluster.guest.board_options(),
        }
    }
}

/// The networks a cluster's settings describe: of each network card.
#[must_use]
pub fn networks(cluster: &Cluster) -> Vec<NetworkConfig> {
    let network = |network: &Network| match &network.mode {
        Mode::Nat(config) => NetworkConfig::Nat(config.clone()),
        Mode::L2 => NetworkConfig::L2,
    };
    cluster.networks.iter().map(network).collect()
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
