//! A bridged guest's switch port: bursts of broadcasts, and what the switch learns again after a takeover.

use std::net::UdpSocket;
use std::time::Duration;

use harness::lab::{GuestKind, Lab, TIMEOUT};
use harness::shell::{printed, sh};
use harness::terminal::Terminal;
use quorate_demo::topology::{PEERS, inside};

use crate::networks::FALLBACK;
use crate::switch::bridged;

/// Waits until the switch's `table` (`fdb` or `mdb`) has `what` at the speaker's port.
fn wait_at_speaker(lab: &Lab, table: &str, what: &str) {
    lab.wait(&format!("the switch to have {what} at the speaker"), || {
        let port = format!(" p{} ", lab.speaker());
        let listed = printed(&format!("bridge -n {PEERS} {table} show"));
        listed.lines().any(|line| line.contains(what) && line.contains(&port))
    });
}

fn replace_speaker(lab: &mut Lab) {
    let before = lab.speaker();
    lab.power_off(before);
    lab.wait("another speaker", || lab.speaker() != before);
}

#[test]
fn three_hundred_broadcasts_arrive_and_the_next_speaker_repeats_the_guests_memberships() {
    let Some(mut lab) = bridged(GuestKind::Freertos) else {
        return;
    };
    lab.wait_answering_at((FALLBACK, 80).into());
    let socket = inside("client", || UdpSocket::bind("0.0.0.0:0")).unwrap();
    socket.set_broadcast(true).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| (0..300).for_each(|at| assert!(socket.recv(&mut [0]).is_ok(), "only {at} answers")));
        for _ in 0..300 {
            socket.send_to(&[1], "10.77.0.255:7").unwrap();
            std::thread::sleep(Duration::from_micros(500));
        }
    });
    // The switch has no querier, so the guest reports its solicited-node group only when it starts.
    replace_speaker(&mut lab);
    wait_at_speaker(&lab, "mdb", "ff02::1:ff00:2 ");
    lab.assert_digests_equal();
}

#[test]
#[ignore = "make test-all"]
fn a_further_mac_address_works_and_moves_with_the_speaker() {
    const MAC: &str = "00:00:5e:00:01:07";
    let Some(mut lab) = bridged(GuestKind::Shell) else {
        return;
    };
    lab.wait_ready();
    let mut shell = Terminal::open(&lab, lab.cluster.console_node(None).unwrap());
    shell.wait_for("quorate# ", 5 * TIMEOUT);
    // Without IPv6 it sends nothing unasked.
    shell.type_in("echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6\r");
    shell.type_in(&format!(
        "ifconfig eth0 down hw ether {MAC}; ifconfig eth0 {FALLBACK} up\r"
    ));
    lab.client("ping", &["-c", "1", "-w", "60", &FALLBACK.to_string()]);
    wait_at_speaker(&lab, "fdb", MAC);
    sh(&format!(
        "ip -n client neigh replace {FALLBACK} dev c0 lladdr {MAC} nud permanent"
    ));
    replace_speaker(&mut lab);
    wait_at_speaker(&lab, "fdb", MAC);
    lab.ping(FALLBACK);
    lab.assert_digests_equal();
}
