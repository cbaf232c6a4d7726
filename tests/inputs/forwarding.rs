//! What a host forwards after `quorate tap`. It stands between two computers of different networks. No node runs.

use crate::Site;
use crate::init::{INIT, on_new_host};

/// `passes` prints whether a packet from the first computer reaches the second one, or a TAP, for each version of IP.
const NETWORKS: &str = r#"echo quorate:x:0: >/etc/group; mount -t tmpfs none /run; mount -t sysfs none /sys
    sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.default.accept_dad=0; ip link set lo up
    for n in 1 2; do
        ip netns add n$n; ip link add e$n up type veth peer name eth0 netns n$n
        ip addr add 10.0.$n.1/24 dev e$n; ip addr add 2001:db8:$n::1/64 dev e$n nodad
        ip netns exec n$n sh -ec "sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set eth0 up
            ip addr add 10.0.$n.2/24 dev eth0; ip route add default via 10.0.$n.1
            ip addr add 2001:db8:$n::2/64 dev eth0 nodad; ip route add default via 2001:db8:$n::1"
        ping -qc 1 -w 30 10.0.$n.2 >/dev/null; ping -qc 1 -w 30 2001:db8:$n::2 >/dev/null
    done
    passes() {
        nft "table inet seen; delete table inet seen; table inet seen { chain c { type filter hook postrouting priority 0
             iif e1 icmp type echo-request counter; iif e1 icmpv6 type echo-request counter; }; }"
        for to; do ip netns exec n1 ping -qc 1 -W 0.2 $to >/dev/null || true; done
        nft list table inet seen | grep -o 'packets [0-9]*' | cut -d' ' -f2 | paste -sd,
    }
    other="10.0.2.2 2001:db8:2::2"; guest="203.0.113.10 2001:db8:7::9""#;

fn printed(script: &str) -> String {
    let site = Site::new();
    let init = |name, more| format!("{INIT} {name} --image disk.raw --ram 64M {more} >&2");
    let door = init("door", "--prefix 2001:db8:7::/64");
    let gate = init("gate", "").replace("113.10", "113.11");
    let said = on_new_host(&site, &format!("{NETWORKS}\n{door}; {gate}\n{script}")).unwrap();
    Vec::from_iter(said.split_whitespace()).join(" ")
}

#[test]
fn a_host_that_was_no_router_forwards_only_for_its_guests() {
    let script = "passes $other; quorate -m door tap; passes $other; passes $guest
        quorate -m gate tap; passes $other; passes $guest; passes 203.0.113.11
        quorate -m door tap --remove; passes $other; passes 203.0.113.11
        quorate -m gate tap --remove; sysctl -n net.ipv4.ip_forward net.ipv6.conf.all.forwarding; nft list tables";
    assert_eq!(printed(script), "0,0 0,0 1,1 0,0 1,1 1,0 0,0 1,0 0 0 table inet seen");
}

#[test]
fn what_a_host_has_forwarded_it_still_forwards() {
    let again = "quorate -m door tap; passes $other; passes $guest; quorate -m door tap --remove; passes $other";
    for (sysctl, expected) in [
        ("net.ipv4.ip_forward", "1,0 1,1 1,0"),
        ("net.ipv4.conf.e1.forwarding", "1,0 1,1 1,0"),
        ("net.ipv6.conf.all.forwarding", "0,1 1,1 0,1"),
    ] {
        assert_eq!(
            printed(&format!("sysctl -qw {sysctl}=1; {again}")),
            expected,
            "{sysctl}"
        );
    }
}

#[test]
fn without_a_filter_a_host_forwards_nothing() {
    let script = "mkdir bin; ln -s $(command -v ip quorate) bin
        PATH=$PWD/bin quorate -m gate tap 2>&1 | grep -c 'install nftables'; sysctl -n net.ipv4.ip_forward";
    assert_eq!(printed(script), "1 0");
}
