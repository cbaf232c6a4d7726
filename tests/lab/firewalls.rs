//! Hosts as people have them: with Debian's ufw, firewalld and NetworkManager, and with the rules that Docker makes.

use harness::echo::GOING_ON;
use harness::echo::assert_whole;
use harness::echo::stream;
use harness::hosts::Lab;
use harness::network::{BRIDGED, FLOATING, HOSTS, Layout, number};
use harness::shell::sh;
use quorate_demo::client::Conversation;

use crate::one_switch::assert_hosts_well;

const PACKAGES: &str = "ufw,firewalld,network-manager,iptables";
/// Each opens the ports that docs/reference/requirements.md names, and no others. UDP port 7400 stays closed, as on hosts of release 0.3.0.
const UFW: &str = "for port in 7100 7200/tcp 7300/tcp 7400/tcp; do ufw allow $port; done; ufw --force enable";
const FIREWALLD: &str = "systemctl start firewalld && \
    firewall-cmd --permanent --add-port={7100/udp,7100/tcp,7200/tcp,7300/tcp,7400/tcp} && firewall-cmd --reload";
const DOCKER: &str = "sysctl -w net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1 && \
    iptables -P FORWARD DROP && iptables -N DOCKER-USER && iptables -I FORWARD -j DOCKER-USER";

/// Waits until each host's node says that probes reach all three.
fn wait_reached(lab: &Lab) {
    for host in HOSTS {
        lab.wait("probes to reach all nodes", |lab| {
            let status = lab.try_on(host, "quorate status --json").unwrap_or_default();
            status.matches("\"reached\": true").count() == 3
                && status.matches("\"hop\": null").count() == 3
                && status.matches("\"fitness\": \"sound\"").count() == 3
        });
    }
    lab.settle();
}

/// One connection to each address carries data while each host in turn serves alone, and then the first again.
fn assert_connections_go_round(lab: &Lab, addresses: &[&str]) {
    let start = |address: &&str| {
        lab.wait_answering(address);
        stream((address.parse::<std::net::IpAddr>().unwrap(), 7))
    };
    let conversations: Vec<Conversation> = addresses.iter().map(start).collect();
    for host in HOSTS.into_iter().chain([HOSTS[0]]) {
        wait_reached(lab);
        let others = || HOSTS.into_iter().filter(|other| *other != host);
        others().for_each(|other| drop(lab.on(other, "quorate node drain")));
        for conversation in &conversations {
            let heard = conversation.echoes();
            lab.wait(&format!("{host} to serve"), |_| {
                conversation.echoes() > heard + 3 * GOING_ON
            });
        }
        others().for_each(|other| drop(lab.on(other, "quorate node undrain")));
    }
    conversations.into_iter().for_each(|it| drop(assert_whole(it)));
    wait_reached(lab);
}

#[test]
#[ignore = "make test-all"]
fn a_floating_address_goes_round_hosts_with_firewalls() {
    let Some(mut lab) = Lab::boot_with(Layout::Floating, PACKAGES) else {
        return;
    };
    for (host, firewall) in HOSTS.into_iter().zip([UFW, FIREWALLD, DOCKER]) {
        lab.on(
            host,
            &format!("sysctl -w net.ipv4.conf.all.rp_filter=1; bash -c '{firewall}'"),
        );
    }
    lab.install();
    lab.on("a", "ufw reload");
    lab.on("b", "firewall-cmd --complete-reload");
    assert_connections_go_round(&lab, &FLOATING);
    assert_hosts_well(&lab, &FLOATING[..1]);
}

#[test]
#[ignore = "make test-all"]
fn a_bridged_guest_goes_round_hosts_with_stp_and_br_netfilter() {
    let Some(mut lab) = Lab::boot_with(Layout::Bridged, PACKAGES) else {
        return;
    };
    lab.on("a", &format!("{UFW} && sysctl -w net.bridge.bridge-nf-call-iptables=1"));
    // NetworkManager would put the bridge into a zone.
    lab.on(
        "c",
        &format!("bash -c '{FIREWALLD}' && firewall-cmd --add-interface=br0 && {DOCKER}"),
    );
    // NetworkManager's bridges run STP unless they are told otherwise.
    sh("ip -n b link del br0");
    let bridge = format!("ipv4.method manual ipv4.addresses 10.9.0.{}/24", number("b"));
    let commands = [
        "printf '[device]\\nmatch-device=interface-name:m0,interface-name:br0\\nmanaged=1\\n' >/etc/NetworkManager/conf.d/lab.conf",
        "systemctl start NetworkManager",
        &format!("nmcli connection add type bridge ifname br0 con-name br0 {bridge} ipv6.method link-local"),
        "nmcli connection add type ethernet ifname m0 con-name m0 master br0",
        "nmcli --wait 60 connection up m0",
        "until ping -c 1 10.9.0.254; do sleep 1; done",
        "grep 1 /sys/class/net/br0/bridge/stp_state",
    ];
    lab.on("b", &commands.join(" && "));
    lab.install();
    assert_connections_go_round(&lab, &[BRIDGED]);
    assert_hosts_well(&lab, &[]);
}
