//! A guest with two NICs: one behind the translation, one on a segment as it is, where it speaks in a VLAN.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use etherparse::PacketBuilder;
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT};
use harness::terminal::Terminal;
use netbridge::tap::Options;
use netbridge::{Mac, Port, Tap, vlan};
use quorate_demo::topology::{EXTERNAL, SEGMENT, inside, output};
use quorate_guest::settings;

const VLAN: u16 = 7;
const GUEST: Ipv4Addr = Ipv4Addr::new(192, 168, 7, 2);
const STATION: Ipv4Addr = Ipv4Addr::new(192, 168, 7, 9);
const HOST_MAC: Mac = Mac([2, 0, 0, 0, 0, 9]);
/// What fits behind the headers of IPv4 and ICMP with an MTU of 1500.
const LARGEST_PING: usize = 1472;
/// A question is repeated after this.
const AGAIN: Duration = Duration::from_millis(100);

/// A machine on the segment, as a controller on a plant's network is. It speaks in the VLAN only.
struct Station {
    tap: Tap,
    guest: Mac,
}

impl Station {
    /// Plug it in.
    fn new(guest: Mac) -> Station {
        const NAME: &str = "plant0";
        let ip = |words: &str| {
            let done = output("client", Command::new("ip").args(words.split(' '))).unwrap();
            assert!(
                done.status.success(),
                "ip {words}: {}",
                String::from_utf8_lossy(&done.stderr)
            );
        };
        ip(&format!("tuntap add dev {NAME} mode tap"));
        ip(&format!("link set {NAME} master {SEGMENT} up"));
        let tap = inside("client", || Tap::open(NAME, Options::default())).unwrap();
        tap.set_carrier(true).unwrap();
        Station { tap, guest }
    }

    /// Sends `question` in the VLAN until a frame in the VLAN comes that is `wanted`; how long that took.
    fn ask(&self, question: &[u8], wanted: impl Fn(&[u8]) -> bool) -> Duration {
        let question = vlan::tagged(question, VLAN);
        let (start, mut asked) = (Instant::now(), None::<Instant>);
        let mut frame = [0; 2048];
        while start.elapsed() < TIMEOUT {
            if asked.is_none_or(|at| at.elapsed() > AGAIN) {
                self.tap.send(&question).unwrap();
                asked = Some(Instant::now());
            }
            match self.tap.recv(&mut frame) {
                Ok(length) if vlan::id(&frame[..length]) == Some(VLAN) && wanted(&frame[..length]) => {
                    return start.elapsed();
                }
                // After some seconds, the guest forgets a neighbour that does not answer.
                Ok(length) if frame[..length].get(16..26) == Some(&[8, 6, 0, 1, 8, 0, 6, 4, 0, ARP_REQUEST]) => {
                    self.tap.send(&vlan::tagged(&arp(ARP_REPLY, self.guest), VLAN)).unwrap();
                }
                Ok(_) => {}
                Err(_) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
        panic!("no answer in VLAN {VLAN}");
    }

    /// Asks for the guest's station address, as everybody does first.
    fn resolve(&self) {
        let guest = self.guest.0;
        self.ask(&arp(ARP_REQUEST, Mac::BROADCAST), |frame| {
            frame[6..12] == guest && frame[16..18] == [8, 6]
        });
    }

    fn ping(&self, number: u16, bytes: usize) -> Duration {
        let mut question = Vec::new();
        let builder = PacketBuilder::ethernet2(HOST_MAC.0, self.guest.0);
        let builder = builder.ipv4(STATION.octets(), GUEST.octets(), 64);
        let payload = harness::bulk::payload(bytes);
        builder
            .icmpv4_echo_request(VLAN, number)
            .write(&mut question, &payload)
            .unwrap();
        self.ask(&question, |frame| {
            // type 0, code 0, its checksum, and what the question had
            let answer = frame.get(38..).unwrap_or_default();
            answer.starts_with(&[0, 0]) && answer[4..8] == question[38..42] && answer[8..] == payload
        })
    }
}

const ARP_REQUEST: u8 = 1;
const ARP_REPLY: u8 = 2;

fn arp(operation: u8, to: Mac) -> Vec<u8> {
    let head = [8, 6, 0, 1, 8, 0, 6, 4, 0, operation];
    [
        &to.0[..],
        &HOST_MAC.0,
        &head,
        &HOST_MAC.0,
        &STATION.octets(),
        &to.0,
        &GUEST.octets(),
    ]
    .concat()
}

#[test]
fn two_nics_and_a_vlan() {
    let setup = Setup {
        guest: GuestKind::Shell,
        second_nic: true,
        cluster_extra: "[checkpoint]\nevery_s = 2\n",
        ..Setup::default()
    };
    let Some(mut lab) = Lab::start(&setup) else { return };
    let settings = settings::Config::at_start(&lab.cluster.node_directory(0).join("node.toml")).unwrap();
    let [first, second] = settings.cluster.guest.macs[..] else {
        panic!("two cards")
    };
    let mut shell = Terminal::open(&lab, 1);
    shell.wait("quorate# ");
    let set_up = [
        "card() { for c in /sys/class/net/eth*; do [ $(cat $c/address) = $1 ] && basename $c; done; }".to_owned(),
        format!("a=$(card {first}) b=$(card {second})"),
        "ip addr add 10.77.0.2/24 dev $a; ip link set $a up; ip route add default via 10.77.0.1".to_owned(),
        format!("ip link set $b up; ip link add link $b name plant type vlan id {VLAN}"),
        format!("ip addr add {GUEST}/24 dev plant; ip link set plant up; echo set up: $a $b"),
    ];
    shell.type_in(&format!("{}\r", set_up.join("; ")));
    shell.wait("set up: eth0 eth1");

    lab.ping(EXTERNAL);
    let station = Station::new(Mac(second.0));
    station.resolve();
    for bytes in [0, 56, LARGEST_PING] {
        station.ping(u16::try_from(bytes).unwrap(), bytes);
    }
    lab.assert_digests_equal();

    // Both go on through others, and the segment learns in the VLAN, too, where the guest is now.
    let victim = lab.sequencer();
    lab.cluster.kill(victim);
    let gap = station.ping(1, LARGEST_PING);
    println!("longest gap {gap:.0?}");
    lab.ping(EXTERNAL);

    // One that starts from a checkpoint has both cards, too.
    lab.wait_for_checkpoint();
    lab.cluster.start_node(victim).unwrap();
    lab.wait_answering();
    lab.ping(EXTERNAL);
    station.ping(2, 56);
    lab.assert_digests_equal();
    assert!(lab.log(victim).contains("checkpoint"), "{}", lab.log(victim));
}
