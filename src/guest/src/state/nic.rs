//! One NIC of a [`DeviceConfig`](super::DeviceConfig), and how the log holds it.

use serde::{Deserialize, Serialize};

use super::NetworkConfig;
use crate::settings::{all_external, shown_rules};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredNic", into = "StoredNic")]
pub(crate) struct Nic {
    pub(super) mac: [u8; 6],
    pub(crate) network: NetworkConfig,
    /// `None`: it has no [`Port`](super::Port). The settings do not say this, so it is the same for all NICs, and never taken away.
    pub(super) port: Option<PortSince>,
}

/// Since when a NIC has a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PortSince {
    FirstEntry,
    /// Until then the guest could use only one MAC address, and that stays so unless the settings say otherwise.
    Change,
}

#[derive(Serialize, Deserialize)]
struct StoredNic([u8; 6], StoredNetwork);

/// The first variants are those of [`NetworkConfig`], so a NIC without a port is written as it always was.
#[derive(Serialize, Deserialize)]
enum StoredNetwork {
    Nat(nat::Config),
    L2,
    Translated(nat::Config, nat::Options),
    WithPort(PortSince, NetworkConfig),
}

impl From<Nic> for StoredNic {
    fn from(Nic { mac, network, port }: Nic) -> StoredNic {
        let network = match (port, network) {
            (Some(since), network) => StoredNetwork::WithPort(since, network),
            (None, NetworkConfig::Nat(config)) => StoredNetwork::Nat(config),
            (None, NetworkConfig::L2) => StoredNetwork::L2,
            (None, NetworkConfig::Translated(config, options)) => StoredNetwork::Translated(config, options),
        };
        StoredNic(mac, network)
    }
}

impl From<StoredNic> for Nic {
    fn from(StoredNic(mac, network): StoredNic) -> Nic {
        let (port, network) = match network {
            StoredNetwork::WithPort(since, network) => (Some(since), network),
            StoredNetwork::Nat(config) => (None, NetworkConfig::Nat(config)),
            StoredNetwork::L2 => (None, NetworkConfig::L2),
            StoredNetwork::Translated(config, options) => (None, NetworkConfig::Translated(config, options)),
        };
        Nic { mac, network, port }
    }
}

impl Nic {
    /// What the guest knows of its link. It would not learn of a change.
    pub(super) fn link(&self) -> Option<impl PartialEq> {
        let (nat, _) = self.network.translation()?;
        Some((nat.guest, nat.guest_mac, nat.gateway, nat.gateway_mac))
    }

    /// The other keys of its `[network]`, with their values.
    pub(super) fn keys(&self) -> Vec<(&'static str, String)> {
        let Some((nat, options)) = self.network.translation() else {
            return Vec::new();
        };
        let forward = shown_rules(nat, options);
        vec![
            ("translation", format!("revision {}", options.revision as u8 + 1)),
            ("external", format!("{:?}", all_external(nat, options))),
            ("prefix", nat.prefix.map_or("none".into(), |prefix| prefix.to_string())),
            ("forward", format!("[{}]", forward.join(", "))),
            ("dns", format!("{:?}", nat.dns)),
            ("flows_max", nat.flows_max.to_string()),
            ("mtu", options.mtu_bytes.to_string()),
        ]
    }
}
