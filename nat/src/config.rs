//! Checks a [`Config`] once and converts it into the form that the rest of the crate uses.
//!
//! Choose a network for the guest that contains no clients: the guest would look for such a client on its own link, where
//! there is only the gateway. Packets that claim to come from that network are dropped. The same holds for the IPv6 prefix:
//! all its addresses belong to the guest.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnetwork::Ipv6Network;

pub use crate::contract::MTU_BYTES;
use crate::ends::{Ends, Transport};
use crate::packet::{Datagram, Payload};
use crate::{Config, Discard, DropReason, Options, Protocol, Revision, Rule};

/// The lowest MTU: what every IPv4 host must take (RFC 791), and every IPv6 link (RFC 8200 section 5).
const MTU_BYTES_MIN: [u16; 2] = [576, 1280];

/// Most flows a configuration may ask for: some 550 MiB of tables.
pub(crate) const FLOWS_MAX: u32 = 1 << 20;

/// Most external addresses and forward rules: they are searched one by one for every packet.
pub const RULES_MAX: usize = 256;

/// Guests choose the other half of their IPv6 addresses themselves (RFC 4291 section 2.5.1, RFC 4862).
const PREFIX_BITS: u8 = 64;

/// Most name servers that fit into one DHCP option (RFC 2132 section 3.8: 255 bytes, 4 each). A router advertisement has
/// room for more.
pub const DNS_MAX: usize = 63;

/// A configuration that cannot work.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The guest's network leaves no room for a gateway.
    #[error("guest: prefix length {0} leaves no room for guest and gateway; use 1 to 30")]
    Prefix(u8),
    /// An address that no host can have in the guest's network.
    #[error("{what}: {address} is not a host address of the guest's network {network}")]
    NotInNetwork {
        /// Which setting.
        what: &'static str,
        /// Its value.
        address: Ipv4Addr,
        /// The guest's network.
        network: ipnetwork::Ipv4Network,
    },
    /// Guest and gateway have the same address or station address.
    #[error("gateway: the guest and its gateway need different IP addresses and MAC addresses")]
    SameAddress,
    /// Not the address of one station.
    #[error("{what}: {address:02x?} is not a unicast MAC address")]
    StationAddress {
        /// Which setting.
        what: &'static str,
        /// Its value.
        address: [u8; 6],
    },
    /// No external address, or too many.
    #[error("external: {0} addresses; use 1 to {RULES_MAX}")]
    ExternalCount(usize),
    /// An external address that cannot be one.
    #[error("external: {0} is not a unicast address outside the guest's network, or is listed twice")]
    External(Ipv4Addr),
    /// A network in which the guest cannot choose addresses that the world reaches.
    #[error("prefix: {0} is not a network of {PREFIX_BITS} bits with routable unicast addresses")]
    RoutedPrefix(Ipv6Network),
    /// Nothing would tell the guest of this name server.
    #[error("dns: {0} is an IPv6 address, and without prefix the guest has no IPv6")]
    Dns(IpAddr),
    /// Too many forward rules.
    #[error("forward: {0} rules; at most {RULES_MAX}")]
    ForwardCount(usize),
    /// A range of ports that is empty or begins at 0.
    #[error("forward: ports {0} to {1} are not a range")]
    Ports(u16, u16),
    /// More name servers than DHCP can carry.
    #[error("dns: {0} servers; at most {DNS_MAX}")]
    DnsCount(usize),
    /// No flow at all, or more than memory allows.
    #[error("flows_max: {0}; use 1 to {FLOWS_MAX}")]
    FlowsMax(u32),
    /// A rule that cannot work, and why.
    #[error("forward: \"{0}\" {1}")]
    Rule(Rule, &'static str),
    /// Two rules for the same packets.
    #[error("forward: \"{0}\" and \"{1}\" map the same port to different ports of the guest")]
    Contradiction(Rule, Rule),
    /// An MTU out of range, and the lowest one.
    #[error("mtu: {0}; use {1} to {MTU_BYTES}")]
    Mtu(u16, u16),
    /// An external IPv6 address that cannot be one.
    #[error("external: {0} is not a unicast address outside the guest's prefix")]
    ExternalIpv6(Ipv6Addr),
    /// The first revision has no options.
    #[error("the first revision of the NAT has no mtu, no external IPv6 address, and only plain rules")]
    Revision,
}

/// A checked configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    config: Config,
    options: Options,
    /// All rules, by rank.
    rules: Vec<Rule>,
    digest: [u8; 32],
}

impl Settings {
    /// Checks `config`, which has the default options.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        Self::with(config, Options::default())
    }

    /// Checks both.
    pub fn with(config: Config, options: Options) -> Result<Self, ConfigError> {
        check_link(&config)?;
        check_external(&config)?;
        check_prefix(&config)?;
        check_options(&config, &options)?;
        let count = config.forward.len() + options.rules.len();
        if count > RULES_MAX {
            return Err(ConfigError::ForwardCount(count));
        }
        for rule in config.forward.iter().filter(|rule| rule.protocol != Protocol::Icmp) {
            let (first, last) = rule.ports;
            if first == 0 || first > last {
                return Err(ConfigError::Ports(first, last));
            }
        }
        if config.dns.len() > DNS_MAX {
            return Err(ConfigError::DnsCount(config.dns.len()));
        }
        if config.flows_max == 0 || config.flows_max > FLOWS_MAX {
            return Err(ConfigError::FlowsMax(config.flows_max));
        }
        let bytes = match options.revision {
            Revision::First => postcard::to_stdvec(&config),
            Revision::Second => postcard::to_stdvec(&(&config, &options)),
        };
        let mut settings = Self {
            config,
            options,
            rules: Vec::new(),
            digest: *blake3::hash(&bytes.expect("plain data in memory always serializes")).as_bytes(),
        };
        settings.rules = settings.ranked_rules()?;
        Ok(settings)
    }

    fn ranked_rules(&self) -> Result<Vec<Rule>, ConfigError> {
        let mut rules: Vec<Rule> = self.config.forward.iter().map(Rule::from).collect();
        rules.extend(Rule::implied_by(&self.config.forward));
        for rule in &self.options.rules {
            let wrong = |why| Err(ConfigError::Rule(rule.clone(), why));
            if !rule.is_valid() {
                return wrong("has ports that its protocol cannot have");
            }
            if rule.to.is_some_and(|address| !self.is_external(address)) {
                return wrong("names an address that is neither external nor in the routed prefix");
            }
            if rule
                .to
                .zip(rule.from)
                .is_some_and(|(to, from)| to.is_ipv6() != from.is_ipv6())
            {
                return wrong("mixes IPv4 and IPv6");
            }
            if let Some(other) = rules.iter().find(|other| rule.contradicts(other)) {
                return Err(ConfigError::Contradiction(other.clone(), rule.clone()));
            }
            rules.push(rule.clone());
        }
        rules.sort_by_key(Rule::rank);
        Ok(rules)
    }

    /// The options as given.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The settings as given.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// A hash over all settings: saved state belongs to the settings it was made under.
    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }

    /// A number that strangers do not know.
    pub fn seed(&self) -> u64 {
        u64::from_le_bytes(*self.digest.first_chunk().expect("it has 32 bytes"))
    }

    /// The guest's own address for the external address `external`: its canonical address. In a routed prefix it is the same
    /// address; in a private one, that which a guest makes of its MAC address (RFC 4291 appendix A).
    pub(crate) fn guest_for(&self, external: IpAddr) -> IpAddr {
        match (external, self.options.external_ipv6.and(self.config.prefix)) {
            (IpAddr::V4(_), _) => self.config.guest.ip().into(),
            (IpAddr::V6(_), Some(private)) => address_in(private, self.config.guest_mac).into(),
            (IpAddr::V6(_), None) => external,
        }
    }

    /// The source address in the world of flows that the guest starts from its address `guest`.
    pub(crate) fn external_for(&self, guest: IpAddr) -> IpAddr {
        let first = self.config.external.first();
        match guest {
            IpAddr::V4(_) => IpAddr::V4(*first.expect("checked by Settings::new: at least one external address")),
            IpAddr::V6(_) => self.options.external_ipv6.map_or(guest, IpAddr::V6),
        }
    }

    /// The guest may send from `address`.
    pub(crate) fn is_guest(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(address) => address == self.config.guest.ip(),
            IpAddr::V6(address) => self.config.prefix.is_some_and(|prefix| prefix.contains(address)),
        }
    }

    /// The world knows the guest under `address`.
    pub(crate) fn is_external(&self, address: IpAddr) -> bool {
        match (address, self.options.external_ipv6) {
            (IpAddr::V4(address), _) => self.config.external.contains(&address),
            (IpAddr::V6(address), Some(external)) => address == external,
            (IpAddr::V6(_), None) => self.is_guest(address),
        }
    }

    /// `address` is external, and the guest does not know it as its own.
    pub fn is_translated(&self, address: IpAddr) -> bool {
        self.is_external(address) && !self.is_guest(address)
    }

    /// Whether a flow can have these names in the world and at the guest.
    pub fn pairs(&self, world: &Ends, guest: &Ends) -> bool {
        let (external, own) = (world.local.address, guest.local.address);
        self.is_external(external)
            && self.is_guest(own)
            && (self.is_translated(external) || own == external)
            && world.peer.address == guest.peer.address
            && [own, world.peer.address].map(|address| address.is_ipv6()) == [external.is_ipv6(); 2]
    }

    /// A rule lets somebody start this, at some address: `port` counts for TCP and UDP only.
    pub fn forwards(&self, protocol: Protocol, port: u16) -> bool {
        let wanted = Rule::from(&crate::Forward {
            protocol,
            ports: (port, port),
        });
        let covers = |rule: &Rule| (rule.ports.0..=rule.ports.1).contains(&wanted.ports.0);
        self.rules
            .iter()
            .any(|rule| rule.protocol == wanted.protocol && covers(rule))
    }

    /// The guest's port for a flow that the world starts under the name `world`. The guest itself may use every rule.
    ///
    /// # Errors
    /// No rule lets the world start it.
    pub(crate) fn guest_port(&self, world: &Ends) -> Result<u16, Discard> {
        let mut refusal = DropReason::NotForwarded.into();
        let rules = self.rules.iter().filter(|_| world.transport != Transport::EchoToWorld);
        for rule in rules {
            match rule.inside(world.transport.protocol(), world.local.address, world.local.port) {
                Some(port) if self.allows(rule, world.peer.address) => return Ok(port),
                Some(_) => refusal = Discard::SourceNotAllowed,
                None => {}
            }
        }
        Err(refusal)
    }

    fn allows(&self, rule: &Rule, client: IpAddr) -> bool {
        rule.allows(client) || self.is_translated(client)
    }

    /// The external address and port for a flow that the guest starts under the name `guest`: those at which its peer would reach
    /// this port of the guest, or else the usual address and the same port. `None`: a rule leads that port elsewhere.
    pub fn outside(&self, guest: &Ends) -> (IpAddr, Option<u16>) {
        let (usual, own) = (self.external_for(guest.local.address), guest.local.port);
        let leads_to = |address, port| {
            let local = crate::ends::Endpoint { address, port };
            self.guest_port(&Ends { local, ..*guest }).ok()
        };
        let of_rule = |rule: &Rule| {
            let port = rule.outside(guest.transport.protocol(), own)?;
            let address = rule.to.filter(|to| to.is_ipv4() && usual.is_ipv4()).unwrap_or(usual);
            (leads_to(address, port) == Some(own)).then_some((address, Some(port)))
        };
        match leads_to(usual, own) {
            Some(port) if port == own => (usual, Some(own)),
            taken => {
                let ruled = self.options.rules.iter().find_map(of_rule);
                ruled.unwrap_or((usual, taken.is_none().then_some(own)))
            }
        }
    }

    /// The checks that every packet from the world must pass before rules and flows are considered.
    pub(crate) fn check_arrival(&self, datagram: &Datagram) -> Result<(), Discard> {
        if !self.is_external(datagram.destination) {
            return Err(DropReason::NotOurs.into());
        }
        if !is_unicast(datagram.source) || self.is_inside(datagram.source) {
            return Err(Discard::Martian);
        }
        if datagram.ttl <= 1 {
            return Err(DropReason::TimeToLive.into());
        }
        // The host cuts what does not fit the TAP, so this one has another MTU than the guest's link.
        if datagram.len > MTU_BYTES && !datagram.is_large_segment() {
            return Err(Discard::TooBig);
        }
        Ok(())
    }

    /// Whether a rule forwards this packet from the world, or this error about a packet that a forwarded service sent.
    /// Flows are not considered.
    pub(crate) fn forwards_datagram(&self, datagram: &Datagram) -> bool {
        let name = match (&datagram.payload, datagram.tuple()) {
            (Payload::Error(quoted), _) if self.is_external(quoted.tuple.source) => Ends::toward_world(&quoted.tuple),
            (_, Some(tuple)) => Ends::toward_guest(&tuple),
            (_, None) => return false,
        };
        self.guest_port(&name).is_ok()
    }

    /// `address` belongs to the guest's side: its networks, or an external address (a packet that would turn back).
    pub fn is_inside(&self, address: IpAddr) -> bool {
        let is_near = matches!(address, IpAddr::V4(address) if self.config.guest.contains(address));
        is_near || self.is_guest(address) || self.is_external(address)
    }
}

/// The address that a host with this MAC address usually chooses in `prefix` (modified EUI-64, RFC 4291 appendix A).
pub fn address_in(prefix: Ipv6Network, [a, b, c, d, e, f]: [u8; 6]) -> Ipv6Addr {
    let own = u64::from_be_bytes([a ^ 2, b, c, 0xff, 0xfe, d, e, f]);
    Ipv6Addr::from_bits(prefix.network().to_bits() | u128::from(own))
}

/// One host can have this address and routers forward to it (RFC 6890: not "this network", loopback, multicast, of one
/// link, reserved or broadcast, nor an IPv4 address in the shape of IPv6). Private addresses pass: a cluster may well serve a
/// private network.
pub fn is_unicast(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            let first = address.octets()[0];
            first != 0 && first != 127 && first < 224
        }
        IpAddr::V6(address) => {
            // Among those that are an IPv4 address as well are "unspecified" and loopback.
            !address.is_multicast() && !address.is_unicast_link_local() && address.to_ipv4().is_none()
        }
    }
}

/// A guest can choose its addresses in this network, and the world reaches them.
pub fn is_routable(prefix: Ipv6Network) -> bool {
    prefix.prefix() == PREFIX_BITS && prefix.ip() == prefix.network() && is_unicast(prefix.ip().into())
}

fn check_link(config: &Config) -> Result<(), ConfigError> {
    let network = config.guest;
    if !(1..=30).contains(&network.prefix()) {
        return Err(ConfigError::Prefix(network.prefix()));
    }
    for (what, address) in [("guest", network.ip()), ("gateway", config.gateway)] {
        let is_host = network.contains(address)
            && address != network.network()
            && address != network.broadcast()
            && is_unicast(address.into());
        if !is_host {
            return Err(ConfigError::NotInNetwork { what, address, network });
        }
    }
    for (what, address) in [("guest_mac", config.guest_mac), ("gateway_mac", config.gateway_mac)] {
        if address[0] & 1 != 0 || address == [0; 6] {
            return Err(ConfigError::StationAddress { what, address });
        }
    }
    if network.ip() == config.gateway || config.guest_mac == config.gateway_mac {
        return Err(ConfigError::SameAddress);
    }
    Ok(())
}

fn check_external(config: &Config) -> Result<(), ConfigError> {
    if config.external.is_empty() || config.external.len() > RULES_MAX {
        return Err(ConfigError::ExternalCount(config.external.len()));
    }
    for (position, &address) in config.external.iter().enumerate() {
        let repeated = config.external.iter().take(position).any(|&earlier| earlier == address);
        if repeated || !is_unicast(address.into()) || config.guest.contains(address) {
            return Err(ConfigError::External(address));
        }
    }
    Ok(())
}

fn check_prefix(config: &Config) -> Result<(), ConfigError> {
    let Some(prefix) = config.prefix else {
        return match config.dns.iter().find(|server| server.is_ipv6()) {
            Some(&server) => Err(ConfigError::Dns(server)),
            None => Ok(()),
        };
    };
    match is_routable(prefix) {
        true => Ok(()),
        false => Err(ConfigError::RoutedPrefix(prefix)),
    }
}

fn check_options(config: &Config, options: &Options) -> Result<(), ConfigError> {
    if options.revision == Revision::First && *options != Options::FIRST {
        return Err(ConfigError::Revision);
    }
    let least = MTU_BYTES_MIN[usize::from(config.prefix.is_some())];
    if options.mtu_bytes < least || usize::from(options.mtu_bytes) > MTU_BYTES {
        return Err(ConfigError::Mtu(options.mtu_bytes, least));
    }
    let is_outside = |address| config.prefix.is_some_and(|prefix| !prefix.contains(address));
    match options.external_ipv6 {
        Some(address) if !is_unicast(address.into()) || !is_outside(address) => Err(ConfigError::ExternalIpv6(address)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod test;
