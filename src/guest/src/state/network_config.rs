//! The settings of a NIC's network, as the log holds them.

use nat::{Options, Revision};
use serde::{Deserialize, Serialize};

use crate::settings::{Network, first_defaults};

/// Which network one of the guest's NICs is in: settings, without state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkConfig {
    /// Routed, with these settings, by [the first revision](Revision::First) of the translation.
    Nat(nat::Config),
    /// Transparent.
    L2,
    /// Routed, by a later revision.
    Translated(nat::Config, Options),
}

impl NetworkConfig {
    /// How it is translated, if it is.
    #[must_use]
    pub fn translation(&self) -> Option<(&nat::Config, &Options)> {
        static FIRST: Options = Options::FIRST;
        match self {
            NetworkConfig::Nat(config) => Some((config, &FIRST)),
            NetworkConfig::L2 => None,
            NetworkConfig::Translated(config, options) => Some((config, options)),
        }
    }

    /// What a program with only the first revision makes of the same settings file.
    #[must_use]
    pub(super) fn in_first_revision(&self) -> NetworkConfig {
        match self {
            NetworkConfig::Translated(config, options) if *options == Options::default() => {
                NetworkConfig::Nat(first_defaults(config))
            }
            other => other.clone(),
        }
    }

    /// Whether `old` is this one, or what the first revision makes of the same settings file.
    pub(super) fn continues(&self, old: &NetworkConfig) -> bool {
        let has_no_defaults =
            |config| *self == NetworkConfig::Translated(nat::Config::clone(config), Options::default());
        self == old
            || self.in_first_revision() == *old
            || matches!(old, NetworkConfig::Nat(old) if has_no_defaults(old))
    }
}

impl From<&Network> for NetworkConfig {
    fn from(network: &Network) -> NetworkConfig {
        match (network.translation().cloned(), network.options.revision) {
            (None, _) => NetworkConfig::L2,
            (Some(config), Revision::First) => NetworkConfig::Nat(config),
            (Some(config), _) => NetworkConfig::Translated(config, network.options.clone()),
        }
    }
}
