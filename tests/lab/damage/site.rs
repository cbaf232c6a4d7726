//! Installed hosts with a PC that keeps a ledger (`ledger.s`), and a model of its disk.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use harness::hosts::Lab;
use harness::network::{FLOATING, HOSTS, Layout, number};
use harness::shell::sh;
use quorate::copy::Directory;
use quorate::replica::Readiness;

use crate::hosts::join;

pub const IMAGE_BYTES: usize = 2 << 20;
pub const PAGE_BYTES: usize = 32 << 10;
const GUEST: &str = "board = 'pc-x86-64'\nfirmware = '/usr/share/seabios/bios-256k.bin'\nram_mb = 64\ndisk = [{ image = 'ledger.img' }]\n";

pub struct Site {
    pub lab: Lab,
    /// The first hosts.
    pub nodes: &'static [&'static str],
    pub disk: Vec<u8>,
    keys: u32,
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

    pub fn install(lab: Lab, nodes: usize, checkpoint: &str) -> Site {
        let (home, source) = (lab.root("a").join("root"), harness::source("tests/lab/damage/ledger.s"));
        let link = "x86_64-linux-gnu-ld -e 0x7c00 -Ttext 0x7c00 --oformat binary -o ledger.img a.out";
        sh(&format!("cd {home:?}; x86_64-linux-gnu-as {source:?}; {link}"));
        let mut disk = fs::read(home.join("ledger.img")).unwrap();
        disk.resize(IMAGE_BYTES + 8 * PAGE_BYTES, 0);
        blake3::Hasher::new().finalize_xof().fill(&mut disk[4096..IMAGE_BYTES]);
        fs::write(home.join("ledger.img"), &disk).unwrap();
        fs::write(home.join("guest.toml"), GUEST).unwrap();
        let hosts = &HOSTS[..if nodes == 1 { 1 } else { 3 }];
        let option = |(at, host): (usize, &&str)| {
            format!(
                " --{} {host}=10.9.0.{}",
                if at < nodes { "node" } else { "witness" },
                number(host)
            )
        };
        let (options, external): (String, _) = (hosts.iter().enumerate().map(option).collect(), FLOATING[0]);
        let said = lab.on("a", &format!("dpkg -i /root/quorate.deb && quorate init door{options} --external {external} --forward all --guest /root/guest.toml"));
        for (host, invitation) in hosts[1..]
            .iter()
            .zip(said.lines().filter(|line| line.starts_with("quorate1-")))
        {
            join(&lab, invitation, host);
        }
        let site = Site {
            lab,
            nodes: &HOSTS[..nodes],
            disk,
            keys: 0,
        };
        site.boots();
        site.lab.on(
            "a",
            &format!("quorate config show | sed '/^sql_blocks = false/a {checkpoint}' | quorate config apply -"),
        );
        site.heals();
        site
    }

    pub fn boots(&self) {
        self.heals();
        self.lab.wait("the guest to boot", |lab| {
            lab.try_on("a", "quorate replay --console")
                .is_ok_and(|it| it.contains(&self.answer()))
        });
    }

    pub fn model(&self) -> (Vec<u8>, u32) {
        (self.disk.clone(), self.keys)
    }

    /// The guest has lost all since it was like this `model`.
    pub fn go_back(&mut self, model: (Vec<u8>, u32)) {
        (self.disk, self.keys) = model;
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
        let kept = Directory::of(&self.file(host, "door"), "door").kept().unwrap();
        let number = ((IMAGE_BYTES + page * PAGE_BYTES) / 4096) as i64;
        let (_, slot) = kept
            .blocks()
            .unwrap()
            .flatten()
            .find(|(it, _)| it.space >= 0 && it.number == number)
            .unwrap();
        flip(&self.of_copy(host, ".blocks$")[0], u64::from(slot) * 4096 + 9);
    }

    pub fn serves(&self, host: &str) {
        let is_ready = |lab: &Lab| lab.status(host).is_some_and(|it| it.readiness == Readiness::Ready);
        self.lab.wait(&format!("{host} to serve"), is_ready);
    }

    pub fn says(&self, host: &str, words: &str) {
        let says = |lab: &Lab| lab.try_on(host, "quorate status").is_ok_and(|it| it.contains(words));
        self.lab.wait(&format!("{host} to say {words:?}"), says);
    }

    /// Waits until the verdict has no reservation.
    pub fn heals(&self) {
        for host in self.nodes {
            self.serves(host);
            self.says(
                host,
                if self.nodes.len() == 1 {
                    "the machine is lost\n"
                } else {
                    "any one host may fail\n"
                },
            );
        }
    }

    /// Waits until the copies of these `hosts` have all that has happened.
    pub fn checkpoint(&self, hosts: &[&str]) {
        self.serves(hosts[0]);
        let now = self.lab.status(hosts[0]).unwrap().committed;
        let kept = |host: &&str| {
            Directory::of(&self.file(host, "door"), "door")
                .kept()
                .is_some_and(|it| it.entry.index.0 > now)
        };
        self.lab.wait("a checkpoint", |_| hosts.iter().all(kept));
    }

    /// Types a key, and returns the guest's answer. That is empty if the node exits.
    pub fn press(&mut self, host: &str, key: char) -> String {
        self.keys += 1;
        if let Some(page) = key.to_digit(8) {
            let words = (0x8000..0x1_0000)
                .step_by(4)
                .flat_map(|at: u32| (self.keys << 16 | at).to_le_bytes());
            self.disk[IMAGE_BYTES + page as usize * PAGE_BYTES..][..PAGE_BYTES].copy_from_slice(&Vec::from_iter(words));
        }
        let console = format!("printf {key} | quorate console --timeout 100 >/root/shown 2>&1");
        let answer = format!("grep -ao '.{:08x} .*]' /root/shown", self.keys);
        let wait = format!("until {answer} || ! kill -0 $!; do sleep 0.05; done");
        self.lab
            .on(host, &format!(": >/root/shown; {console} & {wait}; kill $! || true"))
            .trim()
            .to_owned()
    }

    /// What the guest should have printed last.
    fn answer(&self) -> String {
        let words = self.disk.as_chunks().0.iter().map(|word| u32::from_le_bytes(*word));
        format!(
            "[{:08x} {:08x}]",
            self.keys,
            words.fold(0_u32, |sum, word| sum.wrapping_mul(33).wrapping_add(word))
        )
    }

    /// Types keys, and checks each answer.
    pub fn works(&mut self, host: &str, keys: &str) {
        for key in keys.chars() {
            self.serves(host);
            let shown = self.press(host, key);
            assert_eq!(shown, self.answer(), "on {host}\n{}", self.lab.describe());
        }
    }

    pub fn stop(&self, host: &str) {
        self.lab.on(host, "systemctl stop quorate@door quorate-store@door");
    }

    pub fn run(&self, host: &str) {
        let node = if self.nodes.contains(&host) { "quorate@door" } else { "" };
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
