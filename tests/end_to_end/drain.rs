//! Nodes that leave on purpose, or hang: what the client notices, and what the host's routing daemon sees.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Stdio;

use harness::echo::assert_whole;
use harness::lab::{Lab, Setup};
use netbridge::LinkWatch;
use quorate_demo::topology::{ANNOUNCE, TAP, inside, node, remove_tap, route_guest};
use quorate_protocol::replica::Readiness;

pub const METRICS: &str = "\n[metrics]\nlisten = \"127.0.0.1:9464\"\n";

fn setup() -> Setup {
    Setup {
        node_extra: METRICS,
        ..Setup::default()
    }
}

/// Status and body of a page that node `index` serves on its host.
pub fn page(index: usize, path: &str) -> (u16, String) {
    let address: SocketAddr = "127.0.0.1:9464".parse().unwrap();
    let mut stream = inside(&node(index), || TcpStream::connect(address)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, body.to_owned())
}

/// Whether the routing daemon of node `index` announces the guest.
fn announced(index: usize) -> bool {
    inside(&node(index), || LinkWatch::new().unwrap().is_up(ANNOUNCE)).unwrap_or(false)
}

#[test]
fn a_drained_node_hands_over_and_comes_back() {
    let Some(lab) = Lab::start(&setup()) else { return };
    let victim = lab.sequencer();
    lab.prefer(victim);
    let conversation = lab.converse();
    assert_eq!(page(victim, "/readyz"), (200, "ready\n".to_owned()));
    let metrics = page(victim, "/metrics").1;
    let ready = format!("quorate_ready{{machine=\"test\",node=\"{}\"}} 1.0\n", node(victim));
    assert!(metrics.contains(&ready) && metrics.ends_with("# EOF\n"), "{metrics}");

    let said = lab.prints(victim, &["node", "drain"]);
    assert!(said.contains("is drained until"), "{said}");
    let (_, checked) = lab.says(victim, &["check", "--json"]);
    assert!(checked.contains("run `quorate node undrain`"));
    assert_eq!(page(victim, "/readyz"), (503, "drained\n".to_owned()));
    assert_eq!(page(victim, "/livez").0, 200);
    assert!(!announced(victim));
    assert_ne!(lab.sequencer(), victim, "the term is another node's");
    lab.goes_on(&conversation);

    for said in ["is no longer drained\n", "was not drained\n"] {
        assert_eq!(
            lab.prints(victim, &["node", "undrain"]),
            format!("{} {said}", node(victim))
        );
    }
    lab.wait_ready();
    assert!(announced(victim));
    lab.prints(victim, &["node", "drain", "--for", "1s"]);
    lab.wait_readiness(victim, Readiness::Ready);
    lab.assert_survived(conversation);
}

#[test]
fn a_node_that_is_told_to_end_leaves_its_share_to_the_others() {
    let Some(mut lab) = Lab::start(&setup()) else { return };
    for _ in 0..2 {
        let victim = lab.sequencer();
        lab.prefer(victim);
        let conversation = lab.converse();
        lab.cluster.terminate(victim);
        assert_eq!(lab.wait_for_end(victim), Some(0));
        lab.fails(victim, &["node", "drain"], 75, "a stopped node serves no clients");
        assert_whole(conversation);
        lab.bring_up(&[victim]);
    }
    lab.assert_digests_equal();
}

#[test]
fn one_of_two_drains_at_once_warns() {
    let Some(lab) = Lab::start(&setup()) else { return };
    lab.wait("any host to be spare", || {
        (0..2).all(|index| lab.json(index, "status")["tolerance"]["spare_hosts"] == 1)
    });
    let drains = [0, 1].map(|index| {
        let mut drain = lab.quorate(index, &["node", "drain"]);
        drain.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    });
    let said = drains.map(|drain| String::from_utf8(drain.wait_with_output().unwrap().stderr).unwrap());
    assert!(said.concat().contains("do not stop this host"), "{said:?}");
}

#[test]
fn the_last_node_that_serves_is_not_drained_by_mistake() {
    let one = Setup { nodes: 1, ..setup() };
    let Some(lab) = Lab::start(&one) else { return };
    lab.fails(0, &["node", "drain"], 75, "--force");
    assert!(announced(0));
    lab.prints(0, &["node", "drain", "--force"]);
    assert!(!announced(0));
    lab.prints(0, &["node", "undrain"]);
    lab.wait_answering();
}

#[test]
fn a_node_that_hangs_is_not_announced() {
    let Some(mut lab) = Lab::start(&setup()) else { return };
    let victim = lab.follower(None);
    assert!(announced(victim));
    let hangs = lab.cluster.pause(victim);
    let gone = || !announced(victim);
    lab.wait("its route to go", gone);
    eprintln!("not announced after {:?}", hangs.elapsed());
    lab.cluster.resume(victim);
    lab.wait_ready();
    lab.wait("its route to come back", || announced(victim));
}

#[test]
fn a_tap_that_vanishes_is_opened_again() {
    let Some(lab) = Lab::start(&setup()) else { return };
    let victim = lab.follower(None);
    remove_tap(victim, TAP).unwrap();
    let noticed = || lab.log(victim).contains("the TAP was removed");
    lab.wait("the node to notice", noticed);
    // This node is root, and makes the next one itself; others wait for it.
    let back = || route_guest(victim).is_ok();
    lab.wait("a TAP to be there", back);
    lab.wait_ready();
    lab.prefer(victim);
    lab.wait_answering();
}
