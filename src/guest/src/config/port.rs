//! The keys of `[network]` that [`Network`](super::Network) lacks, because others can build it. `network` has checked their types.

use toml::Value;

use super::Config;

impl Config {
    /// Whether the packets of this NIC pass the host's firewall by.
    #[doc(hidden)]
    #[must_use]
    pub fn bypasses_firewall(&self, nic: usize) -> bool {
        self.network_key(nic, "bypass_firewall").and_then(Value::as_bool) != Some(false)
    }

    fn network_key(&self, nic: usize, key: &str) -> Option<&Value> {
        match self.shared.0.get("network")? {
            Value::Array(tables) => tables.get(nic)?.get(key),
            table => table.get(key),
        }
    }
}
