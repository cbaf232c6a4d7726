//! The responder's other job: it probes the other nodes as a client on the hosts' network would.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::BorrowedFd;

use netbridge::Mac;
use netbridge::probe::{Answer, NO_ADDRESS, Requests, Sockets, Tag};
use quorate_guest::settings::{self, Config};
use quorate_protocol::log::NodeId;
use quorate_protocol::reach::{Changeover, Prober, Seen};
use quorate_protocol::replica::Mono;

use super::interfaces::{Interface, ethernet_interfaces};
use super::routers::{Router, Routers};
use super::{Floating, bridge_of};
use crate::admin::probes::Plan;

/// Each question is a broadcast.
const NEIGHBOURS_MAX: usize = 16;
const ASKERS_MAX: usize = 4;

/// Where the host meets the network of one NIC.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    interface: Interface,
    /// The floating address. `None`: the interface is the TAP's bridge.
    floating: Option<IpAddr>,
}

/// What is probed at one NIC.
struct ProbedNic {
    me: NodeId,
    tap: String,
    mtu_bytes: u16,
    tag: Tag,
    /// The MAC address at which the node answers in a bridge.
    bridged_mac: [u8; 6],
    /// The host has been on its network, and has had a router for it.
    was_placed: bool,
    was_routed: bool,
    post: Option<Post>,
    routers: Routers,
}

struct Post {
    place: Place,
    sockets: Sockets,
    /// Of a probe of full size.
    mtu_bytes: usize,
    prober: Prober,
    /// The neighbours that were asked last.
    asked: BTreeSet<IpAddr>,
    /// Only while no node answers: a client that asks for the guest then is a neighbour, too.
    requests: Option<Requests>,
    /// The last of these first.
    askers: Vec<Ipv4Addr>,
}

/// The probers of all NICs.
pub(super) struct Probing {
    nics: Vec<ProbedNic>,
    changeover: Changeover<IpAddr>,
}

/// What tells the probes of this NIC from all others.
#[must_use]
pub fn probe_tag(config: &Config, nic: usize) -> Tag {
    settings::Mac::derived_for(nic, "probe", &config.cluster.machine, "").0
}

impl Probing {
    /// It probes nothing before [`Probing::open`].
    pub(super) fn new() -> Probing {
        Probing {
            nics: Vec::new(),
            changeover: Changeover::default(),
        }
    }

    /// Takes up the NICs that it does not know yet.
    pub(super) fn follow(&mut self, config: &Config) {
        let new = config.taps.iter().enumerate().skip(self.nics.len());
        self.nics.extend(new.map(|(nic, tap)| ProbedNic {
            me: config.me,
            tap: tap.name.clone(),
            tag: probe_tag(config, nic),
            mtu_bytes: config.cluster.networks[nic].options.mtu_bytes,
            bridged_mac: settings::Mac::derived_for(nic, "probe", &config.cluster.machine, &config.node).0,
            was_placed: false,
            was_routed: false,
            post: None,
            routers: Routers::default(),
        }));
    }

    /// Opens the interfaces with a `floating` address, the TAPs' bridges, or those of `routers`. Returns whether there is any.
    pub(super) fn open(&mut self, floating: &[Floating], routers: &[Router], agreed: &[IpAddr]) -> io::Result<bool> {
        for (nic, probed) in self.nics.iter_mut().enumerate() {
            let place = floating_place(nic, floating, agreed).or_else(|| bridged_place(&probed.tap));
            // A floating address looks like one of anycast to a host that has lost its own.
            let is_routed = place.is_none() && !probed.was_placed;
            let routers: Vec<&Router> = routers.iter().filter(|it| is_routed && it.nic == nic).collect();
            probed.routers.open(&routers, probed.tag)?;
            probed.was_routed |= !probed.routers.is_empty();
            if probed.post.as_ref().map(|post| &post.place) == place.as_ref() {
                continue;
            }
            probed.post = match place
                .map(|place| Post::open(place, probed.tag, probed.mtu_bytes))
                .transpose()
            {
                Err(error) if error.raw_os_error() == Some(libc::ENODEV) => None, // it was removed just now
                post => post?,
            };
            probed.was_placed |= probed.post.is_some();
        }
        Ok(self
            .nics
            .iter()
            .any(|probed| probed.post.is_some() || probed.was_routed))
    }

    fn posts(&self) -> impl Iterator<Item = &Post> {
        self.nics.iter().filter_map(|probed| probed.post.as_ref())
    }

    /// See [`Findings::lost`](crate::admin::probes::Findings::lost).
    pub(super) fn lost(&self) -> BTreeMap<NodeId, u32> {
        let mut all = BTreeMap::<NodeId, u32>::new();
        for (node, lost) in self.posts().flat_map(|post| post.prober.lost()) {
            all.entry(node)
                .and_modify(|sum| *sum = sum.wrapping_add(lost))
                .or_insert(lost);
        }
        all
    }

    /// What to wait for.
    pub(super) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let routed = self.nics.iter().flat_map(|probed| probed.routers.descriptors());
        self.posts().flat_map(|post| post.sockets.descriptors()).chain(routed)
    }

    /// When the next probe is due.
    pub(super) fn deadline(&self) -> Option<Mono> {
        let routed = self.nics.iter().filter_map(|probed| probed.routers.deadline());
        self.posts()
            .filter_map(|post| post.prober.deadline())
            .chain(routed)
            .min()
    }

    /// Reads the answers, and sends what is due by the `plan`. The log names the `agreed` addresses.
    pub(super) fn turn(&mut self, plan: &Plan, agreed: &[IpAddr], now: Mono) -> BTreeMap<u8, Seen> {
        let (mut findings, pauses) = (BTreeMap::new(), self.changeover.pauses(agreed, now));
        for (nic, probed) in (0..)
            .zip(&mut self.nics)
            .filter(|(_, probed)| probed.was_placed || probed.was_routed)
        {
            if let Some(post) = probed.post.as_mut().filter(|it| pauses && it.place.floating.is_some()) {
                post.turn((probed.me, nic), &Plan::default(), now);
                continue;
            }
            let seen = probed.post.as_mut().map(|post| {
                post.turn((probed.me, nic), plan, now);
                let Place { interface, floating } = &post.place;
                post.prober
                    .seen(floating.map_or(probed.bridged_mac, |_| interface.mac.0))
            });
            findings.insert(
                nic,
                seen.or_else(|| probed.routers.turn(probed.me, now)).unwrap_or_default(),
            );
        }
        findings
    }
}

impl Post {
    fn open(place: Place, tag: Tag, mtu_bytes: u16) -> io::Result<Post> {
        let Place { interface, floating } = &place;
        let is_near = |network: &&ipnetwork::IpNetwork| floating.map_or(network.is_ipv4(), |it| network.contains(it));
        let own = interface.networks.iter().find(is_near).map(|it| it.ip());
        let own = (own.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), interface.mac);
        let of_host = netbridge::LinkWatch::new().and_then(|watch| watch.mtu_bytes(&interface.name));
        Ok(Post {
            mtu_bytes: of_host.unwrap_or(0).min(mtu_bytes.into()) as usize,
            sockets: Sockets::open(interface.index, own, tag)?,
            place,
            prober: Prober::default(),
            asked: BTreeSet::new(),
            requests: None,
            askers: Vec::new(),
        })
    }

    fn turn(&mut self, (me, nic): (NodeId, u8), plan: &Plan, now: Mono) {
        let address = self.place.floating.unwrap_or(NO_ADDRESS.into());
        let targets = plan.targets.iter().filter(|(of, ..)| *of == nic);
        let targets: BTreeMap<NodeId, Mac> = targets.map(|(_, node, mac)| (*node, Mac(*mac))).collect();
        self.prober.aim(&Vec::from_iter(targets.keys().copied()), plan.is_busy);
        for answer in self.sockets.answers() {
            match answer {
                Answer::Node(node) => self.prober.answered(NodeId(node), now),
                Answer::Neighbour(it, _) if self.asked.contains(&it) => self.prober.neighbour_answered(it),
                Answer::Neighbour(..) | Answer::Returned => {}
            }
        }
        let due = self.prober.take_due(now);
        for (node, stamp) in due.probes {
            let bytes = if self.prober.is_first(node) { self.mtu_bytes } else { 0 };
            self.sockets
                .probe(node.0, (address, targets[&node]), (me.0, stamp), bytes);
        }
        self.hear_askers(nic, plan);
        if due.asks_neighbours {
            let Place { interface, floating } = &self.place;
            let named = self
                .askers
                .iter()
                .copied()
                .chain(of_nic(&plan.neighbours, nic))
                .map(IpAddr::V4);
            let named = named.chain(plan.hosts_ipv6.iter().copied().map(IpAddr::V6));
            let is_near = |it: &IpAddr| floating.is_none() || interface.is_near(*it);
            let all = gateways(&interface.name).into_iter().chain(named.filter(is_near));
            let others = all.filter(|it| !interface.has(*it) && *it != address && it.is_ipv4() == address.is_ipv4());
            self.asked = others.take(NEIGHBOURS_MAX).collect();
            self.asked.iter().for_each(|address| self.sockets.ask(*address));
        }
    }

    fn hear_askers(&mut self, nic: u8, plan: &Plan) {
        let open = || Requests::open(self.place.interface.index).ok();
        self.requests = self
            .prober
            .is_alone()
            .then(|| self.requests.take().or_else(open))
            .flatten();
        let Some(requests) = &self.requests else { return };
        let guest: Vec<Ipv4Addr> = of_nic(&plan.bridged, nic)
            .chain(self.place.floating.and_then(ipv4))
            .collect();
        for asker in requests.askers(&guest) {
            self.askers.retain(|other| *other != asker);
            self.askers.insert(0, asker);
            self.askers.truncate(ASKERS_MAX);
        }
    }
}

fn of_nic(addresses: &[(u8, Ipv4Addr)], nic: u8) -> impl Iterator<Item = Ipv4Addr> {
    addresses.iter().filter(move |(of, _)| *of == nic).map(|(_, it)| *it)
}

/// An address that is only in the settings yet has no route on the other hosts, so one that the log names goes first.
fn floating_place(nic: usize, floating: &[Floating], agreed: &[IpAddr]) -> Option<Place> {
    let of_nic = floating.iter().filter(|it| it.nic == nic);
    let all = of_nic.flat_map(|it| it.claim.addresses.iter().map(move |address| (it, *address)));
    let (floating, address) = all.min_by_key(|(_, address)| (!agreed.contains(address), address.is_ipv6()))?;
    Some(Place {
        interface: floating.interface.clone(),
        floating: Some(address),
    })
}

fn bridged_place(tap: &str) -> Option<Place> {
    let bridge = bridge_of(tap)?;
    let interface = ethernet_interfaces().into_iter().find(|it| it.name == bridge)?;
    let floating = None;
    Some(Place { interface, floating })
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// The routers that the first routes name on this interface (proc_net(5)).
fn gateways(interface: &str) -> BTreeSet<IpAddr> {
    use io::BufRead;
    const ROUTES_MAX: usize = 64;
    let gateway = |line: String| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, _, ipv4, ..] if name == interface => {
            Some(IpAddr::from(u32::from_str_radix(ipv4, 16).ok()?.to_ne_bytes()))
        }
        [_, _, _, _, ipv6, .., name] if name == interface => {
            Some(u128::from_str_radix(ipv6, 16).ok()?.to_be_bytes().into())
        }
        _ => None,
    };
    let files = ["route", "ipv6_route"].map(|name| std::fs::File::open(format!("/proc/thread-self/net/{name}")));
    let lines = files
        .into_iter()
        .flatten()
        .flat_map(|file| io::BufReader::new(file).lines().map_while(Result::ok).take(ROUTES_MAX));
    lines.filter_map(gateway).filter(|it| !it.is_unspecified()).collect()
}
