//! Debian's own network programs in and around the Debian guest, while one node is drained and another one's host is lost: dnsmasq
//! and dig, HAProxy's health checks, WireGuard, and a one-way stream.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::UdpSocket;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::lab::{Lab, Setup, TIMEOUT, built, guest};
use harness::process::Running;
use harness::shell::{self, sh};
use harness::skip;
use harness::traffic::Guest;
use quorate_demo::client::{Conversation, Pace, connect};
use quorate_demo::s3::ADDRESS as CLIENT;
use quorate_demo::topology::{EXTERNAL, has_ipv6, inside, node, output, uplink_address};
use socket2::{Domain, Socket, Type};

/// The client's IPv6 address, and what the guest makes of its MAC address (RFC 4291 appendix A).
const CLIENT_IPV6: &str = "2001:db8:1::2";
const GUEST_IPV6: &str = "2001:db8:77:0:51:75ff:fe6f:7201";
/// TXT records of 250 bytes in an answer: three fragments, as a zone's keys with their signatures.
const RECORDS: usize = 14;
/// Both dnsmasqs: nothing from files, no cache, no truncation.
const DNSMASQ: &str =
    "--conf-file=/dev/null --pid-file= --no-resolv --no-hosts --user=root --cache-size=0 --edns-packet-max=4096";

/// A server on one of the test's hosts. It ends when dropped, and with the test.
fn serve(host: &str, line: &str) -> Running {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).args(line.split_whitespace());
    Running::on(host, command.stdin(Stdio::null()).stdout(Stdio::null()))
}

/// The guest's resolver, and the name servers that it asks: the client's host over IPv4 and IPv6, and node 0's host.
struct Resolver {
    _upstreams: [Running; 2],
}

impl Resolver {
    const ZONES: [&str; 3] = ["four.test", "six.test", "host.test"];

    fn start(lab: &Lab, shell: &Guest) -> Resolver {
        let record = |zone, number: usize| format!(" --txt-record={zone},{number:0250}");
        let records = Resolver::ZONES.map(|zone| (0..RECORDS).map(|number| record(zone, number)).collect::<String>());
        let upstream = format!(
            "/usr/sbin/dnsmasq --keep-in-foreground --log-facility=/dev/null {DNSMASQ} {}",
            records.concat()
        );
        let upstreams = ["client", &node(0)].map(|host| serve(host, &upstream));
        for address in [CLIENT, uplink_address(0)] {
            lab.wait("a name server", || {
                records_of(&address.to_string(), "four.test") == RECORDS
            });
        }
        let host = uplink_address(0);
        shell.run(&format!(
            "LD_LIBRARY_PATH=. ./dnsmasq {DNSMASQ} --server=/four.test/{CLIENT} --server=/six.test/{CLIENT_IPV6} \
             --server=/host.test/{host}"
        ));
        Resolver { _upstreams: upstreams }
    }

    /// Each question is asked once, so no fragment and no answer may be lost.
    fn assert_resolves(&self, lab: &Lab, zones: &[&str]) {
        for index in lab.cluster.running() {
            lab.prefer(index);
            for server in [&EXTERNAL.to_string(), GUEST_IPV6] {
                for zone in zones {
                    let found = records_of(server, zone);
                    assert_eq!(found, RECORDS, "{zone} at {server} through node {index}");
                }
            }
        }
    }
}

/// How many TXT records `server` gives the client in one UDP answer.
fn records_of(server: &str, name: &str) -> usize {
    let mut dig = Command::new("dig");
    dig.args("-r +short +notcp +ignore +bufsize=4096 +tries=1 +timeout=20 TXT".split(' '));
    let done = output("client", dig.arg(name).arg(format!("@{server}"))).unwrap();
    let lines = String::from_utf8(done.stdout).unwrap();
    lines.lines().filter(|line| line.starts_with('"')).count()
}

/// HAProxy on the client's host. It checks the guest's directory server, and a closed port.
struct Balancer {
    _server: Running,
    socket: PathBuf,
}

impl Balancer {
    /// So many copies of the check, each every two seconds. A shorter interval would shorten its timeout, too.
    const CHECKS: usize = 60;

    fn start(lab: &Lab, directory: &Path) -> Balancer {
        let (file, socket) = (directory.join("haproxy.cfg"), directory.join("haproxy.sock"));
        let settings = format!(
            "global\n stats socket {}\n maxconn 100\n\
             defaults\n mode tcp\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n\
             listen guest\n bind 127.0.0.1:389\n default-server check inter 2s rise 1 fall 3\n\
             server-template open {} {EXTERNAL}:389\n server closed {EXTERNAL}:8\n",
            socket.display(),
            Balancer::CHECKS
        );
        std::fs::write(&file, settings).unwrap();
        let server = serve("client", &format!("/usr/sbin/haproxy -q -db -f {}", file.display()));
        lab.wait("HAProxy to listen", || UnixStream::connect(&socket).is_ok());
        Balancer {
            _server: server,
            socket,
        }
    }

    /// The column `name` of `show stat`, for the servers whose names begin with `prefix`.
    fn column(&self, prefix: &str, name: &str) -> Vec<String> {
        let (mut stream, mut table) = (UnixStream::connect(&self.socket).unwrap(), String::new());
        stream.write_all(b"show stat\n").unwrap();
        stream.read_to_string(&mut table).unwrap();
        let rows: Vec<Vec<&str>> = table.trim().lines().map(|line| line.split(',').collect()).collect();
        let column = rows[0].iter().position(|title| *title == name).unwrap();
        let servers = rows.iter().filter(|row| row[1].starts_with(prefix));
        servers.map(|row| row[column].to_owned()).collect()
    }

    /// After more checks than may be half-open, the open port was never down, and the closed one never came up.
    fn assert_right(&self, lab: &Lab) {
        let connects = || {
            let counters = inside("client", || std::fs::read_to_string("/proc/thread-self/net/snmp")).unwrap();
            let tcp = counters.lines().rfind(|line| line.starts_with("Tcp:")).unwrap();
            tcp.split(' ').nth(5).unwrap().parse::<u32>().unwrap() // ActiveOpens
        };
        lab.wait("700 health checks", || connects() > 700);
        assert_eq!(self.column("open", "chkdown"), ["0"; Balancer::CHECKS]);
        assert_eq!(self.column("closed", "status"), ["DOWN"]);
        assert_eq!(self.column("closed", "chkdown"), ["1"]);
    }
}

/// A WireGuard tunnel from the client's host into the guest, and a TCP connection through it.
fn tunnel(lab: &Lab, shell: &Guest, directory: &Path) -> (Running, Conversation) {
    let key_pair = |name: &str| {
        let script = format!("umask 077; wg genkey | tee {name}; wg pubkey <{name}");
        let keys = shell::output(Command::new("sh").args(["-ec", &script]).current_dir(directory)).unwrap();
        let (secret, public) = keys.trim().split_once('\n').unwrap();
        (secret.to_owned(), public.to_owned())
    };
    let ((_, client_public), (guest_secret, guest_public)) = (key_pair("client.key"), key_pair("guest.key"));
    shell.run(&format!(
        "set -e; modprobe tun; ./wireguard-go wg0 >/dev/null 2>&1; echo {guest_secret} >wg.key
         ./wg set wg0 listen-port 51820 private-key wg.key peer {client_public} allowed-ips 10.88.0.1/32
         ip addr add 10.88.0.2/24 dev wg0; ip link set wg0 up; python3 traffic.py echo 7"
    ));
    // Its control socket has a fixed path; the mount is the test's own.
    sh("mkdir -p /run/wireguard; mount -t tmpfs quorate /run/wireguard");
    let server = serve("client", "wireguard-go --foreground wg0");
    lab.wait("WireGuard to listen", || Path::new("/run/wireguard/wg0.sock").exists());
    sh(&format!(
        "ip netns exec client wg set wg0 private-key {}/client.key peer {guest_public} allowed-ips 10.88.0.2/32 endpoint {EXTERNAL}:51820
         ip -n client addr add 10.88.0.1/24 dev wg0; ip -n client link set wg0 up",
        directory.display()
    ));
    lab.client("ping", &["-c", "1", "-w", "60", "10.88.0.2"]);
    let pace = Pace::Every(Duration::from_millis(50));
    let conversation = Conversation::start(([10, 88, 0, 2], 7).into(), 256, pace).unwrap();
    (server, conversation)
}

/// A client that subscribes to the guest's stream with one datagram, and says nothing more.
struct Subscriber {
    socket: UdpSocket,
    seen: BTreeSet<u32>,
}

impl Subscriber {
    fn start(shell: &Guest) -> Subscriber {
        shell.traffic("stream 5004");
        let socket = inside("client", || UdpSocket::bind("0.0.0.0:0")).unwrap();
        nix::sys::socket::setsockopt(&socket, nix::sys::socket::sockopt::RcvBufForce, &(64 << 20)).unwrap();
        socket.send_to(b"!", guest(5004)).unwrap();
        let seen = BTreeSet::new();
        Subscriber { socket, seen }
    }

    /// Takes in what has arrived, and a hundred datagrams more; returns the numbers that came again.
    fn copies(&mut self) -> Vec<u32> {
        let next = || {
            let mut number = [0; 4];
            self.socket.recv(&mut number).map(|_| u32::from_be_bytes(number))
        };
        self.socket.set_nonblocking(true).unwrap();
        let mut numbers: Vec<u32> = std::iter::from_fn(|| next().ok()).collect();
        self.socket.set_nonblocking(false).unwrap();
        self.socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        numbers.extend((0..100).map(|_| next().expect("the stream goes on")));
        numbers.retain(|number| !self.seen.insert(*number));
        numbers
    }
}

/// GRE, ESP, L2TP and SCTP reach the guest, and its answers come back.
fn assert_other_protocols_pass(shell: &Guest) {
    shell.traffic("mirror 47 50 115 132");
    for protocol in [47, 50, 115, 132] {
        let socket = inside("client", || Socket::new(Domain::IPV4, Type::RAW, Some(protocol.into()))).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.connect(&guest(0).into()).unwrap();
        let (message, mut back) = ([0x5a; 32], [0; 100]);
        socket.send(&message).unwrap();
        let length = (&socket)
            .read(&mut back)
            .unwrap_or_else(|error| panic!("protocol {protocol}: {error}"));
        assert_eq!(back[20..length], message, "protocol {protocol}");
    }
}

/// The guest reaches its own external address, is refused by its hosts, and is told off once for a wrong source address.
fn assert_the_guest_keeps_to_its_place(lab: &Lab, shell: &Guest) {
    let greeting = shell.traffic(&format!("connect {EXTERNAL} 22"));
    assert!(greeting.starts_with("SSH-2.0"), "hairpin: {greeting}");

    // The host of the name server, too. Somebody listens there, so the error cannot be that host's own.
    for index in 0..2 {
        let _listener = inside(&node(index), || std::net::TcpListener::bind("0.0.0.0:2222")).unwrap();
        let error = shell.traffic(&format!("connect {} 2222", uplink_address(index)));
        assert!(
            ["EHOSTUNREACH", "ECONNREFUSED"].contains(&&*error),
            "node {index}: {error}"
        );
    }
    assert!(lab.drops("to-a-host") >= 2);

    shell.run(&format!(
        "ip addr add 10.77.0.99/32 dev eth0; ping -c 5 -i 0.05 -W 0.1 -I 10.77.0.99 {CLIENT}; ip addr del 10.77.0.99/32 dev eth0"
    ));
    lab.wait("drops for the wrong source", || lab.drops("wrong-source") >= 5);
    let lines = || [0, 1, 2].map(|index| lab.log(index).matches("the guest sends from").count());
    lab.wait("a line in a log", || lines() != [0; 3]);
    assert!(lines().iter().all(|&count| count <= 1), "{:?}", lines());
}

#[test]
#[ignore = "make test-all"]
fn real_programs_work_through_a_drain_and_the_loss_of_a_host() {
    if !has_ipv6() {
        return skip("this kernel has no IPv6");
    }
    // While there is a way to Debian's packages.
    let programs = built("tests/guests/debian/network-programs");
    let setup = Setup {
        // An eighth of the table may be half-open: fewer than HAProxy's checks.
        network_extra: "dns = ['10.1.1.2']\nflows_max = 4096\n\
             forward = ['tcp/8', 'tcp/22', 'tcp/389', 'udp/53', 'udp/5004', 'udp/51820', 'gre', 'esp', 'sctp', 'ip/115']\n",
        ..Setup::debian()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let directory = tempfile::tempdir().unwrap();
    let shell = Guest::log_in();
    shell.feed("tar -xm", &programs);
    lab.wait("the guest's IPv6 address", || {
        connect((GUEST_IPV6.parse::<std::net::Ipv6Addr>().unwrap(), 389).into()).is_ok()
    });
    assert_the_guest_keeps_to_its_place(&lab, &shell);
    assert_other_protocols_pass(&shell);
    assert_eq!(shell.lost_answers(&lab, 120), 0);
    let resolver = Resolver::start(&lab, &shell);
    resolver.assert_resolves(&lab, &Resolver::ZONES);
    let (_wireguard, conversation) = tunnel(&lab, &shell, directory.path());
    let balancer = Balancer::start(&lab, directory.path());

    // The node that took the subscription is drained, and comes back.
    let drained = lab.follower(None);
    lab.prefer(drained);
    let mut subscriber = Subscriber::start(&shell);
    assert_eq!(subscriber.copies(), [0; 0]);
    lab.prints(drained, &["node", "drain"]);
    assert_eq!(subscriber.copies(), [0; 0], "after the drain");
    lab.prints(drained, &["node", "undrain"]);
    lab.wait_ready();
    assert_eq!(subscriber.copies(), [0; 0], "after its return");

    let lost = lab.sequencer();
    lab.prefer(lost);
    lab.goes_on(&conversation);

    lab.cluster.topology.set_uplink(lost, false).unwrap();
    lab.cluster.kill(lost);
    lab.goes_on(&conversation);
    assert_eq!(subscriber.copies(), [0; 0], "after the loss");
    resolver.assert_resolves(&lab, &Resolver::ZONES[..2]);
    assert_eq!(shell.lost_answers(&lab, 120), 0);
    balancer.assert_right(&lab);
    lab.assert_survived(conversation);
}
