//! What changes in the settings of a machine that is restored into another subnet, or as a copy beside the original.
//!
//! A copy shares nothing with the original that the world can see: no store, key, port, address, prefix or bridge. Its guest does not
//! know that it is one, and would send the original's mail again. So it may only answer.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::Path;

use ipnetwork::IpNetwork;
use quorate_guest::settings::{Cluster, Mac, all_external, read_table};
use quorate_node::lan::interfaces;
use toml::{Table, Value};

use crate::init::network::{address, check_bridge, check_free, tell_of_anycast};
use crate::install::{InstallError, Prepared, SETTINGS, at, replace_file};
use crate::neighbours::{self, Claims};
use crate::report::{ask, note};
use crate::{Exit, Failure};

/// A copy's only node.
const NODE: &str = "copy";
/// It listens on loopback, at one of these ports: above those of usual nodes and members.
const PORTS: Range<u16> = 7500..7756;
/// An address that shares so many bits with a host's was in that host's subnet.
const SUBNET_BITS: u8 = 24;

/// Another name, and other addresses.
#[derive(Default)]
pub struct Elsewhere {
    pub copy: Option<String>,
    pub external: Vec<IpAddr>,
    pub bridge: Vec<String>,
}

fn refusal(what: impl std::fmt::Display, fix: &str) -> Failure {
    Failure::unchanged(Exit::Usage, what, fix)
}

/// The tables `[key]` or `[[key]]`.
pub(super) fn tables<'a>(settings: &'a mut Table, key: &str) -> impl Iterator<Item = &'a mut Table> + use<'a> {
    let all = match settings.get_mut(key) {
        Some(Value::Array(all)) => all.as_mut_slice(),
        one => one.map(std::slice::from_mut).unwrap_or_default(),
    };
    all.iter_mut().filter_map(Value::as_table_mut)
}

pub(super) fn is_removed(node: &Table) -> bool {
    node.get("removed") == Some(&Value::Boolean(true))
}

fn texts<T: ToString>(all: &[T]) -> Value {
    Vec::from_iter(all.iter().map(T::to_string)).into()
}

/// Of each translated NIC, with its number.
fn addresses(cluster: &Cluster) -> Vec<(usize, Vec<IpAddr>)> {
    let of_nic = |(nic, nat): (usize, _)| (nic, all_external(nat, &cluster.networks[nic].options));
    cluster.translated().map(of_nic).collect()
}

fn all_addresses(cluster: &Cluster) -> Vec<IpAddr> {
    addresses(cluster).into_iter().flat_map(|(_, all)| all).collect()
}

impl Elsewhere {
    /// The name of the restored machine, if the backup is of this `original`.
    pub(super) fn machine<'a>(&'a self, original: &'a String) -> Result<&'a String, Failure> {
        match &self.copy {
            Some(name) if name == original => Err(refusal(
                format!("--name {name} is the name of the original"),
                "choose another name for a copy, or leave --name out to replace the original",
            )),
            name => Ok(name.as_ref().unwrap_or(original)),
        }
    }

    /// An interrupted command has written the settings of `cluster`, which stay.
    pub(super) fn check_begun(&self, cluster: &Cluster) -> Result<(), Failure> {
        let other = self.external.iter().find(|it| !all_addresses(cluster).contains(it));
        other.map_or(Ok(()), |address| {
            let fix = format!(
                "repeat that command, or begin anew after `quorate destroy {}`",
                cluster.machine
            );
            Err(refusal(
                format!("an interrupted restore has begun without the address {address}"),
                &fix,
            ))
        })
    }

    /// Makes `settings`, which are those of `original`, the ones of a copy called `machine`. Returns its node.
    pub(super) fn make_copy(
        &self,
        settings: &mut Table,
        original: &Cluster,
        machine: &str,
    ) -> Result<(String, SocketAddr), Failure> {
        if let Some(directory) = Some(Path::new(SETTINGS).join(machine)).filter(|it| it.exists()) {
            return Err(InstallError::Exists(directory).into());
        }
        if let Some(address) = self.external.iter().find(|it| all_addresses(original).contains(it)) {
            return Err(refusal(
                format!("--external {address} is an address of the original"),
                "choose a free one",
            ));
        }
        self.check_bridges(original)?;
        let hosts: Vec<IpAddr> = peers(settings);
        readdress(settings, original, &self.external, &hosts)?;
        keep_identity(settings, original);
        let mut bridges = self.bridge.iter();
        for (table, network) in tables(settings, "network").zip(&original.networks) {
            // Name servers can always be reached, and some take updates.
            table.retain(|key, _| !["prefix", "dns"].contains(&key));
            let bridge = network.translation().is_none().then(|| bridges.next()).flatten();
            table.extend(bridge.map(|name| ("bridge".to_owned(), name.as_str().into())));
        }
        let peer = free_peer(machine);
        let peer = peer.ok_or_else(|| {
            refusal(
                format!("no port of {PORTS:?} is free on loopback"),
                "destroy other copies",
            )
        })?;
        let node = Table::from_iter([
            ("name".to_owned(), NODE.into()),
            ("peer".to_owned(), peer.to_string().into()),
        ]);
        settings.retain(|key, _| !["operator", "web"].contains(&key));
        settings.extend([
            ("machine".to_owned(), machine.into()),
            ("node".to_owned(), vec![node].into()),
        ]);
        Ok((NODE.to_owned(), peer))
    }

    /// A bridged guest has the original's MAC address and IP address, so it must not meet that one's network.
    fn check_bridges(&self, original: &Cluster) -> Result<(), Failure> {
        const FIX: &str =
            "give each bridged NIC a bridge that leads nowhere: `ip link add test0 up type bridge`, and --bridge test0";
        let (nics, named) = (
            original.networks.len() - original.translated().count(),
            self.bridge.len(),
        );
        if nics != named {
            return Err(refusal(
                format!("{nics} of the guest's NICs must get a --bridge, not {named}"),
                FIX,
            ));
        }
        for bridge in &self.bridge {
            check_bridge(bridge).map_err(|failure| refusal(failure.what(), FIX))?;
            if netbridge::LinkWatch::new().is_ok_and(|watch| !watch.is_enabled(bridge)) {
                return Err(refusal(format!("--bridge {bridge} is down"), FIX));
            }
            let ports = Path::new("/sys/class/net").join(bridge).join("brif");
            let is_used = original.networks.iter().any(|it| it.bridge.as_ref() == Some(bridge));
            if is_used || ports.read_dir().map_err(at(&ports))?.next().is_some() {
                return Err(refusal(
                    format!("--bridge {bridge} may lead to the original's network"),
                    FIX,
                ));
            }
        }
        Ok(())
    }

    /// Gives the guest of `settings` other addresses, if they are named or needed, and returns whether it has got any. `former`: the
    /// addresses of the original's hosts, and the node.toml of one. `hosts`: those of the new ones.
    pub(super) fn move_guest(
        &self,
        settings: &mut Table,
        original: &Cluster,
        (former, mut own): (&[IpAddr], Table),
        hosts: &[IpAddr],
    ) -> Result<bool, Failure> {
        let (before, interfaces) = (all_addresses(original), interfaces());
        let is_near = |address: &IpAddr| interfaces.iter().any(|it| it.is_near(*address));
        // An anycast address is in no subnet of its hosts. For a floating one, `quorate init` watches the uplink.
        let watches = tables(&mut own, "tap").any(|tap| tap.contains_key("watch_links"));
        let has_floated = |address: IpAddr| {
            let subnet = IpNetwork::new(address, SUBNET_BITS).expect("every address has so many bits");
            watches || former.iter().any(|host| subnet.contains(*host))
        };
        let has_left = !former.iter().any(|host| is_near(host) || hosts.contains(host));
        let lost = before.iter().find(|it| has_left && !is_near(it) && has_floated(**it));
        let after = match (&self.external[..], lost) {
            ([], Some(lost)) => ask_for_addresses(*lost)?,
            ([], None) => before.clone(),
            (named, _) => named.to_vec(),
        };
        if after.len() == before.len() && before.iter().all(|it| after.contains(it)) {
            check_silent(&after, hosts)?;
            tell_of_anycast(&after);
            return Ok(false);
        }
        readdress(settings, original, &after, hosts).map(|()| true)
    }
}

/// A firewall may hide the original's nodes, but not the floating `addresses` of its guest.
fn check_silent(addresses: &[IpAddr], hosts: &[IpAddr]) -> Result<(), Failure> {
    let fix = "if that is the original, run `quorate destroy` on its hosts first; to test the backup, add --name and --external";
    for interface in interfaces() {
        for address in addresses.iter().filter(|it| interface.is_near(**it)) {
            let checked = check_free("the guest's address", *address, &interface, hosts);
            checked.map_err(|failure| Failure::unchanged(Exit::Temporary, failure.what(), fix))?;
        }
    }
    Ok(())
}

/// Another copy may be stopped, or be made at this moment. So each name begins at another port.
fn free_peer(machine: &str) -> Option<SocketAddr> {
    let is_free = neighbours::is_free(machine);
    let first = usize::from(blake3::hash(machine.as_bytes()).as_bytes()[0]);
    let ports = PORTS.cycle().skip(first).take(PORTS.len());
    ports
        .map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        .find(|it| is_free(&Claims::of_host(*it)))
}

fn peers(settings: &mut Table) -> Vec<IpAddr> {
    let peer = |node: &mut Table| Some(node.get("peer")?.as_str()?.parse::<SocketAddr>().ok()?.ip());
    tables(settings, "node")
        .filter(|node| !is_removed(node))
        .filter_map(peer)
        .collect()
}

fn ask_for_addresses(lost: IpAddr) -> Result<Vec<IpAddr>, Failure> {
    let what = format!("the guest's address {lost} is in no network of this host");
    let fix = "name a free address of this network with --external; or the former ones, if your routers route them to these hosts";
    let answer = ask(&format!("{what}.\nIts new address: ")).filter(|it| !it.is_empty());
    let answer = answer.ok_or_else(|| refusal(what, fix))?;
    let parse = |text: &str| address(text).map_err(|why| refusal(format!("{text:?}: {why}"), fix));
    answer.split(',').map(parse).collect()
}

/// Gives the translated NICs the `external` addresses, which must be free.
fn readdress(settings: &mut Table, original: &Cluster, external: &[IpAddr], hosts: &[IpAddr]) -> Result<(), Failure> {
    let before = addresses(original);
    let after: Vec<&[IpAddr]> = external
        .chunk_by(|_, next| before.len() == 1 || next.is_ipv6())
        .collect();
    if after.len() != before.len() || after.iter().any(|of_nic| of_nic.iter().all(IpAddr::is_ipv6)) {
        return Err(match before.len() {
            0 => refusal("a bridged guest chooses its address itself", "leave out --external"),
            1 => refusal("the guest needs a new IPv4 address", "name a free one with --external"),
            nics => refusal(
                format!("the guest has {nics} NICs behind the NAT"),
                "name one free IPv4 address for each with --external",
            ),
        });
    }
    for interface in interfaces() {
        let mut near = external.iter().filter(|it| interface.is_near(**it));
        near.try_for_each(|address| check_free("--external", *address, &interface, hosts))?;
    }
    tell_of_anycast(external);
    tables(settings, "node").for_each(|node| drop(node.remove("external")));
    for ((nic, before), after) in before.iter().zip(after) {
        let Some(network) = tables(settings, "network").nth(*nic) else {
            continue;
        };
        network.insert("external".to_owned(), texts(after));
        if let Some(Value::Array(rules)) = network.get_mut("forward") {
            *rules = rules
                .iter()
                .filter_map(|rule| Some(moved(rule.as_str()?, before, after)?.into()))
                .collect();
        }
    }
    Ok(())
}

/// A `rule` for one of the addresses `before` is for the one that takes its place. `None`: none does.
fn moved(rule: &str, before: &[IpAddr], after: &[IpAddr]) -> Option<String> {
    let mut words: Vec<String> = rule.split_whitespace().map(str::to_owned).collect();
    let to = words
        .iter_mut()
        .skip_while(|word| !word.eq_ignore_ascii_case("to"))
        .nth(1);
    if let Some(word) = to
        && let Ok(old) = word.parse::<IpAddr>()
        && !after.contains(&old)
    {
        let is_alike = |it: &&IpAddr| it.is_ipv6() == old.is_ipv6();
        let mut pairs = before.iter().filter(is_alike).zip(after.iter().filter(is_alike));
        let Some((_, new)) = pairs.find(|(it, _)| **it == old) else {
            note(format!(
                "the rule {rule:?} is left out, because no new address takes the place of {old}"
            ));
            return None;
        };
        *word = new.to_string();
    }
    Some(words.join(" "))
}

/// Writes into `settings` what follows from the name of the `original`: the guest remembers it.
fn keep_identity(settings: &mut Table, original: &Cluster) {
    for guest in tables(settings, "guest") {
        guest.insert("mac".to_owned(), texts(&original.guest.macs));
        guest.extend(
            original
                .guest
                .pc
                .map(|pc| ("uuid".to_owned(), uuid::Uuid::from_bytes(pc.uuid).to_string().into())),
        );
        for (table, told) in tables(guest, "cloud_init").zip(&original.guest.cloud_init) {
            table.insert("host_name".to_owned(), told.host_name.as_str().into());
        }
    }
    for (table, network) in tables(settings, "network").zip(&original.networks) {
        let mac = network.translation().map(|nat| Mac(nat.gateway_mac).to_string());
        table.extend(mac.map(|mac| ("gateway_mac".to_owned(), mac.into())));
    }
}

/// Removes from `settings` what only the original's log needs.
pub(super) fn forget_log(settings: &mut Table) {
    settings.remove("revision");
    tables(settings, "guest").for_each(|guest| drop(guest.remove("saved")));
    if let Some(Value::Array(nodes)) = settings.get_mut("node") {
        nodes.retain(|node| !node.as_table().is_some_and(is_removed));
    }
    // These name the former hosts' addresses.
    tables(settings, "web").for_each(|web| drop(web.remove("node")));
}

/// Keeps the guest of a copy from starting connections, and its node from the files of others.
pub(super) fn confine(prepared: &Prepared) -> Result<(), Failure> {
    let (file, config) = (prepared.node_file(), &prepared.config);
    if config
        .state_dir
        .read_dir()
        .is_ok_and(|mut files| files.next().is_some())
    {
        return Err(InstallError::Exists(config.state_dir.clone()).into());
    }
    let mut node = read_table(&file)?;
    for (tap, network) in tables(&mut node, "tap").zip(&config.cluster.networks) {
        tap.extend(
            network
                .translation()
                .map(|_| ("refuse".to_owned(), texts(&["0.0.0.0/0", "::/0"]))),
        );
    }
    Ok(replace_file(&file, &node.to_string(), &file)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_for_one_address_moves_with_it_or_goes_with_it() {
        let before = ["192.0.2.1", "192.0.2.2", "2001:db8::1"].map(|it| it.parse().unwrap());
        let after = ["2001:db8::9", "10.0.0.9"].map(|it| it.parse().unwrap());
        for (rule, expected) in [
            ("tcp/22 from 192.0.2.1", Some("tcp/22 from 192.0.2.1")),
            (
                "tcp/22 to 192.0.2.1 from 10.0.0.0/8",
                Some("tcp/22 to 10.0.0.9 from 10.0.0.0/8"),
            ),
            ("icmp to 2001:db8::1", Some("icmp to 2001:db8::9")),
            ("tcp/25 to 192.0.2.2", None),
        ] {
            assert_eq!(moved(rule, &before, &after).as_deref(), expected);
        }
    }
}
