//! Installed hosts with a PC that keeps a ledger, and their files.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use harness::hosts::Lab;
use harness::network::{HOSTS, Layout};
use quorate_guest::copy::Directory;

use crate::ledger::{IMAGE_BYTES, Ledger, PAGE_BYTES, serves};

pub struct Site {
    pub lab: Lab,
    pub ledger: Ledger,
}

pub fn flip(file: &Path, at: u64) {
    let (file, mut byte) = (fs::File::options().read(true).write(true).open(file).unwrap(), [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 4], at).unwrap();
}

pub fn files_below(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(files) => files.flatten().flat_map(|it| files_below(&it.path())).collect(),
        Err(_) => Vec::from_iter(path.is_file().then(|| path.to_owned())),
    }
}

impl Site {
    /// Two `nodes` get a witness. The settings are those of `init`, with these further keys of `[checkpoint]`.
    pub fn start(nodes: usize, checkpoint: &str) -> Option<Site> {
        Some(Site::install(Lab::boot_all(Layout::Floating)?, nodes, checkpoint))
    }

    pub fn install(mut lab: Lab, nodes: usize, checkpoint: &str) -> Site {
        let ledger = Ledger::prepare(&lab);
        lab.nodes = &HOSTS[..nodes];
        lab.init_and_join();
        let site = Site { lab, ledger };
        site.boots();
        if !checkpoint.is_empty() {
            site.set(checkpoint);
        }
        site
    }

    pub fn set(&self, checkpoint: &str) {
        self.lab.on(
            "a",
            &format!("quorate config show | sed '/^sql_blocks = false/a {checkpoint}' | quorate config apply -"),
        );
        self.heals();
    }

    pub fn boots(&self) {
        self.heals();
        self.ledger.boots(&self.lab);
    }

    /// Below /var/lib/quorate.
    pub fn file(&self, host: &str, name: &str) -> PathBuf {
        self.lab.root(host).join("var/lib/quorate").join(name)
    }

    pub fn of_copy(&self, host: &str, part: &str) -> Vec<PathBuf> {
        let mut files = files_below(&self.file(host, "door/door.copy"));
        files.retain(|file| format!("{}$", file.display()).contains(part));
        files
    }

    /// Flips a bit in the first block of this page of the ledger.
    pub fn flip_page(&self, host: &str, page: usize) {
        self.flip_block(host, true, IMAGE_BYTES + page * PAGE_BYTES);
    }

    /// The same at this offset of the disk or the memory.
    pub fn flip_block(&self, host: &str, is_of_disk: bool, offset: usize) {
        self.flip_slot(host, self.slot(host, is_of_disk, offset));
    }

    pub fn slot(&self, host: &str, is_of_disk: bool, offset: usize) -> u32 {
        let kept = Directory::of(&self.file(host, "door"), "door").kept().unwrap();
        let (mut blocks, wanted) = (kept.blocks().unwrap().flatten(), (is_of_disk, offset as i64 / 4096));
        blocks.find(|(it, _)| (it.space >= 0, it.number) == wanted).unwrap().1
    }

    pub fn flip_slot(&self, host: &str, slot: u32) {
        flip(&self.of_copy(host, ".blocks$")[0], u64::from(slot) * 4096 + 9);
    }

    pub fn says(&self, host: &str, words: &str) {
        let says = |lab: &Lab| lab.try_on(host, "quorate status").is_ok_and(|it| it.contains(words));
        self.lab.wait(&format!("{host} to say {words:?}"), says);
    }

    /// Waits until the verdict has no reservation.
    pub fn heals(&self) {
        for host in self.lab.nodes {
            serves(&self.lab, host);
            self.says(
                host,
                if self.lab.nodes.len() == 1 {
                    "the machine is lost\n"
                } else {
                    "any one host may fail\n"
                },
            );
        }
    }

    /// Waits until the copies of these `hosts` have all that has happened.
    pub fn checkpoint(&self, hosts: &[&str]) {
        serves(&self.lab, hosts[0]);
        let now = self.lab.status(hosts[0]).unwrap().committed;
        let kept = |host: &&str| {
            Directory::of(&self.file(host, "door"), "door")
                .kept()
                .is_some_and(|it| it.entry.index.0 > now)
        };
        self.lab.wait("a checkpoint", |_| hosts.iter().all(kept));
    }

    pub fn works(&mut self, host: &str, keys: &str) {
        self.ledger.works(&self.lab, host, keys);
    }

    pub fn stop(&self, host: &str) {
        self.lab.on(host, "systemctl stop quorate@door quorate-store@door");
    }

    pub fn run(&self, host: &str) {
        let node = if self.lab.nodes.contains(&host) {
            "quorate@door"
        } else {
            ""
        };
        self.lab
            .on(host, &format!("systemctl start --no-block quorate-store@door {node}"));
    }

    /// A backup reads all that the host has of the guest.
    pub fn has_sound_copy(&self, host: &str) {
        let backup = "rm -rf /root/backups; quorate backup /root/backups";
        self.lab.wait("a backup", |lab| {
            lab.try_on(host, backup).inspect_err(|why| eprintln!("{why}")).is_ok()
        });
        self.lab.on(host, "quorate backup verify /root/backups");
    }
}
