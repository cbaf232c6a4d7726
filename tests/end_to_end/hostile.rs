//! Those who do not keep to the rules: broken frames, second daemons, wrong keys, strangers at the peer port.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::echo::assert_whole;
use harness::flood;
use harness::lab::{Lab, Setup, StoreKind, TIMEOUT, guest};
use quorate_demo::topology::{self, TAP, inside, node, peer_address};
use quorate_protocol::replica::Readiness;

use harness::bulk;

/// Puts frames onto a device as they are: hex on its input, one a line. Python has packet sockets, the standard library
/// here has none.
const INJECT: &str = "import socket, sys
to = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
to.bind((sys.argv[1], 0))
for line in sys.stdin:
    to.send(bytes.fromhex(line))";

fn inject(name: &str, device: &str, frames: &[Vec<u8>]) {
    let mut command = Command::new("python3");
    command.args(["-c", INJECT, device]).stdin(Stdio::piped());
    let mut python = topology::spawn(name, &mut command).unwrap();
    let mut input = python.stdin.take().unwrap();
    for frame in frames {
        writeln!(input, "{}", hex::encode(frame)).unwrap();
    }
    drop(input);
    assert!(python.wait().unwrap().success());
}

/// The station address the node answers ARP with, as its host has learned it.
fn station(index: usize) -> [u8; 6] {
    let station = flood::station(&node(index), TAP, &guest(0).ip().to_string());
    station.expect("the host knows the edge's MAC address")
}

/// The RFC 1071 sum.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes
        .chunks(2)
        .map(|pair| u32::from(pair[0]) << 8 | u32::from(*pair.get(1).unwrap_or(&0)));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap()
}

/// An IPv4 packet to the guest with a right header checksum and anything in it.
fn packet(to: [u8; 6], protocol: u8, fragment: u16, payload: &[u8]) -> Vec<u8> {
    let mut ip = vec![
        0x45, 0, 0, 0, 0x12, 0x34, 0, 0, 64, protocol, 0, 0, 198, 51, 100, 7, 203, 0, 113, 10,
    ];
    let length = u16::try_from(ip.len() + payload.len()).unwrap();
    ip[2..4].copy_from_slice(&length.to_be_bytes());
    ip[6..8].copy_from_slice(&fragment.to_be_bytes());
    let sum = checksum(&ip);
    ip[10..12].copy_from_slice(&sum.to_be_bytes());
    let mut frame = [&to[..], &[2, 0, 0, 0, 0, 0x77], &[8, 0]].concat();
    frame.extend(ip);
    frame.extend(payload);
    frame
}

/// Frames of all kinds of wrong. None may reach the guest as something it answers.
fn broken_frames(to: [u8; 6]) -> Vec<Vec<u8>> {
    let ethernet =
        |ethertype: u16, payload: &[u8]| [&to[..], &[2, 0, 0, 0, 0, 0x77], &ethertype.to_be_bytes(), payload].concat();
    let noise = bulk::payload(1400);
    let mut frames = Vec::new();
    for (number, chunk) in noise.chunks(70).enumerate() {
        frames.push(chunk.to_vec()); // noise from the first byte
        for ethertype in [0x0800, 0x0806, 0x86dd, 0x8100, 0x0001] {
            frames.push(ethernet(ethertype, chunk));
        }
        let protocol = [1, 6, 17, 47, 255][number % 5];
        frames.push(packet(to, protocol, 0, chunk)); // a right IPv4 header, noise behind it
        frames.push(packet(to, protocol, 0, &chunk[..number % 8])); // cut short
        frames.push(packet(to, protocol, 0x2000, chunk)); // the first fragment of what never ends
        frames.push(packet(to, protocol, 0x1fff, chunk)); // a fragment beyond the largest packet
    }
    let good = packet(to, 6, 0, &[0; 20]);
    for (offset, value) in [(14, 0x4f), (14, 0x41), (14, 0x65), (16, 0xff), (17, 0x05), (24, 0x55)] {
        let mut bad = good.clone();
        bad[offset] = value; // header length, version, total length, checksum
        frames.push(bad);
    }
    frames.push(ethernet(0x0800, &[])); // nothing but the header
    frames.push(ethernet(0x0806, &[0, 1, 8, 0, 6, 4, 0, 1])); // half an ARP request
    frames
}

#[test]
fn broken_frames_are_counted_and_harm_nobody() {
    // Under `all`, any bytes are a valid packet of another IP protocol.
    let setup = Setup {
        network_extra: "forward = ['tcp/1-65535', 'udp/1-65535', 'icmp']\n",
        ..Setup::default()
    };
    let Some(lab) = Lab::start(&setup) else { return };
    let entry = lab.cluster.router.route().node.unwrap();
    let frames = broken_frames(station(entry));
    let conversation = lab.converse();
    let dropped = |lab: &Lab| -> u64 { lab.cluster.status(entry).unwrap().edge.dropped.values().sum() };
    let before = dropped(&lab);
    for _ in 0..3 {
        inject(&node(entry), TAP, &frames);
    }
    // A fifth of them cannot be told from valid ones, and reach the guest: packets of GRE, and fragments.
    let enough = before + 3 * frames.len() as u64 * 3 / 4;
    lab.cluster
        .wait_for("the broken frames to be counted", TIMEOUT, || dropped(&lab) >= enough)
        .unwrap_or_else(|error| panic!("{} of {enough}: {error}", dropped(&lab)));
    bulk::echo(guest(7), &bulk::payload(200_000)).unwrap();
    lab.assert_survived(conversation);
}

/// The log gets only as many as there may be half connections; who connects meanwhile proves its address, and is served.
#[test]
fn a_flood_from_forged_addresses_stays_out_of_the_log() {
    let Some(lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let entry = lab.cluster.router.route().node.unwrap();
    let conversation = lab.converse();
    let status = || lab.cluster.status(entry).unwrap();
    let before = status().inputs;
    let station = station(entry);
    let flood = flood::forged_syns(&node(entry), TAP, station, 10_000, 5);
    lab.wait("the first cookies", || {
        status().edge.dropped.get("not_admitted") > Some(&1000)
    });
    bulk::echo(guest(7), &bulk::payload(50_000)).unwrap();
    let sent = String::from_utf8(flood.wait_with_output().unwrap().stdout).unwrap();
    let sent: u64 = sent.trim().parse().unwrap();
    let (inputs, answered) = (status().inputs - before, status().edge.dropped["not_admitted"]);
    assert!(answered > sent / 4, "{answered} of {sent} SYNs got a cookie");
    assert!(inputs < sent / 5, "{inputs} inputs beside {sent} forged SYNs");
    // From another node: it knows the cookies, too.
    lab.prefer((entry + 1) % 3);
    bulk::echo(guest(7), &bulk::payload(50_000)).unwrap();
    lab.assert_survived(conversation);
}

/// Start a daemon from `config` in the namespace of node `index`; it must end with this code and say `word`.
fn refused(index: usize, config: &std::path::Path, (code, word): (i32, &str)) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.arg("run").arg("--config").arg(config);
    let output = topology::output(&node(index), &mut command).unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(text.contains(word), "{text}");
}

#[test]
fn a_second_daemon_is_refused() {
    let Some(lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let directory = lab.cluster.node_directory(0);
    let conversation = lab.converse();
    refused(0, &directory.join("node.toml"), (75, TAP));
    // Another machine's node with a TAP of its own, and by mistake the same state directory.
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    let cluster = read("cluster.toml")
        .replace("machine = \"test\"", "machine = \"other\"")
        .replace(":7700", ":7701");
    fs::write(directory.join("cluster2.toml"), cluster).unwrap();
    let config = read("node.toml")
        .replace("cluster.toml", "cluster2.toml")
        .replace(TAP, "vm9");
    fs::write(directory.join("node2.toml"), config).unwrap();
    refused(0, &directory.join("node2.toml"), (75, "admin.sock"));
    assert_whole(conversation);
    lab.wait_ready();
    lab.assert_digests_equal();
}

/// It would compute something else, and be evicted: it waits until the others are upgraded, too.
#[test]
fn a_node_of_another_build_waits_for_the_others() {
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let victim = lab.follower(None);
    let others: Vec<usize> = (0..3).filter(|index| *index != victim).collect();
    lab.cluster.kill_node(victim);
    let directory = lab.cluster.node_directory(victim);
    let (program, log) = (directory.join("quorate"), directory.join("other.log"));
    fs::copy(env!("CARGO_BIN_EXE_quorate"), &program).unwrap();
    let mut changed = fs::OpenOptions::new().append(true).open(&program).unwrap();
    changed.write_all(b"another build").unwrap();
    drop(changed);
    let mut command = Command::new(&program);
    command.arg("run").arg("--config").arg(directory.join("node.toml"));
    command.stderr(fs::File::create(&log).unwrap());
    let mut upgraded = topology::spawn(&node(victim), &mut command).unwrap();
    let waits = || fs::read_to_string(&log).unwrap().contains("a different build");
    lab.wait("the node to wait", waits);
    assert!(lab.cluster.status(victim).is_none(), "it does not run");
    for index in others {
        lab.cluster.kill_node(index);
    }
    lab.wait_readiness(victim, Readiness::Ready);
    upgraded.kill().unwrap();
    upgraded.wait().unwrap();
}

/// Its settings name another database: there it would begin a second machine, with the addresses of this one.
#[test]
fn a_node_follows_no_other_log() {
    let Some(mut lab) = Lab::start(&Setup::on(StoreKind::Sqlite)) else {
        return;
    };
    let victim = lab.follower(None);
    lab.cluster.kill_node(victim);
    let directory = lab.cluster.node_directory(victim);
    let cluster = fs::read_to_string(directory.join("cluster.toml")).unwrap();
    let store = format!("sqlite:{}", directory.join("other.sqlite").display());
    lab.prints(victim, &["db", "migrate", "--store", &store]);
    let line = cluster.lines().find(|line| line.starts_with("store")).unwrap();
    let other = cluster.replace(line, &format!("store = \"{store}\""));
    fs::write(directory.join("cluster2.toml"), other).unwrap();
    let config = fs::read_to_string(directory.join("node.toml")).unwrap();
    let config = config.replace("cluster.toml", "cluster2.toml");
    fs::write(directory.join("node2.toml"), config).unwrap();
    refused(victim, &directory.join("node2.toml"), (78, "log-id"));
    lab.bring_up(&[victim]);
    lab.assert_digests_equal();
}

/// Its number is another node's: it must not push that one out.
#[test]
fn a_node_whose_file_lists_the_nodes_in_another_order_does_not_start() {
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let wrong = lab.follower(None);
    let other = lab.follower(Some(wrong));
    lab.cluster.kill_node(wrong);
    let directory = lab.cluster.node_directory(wrong);
    let names = [wrong, other].map(|index| format!("name = \"{}\"", node(index)));
    let settings = fs::read_to_string(directory.join("cluster.toml")).unwrap();
    let swapped = settings
        .replace(&names[0], "name = \"?\"")
        .replace(&names[1], &names[0])
        .replace("name = \"?\"", &names[1]);
    assert_ne!(swapped, settings);
    fs::write(directory.join("cluster.toml"), &swapped).unwrap();
    refused(wrong, &directory.join("node.toml"), (78, "public key"));
    // Without keys of their own, the nodes cannot tell by these.
    let lines = swapped.lines().filter(|line| !line.starts_with("key = "));
    let swapped: String = lines.map(|line| format!("{line}\n")).collect();
    fs::write(directory.join("cluster.toml"), swapped).unwrap();
    refused(wrong, &directory.join("node.toml"), (78, "different orders"));
    fs::write(directory.join("cluster.toml"), settings).unwrap();
    lab.bring_up(&[wrong]);
    lab.assert_digests_equal();
}

#[test]
fn a_node_with_another_cluster_key_stays_outside() {
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let unknown_source = lab.follower(None);
    lab.prefer(lab.follower(Some(unknown_source)));
    let conversation = lab.converse();
    let sequencer = lab.sequencer();
    let term = lab.cluster.status(sequencer).unwrap().term;
    lab.cluster.kill_node(unknown_source);
    let directory = lab.cluster.node_directory(unknown_source);
    let key = fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(directory.join("other.key"));
    writeln!(key.unwrap(), "{}", "5a".repeat(32)).unwrap();
    let settings = fs::read_to_string(directory.join("cluster.toml")).unwrap();
    fs::write(
        directory.join("cluster.toml"),
        settings.replace("../cluster.key", "other.key"),
    )
    .unwrap();
    let lines_before = (0..3).map(|index| lab.log(index).lines().count()).collect::<Vec<_>>();
    lab.cluster.start_node(unknown_source).unwrap();
    let started = Instant::now();

    // Everybody who dials or is dialed by it says so, once a minute; who dialed it while it died has said so for the first.
    let complaints = |index: usize| {
        let log = lab.log(index);
        log.lines()
            .skip(lines_before[index])
            .filter(|line| line.contains("no peer link"))
            .count()
    };
    lab.cluster
        .wait_for("all to complain", 2 * TIMEOUT, || {
            (0..3).all(|index| complaints(index) > 0)
        })
        .unwrap();
    (0..6).for_each(|_| lab.goes_on(&conversation));
    for index in 0..3 {
        let addresses = if index == unknown_source { 2 } else { 1 };
        let minutes = 1 + started.elapsed().as_secs() as usize / 60;
        assert!(complaints(index) <= addresses * minutes);
    }
    let outside = lab.cluster.status(unknown_source).unwrap();
    assert!(outside.peers.iter().all(|peer| !peer.link_up), "{outside:?}");
    assert_ne!(outside.readiness, quorate_protocol::replica::Readiness::Ready);
    let status = lab.cluster.status(sequencer).unwrap();
    assert_eq!(status.term, term, "the stranger disturbed");
    lab.assert_survived(conversation);
}

#[test]
fn unknown_sources_at_the_peer_port_get_nothing() {
    let Some(lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let conversation = lab.converse();
    let target = lab.sequencer();
    let to = SocketAddr::new(peer_address(target).into(), 7700);
    let noise = bulk::payload(100_000);
    let mut silent = Vec::new();
    for number in 0..60 {
        let stream = inside("peers", || TcpStream::connect_timeout(&to, Duration::from_secs(5)));
        let mut stream = stream.unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        match number % 3 {
            0 => drop(stream.write_all(&noise)), // closed by the node meanwhile: as wanted
            1 => drop(stream.write_all(b"GET / HTTP/1.1\r\nHost: node\r\n\r\n")),
            _ => silent.push(stream),
        }
    }
    for mut stream in silent {
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer); // reset or closed
        assert!(answer.is_empty(), "{answer:?}");
    }
    let links = lab.cluster.status(target).unwrap().links;
    assert!(
        links.handshakes_failed + links.handshakes_timed_out + links.connections_refused >= 50,
        "{links:?}"
    );
    assert_eq!(links.links_up, 2, "{links:?}");
    lab.assert_survived(conversation);
}
