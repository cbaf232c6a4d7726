//! Hosts that fail half-way.

use std::net::UdpSocket;
use std::time::Duration;

use harness::by_seed;
use harness::echo::assert_whole;
use harness::echo::stream;
use harness::lab::busy::BusyGuest;
use harness::lab::gray::{Fault, Knob, ROLES, Role, SLOWNESS, STALLS, start};
use harness::lab::guests::in_default_guest;
use harness::lab::lan::nft;
use harness::lab::{Lab, Setup};
use harness::shell::{printed, sh};
use quorate_demo::topology::switch::{FLOATING, FLOATING_IPV6};
use quorate_demo::topology::{PEERS, inside, node, peer_address};

/// A thread cannot leave a cluster's namespaces again.
fn with_lab(test: impl FnOnce(&mut Lab) + Send) {
    std::thread::scope(|scope| {
        scope
            .spawn(|| start(Setup::floating()).map(|(mut lab, _files)| test(&mut lab)))
            .join()
            .unwrap()
    });
}

fn assert_recovers(lab: &Lab) {
    lab.cluster.wait_members().unwrap();
    lab.wait_answering();
    lab.assert_digests_equal();
    assert!((0..3).all(|host| !lab.log(host).contains("anew") && !lab.log(host).contains("takes no call")));
}

/// Each fault hits the next of the `roles`. The seed chooses the first.
fn table(faults: &[Fault], roles: &[Role], lasts: Duration) {
    for (&fault, &role) in faults.iter().zip(roles.iter().cycle().skip(harness::seed() as usize)) {
        with_lab(|lab| {
            lab.suffer(fault, role, lasts);
            assert_recovers(lab);
        });
    }
}

fn checked(lab: &Lab, host: usize) -> String {
    lab.says(host, &["check", "--json"]).1
}

#[test]
fn all_roles_leave_a_host_that_drops_large_packets_or_has_a_slow_disk() {
    table(&[Fault::DropsLarge, Fault::Fsync(200)], &[Role::All], Duration::ZERO);
}

#[test]
#[ignore = "make test-all"]
fn each_role_leaves_a_host_that_stalls() {
    table(&STALLS, &ROLES, Duration::ZERO);
    table(&[Fault::Mute, Fault::Flaps], &[Role::All], Duration::from_secs(5));
    table(&[Fault::EtcdHangs], &[Role::Leader], Duration::ZERO);
}

#[test]
#[ignore = "make test-all"]
fn each_role_leaves_a_slow_host() {
    table(&SLOWNESS, &ROLES, Duration::ZERO);
}

#[test]
#[ignore = "make test-all"]
fn no_member_gives_its_vote_up_in_two_minutes() {
    std::thread::scope(|scope| {
        for fault in [Fault::Cut, Fault::DropsLarge, Fault::Loss(30), Fault::Frozen] {
            scope.spawn(move || table(&[fault], &[Role::All], Duration::from_secs(120)));
        }
    });
}

#[test]
#[ignore = "make test-all"]
fn roles_leave_a_sick_host_beside_a_busy_pc() {
    let guest = BusyGuest::new(1024);
    let Some((lab, _files)) = start(guest.setup(3)) else {
        return;
    };
    lab.install_loads();
    in_default_guest("busybox nc -ll -p 7 -e /bin/cat >/dev/null 2>&1 </dev/null & load store 300 10000");
    for fault in [by_seed(STALLS), by_seed(SLOWNESS)] {
        lab.suffer(fault, Role::All, Duration::ZERO);
        assert_recovers(&lab);
    }
}

#[test]
#[ignore = "make test-all"]
fn a_slow_or_far_voter_carries_a_failover_and_one_that_could_not_counts_against_it() {
    for fault in [Fault::Fsync(200), Fault::Far(80), Fault::SdCard] {
        with_lab(|lab| {
            let survivor = (lab.cast(Role::All) + 2) % 3;
            println!("{fault:?}: {:?}", lab.lose_beside_voter(fault));
            let log = lab.log(survivor);
            assert!(
                !log.split_once("becomes the ARP speaker")
                    .unwrap()
                    .1
                    .contains("log not confirmed"),
                "{log}"
            );
        });
    }
    with_lab(|lab| {
        let slow = lab.cast(Role::Follower);
        lab.with_fault(slow, Fault::Fsync(500), || {
            for host in 0..3 {
                lab.wait("the verdict", || {
                    lab.json(host, "status")["tolerance"]["may_fail"] == serde_json::json!([node(slow)])
                });
                assert!(checked(lab, host).contains("too long for a failover"));
                assert!(
                    lab.prints(host, &["list"])
                        .contains(&format!("the disk is slow on {}", node(slow)))
                );
            }
            let (_, drained) = lab.says((slow + 1) % 3, &["node", "drain"]);
            assert!(drained.contains("do not stop this host"));
        });
    });
}

#[test]
#[ignore = "make test-all"]
fn hosts_are_judged_through_a_firewall_that_passes_no_udp_between_members() {
    with_lab(|lab| {
        nft(
            PEERS,
            "table bridge wall { chain wall { type filter hook forward priority 0; udp dport 7400 counter drop; }; }",
        );
        std::thread::sleep(Duration::from_secs(1));
        assert!(!printed(&format!("ip netns exec {PEERS} nft list table bridge wall")).contains("packets 0 "));
        for fault in [Fault::Fsync(200), Fault::Mute] {
            lab.suffer(fault, Role::All, Duration::ZERO);
            assert_recovers(lab);
        }
    });
}

#[test]
fn a_wrong_clock_and_a_rival_for_the_address_are_named_and_the_time_stays() {
    with_lab(|lab| {
        let wrong = lab.sequencer();
        lab.turn_knob(wrong, Knob::AheadS, 8 * 365 * 86_400);
        sh(&format!("ip -n {PEERS} addr add {FLOATING}/24 dev br0"));
        let other = (wrong + 1) % 3;
        lab.wait("the rival", || {
            lab.prints(other, &["status"]).contains("also claims the address")
        });
        assert!(checked(lab, other).contains(&format!("clock on {}", node(wrong))));
        assert!(!lab.names(wrong, other, "clock"));
        let told = lab.prints(other, &["log", "tail", "-n", "2000", "--json"]);
        for before in told.rsplit(" ns ahead").skip(1) {
            let ahead_ns: i64 = before.rsplit([' ', '"']).next().unwrap().parse().unwrap();
            assert!(ahead_ns.abs() < 60_000_000_000, "{ahead_ns}");
        }
    });
}

#[test]
#[ignore = "make test-all"]
fn a_host_with_a_strict_rp_filter_takes_the_packets_that_another_one_sends_for_the_guest() {
    let Some(lab) = Lab::start(&Setup::floating()) else {
        return;
    };
    let _services = lab.start_lan_services();
    sh(&format!(
        "ip netns exec {} sysctl -qw net.ipv4.conf.all.rp_filter=1; ip -n {PEERS} addr add {FLOATING}/32 dev lo",
        node(0)
    ));
    sh(&format!(
        "ip netns exec {PEERS} sysctl -qw net.ipv4.conf.all.arp_announce=2 net.ipv4.conf.all.arp_ignore=1"
    ));
    let server = inside(&node(0), || UdpSocket::bind((peer_address(0), 53))).unwrap();
    let speaker = inside(PEERS, || UdpSocket::bind((FLOATING, 0))).unwrap();
    server.set_nonblocking(true).unwrap();
    lab.wait("the query", || {
        speaker.send_to(b"?", server.local_addr().unwrap()).is_ok() && server.recv(&mut [0]).is_ok()
    });
}

#[test]
#[ignore = "make test-all"]
fn a_guest_with_only_ipv6_is_probed_and_drilled() {
    let network_extra = Setup::floating()
        .network_extra
        .replace(&FLOATING.to_string(), "192.0.0.8")
        .leak();
    let Some(lab) = Lab::start_nodes(&Setup {
        network_extra,
        ..Setup::floating()
    }) else {
        return;
    };
    lab.wait_answering_at((FLOATING_IPV6, 80).into());
    lab.wait_reached();
    let conversation = stream((FLOATING_IPV6, 7));
    lab.wait("a drill", || lab.says(0, &["drill"]).0 == 0);
    let speaker = lab.speaker();
    let rule = format!("oifname \"p{speaker}\" ip6 daddr {FLOATING_IPV6} drop;");
    nft(
        PEERS,
        &format!("table bridge cut {{ chain cut {{ type filter hook forward priority 0; {rule} }}; }}"),
    );
    lab.goes_on(&conversation);
    assert_ne!(lab.speaker(), speaker);
    assert_whole(conversation);
}
