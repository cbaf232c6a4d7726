//! The manual's procedures for machines and hosts. Those for backups are in `backups`.

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout};
use harness::shell::sh;

use crate::hosts::wait_for_nodes;
use crate::manual::{at_terminal, clear, clear_all, destroy, install_package, invitation, paste, steps};

/// `cli; hlt`, which the BIOS starts at 0x7c00.
const BOOT_CODE: [u8; 2] = [0xfa, 0xf4];

fn make_disk(lab: &Lab) {
    let (mut disk, home) = (vec![0; 4 << 20], lab.root("a").join("root"));
    disk[..BOOT_CODE.len()].copy_from_slice(&BOOT_CODE);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    std::fs::write(home.join("raw"), disk).unwrap();
    sh(&format!(
        "cd {}; echo ,,L,* | sfdisk -q raw; qemu-img convert -O qcow2 raw server.qcow2",
        home.display()
    ));
}

#[track_caller]
pub fn refuses(lab: &Lab, host: &str, command: &str, why: &str) {
    let said = lab.try_on(host, command).unwrap_err();
    assert!(said.contains(why), "{said}");
}

fn install(lab: &Lab) {
    HOSTS.iter().for_each(|host| install_package(lab, host));
    assert!(
        lab.on("a", "apt-get --simulate remove seabios")
            .contains("Remv quorate"),
        "it brings the BIOS"
    );
    let [init] = steps("tutorial/install", "Create the machine");
    let [join, check] = steps("tutorial/install", "Join the other hosts");
    let said = lab.on("a", &format!("cd; {init}"));
    refuses(
        lab,
        "b",
        &format!("echo {} | {join}", invitation(&said, "c")),
        "this invitation is for c at 10.9.0.13",
    );
    assert_eq!(lab.on("b", "ls -A /etc/quorate; ls -A /var/lib/quorate"), "");
    ["b", "c"].iter().for_each(|host| paste(lab, host, &join, &said));
    lab.settle();
    lab.wait("the disk to boot", |lab| lab.on("a", "quorate replay").contains("7c02"));
    HOSTS.iter().for_each(|host| drop(lab.on(host, &check)));
}

fn change_by_short_forms(lab: &Lab) {
    let [enable] = steps("how-to/web", "Set it up");
    assert!(
        lab.on("b", &format!("exec 2>&1; {enable}"))
            .contains("https://10.9.0.13:8443")
    );
    lab.settle();
    let certificate = lab.root("c").join("var/lib/quorate/door/door.web-*.crt");
    sh(&format!(
        "ip netns exec client curl -fsS --noproxy '*' -o /dev/null --cacert {} https://10.9.0.13:8443",
        certificate.display()
    ));
    let digest = lab.on(
        "c",
        "grep -v CERT /var/lib/quorate/door/door.web-*.crt | base64 -d | sha256sum",
    );
    assert!(lab.on("c", "quorate check --json || true").contains(&digest[..64]));

    refuses(lab, "b", "quorate guest set --ram 256M", "quorate guest stop");
    lab.on(
        "b",
        "quorate guest stop --force && quorate guest set --ram 256M --cpus 2 && quorate guest start",
    );
    lab.settle();
    refuses(lab, "c", "quorate guest resize disk0 2M", "cannot shrink");
    refuses(lab, "c", "quorate guest resize disk1 1G", "no writable disk1");
    assert!(
        lab.on("c", "quorate guest resize disk0 +6M")
            .contains("disk0 has 10 MiB")
    );
    lab.settle();
    let shown = lab.on("c", "quorate config show");
    assert!(
        ["ram_mb = 256", "cpus = 2", "size_mb = 10"]
            .iter()
            .all(|line| shown.contains(line)),
        "{shown}"
    );
}

/// The node of c has started with a disk that only its file has. No other change takes that along unseen, or forgets it.
fn change_beside_a_further_disk(lab: &Lab) {
    for short_form in ["quorate guest resize disk0 11M", "quorate node add d=10.9.0.14"] {
        refuses(lab, "c", short_form, "new, 1 MiB) that is not applied");
    }
    for edit in ["", "s/size_mb = 10/size_mb = 11/"] {
        let apply = format!("quorate config show | sed '{edit}' | quorate config apply --dry-run -");
        assert!(lab.on("c", &apply).contains("new, 1 MiB"));
    }
    lab.on("a", "quorate guest resize disk0 11M");
    lab.settle();
    assert!(
        lab.on("c", "quorate config apply --dry-run")
            .starts_with("+ guest.disk[1].size_mb = 1\n")
    );
    lab.on("c", "systemctl restart quorate@door");
    lab.settle();
}

#[test]
fn a_pc_is_installed_changed_copied_and_removed() {
    let Some(lab) = Lab::boot_all(Layout::Floating) else {
        return;
    };
    make_disk(&lab);
    install(&lab);
    change_by_short_forms(&lab);

    let [back_up] = steps("how-to/backups", "Back up");
    let [copy, remove] = steps("how-to/backups", "Try a backup");
    // Neither edit is applied. The node has started with the first one, and could not run with the second.
    let edit = |command: &str| lab.on("c", &format!("{command} /etc/quorate/door/cluster.toml"));
    edit("sed -i '$a [[guest.disk]]\\nsize_mb = 1'");
    assert!(
        lab.on("c", "quorate config apply --dry-run")
            .starts_with("+ guest.disk[1].size_mb = 1\n")
    );
    lab.on("c", "systemctl restart quorate@door");
    lab.settle();
    change_beside_a_further_disk(&lab);
    edit("sed -i 's/^ram_mb = .*/ram_mb = 300/'");
    assert!(
        lab.on("c", "quorate check --json || true")
            .contains("other values of guest.ram_mb")
    );
    lab.on("c", &format!("set -e; quorate snapshot create kept; {back_up}{copy}"));
    lab.wait("the copy", |lab| {
        lab.try_on("c", "quorate -m door-test snapshot list")
            .is_ok_and(|it| it.contains("kept"))
    });
    assert!(
        lab.on("c", "quorate -m door-test guest export /root/disks")
            .contains("11.00 MiB")
    );
    clear(&lab, "c", &remove, "door-test");

    let [remove] = steps("how-to/operating", "Remove a machine");
    refuses(&lab, "a", &remove, "--yes");
    assert!(
        at_terminal(&lab, "a", &remove, "y")
            .unwrap_err()
            .contains("nothing was changed")
    );
    lab.settle();
    assert!(destroy(&lab, "a").contains("on b (10.9.0.12), c (10.9.0.13)"));
    lab.on("b", "echo damaged >/etc/quorate/door/cluster.toml");
    ["b", "c"].iter().for_each(|host| drop(destroy(&lab, host)));
    refuses(&lab, "a", &remove, "this host has no machine door");
    lab.on("c", "quorate backup verify /var/backups/quorate/door");
}

/// Runs `add` on a, whose file has another address for the guest. No other host may get that.
fn invite_beside_an_edit(lab: &Lab, add: &str) -> String {
    let edit = |from, to| lab.on("a", &format!("sed -i 's/{from}/{to}/' /etc/quorate/door/cluster.toml"));
    let restart = || {
        lab.on("a", "systemctl restart quorate@door");
        lab.settle();
    };
    let (agreed, edited) = (FLOATING[0], "10.9.0.55");
    edit(agreed, edited);
    restart();
    refuses(lab, "a", add, "an edit of network.external that is not applied");
    edit(edited, agreed);
    restart();
    edit(agreed, edited);
    let checked = lab.on("a", "quorate check");
    assert!(
        checked.contains("network.external") && !checked.contains("does not answer for the address"),
        "{checked}"
    );
    let said = lab.on("a", add);
    edit(edited, agreed);
    said
}

fn refuses_invitation(lab: &Lab, host: &str, join: &str, said: &str) {
    let command = format!("echo {} | {join}", invitation(said, host));
    refuses(lab, host, &command, "this invitation is out of date");
    assert_eq!(lab.on(host, "ls -A /etc/quorate; ls -A /var/lib/quorate"), "");
}

#[test]
fn hosts_come_go_and_are_lost() {
    let Some(mut lab) = Lab::start(Layout::Floating) else {
        return;
    };
    let [add, join] = steps("how-to/nodes", "Add a host");
    let [leave, remove] = steps("how-to/nodes", "Remove a host");
    lab.add_host("d");
    install_package(&lab, "d");
    let added = invite_beside_an_edit(&lab, &add);
    paste(&lab, "d", &join, &added);
    wait_for_nodes(&lab, 4);
    lab.survives(FLOATING[0], "left", |lab, _, _| drop(clear_all(lab, "d", &leave)));
    wait_for_nodes(&lab, 3);
    refuses_invitation(&lab, "d", &join, &added);

    let [recover, replace, restart, join] = steps("how-to/recovery", "Most hosts are lost");
    for host in ["b", "c"] {
        lab.exchange(host);
        install_package(&lab, host);
    }
    lab.on("a", &recover);
    lab.wait_answering(FLOATING[0]);
    let said = lab.on("a", &replace);
    lab.on("a", &restart);
    paste(&lab, "b", &join, &said);
    lab.wait("the new b", |lab| lab.on("a", "quorate list").contains("2 of 3"));
    let [replace, join] = steps("how-to/nodes", "Replace a host");
    let [earlier, later] = [(); 2].map(|()| lab.on("a", &replace));
    refuses_invitation(&lab, "c", &join, &earlier);
    paste(&lab, "c", &join, &later);
    wait_for_nodes(&lab, 3);

    lab.on("c", "systemctl stop quorate@door quorate-store@door");
    refuses(&lab, "c", &leave, "cannot remove itself");
    lab.on("a", &remove);
    wait_for_nodes(&lab, 2);
    clear_all(&lab, "c", &leave);
    lab.wait_answering(FLOATING[0]);
}

/// Containers have no block devices, so a bind mount of a directory stands for the new disk.
#[test]
#[ignore = "make test-all"]
fn the_data_moves_to_another_disk() {
    let Some(mut lab) = Lab::start(Layout::Floating) else {
        return;
    };
    let steps = steps("tutorial/install", "Put the data on another disk").map(|step| {
        step.replace("mount /dev/sdb1", "mount --bind /srv/disk")
            .replace("UUID=$(blkid -s UUID -o value /dev/sdb1)", "/srv/disk")
            .replace("ext4 defaults 0 2", "none bind")
            .replace("systemctl reboot", "")
    });
    let [_, wait, stop, copy, exchange] = &steps;
    lab.survives(FLOATING[0], "the move", |lab, host, _| {
        lab.on(host, "mkdir /srv/disk");
        for step in [wait, stop] {
            at_terminal(lab, host, step, "").unwrap();
        }
        assert_eq!(lab.on(host, "pgrep -au quorate || true"), "", "nothing writes the data");
        for step in [copy, exchange] {
            at_terminal(lab, host, step, "").unwrap();
        }
        lab.reboot(host);
        lab.settle();
        lab.on(host, "quorate wait && rm -r /var/lib/quorate.old && quorate check");
        lab.on(host, "test /var/lib/quorate/door -ef /srv/disk/door");
    });
}
