//! Files and values as people have them, through the real program. Each gives what its clean form gives, or a message with the cause.
#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test
#![allow(unreachable_pub)] // a test program has no interface

mod database;
mod descriptions;
mod forwarding;
mod hosts;
mod images;
mod init;
mod origins;
mod pc;
mod programs;
mod user_data;
mod values;
mod windows;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use harness::shell::output;

const NODE: &str = "node = 'a'\nstate_dir = 'state'\n[tap]\nname = 'tap0'\n";
const CLUSTER: &str = "machine = 'door'\nstore = 'sqlite:door.db'\nkey_file = 'cluster.key'\n[[node]]\nname = 'a'\npeer = '192.0.2.1:7100'\n\
                       [network]\nguest = '10.77.0.2/24'\ngateway = '10.77.0.1'\nexternal = ['203.0.113.10']\n";
const PC: &str = "[guest]\nboard = 'pc-x86-64'\nfirmware = '/usr/share/seabios/bios-256k.bin'\n";
const SSH_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPV0d6QfHYwbnDU5s5Xzq0bX0t9uGH1fHuGo9aXzEx1T";

/// A directory with a node's settings, and `disk.raw`: 12 MiB with boot code, a GPT, and data at both ends of its partition.
struct Site(tempfile::TempDir);

impl Site {
    fn new() -> Site {
        let site = Site(tempfile::tempdir().unwrap());
        site.write("node.toml", NODE);
        site.sh("quorate key new cluster.key; mkdir state; truncate -s 12M disk.raw; printf 'label: gpt\\n,\\n' | sfdisk -q disk.raw
                 printf '\\353\\376' | put disk.raw 0; seq 30000 | put disk.raw 1M; seq 30000 | put disk.raw 10M");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.path(name), bytes).unwrap();
    }

    fn run(&self, script: &str) -> Result<String, String> {
        let path = format!(
            "{}:/usr/sbin:{}",
            harness::program().parent().unwrap().display(),
            std::env::var("PATH").unwrap()
        );
        let script = format!("put() {{ dd of=$1 seek=$2 oflag=seek_bytes conv=notrunc status=none; }}\n{script}");
        let mut shell = Command::new("bash");
        output(
            shell
                .args(["-ec", &script])
                .current_dir(&self.0)
                .env("PATH", path)
                .env("HOME", self.0.path()),
        )
    }

    fn sh(&self, script: &str) -> String {
        self.run(script).unwrap_or_else(|why| panic!("{script}\n{why}"))
    }

    /// The digest of the settings with this `guest`, or why `check-config` refuses them.
    fn digest(&self, guest: &str) -> Result<String, String> {
        self.write("cluster.toml", format!("{CLUSTER}{guest}"));
        let printed = self.run("quorate -c node.toml check-config")?;
        Ok(printed
            .lines()
            .find(|line| line.starts_with("# digest "))
            .unwrap()
            .to_owned())
    }

    /// The same for what `import` prints.
    fn imported(&self, arguments: &str) -> Result<String, String> {
        self.run(&format!("quorate import {arguments}"))
            .map(|guest| self.digest(&guest).unwrap())
    }

    /// `check-config`, `boot` and `run` refuse `guest` in the same words.
    fn all_refuse(&self, guest: &str, words: &str) {
        let refusal = self.digest(guest);
        says(refusal.clone(), words, guest);
        assert_eq!(
            self.run("quorate boot --cluster cluster.toml --until x --limit-s 1 saved"),
            refusal
        );
        let run =
            self.run("quorate -c node.toml db migrate >/dev/null; timeout 60 unshare -rn quorate -c node.toml run");
        says(run, words, guest);
    }
}

/// It is a refusal with all `words`, which `|` separates.
#[track_caller]
fn says(result: Result<String, String>, words: &str, case: &str) {
    let said = result.expect_err(case);
    assert!(
        words.split('|').all(|word| said.contains(word)) && !said.contains("panicked"),
        "{case}\nwanted {words:?}: {said}"
    );
}
