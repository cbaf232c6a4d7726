//! `quorate init`, with the test's directories as /etc and /var/lib, and without a network.

use std::os::unix::fs::MetadataExt;

use crate::images::description;
use crate::{PC, SSH_KEY, Site, says};

pub const INIT: &str =
    "quorate init --no-start --node a=host-a --this a --external 203.0.113.10 --dns 192.0.2.53 --store sqlite:door.db";

pub fn on_new_host(site: &Site, script: &str) -> Result<String, String> {
    site.write(
        "script",
        format!("mount --bind etc /etc; mount --bind lib /var/lib\n{script}"),
    );
    site.run(
        "rm -rf etc lib door.db*; mkdir etc lib; echo quorate:x:0:0::/:/bin/false >etc/passwd; printf 'hosts: files\\n' >etc/nsswitch.conf
         printf '192.0.2.1 host-a\\n127.0.1.1 own\\n' >etc/hosts; unshare -rmn bash -e script",
    )
}

#[test]
fn an_image_needs_no_settings_and_keeps_its_holes() {
    let site = Site::new();
    site.write("id.pub", format!("\u{feff}{SSH_KEY} alice\r\n"));
    site.write("a.ovf", description(&["d.vmdk"]));
    site.sh("xz -1k disk.raw; cp disk.raw long; truncate -s 2T long; qemu-img convert -O vmdk disk.raw d.vmdk; tar cf a.ova a.ovf d.vmdk");
    site.write(
        "guest.toml",
        format!("\u{feff}{PC}ram_mb = '0.5G'\r\n[guest.screen]\r\n[[guest.disk]]\r\nimage = './disk.raw.xz'\r\n"),
    );
    for (options, file, words) in [
        (
            "--image disk.raw.xz --ram 1.5g --ssh-key id.pub --forward 22/TCP",
            "disk.raw",
            "ram_mb = 1536| alice\"]|tcp/22",
        ),
        ("--image long --cpus 1", "long", "ram_mb = 1024|192.0.2.1:7100"),
        (
            "--image a.ova",
            "a.ova",
            "ram_mb = 2048|cpus = 2|model = \"e1000\"|bus = \"ahci\"",
        ),
        (
            "--guest guest.toml",
            "disk.raw",
            "ram_mb = 512|hardware = 4|x86-64-v3|door.guest/vgabios-stdvga.bin",
        ),
    ] {
        let printed = on_new_host(&site, &format!("{INIT} door {options}; quorate check-config")).unwrap();
        assert!(
            words.split('|').all(|word| printed.contains(word)),
            "{options}: {printed}"
        );
        site.sh(&format!(
            "qemu-img compare {file} lib/quorate/door.guest/{file}; test -d lib/quorate/door"
        ));
        assert!(
            site.path(&format!("lib/quorate/door.guest/{file}"))
                .metadata()
                .unwrap()
                .blocks()
                < 2048,
            "{options}"
        );
    }
}

#[test]
fn a_mistake_names_its_option_and_nothing_is_written() {
    let site = Site::new();
    site.sh("head -c 6M disk.raw >cut; ssh-keygen -q -t ed25519 -N '' -f id");
    site.write("disk.toml", format!("{PC}[[disk]]\nimage = 'disk.raw'\n"));
    site.write("above.toml", format!("ram_mb = 512\n{PC}"));
    site.write("network.toml", format!("{PC}[network]\nmtu = 1400\n"));
    site.write("typo.toml", format!("{PC}ram = 1\n"));
    for (options, words) in [
        ("kellertür-nord --image disk.raw", "64|a-z, 0-9"),
        ("door --image disk.raw --node 'b\"=192.0.2.2'", "64|--node|a-z, 0-9"),
        ("door --image disk.raw --node b=nobody", "--node|cannot be resolved"),
        ("door --image disk.raw --node b=own", "--node|127.0.1.1"),
        ("door --image disk.raw --node a=192.0.2.2", "--node: |twice"),
        ("door --image disk.raw --forward tcp", "--forward: "),
        ("door --image disk.raw --ram 2", "--ram: |MiB"),
        ("door --image disk.raw --cpus 9", "--cpus: "),
        ("door --image disk.raw --ssh-key id", "--ssh-key: |private key"),
        ("door --image disk.raw --firmware node.toml", "--firmware: |node.toml"),
        ("door --image cut", "--image: cut: |cut off"),
        ("door --firmware node.toml", "--firmware: |Intel HEX"),
        ("door --guest disk.toml", "--guest: disk.toml:4|[[guest.disk]]"),
        ("door --guest above.toml", "above.toml:1|ram_mb"),
        ("door --guest network.toml", "network: is outside"),
        ("door --guest typo.toml", "typo.toml:4|`ram`"),
    ] {
        says(on_new_host(&site, &format!("{INIT} {options}")), words, options);
        site.sh("test ! -e etc/quorate; test ! -e lib/quorate; test ! -e door.db");
    }
}

/// What `quorate join` says to the invitation of `invited` on a host with `address`, and then the machines that this host has.
fn join(site: &Site, init: &str, invited: &str, address: &str, options: &str) -> String {
    let script = format!(
        "{init} door --node b=192.0.2.2 --image disk.raw >said; rm -r etc/quorate/door lib/quorate/*
         ip link set lo up; ip address add {address} dev lo
         grep -A 1 '^On {invited} ' said | tail -n 1 | quorate join --no-start {options} 2>&1 || echo exit $?
         echo machines: $(ls etc/quorate)."
    );
    on_new_host(site, &script).unwrap()
}

#[test]
fn a_host_may_get_its_address_after_it_has_joined_but_is_not_taken_for_another_node() {
    let site = Site::new();
    let with_node = format!("{INIT} --node c=192.0.2.3").replace("sqlite:", "sqlite:$PWD/");
    let with_witness = INIT.replace("--store sqlite:door.db", "--witness c=192.0.2.3");
    let warns = "warning: this invitation is for c at 192.0.2.3|machines: door.";
    for init in [with_node, with_witness] {
        for (address, options, words) in [
            ("192.0.2.3", "", "machines: door."),
            ("192.0.2.99", "", warns),
            ("192.0.2.2", "", "192.0.2.2, the address of b|exit 64|machines: ."),
            ("192.0.2.2", "--force", warns),
        ] {
            let said = join(&site, &init, "c", address, options);
            assert!(words.split('|').all(|word| said.contains(word)), "{init}: {said}");
            assert_eq!(said.contains("warning: this"), words == warns, "{init}: {said}");
        }
        let said = join(&site, &init, "b", "192.0.2.3", "");
        assert!(said.contains("the address of c") && said.contains("exit 64"), "{said}");
    }
}

#[test]
fn a_name_that_means_something_else_on_the_host_is_refused() {
    let site = Site::new();
    let init = |name: &str| format!("{INIT} --image disk.raw --ram 64M -- {name}");
    let host = "mount -t sysfs none /sys; ip link add lan type veth; mkdir -p lib/quorate/backups/chunks";
    let door = init("door").replace("113.10", "113.11");
    for (name, words) in [
        ("lan", "interface lan"),
        ("door-up", "door-up|machine door"),
        ("backups", "backups/chunks"),
        ("-x", "option"),
    ] {
        says(
            on_new_host(&site, &format!("{host}; {door}; {}", init(name))),
            words,
            name,
        );
        assert_eq!(site.sh("ls -A etc/quorate"), "door\n");
    }
}

#[test]
fn a_files_name_does_not_control_the_terminal() {
    let site = Site::new();
    let name = "$'\\e]0;x\\a\\r.raw'";
    let printed = site.sh(&format!(
        "quorate import {name} 2>&1 || cp disk.raw {name}; quorate import {name} 2>&1"
    ));
    let printed =
        printed + &on_new_host(&site, &format!("{INIT} door --image {name} 2>&1; quorate check-config")).unwrap();
    assert!(!printed.contains(['\x1b', '\x07', '\r']), "{printed:?}");
}
