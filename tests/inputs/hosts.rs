//! The examination of a host, and `--ssh`. Each host is a pair of directories, and a script in the place of ssh enters them.
//! tests/lab/ssh.rs has the real ssh and systemd.

use serde_json::Value;

use crate::init::on_new_host;
use crate::{Site, says};

const INIT: &str = "quorate init door --no-start --node a=192.0.2.1 --node b=192.0.2.2 --node c=192.0.2.3 --this a \
                    --external 203.0.113.10 --dns 192.0.2.53 --image disk.raw --ram 64M";
/// It notes its arguments. A host is up if it has a directory.
const SSH: &str = r#"#!/bin/bash
[ "$1" != -V ] || exit 0
echo "$*" >>arguments; host=${*: -2:1}
[ -d "$host" ] || { echo "ssh: connect to host $host port 22: No route to host" >&2; exit 255; }
[ ! -e "$host/bare" ] || PATH=/usr/bin
mkdir -p "$host"/{etc,lib}; cp etc/passwd "$host/etc"
exec unshare -m sh -c "mount --bind $host/etc /etc; mount --bind $host/lib /var/lib; ${*: -1}""#;

#[test]
fn a_host_without_a_machine_is_examined_and_nothing_is_written() {
    let site = Site::new();
    let printed = on_new_host(&site, "quorate check --json || echo $? >code").unwrap();
    let findings: Vec<Value> = serde_json::from_str(&printed).unwrap();
    let subjects = Vec::from_iter(findings.iter().map(|it| it["about"].as_str().unwrap()));
    assert_eq!(
        subjects,
        [
            "processor",
            "kernel",
            "memory",
            "file system",
            "fsync",
            "clock",
            "etcd",
            "TAP"
        ]
    );
    assert_eq!(
        site.path("code").exists(),
        findings.iter().any(|it| it["verdict"] == "wrong")
    );
    assert_eq!(site.sh("ls -A lib; test ! -e etc/quorate"), "");

    site.sh(&format!(
        "cc -shared -fPIC -o poor.so {}",
        harness::source("tests/end_to_end/no_holes_no_links.c").display()
    ));
    for (script, words) in [
        ("PATH=/nowhere $(command -v quorate) check", "etcd-server|WRONG|78"),
        (
            "mount -t tmpfs -o ro none /var/lib; quorate check",
            "Read-only|WRONG|78",
        ),
        ("mount -t tmpfs none /dev/net; quorate check", "modprobe tun|WRONG|78"),
        (
            "LD_PRELOAD=$PWD/poor.so quorate check; false",
            "cannot make holes|no hard links",
        ),
        ("QUORATE_TLS=portable quorate check; false", "TLS uses portable code"),
        ("quorate check --machine gate", "/etc/quorate/gate/node.toml"),
        ("quorate check --plugin", "QUORATE UNKNOWN"),
    ] {
        says(on_new_host(&site, &format!("exec >&2; {script}")), words, script);
    }
}

#[test]
fn a_host_that_cannot_run_the_machine_is_refused_before_anything_is_written() {
    let (site, starting) = (Site::new(), INIT.replace("--no-start", ""));
    let systemd = "mount -t tmpfs none /run; mkdir -p /run/systemd/system";
    let small = "printf 'MemAvailable: 102400 kB\\n' >meminfo; mount --bind meminfo /proc/meminfo";
    let invite = format!("{INIT} | grep -m 1 quorate1- >invitation; rm -r etc/quorate lib/quorate");
    for (lack, words) in [
        ("mount -t tmpfs none /dev/net", "TAP: |modprobe tun"),
        (small, "100 MiB free, 264 needed"),
    ] {
        for command in [&*starting, "quorate join <invitation"] {
            let refusal = on_new_host(&site, &format!("{invite}; {systemd}; {lack}; {command}"));
            says(
                refusal,
                &format!("78|nothing was changed: this host cannot run door|{words}"),
                command,
            );
            assert_eq!(site.sh("ls -A lib; test ! -e etc/quorate"), "");
        }
        // Its owner may be preparing it.
        let said = on_new_host(
            &site,
            &format!("{systemd}; {lack}; {INIT} 2>&1; test -d etc/quorate/door"),
        )
        .unwrap();
        assert!(words.split('|').all(|word| said.contains(word)), "{said}");
    }
    let two = INIT.replace("--node c=192.0.2.3", "");
    let warns = |init: &str| {
        on_new_host(&site, &format!("{init} 2>&1"))
            .unwrap()
            .contains("warning: without a witness")
    };
    assert!(warns(&two) && !warns(&format!("{two} --witness c=192.0.2.3")));
}

#[test]
fn hosts_that_fail_are_named_and_the_repeated_command_completes() {
    let site = Site::new();
    site.write("ssh", SSH);
    let init = format!("{INIT} --store sqlite:$PWD/door.db --ssh");
    let script = format!(
        "chmod +x ssh; PATH=$PWD:$PATH; attempt() {{ \"$@\" 2>&1 || echo exit $?; echo ---; }}
         mkdir 192.0.2.3; touch 192.0.2.3/bare; attempt {init}
         stat -c %a etc/quorate/door/joining{{,/b}}; attempt {init} --cpus 2
         mkdir 192.0.2.2; attempt {init}
         rm 192.0.2.3/bare; attempt {init}
         ls etc/quorate/door 192.0.2.?/etc/quorate; attempt {init}"
    );
    let said = on_new_host(&site, &script).unwrap();
    let expected = [
        "b (192.0.2.2) has not joined: `ssh 192.0.2.2` fails|No route|c (192.0.2.3) has not joined: a package is missing|exit 75",
        "700\n600\n|--ssh is unfinished|exit 78",
        "b: /etc/quorate/door: settings of node b|quorate: c (192.0.2.3) has not joined|exit 75",
        "b: this host has joined as b before|c: /etc/quorate/door: settings of node c",
        "192.0.2.3/etc/quorate:\ndoor|choose another name|exit 78",
    ];
    let attempts = Vec::from_iter(said.split("---\n"));
    for (at, words) in expected.iter().enumerate() {
        assert!(
            words.split('|').all(|word| attempts[at].contains(word)),
            "{words}: {said}"
        );
    }
    assert!(
        !attempts[3].contains("exit") && !attempts[4].contains("joining"),
        "{said}"
    );
    assert!(!(said + &site.sh("cat arguments")).contains("quorate1-"));
}
