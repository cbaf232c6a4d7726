//! This host's addresses, and the addresses and ports of its other machines. These count also while those machines are stopped.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use ipnetwork::IpNetwork;
use netbridge::probe::NO_ADDRESS;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use quorate_guest::settings::spelling::PEER_PORT;
use quorate_guest::settings::web::PORT as WEB_PORT;
use quorate_guest::settings::{Cluster, Config, SharedSettings, all_external, routed_prefix};
use quorate_recorder::site::Site;
use quorate_root::tap;
use quorate_store::etcd::url::{Member, PORT_STEP};

use crate::{Exit, Failure};

/// A host of the machine refuses a connection, or accepts it, within this time.
const ANSWERS_WITHIN: Duration = Duration::from_millis(500);

/// Whether every host has `address`.
pub(crate) fn is_everywhere(address: IpAddr) -> bool {
    address.is_loopback() || address.is_unspecified()
}

/// Whether this host has `address`. With `ip_nonlocal_bind`, as keepalived needs it, any address could be bound.
pub(crate) fn is_own(address: IpAddr) -> bool {
    let has = |own: SockaddrStorage| match address {
        IpAddr::V4(address) => own.as_sockaddr_in().is_some_and(|it| it.ip() == address),
        IpAddr::V6(address) => own.as_sockaddr_in6().is_some_and(|it| it.ip() == address),
    };
    is_everywhere(address) || getifaddrs().into_iter().flatten().filter_map(|it| it.address).any(has)
}

/// What one machine uses, on all of its hosts.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    guest: Vec<IpNetwork>,
    ports: Vec<SocketAddr>,
}

impl Claims {
    pub(crate) fn of(site: &Site) -> Claims {
        let mut claims = site
            .node
            .as_ref()
            .map(|it| Claims::of_cluster(&it.cluster))
            .unwrap_or_default();
        site.members().iter().for_each(|it| claims.add_member(it));
        if let Some(config) = &site.node {
            let own = [
                Some(config.listen),
                config.metrics.listen,
                config.vnc.as_ref().map(|it| it.listen),
            ];
            own.into_iter()
                .flatten()
                .for_each(|it| claims.add_port(it, config.cluster.node(config.me).peer));
        }
        claims
    }

    /// Without the members that only the store's URL names.
    pub(crate) fn of_shared(settings: &SharedSettings) -> Result<Claims, Failure> {
        let cluster = settings.cluster()?;
        let mut claims = Claims::of_cluster(&cluster);
        for (name, peer) in cluster.listed_witnesses.unwrap_or_default() {
            claims.add_member(&Member::beside(&name, peer));
        }
        Ok(claims)
    }

    /// Of a node at `peer`, and of its member.
    pub(crate) fn of_host(peer: SocketAddr) -> Claims {
        let mut claims = Claims {
            guest: Vec::new(),
            ports: vec![peer],
        };
        claims.add_member(&Member::beside("", peer));
        claims
    }

    fn of_cluster(cluster: &Cluster) -> Claims {
        let mut claims = Claims::default();
        for (nic, nat) in cluster.translated() {
            let options = &cluster.networks[nic].options;
            let external = all_external(nat, options).into_iter().filter(|it| *it != NO_ADDRESS);
            claims.guest.extend(
                external
                    .map(IpNetwork::from)
                    .chain(routed_prefix(nat, options).map(IpNetwork::from)),
            );
        }
        for (_, node) in cluster.current_nodes() {
            let web = cluster
                .web
                .as_ref()
                .and_then(|web| Some(web.nodes.get(&node.name)?.listen));
            web.into_iter()
                .chain([node.peer])
                .for_each(|it| claims.add_port(it, node.peer));
            if node.store_member {
                claims.add_member(&node.member());
            }
        }
        claims
    }

    /// A port at all addresses counts for that of its `host`.
    fn add_port(&mut self, socket: SocketAddr, host: SocketAddr) {
        let ip = if socket.ip().is_unspecified() {
            host.ip()
        } else {
            socket.ip()
        };
        self.ports
            .extend((socket.port() != 0).then(|| SocketAddr::new(ip, socket.port())));
    }

    fn add_member(&mut self, Member { address, .. }: &Member) {
        let port = |step: u16| SocketAddr::new(address.ip(), address.port().saturating_add(step * PORT_STEP));
        self.ports.extend((0..3).map(port));
    }

    pub(crate) fn has_guest_at(&self, address: IpAddr) -> bool {
        self.guest.iter().any(|it| it.contains(address))
    }

    /// Something that the `other` machine has, too, and that this one has not had `before`.
    fn conflict(&self, before: &Claims, other: &Claims) -> Option<String> {
        let theirs = || {
            other
                .guest
                .iter()
                .map(IpNetwork::ip)
                .chain(other.ports.iter().map(SocketAddr::ip))
        };
        let mut guest = self.guest.iter().filter(|it| !before.guest.contains(it));
        let mut ports = self.ports.iter().filter(|it| !before.ports.contains(it));
        let mut own = guest
            .clone()
            .map(IpNetwork::ip)
            .chain(ports.clone().map(SocketAddr::ip));
        let address = own.find(|it| other.has_guest_at(*it));
        match address.or_else(|| guest.find_map(|own| theirs().find(|it| own.contains(*it)))) {
            Some(address) => Some(format!("{address} is an address")),
            None => ports
                .find(|it| other.ports.contains(it))
                .map(|it| format!("{it} is a port")),
        }
    }
}

fn others(machine: &str) -> Vec<(String, Claims)> {
    let sites = crate::install::all_settings()
        .into_iter()
        .filter_map(|file| Site::load(&file).ok());
    let others = sites.filter(|it| it.machine != machine && !it.is_removed());
    others.map(|it| (it.machine.clone(), Claims::of(&it))).collect()
}

/// Refuses what `machine` has not had `before`, if another one has it.
pub(crate) fn check(machine: &str, wanted: &Claims, before: &Claims) -> Result<(), Failure> {
    let conflict =
        |(name, other): &(String, Claims)| Some(format!("{} of the machine {name}", wanted.conflict(before, other)?));
    let fix = "choose a free one, with `web enable --port` or NAME=ADDRESS:PORT; a host also needs the ports 100, 200 and 300 above that";
    others(machine)
        .iter()
        .find_map(conflict)
        .map_or(Ok(()), |what| Err(Failure::unchanged(Exit::Usage, what, fix)))
}

/// The same for the staged settings in `file`. Their lock keeps further machines out.
pub(crate) fn check_new(file: &Path) -> Result<(), Failure> {
    let site = Site::load(file)?;
    check(&site.machine, &Claims::of(&site), &Claims::default())?;
    let Some(what) = site.node.as_deref().and_then(taken_name) else {
        return Ok(());
    };
    Err(Failure::unchanged(
        Exit::Usage,
        what,
        "give the machine another name, or remove that first",
    ))
}

/// What else has the name of a TAP or of the directory of a new machine. The machine would change it, and `destroy` would delete it.
fn taken_name(config: &Config) -> Option<String> {
    let machine = &config.cluster.machine;
    let others = crate::install::all_settings().into_iter();
    for other in others.filter_map(|file| Site::load(&file).ok()?.node) {
        let shared = tap::names(config).find(|name| tap::names(&other).any(|it| it == *name));
        if let Some(name) = shared.filter(|_| other.cluster.machine != *machine) {
            return Some(format!("{name} is a TAP of the machine {}", other.cluster.machine));
        }
    }
    if let Some(name) = tap::names(config).find(|name| tap::exists(name) && !tap::is_ours(name)) {
        return Some(format!("this host has an interface {name} already"));
    }
    // A disk may be mounted there, with what an earlier machine of this name has left.
    let is_foreign =
        |name: &str| !name.starts_with('.') && name != "lost+found" && !name.starts_with(&format!("{machine}."));
    let mut inside = config.state_dir.read_dir().ok()?.flatten();
    let foreign = inside.find(|it| it.path().is_dir() && is_foreign(&it.file_name().to_string_lossy()))?;
    Some(format!(
        "{} is in the way of the machine's directory",
        foreign.path().display()
    ))
}

/// Whether this host knows of nothing that uses one of the `wanted` ports, apart from `machine`.
pub(crate) fn is_free(machine: &str) -> impl Fn(&Claims) -> bool + use<> {
    let taken = Vec::from_iter(others(machine).into_iter().flat_map(|it| it.1.ports));
    let is_bound = |it: &SocketAddr| TcpListener::bind(it).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    move |wanted| !wanted.ports.iter().any(|it| taken.contains(it) || is_bound(it))
}

/// The first port that nodes of `machine` can have on all these `hosts`, or else the usual one.
pub(crate) fn free_port(machine: &str, hosts: &[IpAddr]) -> u16 {
    let is_free = is_free(machine);
    let fits = |port: &u16| hosts.iter().all(|ip| is_free(&Claims::of_host((*ip, *port).into())));
    (PEER_PORT..PEER_PORT + PORT_STEP).find(fits).unwrap_or(PEER_PORT)
}

/// The port for a console that is off, if the usual one is in use: by another machine, or by a program on any of the hosts.
pub fn free_web_port(machine: &str, settings: &SharedSettings) -> Option<u16> {
    let (cluster, is_free) = (settings.cluster().ok()?, is_free(machine));
    let fits = |port: &u16| {
        let ports = Vec::from_iter(
            cluster
                .current_nodes()
                .map(|(_, node)| SocketAddr::new(node.peer.ip(), *port)),
        );
        let answers = |it: &SocketAddr| TcpStream::connect_timeout(it, ANSWERS_WITHIN).is_ok();
        !ports.iter().any(answers)
            && is_free(&Claims {
                guest: Vec::new(),
                ports,
            })
    };
    let found = cluster
        .web
        .is_none()
        .then(|| (WEB_PORT..WEB_PORT + PORT_STEP).find(fits))?;
    found.filter(|port| *port != WEB_PORT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claims(peer: &str, guest: &str) -> Claims {
        Claims {
            guest: vec![guest.parse().unwrap()],
            ..Claims::of_host(peer.parse().unwrap())
        }
    }

    #[test]
    fn machines_share_hosts_but_no_port_and_no_address_of_a_guest() {
        let other = claims("192.0.2.1:7100", "2001:db8:7::/64");
        for (peer, guest, found) in [
            ("192.0.2.1:7101", "192.0.2.50", None),
            ("192.0.2.2:7100", "2001:db8:8::/64", None),
            ("192.0.2.1:6800", "192.0.2.50", Some("192.0.2.1:7100 is a port")),
            ("192.0.2.1:7400", "192.0.2.50", Some("192.0.2.1:7400 is a port")),
            ("192.0.2.2:7100", "192.0.2.1", Some("192.0.2.1 is an address")),
            ("192.0.2.2:7100", "2001:db8:7::5", Some("2001:db8:7::5 is an address")),
            (
                "[2001:db8:7::1]:7100",
                "192.0.2.50",
                Some("2001:db8:7::1 is an address"),
            ),
        ] {
            let own = claims(peer, guest);
            assert_eq!(own.conflict(&Claims::default(), &other).as_deref(), found);
            assert_eq!(other.conflict(&Claims::default(), &own).is_some(), found.is_some());
            assert_eq!(
                own.conflict(&own, &other),
                None,
                "an old conflict stops no other change"
            );
        }
    }
}
