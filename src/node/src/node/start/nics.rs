//! Opens a node's edges from its settings: what may come in at each TAP, and to whom the guest may talk.

use std::sync::Arc;

use nat::Cookies;
use netbridge::discovery::Prefix;
use netbridge::egress::Policy;
use netbridge::ingress::{self, Ingress};
use netbridge::limits::{Limits, Rate, SourceRate};
use netbridge::speaker::Segment;
use netbridge::{Mac, tso};
use quorate_guest::settings::{self, ClusterNode, Config, Mode, routed_prefix};
use quorate_store as store;

use super::{NodeError, Taps, io_error};
use crate::node::capture::Capture;
use crate::node::edge::{Edge, Uplinks};
use crate::node::edges::Edges;
use crate::node::executor::GuestProcess;
use crate::node::refused::{Hosts, Known, Refused};

/// Makes the secret behind SYN cookies from the cluster's key.
const COOKIES: &str = "quorate 1 secret of SYN cookies";
/// A frame of a VLAN is so much longer.
const VLAN_TAG_BYTES: usize = 4;
/// With an MTU of 9000.
const JUMBO_FRAME_BYTES: usize = 9014;

/// The edges of all network cards, and the captures of what crosses them.
pub(super) fn open_edges(
    config: &Config,
    taps: Vec<Taps>,
    known: &Arc<Known>,
    guest: &GuestProcess,
) -> Result<(Capture, Edges), NodeError> {
    let names: Vec<&str> = config.taps.iter().map(|tap| tap.name.as_str()).collect();
    let captures = Capture::of(&names);
    let capture = captures.first().expect("there is a network, and a TAP for it").clone();
    let mut ingresses: Vec<Ingress> = Vec::new();
    for (nic, taps) in taps.iter().enumerate() {
        let transparent = matches!(config.cluster.networks[nic].mode, Mode::L2);
        let mode = ingress_mode(config, nic, taps.guest.kernel_mac()?);
        let ingress = Ingress::new(mode, ingress_limits(config, transparent));
        let mut ingress = ingress.with_ipv6_address(config.cluster.networks[nic].options.external_ipv6);
        if transparent {
            ingress = ingress.as_port(config.cluster.networks[nic].port.rates, has_any_mac(config, nic, guest));
        }
        describe_segment(ingress.segment(), config, nic);
        ingresses.push(match ingresses.first() {
            Some(first) => ingress.beside(first),
            None => ingress,
        });
    }
    let nics = (0..).zip(taps).zip(ingresses).zip(captures);
    let edges = nics.map(|(((nic, taps), ingress), capture)| {
        let tap = &config.taps[nic];
        let refused = Refused::new(tap.refuse.clone(), tap.reach.clone(), Arc::clone(known));
        let name_servers = config.cluster.networks[nic].translation().map(|nat| nat.dns.clone());
        let refused = refused.but_for(name_servers.unwrap_or_default());
        open_edge(config, nic, taps, ingress, (capture, Some(refused)))
    });
    let mut edges = Edges::new(edges.collect::<Result<_, _>>()?);
    // After a switch, frames wait at the TAP before the executor has reported anything.
    for (nic, view) in guest.views() {
        edges.set_view(*nic, view.clone());
    }
    Ok((capture, edges))
}

/// Whether the guest may use further MAC addresses at this NIC. Without a port, the next speaker would not know them.
fn has_any_mac(config: &Config, nic: usize, guest: &GuestProcess) -> bool {
    match (
        guest.device_config().filter(|it| it.has_ports()),
        config.cluster.networks[nic].port.mac_filter,
    ) {
        (Some(devices), setting) => !setting.unwrap_or(devices.has_had_mac_filter()),
        (None, Some(false)) => {
            tracing::warn!(
                nic,
                "mac_filter = false has no effect until `quorate guest apply` gives the NIC a port"
            );
            false
        }
        (None, _) => false,
    }
}

/// What the settings say of the segment of network card `nic`.
fn describe_segment(segment: &mut Segment, config: &Config, nic: usize) {
    let (cluster, network) = (&config.cluster, &config.cluster.networks[nic]);
    // If one node sends everything, all are on its segment.
    segment.is_shared = network.mode == Mode::L2 && policy(network.egress) == Policy::Leader;
    let edge = |node: &ClusterNode| Mac(settings::Mac::derived_for(nic, "edge", &cluster.machine, &node.name).0);
    segment.peers = cluster.nodes.iter().map(edge).collect();
    if let Some(nat) = network.translation()
        && let Some(prefix) = routed_prefix(nat, &network.options)
    {
        segment.note_in_use(nat::config::address_in(prefix, nat.guest_mac));
    }
}

/// Whom the guest may not attack from inside.
pub(super) fn hosts(config: &Config) -> Hosts {
    Hosts {
        nodes: config.cluster.nodes.iter().map(|node| node.peer.ip()).collect(),
        database: store::hosts(&config.cluster.store.url()),
    }
}

/// The edge of network card `nic`.
fn open_edge(
    config: &Config,
    nic: usize,
    taps: Taps,
    ingress: Ingress,
    (capture, refused): (Capture, Option<Refused>),
) -> Result<Edge, NodeError> {
    let Taps { guest: tap, announcing } = taps;
    let transparent = matches!(config.cluster.networks[nic].mode, Mode::L2);
    let settings = &config.taps[nic];
    let uplinks = Uplinks {
        names: settings.watch_links.clone(),
        need: settings.need_links,
        tap: Some(settings.name.clone()),
        is_port: transparent,
    };
    let cookies = Cookies::new(config.cluster.key()?.derived(COOKIES));
    let edge = Edge::new(
        tap,
        ingress,
        transparent,
        uplinks,
        announcing,
        (capture, refused),
        cookies,
    );
    let edge = edge.map_err(io_error("watch the TAP".into()))?;
    Ok(edge.probed_as(crate::lan::probe_tag(config, nic), config.me.0))
}

/// What frames from the host may cost the log.
fn ingress_limits(config: &Config, transparent: bool) -> Limits {
    let settings = &config.limits;
    let (defaults, burst_frames) = (Limits::default(), settings.ingress_burst.get());
    let burst_bytes = burst_frames * (defaults.frame_bytes_max + VLAN_TAG_BYTES) as u64;
    let frame_bytes_max = match transparent {
        true if config.cluster.guest.has(machine::Capability::JumboFrames) => JUMBO_FRAME_BYTES + VLAN_TAG_BYTES,
        true => defaults.frame_bytes_max + VLAN_TAG_BYTES,
        false => defaults.frame_bytes_max,
    };
    Limits {
        total: Rate {
            frames_per_s: settings.ingress_per_s.get(),
            burst_frames,
            bytes_per_s: settings.ingress_bytes_per_s.get(),
            burst_bytes: burst_bytes.max(tso::FRAME_BYTES_MAX as u64), // or such a frame never passes
        },
        per_source: SourceRate {
            frames_per_s: settings.source_per_s.get(),
            bytes_per_s: settings.source_bytes_per_s.get(),
        },
        broadcast: None,
        frame_bytes_max,
    }
}

/// How frames from the host are looked at.
fn ingress_mode(config: &Config, nic: usize, kernel: Mac) -> ingress::Mode {
    let network = &config.cluster.networks[nic];
    match &network.mode {
        Mode::Nat(nat) => ingress::Mode::Routed {
            addresses: nat.external.clone(),
            prefix: routed_prefix(nat, &network.options).map(|prefix| Prefix::of(prefix.ip())),
            mac: Mac(config.taps[nic].mac.0),
            kernel,
            drop_duplicate_acks: policy(network.egress) == Policy::All,
        },
        Mode::L2 => ingress::Mode::L2 {
            guest: Mac(config.cluster.guest.macs[nic].0),
            ipv6_multicast: true,
            promiscuous: false,
        },
    }
}

pub(super) fn policy(setting: quorate_guest::settings::Egress) -> Policy {
    use quorate_guest::settings::Egress;
    match setting {
        Egress::All => Policy::All,
        Egress::IngressOwner => Policy::IngressOwner,
        Egress::FlowHash => Policy::FlowHash,
        Egress::Leader => Policy::Leader,
    }
}
