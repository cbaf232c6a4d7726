//! A PC on plain QEMU: what is compared with.

use std::process::Command;

use quorate_demo::debian::{First, Parts};
use quorate_demo::topology::TAP;

/// Our x86-64-v3. Without XSAVEOPT, Linux does not boot on QEMU 7.2.
const CPU: &str = "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt,+xsave,+xsaveopt,+avx,+avx2,+fma,+f16c,+bmi1,+bmi2,+abm,+movbe,+aes,+pclmulqdq";

/// It has the first node's TAP. What the guest writes to its disk is forgotten.
pub fn command(parts: &Parts) -> Command {
    let device = |kind: &str, options: &str| ["-device".to_owned(), format!("virtio-{kind}-pci{options}")];
    let mut command = Command::new("qemu-system-x86_64");
    command
        .args(["-M", "pc", "-cpu", CPU])
        .args(["-display", "none", "-monitor", "none", "-serial", "stdio"])
        .args(["-m", &parts.ram_mb.to_string(), "-smp", "1"])
        .args(["-netdev", &format!("tap,ifname={TAP},script=no,downscript=no,id=net")])
        .args(device("net", ",netdev=net"))
        .args(device("rng", ""));
    let First::Firmware(firmware) = &parts.first else {
        panic!("a PC starts with its firmware")
    };
    command.arg("-bios").arg(firmware);
    if let Some(disk) = &parts.disk {
        let drive = format!("file={},format=raw,if=none,id=disk,snapshot=on", disk.display());
        command.args(["-drive", &drive]).args(device("blk", ",drive=disk"));
    }
    command
}
