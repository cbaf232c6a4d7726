//! A PC that keeps a ledger on its disk (`ledger.s`), and a model of it.

use std::fs;

use harness::hosts::Lab;
use harness::shell::sh;
use quorate_protocol::replica::Readiness;

pub const IMAGE_BYTES: usize = 2 << 20;
pub const PAGE_BYTES: usize = 32 << 10;
const GUEST: &str = "board = 'pc-x86-64'\nfirmware = '/usr/share/seabios/bios-256k.bin'\nram_mb = 64\ndisk = [{ image = 'ledger.img' }]\n";

#[derive(Clone)]
pub struct Ledger {
    pub disk: Vec<u8>,
    pub keys: u32,
    /// The offsets of the pages that give a read error.
    pub unreadable: Vec<usize>,
}

pub fn serves(lab: &Lab, host: &str) {
    let is_ready = |lab: &Lab| lab.status(host).is_some_and(|it| it.readiness == Readiness::Ready);
    lab.wait(&format!("{host} to serve"), is_ready);
}

/// Sends frames that make entries long enough for payloads. The guest ignores them.
pub fn flood() {
    let socket = quorate_demo::topology::inside("client", || std::net::UdpSocket::bind("0.0.0.0:0")).unwrap();
    for _ in 0..48 {
        let _ = socket.send_to(&[7; 1400], (harness::network::FLOATING[0], 9)); // it fails while no host answers ARP
    }
}

impl Ledger {
    /// Makes it the guest that the lab installs.
    pub fn prepare(lab: &Lab) -> Ledger {
        let (home, source) = (lab.root("a").join("root"), harness::source("tests/lab/ledger.s"));
        let link = "x86_64-linux-gnu-ld -e 0x7c00 -Ttext 0x7c00 --oformat binary -o ledger.img a.out";
        sh(&format!("cd {home:?}; x86_64-linux-gnu-as {source:?}; {link}"));
        let mut disk = fs::read(home.join("ledger.img")).unwrap();
        disk.resize(IMAGE_BYTES + 8 * PAGE_BYTES, 0);
        blake3::Hasher::new().finalize_xof().fill(&mut disk[4096..IMAGE_BYTES]);
        fs::write(home.join("ledger.img"), &disk).unwrap();
        fs::write(home.join("guest.toml"), GUEST).unwrap();
        Ledger {
            disk,
            keys: 0,
            unreadable: Vec::new(),
        }
    }

    pub fn boots(&self, lab: &Lab) {
        lab.wait("the guest to boot", |lab| {
            lab.try_on("a", "sleep 0.5 | timeout 0.5 quorate console || true")
                .is_ok_and(|it| it.contains(&self.answer()))
        });
    }

    /// Types a key, and returns the guest's answer. That is empty if the node exits.
    pub fn press(&mut self, lab: &Lab, host: &str, key: char) -> String {
        self.keys = if key == 'z' { 0x1000 } else { self.keys + 1 };
        if let Some(page) = key.to_digit(8).map(|page| IMAGE_BYTES + page as usize * PAGE_BYTES) {
            let words = (0x8000..0x1_0000)
                .step_by(4)
                .flat_map(|at: u32| (self.keys << 16 | at).to_le_bytes());
            self.disk[page..][..PAGE_BYTES].copy_from_slice(&Vec::from_iter(words));
            self.unreadable.retain(|it| *it != page);
        }
        let console = format!("printf {key} | quorate console --timeout 100 >/root/shown 2>&1");
        let answer = format!("grep -ao '.{:08x} .*]' /root/shown", self.keys);
        let wait = format!("until {answer} || ! kill -0 $!; do sleep 0.05; done");
        lab.on(host, &format!(": >/root/shown; {console} & {wait}; kill $! || true"))
            .trim()
            .to_owned()
    }

    /// What the guest should have printed last.
    fn answer(&self) -> String {
        let pages = (0..).step_by(PAGE_BYTES).zip(self.disk.chunks(PAGE_BYTES));
        let words = pages
            .filter(|it| !self.unreadable.contains(&it.0))
            .flat_map(|it| it.1.as_chunks().0);
        let sum = words.fold(0_u32, |sum, word| {
            sum.wrapping_mul(33).wrapping_add(u32::from_le_bytes(*word))
        });
        format!("[{:08x} {sum:08x}]", self.keys)
    }

    /// Types keys, and checks each answer.
    pub fn works(&mut self, lab: &Lab, host: &str, keys: &str) {
        for key in keys.chars() {
            serves(lab, host);
            let (shown, all) = (self.press(lab, host, key), lab.root(host).join("root/shown"));
            assert_eq!(
                shown,
                self.answer(),
                "on {host}: {:?}\n{}",
                fs::read_to_string(all),
                lab.describe()
            );
        }
    }
}
