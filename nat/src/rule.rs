//! Rules that say more than a [`Forward`] can, and how all rules are written:
//!
//! ```text
//!  tcp/80   udp/5000-5009   icmp   esp   ip/115   all
//!  tcp/2222:22                     the guest has the service at another port
//!  tcp/443 to 203.0.113.11         only at this external address
//!  tcp/22 from 192.0.2.0/24 ...    only for clients in these networks
//! ```

use std::cmp::Reverse;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnetwork::IpNetwork;
use serde::{Deserialize, Serialize};

use crate::packet::ipv4::{ICMP, TCP, UDP};
use crate::packet::is_opaque;
use crate::{Forward, Protocol};

/// Protocols that have a name in rules (IANA).
const NAMES: [(&str, u8); 7] = [
    ("icmp", ICMP),
    ("tcp", TCP),
    ("udp", UDP),
    ("gre", 47),
    ("esp", 50),
    ("ah", 51),
    ("sctp", 132),
];
/// Stands for every other protocol in `all`. The number is reserved (IANA), so no packet needs it.
pub(crate) const OTHERS: u8 = 255;
const EVERY_PORT: (u16, u16) = (1, u16::MAX);

/// A kind of traffic that the world may start towards the guest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    /// The IP protocol number. That of ICMP means echo requests of both IP versions; see also [`OTHERS`].
    pub protocol: u8,
    /// External ports, both ends included; `(0, 0)` unless the protocol is TCP or UDP.
    pub ports: (u16, u16),
    /// The guest's port for the first of them.
    pub guest_port: u16,
    /// It holds only at this external address.
    pub to: Option<IpAddr>,
    /// It holds only for clients in this network.
    pub from: Option<IpNetwork>,
}

/// A text that is no rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} {what}; write \"tcp/7\", \"tcp/1000-2000\", \"udp/53\", \"tcp/2222:22\", \"icmp\", \"esp\", \"ip/115\" or \"all\", \
     and after it \"to ADDRESS\" or \"from NETWORK\" if needed"
)]
pub struct RuleError {
    text: String,
    what: String,
}

impl Rule {
    /// The rules that `text` stands for: one for each protocol of `all`, and for each network after `from`.
    ///
    /// # Errors
    /// The text is no rule.
    pub fn parse_all(text: &str) -> Result<Vec<Rule>, RuleError> {
        parse(&text.to_ascii_lowercase()).map_err(|what| RuleError {
            text: text.to_owned(),
            what,
        })
    }

    /// The same rule as a [`Forward`], if that can say it.
    pub fn plain(&self) -> Option<Forward> {
        let protocol = match self.protocol {
            TCP => Protocol::Tcp,
            UDP => Protocol::Udp,
            ICMP => Protocol::Icmp,
            _ => return None,
        };
        let ports = self.ports;
        (self.guest_port == ports.0 && self.to.is_none() && self.from.is_none()).then_some(Forward { protocol, ports })
    }

    /// The rule that `all` has for the other protocols, if `forward` has the rest of it.
    pub fn implied_by(forward: &[Forward]) -> Option<Rule> {
        let has = |rule: &Rule| forward.iter().any(|other| Rule::from(other) == *rule);
        let [tcp, udp, icmp, others] = everything();
        [tcp, udp, icmp].iter().all(has).then_some(others)
    }

    /// Whether its ports are a range on both sides, as far as its protocol has any.
    pub fn is_valid(&self) -> bool {
        let (first, last) = self.ports;
        match self.protocol {
            TCP | UDP => {
                0 < first && first <= last && 0 < self.guest_port && self.guest_port.checked_add(last - first).is_some()
            }
            protocol => (protocol == ICMP || is_opaque(protocol)) && (first, last, self.guest_port) == (0, 0, 0),
        }
    }

    /// The guest's port for packets of `protocol` to `port` of the external `address`, whoever sends them.
    pub fn inside(&self, protocol: u8, address: IpAddr, port: u16) -> Option<u16> {
        (self.carries(protocol) && self.to.is_none_or(|to| to == address)).then_some(())?;
        self.shifted(port, self.ports.0, self.guest_port)
    }

    /// The external port that leads to the guest's `port`.
    pub fn outside(&self, protocol: u8, port: u16) -> Option<u16> {
        self.carries(protocol).then_some(())?;
        self.shifted(port, self.guest_port, self.ports.0)
    }

    /// `port`, which is in the range that begins at `from`, in the one that begins at `to`. A rule without ports changes none.
    fn shifted(&self, port: u16, from: u16, to: u16) -> Option<u16> {
        match self.ports {
            (0, 0) => Some(port),
            (first, last) => Some(to + port.checked_sub(from).filter(|offset| *offset <= last - first)?),
        }
    }

    /// Whether it holds for `client`.
    pub fn allows(&self, client: IpAddr) -> bool {
        self.from.is_none_or(|network| network.contains(client))
    }

    /// Of the rules that fit a packet, the one with the lowest rank counts: that for one address, then that for the fewest
    /// clients, then that for the fewest ports.
    pub fn rank(&self) -> impl Ord + use<> {
        let clients = Reverse(self.from.map(|network| network.prefix()));
        (self.to.is_none(), clients, self.ports.1 - self.ports.0)
    }

    /// Whether both have the same rank, and lead some packet to different ports.
    pub(crate) fn contradicts(&self, other: &Rule) -> bool {
        let port = self.ports.0.max(other.ports.0);
        let address = self.to.unwrap_or([0; 4].into());
        let [own, others] = [self, other].map(|rule| rule.inside(self.protocol, address, port));
        self.rank() == other.rank() && self.from == other.from && own.zip(others).is_some_and(|(a, b)| a != b)
    }

    fn carries(&self, protocol: u8) -> bool {
        self.protocol == protocol || self.protocol == OTHERS && is_opaque(protocol)
    }

    fn of(protocol: u8, ports: (u16, u16)) -> Rule {
        Rule {
            protocol,
            ports,
            guest_port: ports.0,
            to: None,
            from: None,
        }
    }
}

/// What rules and `conntrack` call an IP protocol.
pub fn protocol_name(protocol: u8) -> Option<&'static str> {
    NAMES.iter().find(|named| named.1 == protocol).map(|named| named.0)
}

fn everything() -> [Rule; 4] {
    [(TCP, EVERY_PORT), (UDP, EVERY_PORT), (ICMP, (0, 0)), (OTHERS, (0, 0))]
        .map(|(protocol, ports)| Rule::of(protocol, ports))
}

fn parse(text: &str) -> Result<Vec<Rule>, String> {
    let mut words = text.split_whitespace().peekable();
    let rules = parse_traffic(words.next().ok_or("is empty")?)?;
    let (mut to, mut from) = (None, Vec::new());
    while let Some(word) = words.next() {
        let mut value = || words.next_if(|next| !["to", "from"].contains(next));
        match word {
            "to" if to.is_none() => {
                let address = value().and_then(|address| address.parse().ok());
                to = Some(address.ok_or("has no IP address after \"to\"")?);
            }
            "from" if from.is_empty() => {
                from = std::iter::from_fn(value).map(parse_network).collect::<Result<_, _>>()?;
                if from.is_empty() {
                    return Err("has no network after \"from\"".into());
                }
            }
            _ => return Err(format!("has the unexpected word {word:?}")),
        }
    }
    if from.is_empty() {
        from.push(None);
    }
    let for_each_network = |rule: Rule| from.iter().map(move |&from| Rule { to, from, ..rule });
    Ok(rules.into_iter().flat_map(for_each_network).collect())
}

fn parse_network(text: &str) -> Result<Option<IpNetwork>, String> {
    let wrong = |_| format!("has {text:?} after \"from\", which is not an address or a network");
    let network: IpNetwork = text.parse().map_err(wrong)?;
    IpNetwork::new(network.network(), network.prefix())
        .map(Some)
        .map_err(wrong)
}

fn parse_traffic(word: &str) -> Result<Vec<Rule>, String> {
    let (name, rest) = word
        .split_once('/')
        .map_or((word, None), |(name, rest)| (name, Some(rest)));
    // As in /etc/services, and for Docker and firewalld.
    let (name, rest) = match rest {
        Some(protocol @ ("tcp" | "udp")) => (protocol, Some(name)),
        _ => (name, rest),
    };
    let protocol = NAMES.iter().find(|named| named.0 == name).map(|named| named.1);
    let rule = match (name, protocol, rest) {
        ("all", _, None) => return Ok(everything().into()),
        ("ip", _, Some(number)) => {
            let protocol = number.parse().ok().filter(|protocol| is_opaque(*protocol));
            let wrong = "is not the number of an IP protocol besides TCP, UDP, ICMP and the extension headers of IPv6";
            Rule::of(protocol.ok_or(wrong)?, (0, 0))
        }
        (_, Some(protocol @ (TCP | UDP)), Some(ports)) => parse_ports(protocol, ports)?,
        (_, Some(TCP | UDP), None) => return Err("has no port".into()),
        (_, Some(protocol), None) => Rule::of(protocol, (0, 0)),
        (_, Some(_), Some(_)) => return Err(format!("has a port, but {name} is forwarded as a whole")),
        (_, None, _) => return Err("does not name a supported protocol".into()),
    };
    Ok(vec![rule])
}

fn parse_ports(protocol: u8, text: &str) -> Result<Rule, String> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let range = first.parse::<u16>().ok().zip(last.parse::<u16>().ok());
        let range = range.filter(|(first, last)| 0 < *first && first <= last);
        range.ok_or("is not a port or a range of ports (1 to 65535)")
    };
    let (outside, inside) = text.split_once(':').unwrap_or((text, text));
    let (ports, inside) = (range(outside)?, range(inside)?);
    if ports.1 - ports.0 != inside.1 - inside.0 {
        return Err("maps a range of ports to one of another length".into());
    }
    Ok(Rule {
        guest_port: inside.0,
        ..Rule::of(protocol, ports)
    })
}

impl From<&Forward> for Rule {
    fn from(rule: &Forward) -> Rule {
        match rule.protocol {
            Protocol::Tcp => Rule::of(TCP, rule.ports),
            Protocol::Udp => Rule::of(UDP, rule.ports),
            Protocol::Icmp => Rule::of(ICMP, (0, 0)),
        }
    }
}

/// A text that stands for one rule.
impl FromStr for Rule {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Rule, RuleError> {
        let rules: Result<[Rule; 1], _> = Rule::parse_all(text)?.try_into();
        rules.map(|[rule]| rule).map_err(|_| RuleError {
            text: text.to_owned(),
            what: "stands for several rules".into(),
        })
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = |first: u16| match self.ports.1.saturating_sub(self.ports.0) {
            0 => first.to_string(),
            more => format!("{first}-{}", first.saturating_add(more)),
        };
        match protocol_name(self.protocol) {
            Some(name) if matches!(self.protocol, TCP | UDP) => write!(to, "{name}/{}", range(self.ports.0))?,
            Some(name) => to.write_str(name)?,
            None => write!(to, "ip/{}", self.protocol)?,
        }
        if self.guest_port != self.ports.0 {
            write!(to, ":{}", range(self.guest_port))?;
        }
        if let Some(address) = self.to {
            write!(to, " to {address}")?;
        }
        self.from.map_or(Ok(()), |network| write!(to, " from {network}"))
    }
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn a_rule_is_shown_as_it_is_written() {
        for text in [
            "tcp/80",
            "udp/5000-5009:6000-6009",
            "tcp/2222:22 to 203.0.113.2 from 192.0.2.0/24",
            "icmp from 2001:db8::/32",
            "sctp",
            "ip/115",
        ] {
            assert_eq!(text.parse::<Rule>().unwrap().to_string(), text);
        }
        let rules = Rule::parse_all("ALL from 192.0.2.9/24 198.51.100.7").unwrap();
        assert_eq!(rules.len(), 8);
        assert_eq!(rules[0].to_string(), "tcp/1-65535 from 192.0.2.0/24");
        for rule in rules {
            assert!(rule.is_valid());
            assert_eq!(rule.to_string().parse(), Ok(rule));
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (text, what) in [
            ("", "is empty"),
            ("tcp", "has no port"),
            ("tcp/0", "not a port"),
            ("tcp/22:", "not a port"),
            ("tcp/1-9:22", "another length"),
            ("sctp/2905", "as a whole"),
            ("ip/6", "besides TCP"),
            ("dccp", "supported protocol"),
            ("tcp/22 to", "no IP address"),
            ("tcp/22 from to 192.0.2.1", "no network"),
            ("tcp/22 from office", "\"office\" after"),
            ("tcp/22 udp/53", "unexpected word"),
        ] {
            let error = Rule::parse_all(text).unwrap_err().to_string();
            assert!(error.contains(what), "{error}");
        }
    }
}
