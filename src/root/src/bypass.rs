//! Lets the packets of a translated guest pass the host's firewall by, as if the guest were a computer on the hosts' network.
//!
//! Connection tracking sees only a part of a connection that moves between hosts, and no rule of ours can overrule another table's
//! `drop`. So a table of nftables takes these packets at the interface where they arrive, before both, and sends them out at the other.
//! It takes only what the kernel would route that way itself. All else is forwarded as usual: packets of other interfaces, those that
//! need an ICMP error, and all of them if the table is missing. The same table leads the probes of anycast to the TAP.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

use ipnetwork::IpNetwork;
use netbridge::discovery::LINK_LOCAL;
use netbridge::probe::MAGIC;
use quorate_node::lan::Router;

use super::nft;
use super::routes::Route;
use super::routes::table;
use super::ways::Ways;

/// The longest packet that the guest takes or sends.
const MTU_BYTES: u32 = 1500;
/// Connection tracking reassembles fragments at -400.
const BEFORE_REASSEMBLY: i32 = -450;
/// How the names of the chains for probes begin.
const PROBES: &str = "probes";
const FAMILIES: [&str; 3] = ["netdev", "inet", "bridge"];

/// The name of the tables of `tap`.
pub fn name(tap: &str) -> String {
    format!("quorate_{:x}", table(tap))
}

/// The commands for nft(8) that make the tables of `tap`. It is empty if it needs none.
pub(super) fn script(tap: &str, ways: &Ways) -> String {
    let [mut probes, mut inbound] = [(); 2].map(|()| BTreeMap::<&str, String>::new());
    let (mut outbound, mut untracked) = (String::new(), String::new());
    if let Some((guest, tag)) = ways.probed {
        let [magic, tag] = [&MAGIC[..], &tag].map(hex::encode);
        for Router {
            interface,
            own,
            address,
            ..
        } in &ways.routers
        {
            let _ = writeln!(
                probes.entry(&interface.name).or_default(),
                "ip saddr {own} ip daddr {own} ip protocol icmp @th,64,64 0x{magic} @th,128,48 0x{tag} \
                 ip saddr set {address} ip daddr set {guest}"
            );
        }
    }
    for (interface, routes) in &ways.bypassed {
        for &to in &ways.guest {
            let route = Route {
                from: None,
                to,
                interface: tap.to_owned(),
                gateway: to.is_ipv6().then_some(LINK_LOCAL.into()),
                is_plain: true,
            };
            *inbound.entry(interface).or_default() += &rule(&route);
            // With br_netfilter, a bridge shows its packets to connection tracking before they get here.
            let _ = writeln!(untracked, "iifname \"{interface}\" {} daddr {to} notrack", family(to).0);
            if to.is_ipv4() {
                let _ = writeln!(
                    untracked,
                    "iifname \"{interface}\" ip saddr {to} fib daddr type local meta mark 0 meta mark set {}",
                    table(tap)
                );
            }
        }
        outbound.extend(routes.iter().map(rule));
    }
    if inbound.is_empty() && probes.is_empty() {
        return String::new();
    }
    let name = name(tap);
    // Filters of the host's own on the same hook come in between: they see a probe as a client's packet, and go before the bypass.
    let probes = probes.into_iter().map(|it| (PROBES, -1000, it));
    let inbound = inbound.into_iter().map(|it| ("to_guest", 1000, it));
    let mut chains = String::new();
    let all = probes.chain(inbound).chain([("from_guest", 1000, (tap, outbound))]);
    for (number, (job, priority, (device, rules))) in all.enumerate() {
        let _ = write!(
            chains,
            "chain {job}_{number} {{\ntype filter hook ingress device \"{device}\" priority {priority}\n\
             meta pkttype != host accept\nvlan id != 0 accept\n\
             meta length > {MTU_BYTES} meta l4proto != tcp accept\n{rules}}}\n"
        );
    }
    format!(
        "table netdev {name} {{\n{chains}}}\ntable inet {name} {{\nchain untracked {{\n\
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

fn rule(route: &Route) -> String {
    let (to, device) = (route.to, &route.interface);
    let (ip, ttl) = family(to);
    let verdict = match route.gateway {
        _ if !route.is_plain => "accept".to_owned(),
        None => format!("fwd {ip} to {ip} daddr device \"{device}\""),
        Some(gateway) => format!("fwd {ip} to {gateway} device \"{device}\""),
    };
    // The kernel finds no interface for the host's own addresses, but it does for a network's broadcast address.
    let has_broadcast = to.is_ipv4() && to.prefix() < 31 && route.gateway.is_none();
    let unicast = if has_broadcast { "fib daddr type unicast " } else { "" };
    let from = route.from.map(|from| format!("ip saddr {from} ")).unwrap_or_default();
    format!("{from}{ip} daddr {to} {ip} {ttl} > 1 {unicast}fib daddr oifname \"{device}\" {verdict}\n")
}

/// Replaces the tables of `tap` by those of a `script`, in one transaction.
pub(super) fn apply(tap: &str, script: &str) -> io::Result<()> {
    // A kernel may lack a family.
    let present = FAMILIES.into_iter().filter(|family| !list(family, tap).is_empty());
    let removal = present.map(|family| format!("delete table {family} {}\n", name(tap)));
    nft::run(&(removal.collect::<String>() + script))
}

/// The tables of `tap` as they are. It is empty if there are none.
pub(super) fn listing(tap: &str) -> Vec<u8> {
    FAMILIES.map(|family| list(family, tap)).concat()
}

fn list(family: &str, tap: &str) -> Vec<u8> {
    nft::list(family, &name(tap))
}

/// Whether they take any of the guest's packets.
pub fn is_in_force(tap: &str) -> bool {
    String::from_utf8_lossy(&listing(tap)).contains(" fwd ")
}

/// Whether they lead the probes of anycast to the TAP.
pub fn leads_probes(tap: &str) -> bool {
    String::from_utf8_lossy(&list("netdev", tap)).contains(&format!("chain {PROBES}"))
}
