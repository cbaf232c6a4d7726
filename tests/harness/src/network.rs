//! The world around three hosts. On one switch there is only `brm`, and the client is plugged into it. For anycast there are
//! two upstream routers with BIRD (BGP, BFD, ECMP), a client, and a segment for peers and database:
//!
//! ```text
//!   client 198.51.100.2 --+-- r1 10.1.1.1 -- br1 --+-- up1  a 10.1.1.11  b .12  c .13
//!                         +-- r2 10.1.2.1 -- br2 --+-- up2  a 10.1.2.11  ...
//!             switch 10.9.0.254 (database) -- brm ---- m0   a 10.9.0.11  ...
//! ```
//! The routers choose a host by addresses. By ports, Linux uses the hash that a packet brings along from the client's socket, which
//! changes with each retransmission: the client would leave a dead host by itself, as it never does outside.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::shell::sh;

/// The hosts.
pub const HOSTS: [&str; 3] = ["a", "b", "c"];
/// Their cards, and the bridges these are plugged into.
const NICS: [(&str, &str); 3] = [("up1", "br1"), ("up2", "br2"), ("m0", "brm")];

/// How the hosts and the client are connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// One switch, and the guest has addresses of the hosts' network: [`FLOATING`].
    Floating,
    /// One switch, the hosts' NICs are in bridges, and the guest is on the segment itself, at [`BRIDGED`].
    Bridged,
    /// Two routers with BGP.
    Anycast,
}

impl Layout {
    /// Where the client reaches the guest.
    pub fn address(self) -> &'static str {
        match self {
            Layout::Floating => FLOATING[0],
            Layout::Bridged => BRIDGED,
            Layout::Anycast => ANYCAST,
        }
    }

    fn nics(self) -> &'static [(&'static str, &'static str)] {
        if self == Layout::Anycast { &NICS } else { &NICS[2..] }
    }
}

/// The number of a host in its addresses.
pub fn number(host: &str) -> usize {
    11 + usize::from(host.as_bytes()[0] - b'a')
}

/// The guest's addresses: one that both providers route, one of each, and one in its prefix.
pub const ANYCAST: &str = "203.0.113.10";
pub const OF_PROVIDER: [&str; 2] = ["192.0.2.101", "192.0.2.102"];
pub const PREFIX: &str = "2001:db8:77::/64";

/// Free addresses of the hosts' network.
pub const FLOATING: [&str; 2] = ["10.9.0.50", "2001:db8:a::50"];
/// What the guest chooses when no DHCP server answers.
pub const BRIDGED: &str = "10.77.0.2";

/// One switch, with the client and the hosts. These have the kernel's default settings: they forward nothing.
pub(crate) fn build_switch(layout: Layout) {
    sh("ip netns add switch; ip -n switch link set lo up
        ip -n switch link add brm type bridge; ip -n switch link set brm up; ip -n switch addr add 10.9.0.254/24 dev brm");
    HOSTS.into_iter().for_each(|host| plug(layout, host, number(host)));
    plug(layout, "client", 100);
    if layout == Layout::Bridged {
        sh("ip -n client addr add 10.77.0.9/24 dev m0");
    }
}

/// Plugs a host into the one switch, in a namespace of its name.
pub(crate) fn plug(layout: Layout, name: &str, number: usize) {
    sh(&format!(
        "ip netns add {name}; ip -n {name} link set lo up
             ip -n {name} link add m0 type veth peer name {name}-m0 netns switch
             ip -n {name} link set m0 up; ip -n switch link set {name}-m0 master brm up"
    ));
    let has_bridge = layout == Layout::Bridged && name != "client";
    if has_bridge {
        sh(&format!(
            "ip -n {name} link add br0 address 02:00:00:00:09:{number} type bridge
                 ip -n {name} link set m0 master br0; ip -n {name} link set br0 up"
        ));
    }
    let device = if has_bridge { "br0" } else { "m0" };
    sh(&format!(
        "ip -n {name} addr add 10.9.0.{number}/24 dev {device}; ip -n {name} addr add 2001:db8:a::{number}/64 dev {device} nodad"
    ));
}

/// Everything for anycast but the hosts. `folder` gets what BIRD writes.
pub fn build(folder: &Path) {
    for name in ["switch", "r1", "r2", "client"] {
        add_namespace(name);
    }
    for (_, bridge) in NICS {
        sh(&format!(
            "ip -n switch link add {bridge} type bridge; ip -n switch link set {bridge} up"
        ));
    }
    sh("ip -n switch addr add 10.9.0.254/24 dev brm
        ip -n client addr add 198.51.100.2/32 dev lo; ip -n client addr add 2001:db8:9::2/128 dev lo");
    for n in [1, 2] {
        sh(&format!(
            "ip -n switch link add s{n} type veth peer name h0 netns r{n}; ip -n switch link set s{n} master br{n} up
             ip -n r{n} addr add 10.1.{n}.1/24 dev h0; ip -n r{n} addr add 2001:db8:1:{n}::1/64 dev h0; ip -n r{n} link set h0 up
             ip -n client link add c{n} type veth peer name c0 netns r{n}
             ip -n client addr add 10.2.{n}.2/24 dev c{n}; ip -n client addr add 2001:db8:2:{n}::2/64 dev c{n}
             ip -n client link set c{n} up
             ip -n r{n} addr add 10.2.{n}.1/24 dev c0; ip -n r{n} addr add 2001:db8:2:{n}::1/64 dev c0; ip -n r{n} link set c0 up
             # A provider lets nobody use the other one's addresses (BCP 38).
             ip netns exec r{n} nft 'add table ip provider; add chain ip provider in {{ type filter hook prerouting priority 0; }}
                add rule ip provider in iif h0 ip saddr {} drop'",
            OF_PROVIDER[2 - n]
        ));
        lead_client(n);
        std::fs::write(folder.join(format!("r{n}.conf")), router(n)).unwrap();
    }
}

/// The client's way out through provider `n`, and the way back. One way at a time: with two, a Linux client takes the other one by
/// itself when it has to send again.
fn lead_client(n: usize) {
    sh(&format!(
        "ip -n r{n} route replace 198.51.100.2/32 via 10.2.{n}.2; ip -n r{n} route replace 2001:db8:9::2/128 via 2001:db8:2:{n}::2
         ip -n client route replace default via 10.2.{n}.1 src 198.51.100.2 metric {n}
         ip -n client route replace default via 2001:db8:2:{n}::1 src 2001:db8:9::2 metric {n}
         ip -n client route replace {}/32 via 10.2.{n}.1 src 198.51.100.2",
        OF_PROVIDER[n - 1]
    ));
}

fn add_namespace(name: &str) {
    sh(&format!(
        "ip netns add {name}
         ip netns exec {name} sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0 \
            net.ipv4.conf.all.ignore_routes_with_linkdown=1 net.ipv4.conf.default.ignore_routes_with_linkdown=1 \
            net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0 net.ipv6.conf.all.keep_addr_on_down=1 \
            net.ipv6.conf.all.ignore_routes_with_linkdown=1 net.ipv6.conf.default.ignore_routes_with_linkdown=1
         ip -n {name} link set lo up"
    ));
}

/// Start BIRD on router `n`. It ends with the test.
pub(crate) fn start_router(folder: &Path, n: usize) -> Child {
    let (settings, control) = (folder.join(format!("r{n}.conf")), folder.join(format!("r{n}.ctl")));
    let mut command = Command::new("setpriv");
    command.args([
        "--pdeathsig",
        "KILL",
        "ip",
        "netns",
        "exec",
        &format!("r{n}"),
        "bird",
        "-f",
        "-c",
    ]);
    command.arg(settings).arg("-s").arg(control).stdin(Stdio::null());
    command.spawn().unwrap()
}

/// Cut a router's cables, or mend them.
pub(crate) fn set_router(n: usize, up: bool) {
    let state = if up { "up" } else { "down" };
    sh(&format!(
        "ip -n r{n} link set h0 {state}; ip -n r{n} link set c0 {state}"
    ));
    if up {
        lead_client(n);
    }
}

fn router(n: usize) -> String {
    let peer = |host: &&str| {
        let number = number(host);
        format!(
            "protocol bgp {host} from host {{ neighbor 10.1.{n}.{number} as 65001; }}
             protocol bgp {host}v6 from host6 {{ neighbor 2001:db8:1:{n}::{number} as 65001; }}\n"
        )
    };
    let peers: String = HOSTS.iter().map(peer).collect();
    let own = OF_PROVIDER[n - 1];
    format!(
        "router id 10.1.{n}.1;
         protocol device {{ scan time 10; }}
         protocol bfd {{ interface \"h0\" {{ min rx interval 50 ms; min tx interval 50 ms; idle tx interval 300 ms; multiplier 3; }}; }}
         protocol kernel {{ merge paths yes limit 8; ipv4 {{ import none; export where source = RTS_BGP; }}; }}
         protocol kernel {{ merge paths yes limit 8; ipv6 {{ import none; export where source = RTS_BGP; }}; }}
         protocol static world {{ ipv4; route 0.0.0.0/0 unreachable; }}
         protocol static world6 {{ ipv6; route ::/0 unreachable; }}
         template bgp session {{
           bfd on; hold time 9; keepalive time 3; connect retry time 1; connect delay time 1; error wait time 1, 5;
         }}
         template bgp host from session {{
           local 10.1.{n}.1 as 65000;
           ipv4 {{ import where net ~ [{ANYCAST}/32, {own}/32]; export where proto = \"world\"; next hop self; }};
         }}
         template bgp host6 from session {{
           local 2001:db8:1:{n}::1 as 65000;
           ipv6 {{ import where net = {PREFIX}; export where proto = \"world6\"; next hop self; }};
         }}
         {peers}"
    )
}

/// Plug a host in, in a namespace of its name.
pub fn add_host(host: &str) {
    let number = number(host);
    add_namespace(host);
    // As after Debian's installation.
    sh(&format!(
        "ip netns exec {host} sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0"
    ));
    for (nic, bridge) in NICS {
        let (address, ipv6) = match nic {
            "up1" => (format!("10.1.1.{number}"), format!("2001:db8:1:1::{number}")),
            "up2" => (format!("10.1.2.{number}"), format!("2001:db8:1:2::{number}")),
            _ => (format!("10.9.0.{number}"), format!("2001:db8:a::{number}")),
        };
        sh(&format!(
            "ip -n {host} link add {nic} type veth peer name {host}-{nic} netns switch
             ip -n {host} addr add {address}/24 dev {nic}; ip -n {host} addr add {ipv6}/64 dev {nic}
             ip -n {host} link set {nic} up
             ip -n switch link set {host}-{nic} master {bridge} up"
        ));
    }
}

/// Cut cables, or mend them. The host sees that its carrier is gone.
pub fn set_cables(host: &str, nics: &[&str], up: bool) {
    for nic in nics {
        sh(&format!(
            "ip -n switch link set {host}-{nic} {}",
            if up { "up" } else { "down" }
        ));
    }
}

/// Let nothing pass, or everything. Nobody's carrier changes.
pub fn set_silent(layout: Layout, host: &str, silent: bool) {
    for (nic, _) in layout.nics() {
        let state = if silent { 0 } else { 3 };
        sh(&format!("bridge -n switch link set dev {host}-{nic} state {state}"));
    }
}

/// The columns of `/proc/net/dev` for each interface of a namespace.
pub fn interface_counters(namespace: &str) -> BTreeMap<String, Vec<u64>> {
    let table = quorate_demo::topology::inside(namespace, || std::fs::read_to_string("/proc/thread-self/net/dev"));
    let columns = |numbers: &str| numbers.split_whitespace().map(|it| it.parse().unwrap()).collect();
    let table = table.unwrap();
    let rows = table.lines().filter_map(|line| line.split_once(':'));
    rows.map(|(name, numbers)| (name.trim().to_owned(), columns(numbers)))
        .collect()
}

/// Packets that went to each host by each uplink.
fn counters() -> Vec<((&'static str, &'static str), u64)> {
    let table = interface_counters("switch");
    let sent = |port: String| table.get(&port).map_or(0, |columns| columns[9]);
    let ports = HOSTS.iter().flat_map(|host| ["up1", "up2"].map(|nic| (*host, nic)));
    ports
        .map(|(host, nic)| ((host, nic), sent(format!("{host}-{nic}"))))
        .collect()
}

/// The host, and its card, that get most packets: where the routers send the client that talks now.
pub fn path() -> (&'static str, &'static str) {
    let before = counters();
    std::thread::sleep(std::time::Duration::from_millis(400));
    let more = counters()
        .into_iter()
        .zip(before)
        .map(|((port, after), (_, before))| (after - before, port));
    more.max().unwrap().1
}
