//! Three hosts on one switch, without a router: a floating address of the hosts' own network, and a guest on the segment itself.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};

use harness::echo::assert_whole;
use harness::echo::stream;
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use harness::shell::sh;
use harness::skip;
use harness::terminal::Terminal;
use quorate_demo::client::{connect_from, get};
use quorate_demo::topology::switch::{Attachment, BRIDGE, CLIENT_NIC, FLOATING, FLOATING_IPV6};
use quorate_demo::topology::{TAP, UPLINK, has_ipv6, inside, node, output};
use quorate_protocol::replica::Readiness;

use crate::networks::{FALLBACK, udp_echo, udp_echo_of};
use crate::sniffer::{Mac, Sniffer, mac};

pub const ADDRESSES: [IpAddr; 2] = [IpAddr::V4(FLOATING), IpAddr::V6(FLOATING_IPV6)];

/// A guest that answers at both floating addresses.
pub fn floating(setup: &Setup) -> Option<Lab> {
    if !has_ipv6() {
        skip("this kernel has no IPv6");
        return None;
    }
    let lab = Lab::start(setup)?;
    lab.wait_answering_at((FLOATING_IPV6, 80).into());
    Some(lab)
}

/// A program on `host` has a line echoed over TCP, at each floating address.
fn assert_reached_from(host: &str) {
    for address in ADDRESSES {
        let mut back = [0; 5];
        let echoed = connect_from(host, (address, 7).into()).and_then(|mut stream| {
            stream.write_all(b"hello")?;
            stream.read_exact(&mut back)
        });
        echoed.unwrap_or_else(|error| panic!("{host} to {address}: {error}"));
        assert_eq!(&back, b"hello");
    }
}

/// Each ARP request and neighbour solicitation of the client gets one answer; returns who sends them.
fn sole_answerer() -> Mac {
    let mut answers = Vec::new();
    for address in ADDRESSES {
        let sniffer = Sniffer::start();
        for _ in 0..3 {
            sh("ip -n client neigh flush all");
            // Several trips through the log: a second node has the time to answer, too.
            udp_echo((address, 7).into());
        }
        let seen = sniffer.resolution(address);
        let is_one_each = seen.requests >= 3 && seen.answers.len() == seen.requests;
        assert!(is_one_each, "{address}: {seen:x?}");
        answers.extend(seen.answers);
    }
    assert!(answers.iter().all(|source| *source == answers[0]), "{answers:x?}");
    answers[0]
}

/// One TCP connection to each address lasts through a drain of the speaker, and through its successor's loss of power. `answers_as`
/// checks the MAC address that a speaker answers with.
fn the_address_moves(lab: &mut Lab, answers_as: impl Fn(usize, Mac)) {
    let conversations = ADDRESSES.map(|address| stream((address, 7)));
    assert_eq!(lab.speaker(), lab.sequencer());
    answers_as(lab.speaker(), sole_answerer());
    let moves = |lab: &mut Lab, strike: fn(&mut Lab, usize)| {
        let (before, sniffer) = (lab.speaker(), Sniffer::start());
        strike(lab, before);
        lab.wait("another speaker", || lab.speaker() != before);
        conversations.iter().for_each(|conversation| lab.goes_on(conversation));
        // Without an announcement, the client would find the successor only when its neighbour entry expires.
        let announced = sniffer.resolution(FLOATING.into()).announcements;
        let answerer = sole_answerer();
        assert_eq!(announced.last(), Some(&answerer), "gratuitous ARP");
        answers_as(lab.speaker(), answerer);
        before
    };
    let drained = moves(lab, |lab, speaker| drop(lab.prints(speaker, &["node", "drain"])));
    assert_reached_from(&node(drained));
    lab.prints(drained, &["node", "undrain"]);
    lab.wait_ready();
    moves(lab, Lab::power_off);
    conversations.into_iter().for_each(|it| drop(assert_whole(it)));
    for index in lab.cluster.running() {
        assert_reached_from(&node(index));
    }
    lab.assert_digests_equal();
}

#[test]
fn neighbours_and_hosts_reach_a_floating_address() {
    let Some(mut lab) = floating(&Setup::floating()) else {
        return;
    };
    for address in ADDRESSES {
        lab.ping(address);
        // The host is the first hop, and the NAT the second.
        let traced = output(
            "client",
            std::process::Command::new("ping").args(["-c1", "-t2", "-W5", &address.to_string()]),
        );
        let traced = String::from_utf8(traced.unwrap().stdout).unwrap();
        assert!(traced.contains("xceeded"), "{traced}");
        // In fragments, both ways.
        udp_echo_of((address, 7).into(), &[1473, 4000]);
    }
    (0..3).for_each(|index| assert_reached_from(&node(index)));

    // A host whose node is stopped is a neighbour like any other, also if it was the speaker.
    let stopped = lab.speaker();
    lab.cluster.terminate(stopped);
    lab.wait("the node to close its admin socket", || {
        lab.cluster.status(stopped).is_none()
    });
    lab.cluster.kill_node(stopped);
    lab.speaker();
    let reaches = |address| connect_from(&node(stopped), SocketAddr::new(address, 7)).is_ok();
    lab.wait("its host to reach the guest", || ADDRESSES.into_iter().all(reaches));
    (0..3).for_each(|index| assert_reached_from(&node(index)));
    lab.assert_digests_equal();
}

#[test]
fn a_floating_address_survives_a_drain_and_a_loss_of_power() {
    let Some(mut lab) = floating(&Setup::floating()) else {
        return;
    };
    the_address_moves(&mut lab, |speaker, answerer| {
        assert_eq!(
            answerer,
            mac(&node(speaker), UPLINK),
            "the MAC address of node {speaker}'s host"
        );
    });
}

#[test]
#[ignore = "make test-all"]
fn a_floating_address_with_taps_in_bridges() {
    let setup = Setup {
        switch: Some(Attachment::BridgeWithTap),
        ..Setup::floating()
    };
    let Some(mut lab) = floating(&setup) else { return };
    the_address_moves(&mut lab, |speaker, answerer| {
        let hex = answerer.map(|byte| format!("{byte:02x}")).join(":");
        let port = format!("{hex} dev p{speaker} ");
        sh(&format!("bridge -n peers fdb show | grep '{port}'"));
    });
}

/// Mode `l2`; `quorate tap` puts the TAPs into the bridges. The client is in the network that a guest without DHCP chooses.
pub fn bridged(guest: GuestKind) -> Option<Lab> {
    bridged_on(3, guest)
}

/// The same with so many `nodes`.
pub fn bridged_on(nodes: usize, guest: GuestKind) -> Option<Lab> {
    if !has_ipv6() {
        skip("this kernel has no IPv6");
        return None;
    }
    let lab = Lab::start_nodes(&Setup {
        guest,
        nodes,
        switch: Some(Attachment::Bridge),
        mode: "l2",
        egress: "leader",
        network_extra: "bridge = 'br0'\n",
        ..Setup::default()
    })?;
    sh(&format!("ip -n client addr add 10.77.0.9/24 dev {CLIENT_NIC}"));
    Some(lab)
}

/// Ten datagrams to the echo service at `group` come back once each.
fn assert_echoed_once(group: SocketAddr) {
    let any = if group.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" };
    let socket = inside("client", || UdpSocket::bind(any)).unwrap();
    socket.set_broadcast(true).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    // A copy would come back in the place of a later number.
    for number in 0..10 {
        socket.send_to(&[number], group).unwrap();
        let mut back = [0];
        socket
            .recv(&mut back)
            .unwrap_or_else(|error| panic!("{group}: {error}"));
        assert_eq!(back, [number], "{group}");
    }
}

fn assert_broadcasts_arrive_once() {
    assert_echoed_once(([10, 77, 0, 255], 7).into());
    let nic = inside("client", || nix::net::if_::if_nametoindex(CLIENT_NIC)).unwrap();
    assert_echoed_once(SocketAddrV6::new(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1), 7, 0, nic).into());
}

/// What `quorate check` on node `index`'s host finds wrong with a bridge.
fn complaints(lab: &Lab, index: usize) -> Vec<serde_json::Value> {
    let checked = output(&node(index), &mut lab.quorate(index, &["check", "--json"])).unwrap();
    let mut findings: Vec<serde_json::Value> = serde_json::from_slice(&checked.stdout).unwrap();
    findings.retain(|finding| finding["verdict"] == "wrong" && finding.to_string().contains("bridge"));
    findings
}

#[test]
fn a_bridged_guest_gets_broadcasts_once_and_outlives_a_tap_that_leaves_its_bridge() {
    let Some(lab) = bridged(GuestKind::Freertos) else {
        return;
    };
    let web = SocketAddr::from((FALLBACK, 80));
    lab.wait_answering_at(web);
    assert_broadcasts_arrive_once();

    let victim = lab.sequencer();
    assert_eq!(complaints(&lab, victim), [(); 0].map(serde_json::Value::from));
    let conversation = stream((FALLBACK, 7));
    sh(&format!("ip -n {} link set {TAP} nomaster", node(victim)));
    lab.wait_readiness(victim, Readiness::EdgeUnfit);
    lab.goes_on(&conversation);
    sh("ip -n client neigh flush all");
    get(web, "/status.json").unwrap();
    assert_broadcasts_arrive_once();
    assert!(
        !complaints(&lab, victim).is_empty(),
        "`quorate check` does not complain"
    );

    lab.cluster.prepare_host(victim).unwrap();
    sh(&format!(
        "ip -n {} link show master {BRIDGE} | grep {TAP}:",
        node(victim)
    ));
    lab.wait_ready();
    lab.goes_on(&conversation);
    assert_broadcasts_arrive_once();
    lab.assert_survived(conversation);
}

#[test]
#[ignore = "make test-all"]
fn a_bridged_guest_gets_the_ipv6_multicast_of_a_group_that_it_joins() {
    let Some(lab) = bridged(GuestKind::Shell) else { return };
    lab.wait_ready();
    let mut shell = Terminal::open(&lab, lab.cluster.console_node(None).unwrap());
    shell.wait_for("quorate# ", 5 * TIMEOUT);
    // Linux joins the group of all routers when it forwards. No host does.
    shell.type_in("echo 1 >/proc/sys/net/ipv6/conf/all/forwarding; ifconfig eth0 up\r");
    let group = format!("ff02::2%{CLIENT_NIC}");
    lab.client("ping", &["-c", "1", "-w", "60", &group]);
    lab.ping(&group);
    lab.assert_digests_equal();
}
