//! What operators of a NAT expect: forwarding rules that change while the guest runs, refusals, the table of flows, reasons for drops.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use harness::lab::{Lab, Setup, TIMEOUT};
use harness::shell::sh;
use quorate_demo::client::{connect, get};
use quorate_demo::topology::switch::{CLIENT, CLIENT_NIC, FLOATING};
use quorate_demo::topology::{inside, node};
use socket2::{Domain, Protocol, Socket, Type};

use crate::sniffer::Sniffer;
use harness::bulk;

/// The guest's second address, and the client's.
const SECOND: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 151);
const TRUSTED: Ipv4Addr = Ipv4Addr::new(10, 9, 0, 201);
const RULES: &str = "guest = '10.77.0.2/24'\ngateway = '10.77.0.1'\nexternal = ['10.9.0.150', '10.9.0.151']\n\
     forward = ['tcp/80', 'tcp/2222:7', 'tcp/25 to 10.9.0.151', 'tcp/389 from 10.9.0.201/32']\n";
/// RFC 2784.
const GRE: i32 = 47;

fn client_socket(kind: Type, protocol: Option<Protocol>) -> Socket {
    inside("client", || Socket::new(Domain::IPV4, kind, protocol)).unwrap()
}

fn connect_as(source: Ipv4Addr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = client_socket(Type::STREAM, None);
    socket.bind(&SocketAddr::from((source, 0)).into())?;
    socket.connect_timeout(&to.into(), TIMEOUT)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket.into())
}

fn assert_refused(to: SocketAddr) {
    let outcome = connect_as(CLIENT, to).map(drop).map_err(|error| error.kind());
    assert_eq!(outcome, Err(ErrorKind::ConnectionRefused), "{to}");
}

fn assert_echoes(mut stream: &TcpStream) {
    let mut back = [0; 5];
    stream.write_all(b"hello").unwrap();
    stream.read_exact(&mut back).unwrap();
    assert_eq!(&back, b"hello");
}

fn send_gre() {
    let socket = client_socket(Type::RAW, Some(GRE.into()));
    let to = SocketAddr::from((FLOATING, 0));
    socket.send_to(&[0, 0, 0x08, 0], &to.into()).unwrap();
}

/// `cause` makes the nodes count `packets` drops for `reason`, and no more.
fn assert_drops(lab: &Lab, reason: &str, packets: u64, cause: impl FnOnce()) {
    let before = lab.drops(reason);
    cause();
    lab.wait(&format!("drops for {reason}"), || lab.drops(reason) >= before + packets);
    assert_eq!(lab.drops(reason), before + packets, "{reason}");
}

/// The words of the line of `quorate flows` that has `word`.
fn flow_with(lab: &Lab, index: usize, word: &str) -> Option<Vec<String>> {
    let table = lab.prints(index, &["flows"]);
    let mut lines = table.lines().map(|line| line.split_whitespace().map(String::from));
    lines
        .find(|words| words.clone().any(|other| other == word))
        .map(Iterator::collect)
}

/// Every node lists the client's connection from port 2222 to the guest's port 7, as `conntrack -L` would.
fn assert_listed(lab: &Lab, mapped: &TcpStream) {
    let port = mapped.local_addr().unwrap().port();
    let expected = format!(
        "ESTABLISHED src={CLIENT} dst={FLOATING} sport={port} dport=2222 src=10.77.0.2 dst={CLIENT} sport=7 dport={port} \
         [ASSURED] nic=0 node={}",
        node(lab.speaker())
    );
    for index in 0..3 {
        let line = || flow_with(lab, index, "dport=2222").unwrap_or_default();
        lab.wait("the flow to be listed", || line().contains(&"[ASSURED]".to_owned()));
        let words = line();
        assert_eq!(words[..2], ["tcp", "6"]);
        assert!(words[2].parse::<u32>().unwrap() > 7000, "{words:?}");
        assert_eq!(words[3..].join(" "), expected);
    }
    let listed = lab.json(0, "flows");
    let has_port = |flow: &serde_json::Value| flow.to_string().contains(&port.to_string());
    assert!(listed.as_array().unwrap().iter().any(has_port), "{listed}");
}

/// A datagram to a port that is not forwarded is refused, counted once, and captured with its reason.
fn assert_datagram_refused(lab: &Lab) {
    let speaker = lab.speaker();
    let file = lab.cluster.node_directory(speaker).join("drops.pcapng");
    let mut capture = lab.quorate(speaker, &["capture", "--duration", "60"]);
    let mut capture = capture.arg(&file).spawn().unwrap();
    let captured = || String::from_utf8_lossy(&std::fs::read(&file).unwrap_or_default()).into_owned();
    lab.wait("the capture to begin", || !captured().is_empty());
    assert_drops(lab, "not-forwarded", 1, || {
        let socket = UdpSocket::from(client_socket(Type::DGRAM, None));
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket.connect(lab.guest(7)).unwrap();
        socket.send(b"anybody?").unwrap();
        assert_eq!(socket.recv(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    });
    lab.wait("the drop to be captured", || {
        captured().contains("dropped: not-forwarded")
    });
    capture.kill().unwrap();
    capture.wait().unwrap();
}

#[test]
fn rules_map_restrict_and_refuse_and_change_while_the_guest_runs() {
    let setup = Setup {
        network_extra: RULES,
        ..Setup::floating()
    };
    let Some(lab) = Lab::start(&setup) else { return };
    sh(&format!("ip -n client addr add {TRUSTED}/24 dev {CLIENT_NIC}"));
    assert_datagram_refused(&lab);
    assert_drops(&lab, "not-forwarded", 1, send_gre);
    let mapped = connect(lab.guest(2222)).unwrap();
    assert_echoes(&mapped);
    assert_listed(&lab, &mapped);
    assert_refused(lab.guest(7));
    connect((SECOND, 25).into()).unwrap();
    assert_refused(lab.guest(25));
    connect_as(TRUSTED, lab.guest(389)).unwrap();
    assert_refused(lab.guest(389));
    lab.wait("a drop for the source", || lab.drops("source-not-allowed") > 0);

    for index in 0..3 {
        lab.edit(index, "cluster.toml", |text| {
            text.replace("'tcp/80'", "'tcp/8080:80', 'gre', 'esp', 'sctp', 'ip/115'")
                .replace("to 10.9.0.151", "to 10.9.0.150")
                .replace("from 10.9.0.201/32']", "from 10.9.0.200/32']\nmtu = 1400")
        });
    }
    lab.apply();
    assert_echoes(&mapped);
    get(lab.guest(8080), "/status.json").unwrap();
    assert_refused(lab.guest(80));
    connect(lab.guest(25)).unwrap();
    assert_refused((SECOND, 25).into());
    connect(lab.guest(389)).unwrap();
    let untrusted = connect_as(TRUSTED, lab.guest(389)).unwrap_err();
    assert_eq!(untrusted.kind(), ErrorKind::ConnectionRefused);
    send_gre();
    let has_gre = || {
        let table = lab.prints(0, &["flows"]);
        table.lines().any(|line| line.split_whitespace().nth(1) == Some("47"))
    };
    lab.wait("a flow of GRE", has_gre);

    let sniffer = Sniffer::start();
    bulk::download(lab.guest(8080), 100_000).unwrap();
    let from_guest = |frame: &Vec<u8>| frame.get(26..30) == Some(&FLOATING.octets());
    let longest = sniffer.frames().into_iter().filter(from_guest).map(|frame| frame.len());
    assert_eq!(longest.max(), Some(14 + 1400), "the longest frame");
    lab.assert_digests_equal();
}

/// With SYN cookies the nodes answer a SYN themselves, so that a closed port seems open.
#[test]
fn handshakes_that_end_with_a_reset_do_not_switch_syn_cookies_on() {
    /// More than the eighth of `flows_max` that may be half-open.
    const HANDSHAKES: usize = 600;
    const CLOSED: u16 = 8;
    let setup = Setup {
        network_extra: "flows_max = 4096\n",
        ..Setup::default()
    };
    let Some(lab) = Lab::start(&setup) else { return };
    for _ in 0..HANDSHAKES {
        // As a load balancer's health check: a reset in the place of the handshake's third packet.
        let socket = client_socket(Type::STREAM, None);
        socket.set_tcp_quickack(false).unwrap();
        socket.set_linger(Some(Duration::ZERO)).unwrap();
        socket.connect_timeout(&lab.guest(7).into(), TIMEOUT).unwrap();
    }
    // Here the reset is the guest's.
    for number in 0..HANDSHAKES {
        let outcome = connect(lab.guest(CLOSED)).map(drop).map_err(|error| error.kind());
        assert_eq!(outcome, Err(ErrorKind::ConnectionRefused), "connection {number}");
    }
    lab.assert_digests_equal();
}
