//! Lets the packets of floating addresses pass the host's firewall by, as if the guest were a computer on the hosts' network.
//!
//! Connection tracking sees only a part of a connection that moves between hosts, and no rule of ours can overrule another table's
//! `drop`. So a table of nftables takes these packets at the interface where they arrive, before both, and sends them out at the other.
//! It takes only what the kernel would route that way itself. All else is forwarded as usual: packets of other interfaces, those that
//! need an ICMP error, and all of them if the table is missing.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::process::{Command, Stdio};

use ipnetwork::IpNetwork;
use netbridge::LinkWatch;
use netbridge::discovery::LINK_LOCAL;
use quorate_guest::config::{Config, routed_prefix};
use quorate_node::lan::Floating;
use serde::Deserialize;

use super::table;

/// Each route through the interface becomes a rule. A host with more is a router, and only its own networks are passed by.
const ROUTES_MAX: usize = 64;
/// The longest packet that the guest takes or sends.
const MTU_BYTES: u32 = 1500;
/// Connection tracking reassembles fragments at -400.
const BEFORE_REASSEMBLY: i32 = -450;

/// The way between a TAP and one interface of the host.
#[derive(Debug)]
struct Way {
    interface: String,
    guest: Vec<IpNetwork>,
    /// The most specific first.
    routes: Vec<Route>,
}

#[derive(Debug, PartialEq, Eq)]
struct Route {
    to: IpNetwork,
    next_hop: NextHop,
}

#[derive(Debug, PartialEq, Eq)]
enum NextHop {
    Destination,
    Gateway(IpAddr),
    /// The kernel has to choose.
    Unknown,
}

/// A route as `ip -json` shows it.
#[derive(Deserialize)]
struct Listed {
    dst: String,
    gateway: Option<IpAddr>,
    #[serde(default)]
    metric: u64,
    #[serde(rename = "type")]
    kind: Option<String>,
    via: Option<serde_json::Value>,
    nexthops: Option<serde_json::Value>,
    encap: Option<serde_json::Value>,
}

/// The name of the tables of `tap`.
pub(crate) fn name(tap: &str) -> String {
    format!("quorate_{:x}", table(tap))
}

/// The commands for nft(8) that make the tables of NIC `nic` from what floats now, or remove them.
pub(super) fn script(config: &Config, nic: usize, floating: &[Floating]) -> String {
    let (tap, network) = (&config.taps[nic].name, &config.cluster.networks[nic]);
    let prefix = network
        .translation()
        .and_then(|nat| routed_prefix(nat, &network.options));
    let way = |Floating { interface, claim, .. }: &Floating| {
        let prefix = claim.prefix.and(prefix).map(IpNetwork::V6);
        let addresses = claim.addresses.iter().copied().map(IpNetwork::from);
        let mut routes = routes(&interface.name);
        // Providers have gateways of their own, by the source's address.
        if routes.len() > ROUTES_MAX || !config.uplinks.is_empty() {
            let networks = interface.networks.iter();
            let own = networks.filter_map(|own| IpNetwork::new(own.network(), own.prefix()).ok());
            let next_hop = |to| Route {
                to,
                next_hop: NextHop::Destination,
            };
            routes = own.map(next_hop).collect();
        }
        Way {
            interface: interface.name.clone(),
            guest: addresses.chain(prefix).collect(),
            routes,
        }
    };
    let fits = |floating: &&Floating| {
        let name = &floating.interface.name;
        let mtu = LinkWatch::new().and_then(|watch| watch.mtu_bytes(name));
        floating.nic == nic && is_plain(name) && mtu.is_ok_and(|mtu| mtu >= u32::from(network.options.mtu_bytes))
    };
    let is_wanted = config.bypasses_firewall(nic) && is_plain(tap);
    let ways: Vec<Way> = floating.iter().filter(|_| is_wanted).filter(fits).map(way).collect();
    script_of(tap, &ways)
}

/// nft has no way to quote other names.
fn is_plain(name: &str) -> bool {
    !name.contains(['"', '\\', '*'])
}

fn routes(interface: &str) -> Vec<Route> {
    let of_family = |family: &str| {
        let words = [family, "-json", "route", "show", "dev", interface];
        let listed = Command::new("ip").args(words).output();
        listed.map_or(Vec::new(), |listed| parse_routes(&listed.stdout, family == "-6"))
    };
    ["-4", "-6"].into_iter().flat_map(of_family).collect()
}

fn parse_routes(json: &[u8], is_ipv6: bool) -> Vec<Route> {
    let route = |listed: Listed| {
        let to: IpNetwork = match listed.dst.as_str() {
            "default" if is_ipv6 => "::/0".parse().ok()?,
            "default" => "0.0.0.0/0".parse().ok()?,
            to => to.parse().ok()?,
        };
        let is_usual = listed.kind.is_none() && listed.via.or(listed.nexthops).or(listed.encap).is_none();
        let next_hop = match listed.gateway {
            _ if !is_usual => NextHop::Unknown,
            Some(gateway) => NextHop::Gateway(gateway),
            None => NextHop::Destination,
        };
        Some(((u8::MAX - to.prefix(), listed.metric), Route { to, next_hop }))
    };
    let listed: Vec<Listed> = serde_json::from_slice(json).unwrap_or_default();
    let mut routes: Vec<_> = listed.into_iter().filter_map(route).collect();
    routes.sort_by_key(|(order, _)| *order);
    // Of two routers of equal rank, only the kernel knows which one is alive.
    for at in 1..routes.len() {
        if (routes[at].0, routes[at].1.to) == (routes[at - 1].0, routes[at - 1].1.to) {
            routes[at - 1].1.next_hop = NextHop::Unknown;
        }
    }
    routes.into_iter().map(|(_, route)| route).collect()
}

/// The script that removes the tables of `tap`, if there are any.
pub(super) fn removal(tap: &str) -> String {
    let name = name(tap);
    let of_family = |family| format!("table {family} {name}\ndelete table {family} {name}\n");
    ["netdev", "inet"].map(of_family).concat()
}

fn script_of(tap: &str, ways: &[Way]) -> String {
    let (name, removal) = (name(tap), removal(tap));
    if ways.is_empty() {
        return removal;
    }
    // Filters of the host's own on the same hook go first.
    let chain = |name: &str, device: &str, rules: &str| {
        format!(
            "chain {name} {{\ntype filter hook ingress device \"{device}\" priority 1000\n\
             meta pkttype != host accept\nvlan id != 0 accept\n\
             meta length > {MTU_BYTES} meta l4proto != tcp accept\n{rules}}}\n"
        )
    };
    let (mut chains, mut outbound, mut untracked) = (String::new(), String::new(), String::new());
    for (
        number,
        Way {
            interface,
            guest,
            routes,
        },
    ) in ways.iter().enumerate()
    {
        let mut inbound = String::new();
        for to in guest {
            let next_hop = match to {
                IpNetwork::V4(_) => NextHop::Destination,
                IpNetwork::V6(_) => NextHop::Gateway(LINK_LOCAL.into()),
            };
            inbound += &rule(&Route { to: *to, next_hop }, tap);
            // With br_netfilter, a bridge shows its packets to connection tracking before they get here.
            let _ = writeln!(
                untracked,
                "iifname \"{interface}\" {} daddr {to} notrack",
                family(*to).0
            );
        }
        chains += &chain(&format!("to_guest_{number}"), interface, &inbound);
        outbound.extend(routes.iter().map(|route| rule(route, interface)));
    }
    chains += &chain("from_guest", tap, &outbound);
    format!(
        "{removal}table netdev {name} {{\n{chains}}}\ntable inet {name} {{\nchain untracked {{\n\
         type filter hook prerouting priority {BEFORE_REASSEMBLY}\n{untracked}}}\n}}\n"
    )
}

/// What nft calls the version of IP, and its time to live.
fn family(network: IpNetwork) -> (&'static str, &'static str) {
    if network.is_ipv4() {
        ("ip", "ttl")
    } else {
        ("ip6", "hoplimit")
    }
}

fn rule(Route { to, next_hop }: &Route, device: &str) -> String {
    let (ip, ttl) = family(*to);
    let verdict = match next_hop {
        NextHop::Destination => format!("fwd {ip} to {ip} daddr device \"{device}\""),
        NextHop::Gateway(gateway) => format!("fwd {ip} to {gateway} device \"{device}\""),
        NextHop::Unknown => "accept".to_owned(),
    };
    // The kernel finds no interface for the host's own addresses, but it does for a network's broadcast address.
    let has_broadcast = to.is_ipv4() && to.prefix() < 31 && *next_hop == NextHop::Destination;
    let unicast = if has_broadcast { "fib daddr type unicast " } else { "" };
    format!("{ip} daddr {to} {ip} {ttl} > 1 {unicast}fib daddr oifname \"{device}\" {verdict}\n")
}

/// Runs a `script` as one transaction.
pub(super) fn apply(script: &str) -> io::Result<()> {
    let mut nft = Command::new("nft");
    nft.args(["-f", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut nft = nft.spawn()?;
    let written = nft.stdin.take().expect("it is piped").write_all(script.as_bytes());
    let output = nft.wait_with_output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => written,
        false => Err(io::Error::other(said.lines().next().unwrap_or_default().to_owned())),
    }
}

/// The tables of `tap` as they are. It is empty if there are none.
pub(crate) fn listing(tap: &str) -> Vec<u8> {
    let of_family = |family: &str| {
        let listed = Command::new("nft").args(["list", "table", family, &name(tap)]).output();
        listed.map(|listed| listed.stdout).unwrap_or_default()
    };
    ["netdev", "inet"].map(of_family).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_ordered_as_the_kernel_chooses_among_them() {
        let json = r#"[{"dst":"default","gateway":"192.0.2.8","metric":9},{"dst":"default","gateway":"192.0.2.7"},
            {"dst":"10.1.0.0/16","via":{"host":"fe80::9"}},{"dst":"192.0.2.0/24"},{"dst":"10.2.0.9","gateway":"192.0.2.6"},
            {"dst":"10.0.0.0/8","gateway":"192.0.2.4"},{"dst":"10.0.0.0/8","gateway":"192.0.2.5"}]"#;
        let routes = parse_routes(json.as_bytes(), false);
        let shown: Vec<String> = routes.iter().map(|it| format!("{} {:?}", it.to, it.next_hop)).collect();
        let expected = [
            "10.2.0.9/32 Gateway(192.0.2.6)",
            "192.0.2.0/24 Destination",
            "10.1.0.0/16 Unknown",
            "10.0.0.0/8 Unknown",
            "10.0.0.0/8 Gateway(192.0.2.5)",
            "0.0.0.0/0 Gateway(192.0.2.7)",
            "0.0.0.0/0 Gateway(192.0.2.8)",
        ];
        assert_eq!(shown, expected);
    }
}
