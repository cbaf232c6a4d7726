//! The digest over all settings that must be equal on all nodes, so that all nodes compute the same state.
//!
//! It is part of the genesis entry. Disks and networks can change later, so a node compares only the rest with it
//! ([`Cluster::fixed_digest`], and [`crate::state::DeviceConfig`]). Settings that may differ or change safely are left out:
//! the list of nodes, peer addresses, the store, timing, failure detection, and the egress policy. So is the CPU engine: it
//! changes with the version that the log names.

use std::fmt::Write as _;

use machine::{BoardOptions, PcChoices};
use serde::Serialize;

use super::{Boot, Cluster, ConfigError, Guest, Mac, Network, all_external, first_defaults, shown_rules};

/// Version of what is digested, and of how.
const CONTEXT: &str = "quorate cluster settings 6";

/// The digest and the parts it is made of, to compare between nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDigest {
    /// BLAKE3 over all parts.
    pub digest: [u8; 32],
    /// Name and value of each part, for people.
    pub parts: Vec<(&'static str, String)>,
}

/// What is digested, in this order, as postcard.
#[derive(Serialize)]
struct Digested<'a> {
    machine: &'a str,
    board: &'a str,
    ram_bytes: u64,
    command_line: &'a str,
    files: &'a [(&'static str, [u8; 32])],
    read_only: Vec<bool>,
    written_max_mb: Vec<Option<u64>>,
    macs: &'a [Mac],
    /// Without settings: transparent.
    networks: Vec<Option<nat::Config>>,
}

impl Cluster {
    /// Digests the settings together with the names and hashes of the guest's files (see
    /// [`GuestFiles`](crate::files::images::GuestFiles)).
    #[must_use]
    pub fn digest(&self, files: &[(&'static str, [u8; 32])]) -> ClusterDigest {
        let networks = self
            .networks
            .iter()
            .map(|network| network.translation().map(first_defaults));
        let command_line = match &self.guest.boot {
            Boot::Firmware { .. } => "",
            Boot::Linux { command_line, .. } => command_line,
        };
        let board = self.guest.digested_board();
        let digested = Digested {
            machine: &self.machine,
            board: &board,
            ram_bytes: self.ram_bytes(),
            command_line,
            files,
            read_only: self.guest.disks.iter().map(|disk| disk.read_only).collect(),
            written_max_mb: self.guest.disks.iter().map(|disk| disk.written_max_mb).collect(),
            macs: &self.guest.macs,
            networks: networks.collect(),
        };
        const PLAIN: &str = "strings, arrays and integers can be encoded";
        let mut bytes = postcard::to_stdvec(&digested).expect(PLAIN);
        // Without them, the digest is the one of builds that did not have these settings.
        let options = self.guest.board_options();
        if options != BoardOptions::default() {
            bytes = postcard::to_extend(&options, bytes).expect(PLAIN);
        }
        let sizes: Vec<_> = self.guest.disks.iter().map(|disk| disk.size_mb).collect();
        if sizes.iter().any(Option::is_some) {
            bytes = postcard::to_extend(&sizes, bytes).expect(PLAIN);
        }
        let further: Vec<_> = self.networks.iter().map(|network| &network.options).collect();
        if further.iter().any(|options| **options != nat::Options::default()) {
            bytes = postcard::to_extend(&further, bytes).expect(PLAIN);
        }
        if !self.guest.boot_order.is_empty() {
            bytes = postcard::to_extend(&("boot order", options.boot_order), bytes).expect(PLAIN);
        }
        if let Some(pc) = options.pc {
            bytes = postcard::to_extend(&("pc 2", pc.ahci, pc.cdroms, pc.e1000, pc.uuid), bytes).expect(PLAIN);
        }
        if let Some(cpu) = self.guest.cpu {
            bytes = postcard::to_extend(&("cpu", cpu), bytes).expect(PLAIN);
        }
        if let Some(hardware) = self.last_rebuild() {
            bytes = postcard::to_extend(&("hardware", hardware.seed), bytes).expect(PLAIN);
        }
        ClusterDigest {
            digest: blake3::derive_key(CONTEXT, &bytes),
            parts: self.parts(files, &digested),
        }
    }

    /// What is digested, for people.
    fn parts(&self, files: &[(&'static str, [u8; 32])], digested: &Digested<'_>) -> Vec<(&'static str, String)> {
        let (options, command_line) = (self.guest.board_options(), digested.command_line);
        let mut parts = vec![("machine", self.machine.clone()), ("board", self.guest.shown_board())];
        parts.extend(
            self.guest
                .hardware
                .map(|version| ("hardware", format!("version {version}"))),
        );
        parts.extend(self.guest.cpu.map(|cpu| ("cpu", cpu.to_string())));
        parts.extend(self.guest.uuid.clone().map(|uuid| ("uuid", uuid)));
        let pc = options.pc.unwrap_or_default();
        for (name, set, part) in [
            ("ahci", pc.ahci, "disk"),
            ("CD drive", pc.cdroms, "disk"),
            ("e1000", pc.e1000, "NIC"),
        ] {
            let numbers = (0..u8::BITS).filter(|number| set >> number & 1 == 1);
            parts.extend(numbers.map(|number| (name, format!("{part} {number}"))));
        }
        if let Some(ram_mb) = self.guest.ram_mb {
            parts.push(("ram", format!("{ram_mb} MiB")));
        }
        parts.extend(
            options
                .cpus
                .map(|cpus| ("cpus", format!("{} of {}", cpus.boot, cpus.max))),
        );
        parts.extend(options.virtio.map(|virtio| ("virtio", virtio.to_string())));
        parts.extend(self.guest.ram_max_mb.map(|mb| ("ram at most", format!("{mb} MiB"))));
        parts.extend(options.aware.then(|| ("aware", "true".to_owned())));
        if options.acpi {
            parts.push(("acpi", "true".to_owned()));
        }
        parts.extend(options.screens.map(|screens| ("screen", screens.to_string())));
        if !command_line.is_empty() {
            parts.push(("command line", command_line.to_owned()));
        }
        parts.extend(files.iter().map(|(name, hash)| (*name, hex::encode(hash))));
        parts.extend(
            digested
                .read_only
                .iter()
                .filter(|read_only| **read_only)
                .map(|_| ("disk", "read only".to_owned())),
        );
        parts.extend(
            self.guest
                .disks
                .iter()
                .filter_map(|disk| disk.size_mb)
                .map(|size| ("disk", format!("{size} MiB long"))),
        );
        let quotas = digested.written_max_mb.iter().flatten();
        parts.extend(quotas.map(|quota| ("disk", format!("{quota} MiB written at most"))));
        for (mac, network) in self.guest.macs.iter().zip(&self.networks) {
            parts.push(("mac", mac.to_string()));
            parts.push(("network", describe(network)));
        }
        parts
    }

    /// The digest without disks and networks: of what cannot change while the guest runs. `files`: those that are no disks.
    #[must_use]
    pub(crate) fn fixed_digest(&self, files: &[(&'static str, [u8; 32])]) -> [u8; 32] {
        let mut bare = self.clone();
        (bare.guest.disks, bare.guest.macs, bare.networks) = Default::default();
        bare.digest(files).digest
    }
}

impl Guest {
    fn digested_board(&self) -> String {
        self.choices.digested_board(&self.board, self.version())
    }

    /// Its board among the parts of the digest.
    pub(crate) fn shown_board(&self) -> String {
        match self.choices == PcChoices::default() {
            true => self.board.clone(),
            false => self.digested_board(),
        }
    }
}

impl ClusterDigest {
    /// Compares with what the genesis entry holds.
    ///
    /// # Errors
    /// [`ConfigError::Differs`] if the log was begun with other settings.
    pub fn check(&self, genesis: [u8; 32]) -> Result<(), ConfigError> {
        if self.digest == genesis {
            return Ok(());
        }
        Err(ConfigError::Differs {
            genesis: hex::encode(genesis),
            here: hex::encode(self.digest),
        })
    }
}

fn describe(network: &Network) -> String {
    let Some(nat) = network.translation() else {
        return "l2".to_owned();
    };
    let mut text = format!("nat {} via {} ({})", nat.guest, nat.gateway, Mac(nat.gateway_mac));
    let _ = write!(
        text,
        ", external {:?}, prefix {}, dns {:?}, {} flows, mtu {}, forward",
        all_external(nat, &network.options),
        nat.prefix.map_or("none".to_owned(), |prefix| prefix.to_string()),
        nat.dns,
        nat.flows_max,
        network.options.mtu_bytes
    );
    for rule in shown_rules(nat, &network.options) {
        let _ = write!(text, " {rule}");
    }
    text
}
