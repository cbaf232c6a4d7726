//! Finds an address and a protocol at which the guest answers the drill's client.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use nat::Protocol;
use netbridge::ping::Ping;
use quorate_guest::settings::Config;
use quorate_node::admin::Status;
use quorate_node::lan::{external, floating};
use quorate_protocol::replica::Readiness;
use quorate_root::routes;

use super::Options;
use super::client::{PING_EVERY, Pinger};
use crate::{Exit, Failure};

const ANSWER_WITHIN: Duration = Duration::from_millis(1500);
const TRIES_MAX: usize = 8;
const TCP: u8 = 6;

/// A client that the guest answers.
pub(super) struct Target {
    pub ping: Ping,
    pub pinger: Pinger,
    floats: bool,
    /// No connection of this host gets the client's port.
    _port: TcpListener,
}

impl Target {
    /// `bridged`: the guest's addresses on its bridged NICs.
    pub(super) fn find(
        arguments: &Options,
        (config, status): (&Config, &Status),
        bridged: &[Ipv4Addr],
    ) -> Result<Target, Failure> {
        let mut tried = Vec::new();
        for (to, port) in candidates(arguments, config, bridged) {
            let (begun, target) = (Instant::now(), Target::start(to, port, config, status));
            let why = match target {
                Ok(target) if target.answers(begun) => return Ok(target),
                Ok(_) => "no answer".to_owned(),
                Err(error) => error.to_string(),
            };
            tried.push(format!("{}: {why}", describe(to, port)));
        }
        let what = match tried.is_empty() {
            true => "no IPv4 address of the guest is known".to_owned(),
            false => format!("this host does not reach the guest ({})", tried.join("; ")),
        };
        let fix = "start the guest, or name an address and an open TCP port of it with --address and --port";
        Err(Failure::unchanged(Exit::Temporary, what, fix))
    }

    fn answers(&self, begun: Instant) -> bool {
        while !self.pinger.has_answer_after(begun) && begun.elapsed() < ANSWER_WITHIN {
            std::thread::sleep(PING_EVERY);
        }
        self.pinger.has_answer_after(begun)
    }

    fn start(to: IpAddr, port: Option<u16>, config: &Config, status: &Status) -> io::Result<Target> {
        let floating = floating(config).into_iter();
        let mut floating = floating.filter(|it| it.claim.addresses.contains(&to));
        let on_switch = floating.next().map(|it| it.interface.name);
        let is_routed = config
            .cluster
            .translated()
            .any(|(nic, _)| external(config, nic).contains(&to));
        let floats = on_switch.is_some();
        let interface = match on_switch {
            None if is_routed => {
                Some(routes::default_interface().ok_or_else(|| io::Error::other("this host has no default route"))?)
            }
            interface => interface,
        };
        let reserved = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let id = reserved.local_addr()?.port();
        let ping = Ping { to, port, id };
        Ok(Target {
            ping,
            pinger: Pinger::start(ping, interface.as_deref(), !takes_pings(status, floats))?,
            floats,
            _port: reserved,
        })
    }

    /// Follows the `status` of this host's node.
    pub(super) fn follow(&self, status: &Status) {
        self.pinger.go_outside(!takes_pings(status, self.floats));
    }
}

/// Whether this host's own node does.
fn takes_pings(status: &Status, floats: bool) -> bool {
    status.readiness == Readiness::Ready && (!floats || status.speaker.as_ref() == Some(&status.node))
}

/// Any other computer would answer during each outage. A machine without ports does not learn a `bridged` guest's addresses.
pub(super) fn refuse_other_address(address: IpAddr, config: &Config, bridged: &[Ipv4Addr]) -> Result<(), Failure> {
    let external = config.cluster.translated().flat_map(|(nic, _)| external(config, nic));
    let own: Vec<String> = external
        .chain(bridged.iter().copied().map(IpAddr::V4))
        .map(|it| it.to_string())
        .collect();
    let is_unknown = bridged.is_empty() && config.cluster.translated().count() < config.taps.len();
    if is_unknown || own.contains(&address.to_string()) {
        return Ok(());
    }
    let what = format!("{address} is not an address of the guest");
    Err(Failure::unchanged(
        Exit::Usage,
        what,
        format!("use one of {}", own.join(", ")),
    ))
}

pub(super) fn describe(to: IpAddr, port: Option<u16>) -> String {
    match port {
        None => format!("pings to {to}"),
        Some(port) => format!("SYNs to {}", SocketAddr::new(to, port)),
    }
}

/// ICMP at each address comes first, and then the forwarded TCP ports.
fn candidates(arguments: &Options, config: &Config, bridged: &[Ipv4Addr]) -> Vec<(IpAddr, Option<u16>)> {
    let (mut addresses, mut ports) = (Vec::new(), vec![None]);
    for (nic, nat) in config.cluster.translated() {
        addresses.extend(external(config, nic).into_iter().find(IpAddr::is_ipv4));
        addresses.extend(external(config, nic).into_iter().find(IpAddr::is_ipv6));
        let plain = nat.forward.iter().filter(|rule| rule.protocol == Protocol::Tcp);
        let others = config.cluster.networks[nic].options.rules.iter();
        let others = others.filter(|rule| rule.protocol == TCP).map(|rule| rule.ports.0);
        ports.extend(plain.map(|rule| rule.ports.0).chain(others).map(Some));
    }
    addresses.extend(bridged.iter().copied().map(IpAddr::V4));
    let addresses = arguments.address.map_or(addresses, |address| vec![address]);
    let ports = arguments.port.map_or(ports, |port| vec![Some(port.get())]);
    let at_each = |port| addresses.iter().map(move |address| (*address, port));
    ports.into_iter().flat_map(at_each).take(TRIES_MAX).collect()
}
