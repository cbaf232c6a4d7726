//! `[network]` of `cluster.toml`: how the guest meets the network with each of its NICs.
//!
//! `docs/reference/settings.md` describes the keys.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnetwork::{Ipv4Network, Ipv6Network};
use nat::{Forward, Options, Rule};
use netbridge::groups::GroupRates;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};
use toml::Spanned;

use super::ConfigError;
use super::cluster::NodeTable;
use super::error::Source;
use super::guest::Guest;
use super::node::check_interface;
use super::values::{Bounded, Egress, ForwardRule, Mac, NicModel, Release};

/// Flows by default: a resolver with 2,000 exchanges a second keeps each for half a minute. They take some 35 MiB.
const FLOWS_DEFAULT: u32 = 65_536;
/// That of programs with the first revision of the translation.
const FLOWS_DEFAULT_FIRST: u32 = 4096;
/// Rules of all NICs that map a port, or name an address, a client or another protocol: all must fit into one entry of the log.
pub(crate) const QUALIFIED_RULES_MAX: usize = 192;

/// How the guest meets the network with one of its network cards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    /// What kind of NIC it is.
    pub model: NicModel,
    /// The egress policy: which node sends packets.
    pub egress: Egress,
    /// And when.
    pub release: Release,
    /// Translated or not.
    pub mode: Mode,
    /// Further settings of mode `nat`.
    pub options: Options,
    /// Mode `l2`: the bridge that the TAP joins, unless `node.toml` names another one.
    pub bridge: Option<String>,
    /// What the host does with its frames.
    pub port: PortSettings,
}

/// The keys of a NIC that only its host acts on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PortSettings {
    /// Its packets go through the host's firewall.
    pub uses_firewall: bool,
    /// Whether a bridged guest may use only the MAC address of its NIC; `None`: that depends on the machine's age.
    pub mac_filter: Option<bool>,
    /// The limits for a bridged guest's broadcasts and multicasts.
    pub rates: GroupRates,
}

/// Translated or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    /// The world sees external addresses and the prefix; IP packets cross the log.
    Nat(nat::Config),
    /// The guest is on the segment itself; Ethernet frames cross the log.
    L2,
}

impl Network {
    /// How it is translated, if it is.
    #[must_use]
    pub fn translation(&self) -> Option<&nat::Config> {
        match &self.mode {
            Mode::Nat(nat) => Some(nat),
            Mode::L2 => None,
        }
    }
}

/// The external addresses of both IP versions.
#[must_use]
pub fn all_external(nat: &nat::Config, options: &Options) -> Vec<IpAddr> {
    let ipv4 = nat.external.iter().copied().map(IpAddr::V4);
    ipv4.chain(options.external_ipv6.map(IpAddr::V6)).collect()
}

/// The guest's IPv6 network, if the world knows its addresses as they are.
#[must_use]
pub fn routed_prefix(nat: &nat::Config, options: &Options) -> Option<Ipv6Network> {
    nat.prefix.filter(|_| options.external_ipv6.is_none())
}

/// All rules, as the file writes them.
pub(crate) fn shown_rules(nat: &nat::Config, options: &Options) -> Vec<String> {
    let rules = nat.forward.iter().map(Rule::from).chain(options.rules.iter().cloned());
    rules.map(|rule| rule.to_string()).collect()
}

/// `nat` with the defaults of programs that have only the first revision of the translation.
pub(crate) fn first_defaults(nat: &nat::Config) -> nat::Config {
    let flows_max = match nat.flows_max {
        FLOWS_DEFAULT => FLOWS_DEFAULT_FIRST,
        other => other,
    };
    nat::Config {
        flows_max,
        ..nat.clone()
    }
}

/// With the keys of the file, for `quorate check-config`.
impl Serialize for Network {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut table = serializer.serialize_struct("Network", 12)?;
        table.serialize_field("mode", if self.mode == Mode::L2 { "l2" } else { "nat" })?;
        if self.model != NicModel::Virtio {
            table.serialize_field("model", &self.model)?;
        }
        table.serialize_field("egress", &self.egress)?;
        table.serialize_field("release", &self.release)?;
        if let Mode::Nat(nat) = &self.mode {
            table.serialize_field("guest", &nat.guest)?;
            table.serialize_field("gateway", &nat.gateway)?;
            table.serialize_field("gateway_mac", &Mac(nat.gateway_mac))?;
            table.serialize_field("external", &all_external(nat, &self.options))?;
            if let Some(prefix) = &nat.prefix {
                table.serialize_field("prefix", prefix)?;
            }
            table.serialize_field("forward", &shown_rules(nat, &self.options))?;
            table.serialize_field("dns", &nat.dns)?;
            table.serialize_field("flows_max", &nat.flows_max)?;
            table.serialize_field("mtu", &self.options.mtu_bytes)?;
        }
        if let Some(bridge) = &self.bridge {
            table.serialize_field("bridge", bridge)?;
        }
        let PortSettings {
            uses_firewall,
            mac_filter,
            rates,
        } = self.port;
        if uses_firewall {
            table.serialize_field("bypass_firewall", &false)?;
        }
        if let Some(filters) = mac_filter {
            table.serialize_field("mac_filter", &filters)?;
        }
        if rates != GroupRates::default() {
            table.serialize_field("broadcast_per_s", &rates.broadcast_per_s)?;
            table.serialize_field("broadcast_burst", &rates.broadcast_burst)?;
            table.serialize_field("multicast_per_s", &rates.multicast_per_s)?;
        }
        table.end()
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ModeName {
    #[default]
    Nat,
    L2,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NetworkTable {
    #[serde(default)]
    mode: ModeName,
    pub(super) model: Option<Spanned<NicModel>>,
    guest: Option<Spanned<Ipv4Network>>,
    gateway: Option<Spanned<Ipv4Addr>>,
    gateway_mac: Option<Spanned<Mac>>,
    external: Option<Spanned<Vec<Spanned<IpAddr>>>>,
    prefix: Option<Spanned<Ipv6Network>>,
    forward: Option<Spanned<Vec<ForwardRule>>>,
    dns: Option<Spanned<Vec<Spanned<IpAddr>>>>,
    egress: Option<Egress>,
    #[serde(default, alias = "output_commit")]
    release: Release,
    flows_max: Option<Spanned<Bounded<16, 1_000_000>>>,
    mtu: Option<Spanned<Bounded<576, 1500>>>,
    bridge: Option<Spanned<String>>,
    bypass_firewall: Option<bool>,
    mac_filter: Option<Spanned<bool>>,
    broadcast_per_s: Option<Spanned<Bounded<1, 1_000_000>>>,
    broadcast_burst: Option<Spanned<Bounded<1, 65_536>>>,
    multicast_per_s: Option<Spanned<Bounded<1, 1_000_000>>>,
}

/// The nodes' own addresses are of the first translated network.
pub(super) fn resolve(
    source: &Source,
    tables: &[Spanned<NetworkTable>],
    nodes: &[NodeTable],
    machine: &str,
    guest: &Guest,
) -> Result<Vec<Network>, ConfigError> {
    let translated = tables.iter().position(|table| table.get_ref().mode == ModeName::Nat);
    let mut networks = Vec::new();
    for (nic, (table, mac)) in tables.iter().zip(&guest.macs).enumerate() {
        let nodes = if translated.is_none_or(|first| first == nic) {
            nodes
        } else {
            &[]
        };
        let gateway_mac = Mac::derived_for(nic, "gateway", machine, "");
        let network = resolve_network(source, table, nodes, (nic, guest.nic_model(nic)), (*mac, gateway_mac))?;
        if let Some(what) = networks.iter().find_map(|other| clash(&network, other)) {
            let fix = "give each of the guest's NICs its own network";
            return Err(source.wrong(table, "network", what, fix));
        }
        networks.push(network);
        let qualified: usize = networks.iter().map(|network| network.options.rules.len()).sum();
        if qualified > QUALIFIED_RULES_MAX {
            let what =
                format!("{qualified} rules map ports or name addresses; a machine has at most {QUALIFIED_RULES_MAX}");
            return Err(source.wrong(
                table,
                "network.forward",
                what,
                "merge ports into ranges, and client addresses into networks",
            ));
        }
    }
    Ok(networks)
}

/// What two translated networks of one guest share, and must not.
fn clash(one: &Network, other: &Network) -> Option<String> {
    let external = |network: &Network| Some(all_external(network.translation()?, &network.options));
    let (own, others) = (external(one)?, external(other)?);
    let (one, other) = (one.translation()?, other.translation()?);
    if one.guest.contains(other.guest.network()) || other.guest.contains(one.guest.network()) {
        return Some(format!("{} overlaps {}", one.guest, other.guest));
    }
    if let Some(address) = own.iter().find(|address| others.contains(address)) {
        return Some(format!("{address} is external in two networks"));
    }
    let prefix = one.prefix.filter(|prefix| other.prefix == Some(*prefix))?;
    Some(format!("{prefix} is the prefix of two networks"))
}

/// `guest_mac`, `gateway_mac`: the latter if the settings have none.
fn resolve_network(
    source: &Source,
    table: &Spanned<NetworkTable>,
    nodes: &[NodeTable],
    (nic, model): (usize, NicModel),
    (guest_mac, derived_gateway_mac): (Mac, Mac),
) -> Result<Network, ConfigError> {
    let network = table.get_ref();
    if network.mode == ModeName::L2 {
        check_transparent(source, network, nodes)?;
        return Ok(Network {
            model,
            egress: network.egress.unwrap_or(Egress::Leader),
            release: network.release,
            port: port(network),
            mode: Mode::L2,
            options: Options::default(),
            bridge: network.bridge.as_ref().map(|bridge| bridge.get_ref().clone()),
        });
    }
    check_translated(source, network)?;
    let (segment, gateway) = addresses(source, table)?;
    let external = external(source, network, nodes, segment)?;
    if external.is_empty() {
        let fix = "add the IPv4 address at which clients reach the guest";
        return Err(missing(source, table, "network.external", fix));
    }
    let (forward, rules) = rules(network);
    let external_ipv6 = external_ipv6(source, network)?;
    let dns = network.dns.iter().flat_map(|dns| dns.get_ref());
    let gateway_mac = network.gateway_mac.as_ref().map(|mac| *mac.get_ref());
    let flows_max = network.flows_max.as_ref().map(|max| max.get_ref().get());
    let nat = nat::Config {
        guest: segment,
        guest_mac: guest_mac.0,
        gateway,
        gateway_mac: gateway_mac.unwrap_or(derived_gateway_mac).0,
        external,
        prefix: prefix(source, network, external_ipv6.map(|_| private_prefix(nic)))?,
        forward,
        dns: dns.map(|server| *server.get_ref()).collect(),
        flows_max: flows_max.map_or(FLOWS_DEFAULT, |max| u32::try_from(max).expect("bounded by a million")),
    };
    let mut options = Options {
        rules,
        external_ipv6,
        ..Options::default()
    };
    if let Some(mtu) = &network.mtu {
        options.mtu_bytes = u16::try_from(mtu.get_ref().get()).expect("bounded by 1500");
    }
    check_together(source, network, &nat, &options)?;
    Ok(Network {
        model,
        egress: network.egress.unwrap_or(Egress::IngressOwner),
        release: network.release,
        mode: Mode::Nat(nat),
        options,
        bridge: None,
        port: port(network),
    })
}

fn port(network: &NetworkTable) -> PortSettings {
    fn or<const MAX: u64>(key: &Option<Spanned<Bounded<1, MAX>>>, default: u64) -> u64 {
        key.as_ref().map_or(default, |it| it.get_ref().get())
    }
    let default = GroupRates::default();
    PortSettings {
        uses_firewall: network.bypass_firewall == Some(false),
        mac_filter: network.mac_filter.as_ref().map(|it| *it.get_ref()),
        rates: GroupRates {
            broadcast_per_s: or(&network.broadcast_per_s, default.broadcast_per_s),
            broadcast_burst: or(&network.broadcast_burst, default.broadcast_burst),
            multicast_per_s: or(&network.multicast_per_s, default.multicast_per_s),
        },
    }
}

/// The plain rules and the others, each sorted: their order in the file means nothing.
fn rules(network: &NetworkTable) -> (Vec<Forward>, Vec<Rule>) {
    let written = network.forward.iter().flat_map(|rules| rules.get_ref());
    let mut rules: BTreeSet<Rule> = written.flat_map(|rule| rule.0.iter().cloned()).collect();
    let plain: BTreeSet<Forward> = rules.iter().filter_map(Rule::plain).collect();
    let plain: Vec<Forward> = plain.into_iter().collect();
    let implied = Rule::implied_by(&plain);
    rules.retain(|rule| rule.plain().is_none() && Some(rule) != implied.as_ref());
    (plain, rules.into_iter().collect())
}

/// What the translation finds wrong with values that are right by themselves, with the line.
fn check_together(
    source: &Source,
    network: &NetworkTable,
    nat: &nat::Config,
    options: &Options,
) -> Result<(), ConfigError> {
    use nat::ConfigError::{Contradiction, ExternalIpv6, ForwardCount, Mtu};
    let Err(error) = nat::config::Settings::with(nat.clone(), options.clone()) else {
        return Ok(());
    };
    let (span, key, fix) = match error {
        nat::ConfigError::Rule(..) | Contradiction(..) | ForwardCount(_) => (
            network.forward.as_ref().map(Spanned::span),
            "network.forward",
            "correct or remove a rule",
        ),
        Mtu(..) => (
            network.mtu.as_ref().map(Spanned::span),
            "network.mtu",
            "raise it: IPv6 needs 1280",
        ),
        ExternalIpv6(_) => {
            let fix = "use a global address; beside it, `prefix` is the guest's private network and may be left out";
            (network.external.as_ref().map(Spanned::span), "network.external", fix)
        }
        _ => return Ok(()), // the guest is checked before it starts
    };
    let text = error.to_string();
    let what = text.split_once(": ").map_or(&*text, |(_, what)| what);
    Err(source.wrong(&Spanned::new(span.unwrap_or_default(), ()), key, what, fix))
}

/// The IPv6 address among the external ones.
fn external_ipv6(source: &Source, network: &NetworkTable) -> Result<Option<Ipv6Addr>, ConfigError> {
    let all = network.external.iter().flat_map(|list| list.get_ref());
    let mut ipv6 = all.filter_map(|address| match address.get_ref() {
        IpAddr::V4(_) => None,
        IpAddr::V6(ip) => Some((address, *ip)),
    });
    match (ipv6.next(), ipv6.next()) {
        (_, Some((address, ip))) => {
            let fix = "list one, or give the guest a routed `prefix` instead";
            Err(source.wrong(
                address,
                "network.external",
                format!("{ip} is a second IPv6 address"),
                fix,
            ))
        }
        (first, None) => Ok(first.map(|(_, ip)| ip)),
    }
}

/// The guest's IPv6 network behind an external IPv6 address: unique local addresses (RFC 4193).
fn private_prefix(nic: usize) -> Ipv6Network {
    let nic = u16::try_from(nic).expect("a board has a few NICs");
    Ipv6Network::new(Ipv6Addr::new(0xfd71, 0x756f, 0x7261, nic, 0, 0, 0, 0), 64).expect("64 bits are not too many")
}

/// The guest's address with its network, and its gateway.
fn addresses(source: &Source, table: &Spanned<NetworkTable>) -> Result<(Ipv4Network, Ipv4Addr), ConfigError> {
    let network = table.get_ref();
    let guest = network
        .guest
        .as_ref()
        .ok_or_else(|| missing(source, table, "network.guest", "add guest = \"10.77.0.2/24\""))?;
    let gateway = network
        .gateway
        .as_ref()
        .ok_or_else(|| missing(source, table, "network.gateway", "add gateway = \"10.77.0.1\""))?;
    let segment = *guest.get_ref();
    if !is_unicast(segment, segment.ip()) {
        let what = format!("{segment} is not a host address");
        return Err(source.wrong(
            guest,
            "network.guest",
            what,
            "write an address with its prefix, as in 10.77.0.2/24",
        ));
    }
    if !is_unicast(segment, *gateway.get_ref()) || *gateway.get_ref() == segment.ip() {
        let what = format!("{} is not another host address in {segment}", gateway.get_ref());
        return Err(source.wrong(
            gateway,
            "network.gateway",
            what,
            "choose another address in the guest's subnet",
        ));
    }
    Ok((segment, *gateway.get_ref()))
}

fn missing(source: &Source, table: &Spanned<NetworkTable>, key: &str, fix: &str) -> ConfigError {
    source.wrong(table, key, "missing, and mode \"nat\" needs it", fix)
}

/// Shared addresses first: the first of all is the source of what the guest starts.
fn external(
    source: &Source,
    network: &NetworkTable,
    nodes: &[NodeTable],
    segment: Ipv4Network,
) -> Result<Vec<Ipv4Addr>, ConfigError> {
    let shared = network
        .external
        .iter()
        .flat_map(|list| list.get_ref())
        .filter_map(|address| match address.get_ref() {
            IpAddr::V4(ip) => Some((Spanned::new(address.span(), *ip), "network.external")),
            IpAddr::V6(_) => None,
        });
    let own = nodes
        .iter()
        .flat_map(|node| &node.external)
        .map(|address| (address.clone(), "node.external"));
    let mut external = Vec::new();
    for (address, key) in shared.chain(own) {
        let ip = *address.get_ref();
        if external.contains(&ip) {
            return Err(source.wrong(
                &address,
                key,
                format!("{ip} is listed twice"),
                "list every address once",
            ));
        }
        if segment.contains(ip) || ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast() {
            let what = format!("{ip} cannot be an external address (the guest's network is {segment})");
            return Err(source.wrong(&address, key, what, "use an address that is routed to the nodes"));
        }
        external.push(ip);
    }
    Ok(external)
}

/// The guest's IPv6 network, or else `private`. An IPv6 name server is of no use without one.
fn prefix(
    source: &Source,
    network: &NetworkTable,
    private: Option<Ipv6Network>,
) -> Result<Option<Ipv6Network>, ConfigError> {
    let Some(prefix) = &network.prefix else {
        let servers = network.dns.iter().flat_map(|dns| dns.get_ref());
        return match servers
            .into_iter()
            .find(|server| server.get_ref().is_ipv6() && private.is_none())
        {
            Some(server) => {
                let what = format!("{} is of no use to a guest without IPv6", server.get_ref());
                Err(source.wrong(server, "network.dns", what, "remove it, or give the guest a prefix"))
            }
            None => Ok(private),
        };
    };
    let network = *prefix.get_ref();
    if !nat::config::is_routable(network) {
        let what = format!("{network} is not a routable /64 network");
        let fix = "write its first address and /64, as in 2001:db8:77::/64";
        return Err(source.wrong(prefix, "network.prefix", what, fix));
    }
    Ok(Some(network))
}

/// Behind the NAT there is no segment.
fn check_translated(source: &Source, network: &NetworkTable) -> Result<(), ConfigError> {
    macro_rules! refuse {
        ($($field:ident)*) => {$(
            if let Some(value) = &network.$field {
                let (key, fix) = (concat!("network.", stringify!($field)), "remove it, or use mode = \"l2\"");
                return Err(source.wrong(value, key, "has no meaning in mode \"nat\"", fix));
            }
        )*};
    }
    refuse!(bridge mac_filter broadcast_per_s broadcast_burst multicast_per_s);
    Ok(())
}

/// In mode l2 there is nothing to translate: a key that says how is a misunderstanding.
fn check_transparent(source: &Source, network: &NetworkTable, nodes: &[NodeTable]) -> Result<(), ConfigError> {
    let unused = |key: &str, error: &dyn Fn(&str, &str, &str) -> ConfigError| {
        Err(error(
            key,
            "has no meaning in mode \"l2\"",
            "remove it, or use mode = \"nat\"",
        ))
    };
    macro_rules! refuse {
        ($($field:ident)*) => {$(
            if let Some(value) = &network.$field {
                return unused(concat!("network.", stringify!($field)), &|key, what, fix| source.wrong(value, key, what, fix));
            }
        )*};
    }
    refuse!(guest gateway gateway_mac external prefix forward dns flows_max mtu);
    if let Some(bridge) = &network.bridge {
        check_interface(source, bridge, "network.bridge")?;
    }
    match nodes.iter().find_map(|node| node.external.first()) {
        Some(value) => unused("node.external", &|key, what, fix| source.wrong(value, key, what, fix)),
        None => Ok(()),
    }
}

/// Whether `address` can belong to a station of `segment`.
fn is_unicast(segment: Ipv4Network, address: Ipv4Addr) -> bool {
    segment.prefix() <= 30
        && segment.contains(address)
        && address != segment.network()
        && address != segment.broadcast()
        && !address.is_unspecified()
        && !address.is_multicast()
}
