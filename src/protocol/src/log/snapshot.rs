//! What an operator does with the guest's named snapshots. The machine keeps them; the log only carries the commands.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Most bytes of a snapshot's name.
pub(crate) const SNAPSHOT_NAME_BYTES_MAX: usize = 64;

/// The name of a snapshot. An entry with another text in its place cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct SnapshotName(String);

/// A text that is not the name of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a snapshot's name has 1 to {SNAPSHOT_NAME_BYTES_MAX} letters, digits and characters of . _ : -")]
pub struct NotASnapshotName;

impl TryFrom<String> for SnapshotName {
    type Error = NotASnapshotName;

    fn try_from(name: String) -> Result<SnapshotName, NotASnapshotName> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte);
        let is_name = (1..=SNAPSHOT_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
        is_name.then_some(SnapshotName(name)).ok_or(NotASnapshotName)
    }
}

impl FromStr for SnapshotName {
    type Err = NotASnapshotName;

    fn from_str(name: &str) -> Result<SnapshotName, NotASnapshotName> {
        name.to_owned().try_into()
    }
}

impl SnapshotName {
    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// What is done with a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotVerb {
    /// It is taken.
    Create,
    /// The guest goes on from it.
    Revert,
    /// It is deleted.
    Delete,
}

/// A command of `quorate snapshot`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotCommand {
    /// What is done.
    pub verb: SnapshotVerb,
    /// With which snapshot.
    pub name: SnapshotName,
}

impl fmt::Display for SnapshotVerb {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            SnapshotVerb::Create => "creates",
            SnapshotVerb::Revert => "reverts to",
            SnapshotVerb::Delete => "deletes",
        })
    }
}

impl fmt::Display for SnapshotCommand {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{} snapshot {}", self.verb, self.name.0)
    }
}
