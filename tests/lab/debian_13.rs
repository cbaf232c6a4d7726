//! The README's installation on three hosts with Debian 13. `tests/debian-13` has its commands that build.

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout};

use crate::manual::paste;
use crate::package::{assert_no_own_etcd, offer_etcd};

/// The command that begins with `start`, on the lab's network.
fn of_readme(start: &str, end: &str) -> String {
    let readme = std::fs::read_to_string(harness::source("README.md")).unwrap();
    let from = &readme[readme.find(start).unwrap()..];
    from[..from.find(end).unwrap()].replace("192.168.1.", "10.9.0.")
}

#[test]
#[ignore = "make test-all"]
fn the_readmes_installation_outlives_a_host() {
    let Some(mut lab) = Lab::boot_release(Layout::Floating, "", "trixie") else {
        return;
    };
    let install = of_readme("apt install ./", "`");
    for host in HOSTS {
        assert!(lab.on(host, "cat /etc/debian_version").starts_with("13."));
        offer_etcd(&lab, host);
        lab.on(host, &format!("cd; ln quorate.deb quorate_0_all.deb; yes | {install}"));
        assert_no_own_etcd(&lab, host);
    }
    eprintln!("{}", lab.on("a", "dpkg-query -W systemd etcd-server"));
    // The guest echoes on port 7.
    let init = of_readme("quorate init door --node", "```").replace("tcp/80,", "tcp/7,tcp/80,");
    let said = lab.on("a", &init);
    ["b", "c"]
        .iter()
        .for_each(|host| paste(&lab, host, "quorate join", &said));
    lab.wait_answering(FLOATING[0]);
    lab.settle();
    lab.survives_power_cut(FLOATING[0]);
    lab.survives(FLOATING[0], "rebooted", |lab, host, _| lab.reboot(host));
    lab.settle();
    for host in HOSTS {
        lab.wait("the checks to pass", |lab| lab.try_on(host, "quorate check").is_ok());
        assert_eq!(
            lab.on(host, "systemctl --failed --no-legend; ps -o user= -C etcd"),
            "quorate\n"
        );
    }
}
