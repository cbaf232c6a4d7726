//! Finds an address and a protocol at which the guest answers the drill's client.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use nat::Protocol;
use netbridge::ping::Ping;
use quorate_guest::config::Config;
use quorate_node::admin::Status;
use quorate_node::lan::floating;

use super::DrillArgs;
use super::client::{PING_EVERY, Pinger};
use crate::tap::routes;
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
        arguments: &DrillArgs,
        (config, status): (&Config, &Status),
        bridged: &[Ipv4Addr],
    ) -> Result<Target, Failure> {
        let candidates = candidates(arguments, config, bridged);
        for (to, port) in &candidates {
            let failed = |error: io::Error| {
                let fix = "run it as root, on a host that has a route to the guest; --address names another address";
                Failure::io(&error, format!("this host cannot ping {to}: {error}"), fix)
            };
            let (begun, target) = (
                Instant::now(),
                Target::start(*to, *port, config, status).map_err(failed)?,
            );
            while begun.elapsed() < ANSWER_WITHIN {
                if target.pinger.has_answer_after(begun) {
                    return Ok(target);
                }
                std::thread::sleep(PING_EVERY);
            }
        }
        let tried: Vec<String> = candidates.iter().map(|(to, port)| describe(*to, *port)).collect();
        let what = match tried.is_empty() {
            true => "no IPv4 address of the guest is known".to_owned(),
            false => format!("the guest does not answer this host's {}", tried.join(", ")),
        };
        let fix = "start the guest, or name an IPv4 address and an open TCP port of it with --address and --port";
        Err(Failure::unchanged(Exit::Temporary, what, fix))
    }

    fn start(to: Ipv4Addr, port: Option<u16>, config: &Config, status: &Status) -> io::Result<Target> {
        let floating = floating(config).into_iter();
        let mut floating = floating.filter(|it| it.claim.addresses.contains(&to.into()));
        let on_switch = floating.next().map(|it| it.interface.name);
        let is_routed = config.cluster.translated().any(|(_, nat)| nat.external.contains(&to));
        let floats = on_switch.is_some();
        let interface = on_switch.or_else(|| routes::default_interface().filter(|_| is_routed));
        let reserved = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let id = reserved.local_addr()?.port();
        let ping = Ping { to, port, id };
        Ok(Target {
            ping,
            pinger: Pinger::start(ping, interface.as_deref(), floats && !speaks(status))?,
            floats,
            _port: reserved,
        })
    }

    /// Follows the speaker, as this host's node names it.
    pub(super) fn follow(&self, status: &Status) {
        self.pinger.go_outside(self.floats && !speaks(status));
    }
}

fn speaks(status: &Status) -> bool {
    status.speaker.as_ref() == Some(&status.node)
}

pub(super) fn describe(to: Ipv4Addr, port: Option<u16>) -> String {
    match port {
        None => format!("pings to {to}"),
        Some(port) => format!("SYNs to {to}:{port}"),
    }
}

/// ICMP at each address comes first, and then the forwarded TCP ports.
fn candidates(arguments: &DrillArgs, config: &Config, bridged: &[Ipv4Addr]) -> Vec<(Ipv4Addr, Option<u16>)> {
    let (mut addresses, mut ports) = (Vec::new(), vec![None]);
    for (nic, nat) in config.cluster.translated() {
        addresses.extend(nat.external.first());
        let plain = nat.forward.iter().filter(|rule| rule.protocol == Protocol::Tcp);
        let others = config.cluster.networks[nic].options.rules.iter();
        let others = others.filter(|rule| rule.protocol == TCP).map(|rule| rule.ports.0);
        ports.extend(plain.map(|rule| rule.ports.0).chain(others).map(Some));
    }
    addresses.extend(bridged);
    let addresses = arguments.address.map_or(addresses, |address| vec![address]);
    let ports = arguments.port.map_or(ports, |port| vec![Some(port.get())]);
    let at_each = |port| addresses.iter().map(move |address| (*address, port));
    ports.into_iter().flat_map(at_each).take(TRIES_MAX).collect()
}
