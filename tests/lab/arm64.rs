//! Host c has the arm64 package and Debian's arm64 etcd, which qemu-user runs. Its kernel and its systemd are those of x86.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout};
use harness::shell::sh;
use harness::{skip, source};

use crate::damage::site::Site;

/// QEMU translates code, which the member's unit forbids. Its default processor is slow, and has more than a Raspberry Pi 4.
const FOR_QEMU: &str = r"for unit in quorate quorate-store quorate-recorder quorate-lan; do
        mkdir -p /etc/systemd/system/$unit@.service.d
        printf '[Service]\nMemoryDenyWriteExecute=no\nEnvironment=QEMU_CPU=cortex-a72\n' >/etc/systemd/system/$unit@.service.d/qemu.conf
    done";

/// The one that `QUORATE_ARM64_PACKAGE` names, or that of `make package ARCH=arm64`.
fn package() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("QUORATE_ARM64_PACKAGE") {
        return Some(named.into());
    }
    // make would hide the exit code.
    let mut build = Command::new(source("systemd/cross-cargo"));
    if build
        .args(["build", "--release", "--bin", "quorate"])
        .status()
        .unwrap()
        .code()
        == Some(77)
    {
        skip("this host gets no Rust for arm64");
        return None;
    }
    sh(&format!("make -C {:?} package ARCH=arm64", source("")));
    let name = format!("target/package/quorate_{}_arm64.deb", env!("CARGO_PKG_VERSION"));
    Some(source(&name))
}

/// No host has a machine yet.
fn boot() -> Option<Lab> {
    if !cfg!(target_arch = "x86_64") || !nix::unistd::Uid::effective().is_root() {
        skip("these containers need root on an x86-64 host");
        return None;
    }
    let package = package()?;
    sh(
        "cd /proc/sys/fs/binfmt_misc; mountpoint -q . || mount -t binfmt_misc binfmt_misc $PWD
        [ -e $PWD/qemu-aarch64 ] || update-binfmts --enable qemu-aarch64",
    );
    let mut lab = Lab::boot_with(Layout::Floating, "libc6:arm64,libgcc-s1:arm64")?;
    lab.timeout = Duration::from_secs(300);
    lab.copy("c", &package, "quorate.deb");
    lab.on(
        "c",
        &format!("set -e; dpkg -i /srv/etcd-server_*_arm64.deb; {FOR_QEMU}"),
    );
    let (code, root) = (source("tests/lab/raspberry_pi_4.c"), lab.root("c"));
    sh(&format!(
        "cd {root:?}; for kind in aarch64-linux-gnu x86_64-linux-gnu; do
           $kind-gcc -Wall -Werror -shared -fPIC -o usr/lib/$kind/raspberry_pi_4.so {code:?}
         done
         echo '/usr/$LIB/raspberry_pi_4.so' >etc/ld.so.preload"
    ));
    let examined = lab.on("c", "dpkg -i /root/quorate.deb && { quorate check --json; true; }");
    assert!(examined.contains("TLS uses portable code"), "{examined}");
    Some(lab)
}

/// The running `unit` of host c, and its member's etcd, are programs for arm64.
fn assert_emulated(lab: &Lab, unit: &str) {
    let pid = |unit| format!("$(systemctl show -P MainPID {unit}@door)");
    let maps = lab.on("c", &format!("cat /proc/{}/maps", pid(unit)));
    assert!(maps.contains("aarch64-linux-gnu/raspberry_pi_4.so"), "{maps}");
    let maps = lab.on("c", &format!("cat /proc/$(pgrep -P {})/maps", pid("quorate-store")));
    assert!(
        maps.contains("/usr/bin/etcd") && maps.contains("aarch64-linux-gnu/libc.so"),
        "{maps}"
    );
}

#[test]
#[ignore = "make test-all"]
fn a_witness_carries_the_failover_of_two_x86_nodes() {
    let Some(mut lab) = boot() else { return };
    lab.nodes = &HOSTS[..2];
    lab.install();
    assert_emulated(&lab, "quorate-store");
    assert!(lab.on("c", "quorate status").contains("c is a witness of door"));
    // While a node is off, no entry is committed without the witness.
    for _ in 0..2 {
        lab.survives_power_cut(FLOATING[0]);
    }
}

/// These `hosts` have the same state after one of the next entries, and no vote has found another.
fn assert_same_digests(lab: &Lab, hosts: &[&str]) {
    // A node refuses an entry that it has passed before the question arrives.
    lab.wait("the digests of one entry", |lab| {
        let Some(status) = lab.status(hosts[0]) else {
            return false;
        };
        let ask = &format!("quorate digest --at {}", status.committed + 100);
        let answers: Result<Vec<_>, _> = std::thread::scope(|scope| {
            let asked = Vec::from_iter(hosts.iter().map(|host| scope.spawn(move || lab.try_on(host, ask))));
            asked.into_iter().map(|it| it.join().unwrap()).collect()
        });
        eprintln!("{hosts:?}: {answers:?}");
        let Ok(digests) = answers else { return false };
        assert!(digests.iter().all(|it| *it == digests[0]), "{hosts:?}: {digests:?}");
        true
    });
    for host in hosts {
        let status = lab.status(host).unwrap();
        assert!(status.evicted.is_empty() && status.split.is_none(), "{status:?}");
    }
}

#[test]
#[ignore = "make test-all"]
fn a_node_computes_the_same_pc_as_two_x86_nodes() {
    let Some(lab) = boot() else { return };
    let mut site = Site::install(lab, 3, "");
    assert_emulated(&site.lab, "quorate");
    site.works("c", "01");
    assert_same_digests(&site.lab, &HOSTS);

    site.set("every_s = 5");
    site.checkpoint(&HOSTS);
    site.works("a", "2");
    assert_same_digests(&site.lab, &HOSTS);

    // Without its copy, the node loads a checkpoint that x86 has written.
    site.lab.on("c", "systemctl stop quorate@door");
    site.works("a", "34");
    site.checkpoint(&["a", "b"]);
    site.lab.on("c", "rm -r /var/lib/quorate/door/door.copy");
    site.run("c");
    site.heals();
    assert!(site.lab.status("c").unwrap().started_after > 0);
    site.works("c", "5");
    assert_same_digests(&site.lab, &HOSTS);

    // The sequencer is lost, unless that is the arm64 node. One node of each kind goes on.
    let is_b = site.lab.status("a").unwrap().sequencer.as_deref() == Some("b");
    let (lost, left) = if is_b { ("b", "a") } else { ("a", "b") };
    site.lab.power_off(lost);
    site.works("c", "67");
    assert_same_digests(&site.lab, &[left, "c"]);
    site.lab.power_on(lost);
    site.heals();
    site.works(lost, "0");
    assert_same_digests(&site.lab, &HOSTS);
}
