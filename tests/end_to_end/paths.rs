//! The path from clients to a node: hosts that lose it, their firewalls and bridges, and switches that snoop.

use harness::echo::assert_whole;
use harness::echo::stream;
use harness::lab::lan::{DROPS_FORWARDED, nft};
use harness::lab::{GuestKind, Lab, Setup};
use harness::shell::{printed, sh};
use quorate_demo::client::Conversation;
use quorate_demo::topology::switch::{BRIDGE, FLOATING, FLOATING_IPV6};
use quorate_demo::topology::{EXTERNAL, PEERS, PREFIX, TAP, UPLINK, node};
use quorate_protocol::replica::Readiness;

use crate::networks::{FALLBACK, udp_echo, udp_echo_of};
use crate::switch::{ADDRESSES, bridged_on, floating};

/// After `strike` the speaker gives up, all name the `hop`, and `conversation` goes on. Returns that node.
fn speaker_gives_up(lab: &Lab, conversation: &Conversation, hop: &str, strike: impl FnOnce(usize)) -> usize {
    lab.wait_reached();
    lab.goes_on(conversation);
    let speaker = lab.speaker();
    strike(speaker);
    lab.wait_readiness(speaker, Readiness::EdgeUnfit);
    lab.goes_on(conversation);
    for index in lab.cluster.running() {
        let is_named = |path: &serde_json::Value| path["node"] == node(speaker) && path["hop"] == hop;
        lab.wait(hop, || {
            lab.json(index, "status")["paths"]
                .as_array()
                .unwrap()
                .iter()
                .any(is_named)
        });
        let line = format!("Clients cannot reach node {}: ", node(speaker));
        assert!(lab.prints(index, &["status"]).contains(&line));
    }
    let (code, said) = lab.says(speaker, &["check"]);
    assert!(code != 0 && said.contains("clients cannot reach"), "{said}");
    speaker
}

#[test]
fn a_speaker_that_clients_cannot_reach_gives_up_and_the_hop_is_named() {
    let Some(lab) = floating(&Setup::floating()) else {
        return;
    };
    let conversation = stream((FLOATING, 7));
    speaker_gives_up(&lab, &conversation, "network", |speaker| lab.cut_off(&[speaker]));
    lab.cut_off(&[]);
    for (hop, rule) in [("host-to-node", "oifname"), ("node-to-host", "iifname")] {
        let chain = format!("chain forward {{ type filter hook forward priority 0; {rule} \"{TAP}\" drop; }};");
        let strike = |speaker| drop(nft(&node(speaker), &format!("table inet host {{ {chain} }}")));
        let speaker = speaker_gives_up(&lab, &conversation, hop, strike);
        nft(&node(speaker), "delete table inet host");
    }
    lab.wait_reached();
    lab.assert_survived(conversation);
}

#[test]
fn of_two_nodes_the_one_with_the_neighbours_serves_and_without_any_both_do() {
    let setup = Setup {
        nodes: 2,
        ..Setup::floating()
    };
    let Some(lab) = floating(&setup) else { return };
    let conversation = stream((FLOATING, 7));
    speaker_gives_up(&lab, &conversation, "network", |speaker| lab.cut_off(&[speaker]));
    lab.cut_off(&[0, 1]);
    lab.wait("both to serve without a probe", || {
        let paths = lab.paths(0);
        paths.len() == 2 && paths.iter().all(|it| it.reached == Some(false) && it.hop.is_none())
    });
    (0..2).for_each(|index| lab.wait_readiness(index, Readiness::Ready));
    lab.cut_off(&[]);
    lab.assert_survived(conversation);
}

#[test]
fn of_two_nodes_that_know_no_neighbour_the_one_serves_that_hears_a_client_ask() {
    let setup = Setup {
        nodes: 2,
        ..Setup::floating()
    };
    let Some(lab) = Lab::start_nodes(&setup) else { return };
    lab.wait_reached();
    let speaker = lab.speaker();
    lab.cut_off(&[speaker]);
    let answers = || quorate_demo::client::get(lab.guest(80), "/status.json").is_ok();
    lab.wait("the guest to answer", answers);
    assert_ne!(lab.speaker(), speaker);
    assert!(!lab.prints(0, &["status"]).contains("No probe reaches"));
}

#[test]
fn a_bridged_speaker_without_the_network_gives_up_and_its_bridge_keeps_its_mtu() {
    let Some(lab) = bridged_on(2, GuestKind::Freertos) else {
        return;
    };
    lab.wait_answering_at((FALLBACK, 80).into());
    let conversation = stream((FALLBACK, 7));
    let speaker = speaker_gives_up(&lab, &conversation, "network", |speaker| lab.cut_off(&[speaker]));
    lab.cut_off(&[]);

    let ip = |words: &str| printed(&format!("ip -n {} link {words}", node(speaker)));
    ip(&format!("set dev {TAP} nomaster"));
    ip(&format!("set dev {UPLINK} mtu 9000"));
    lab.cluster.prepare_host(speaker).unwrap();
    assert!(ip(&format!("show master {BRIDGE}")).contains(TAP));
    assert!(ip(&format!("show dev {BRIDGE}")).contains("mtu 9000"));
    lab.wait_reached();
    lab.assert_survived(conversation);
}

#[test]
fn floating_addresses_pass_firewalls_that_forward_nothing_and_a_switch_that_snoops() {
    let Some(lab) = floating(&Setup::floating()) else {
        return;
    };
    let _services = lab.start_lan_services();
    let wait_bypassed = |host: &str| lab.wait("the bypass", || nft(host, "list tables").contains("netdev quorate_"));
    for host in (0..3).map(node) {
        wait_bypassed(&host);
        // As a restart of nftables.service does.
        nft(&host, &format!("flush ruleset; {DROPS_FORWARDED}"));
        sh(&format!(
            "ip netns exec {host} sysctl -qw net.ipv4.conf.all.rp_filter=1"
        ));
        wait_bypassed(&host);
    }
    lab.wait_reached();
    let conversations = ADDRESSES.map(|address| stream((address, 7)));
    // The address leaves a host, and returns to it.
    let first = lab.speaker();
    let others = || (0..3).filter(move |index| *index != first);
    for drained in [vec![first], others().collect()] {
        drained
            .iter()
            .for_each(|index| drop(lab.prints(*index, &["node", "drain"])));
        lab.wait("another speaker", || !drained.contains(&lab.speaker()));
        conversations.iter().for_each(|conversation| lab.goes_on(conversation));
        ADDRESSES.iter().for_each(|it| udp_echo_of((*it, 7).into(), &[1, 4000]));
        drained
            .iter()
            .for_each(|index| drop(lab.prints(*index, &["node", "undrain"])));
        lab.wait_reached();
    }
    conversations.into_iter().for_each(|it| drop(assert_whole(it)));

    let snoops = "mcast_query_response_interval 10 mcast_startup_query_interval 50 mcast_querier 1";
    sh(&format!("ip -n {PEERS} link set br0 type bridge {snoops}"));
    let members = || {
        printed(&format!("bridge -n {PEERS} mdb show"))
            .matches("ff02::1:ff00:150")
            .count()
    };
    lab.wait("all hosts to be in the solicited-node group", || members() == 3);
    sh("ip -n client neigh flush all");
    udp_echo((FLOATING_IPV6, 7).into());
    lab.assert_digests_equal();
}

#[test]
fn with_anycast_the_firewall_is_passed_by_and_a_host_that_passes_nothing_on_loses_its_route() {
    let Some(lab) = Lab::start(&Setup::default()) else {
        return;
    };
    lab.cluster.prepare_host(2).unwrap(); // the service restores only a rule that it has seen
    let services = lab.start_lan_services();
    lab.wait_reached();
    (0..3).for_each(|index| drop(nft(&node(index), DROPS_FORWARDED)));
    let conversation = lab.converse();
    let drops = |device: &str, what: &str| {
        format!(
            "table netdev host {{ chain ingress {{ type filter hook ingress device {device} priority 0; {what} drop; }}; }}"
        )
    };
    for (hop, host, rules) in [
        ("node-to-host", node(0), drops(TAP, "ip protocol { icmp, tcp }")),
        ("host-to-node", node(0), drops(UPLINK, &format!("ip daddr {EXTERNAL}"))),
        ("network", "router".to_owned(), drops("r0", "")),
    ] {
        lab.prefer(0);
        lab.goes_on(&conversation);
        nft(&host, &rules);
        lab.wait("another route", || lab.cluster.router.route().node == Some(1));
        lab.goes_on(&conversation);
        lab.wait(hop, || lab.json(1, "status")["paths"][0]["hop"] == hop);
        nft(&host, "delete table netdev host");
        lab.wait_reached();
    }
    lab.prefer(0);
    sh(&format!("ip -n node0 route del {EXTERNAL}"));
    lab.wait("the hop", || lab.json(1, "status")["paths"][0]["hop"] == "host-to-node");
    lab.goes_on(&conversation);
    lab.cluster.prepare_host(0).unwrap();
    // Probes try only the first address.
    sh(&format!("ip -n node2 -6 rule del to {PREFIX}/64"));
    lab.wait("the service to restore a rule", || {
        printed("ip -n node2 -6 rule").contains(&PREFIX.to_string())
    });
    drop(services);
    lab.wait("`check` to miss the service", || {
        lab.says(0, &["check", "--json"]).1.contains("sends no probes")
    });
    lab.assert_survived(conversation);
}
