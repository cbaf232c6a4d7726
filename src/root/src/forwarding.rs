//! Lets a host forward the guests' packets without making it a router between its networks.
//!
//! The kernel forwards if a sysctl is not 0. We write 2, so the value says who has asked: while it is ours, a table of nftables drops
//! what concerns no guest. Whoever wants a router writes 1, as Docker and libvirt do, and the table goes. The table follows from the
//! host's state alone, so the services of all machines agree on it.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_host::failure::{Exit, Failure};

use crate::routes::{self, ToGuest};
use crate::ways::is_quotable;
use crate::{nft, sysctl};

const TABLE: &str = "quorate_forwarding";
const OFF: &str = "0";
const OURS: &str = "2";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Ipv4,
    Ipv6,
}

/// What a host forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forwards {
    Nothing,
    /// Only the guests' packets, as long as the table is there.
    ForGuests,
    /// Somebody else has turned it on.
    Everything,
}

impl Family {
    const ALL: [Family; 2] = [Family::Ipv4, Family::Ipv6];

    pub(crate) fn of(network: ipnetwork::IpNetwork) -> Family {
        if network.is_ipv4() { Family::Ipv4 } else { Family::Ipv6 }
    }

    /// For the kernel and for nft.
    fn name(self) -> &'static str {
        if self == Family::Ipv4 { "ipv4" } else { "ipv6" }
    }

    fn sysctl(self, interface: &str) -> PathBuf {
        format!("/proc/sys/net/{}/conf/{interface}/forwarding", self.name()).into()
    }

    fn on(self, interface: &str) -> Forwards {
        match fs::read_to_string(self.sysctl(interface)).as_deref().map(str::trim) {
            Ok(OFF) | Err(_) => Forwards::Nothing,
            Ok(OURS) => Forwards::ForGuests,
            Ok(_) => Forwards::Everything,
        }
    }

    pub fn forwards(self) -> Forwards {
        self.on("all")
    }

    /// The interfaces whose packets somebody else lets the host forward. Only IPv4 has such a switch.
    fn routed(self) -> Vec<String> {
        let is_routed = |name: &String| self == Family::Ipv4 && self.on(name) == Forwards::Everything;
        names("/proc/sys/net/ipv4/conf").filter(is_routed).collect()
    }

    /// The kernel passes the value on to each interface, so those of others are put back.
    fn set(self, value: &str) -> Result<(), Failure> {
        let routed = self.routed();
        sysctl::write(self.sysctl("all"), value)?;
        routed.iter().try_for_each(|name| sysctl::write(self.sysctl(name), "1"))
    }
}

/// Makes the host forward the packets of the guests to which it has routes.
pub(crate) fn turn_on(family: Family) -> Result<(), Failure> {
    match family.forwards() {
        Forwards::Everything => Ok(()),
        Forwards::ForGuests => apply(&script(None)),
        Forwards::Nothing => {
            apply(&script(Some(family)))?;
            family.set(OURS)?;
            apply(&script(None)) // another machine's service may have removed the table in between
        }
    }
}

/// Undoes that where the last guest has gone.
pub(crate) fn turn_off_unused() -> Result<(), Failure> {
    let mut ours = Family::ALL.to_vec();
    ours.retain(|it| it.forwards() == Forwards::ForGuests);
    let used = Vec::from_iter(routes::to_guests().iter().map(|it| Family::of(it.to)));
    let mut unused = ours.iter().filter(|it| !used.contains(it));
    unused.try_for_each(|it| it.set(OFF))?;
    Filter::default().keep()
}

/// Whether the host has the table.
pub fn is_filtered() -> bool {
    !nft::list("inet", TABLE).is_empty()
}

/// The script that has made the table, and how nft then listed it.
#[derive(Default)]
pub(crate) struct Filter((String, Vec<u8>));

impl Filter {
    /// Makes the table again if the host has changed, or somebody has changed the table.
    pub(crate) fn keep(&mut self) -> Result<(), Failure> {
        let now = (script(None), nft::list("inet", TABLE));
        if now != self.0 {
            apply(&now.0)?;
            self.0 = (now.0, nft::list("inet", TABLE));
        }
        Ok(())
    }
}

/// Replaces the table in one transaction.
fn apply(script: &str) -> Result<(), Failure> {
    nft::run(&format!("table inet {TABLE}\ndelete table inet {TABLE}\n{script}")).map_err(|error| {
        let what = format!("the host would forward all packets, not only the guest's, because nft has failed: {error}");
        let fix = "install nftables; if the host is meant to be a router, set the sysctl net.ipv4.ip_forward = 1";
        Failure::new(Exit::Permission, what, fix)
    })
}

/// The table for the families that are ours, and for the `next` one. It is empty if there is none.
fn script(next: Option<Family>) -> String {
    let mut ours = Family::ALL.to_vec();
    ours.retain(|it| it.forwards() == Forwards::ForGuests || Some(*it) == next);
    if ours.is_empty() {
        return String::new();
    }
    let mut rules = String::new();
    // With br_netfilter, frames that stay in a bridge pass this hook, too.
    let is_bridge = |name: &String| Path::new("/sys/class/net").join(name).join("bridge").exists();
    for bridge in names("/sys/class/net").filter(is_bridge).filter(|it| is_quotable(it)) {
        let _ = writeln!(rules, "iifname \"{bridge}\" oifname \"{bridge}\" accept");
    }
    for ToGuest { to, interface, is_tap } in routes::to_guests() {
        let ip = if to.is_ipv4() { "ip" } else { "ip6" };
        let from = if is_tap {
            String::new()
        } else {
            format!("{ip} saddr {to}")
        };
        let _ = writeln!(rules, "{ip} daddr {to} accept\niif {interface} {from} accept");
    }
    for family in ours {
        for name in family.routed().iter().filter(|it| is_quotable(it)) {
            let _ = writeln!(rules, "meta nfproto {} iifname \"{name}\" accept", family.name());
        }
        let _ = writeln!(rules, "meta nfproto {} drop", family.name());
    }
    format!("table inet {TABLE} {{\nchain only_guests {{\ntype filter hook forward priority filter\n{rules}}}\n}}\n")
}

/// Those in a `directory`, in their order.
fn names(directory: &str) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names = Vec::from_iter(entries.filter_map(|it| it.file_name().into_string().ok()));
    names.sort();
    names.into_iter()
}
