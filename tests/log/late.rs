//! A real node starts on a host that gets its mounts and addresses later. The host is a network and a mount namespace.

use std::fs::{self, File};
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::{Duration, Instant};

use harness::postgres::signal;
use harness::process::Running;
use harness::{guest, skip};
use quorate_guest::settings::create_key_file;
use quorate_store::migrate;
use tempfile::TempDir;

use crate::suite::TIMEOUT;

const NODE: &str = "node = 'a'\nstate_dir = 'state'\n[tap]\nname = 'tap0'\n[metrics]\nlisten = '[2001:db8::1]:9464'\n";
const CLUSTER: &str = "machine = 'door'\nstore = 'sqlite:door.db'\nkey_file = 'cluster.key'\n\
    [[node]]\nname = 'a'\npeer = '192.0.2.1:7100'\n[guest]\nboard = 'mps2-an385'\nfirmware = 'late/guest.elf'\n\
    [network]\nguest = '10.77.0.2/24'\ngateway = '10.77.0.1'\nexternal = ['203.0.113.10']\nforward = ['tcp/7']\n";
/// Gives the host its own /etc/fstab, and becomes the node.
const BOOT: &str =
    "mount -t tmpfs tmpfs /etc && echo \"disk $PWD/late ext4 nofail\" >/etc/fstab && ip link set lo up &&
    exec \"$0\" --config node.toml run";

struct Host {
    node: Running,
    folder: TempDir,
    systemd: UnixDatagram,
}

impl Host {
    async fn boot() -> Option<Host> {
        if !Command::new("unshare")
            .args(["--net", "--mount", "true"])
            .status()
            .unwrap()
            .success()
        {
            skip("this user cannot make namespaces");
            return None;
        }
        let machine::Boot::Firmware(firmware) = guest::definition()?.boot else {
            unreachable!()
        };
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        ["state", "late", "disk"]
            .iter()
            .for_each(|name| fs::create_dir(at(name)).unwrap());
        fs::write(at("disk/guest.elf"), firmware).unwrap();
        fs::write(at("node.toml"), NODE).unwrap();
        fs::write(at("cluster.toml"), CLUSTER).unwrap();
        create_key_file(&at("cluster.key")).unwrap();
        migrate(&format!("sqlite:{}", at("door.db").display()), TIMEOUT)
            .await
            .unwrap();
        let systemd = UnixDatagram::bind(at("notify")).unwrap();
        systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
        let node = Command::new("unshare")
            .args(["--net", "--mount", "sh", "-c", BOOT, env!("CARGO_BIN_EXE_quorate")])
            .current_dir(folder.path())
            .env("NOTIFY_SOCKET", at("notify"))
            .stderr(File::create(at("log")).unwrap())
            .spawn()
            .unwrap();
        Some(Host {
            node: Running(node),
            folder,
            systemd,
        })
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    /// Waits until the node tells systemd `what`.
    fn tells(&self, what: &str) {
        let (mut message, until) = ([0; 1024], Instant::now() + TIMEOUT);
        while let Ok(length) = self.systemd.recv(&mut message)
            && Instant::now() < until
        {
            if String::from_utf8_lossy(&message[..length]).contains(what) {
                return;
            }
        }
        panic!("systemd was not told {what:?}:\n{}", self.log());
    }

    fn run(&self, script: &str) {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.node.0.id().to_string(), "--net", "--mount", "--wd"]);
        assert!(
            command.args(["sh", "-c", script]).status().unwrap().success(),
            "{script}"
        );
    }

    fn ends_at_sigterm(&mut self) {
        signal("-TERM", self.node.0.id());
        let until = Instant::now() + TIMEOUT;
        while self.node.0.try_wait().unwrap().is_none() {
            assert!(Instant::now() < until, "{}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(self.node.0.wait().unwrap().success(), "{}", self.log());
    }
}

#[tokio::test]
async fn a_node_waits_for_its_mounts_and_addresses() {
    let Some(host) = Host::boot().await else { return };
    for (what, comes) in [
        ("late is mounted", "mount --bind disk late"),
        (
            "192.0.2.1, to listen there for peers",
            "ip address add 192.0.2.1/32 dev lo",
        ),
        (
            "2001:db8::1, to listen there for metrics.listen",
            "ip address add 2001:db8::1/128 dev lo",
        ),
    ] {
        // The log has it by the time that systemd hears it again.
        (0..2).for_each(|_| host.tells(what));
        assert!(host.log().contains(what), "{}", host.log());
        host.run(comes);
    }
    host.tells("READY=1");
}

#[tokio::test]
async fn a_node_that_waits_ends_at_sigterm() {
    let Some(mut host) = Host::boot().await else { return };
    host.tells("late is mounted");
    host.ends_at_sigterm();
    let mut host = Host::boot().await.unwrap();
    host.tells("late is mounted");
    host.run("mount --bind disk late");
    host.tells("192.0.2.1");
    host.ends_at_sigterm();
}
