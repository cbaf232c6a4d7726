//! Debian on a PC as the lab's machine.

use std::path::PathBuf;
use std::time::Duration;

use crate::hosts::Lab;
use crate::lab::debian_on;
use crate::shell::sh;
use quorate_demo::debian::{Boot, First};

pub const BOOT_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the key with which root logs in. The guest must have been built before the lab began. `settings` begin the guest's settings.
pub fn install(lab: &mut Lab, settings: &str) -> PathBuf {
    let debian = debian_on("pc-x86-64");
    let parts = debian.parts(Boot::Services);
    let First::Firmware(firmware) = parts.first else {
        panic!("a PC has a firmware")
    };
    lab.copy("a", &firmware, "bios.bin");
    lab.copy("a", &parts.disk.unwrap(), "disk.img");
    let guest = "board = 'pc-x86-64'\nfirmware = 'bios.bin'\nram_mb = 256\n[[disk]]\nimage = 'disk.img'\n";
    std::fs::write(lab.root("a").join("root/guest.toml"), settings.to_owned() + guest).unwrap();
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
