//! The ways in which a guest meets the network: addresses of a node's own, UDP, IPv6, a segment without translation.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use harness::echo::assert_whole;
use harness::echo::stream;
use harness::lab::{Lab, Setup, guest};
use harness::skip;
use quorate_demo::client::get;
use quorate_demo::cluster::FIRMWARE_IPV6;
use quorate_demo::topology::{SEGMENT, has_ipv6, inside, own_address};

use harness::bulk;

/// Where the guest is on a segment without a DHCP server.
pub const FALLBACK: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);

/// Datagrams of all sizes that fit come back; lost ones are sent again, as UDP clients must.
pub fn udp_echo(to: SocketAddr) {
    let largest = if to.is_ipv6() { 1452 } else { 1472 };
    udp_echo_of(to, &[0, 1, 64, 1000, largest]);
}

/// The same with datagrams of these sizes.
pub fn udp_echo_of(to: SocketAddr, sizes: &[usize]) {
    let any = if to.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" };
    let socket = inside("client", || UdpSocket::bind(any)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    for &size in sizes {
        let message = bulk::payload(size);
        let mut back = [0; 8192];
        let answer = (0..5).find_map(|_| {
            socket.send_to(&message, to).unwrap();
            socket.recv_from(&mut back).ok()
        });
        let (length, from) = answer.unwrap_or_else(|| panic!("no answer to {size} bytes"));
        assert_eq!((&back[..length], from), (&message[..], to));
    }
}

#[test]
fn every_node_has_an_address_of_its_own() {
    let setup = Setup {
        own_addresses: true,
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let data = bulk::payload(1 << 20);
    let own = |index, port| SocketAddr::new(own_address(index).into(), port);
    for index in 0..3 {
        let emitted = |lab: &Lab| {
            (0..3)
                .map(|node| lab.cluster.status(node).unwrap().edge.frames_out)
                .collect::<Vec<_>>()
        };
        let before = emitted(&lab);
        bulk::upload(own(index, 80), &data).unwrap();
        bulk::download(own(index, 80), data.len()).unwrap();
        let after = emitted(&lab);
        for node in 0..3 {
            // 1 MiB is some 720 segments; the others may emit what belongs to connections through the shared address
            let count = after[node] - before[node];
            assert!(
                if node == index { count > 500 } else { count < 50 },
                "{before:?} {after:?}"
            );
        }
        udp_echo(own(index, 7));
    }
    udp_echo(guest(7));
    // Who has a node's own address loses it with the node; all others go on.
    let victim = lab.follower(None);
    lab.cluster.kill(victim);
    for index in lab.cluster.running() {
        lab.wait_answering_at(own(index, 80));
        bulk::echo(own(index, 7), &data).unwrap();
    }
    lab.wait_answering();
    lab.assert_digests_equal();
}

/// What [`Lab::wait_answering`] waits for is the guest's IPv4 address; that of IPv6 follows from the router's advertisement.
#[test]
fn a_guest_over_ipv6() {
    if !has_ipv6() {
        return skip("this kernel has no IPv6");
    }
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let address = |port| SocketAddr::new(FIRMWARE_IPV6.into(), port);
    lab.wait_answering_at(address(80));
    lab.ping(FIRMWARE_IPV6);
    let data = bulk::payload(1 << 20);
    bulk::upload(address(80), &data).unwrap();
    bulk::download(address(80), data.len()).unwrap();
    udp_echo(address(7));
    lab.assert_digests_equal();

    // A connection goes on through another node when its own dies.
    let victim = lab.cluster.router.route().node.unwrap();
    let conversation = stream(address(7));
    lab.goes_on(&conversation);
    lab.cluster.kill(victim);
    lab.goes_on(&conversation);
    lab.assert_survived(conversation);
}

#[test]
fn a_guest_on_a_plain_segment() {
    let setup = Setup {
        mode: "l2",
        egress: "leader",
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start_nodes(&setup) else {
        return;
    };
    let address = |port| SocketAddr::new(FALLBACK.into(), port);
    lab.wait_answering_at(address(80));
    let neighbours = lab.client("ip", &["neigh", "show", &FALLBACK.to_string()]);
    assert!(
        neighbours.contains("lladdr"),
        "the guest answers ARP itself: {neighbours}"
    );
    lab.ping(FALLBACK);
    if has_ipv6() {
        let [.., e, f, g, h] = FIRMWARE_IPV6.segments();
        let on_link = format!("{}%{SEGMENT}", Ipv6Addr::new(0xfe80, 0, 0, 0, e, f, g, h));
        lab.ping(&on_link);
    }
    let data = bulk::payload(1 << 20);
    bulk::upload(address(80), &data).unwrap();
    bulk::download(address(80), data.len()).unwrap();
    bulk::echo(address(7), &data).unwrap();
    udp_echo(address(7));
    lab.assert_digests_equal();

    // The station moves to another port of the segment when its node dies.
    let conversation = stream(address(7));
    let victim = lab.sequencer();
    lab.cluster.kill(victim);
    lab.sequencer();
    lab.goes_on(&conversation);
    assert_whole(conversation);
    assert!(get(address(80), "/").is_ok());
    lab.assert_digests_equal();
}
