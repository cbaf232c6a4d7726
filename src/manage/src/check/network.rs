//! The host's TAPs and uplinks, and its routes to the guest.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Command;

use crate::install::USER;
use netbridge::LinkWatch;
use nix::unistd::{Uid, User};
use quorate_guest::settings::{Config, Mode, routed_prefix};
use quorate_node::admin::Status;
use quorate_node::lan;
use quorate_root::forwarding::{self, Family, Forwards};
use quorate_store::{Finding, Verdict};

use super::{output, segment};

/// The TAPs, their bridges, and the uplinks.
pub(super) fn interfaces(config: &Config) -> Vec<Finding> {
    let machine = &config.cluster.machine;
    let mut findings: Vec<Finding> = quorate_root::tap::names(config)
        .map(|name| tap(machine, name))
        .collect();
    if let Ok(watch) = LinkWatch::new() {
        let nics = config.taps.iter().zip(&config.cluster.networks);
        let transparent = nics.filter(|(_, network)| network.mode == Mode::L2);
        findings.extend(transparent.map(|(tap, _)| segment::bridge(machine, tap, &watch)));
        for link in config.taps.iter().flat_map(|tap| &tap.watch_links) {
            let about = format!("uplink {link}");
            findings.push(match watch.is_up(link) {
                Ok(true) => Finding::good(&about, "has a carrier"),
                Ok(false) => Finding::new(
                    &about,
                    "has no carrier",
                    Verdict::Wrong,
                    "check the cable and the switch, or run `ip link set dev UPLINK up`",
                ),
                Err(error) => Finding::new(
                    &about,
                    error.to_string(),
                    Verdict::Wrong,
                    "correct tap.watch_links in node.toml",
                ),
            });
        }
    }
    findings
}

/// How clients find this host, and how their packets get from there to the guest.
pub(super) fn ways_to_guest(config: &Config, status: Option<&Status>) -> Vec<Finding> {
    let machine = &config.cluster.machine;
    let (mut findings, floating) = (Vec::new(), lan::floating(config));
    for (nic, nat) in config.cluster.translated() {
        let (tap, options) = (&config.taps[nic].name, &config.cluster.networks[nic].options);
        if lan::is_bridged(tap) {
            findings.push(Finding::good(
                &format!("bridge of {tap}"),
                "the nodes themselves answer ARP on the bridge",
            ));
            continue;
        }
        let has_carrier = LinkWatch::new().and_then(|watch| watch.is_up(tap)).unwrap_or(false);
        for address in lan::external(config, nic) {
            let floats = floating
                .iter()
                .find(|floating| floating.claim.addresses.contains(&address));
            // Without a carrier, the host takes a floating address for a neighbour's.
            findings.extend((floats.is_none() || has_carrier).then(|| route(machine, address, tap)));
            findings.extend(match (floats, address) {
                (Some(floating), _) => Some(segment::floating(config, floating, address, status)),
                (None, IpAddr::V4(address)) => Some(announcement(address)),
                (None, IpAddr::V6(_)) => None,
            });
        }
        let is_near = |address: IpAddr| {
            lan::interfaces()
                .iter()
                .any(|own| own.name != *tap && own.is_near(address))
        };
        if let Some(prefix) = routed_prefix(nat, options).filter(|prefix| is_near(prefix.ip().into())) {
            let found = "is this host's own network, but the guest claims every address of a prefix";
            let remedy = "remove `prefix`, and add one free address of this network to `external`";
            findings.push(Finding::new(&format!("prefix {prefix}"), found, Verdict::Wrong, remedy));
        }
    }
    if !(0..config.taps.len()).any(|nic| lan::external(config, nic).iter().any(IpAddr::is_ipv4)) {
        return findings;
    }
    let (found, verdict) = match Family::Ipv4.forwards() {
        Forwards::Nothing => ("does not forward packets", Verdict::Wrong),
        Forwards::ForGuests if forwarding::is_filtered() => ("forwards only the guests' packets", Verdict::Good),
        Forwards::ForGuests => ("forwards all packets, because quorate's filter is gone", Verdict::Wrong),
        Forwards::Everything => ("forwards all packets, as its own settings say", Verdict::Good),
    };
    let remedy = format!("`systemctl reload quorate-tap@{machine}`");
    findings.push(Finding::new("this host", found, verdict, &remedy));
    findings
}

fn tap(machine: &str, name: &str) -> Finding {
    let about = format!("TAP {name}");
    let read = |what: &str| std::fs::read_to_string(Path::new("/sys/class/net").join(name).join(what)).ok();
    let Some(owner) = read("owner") else {
        let found = if read("ifindex").is_some() {
            "is not a TAP"
        } else {
            "does not exist"
        };
        return Finding::new(
            &about,
            found,
            Verdict::Wrong,
            &format!("`systemctl reload quorate-tap@{machine}` creates the TAP"),
        );
    };
    if LinkWatch::new().is_ok_and(|watch| !watch.is_enabled(name)) {
        let remedy = &format!("`systemctl reload quorate-tap@{machine}` brings the TAP up");
        return Finding::new(&about, "is down", Verdict::Wrong, remedy);
    }
    let owner = owner.trim().parse().ok().map(Uid::from_raw);
    let owner = owner
        .and_then(|owner| User::from_uid(owner).ok().flatten())
        .map(|user| user.name);
    match owner {
        Some(owner) if owner == USER => Finding::good(&about, "exists"),
        other => {
            let found = format!("belongs to {}", other.unwrap_or_else(|| "nobody".to_owned()));
            Finding::new(
                &about,
                found,
                Verdict::Look,
                "the TAP must belong to the user that runs the node",
            )
        }
    }
}

/// Whether the host's kernel sends packets for the guest to its TAP.
fn route(machine: &str, address: IpAddr, tap: &str) -> Finding {
    let about = format!("route to {address}");
    let output = Command::new("ip").args(["route", "get", &address.to_string()]).output();
    let found = output.map(|output| {
        String::from_utf8_lossy(&output.stdout)
            .lines()
            .next()
            .unwrap_or_default()
            .trim()
            .to_owned()
    });
    match found {
        Ok(route) if route.contains(&format!("dev {tap} ")) => Finding::good(&about, format!("through {tap}")),
        Ok(route) => Finding::new(
            &about,
            route,
            Verdict::Wrong,
            &format!("`systemctl reload quorate-tap@{machine}` sets the route"),
        ),
        Err(error) => Finding::new(&about, format!("ip: {error}"), Verdict::Unknown, "install iproute2"),
    }
}

/// Whether the routing daemon of this host tells routers of `address`.
fn announcement(address: Ipv4Addr) -> Finding {
    let about = format!("announcement of {address}");
    let told = told_by_bird(address).map(|told| ("BIRD", told));
    let Some((daemon, told)) = told.or_else(|| Some(("FRR", told_by_frr(address)?))) else {
        let found = "the address is in no network of this host, and neither BIRD nor FRR answers here";
        let remedy = "start your routing daemon, or route the address to the hosts in another way; or choose a free address of the hosts' own network";
        return Finding::new(&about, found, Verdict::Look, remedy);
    };
    match told.as_slice() {
        [] => Finding::new(
            &about,
            format!("{daemon} does not announce {address}/32"),
            Verdict::Look,
            "normal while this node is out of service; otherwise compare your settings with /usr/share/doc/quorate/examples",
        ),
        told => Finding::good(&about, format!("{daemon} announces the address to {}", told.join(", "))),
    }
}

/// Its protocols that export a route to `address`.
fn told_by_bird(address: Ipv4Addr) -> Option<Vec<String>> {
    let protocols = output("birdc", &["-r", "show", "protocols"])?;
    // NAME PROTO TABLE STATE ...: those that talk to others have no table of their own
    let speaks = |line: &str| {
        let mut words = line.split_whitespace();
        let name = words.next()?;
        let speaks = ["BGP", "OSPF", "RIP", "Babel"].contains(&words.next()?);
        speaks.then(|| name.to_owned())
    };
    let protocols: Vec<String> = protocols.lines().filter_map(speaks).collect();
    let exports = |name: &String| {
        let routes = output("birdc", &["-r", "show", "route", "export", name]).unwrap_or_default();
        let network = format!("{address}/32");
        routes
            .lines()
            .any(|line| line.split_whitespace().next() == Some(&network))
    };
    (!protocols.is_empty()).then(|| protocols.into_iter().filter(exports).collect())
}

/// Its BGP neighbours that were told of `address`.
fn told_by_frr(address: Ipv4Addr) -> Option<Vec<String>> {
    let question = format!("show bgp ipv4 unicast {address}/32 json");
    let answer: serde_json::Value = serde_json::from_str(&output("vtysh", &["-c", &question])?).ok()?;
    let told = answer["advertisedTo"].as_object();
    Some(told.into_iter().flat_map(|told| told.keys().cloned()).collect())
}
