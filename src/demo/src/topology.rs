//! A small internet on one host, out of network namespaces: client - router - nodes, and a second network that links
//! the nodes with each other.
//!
//! ```text
//!                      +-- node0: up0  vm0 (TAP)      external address 203.0.113.10/32 behind every vm0
//!   client -- router --+-- node1: up0  vm0 (TAP)      10.1.0.0/24 client, 10.1.1+N.0/24 uplinks
//!                      +-- node2: up0  vm0 (TAP)
//!   "peers" bridge: node0..N: m0 10.9.0.1+N/24        links between nodes (and to a database, where it is there)
//!   door0..N - a node's host                          10.2.N.0/24, only if a test or demo adds them
//! ```
//!
//! Where the kernel has IPv6, client and uplinks are in 2001:db8:1:0::/64 and 2001:db8:1:1+N::/64, too, and the guest's
//! prefix is behind every vm0.
//!
//! Everything lives in a mount and a network namespace of its own, so nothing collides with the host or with another
//! topology, and the kernel removes all of it when the last process inside is gone. [`switch`] builds a smaller one.

pub mod switch;

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use netbridge::Tap;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};

/// The address under which the world knows the guest: the same behind every node (anycast). RFC 5737.
pub const EXTERNAL: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 10);
/// The network in which the guest chooses its IPv6 addresses: 64 bits, the same behind every node. RFC 3849.
pub const PREFIX: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0x77, 0, 0, 0, 0, 0);
/// The TAP in every node's namespace.
pub const TAP: &str = "vm0";
/// The TAP whose carrier says that the router may send here.
pub const ANNOUNCE: &str = "vm0a";
/// Another one, for a guest's second network card.
pub const SECOND_TAP: &str = "vm1";
/// The uplink in every node's namespace.
pub const UPLINK: &str = "up0";
/// Where TAPs are made.
const TUN: &str = "/dev/net/tun";
/// The namespace of the bridge between the nodes; it has an address there itself.
pub const PEERS: &str = "peers";
/// The bridge that joins the TAPs and the client in mode `l2`.
pub const SEGMENT: &str = "seg0";
/// The client's address there: in the network the guest is in when no DHCP server answers it.
pub(crate) const SEGMENT_CLIENT: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 9);
/// Where `ip netns` keeps its names.
const NAMES: &str = "/run/netns";

/// Why a topology cannot be built or changed.
#[derive(Debug, thiserror::Error)]
pub enum TopologyError {
    /// The kernel refuses namespaces to this user.
    #[error(
        "cannot create namespaces ({0}); run as root, or allow unprivileged user namespaces{switches} and access to /dev/net/tun",
        switches = closed_switches(Path::new("/proc/sys"))
    )]
    Namespaces(io::Error),
    /// No TAPs for this user.
    #[error("cannot open {TUN} ({0}); run as root, or load the module tun and let this user read and write the device")]
    Tun(io::Error),
    /// A command failed.
    #[error("`{command}` failed: {message}")]
    Command {
        /// The command line.
        command: String,
        /// What it printed, or why it could not run.
        message: String,
    },
}

/// The command that sets those sysctls below `directory` which keep users from namespaces, in parentheses. Empty if none does.
fn closed_switches(directory: &Path) -> String {
    // The name, the value that forbids, and one that allows. With Ubuntu's switch, a user gets namespaces, but no capabilities there.
    let switches = [
        ("kernel.unprivileged_userns_clone", "0", "1"),
        ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),
        ("user.max_user_namespaces", "0", "1024"),
    ];
    let closed = switches.iter().filter_map(|(name, forbids, allows)| {
        let value = std::fs::read_to_string(directory.join(name.replace('.', "/"))).ok()?;
        (value.trim() == *forbids).then(|| format!(" {name}={allows}"))
    });
    match closed.collect::<String>() {
        settings if settings.is_empty() => settings,
        settings => format!(" (sysctl{settings})"),
    }
}

/// Move the calling thread, and the threads and processes it starts from now on, into fresh namespaces. Without root
/// this makes a user namespace first, which needs a process with one thread.
///
/// # Errors
/// The kernel refuses.
pub fn isolate() -> Result<(), TopologyError> {
    let (uid, gid) = (nix::unistd::getuid(), nix::unistd::getgid());
    let fresh = CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET;
    if uid.is_root() {
        unshare(fresh).map_err(refused)?;
    } else {
        unshare(fresh | CloneFlags::CLONE_NEWUSER).map_err(refused)?;
        let write = |path, text: String| std::fs::write(path, text).map_err(TopologyError::Namespaces);
        write("/proc/self/setgroups", "deny".into())?; // user_namespaces(7): before gid_map
        write("/proc/self/uid_map", format!("0 {uid} 1"))?;
        write("/proc/self/gid_map", format!("0 {gid} 1"))?;
    }
    let none: Option<&str> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).map_err(refused)?;
    if !Path::new(NAMES).is_dir() && std::fs::create_dir(NAMES).is_err() {
        mount(Some("quorate"), "/run", Some("tmpfs"), MsFlags::empty(), none).map_err(refused)?;
        std::fs::create_dir(NAMES).map_err(TopologyError::Namespaces)?;
    }
    mount(Some("quorate"), NAMES, Some("tmpfs"), MsFlags::empty(), none).map_err(refused)
}

fn refused(errno: nix::errno::Errno) -> TopologyError {
    TopologyError::Namespaces(errno.into())
}

/// The namespaces and links, until the last process in them ends.
#[derive(Debug)]
pub struct Topology {
    nodes: usize,
}

impl Topology {
    /// Build it in the calling thread's namespaces (see [`isolate`]), with `nodes` nodes (1 to 100) whose uplinks are up
    /// and whose TAPs have no carrier yet.
    ///
    /// # Errors
    /// A command failed.
    pub fn build(nodes: usize) -> Result<Topology, TopologyError> {
        check_tun()?;
        let names: Vec<String> = (0..nodes)
            .map(node)
            .chain(["client", "router"].map(String::from))
            .collect();
        names.iter().try_for_each(|name| add_namespace(name))?;
        forward_packets("router")?;
        join(("client", "c0", "10.1.0.2/24"), ("router", "rc", "10.1.0.1/24"))?;
        ip(&["-n", "client", "route", "add", "default", "via", "10.1.0.1"])?;
        join_ipv6("client", "c0", "rc", 0)?;
        add_peers()?;
        for index in 0..nodes {
            build_node(index)?;
        }
        Ok(Topology { nodes })
    }

    /// How many nodes.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.nodes
    }

    /// Whether the namespaces belong to a user namespace of an ordinary user.
    #[must_use]
    pub(crate) fn rootless(&self) -> bool {
        // The kernel shows the identity as "0 0 4294967295" outside of user namespaces.
        std::fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| map.split_whitespace().nth(2) == Some("1"))
    }

    /// Send every node the packets for its [`own_address`].
    ///
    /// # Errors
    /// A command failed.
    pub(crate) fn route_own_addresses(&self) -> Result<(), TopologyError> {
        (0..self.nodes).try_for_each(|index| {
            let (to, via) = (format!("{}/32", own_address(index)), uplink_address(index).to_string());
            ip(&["-n", "router", "route", "add", &to, "via", &via])?;
            ip(&["-n", &node(index), "route", "add", &to, "dev", TAP])
        })
    }

    /// Join every node's TAP `tap` and the client to one Ethernet segment, for mode `l2`. The client's end is [`SEGMENT`], with
    /// the address [`SEGMENT_CLIENT`].
    ///
    /// # Errors
    /// A command failed.
    pub fn join_segment(&self, tap: &str) -> Result<(), TopologyError> {
        let address = format!("{SEGMENT_CLIENT}/24");
        ip(&["-n", "client", "link", "add", SEGMENT, "type", "bridge"])?;
        ip(&["-n", "client", "addr", "add", &address, "dev", SEGMENT])?;
        ip(&["-n", "client", "link", "set", SEGMENT, "up"])?;
        for index in 0..self.nodes {
            let (name, port) = (node(index), format!("t{index}"));
            ip(&["-n", &name, "link", "add", SEGMENT, "type", "bridge"])?;
            ip(&["-n", &name, "link", "set", SEGMENT, "up"])?;
            ip(&[
                "-n", &name, "link", "add", "s0", "type", "veth", "peer", "name", &port, "netns", "client",
            ])?;
            ip(&["-n", &name, "link", "set", "s0", "master", SEGMENT, "up"])?;
            ip(&["-n", &name, "link", "set", tap, "master", SEGMENT])?;
            ip(&["-n", "client", "link", "set", &port, "master", SEGMENT, "up"])?;
        }
        Ok(())
    }

    /// Give every node a TAP for a second network card, [`SECOND_TAP`].
    ///
    /// # Errors
    /// A command failed.
    pub fn add_second_taps(&self) -> Result<(), TopologyError> {
        (0..self.nodes).try_for_each(|index| add_tap(index, SECOND_TAP))
    }

    /// Add a door: a namespace with a client, which is not plugged in yet.
    ///
    /// # Errors
    /// A command failed.
    pub(crate) fn add_door(&self, number: usize) -> Result<(), TopologyError> {
        // Answers that other nodes send for their clients go nowhere.
        ip(&[
            "-n",
            "router",
            "route",
            "add",
            "blackhole",
            &format!("10.2.{number}.0/24"),
        ])?;
        add_namespace(&door(number))
    }

    /// Plug a door's cable into node `index`'s host: this is its only way to the guest. It may have been plugged in elsewhere.
    ///
    /// # Errors
    /// A command failed.
    pub(crate) fn plug_door(&self, number: usize, index: usize) -> Result<(), TopologyError> {
        let (name, port) = (door(number), format!("d{number}"));
        let _ = ip(&["-n", &name, "link", "del", "c0"]); // the first time there is none
        let (own, gateway) = (format!("10.2.{number}.2/24"), format!("10.2.{number}.1"));
        join((&name, "c0", &own), (&node(index), &port, &format!("{gateway}/24")))?;
        ip(&["-n", &name, "route", "add", "default", "via", &gateway])
    }

    /// Take node `index`'s uplink away (its end loses carrier), or give it back.
    ///
    /// # Errors
    /// A command failed.
    pub fn set_uplink(&self, index: usize, up: bool) -> Result<(), TopologyError> {
        ip(&[
            "-n",
            "router",
            "link",
            "set",
            &format!("r{index}"),
            if up { "up" } else { "down" },
        ])?;
        if up {
            ip(&[
                "-n",
                &node(index),
                "route",
                "replace",
                "default",
                "via",
                &format!("10.1.{}.1", index + 1),
            ])?;
        }
        Ok(())
    }

    /// Cut node `index` off from the other nodes, or join it again. Nobody's link goes down: packets vanish.
    ///
    /// # Errors
    /// A command failed.
    pub fn set_peer_link(&self, index: usize, up: bool) -> Result<(), TopologyError> {
        set_port(&format!("p{index}"), up)
    }

    /// Unplug node `index` from the bridge between the nodes, and return a TAP that has its address instead.
    ///
    /// # Errors
    /// A command failed.
    pub(crate) fn tap_peer_link(&self, index: usize) -> Result<Tap, TopologyError> {
        let (name, address) = (node(index), format!("{}/24", peer_address(index)));
        ip(&["-n", &name, "link", "del", "m0"])?;
        let options = netbridge::tap::Options {
            carrier: true,
            ..Default::default()
        };
        let tap =
            inside(&name, || Tap::open("m0", options)).map_err(|error| TopologyError::Tun(io::Error::other(error)))?;
        ip(&["-n", &name, "addr", "add", &address, "dev", "m0"])?;
        Ok(tap)
    }

    /// Add a host to the network between the nodes, in a namespace `name` of its own: a server of the database.
    ///
    /// # Errors
    /// A command failed.
    pub fn add_host(&self, name: &str, address: Ipv4Addr) -> Result<(), TopologyError> {
        add_namespace(name)?;
        join_peers(name, name, address)
    }

    /// Cut host `name` (see [`add_host`](Topology::add_host)) off from everybody, or join it again.
    ///
    /// # Errors
    /// A command failed.
    pub fn set_host_link(&self, name: &str, up: bool) -> Result<(), TopologyError> {
        set_port(name, up)
    }
}

fn check_tun() -> Result<(), TopologyError> {
    let opened = File::options().read(true).write(true).open(TUN);
    opened.map(drop).map_err(TopologyError::Tun)
}

/// The bridge between the nodes, in a namespace of its own.
fn add_peers() -> Result<(), TopologyError> {
    add_namespace(PEERS)?;
    ip(&["-n", PEERS, "link", "add", "br0", "type", "bridge"])?;
    ip(&["-n", PEERS, "addr", "add", "10.9.0.254/24", "dev", "br0"])?;
    ip(&["-n", PEERS, "link", "set", "br0", "up"])
}

fn add_namespace(name: &str) -> Result<(), TopologyError> {
    ip(&["netns", "add", name])?;
    if has_ipv6() {
        // Nobody else is there who could have an address: a second of looking for him would only be in the way. And a link
        // that was down has the same address afterwards, as with IPv4.
        let settings = [("conf/default/accept_dad", "0"), ("conf/all/keep_addr_on_down", "1")];
        write_settings(name, "ipv6", &settings)?;
    }
    ip(&["-n", name, "link", "set", "lo", "up"])
}

fn set_port(port: &str, up: bool) -> Result<(), TopologyError> {
    ip(&["-n", PEERS, "link", "set", port, if up { "up" } else { "down" }])
}

fn build_node(index: usize) -> Result<(), TopologyError> {
    let name = node(index);
    let subnet = index + 1;
    forward_packets(&name)?;
    join(
        (&name, UPLINK, &format!("10.1.{subnet}.2/24")),
        ("router", &format!("r{index}"), &format!("10.1.{subnet}.1/24")),
    )?;
    ip(&[
        "-n",
        &name,
        "route",
        "add",
        "default",
        "via",
        &format!("10.1.{subnet}.1"),
    ])?;
    join_ipv6(&name, UPLINK, &format!("r{index}"), subnet)?;
    join_peers(&name, &format!("p{index}"), peer_address(index))?;
    add_tap(index, ANNOUNCE)?;
    add_tap(index, TAP)?;
    route_guest(index)
}

/// Make a TAP on node `index`'s host.
fn add_tap(index: usize, tap: &str) -> Result<(), TopologyError> {
    ip(&["-n", &node(index), "tuntap", "add", tap, "mode", "tap"])?;
    ip(&["-n", &node(index), "link", "set", tap, "up"])
}

/// Send what node `index`'s host gets for the guest to its TAP.
///
/// # Errors
/// A command failed.
pub fn route_guest(index: usize) -> Result<(), TopologyError> {
    ip(&[
        "-n",
        &node(index),
        "route",
        "add",
        &format!("{EXTERNAL}/32"),
        "dev",
        TAP,
    ])?;
    if !has_ipv6() {
        return Ok(());
    }
    let (to, via) = (format!("{PREFIX}/64"), netbridge::discovery::LINK_LOCAL.to_string());
    ip(&["-n", &node(index), "route", "add", &to, "via", &via, "dev", TAP])
}

/// Remove a TAP from node `index`'s host.
///
/// # Errors
/// A command failed.
pub fn remove_tap(index: usize, tap: &str) -> Result<(), TopologyError> {
    ip(&["-n", &node(index), "link", "del", tap])
}

/// Whether this kernel has IPv6.
#[must_use]
pub fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").is_dir()
}

/// Gives `name` an address on `device`, and the router one on `port`, the other end; the default route leads there.
fn join_ipv6(name: &str, device: &str, port: &str, subnet: usize) -> Result<(), TopologyError> {
    if !has_ipv6() {
        return Ok(());
    }
    let (own, router) = (uplink_ipv6(subnet, 2).to_string(), uplink_ipv6(subnet, 1).to_string());
    ip(&["-n", name, "addr", "add", &format!("{own}/64"), "dev", device])?;
    ip(&["-n", "router", "addr", "add", &format!("{router}/64"), "dev", port])?;
    ip(&["-n", name, "route", "add", "default", "via", &router])
}

/// Of the network that links the router with the client (0) or with a node (1 and up), its 1 and their 2.
pub(super) fn uplink_ipv6(subnet: usize, host: u16) -> Ipv6Addr {
    let subnet = u16::try_from(subnet).expect("at most 100 nodes are built");
    Ipv6Addr::new(0x2001, 0xdb8, 1, subnet, 0, 0, 0, host)
}

/// Plug `name` into the bridge between the nodes, at `port`.
fn join_peers(name: &str, port: &str, address: Ipv4Addr) -> Result<(), TopologyError> {
    ip(&[
        "-n", name, "link", "add", "m0", "type", "veth", "peer", "name", port, "netns", PEERS,
    ])?;
    ip(&["-n", name, "addr", "add", &format!("{address}/24"), "dev", "m0"])?;
    ip(&["-n", name, "link", "set", "m0", "up"])?;
    ip(&["-n", PEERS, "link", "set", port, "master", "br0", "up"])
}

/// Name of node `index`'s namespace.
#[must_use]
pub fn node(index: usize) -> String {
    format!("node{index}")
}

/// Name of a door's namespace.
#[must_use]
pub fn door(number: usize) -> String {
    format!("door{number}")
}

/// Node `index`'s address on the network between the nodes.
#[must_use]
pub fn peer_address(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 0, u8::try_from(index + 1).expect("at most 100 nodes are built"))
}

/// Node `index`'s external address of its own. RFC 5737.
#[must_use]
pub fn own_address(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(
        203,
        0,
        113,
        u8::try_from(100 + index).expect("at most 100 nodes are built"),
    )
}

/// Where the router sends packets for node `index`.
#[must_use]
pub fn uplink_address(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 1, u8::try_from(index + 1).expect("at most 100 nodes are built"), 2)
}

/// Run `work` on a thread inside namespace `name`. Sockets it opens stay in that namespace wherever they go.
///
/// # Panics
/// The namespace does not exist (a topology was built first), or `work` panics.
pub fn inside<T: Send>(name: &str, work: impl FnOnce() -> T + Send) -> T {
    let path = Path::new(NAMES).join(name);
    std::thread::scope(|scope| {
        let thread = scope.spawn(move || {
            let file = File::open(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            setns(file, CloneFlags::CLONE_NEWNET).expect("a thread that may make namespaces may enter them");
            work()
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Start a command inside namespace `name`. The calling thread is the child's parent, whose end the child can ask the
/// kernel to be told of (see [`lifetime`](quorate_host::lifetime)): so this thread enters the namespace itself and comes back.
///
/// # Errors
/// It cannot be started.
///
/// # Panics
/// The way back is barred.
pub fn spawn(name: &str, command: &mut Command) -> io::Result<Child> {
    let home = File::open("/proc/thread-self/ns/net")?;
    setns(File::open(Path::new(NAMES).join(name))?, CloneFlags::CLONE_NEWNET)?;
    let child = command.spawn();
    setns(home, CloneFlags::CLONE_NEWNET).expect("a thread may go back to where it came from");
    child
}

/// Run a command inside namespace `name` and collect what it prints.
///
/// # Errors
/// It cannot be started.
pub fn output(name: &str, command: &mut Command) -> io::Result<Output> {
    inside(name, || command.output())
}

/// Two ends of a cable: (namespace, device, address with prefix).
fn join(a: (&str, &str, &str), b: (&str, &str, &str)) -> Result<(), TopologyError> {
    ip(&[
        "-n", a.0, "link", "add", a.1, "type", "veth", "peer", "name", b.1, "netns", b.0,
    ])?;
    for (name, device, address) in [a, b] {
        ip(&["-n", name, "addr", "add", address, "dev", device])?;
        ip(&["-n", name, "link", "set", device, "up"])?;
    }
    Ok(())
}

/// Make a namespace a router.
fn forward_packets(name: &str) -> Result<(), TopologyError> {
    let settings = [
        ("ip_forward", "1"),
        ("conf/all/rp_filter", "0"),
        ("conf/default/rp_filter", "0"),
    ];
    write_settings(name, "ipv4", &settings)?;
    match has_ipv6() {
        true => write_settings(name, "ipv6", &[("conf/all/forwarding", "1")]),
        false => Ok(()),
    }
}

/// `/proc/sys/net` shows the namespace of the thread that opens it.
fn write_settings(name: &str, family: &str, settings: &[(&str, &str)]) -> Result<(), TopologyError> {
    inside(name, || {
        settings.iter().try_for_each(|(key, value)| {
            let path = format!("/proc/sys/net/{family}/{key}");
            std::fs::write(&path, value).map_err(|error| TopologyError::Command {
                command: format!("write {path}"),
                message: error.to_string(),
            })
        })
    })
}

/// Run `ip`, in the calling thread's namespaces.
fn ip(arguments: &[&str]) -> Result<(), TopologyError> {
    run("ip", arguments)
}

/// Run a program of iproute2.
fn run(program: &str, arguments: &[&str]) -> Result<(), TopologyError> {
    let failed = |message| TopologyError::Command {
        command: format!("{program} {}", arguments.join(" ")),
        message,
    };
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failed(format!("{error}; install iproute2")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_names_the_switch_that_is_closed() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("kernel")).unwrap();
        let after = |name: &str, value: &str| {
            std::fs::write(directory.path().join("kernel").join(name), value).unwrap();
            closed_switches(directory.path())
        };
        assert_eq!(
            after("unprivileged_userns_clone", "0\n"),
            " (sysctl kernel.unprivileged_userns_clone=1)"
        );
        assert_eq!(after("unprivileged_userns_clone", "1\n"), "");
        assert_eq!(
            after("apparmor_restrict_unprivileged_userns", "1\n"),
            " (sysctl kernel.apparmor_restrict_unprivileged_userns=0)"
        );
    }
}
