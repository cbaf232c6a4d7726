//! `quorate tap` and `quorate uplinks`: the TAPs of a node, the host's way to the guest, and from it to its providers. Services run them as
//! root, so that the node needs no privilege.
//!
//! The way has routing tables of its own, which rules lead to. So it does not matter what routing daemons do with the main one: they may
//! have a route over the announcing TAP there, which carries no packets.

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ipnetwork::IpNetwork;
use netbridge::LinkWatch;
use netbridge::discovery::LINK_LOCAL;
use quorate_guest::settings::{Config, Tap, Uplink, routed_prefix};
use quorate_host::failure::{Exit, Failure};
use quorate_host::rights::USER;
use quorate_node::lan::{self, Floating};

use crate::forwarding::{self, Family};
use crate::routes::table;
use crate::{bridged, bypass, sysctl};

/// Place of the providers' rules: before the main table's, which is 32766, and after those that lead to a guest of this host.
const PROVIDERS: &str = "pref 7100";
/// How often the providers' routes are looked at: the kernel forgets them when a link goes down, or loses its address for a moment.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// From what the guest sends to what the kernel allows.
const TAP_MTU_BYTES: RangeInclusive<u32> = 1500..=65_521;

/// The names of the node's TAPs, also of those that only announce.
pub fn names(config: &Config) -> impl Iterator<Item = &String> {
    config
        .taps
        .iter()
        .flat_map(|tap| [&tap.name].into_iter().chain(&tap.announce))
}

pub fn exists(interface: &str) -> bool {
    Path::new("/sys/class/net").join(interface).exists()
}

/// Whether `interface` is a TAP of the services' user.
pub fn is_ours(interface: &str) -> bool {
    let owner = std::fs::read_to_string(Path::new("/sys/class/net").join(interface).join("owner"));
    let user = nix::unistd::User::from_name(USER).ok().flatten();
    owner
        .ok()
        .zip(user)
        .is_some_and(|(owner, user)| owner.trim() == user.uid.to_string())
}

fn make(name: &str) -> Result<(), Failure> {
    if !exists(name) {
        ip(&format!("tuntap add dev {name} mode tap user {USER} group {USER}"))?;
    }
    start(name)
}

/// Makes those of the NICs that the guest is about to get. They lead nowhere until the node uses them.
pub(crate) fn prepare(proposed: &Config, present: &Config) -> Result<(), Failure> {
    proposed
        .usual_further_taps()
        .filter(|tap| !present.taps.contains(tap))
        .try_for_each(|tap| {
            tap.announce.iter().chain([&tap.name]).try_for_each(|name| make(name))?;
            join_bridge(tap)
        })
}

pub fn create(config: &Config) -> Result<(), Failure> {
    names(config).try_for_each(|name| make(name))?;
    for (nic, nat) in config.cluster.translated() {
        let prefix = routed_prefix(nat, &config.cluster.networks[nic].options).map(IpNetwork::V6);
        let mut all = lan::external(config, nic)
            .into_iter()
            .map(IpNetwork::from)
            .chain(prefix);
        all.try_for_each(|to| lead_to_guest(&config.taps[nic].name, to, false))?;
    }
    // The bridge may come later than the network: `quorate lan` tries again.
    config
        .taps
        .iter()
        .filter_map(|tap| join_bridge(tap).err())
        .for_each(|failure| warn(&failure));
    lan::floating(config)
        .iter()
        .for_each(|floating| step_aside(config, floating));
    Ok(())
}

/// Removes what the services have set up.
pub fn remove(config: &Config) -> Result<(), Failure> {
    for uplink in &config.uplinks {
        for address in &uplink.external {
            lead("-4", &format!("from {address}/32"), None, PROVIDERS)?;
        }
        let table = table_of(uplink);
        if !lists(&format!("-4 rule show table {table}")) {
            clear_table(table);
        }
    }
    names(config).try_for_each(|name| remove_one(name))
}

/// Removes a TAP and all rules for it, also those of addresses that the settings do not name any more.
pub fn remove_one(tap: &str) -> Result<(), Failure> {
    let _ = bypass::apply(tap, ""); // a host without nft has no such table
    bridged::forget(tap);
    clear_table(table(tap));
    forwarding::turn_off_unused()?;
    // A machine may be named like one of the host's own interfaces.
    match Path::new("/sys/class/net").join(tap).join("tun_flags").exists() {
        true => ip(&format!("link del dev {tap}")),
        false => Ok(()),
    }
}

fn clear_table(table: u32) {
    while ip(&format!("-4 rule del fwmark {table}")).is_ok() {}
    for family in ["-4", "-6"] {
        while ip(&format!("{family} rule del table {table}")).is_ok() {}
        let _ = ip(&format!("{family} route flush table {table}")); // it never had a route
    }
}

/// Puts a TAP into its bridge, if it has one and is not there.
pub(crate) fn join_bridge(tap: &Tap) -> Result<(), Failure> {
    let (name, Some(bridge)) = (&tap.name, &tap.bridge) else {
        return Ok(());
    };
    let Ok(index) = nix::net::if_::if_nametoindex(bridge.as_str()) else {
        let what = format!("the bridge {bridge} does not exist, so the TAP {name} cannot join it");
        let fix = "create it in the host's network settings, or name another one as `bridge` in [tap] of node.toml";
        return Err(Failure::new(Exit::Config, what, fix));
    };
    if LinkWatch::new().and_then(|watch| watch.bridge_of(name)).ok() == Some(Some(index)) {
        return Ok(());
    }
    // A bridge takes the lowest MTU of its ports.
    if let Ok(mtu_bytes) = LinkWatch::new().and_then(|watch| watch.mtu_bytes(bridge)) {
        let mtu_bytes = mtu_bytes.clamp(*TAP_MTU_BYTES.start(), *TAP_MTU_BYTES.end());
        ip(&format!("link set dev {name} mtu {mtu_bytes}"))?;
    }
    // A bridge without an address of its own takes the lowest one of its ports: the host must not get the TAP's.
    let [_, a, b, c, d, e] = tap.mac.0;
    ip(&format!(
        "link set dev {name} address {} master {bridge}",
        netbridge::Mac([0xfe, a, b, c, d, e])
    ))?;
    // The guest's multicast memberships were reported through the node that was the speaker then.
    ip(&format!("link set dev {name} type bridge_slave mcast_router 2")).unwrap_or_else(|failure| warn(&failure));
    Ok(())
}

/// While the TAP has no carrier, the host finds a floating address on its network, like every neighbour.
pub(crate) fn step_aside(config: &Config, floating: &Floating) {
    let tap = &config.taps[floating.nic].name;
    // rp_filter then sees the marks of the bypass. The interface may be gone.
    let _ = sysctl::write(
        format!("/proc/sys/net/ipv4/conf/{}/src_valid_mark", floating.interface.name),
        "1",
    );
    for family in ["ipv4", "ipv6"] {
        // The host may have no IPv6, or no TAP yet.
        let _ = sysctl::write(
            format!("/proc/sys/net/{family}/conf/{tap}/ignore_routes_with_linkdown"),
            "1",
        );
    }
}

/// The host's way `to` addresses of one of the guest's network cards.
pub(crate) fn lead_to_guest(tap: &str, to: IpNetwork, remove: bool) -> Result<(), Failure> {
    let (table, family) = (table(tap), if to.is_ipv4() { "-4" } else { "-6" });
    let packets = format!("to {to}");
    if remove {
        let _ = ip(&format!("{family} route del {to} table {table}")); // it has gone with the TAP's link
        return lead(family, &packets, None, "");
    }
    // What comes from a port of a bridge is the bridge's, so a route through the port finds no neighbour.
    let way = match lan::bridge_of(tap) {
        Some(bridge) => format!("dev {bridge}"),
        None if to.is_ipv4() => format!("dev {tap}"),
        None => format!("via {LINK_LOCAL} dev {tap}"),
    };
    let led = ip(&format!("{family} route replace {to} {way} table {table}"))
        .and_then(|()| lead(family, &packets, Some(table), ""));
    if to.is_ipv4() {
        // A strict rp_filter must expect the guest's packets from the speaker's host, too. The bypass gives them this mark.
        let expect = |()| {
            ip(&format!(
                "-4 rule add {packets} fwmark {table} lookup main protocol kernel"
            ))
        };
        return led.and_then(expect).and_then(|()| forwarding::turn_on(Family::Ipv4));
    }
    // A host without IPv6 serves the rest.
    led.and_then(|()| forward_ipv6())
        .unwrap_or_else(|failure| warn(&failure));
    Ok(())
}

fn forward_ipv6() -> Result<(), Failure> {
    keep_learning_routes();
    make_room_for_neighbours();
    forwarding::turn_on(Family::Ipv6)
}

fn start(tap: &str) -> Result<(), Failure> {
    // Nobody else is on the link: a second of looking for somebody with its address would hold up the first packets.
    for (key, value) in [("disable_ipv6", "0"), ("accept_dad", "0")] {
        let _ = sysctl::write(format!("/proc/sys/net/ipv6/conf/{tap}/{key}"), value); // a host without IPv6
    }
    ip(&format!("link set dev {tap} up"))
}

/// `quorate uplinks`: packets from a provider's addresses leave through it, as long as this runs. Ends where there is none.
pub fn uplinks(config: &Config) -> Result<(), Failure> {
    for (_, nat) in config.cluster.translated() {
        // Also of a provider that was taken out of the settings.
        let all = nat.external.iter().map(|address| format!("from {address}/32"));
        all.into_iter()
            .try_for_each(|from| lead("-4", &from, None, PROVIDERS))?;
    }
    let mut well = vec![true; config.uplinks.len()];
    while !config.uplinks.is_empty() {
        for (uplink, well) in config.uplinks.iter().zip(&mut well) {
            let Uplink { link, gateway, .. } = uplink;
            let table = table_of(uplink);
            let mut rules = uplink.external.iter().map(|address| format!("from {address}/32"));
            let led = rules.try_for_each(|from| match lists(&format!("-4 rule show {from} table {table}")) {
                true => Ok(()),
                false => lead("-4", &from, Some(table), PROVIDERS),
            });
            let done = led.and(ip_or(
                &format!("route replace default via {gateway} dev {link} table {table} proto kernel"),
                "check `link` and `gateway` of this [[uplink]] in node.toml: the link must be up, with the gateway in its network",
            ));
            if let Err(failure) = &done
                && *well
            {
                warn(failure);
            }
            *well = done.is_ok();
        }
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(())
}

/// The same for the same provider, whichever machine asks for it.
fn table_of(uplink: &Uplink) -> u32 {
    table(&format!("{} {}", uplink.link, uplink.gateway))
}

pub(crate) fn warn(failure: &Failure) {
    tracing::warn!("{failure}");
}

/// Leads packets to this table only, or to none. The rule says that the kernel made it, or systemd-networkd would remove it. Without a
/// `place` it comes before all others, also before those of a VPN that takes everything.
fn lead(family: &str, packets: &str, table: Option<u32>, place: &str) -> Result<(), Failure> {
    while ip(&format!("{family} rule del {packets} protocol kernel")).is_ok() {}
    match table {
        None => Ok(()),
        Some(table) => ip(format!("{family} rule add {packets} lookup {table} protocol kernel {place}").trim_end()),
    }
}

/// A host that begins to forward IPv6 stops learning its own address and routes from its router, unless it is told to go on. One that
/// forwards already must not begin to.
fn keep_learning_routes() {
    let links = std::fs::read_dir("/proc/sys/net/ipv6/conf");
    for link in links.into_iter().flatten().flatten() {
        let is = |key: &str, wanted: &str| {
            let value = std::fs::read_to_string(link.path().join(key));
            value.is_ok_and(|value| value.trim() == wanted)
        };
        let one_link = !["all", "default"].iter().any(|name| link.file_name() == *name);
        if one_link && is("accept_ra", "1") && is("forwarding", "0") {
            let _ = std::fs::write(link.path().join("accept_ra"), "2"); // the link is gone
        }
    }
}

/// Who is scanned through a host makes its kernel look for each address: some 3 s of what a node lets pass find room.
fn make_room_for_neighbours() {
    for (limit, entries) in [
        ("gc_thresh3", "262144"),
        ("gc_thresh2", "65536"),
        ("gc_thresh1", "16384"),
    ] {
        // Only a host has these, not a container.
        let _ = std::fs::write(format!("/proc/sys/net/ipv6/neigh/default/{limit}"), entries);
    }
}

/// Whether ip(8) prints anything for these words.
pub(crate) fn lists(words: &str) -> bool {
    let listed = Command::new("ip").args(words.split(' ')).output();
    listed.is_ok_and(|listed| !listed.stdout.is_empty())
}

/// Runs ip(8) with these words.
fn ip(words: &str) -> Result<(), Failure> {
    ip_or(
        words,
        "check that the module tun is loaded, and that a container has CAP_NET_ADMIN",
    )
}

/// The same, with what helps if it fails although root runs it.
fn ip_or(words: &str, fix_for_root: &str) -> Result<(), Failure> {
    let failed = |what: &str, fix| Failure::new(Exit::Permission, format!("`ip {words}`: {}", what.trim()), fix);
    match Command::new("ip").args(words.split(' ')).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let said = String::from_utf8_lossy(&output.stderr);
            let fix = match nix::unistd::geteuid().is_root() {
                _ if said.contains("busy") => "stop the node that uses this TAP first",
                _ if said.contains("invalid user") || said.contains("invalid group") => {
                    "create the node's user, as the package does: useradd --system --user-group quorate"
                }
                true => fix_for_root,
                false => "run it as root, with the module tun loaded",
            };
            Err(failed(&said, fix))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(failed("it is missing", "install iproute2")),
        Err(error) => Err(Failure::io(&error, format!("`ip {words}`: {error}"), "")),
    }
}
