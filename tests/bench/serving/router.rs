//! Datagrams from the client to a second network on the same switch, through a router with one NIC.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use harness::shell::sh;
use quorate_demo::topology::inside;

use super::{Running, Served};
use crate::services::GUEST;

const HEADER_BYTES: usize = 28;
const LOST_AFTER: Duration = Duration::from_millis(500);

pub fn connect(running: &Running) {
    running.run(&format!(
        "nic=$(ip -o addr show to {GUEST} | cut -d ' ' -f 2); ip addr replace 10.78.0.1/24 dev $nic
         cd /proc/sys/net/ipv4; echo 1 >ip_forward; echo 0 | tee conf/*/send_redirects"
    ));
    sh(&format!(
        "ip -n peers addr replace 10.78.0.9/24 dev br0; ip -n peers route replace 10.77.0.0/24 via 10.78.0.1
         ip -n client route replace 10.78.0.0/24 via {GUEST}"
    ));
}

/// Each of the `flows` has one packet on its way. A lost one is sent again, and counts with the whole wait.
pub fn send(packet_bytes: usize, flows: u32, time: Duration) -> Served {
    let sink = inside("peers", || UdpSocket::bind("10.78.0.9:0")).unwrap();
    sink.set_read_timeout(Some(LOST_AFTER)).unwrap();
    let sockets = inside("client", || {
        Vec::from_iter((0..flows).map(|_| UdpSocket::bind("0.0.0.0:0").unwrap()))
    });
    let (to, begun, mut times) = (sink.local_addr().unwrap(), Instant::now(), Vec::new());
    let mut datagram = vec![0; packet_bytes - HEADER_BYTES];
    let mut send = |flow: usize, number: u8| {
        datagram[..2].copy_from_slice(&[flow as u8, number]);
        sockets[flow].send_to(&datagram, to).unwrap();
    };
    // The number of each flow's packet, and when that was first sent.
    let (mut open, mut looked) = (vec![(0, begun); sockets.len()], begun);
    (0..open.len()).for_each(|flow| send(flow, 0));
    while begun.elapsed() < time {
        let mut head = [0; 2];
        let (received, now) = (sink.recv(&mut head), Instant::now());
        let (flow, number) = (usize::from(head[0]), head[1]);
        if received.is_ok() && open[flow].0 == number {
            times.push(now - open[flow].1);
            open[flow] = (number.wrapping_add(1), now);
            send(flow, open[flow].0);
        }
        if now - looked >= LOST_AFTER {
            open.iter()
                .enumerate()
                .filter(|(_, it)| it.1 <= looked)
                .for_each(|(flow, it)| send(flow, it.0));
            looked = now;
        }
    }
    assert!(!times.is_empty(), "the router passes nothing on");
    let (requests, seconds) = (times.len() as f64, begun.elapsed().as_secs_f64());
    times.sort_unstable();
    Served {
        requests,
        per_s: requests / seconds,
        p99_ms: times[(times.len() - 1) * 99 / 100].as_secs_f64() * 1000.0,
    }
}
