//! The host's main routing table and its providers, as far as the bypass and the probes need them.

use std::collections::BTreeSet;
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr};
use std::process::{Command, Stdio};

use ipnetwork::IpNetwork;
use nix::net::if_::if_nametoindex;
use quorate_guest::settings::Uplink;
use serde::Deserialize;

/// Some thousand routes. A host with more is a router itself.
const LISTING_BYTES_MAX: u64 = 512 << 10;
/// The first byte of the numbers of our tables.
const TABLES: u32 = 0x0100_0000;

/// One next hop of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Route {
    /// It holds only for this source, as a provider's does.
    pub from: Option<Ipv4Addr>,
    pub to: IpNetwork,
    pub interface: String,
    pub gateway: Option<IpAddr>,
    /// Packets simply go to the gateway, or without one to their destination. Otherwise only the kernel knows what to do.
    pub is_plain: bool,
}

/// A route, or one of its next hops, as `ip -json` shows it.
#[derive(Deserialize)]
struct Listed {
    #[serde(default)]
    dst: String,
    dev: Option<String>,
    gateway: Option<IpAddr>,
    #[serde(default)]
    metric: u64,
    #[serde(rename = "type")]
    kind: Option<String>,
    via: Option<serde_json::Value>,
    #[serde(default)]
    nexthops: Vec<Listed>,
    encap: Option<serde_json::Value>,
}

/// Those through `providers` first, and then the most specific. `None`: there are too many.
pub(super) fn all(providers: &[Uplink]) -> Option<Vec<Route>> {
    let mut first = Vec::new();
    for provider in providers {
        first.extend(provider.external.iter().map(|address| Route {
            from: Some(*address),
            to: IpNetwork::new(Ipv4Addr::UNSPECIFIED.into(), 0).expect("the prefix fits"),
            interface: provider.link.clone(),
            gateway: Some(provider.gateway.into()),
            is_plain: true,
        }));
    }
    Some([first, list("-4")?, list("-6")?].concat())
}

/// That of the first default route of IPv4.
pub fn default_interface() -> Option<String> {
    let route = list("-4")?.into_iter().find(|route| route.to.prefix() == 0);
    route.map(|route| route.interface)
}

/// A route of the host to a guest of any machine.
pub(crate) struct ToGuest {
    pub to: IpNetwork,
    /// Its index, since nft cannot quote every name.
    pub interface: u32,
    /// Otherwise it is the bridge that the TAP is in.
    pub is_tap: bool,
}

/// All of them. Each has a rule that leads to its table.
pub(crate) fn to_guests() -> Vec<ToGuest> {
    #[derive(Deserialize)]
    struct Rule {
        dst: Option<IpAddr>,
        table: Option<String>,
    }
    let mut all = Vec::new();
    for family in ["-4", "-6"] {
        let rules = printed(&[family, "-json", "rule", "show"]).unwrap_or_default();
        let rules = serde_json::from_slice::<Vec<Rule>>(&rules).unwrap_or_default();
        let tables = rules
            .iter()
            .filter_map(|it| it.dst.and(it.table.as_ref()?.parse::<u32>().ok()));
        for number in BTreeSet::from_iter(tables.filter(|it| it >> 24 == TABLES >> 24)) {
            let routes = printed(&[family, "-json", "route", "show", "table", &number.to_string()]);
            let routes = parse(&routes.unwrap_or_default(), family == "-6");
            all.extend(routes.into_iter().filter_map(|Route { to, interface, .. }| {
                let (is_tap, interface) = (table(&interface) == number, if_nametoindex(&*interface).ok()?);
                Some(ToGuest { to, interface, is_tap })
            }));
        }
    }
    all
}

/// The number of a routing table that nobody else has: people number theirs up to 255.
pub(crate) fn table(purpose: &str) -> u32 {
    let hash = *blake3::hash(purpose.as_bytes()).as_bytes();
    TABLES | u32::from_be_bytes([0, hash[0], hash[1], hash[2]])
}

fn list(family: &str) -> Option<Vec<Route>> {
    printed(&[family, "-json", "route", "show"]).map(|json| parse(&json, family == "-6"))
}

/// What ip(8) prints for these `words`. `None`: it is too much.
fn printed(words: &[&str]) -> Option<Vec<u8>> {
    let mut ip = Command::new("ip");
    ip.args(words).stderr(Stdio::null());
    let (mut ip, mut json) = (ip.stdout(Stdio::piped()).spawn().ok()?, Vec::new());
    let read = ip.stdout.take()?.take(LISTING_BYTES_MAX).read_to_end(&mut json);
    let _ = ip.wait(); // its pipe is closed, so it ends
    ((read.ok()? as u64) < LISTING_BYTES_MAX).then_some(json)
}

fn parse(json: &[u8], is_ipv6: bool) -> Vec<Route> {
    let mut routes = Vec::new();
    for listed in serde_json::from_slice::<Vec<Listed>>(json).unwrap_or_default() {
        let to = match listed.dst.as_str() {
            "default" if is_ipv6 => "::/0",
            "default" => "0.0.0.0/0",
            to => to,
        };
        let Ok(to) = to.parse::<IpNetwork>() else { continue };
        for hop in [&listed].into_iter().chain(&listed.nexthops) {
            let Some(interface) = hop.dev.clone() else { continue };
            let route = Route {
                from: None,
                to,
                interface,
                gateway: hop.gateway,
                is_plain: listed.kind.is_none() && hop.via.is_none() && hop.encap.is_none(),
            };
            routes.push((
                (u8::MAX - to.prefix(), listed.metric, to, route.interface.clone()),
                route,
            ));
        }
    }
    routes.sort_by(|one, other| one.0.cmp(&other.0));
    // Of two routers of equal rank on one interface, only the kernel knows which one is alive.
    for at in 1..routes.len() {
        routes[at - 1].1.is_plain &= routes[at].0 != routes[at - 1].0;
    }
    routes.into_iter().map(|(_, route)| route).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_ordered_as_the_kernel_chooses_among_them() {
        let json = r#"[{"dst":"default","gateway":"192.0.2.8","dev":"a","metric":9},
            {"dst":"default","nexthops":[{"gateway":"192.0.2.7","dev":"a"},{"gateway":"198.51.100.7","dev":"b"}]},
            {"dst":"10.1.0.0/16","via":{"host":"fe80::9"},"dev":"a"},{"dst":"192.0.2.0/24","dev":"a"},
            {"dst":"10.2.0.9","gateway":"192.0.2.6","dev":"a"},{"type":"blackhole","dst":"10.3.0.0/16"},
            {"dst":"10.0.0.0/8","gateway":"192.0.2.4","dev":"a"},{"dst":"10.0.0.0/8","gateway":"192.0.2.5","dev":"a"}]"#;
        let show = |it: &Route| format!("{} {} {:?} {}", it.to, it.interface, it.gateway, it.is_plain);
        let shown: Vec<String> = parse(json.as_bytes(), false).iter().map(show).collect();
        let expected = [
            "10.2.0.9/32 a Some(192.0.2.6) true",
            "192.0.2.0/24 a None true",
            "10.1.0.0/16 a None false",
            "10.0.0.0/8 a Some(192.0.2.4) false",
            "10.0.0.0/8 a Some(192.0.2.5) true",
            "0.0.0.0/0 a Some(192.0.2.7) true",
            "0.0.0.0/0 b Some(198.51.100.7) true",
            "0.0.0.0/0 a Some(192.0.2.8) true",
        ];
        assert_eq!(shown, expected);
    }
}
