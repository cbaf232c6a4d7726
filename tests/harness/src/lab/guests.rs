//! The guests that clusters run: which there are, where they come from, and their settings.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_demo::cluster;
use quorate_demo::debian::{Boot, Debian};
use quorate_demo::ssh;
use quorate_demo::topology::switch::FLOATING;
use quorate_demo::transactions::{Client, LDAP};
use quorate_guest::import;

/// Which guest a cluster runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestKind {
    /// FreeRTOS on a microcontroller, from power on.
    Freertos,
    /// Debian, going on from a machine that was booted once.
    Debian,
    /// Debian from power on, with this second disk.
    DebianWith(&'static Path),
    /// Debian's kernel and initramfs, from power on to a shell on the console. Nobody answers on its network.
    Shell,
    /// The same on a PC, which starts it from a disk. It has hardware version 1, unless further keys say otherwise.
    PcShell,
    /// Debian on a PC from power on, with these tables of further disks.
    Pc(&'static str),
    /// The Debian guest's disk, from power on: UEFI, boot loaders, all services. Nobody waits for it.
    Uefi,
    /// Debian's image for clouds on a PC, from power on, which cloud-init configures. Nobody waits for it.
    Cloud,
    /// The further keys of its setup are all of `[guest]`. Nobody waits for it.
    Custom,
}

impl GuestKind {
    /// `[guest]`, and further lines of `[network]`.
    pub fn settings(self) -> (String, String) {
        let none = String::new();
        match self {
            GuestKind::Freertos => (cluster::firmware(&firmware()), none),
            GuestKind::Debian => {
                let debian = debian();
                let saved = debian.booted(&mut |_, _| ()).unwrap();
                (
                    debian.settings(Boot::Services, Some(&saved)),
                    Debian::network_settings(),
                )
            }
            GuestKind::DebianWith(disk) => {
                let guest = debian().settings(Boot::Services, None);
                (
                    guest + &format!("[[guest.disk]]\nimage = {disk:?}\n"),
                    Debian::network_settings(),
                )
            }
            GuestKind::Shell => (debian().settings(Boot::Shell, None), Debian::network_settings()),
            GuestKind::PcShell => {
                let guest = debian_on("pc-x86-64").settings(Boot::Shell, None);
                (
                    guest.replace("hardware = 4\ncpu = \"x86-64-v3\"\n", ""),
                    Debian::network_settings(),
                )
            }
            GuestKind::Pc(disks) => (
                debian_on("pc-x86-64").settings(Boot::Services, None) + disks,
                Debian::network_settings(),
            ),
            GuestKind::Uefi => (imported(&built("tests/guests/debian/disk")), none),
            GuestKind::Cloud => (cloud(), none),
            GuestKind::Custom => (String::new(), none),
        }
    }
}

/// Builds the firmware (at once when it is built already).
pub fn firmware() -> PathBuf {
    built("tests/guests/freertos/build")
}

/// Builds the Debian guest (at once when it is built already).
pub fn debian() -> Debian {
    debian_on("virt-arm64")
}

/// The same for a board.
pub fn debian_on(board: &str) -> Debian {
    let description = built_with("tests/guests/debian/build", &["--board", board]);
    Debian::load(&description).unwrap()
}

/// `[guest]` as `quorate import` finds it for a disk image.
fn imported(image: &Path) -> String {
    let source = import::Source {
        file: image.to_owned(),
        ..import::Source::default()
    };
    import::examine(&source).unwrap().guest.unwrap().to_string()
}

/// Python with the clients' libraries (installs them the first time).
pub fn python() -> PathBuf {
    built("tests/clients/python")
}

/// A client of the Debian guest's directory at `address`, with one connection.
pub fn directory_client(address: &str) -> Client {
    patient_directory_client(address, Duration::ZERO)
}

/// The same, but it waits for an answer during an `outage`, and for the usual minute.
pub fn patient_directory_client(address: &str, outage: Duration) -> Client {
    let debian = debian_on("pc-x86-64"); // both boards have the same directory, and `make test` builds only this one
    let directory = debian.directory();
    let arguments = [
        address,
        "389",
        &directory.suffix,
        &directory.writable,
        &directory.admin,
        &directory.password,
        &(60 + outage.as_secs()).to_string(),
    ];
    Client::start(&python(), LDAP, &arguments).unwrap()
}

/// The path that a script of the project prints last.
pub fn built(script: &str) -> PathBuf {
    built_with(script, &[])
}

/// The same with options.
pub fn built_with(script: &str, options: &[&str]) -> PathBuf {
    let script = crate::source(script);
    let output = Command::new(&script).args(options).output().unwrap();
    assert!(
        output.status.success(),
        "{}: {}",
        script.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    PathBuf::from(String::from_utf8(output.stdout).unwrap().lines().last().unwrap())
}

/// `[guest]` of a cloud's image. Its root may log in with the same key as the Debian guest's.
fn cloud() -> String {
    let folder = built_with("tests/guests/pc/build", &["--cloud"]);
    let public = Command::new("ssh-keygen").arg("-yf").arg(debian().ssh_key()).output();
    let public = String::from_utf8(public.unwrap().stdout).unwrap();
    format!(
        "board = \"pc-x86-64\"\nfirmware = {:?}\nram_mb = 512\n
[guest.cloud_init]
host_name = \"door\"
ssh_keys = [{:?}]
user_data = \"\"\"
#cloud-config
disable_root: false
write_files:
- path: /etc/greeting
  content: hello from the cluster
\"\"\"
[[guest.disk]]\nimage = {:?}\n",
        folder.join("bios.bin"),
        public.trim(),
        folder.join("disk.img")
    )
}

/// Runs `command` in the guest of the default installation, and returns its output.
pub fn in_default_guest(command: &str) -> String {
    ssh::run_at(FLOATING, &debian_on("pc-x86-64").ssh_key(), command).expect("the guest takes commands")
}
