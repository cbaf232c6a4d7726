//! Which address the guest has chosen in a private IPv6 prefix: packets for the external IPv6 address go there.
//!
//! Most guests make it of their MAC address. Others make it up (RFC 7217), and show it when they check that nobody else has it
//! (RFC 4862 section 5.4). Only the first address after a boot counts: later ones are temporary (RFC 8981).

use std::net::{IpAddr, Ipv6Addr};

use serde::{Deserialize, Serialize};

use crate::config::Settings;

/// See the module's documentation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chosen {
    /// `None`: it is made of the MAC address.
    address: Option<Ipv6Addr>,
    /// The guest has shown its address since its interface came up.
    is_shown: bool,
}

impl Chosen {
    /// The guest checks whether `address` is free.
    pub(super) fn probes(&mut self, address: Ipv6Addr, settings: &Settings) {
        let Some(external) = settings.options().external_ipv6 else {
            return;
        };
        let IpAddr::V6(usual) = settings.guest_for(external.into()) else {
            unreachable!("an address keeps its version");
        };
        if address.to_bits() as u64 == usual.to_bits() as u64 {
            (self.address, self.is_shown) = (None, true);
        } else if address.is_unicast_link_local() {
            self.is_shown = false;
        } else if !self.is_shown && settings.is_guest(address.into()) {
            (self.address, self.is_shown) = (Some(address), true);
        }
    }

    /// The guest's own address for the external address `external`.
    pub(super) fn guest_for(&self, external: IpAddr, settings: &Settings) -> IpAddr {
        match (external, self.address) {
            (IpAddr::V6(_), Some(address)) => address.into(),
            _ => settings.guest_for(external),
        }
    }

    /// What holds of it under `settings`.
    pub(crate) fn within(self, settings: &Settings) -> Chosen {
        let fits = self.address.is_none_or(|address| settings.is_guest(address.into()));
        match fits && settings.options().external_ipv6.is_some() {
            true => self,
            false => Chosen::default(),
        }
    }
}
