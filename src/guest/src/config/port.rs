//! The keys of `[network]` that [`Network`](super::Network) lacks, because others can build it. `network` has checked their types.

use netbridge::groups::GroupRates;
use toml::Value;

use super::Config;

impl Config {
    /// Whether the packets of this NIC pass the host's firewall by.
    #[doc(hidden)]
    #[must_use]
    pub fn bypasses_firewall(&self, nic: usize) -> bool {
        self.network_key(nic, "bypass_firewall").and_then(Value::as_bool) != Some(false)
    }

    /// Whether a bridged guest may use only the MAC address of its NIC, if the settings say so.
    #[doc(hidden)]
    #[must_use]
    pub fn mac_filter(&self, nic: usize) -> Option<bool> {
        self.network_key(nic, "mac_filter")?.as_bool()
    }

    /// The limits for a bridged guest's broadcasts and multicasts.
    #[doc(hidden)]
    #[must_use]
    pub fn group_rates(&self, nic: usize) -> GroupRates {
        let number = |key: &str| u64::try_from(self.network_key(nic, key)?.as_integer()?).ok();
        let default = GroupRates::default();
        GroupRates {
            broadcast_per_s: number("broadcast_per_s").unwrap_or(default.broadcast_per_s),
            broadcast_burst: number("broadcast_burst").unwrap_or(default.broadcast_burst),
            multicast_per_s: number("multicast_per_s").unwrap_or(default.multicast_per_s),
        }
    }

    fn network_key(&self, nic: usize, key: &str) -> Option<&Value> {
        match self.shared.0.get("network")? {
            Value::Array(tables) => tables.get(nic)?.get(key),
            table => table.get(key),
        }
    }
}
