//! What of a guest's definition can change while it runs: its disks, its cards with their networks, and its supervision.
//!
//! The log says what the guest has: its first entry holds the first [`DeviceConfig`], and a switch may bring the next one. The settings
//! only supply the images, and say what the operator wants next. So a node can be restarted while its settings are ahead of the log,
//! and a replay passes through every change.
//!
//! A running guest loses nothing but a CD. So the newest settings have the images for every moment since that, or since the machine was
//! last made anew.

use std::fmt;

use machine::Added;
use machine::Definition;
use machine::disk::Disk;
use quorate_protocol::log::{EncodedDeviceConfig, Entry};
use serde::{Deserialize, Serialize};

use super::NetworkConfig;
use super::extension::Extension;
use super::nic::{Nic, PortSince};

/// The first byte of an encoded outline; postcard follows. Only the second format has [`NetworkConfig::Translated`]. The first one
/// is written where that is enough, because digests of stored logs cover these bytes.
const FORMAT: u8 = 2;
const FORMAT_FIRST: u8 = 1;
/// That of NICs with ports. A PC then has the second revision of its processor.
const FORMAT_PORTS: u8 = 3;
/// Postcard of an [`Extension`] that is not the default follows, and then the rest in one of the other formats.
const FORMAT_EXTENDED: u8 = 4;

const PORT_CHANGE: &str = "it gets a port, in which frames wait until the guest has room";

/// A guest's disks and cards, in the machine's order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct DeviceConfig {
    /// The digest of the settings that cannot change.
    fixed: [u8; 32],
    pub(crate) disks: Vec<DiskConfig>,
    pub(crate) nics: Vec<Nic>,
    /// As in [`Definition`].
    pub(crate) added: Vec<Added>,
    /// What is in a built-in CD drive.
    cd: Option<DiskConfig>,
    /// Serde leaves it out.
    pub(crate) extension: Extension,
}

/// The same as the log has it: a CD is the last disk, with a quota of zero. Only the third format has one.
#[derive(Serialize, Deserialize)]
struct Stored([u8; 32], Vec<DiskConfig>, Vec<Nic>, Vec<Added>);

impl From<Stored> for DeviceConfig {
    fn from(Stored(fixed, mut disks, nics, added): Stored) -> DeviceConfig {
        let cd = disks.pop_if(|disk| disk.read_only && disk.written_bytes_max == 0);
        DeviceConfig {
            fixed,
            disks,
            nics,
            added,
            cd,
            extension: Extension::default(),
        }
    }
}

impl From<DeviceConfig> for Stored {
    fn from(mut it: DeviceConfig) -> Stored {
        it.disks.extend(it.cd);
        Stored(it.fixed, it.disks, it.nics, it.added)
    }
}

/// A [`Disk`] without its image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskConfig {
    digest: [u8; 32],
    read_only: bool,
    pub(crate) bytes: u64,
    pub(crate) written_bytes_max: u64,
}

/// A part of a guest, numbered as the guest does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// A disk.
    Disk(usize),
    /// A network card.
    Nic(usize),
}

/// Why settings cannot serve a guest, or why it cannot change to them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeviceConfigError {
    /// Something that is not in an outline.
    #[error(
        "the settings differ from the log in the machine's name, in a NIC's model, or in a part of [guest] that cannot change \
         while the guest runs, such as its memory"
    )]
    Fixed,
    /// The settings have too few.
    #[error("the guest has {guest} {what}, the settings only {settings}")]
    Lacks {
        /// Cards or disks.
        what: &'static str,
        /// How many the log says.
        guest: usize,
        /// How many they say.
        settings: usize,
    },
    /// They have something else in its place.
    #[error("{0} of the guest differs from the settings in {1}")]
    Other(Part, &'static str),
    /// What the guest has used may not fit.
    #[error("{0} cannot get a lower {1}: it has {2}")]
    Lower(Part, &'static str, String),
    /// Some disks with one image stay, and some do not.
    #[error("several disks have the image of {0}, so it is not clear which of them stays")]
    Ambiguous(Part),
    /// The guest has got other hardware, which only a node can give it.
    #[error("the guest's hardware changes at this point of the log")]
    Rebuilt,
    /// Another version wrote it, or nobody who knows how.
    #[error("the log describes the guest's disks and NICs in a format that this program does not read")]
    Format,
}

impl DeviceConfigError {
    /// What the operator should do.
    #[must_use]
    pub fn fix(&self) -> &'static str {
        match self {
            DeviceConfigError::Fixed | DeviceConfigError::Lacks { .. } | DeviceConfigError::Other(..) => {
                "restore the settings and images of a running node. A running guest can only get further disks and NICs, and only virtio ones; \
                 `quorate config edit` changes the rest while the guest is off"
            }
            DeviceConfigError::Ambiguous(_) => "first give the disk that you do not need another image, then remove it",
            DeviceConfigError::Rebuilt => "choose a moment after the change",
            DeviceConfigError::Lower(..) => "restore the old value, or choose a higher one",
            DeviceConfigError::Format => "use the version that the log names",
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::Disk(number) => write!(to, "disk {number}"),
            Part::Nic(number) => write!(to, "NIC {number}"),
        }
    }
}

impl DeviceConfig {
    /// Whether one of its disks has the image of `disk`.
    pub(crate) fn has_disk(&self, disk: &Disk) -> bool {
        self.disks.iter().chain(&self.cd).any(|own| own.digest == disk.digest)
    }

    pub(crate) fn has_cd(&self) -> bool {
        self.cd.is_some()
    }

    /// Whether the guest has a CD that `next` lacks.
    #[must_use]
    pub fn loses_cd_in(&self, next: &DeviceConfig) -> bool {
        self.has_cd() && self.cd != next.cd
    }

    /// `fixed`: the digest of all other settings.
    #[must_use]
    pub fn of(
        fixed: [u8; 32],
        (disks, cd, added): (&[Disk], Option<&Disk>, &[Added]),
        macs: &[[u8; 6]],
        networks: &[NetworkConfig],
    ) -> DeviceConfig {
        let disk = |disk: &Disk| DiskConfig {
            digest: disk.digest,
            read_only: disk.read_only,
            bytes: disk.image.bytes(),
            written_bytes_max: disk.written_bytes_max,
        };
        let nics = macs.iter().copied().zip(networks.iter().cloned());
        let nics = nics.map(|(mac, network)| Nic {
            mac,
            network,
            port: None,
        });
        DeviceConfig {
            fixed,
            disks: disks.iter().map(disk).collect(),
            nics: nics.collect(),
            added: added.to_vec(),
            cd: cd.map(|cd| DiskConfig {
                written_bytes_max: 0,
                ..disk(cd)
            }),
            extension: Extension::default(),
        }
    }

    /// The first one of a log. `None`: the log was begun without, and its guest never changes.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn first(genesis: &Entry) -> Result<Option<DeviceConfig>, DeviceConfigError> {
        let device_config = genesis
            .inputs
            .iter()
            .find_map(|input| input.payload.step()?.device_config());
        device_config.map(DeviceConfig::decode).transpose()
    }

    /// For the log.
    ///
    /// # Panics
    /// It has more cards, addresses or rules than a guest can have.
    #[must_use]
    pub fn encode(&self) -> EncodedDeviceConfig {
        let format = match self.has_ports() {
            true => FORMAT_PORTS,
            false if self.has_first_format() => FORMAT_FIRST,
            false => FORMAT,
        };
        let bytes = match self.is_extended() {
            false => postcard::to_stdvec(&(format, self)),
            true => postcard::to_stdvec(&(FORMAT_EXTENDED, &self.extension, format, self)),
        };
        let bytes = bytes.expect("plain data: postcard cannot refuse it");
        bytes.try_into().expect("the limit has room for the largest guest")
    }

    /// The reverse of [`DeviceConfig::encode`].
    ///
    /// # Errors
    /// These bytes are none.
    pub fn decode(encoded: &EncodedDeviceConfig) -> Result<DeviceConfig, DeviceConfigError> {
        let (extension, rest) = match encoded.as_bytes() {
            [FORMAT_EXTENDED, rest @ ..] => postcard::take_from_bytes(rest).map_err(|_| DeviceConfigError::Format)?,
            rest => (Extension::default(), rest),
        };
        DeviceConfig::decode_devices(rest).map(|it| it.with_extension(extension))
    }

    fn decode_devices(bytes: &[u8]) -> Result<DeviceConfig, DeviceConfigError> {
        let (format, rest) = bytes.split_first().ok_or(DeviceConfigError::Format)?;
        match (*format, postcard::take_from_bytes::<DeviceConfig>(rest)) {
            (FORMAT_FIRST, Ok((device_config, []))) if device_config.has_first_format() => Ok(device_config),
            (FORMAT, Ok((device_config, []))) if !device_config.has_ports() => Ok(device_config),
            (FORMAT_PORTS, Ok((device_config, []))) if device_config.has_ports() => Ok(device_config),
            _ => Err(DeviceConfigError::Format),
        }
    }

    pub(crate) fn has_first_format(&self) -> bool {
        let is_later = |network: &NetworkConfig| matches!(network, NetworkConfig::Translated(..));
        !self.has_ports() && !self.networks().any(is_later)
    }

    /// Whether its NICs have [ports](super::Port).
    #[must_use]
    pub fn has_ports(&self) -> bool {
        self.port().is_some()
    }

    /// Whether the machine has had a filter for one MAC address, which it keeps by default.
    #[must_use]
    pub fn has_had_mac_filter(&self) -> bool {
        self.port() != Some(PortSince::FirstEntry)
    }

    /// The same with ports.
    #[must_use]
    pub fn with_ports(self) -> DeviceConfig {
        let port = self.port().or(Some(PortSince::Change));
        self.with_port(port)
    }

    /// The same with the ports of the guest that is `known`, or of a new one.
    pub(crate) fn with_ports_of(self, known: Option<&DeviceConfig>) -> DeviceConfig {
        self.with_port(known.map_or(Some(PortSince::FirstEntry), DeviceConfig::port))
    }

    fn port(&self) -> Option<PortSince> {
        self.nics.iter().find_map(|nic| nic.port)
    }

    fn with_port(mut self, port: Option<PortSince>) -> DeviceConfig {
        self.nics.iter_mut().for_each(|nic| nic.port = port);
        self
    }

    /// What a program with only the first revision of the translation makes of the same settings.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn in_first_revision(mut self) -> DeviceConfig {
        for nic in &mut self.nics {
            nic.network = nic.network.in_first_revision();
        }
        self.with_port(None)
    }

    /// Whether the settings that say this are those that `old` was made from, also by a program with an older translation.
    #[must_use]
    pub fn continues(&self, old: &DeviceConfig) -> bool {
        let mut nics = self.nics.iter().zip(&old.nics);
        (self.fixed, &self.disks, self.cd, self.nics.len()) == (old.fixed, &old.disks, old.cd, old.nics.len())
            && self.extension.supervision == old.extension.supervision
            && nics.all(|(own, old)| own.mac == old.mac && own.network.continues(&old.network))
    }

    /// The network of each card.
    pub fn networks(&self) -> impl Iterator<Item = &NetworkConfig> {
        self.nics.iter().map(|nic| &nic.network)
    }

    /// How many disks and cards it has.
    #[must_use]
    pub fn devices(&self) -> usize {
        self.disks.len() + self.nics.len()
    }

    /// The added devices of this guest when it has grown to so many `nics` and `disks`, as [`machine::Machine::change`] orders them.
    pub(crate) fn added_for(&self, nics: usize, disks: usize) -> Vec<Added> {
        let new = Added::in_order(self.nics.len()..nics, self.disks.len()..disks);
        self.added.iter().copied().chain(new).collect()
    }

    pub(crate) fn macs(&self) -> Vec<[u8; 6]> {
        self.nics.iter().map(|nic| nic.mac).collect()
    }

    /// Whether both describe the same guest, in whichever order it got its devices, with or without ports, and in any revision.
    #[must_use]
    pub fn says_the_same(&self, other: &DeviceConfig) -> bool {
        (self.fixed, &self.disks, self.cd, self.macs()) == (other.fixed, &other.disks, other.cd, other.macs())
            && self.networks().eq(other.networks())
            && self.extension.supervision == other.extension.supervision
    }

    /// Checks that a host with `settings` has what this guest needs: its images, and a TAP of the right kind for each card.
    ///
    /// # Errors
    /// It has not.
    pub fn check_supply(&self, settings: &DeviceConfig) -> Result<(), DeviceConfigError> {
        self.check_devices(settings)?;
        match self.loses_cd_in(settings) {
            true => Err(DeviceConfigError::Other(
                Part::Disk(self.disks.len()),
                "the contents of its CD",
            )),
            false => Ok(()),
        }
    }

    fn check_devices(&self, settings: &DeviceConfig) -> Result<(), DeviceConfigError> {
        if self.fixed != settings.fixed {
            return Err(DeviceConfigError::Fixed);
        }
        for (what, guest, settings) in [
            ("NICs", self.nics.len(), settings.nics.len()),
            ("disks", self.disks.len(), settings.disks.len()),
        ] {
            if settings < guest {
                return Err(DeviceConfigError::Lacks { what, guest, settings });
            }
        }
        for (number, (own, other)) in self.nics.iter().zip(&settings.nics).enumerate() {
            let part = Part::Nic(number);
            if own.mac != other.mac {
                return Err(DeviceConfigError::Other(part, "mac"));
            }
            if own.link() != other.link() {
                return Err(DeviceConfigError::Other(part, "mode, guest, gateway or gateway_mac"));
            }
        }
        for (number, (own, other)) in self.disks.iter().zip(&settings.disks).enumerate() {
            let part = Part::Disk(number);
            if own.digest != other.digest {
                return Err(DeviceConfigError::Other(part, "the contents of its image"));
            }
            if own.read_only != other.read_only {
                return Err(DeviceConfigError::Other(part, "read_only"));
            }
        }
        Ok(())
    }

    /// What changes if the guest goes on with `next`, a line for each thing.
    ///
    /// # Errors
    /// A running guest cannot change like this.
    pub fn changes_to(&self, next: &DeviceConfig) -> Result<Vec<String>, DeviceConfigError> {
        self.check_devices(next)?;
        let cd = next
            .cd
            .map_or("CD: ejected".to_owned(), |cd| format!("CD: new, {}", mib(cd.bytes)));
        let mut lines = Vec::from_iter((self.cd != next.cd).then_some(cd));
        for (number, new) in next.disks.iter().enumerate() {
            let part = Part::Disk(number);
            let Some(old) = self.disks.get(number) else {
                lines.push(format!("{part}: new, {}", mib(new.bytes)));
                continue;
            };
            old.check_growth(new, part)?;
            let grown = old
                .limits()
                .into_iter()
                .zip(new.limits())
                .filter(|(old, new)| old != new);
            lines
                .extend(grown.map(|((key, old), (_, new))| format!("{part}: {key} from {} to {}", mib(old), mib(new))));
        }
        for (number, new) in next.nics.iter().enumerate() {
            let part = Part::Nic(number);
            let Some(old) = self.nics.get(number) else {
                lines.push(format!("{part}: new, {}", crate::settings::Mac(new.mac)));
                continue;
            };
            if old.port.is_none() && new.port.is_some() {
                lines.push(format!("{part}: {PORT_CHANGE}"));
            }
            let changed = old.keys().into_iter().zip(new.keys()).filter(|(old, new)| old != new);
            lines.extend(changed.map(|((key, old), (_, new))| format!("{part}: {key} from {old} to {new}")));
        }
        lines.extend(self.extension.changes_to(&next.extension));
        Ok(lines)
    }

    /// For each disk of `next`, the writable disk of this guest that it continues when the machine is made anew.
    ///
    /// # Errors
    /// That is not clear, or what the guest has written may not fit.
    pub fn kept_in(&self, next: &DeviceConfig) -> Result<Vec<Option<usize>>, DeviceConfigError> {
        let (old, new) = (self.writable(), next.writable());
        let mut kept = vec![None; next.disks.len()];
        for (place, &(number, disk)) in old.iter().enumerate() {
            let has_image = |(_, other): &&(usize, DiskConfig)| other.digest == disk.digest;
            let has_size = |it: &&(usize, DiskConfig)| has_image(it) && it.1.bytes == disk.bytes;
            let count = |all: &[(usize, DiskConfig)]| {
                (
                    all.iter().filter(has_image).count(),
                    all.iter().filter(has_size).count(),
                )
            };
            let ((twins, equals), (heirs, equal_heirs)) = (count(&old), count(&new));
            let (twins_before, equals_before) = count(&old[..place]);
            let heir = match () {
                () if heirs == 0 || heirs >= twins => new.iter().filter(has_image).nth(twins_before),
                () if old.len() == new.len() => new.get(place).filter(has_image),
                () if equal_heirs == 0 || equal_heirs == equals => new.iter().filter(has_size).nth(equals_before),
                () => return Err(DeviceConfigError::Ambiguous(Part::Disk(number))),
            };
            if let Some((at, heir)) = heir {
                disk.check_growth(heir, Part::Disk(number))?;
                kept[*at] = Some(number);
            }
        }
        // A disk with the image of one that is lost must not be empty by surprise.
        let is_lost = |(number, _): &&(usize, DiskConfig)| !kept.contains(&Some(*number));
        let has_empty_heir = |disk: &DiskConfig| {
            new.iter()
                .any(|(at, it)| it.digest == disk.digest && kept[*at].is_none())
        };
        match old.iter().filter(is_lost).find(|(_, disk)| has_empty_heir(disk)) {
            Some((number, _)) => Err(DeviceConfigError::Ambiguous(Part::Disk(*number))),
            None => Ok(kept),
        }
    }

    /// The writable disks of this guest that `next` does not continue.
    ///
    /// # Errors
    /// Those of [`DeviceConfig::kept_in`].
    pub fn lost_in(&self, next: &DeviceConfig) -> Result<Vec<usize>, DeviceConfigError> {
        let (kept, all) = (
            self.kept_in(next)?,
            self.writable().into_iter().map(|(number, _)| number),
        );
        Ok(all.filter(|number| !kept.contains(&Some(*number))).collect())
    }

    /// How many writable disks come before disk `number`.
    #[must_use]
    pub fn writable_before(&self, number: usize) -> usize {
        self.disks.iter().take(number).filter(|disk| !disk.read_only).count()
    }

    fn writable(&self) -> Vec<(usize, DiskConfig)> {
        let all = self.disks.iter().copied().enumerate();
        all.filter(|(_, disk)| !disk.read_only).collect()
    }

    /// The guest's disks and CD, over these images. [`DeviceConfig::check_supply`] has found them there.
    pub(crate) fn disks_over(&self, disks: &[Disk], cd: Option<&Disk>) -> (Vec<Disk>, Option<Disk>) {
        let disk = |(own, supplied): (&DiskConfig, &Disk)| Disk {
            written_bytes_max: own.written_bytes_max,
            ..supplied.clone().with_length(own.bytes)
        };
        (
            self.disks.iter().zip(disks).map(disk).collect(),
            self.cd.as_ref().zip(cd).map(disk),
        )
    }

    /// What the settings that make `definition` and `networks` say. The caller has compared what cannot change.
    pub(crate) fn beside(&self, definition: &Definition, networks: &[NetworkConfig]) -> DeviceConfig {
        let disks = (&definition.disks[..], definition.cd.as_ref(), &definition.added[..]);
        DeviceConfig::of(self.fixed, disks, &definition.macs, networks).with_extension(self.extension.clone())
    }
}

impl DiskConfig {
    fn limits(&self) -> [(&'static str, u64); 2] {
        [("size_mb", self.bytes), ("written_max_mb", self.written_bytes_max)]
    }

    fn check_growth(&self, new: &DiskConfig, part: Part) -> Result<(), DeviceConfigError> {
        let lower = self
            .limits()
            .into_iter()
            .zip(new.limits())
            .find(|(old, new)| new.1 < old.1);
        lower.map_or(Ok(()), |((key, old), _)| {
            Err(DeviceConfigError::Lower(part, key, mib(old)))
        })
    }
}

fn mib(bytes: u64) -> String {
    match bytes {
        u64::MAX => "no limit".into(),
        bytes => format!("{} MiB", bytes.div_ceil(1 << 20)),
    }
}
