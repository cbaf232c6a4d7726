//! What the package does to its host, with the real apt, dpkg and systemd.

use harness::hosts::Lab;
use harness::network::{HOSTS, Layout};

use crate::ledger::serves;

const INSTALL: &str = "apt-get -y install /root/quorate.deb";

/// The host has never had etcd, and apt's only source has Debian's package of it.
pub fn offer_etcd(lab: &Lab, host: &str) {
    let script = r"set -e; dpkg --purge etcd-server; systemctl unmask etcd; echo 127.0.0.1 localhost >/etc/hosts
        cd /srv; mv etcd-server_*.deb etcd.deb
        { dpkg-deb --field etcd.deb; echo Filename: ./etcd.deb; stat -c 'Size: %s' etcd.deb
          echo SHA256: $(sha256sum <etcd.deb | cut -c -64); } >Packages
        rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] copy:/srv ./' >/etc/apt/sources.list; apt-get update";
    lab.on(host, script);
}

fn state_of(lab: &Lab, host: &str, unit: &str) -> String {
    let said = lab.on(
        host,
        &format!("systemctl is-enabled {unit}; systemctl is-active {unit}; true"),
    );
    said.trim().replace('\n', ", ")
}

/// The host has etcd's program, and Debian's service neither runs nor would run after a boot.
pub fn assert_no_own_etcd(lab: &Lab, host: &str) {
    lab.on(host, "test -x /usr/bin/etcd && ! pgrep etcd");
    assert_eq!(state_of(lab, host, "etcd"), "disabled, inactive");
}

#[test]
fn apt_starts_no_etcd_for_us_and_leaves_the_users_own_alone() {
    let Some(lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    offer_etcd(&lab, "a");
    lab.on("a", INSTALL);
    assert_no_own_etcd(&lab, "a");
    // As in an upgrade of that package.
    lab.on("a", "dpkg-reconfigure etcd-server");
    assert_no_own_etcd(&lab, "a");

    // After a purge, the host behaves as if it had never had quorate.
    lab.on(
        "a",
        "dpkg --purge quorate etcd-server && apt-get -y install etcd-server",
    );
    assert_eq!(state_of(&lab, "a", "etcd"), "enabled, active");
    let process = || lab.on("a", "systemctl show -P MainPID etcd");
    let before = process();
    lab.on("a", INSTALL);
    assert_eq!(process(), before);
    lab.on("a", "dpkg-reconfigure etcd-server");
    assert_eq!(state_of(&lab, "a", "etcd"), "enabled, active");
    let before = process();
    lab.on("a", "dpkg --purge quorate");
    assert_eq!(
        (process(), state_of(&lab, "a", "etcd").as_str()),
        (before, "enabled, active")
    );
}

/// The package as 0.4.0 has laid it out. Its program is a stand-in, because no service of it runs.
const WITH_LIB: &str = r"set -e; cd; dpkg-deb --raw-extract quorate.deb old; mkdir old/lib; mv old/usr/lib/systemd old/lib
    rm -r old/lib/systemd/system-preset old/usr/share; cp /bin/true old/usr/lib/quorate/*/packaged
    sed -i 's/^Version:.*/Version: 0.4.0/' old/DEBIAN/control; dpkg-deb -Znone --build old; dpkg -i old.deb";

#[test]
fn an_upgrade_moves_the_units_and_obeys_the_policy_and_a_purge_deletes_no_machine() {
    let Some(lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    lab.on("a", WITH_LIB);
    let units = ["quorate@door", "quorate-store@door"];
    lab.on("a", &format!("systemctl enable {}", units.join(" ")));
    // This recorder needs no machine.
    let recorder = r"mkdir /run/systemd/system/quorate-recorder@.service.d; cd /run/systemd/system/quorate-recorder@.service.d
        printf '[Service]\nLoadCredential=\nExecStart=\nExecStart=sleep infinity\n' >idle.conf";
    lab.on("a", recorder);
    let policy = |code| format!("printf '#!/bin/sh\\nexit {code}\\n' | install /dev/stdin /usr/sbin/policy-rc.d");
    let idle = "while systemctl list-jobs | grep -q quorate; do sleep 0.1; done";
    lab.on("a", &format!("{} && dpkg -i /root/quorate.deb && {idle}", policy(101)));
    assert_eq!(lab.on("a", "dpkg -L quorate | grep ^/lib; dpkg --verify quorate"), "");
    lab.on(
        "a",
        "test -L /lib && test -x /lib/systemd/system-generators/quorate-generator",
    );
    for unit in units {
        assert_eq!(state_of(&lab, "a", unit), "enabled, inactive");
        lab.on(
            "a",
            &format!("test -e /etc/systemd/system/multi-user.target.wants/{unit}.service"),
        );
    }
    let recorder_after = |code| {
        let configure = "/var/lib/dpkg/info/quorate.postinst configure 0.4.0";
        let process = "systemctl show -P MainPID quorate-recorder@door";
        let said = lab.on("a", &format!("{} && {configure} && {idle} && {process}", policy(code)));
        said.trim().parse::<u32>().unwrap()
    };
    assert_eq!(recorder_after(101), 0);
    let started = recorder_after(0);
    assert_ne!(started, 0);
    assert_eq!(recorder_after(101), started);
    assert!(![0, started].contains(&recorder_after(0)));

    let fill = "set -e; cd /var/lib/quorate; mkdir -p door backups /etc/quorate/door; mount -t tmpfs disk backups
        touch door/block backups/block /etc/quorate/door/witness.toml";
    lab.on("a", fill);
    let purge = "dpkg --purge quorate >&2 && find /etc/quorate /usr/lib/quorate /var/lib/quorate -type f -printf '%f\n' | sort -u";
    assert_eq!(
        lab.on("a", purge),
        "block
quorate
witness.toml
"
    );
    lab.on(
        "a",
        "test -e /var/lib/quorate/door/block -a -e /var/lib/quorate/backups/block",
    );

    // Without a machine, only what the package has never owned stays.
    lab.on(
        "a",
        "dpkg -i /root/quorate.deb && rm -r /etc/quorate/door /var/lib/quorate/door",
    );
    assert_eq!(
        lab.on(
            "a",
            "dpkg --purge quorate >&2 && find /etc /usr /var/lib -path '*quorate*'"
        ),
        "/var/lib/quorate
/var/lib/quorate/backups
/var/lib/quorate/backups/block
"
    );
}

/// As with a separate /var, which systemd mounts after it has run the generators.
#[test]
#[ignore = "make test-all"]
fn a_boot_isolates_the_same_machines_as_a_reload_if_their_disk_is_mounted_late() {
    let Some(mut lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    let mount = "mkdir /srv/disk /var/lib/quorate; echo '/srv/disk /var/lib/quorate none bind' >/etc/fstab
        systemctl daemon-reload; mount /var/lib/quorate";
    lab.on("a", mount);
    lab.nodes = &HOSTS[..1];
    lab.init_and_join();
    let is_isolated_after_a_boot = || {
        serves(&lab, "a");
        lab.reboot("a");
        serves(&lab, "a");
        let seen = "ls /proc/$(systemctl show -P MainPID quorate@door)/root/var/lib/quorate";
        !lab.on("a", seen).contains("gate.guest")
    };
    lab.on("a", "mkdir /var/lib/quorate/gate.guest");
    assert!(is_isolated_after_a_boot());
    let share =
        "cd /var/lib/quorate; mv door.guest/freertos.elf gate.guest; ln -s $PWD/gate.guest/freertos.elf door.guest";
    lab.on("a", share);
    assert!(!is_isolated_after_a_boot());
}
