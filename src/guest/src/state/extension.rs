//! The part of a [`DeviceConfig`] that only its fourth format has.

use machine::Revision;
use serde::{Deserialize, Serialize};

use super::DeviceConfig;
use crate::settings::Supervision;

/// What the first three formats have no place for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extension {
    /// It comes first, for [`quorate_protocol::log::EncodedDeviceConfig::has_open_grants`].
    has_open_grants: bool,
    pub(crate) supervision: Supervision,
    has_third_revision: bool,
}

impl Extension {
    /// A line for each thing that changes.
    pub(super) fn changes_to(&self, next: &Extension) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.has_third_revision && next.has_third_revision {
            lines.push("processor: revision 3".to_owned());
        }
        if !self.has_open_grants && next.has_open_grants {
            lines.push("log: open grants".to_owned());
        }
        if self.supervision != next.supervision {
            let [old, new] = [self, next].map(|it| toml::Value::Table(it.supervision.keys()));
            lines.push(format!("supervision: from {old} to {new}"));
        }
        lines
    }
}

impl DeviceConfig {
    pub(crate) fn with_supervision(mut self, supervision: Supervision) -> DeviceConfig {
        self.extension.supervision = supervision;
        self
    }

    pub(crate) fn with_extension(mut self, extension: Extension) -> DeviceConfig {
        self.extension = extension;
        self
    }

    /// That of the guest's processor, if it is a PC.
    #[must_use]
    pub fn revision(&self) -> Revision {
        match (self.extension.has_third_revision, self.has_ports()) {
            (true, _) => Revision::Third,
            (false, true) => Revision::Second,
            (false, false) => Revision::First,
        }
    }

    /// The same with open grants, and with the third revision if it `is_pc`: what `quorate guest apply` makes of a machine of 0.4.0.
    #[must_use]
    pub fn modernized(mut self, is_pc: bool) -> DeviceConfig {
        self.extension.has_open_grants = true;
        self.extension.has_third_revision |= is_pc;
        self
    }

    /// The same with the grants and the revision of the guest that is `known`, or of a new one. A revision is never below `least`.
    pub(crate) fn modernized_like(mut self, known: Option<&DeviceConfig>, least: Revision) -> DeviceConfig {
        self.extension.has_open_grants = known.is_none_or(DeviceConfig::has_open_grants);
        self.extension.has_third_revision = [Some(least), known.map(Self::revision)].contains(&Some(Revision::Third));
        self
    }

    /// Whether time can pass without a commit.
    #[must_use]
    pub fn has_open_grants(&self) -> bool {
        self.extension.has_open_grants
    }

    /// Whether it needs a program of release 0.5.0 or later.
    #[must_use]
    pub(crate) fn is_extended(&self) -> bool {
        self.extension != Extension::default()
    }
}
