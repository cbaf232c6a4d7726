//! What the log says about versions of the program: which one runs, which one is tried, and what each node found.
//!
//! The first entry names the version that begins, and the guest's first outline. The roll decides what counts later
//! (`replica/cluster_state/versions.rs`).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Index, Proposal};

/// Most bytes of a version's name.
pub(crate) const VERSION_BYTES_MAX: usize = 48;
/// Most bytes of a [`Step`] or a [`Finding`] in an entry, without an outline.
pub(super) const UPGRADE_BYTES_MAX: usize = VERSION_BYTES_MAX + 4;

/// Most bytes of an [`EncodedDeviceConfig`]: eight cards with as many addresses and rules as a translation takes have 47 KiB.
const DEVICE_CONFIG_BYTES_MAX: usize = 48 << 10;

/// The name of a version, as Debian writes it: `0.2.0`, `1.0~rc1-2`.
///
/// Nodes use it as the name of a folder. It begins with a digit and has no `/`, so it cannot lead out of the folder of versions.
/// There is no other way to make one, and an entry with another name cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Version(String);

/// A text that is not the name of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a version begins with a digit, and has at most {VERSION_BYTES_MAX} letters, digits and characters of . + ~ -")]
pub struct NotAVersion;

impl TryFrom<String> for Version {
    type Error = NotAVersion;

    fn try_from(name: String) -> Result<Version, NotAVersion> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".+~-".contains(&byte);
        let begins = name.starts_with(|first: char| first.is_ascii_digit());
        match begins && name.len() <= VERSION_BYTES_MAX && name.bytes().all(is_allowed) {
            true => Ok(Version(name)),
            false => Err(NotAVersion),
        }
    }
}

impl FromStr for Version {
    type Err = NotAVersion;

    fn from_str(name: &str) -> Result<Version, NotAVersion> {
        name.to_owned().try_into()
    }
}

impl Version {
    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Version {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.0)
    }
}

/// A guest's disks and cards. The log only carries them; `DeviceConfig` says what they mean.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8>")]
pub struct EncodedDeviceConfig(Vec<u8>);

/// So many bytes are no outline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a device configuration has at most {DEVICE_CONFIG_BYTES_MAX} bytes")]
pub struct DeviceConfigTooLong;

impl TryFrom<Vec<u8>> for EncodedDeviceConfig {
    type Error = DeviceConfigTooLong;

    fn try_from(bytes: Vec<u8>) -> Result<EncodedDeviceConfig, DeviceConfigTooLong> {
        match bytes.len() <= DEVICE_CONFIG_BYTES_MAX {
            true => Ok(EncodedDeviceConfig(bytes)),
            false => Err(DeviceConfigTooLong),
        }
    }
}

impl EncodedDeviceConfig {
    /// The bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether the log has open grants from now on: the only part that concerns the agreement. Format 4 begins with it.
    #[must_use]
    pub fn has_open_grants(&self) -> bool {
        self.0.starts_with(&[4, u8::from(true)])
    }
}

/// A step of an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Begins a trial: every node runs this version in the shadow. An earlier trial ends.
    Try(Version),
    /// Ends the trial.
    Cancel,
    /// The version on trial executes the entries after this one.
    Switch {
        /// It must be the one on trial.
        version: Version,
        /// Also if it computes other states. The guest then keeps its outline.
        may_differ: bool,
    },
    /// Begins a trial as [`Step::Try`] does. After its switch the guest has other disks and cards.
    Change {
        /// The version on trial; usually the one that runs.
        version: Version,
        /// What the guest gets.
        outline: EncodedDeviceConfig,
    },
    /// Begins a trial of other settings: every node checks whether it can run with them. An earlier trial ends.
    Propose(Box<Proposal>),
    /// The settings on trial hold from the next entry on.
    Adopt {
        /// The entry that began their trial.
        since: Index,
    },
}

impl Step {
    /// The outline that it proposes.
    #[must_use]
    pub fn device_config(&self) -> Option<&EncodedDeviceConfig> {
        match self {
            Step::Change { outline, .. } => Some(outline),
            Step::Propose(proposal) => proposal.outline.as_ref(),
            Step::Try(_) | Step::Cancel | Step::Switch { .. } | Step::Adopt { .. } => None,
        }
    }

    pub(super) fn encoded_bytes_max(&self) -> usize {
        match self {
            Step::Propose(proposal) => proposal.encoded_bytes_max(),
            _ => UPGRADE_BYTES_MAX + self.device_config().map_or(0, |outline| 3 + outline.0.len()),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Try(version) => write!(to, "starts a shadow run of version {version}"),
            Step::Change { .. } => to.write_str("is given a configuration of the guest's disks and NICs"),
            Step::Propose(_) => to.write_str("proposes other settings"),
            Step::Adopt { since } => write!(to, "puts the settings of entry {} into force", since.0),
            Step::Cancel => to.write_str("cancels the shadow run"),
            Step::Switch { version, .. } => write!(to, "cuts over to version {version}"),
        }
    }
}

/// What a node found out about the version on trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Finding {
    /// It is not installed.
    Missing,
    /// The host has no memory for a second copy of the guest.
    NoRoom,
    /// It did not start, or has ended.
    Failed,
    /// It has not reached the log's end, or does not keep up.
    Behind,
    /// It keeps up, and has had the digests of the running version since this entry.
    Same(Index),
    /// It computes another state.
    Differs {
        /// The last entry after which the digests were equal.
        after: Index,
        /// The first entry after which they were not.
        at: Index,
    },
    /// The host's settings describe other disks or cards than the trial, or the guest cannot change to these.
    OtherSettings,
    /// The host takes settings only from its own files, and these say something else.
    Declined,
}

impl fmt::Display for Finding {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Finding::Missing => to.write_str("not installed"),
            Finding::NoRoom => to.write_str("no room for a second copy of the guest"),
            Finding::Failed => to.write_str("failed"),
            Finding::OtherSettings => to.write_str("its settings describe other disks or networks"),
            Finding::Declined => to.write_str("it takes settings only from its own files"),
            Finding::Behind => to.write_str("catching up"),
            Finding::Same(since) => write!(to, "equal digests since entry {}", since.0),
            Finding::Differs { after, at } if after == at => {
                write!(to, "the digest of the checkpoint at entry {} differs", at.0)
            }
            Finding::Differs { after, at } => {
                write!(
                    to,
                    "the first difference is in entries {} to {}",
                    after.0.saturating_add(1),
                    at.0
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_of_a_version_is_a_path() {
        for name in ["0.1.0", "1.0~rc1-2+deb13u1", "7"] {
            let version: Version = name.parse().unwrap();
            let bytes = postcard::to_stdvec(&version).unwrap();
            assert_eq!(postcard::from_bytes(&bytes), Ok(version));
        }
        let long = "1".repeat(VERSION_BYTES_MAX + 1);
        for name in [
            "",
            ".",
            "..",
            "../1",
            "1/../../bin",
            "/bin",
            "-1",
            "1\0",
            "1 2",
            "1\n",
            "1é",
            &long,
        ] {
            assert_eq!(name.parse::<Version>(), Err(NotAVersion), "{name:?}");
            let bytes = postcard::to_stdvec(&name).unwrap();
            assert!(postcard::from_bytes::<Version>(&bytes).is_err(), "{name:?}");
        }
    }
}
