//! Debian on a PC as the lab's machine.

use std::path::PathBuf;
use std::time::Duration;

use harness::hosts::Lab;
use harness::lab::debian_on;
use harness::shell::sh;
use quorate::demo::debian::{Boot, First};

pub const BOOT_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the key with which root logs in. The guest must have been built before the lab began.
pub fn install(lab: &mut Lab) -> PathBuf {
    let debian = debian_on("pc-x86-64");
    let parts = debian.parts(Boot::Services);
    let First::Firmware(firmware) = parts.first else {
        panic!("a PC has a firmware")
    };
    lab.copy("a", &firmware, "bios.bin");
    lab.copy("a", &parts.disk.unwrap(), "disk.img");
    let guest = "board = 'pc-x86-64'\nfirmware = 'bios.bin'\nram_mb = 256\n[[disk]]\nimage = 'disk.img'\n";
    std::fs::write(lab.root("a").join("root/guest.toml"), guest).unwrap();
    lab.timeout = BOOT_TIMEOUT;
    lab.install();
    let key = lab.folder.path().join("id");
    sh(&format!(
        "install -m 600 {} {}",
        debian.ssh_key().display(),
        key.display()
    ));
    key
}
