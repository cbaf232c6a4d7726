//! All hosts run out of the same thing at once: each resource, by each operation that takes it, and docs/how-to/shortages.md.

use std::fs;

use harness::by_seed;
use harness::flip::flip_bits;
use harness::network::HOSTS;
use harness::shell::sh;

use crate::greedy::{AMPLE_MIB, Site};
use crate::ledger::serves;

/// Of a disk of the lab.
const FLOOR_MIB: u64 = 256;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Resource {
    Memory,
    Disk,
    Inodes,
}

/// Commands that ask the budget, and the resources that they need.
const COMMANDS: [(&str, &[Resource]); 7] = [
    ("snapshot create refused", &[Resource::Disk, Resource::Inodes]),
    ("guest resize disk0 +100M", &[Resource::Disk, Resource::Inodes]),
    ("config apply /root/more-disks", &[Resource::Disk, Resource::Inodes]),
    ("config apply --dry-run /root/more-disks", &[Resource::Disk]),
    ("guest set --ram 448M", &[Resource::Memory]),
    ("upgrade --try", &[Resource::Memory, Resource::Disk, Resource::Inodes]),
    ("backup /var/lib/quorate/door/backups", &[Resource::Disk]),
];

impl Site {
    /// All hosts serve, and none of their services has been killed.
    fn is_well(&self) {
        self.says("any one host may fail\n");
        for host in HOSTS {
            let restarts = self
                .lab
                .on(host, "systemctl show -P NRestarts quorate@door quorate-store@door");
            assert_eq!(restarts.replace(['0', '\n'], ""), "", "{}", self.lab.describe());
            self.lab
                .on(host, "! journalctl -u quorate-store@door | grep 'etcd has ended'");
        }
    }

    fn resident_mib(&self, host: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.executor_pid(host))).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.split_whitespace().next().unwrap().parse::<u64>().unwrap() >> 10
    }

    /// Other programs leave so many MiB or inodes on these `hosts`.
    fn leave(&self, hosts: &[&str], resource: Resource, count: u64) {
        for host in hosts {
            let (other, disk) = (self.file(host, "other"), self.file(host, ""));
            sh(&format!("rm -rf {other:?}; mkdir {other:?}; sync -f {disk:?}"));
            let disk = nix::sys::statvfs::statvfs(&disk).unwrap();
            match resource {
                Resource::Memory => {
                    let limit = self.resident_mib(host) + count;
                    fs::write(self.file(host, "other/memory"), limit.to_string()).unwrap();
                    fs::rename(self.file(host, "other/memory"), self.file(host, "memory")).unwrap();
                }
                Resource::Disk => {
                    let bytes = disk.blocks_available() * disk.fragment_size() - (count << 20);
                    sh(&format!("fallocate -l {bytes} {other:?}/file"));
                }
                Resource::Inodes => {
                    let files = disk.files_available() - count;
                    sh(&format!("cd {other:?}; seq {files} | xargs touch"));
                }
            }
        }
    }

    fn give_back(&self) {
        for host in HOSTS {
            fs::write(self.file(host, "memory"), AMPLE_MIB.to_string()).unwrap();
            sh(&format!("rm -rf {:?}", self.file(host, "other")));
        }
    }

    /// Until host a has heard of all nodes that they have so much `left`, but for what their earlier checkpoints hold.
    fn warns(&self, resource: Resource, left: u64) {
        self.lab.wait(resource.name(), |lab| {
            let said = lab.on("a", "quorate check --json; true");
            let before = format!("{} (", resource.name());
            let free = said
                .split(&before)
                .skip(1)
                .filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok());
            free.filter(|free| *free < left + 100).count() == lab.nodes.len()
        });
    }

    fn is_paused(&self, words: &str) {
        self.says("door: the guest is paused");
        let time_ns = || self.lab.status("a").unwrap().agreed_time_ns;
        self.lab.wait("time to stand still", |lab| {
            time_ns() == (lab.on("a", "sleep 2"), time_ns()).1
        });
        let said = self.lab.on("b", "quorate check --plugin; test $? = 2");
        assert!(said.contains(&format!("run out of {words}")), "{said}");
    }

    /// So that no earlier checkpoint has space to give.
    fn keep_only_the_newest_checkpoint(&self) {
        let edit = "/^sql_blocks = false/a keep = 1\\nkeep_s = 0";
        self.lab.on(
            "a",
            &format!("quorate config show | sed '{edit}' | quorate config apply -"),
        );
        self.is_well();
    }
}

impl Resource {
    fn name(self) -> &'static str {
        match self {
            Resource::Memory => "memory",
            Resource::Disk => "disk space",
            Resource::Inodes => "inodes",
        }
    }

    /// It is above the floor, and below the reserve.
    fn tight(self) -> u64 {
        match self {
            Resource::Memory => 170,
            Resource::Disk => FLOOR_MIB + 100,
            Resource::Inodes => 1300,
        }
    }
}

#[test]
#[ignore = "make test-all"]
fn commands_are_refused() {
    let nodes = by_seed([2, 3]);
    let Some(mut site) = Site::start(nodes) else { return };
    let disk = "[[guest.disk]]\\nimage = \"/root/new.img\"\\n";
    site.lab.on(
        "a",
        &format!("cd; truncate -s 100M new.img; (quorate config show; printf '{disk}') >more-disks"),
    );
    for resource in [Resource::Memory, Resource::Disk, Resource::Inodes] {
        site.leave(site.lab.nodes, resource, resource.tight());
        site.warns(resource, resource.tight());
        for (command, _) in COMMANDS.iter().filter(|(_, needs)| needs.contains(&resource)) {
            let said = site.lab.on("a", &format!("! quorate {command} 2>&1"));
            let names_hosts = command.starts_with("backup") || said.contains("a lacks") && said.contains("b lacks");
            assert!(
                said.contains(resource.name()) && names_hosts,
                "{resource:?}, {command}: {said}"
            );
        }
        site.lab.on("a", "quorate upgrade --cancel");
        site.press('x');
        site.has_answered();
        site.is_well();
        if resource == Resource::Memory {
            site.lab.wait("a message", |_| site.hook.has_told("ops", "shortage a"));
        }
        site.give_back();
    }
    site.lab.wait("a snapshot", |lab| {
        lab.try_on("a", "quorate snapshot create fits").is_ok()
    });
}

#[test]
#[ignore = "make test-all"]
fn the_guest_waits_for_room() {
    let nodes = by_seed([3, 2]);
    let Some(mut site) = Site::start(nodes) else { return };
    for (resource, left, key) in [
        (Resource::Disk, FLOOR_MIB + 150, 'd'),
        (Resource::Memory, 300, 'm'),
        (Resource::Inodes, 900, 'x'),
    ] {
        site.leave(site.lab.nodes, resource, left);
        site.press(key);
        site.is_paused(resource.name());
        site.give_back();
        site.has_answered();
        site.is_well();
    }
    site.lab.wait("a message", |_| site.hook.has_told("ops", "paused"));
    site.lab.on("b", "quorate events | grep 'paused.*run out of'");
    site.lab.on("b", "quorate log verify");
}

#[test]
#[ignore = "make test-all"]
fn commands_end_a_pause() {
    let nodes = by_seed([2, 3]);
    let Some(mut site) = Site::start(nodes) else { return };
    site.leave(site.lab.nodes, Resource::Memory, 300);
    site.press('m');
    site.is_paused("memory");
    site.lab.on("b", "quorate guest stop 2>&1 | grep 'stop --force'");
    site.lab
        .on("b", "quorate guest stop --force && quorate guest set --ram 64M");
    site.lab.on("b", "quorate guest start");
    site.count -= 1; // the guest has not answered that key
    site.press('x');
    site.has_answered();
    site.is_well();

    site.give_back();
    site.keep_only_the_newest_checkpoint();
    site.press('d');
    site.has_answered();
    site.lab.on("b", "quorate snapshot create old");
    site.leave(site.lab.nodes, Resource::Disk, FLOOR_MIB + 240);
    site.press('d');
    site.is_paused("disk space");
    site.lab.on("b", "quorate snapshot delete old");
    site.has_answered();
    site.is_well();
}

/// A snapshot that was forced does not fit. Then one host alone runs out, a bit flips, and a host that is too small wants to join.
#[test]
#[ignore = "make test-all"]
fn a_large_guest_harms_no_sound_host() {
    let Some(mut site) = Site::start(3) else { return };
    site.leave(&["c"], Resource::Memory, 250);
    site.press('m');
    site.has_answered();
    site.lab.wait("c to wait", |lab| {
        lab.on("c", "quorate check; true").contains("waiting for room")
    });
    site.give_back();
    site.is_well();

    let archive_mib = |host| site.file(host, "door.store/archive.sqlite").metadata().unwrap().len() >> 20;
    flip_bits(site.executor_pid("c"));
    site.lab.wait("the eviction", |lab| {
        lab.try_on("c", "systemctl is-failed quorate@door").is_ok()
    });
    let journal = site.lab.on("c", "journalctl -u quorate@door");
    assert!(journal.contains("state was saved on its host"), "{journal}");
    assert!(site.lab.on("c", "quorate digest diff c").contains("memory at 0x"));
    site.lab.on("a", "quorate digest diff c 2>&1 | grep 'on the host of c'");
    assert!(HOSTS.iter().all(|host| archive_mib(host) < 64));
    site.lab.on("a", "quorate node readmit c");
    site.lab.on(
        "c",
        "touch -d '2 days ago' /var/lib/quorate/door/door.evicted/name; systemctl start quorate@door",
    );
    serves(&site.lab, "c");
    assert!(!site.file("c", "door.evicted").exists());

    site.keep_only_the_newest_checkpoint();
    // In this order, no checkpoint takes much of the new memory, which the snapshot would share.
    site.leave(&HOSTS, Resource::Disk, FLOOR_MIB + 200);
    site.warns(Resource::Disk, FLOOR_MIB + 200);
    site.press('m');
    site.has_answered();
    let said = site.lab.on("a", "quorate snapshot create large --force 2>&1; true");
    assert!(said.contains("the guest is paused"), "{said}");
    site.lab.on("a", "quorate snapshot delete large");
    site.press('x');
    site.has_answered();
    site.is_well();

    site.give_back();
    let said = site.lab.on("a", "quorate invite c");
    let join = format!("echo {} | quorate join", crate::manual::invitation(&said, "c"));
    site.lab.on(
        "c",
        "quorate destroy door --yes; mount -t tmpfs -o size=560m small /var/lib/quorate",
    );
    let said = site.lab.on("c", &format!("! {join} 2>&1"));
    assert!(said.contains("MiB of disk space"), "{said}");
}
