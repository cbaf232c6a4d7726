//! The package on three hosts with systemd, on one switch or behind two routers with BGP: what a client with one TCP connection
//! notices of all that operators and bad days do. `make lab` leaves it running to play with.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test
#![allow(unreachable_pub)] // a test program has no interface

mod age;
mod arm64;
mod backups;
mod built_in;
mod changes;
mod damage;
mod debian_13;
mod engine;
mod events;
mod firewalls;
mod greedy;
mod hosts;
mod install;
mod interrupted;
mod ledger;
mod manual;
mod neighbours;
mod nemesis;
mod numbers;
mod one_switch;
mod outages;
mod package;
mod privacy;
mod procedures;
mod recovery;
mod returning;
mod service;
mod shortages;
mod ssh;
mod verdict;
mod year;

use std::process::Command;

use harness::certificates::Certificates;
use harness::hosts::Lab;
use harness::lab::lan::DROPS_FORWARDED;
use harness::network::Layout;
use harness::network::{ANYCAST, HOSTS, OF_PROVIDER};
use harness::shell::sh;

/// What the guest makes of its station address (RFC 4291 appendix A).
const IPV6: &str = "2001:db8:77:0:77:ff:fe00:2";

/// As after somebody has run the node by hand, as root.
fn check_explains_a_failed_service(lab: &mut Lab) {
    lab.on(
        "c",
        "systemctl stop quorate@door && chown -R root /var/lib/quorate/door/door.copy",
    );
    lab.on(
        "c",
        "systemctl start --no-block quorate@door; until systemctl is-failed quorate@door; do sleep 0.1; done",
    );
    let checked = lab.on("c", "! quorate check --json");
    let remedy = "chown -R --reference=/var/lib/quorate/door /var/lib/quorate/door";
    assert!(
        checked.contains("has failed") && checked.contains(remedy) && !checked.contains("MACHINE"),
        "{checked}"
    );
    lab.on(
        "c",
        &format!("{remedy} && systemctl reset-failed quorate@door && systemctl start quorate@door"),
    );
    lab.settle();
}

#[test]
fn what_happens_to_hosts() {
    let Some(mut lab) = Lab::start(Layout::Anycast) else {
        return;
    };

    let warnings = |lab: &Lab| {
        lab.on("a", "journalctl -u quorate@door")
            .matches("no peer link")
            .count()
    };
    let before = warnings(&lab);
    let checked = lab.on("b", "quorate check");
    assert!(
        checked.contains("203.0.113.10") && checked.contains("BIRD announces") && !checked.contains("WRONG"),
        "{checked}"
    );

    assert_eq!(warnings(&lab), before, "a check was taken for a peer");
    check_explains_a_failed_service(&mut lab);
    for host in HOSTS {
        // The service restores the rule.
        lab.on(
            host,
            &format!("nft '{DROPS_FORWARDED}' && ip rule del from {}", OF_PROVIDER[1]),
        );
    }

    let tasks = "/proc/$(systemctl show -P MainPID quorate@door)/task/* /proc/$(pgrep -x quorate-guest)/task/*";
    let filters = format!("for task in {tasks}; do echo $(cat $task/comm; grep Seccomp_filters $task/status); done");
    let filters = lab.on("b", &filters);
    let of = |thread: &str| -> u32 {
        let line = filters.lines().find_map(|line| line.strip_prefix(thread)).unwrap();
        line.trim()
            .trim_start_matches("Seccomp_filters:")
            .trim()
            .parse()
            .unwrap()
    };
    assert_eq!(
        of("executor"),
        of("quorate ") + 1,
        "the guest's thread is confined: {filters}"
    );

    // The journal has fields to search for.
    let settings = "/etc/quorate/door/node.toml";
    lab.on(
        "c",
        &format!("printf '\\n[log]\\nformat = \"journal\"\\n' >> {settings} && systemctl restart quorate@door"),
    );
    lab.settle();
    let found = lab.on("c", "journalctl -u quorate@door -o cat QUORATE_MACHINE=door");
    assert_eq!(found.trim(), "started");

    lab.survives(ANYCAST, "drained", |lab, host, _| {
        drop(lab.on(host, "quorate node drain --for 3s"))
    });
    lab.settle();
    lab.survives(ANYCAST, "stopped", |lab, host, _| {
        drop(lab.on(host, "systemctl stop quorate@door"))
    });
    start_all(&lab);
    lab.survives(ANYCAST, "killed", |lab, host, _| {
        drop(lab.on(host, "systemctl kill --kill-whom=main -s KILL quorate@door"))
    });
    lab.settle(); // systemd starts it again
    lab.survives(ANYCAST, "hangs", |lab, host, _| {
        drop(lab.on(host, "systemctl kill --kill-whom=main -s STOP quorate@door"))
    });
    lab.settle(); // its watchdog ends it
    lab.survives(ANYCAST, "uplink cut", |_, host, card| {
        harness::network::set_cables(host, &[card], false)
    });
    HOSTS
        .iter()
        .for_each(|host| harness::network::set_cables(host, &["up1", "up2"], true));
    lab.settle();
    lab.survives(ANYCAST, "rebooted", |lab, host, _| {
        drop(lab.try_on(host, "systemctl reboot"))
    });
    lab.settle();
    lab.survives_power_cut(ANYCAST);
    // Each provider routes an address of its own, and what is sent from it must leave there.
    for address in [OF_PROVIDER[0], OF_PROVIDER[1], IPV6] {
        lab.survives(address, &format!("{address}: drained"), |lab, host, _| {
            lab.on(host, "quorate node drain --for 3s");
        });
        lab.settle();
    }
    lab.survives(IPV6, "IPv6: killed", |lab, host, _| {
        lab.on(host, "systemctl kill --kill-whom=main -s KILL quorate@door");
    });
    lab.settle();
    lab.survives(ANYCAST, "router lost", |lab, _, _| lab.lose_router(1));
    lab.mend_router(1);
    lab.settle();
}

fn start_all(lab: &Lab) {
    for host in HOSTS {
        lab.on(host, "systemctl start quorate@door");
    }
    lab.settle();
}

/// A package ends no node. The service stays the same through a cutover, in its sandbox and with its watchdog.
#[test]
#[ignore = "make test-all"]
fn an_upgrade_restarts_nothing() {
    let Some(mut lab) = Lab::start(Layout::Anycast) else {
        return;
    };
    // As `make lab` runs commands.
    let mut on_a = Command::new("bash");
    on_a.args(["-c", &lab.script_for("a"), "a", "quorate", "list"]);
    assert!(harness::shell::output(&mut on_a).unwrap().contains("door"));

    let process = |lab: &Lab| lab.on("a", "systemctl show -p MainPID --value quorate@door");
    let (before, next) = (process(&lab), lab.next_package());
    lab.copy("a", &next, "next.deb");
    lab.on("a", "dpkg -i /root/next.deb && dpkg-query -W quorate | grep 9.9");
    lab.on(
        "a",
        concat!("test -x /usr/lib/quorate/", env!("CARGO_PKG_VERSION"), "/quorate"),
    );
    lab.on(
        "a",
        "systemd-analyze security --no-pager --threshold=15 quorate@door.service",
    );
    let refused = lab.try_on("a", "quorate upgrade --try").unwrap_err();
    assert!(refused.contains("not installed"), "{refused}");
    let runs = |lab: &Lab, host, version| lab.on(host, "quorate status --json").contains(&format!("\"{version}+"));
    for host in ["b", "c"] {
        lab.copy(host, &next, "next.deb");
        lab.on(host, "dpkg -i /root/next.deb");
    }
    // The new program starts it, and becomes the one that the log names.
    lab.on("b", "systemctl restart quorate@door");
    lab.settle();
    assert!(runs(&lab, "b", env!("CARGO_PKG_VERSION")));
    lab.on("a", "quorate upgrade --try");
    lab.survives(ANYCAST, "upgraded", |lab, host, _| {
        drop(lab.on(host, "quorate upgrade"))
    });
    // Longer than the watchdog waits.
    lab.on("a", "sleep 11");
    assert!(HOSTS.iter().all(|host| runs(&lab, host, "9.9")));
    assert_eq!(process(&lab), before);
    lab.on("a", "systemctl stop quorate@door");
    assert_eq!(
        lab.on("a", "systemctl show -p Result --value quorate@door").trim(),
        "success"
    );
}

/// The service gets the certificate as a credential, and its sandbox lets the process for time travel work.
#[test]
#[ignore = "make test-all"]
fn the_browser_console_works_in_the_sandbox() {
    let Some(lab) = Lab::start(Layout::Floating) else {
        return;
    };
    let certificates = Certificates::make(&lab.folder.path().join("web"), "IP:127.0.0.1", "nobody");
    for what in ["crt", "key"] {
        lab.copy("a", &certificates.file("server", what), &format!("web.{what}"));
    }
    let script = r#"set -e; cd /etc/quorate/door; install -m 600 /root/web.* secrets
        printf '[web]\ncertificate = "secrets/web.crt"\nkey_file = "secrets/web.key"\n' >>cluster.toml
        mkdir -p /etc/systemd/system/quorate@door.service.d
        printf '%s\n' '[Service]' 'StandardInputText={"seat":0,"time_ms":99999999999999}' 'ExecStart=' \
            'ExecStart=sh -c "quorate web past 0 1 >/var/lib/quorate/door/answer; exec quorate run"' \
            >/etc/systemd/system/quorate@door.service.d/past.conf
        systemctl daemon-reload; systemctl restart quorate@door"#;
    lab.on("a", script);
    assert!(lab.on("a", "ss -ltn").contains(":8443"));
    assert!(lab.on("a", "quorate web token").contains("web1."));
    // It has rebuilt the machine, which has no screen.
    let answer = lab.on("a", "od -An -tx1 /var/lib/quorate/door/answer");
    assert_eq!(
        answer.trim(),
        "01 00 00 00 00",
        "{}",
        lab.on("a", "journalctl -u quorate@door")
    );
}

/// `make lab`: a shell in which the hosts are at hand.
#[test]
#[ignore = "for people"]
fn play() {
    let layout = match std::env::var("QUORATE_LAB").as_deref().unwrap_or("switch") {
        "switch" => Layout::Floating,
        "bridge" => Layout::Bridged,
        "anycast" => Layout::Anycast,
        other => panic!("there is no lab {other:?}: choose switch, bridge or anycast"),
    };
    let address = layout.address();
    let Some(lab) = Lab::start(layout) else { return };
    let bin = lab.folder.path().join("bin");
    std::fs::create_dir(&bin).unwrap();
    for host in HOSTS {
        let file = bin.join(host);
        std::fs::write(&file, lab.script_for(host)).unwrap();
        sh(&format!("chmod +x {}", file.display()));
    }
    println!(
        "\nThree hosts a, b and c run machine door; the world knows it as {address}. Try:\n\
         \u{20} a quorate status            a command on host a (`a` alone: a shell there)\n\
         \u{20} ip netns exec client ping {address}\n\
         \u{20} a systemctl reboot          and what the ping says\n\
         Ctrl-D ends the lab, and nothing of it is left.\n"
    );
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
    let _ = Command::new("bash")
        .env("PATH", path)
        .env("PS1", "lab# ")
        .arg("--norc")
        .status();
}
