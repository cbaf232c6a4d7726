//! Hosts with small disks, whose guest is `greedy.s`. Their nodes have `small_memory.c` and `traps.c` preloaded.

use std::fs;
use std::path::PathBuf;

use harness::disk::Disk;
use harness::hosts::Lab;
use harness::network::{HOSTS, Layout};
use harness::shell::sh;
use harness::webhook::Webhook;

use crate::events::add_targets;

const RAM_MIB: u64 = 384;
const DISK_MIB: u64 = 300;
pub const AMPLE_MIB: u64 = 8000;

pub struct Site {
    pub hook: Webhook,
    /// The keys that the guest has got.
    pub count: u32,
    _disks: [Disk; 3],
    pub lab: Lab,
}

impl Site {
    /// Two `nodes` get a witness.
    pub fn start(nodes: usize) -> Option<Site> {
        let mut lab = Lab::boot_all(Layout::Floating)?;
        let library = lab.folder.path().join("preloaded.so");
        let [memory, traps] = ["tests/lab/small_memory.c", "tests/lab/traps.c"].map(harness::source);
        sh(&format!("cc -shared -fPIC -o {library:?} {memory:?} {traps:?}"));
        let disks = HOSTS.map(|host| {
            lab.power_off(host);
            let (root, image) = (lab.root(host), lab.folder.path().join(format!("{host}.img")));
            let disk = Disk::new(image, root.join("var/lib/quorate/door"));
            let unit = root.join("etc/systemd/system/quorate@door.service.d");
            sh(&format!("mkdir -p {unit:?}; cp {library:?} {root:?}/usr/lib"));
            fs::write(
                unit.join("small.conf"),
                "[Service]\nEnvironment=LD_PRELOAD=/usr/lib/preloaded.so\nMemoryDenyWriteExecute=yes\n",
            )
            .unwrap();
            fs::write(root.join("var/lib/quorate/door/memory"), AMPLE_MIB.to_string()).unwrap();
            lab.power_on(host);
            disk
        });
        HOSTS.iter().for_each(|host| crate::outages::wait_for_boot(&lab, host));
        let (home, source) = (lab.root("a").join("root"), harness::source("tests/lab/greedy.s"));
        let (top, sectors) = ((RAM_MIB - 8) << 20, DISK_MIB << 11);
        sh(&format!(
            "cd {home:?}; x86_64-linux-gnu-as --defsym TOP={top} --defsym SECTORS={sectors} {source:?}
             x86_64-linux-gnu-ld -e 0x7c00 -Ttext 0x7c00 --oformat binary -o disk.img a.out; truncate -s {DISK_MIB}M disk.img"
        ));
        let guest = format!(
            "board = 'pc-x86-64'\nfirmware = '/usr/share/seabios/bios-256k.bin'\nram_mb = {RAM_MIB}\nram_max_mb = 1024\n\
             disk = [{{ image = 'disk.img' }}]\n"
        );
        fs::write(home.join("guest.toml"), guest).unwrap();
        lab.nodes = &HOSTS[..nodes];
        lab.init_and_join();
        let site = Site {
            hook: add_targets(&lab, "ops"),
            count: 0,
            _disks: disks,
            lab,
        };
        site.has_answered();
        site.says("any one host may fail\n");
        Some(site)
    }

    pub fn file(&self, host: &str, name: &str) -> PathBuf {
        self.lab.root(host).join("var/lib/quorate/door").join(name)
    }

    pub fn press(&mut self, key: char) {
        self.count += 1;
        let console = "timeout 2 quorate console >/dev/null 2>&1";
        self.lab
            .on("a", &format!("(printf {key}; sleep 1) | {console} || true"));
    }

    /// The guest has counted all keys.
    pub fn has_answered(&self) {
        let answer = format!("[{:08x}]", self.count);
        self.lab.wait(&answer, |_| self.shown().contains(&answer));
    }

    /// What the console has kept.
    pub fn shown(&self) -> String {
        let console = "sleep 0.5 | timeout 0.5 quorate console || true";
        self.lab.try_on("a", console).unwrap_or_default()
    }

    pub fn says(&self, words: &str) {
        let says = |lab: &Lab| lab.try_on("a", "quorate status").is_ok_and(|it| it.contains(words));
        self.lab.wait(words, says);
    }

    pub fn executor_pid(&self, host: &str) -> u32 {
        let marker = self.lab.root(host).display().to_string();
        let is_executor = |pid: &u32| {
            let tasks = fs::read_dir(format!("/proc/{pid}/task"))
                .into_iter()
                .flatten()
                .flatten();
            let mut names = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
            names.any(|name| name == "executor\n")
                && fs::read_to_string(format!("/proc/{pid}/root/var/lib/quorate/door/marker"))
                    .is_ok_and(|it| it == marker)
        };
        fs::write(self.file(host, "marker"), &marker).unwrap();
        let pids = fs::read_dir("/proc").unwrap().flatten();
        let mut pids = pids.filter_map(|it| it.file_name().to_str()?.parse().ok());
        pids.find(is_executor).unwrap()
    }
}
