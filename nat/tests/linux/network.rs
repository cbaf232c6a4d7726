//! The network under test: its addresses, and the same forwarding rules once for [`nat::Nat`] and once for nftables.

use std::net::IpAddr;

use nat::{Config, Forward, Options, Protocol};

pub const GUEST_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 1];
pub const GATEWAY_MAC: [u8; 6] = [0x52, 0x54, 0, 0, 0, 2];

/// A link of the NAT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    World,
    Guest,
}

/// A packet that leaves the NAT, and the link on which it does.
pub type Output = (Side, Vec<u8>);

/// How the guest's IPv6 reaches the world.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ipv6 {
    Routed,
    Translated,
}

/// The addresses of one IP version.
pub struct Family {
    /// The guest's network.
    pub network: &'static str,
    /// The guest's addresses; translated packets go to the first.
    pub guest: Vec<IpAddr>,
    /// The addresses at which the world reaches the guest.
    pub external: Vec<IpAddr>,
    /// The external address to which some rules are bound.
    pub bound: IpAddr,
    /// The source network that some rules require.
    pub allowed: &'static str,
    /// A network in the world that is not `allowed`.
    pub other: &'static str,
    /// A router in the world, which sends ICMP errors.
    pub router: IpAddr,
    /// Addresses stay as they are.
    pub is_routed: bool,
}

/// Both IP versions of one configuration.
pub struct Network {
    pub ipv4: Family,
    pub ipv6: Family,
}

fn parse<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap_or_else(|error| panic!("{text}: {error:?}"))
}

impl Network {
    pub fn new(mode: Ipv6) -> Self {
        let ipv4 = Family {
            network: "10.0.2.0/24",
            guest: vec![parse("10.0.2.15")],
            external: ["203.0.113.1", "203.0.113.2", "203.0.113.3"].map(parse).into(),
            bound: parse("203.0.113.2"),
            allowed: "198.51.100.0/24",
            other: "192.0.2.0/24",
            router: parse("198.18.0.1"),
            is_routed: false,
        };
        let (network, guest) = match mode {
            Ipv6::Routed => ("2001:db8:77::/64", ["2001:db8:77:0:5054:ff:fe00:1", "2001:db8:77::2"]),
            Ipv6::Translated => ("fd77::/64", ["fd77::5054:ff:fe00:1", "fd77::2"]),
        };
        let guest: Vec<IpAddr> = guest.map(parse).into();
        let external = match mode {
            Ipv6::Routed => guest.clone(),
            Ipv6::Translated => vec![parse("2001:db8:113::1")],
        };
        let ipv6 = Family {
            network,
            guest,
            bound: external[external.len() - 1],
            external,
            allowed: "2001:db8:51::/48",
            other: "2001:db8:2::/48",
            router: parse("2001:db8:18::1"),
            is_routed: mode == Ipv6::Routed,
        };
        Self { ipv4, ipv6 }
    }

    pub fn config(&self) -> Config {
        let forward = |protocol, port| Forward {
            protocol,
            ports: (port, port),
        };
        Config {
            guest: parse("10.0.2.15/24"),
            guest_mac: GUEST_MAC,
            gateway: parse("10.0.2.2"),
            gateway_mac: GATEWAY_MAC,
            external: self.ipv4.external.iter().map(|one| parse(&one.to_string())).collect(),
            prefix: Some(parse(self.ipv6.network)),
            forward: vec![forward(Protocol::Tcp, 80), forward(Protocol::Udp, 53)],
            dns: Vec::new(),
            // No flow is evicted, and the half-open connections do not switch SYN cookies on.
            flows_max: 1024,
        }
    }

    pub fn options(&self) -> Options {
        let common = ["tcp/2222:22", "udp/5000-5009:6000-6009", "esp", "gre", "sctp", "ip/115"];
        let mut rules: Vec<_> = common.map(parse).into();
        for Family { bound, allowed, .. } in [&self.ipv4, &self.ipv6] {
            let restricted = [
                format!("tcp/443 to {bound}"),
                format!("udp/4500:500 to {bound}"),
                format!("tcp/25 from {allowed}"),
                format!("udp/161 from {allowed}"),
                format!("icmp from {allowed}"),
                format!("icmp to {bound}"),
            ];
            rules.extend(restricted.iter().map(|rule| parse::<nat::Rule>(rule)));
        }
        Options {
            rules,
            external_ipv6: (!self.ipv6.is_routed).then(|| parse(&self.ipv6.external[0].to_string())),
            ..Options::default()
        }
    }

    /// The input for `nft -f`.
    pub fn ruleset(&self) -> String {
        self.ipv4.table() + &self.ipv6.table()
    }
}

impl Family {
    pub fn is_ipv4(&self) -> bool {
        self.bound.is_ipv4()
    }

    /// The host with this number in the allowed network, or in the other one.
    pub fn peer(&self, is_allowed: bool, number: u8) -> IpAddr {
        match parse::<ipnetwork::IpNetwork>(if is_allowed { self.allowed } else { self.other }).ip() {
            IpAddr::V4(network) => IpAddr::V4((network.to_bits() + u32::from(number)).into()),
            IpAddr::V6(network) => IpAddr::V6((network.to_bits() + u128::from(number)).into()),
        }
    }

    /// The rules of the DNAT and the SNAT chain. The mark stands for "a rule forwards this", because routed IPv6 has no
    /// DNAT status to test.
    fn translations(&self) -> (String, String) {
        let (ip, icmp) = if self.is_ipv4() {
            ("ip", "icmp")
        } else {
            ("ip6", "icmpv6")
        };
        let Self { bound, allowed, .. } = self;
        let translate = |verb: &str, address: IpAddr, port: Option<u16>| match (self.is_routed, port) {
            (true, None) => "accept".to_owned(),
            (true, Some(port)) => format!("{verb} to :{port}"),
            (false, None) => format!("{verb} to {address}"),
            (false, Some(port)) => format!("{verb} to {}", std::net::SocketAddr::new(address, port)),
        };
        let dnat = |port| format!("ct mark set 1 {}", translate("dnat", self.guest[0], port));
        let snat = |address, port| translate("snat", address, port);
        let (first, same_port) = (self.external[0], dnat(None));
        let mut inbound = vec![
            format!("tcp dport 80 {same_port}"),
            format!("udp dport 53 {same_port}"),
            format!("tcp dport 2222 {}", dnat(Some(22))),
            format!("meta l4proto {{ 47, 50, 115, 132 }} {same_port}"),
            format!("{ip} daddr {bound} tcp dport 443 {same_port}"),
            format!("{ip} daddr {bound} udp dport 4500 {}", dnat(Some(500))),
            format!("{ip} daddr {bound} {icmp} type echo-request {same_port}"),
            format!("{ip} saddr {allowed} tcp dport 25 {same_port}"),
            format!("{ip} saddr {allowed} udp dport 161 {same_port}"),
            format!("{ip} saddr {allowed} {icmp} type echo-request {same_port}"),
        ];
        let if_bound = if self.is_routed {
            format!("ip6 saddr {bound}")
        } else {
            String::new()
        };
        let mut outbound = vec![
            "iifname world accept".to_owned(),
            format!("tcp sport 22 {}", snat(first, Some(2222))),
            format!("{if_bound} tcp sport 443 {}", snat(*bound, None)),
            format!("{if_bound} udp sport 500 {}", snat(*bound, Some(4500))),
        ];
        for (outside, inside) in (5000..=5009).zip(6000..) {
            inbound.push(format!("udp dport {outside} {}", dnat(Some(inside))));
            outbound.push(format!("udp sport {inside} {}", snat(first, Some(outside))));
        }
        outbound.push(snat(first, None));
        (inbound.join("\n"), outbound.join("\n"))
    }

    /// An ordinary stateful firewall with NAT. It drops what conntrack calls invalid, which would otherwise be forwarded
    /// untranslated, and what the router itself would send.
    fn table(&self) -> String {
        let ip = if self.is_ipv4() { "ip" } else { "ip6" };
        let external = self
            .external
            .iter()
            .map(IpAddr::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        let (inbound, outbound) = self.translations();
        format!(
            "table {ip} oracle {{
                chain inbound {{
                    type nat hook prerouting priority dstnat
                    {ip} daddr != {{ {external} }} accept
                    {inbound}
                }}
                chain outbound {{
                    type nat hook postrouting priority srcnat
                    {outbound}
                }}
                chain forward {{
                    type filter hook forward priority filter; policy drop
                    ct state invalid drop
                    ct state established,related accept
                    ct mark 1 accept
                    iifname guest {ip} saddr {network} {ip} daddr != {{ {external} }} accept
                }}
                chain output {{
                    type filter hook output priority filter; policy drop
                }}
            }}\n",
            network = self.network
        )
    }
}
