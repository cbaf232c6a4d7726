//! A guest on plain QEMU: what is compared with.

use std::process::{Child, Command, Stdio};

use harness::terminal::Terminal;
use quorate_demo::debian::{First, Parts};
use quorate_demo::topology::{TAP, node, spawn};

/// What QEMU has for one of our boards: the same processor, interrupt controller and kinds of devices.
#[derive(Debug, Clone, Copy)]
pub struct Model {
    program: &'static str,
    machine: &'static [&'static str],
    /// How its virtio devices' names end.
    bus: &'static str,
}

/// For `virt-arm64`.
pub const ARM64: Model = Model {
    program: "qemu-system-aarch64",
    machine: &[
        "-M",
        "virt,gic-version=2",
        "-cpu",
        "cortex-a53",
        "-global",
        "virtio-mmio.force-legacy=false",
    ],
    bus: "device",
};
/// For `pc-x86-64` with `cpu = "x86-64-v3"`. Without XSAVEOPT, Linux does not boot on QEMU 7.2.
pub const PC_V3: Model = Model {
    program: "qemu-system-x86_64",
    machine: &[
        "-M",
        "pc",
        "-cpu",
        "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt,+xsave,+xsaveopt,+avx,+avx2,+fma,+f16c,+bmi1,+bmi2,+abm,+movbe,+aes,+pclmulqdq",
    ],
    bus: "pci",
};

/// A running QEMU; killed when dropped.
pub struct Qemu {
    process: Child,
    /// The guest's serial line.
    pub terminal: Terminal,
}

impl Qemu {
    /// Switches the guest on in the first node's namespace, with that node's TAP. What the guest writes to its disk is forgotten.
    pub fn start(model: Model, parts: &Parts) -> Qemu {
        let mut process = spawn(&node(0), &mut Qemu::command(model, parts)).expect("QEMU can be started");
        let (input, output) = (process.stdin.take(), process.stdout.take());
        let terminal = Terminal::new(input.expect("it is piped"), output.expect("it is piped"));
        Qemu { process, terminal }
    }

    fn command(model: Model, parts: &Parts) -> Command {
        let device =
            |kind: &str, options: &str| ["-device".to_owned(), format!("virtio-{kind}-{}{options}", model.bus)];
        let mut command = Command::new(model.program);
        command
            .args(model.machine)
            .args(["-display", "none", "-monitor", "none", "-serial", "stdio"])
            .args(["-m", &parts.ram_mb.to_string(), "-smp", "1"])
            .args(["-netdev", &format!("tap,ifname={TAP},script=no,downscript=no,id=net")])
            .args(device("net", ",netdev=net"))
            .args(device("rng", ""));
        match &parts.first {
            First::Firmware(firmware) => command.arg("-bios").arg(firmware),
            First::Kernel {
                kernel,
                initramfs,
                command_line,
            } => {
                command.arg("-kernel").arg(kernel).arg("-initrd").arg(initramfs);
                command.args(["-append", command_line])
            }
        };
        if let Some(disk) = &parts.disk {
            let drive = format!("file={},format=raw,if=none,id=disk,snapshot=on", disk.display());
            command.args(["-drive", &drive]).args(device("blk", ",drive=disk"));
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command
    }
}

impl Drop for Qemu {
    fn drop(&mut self) {
        let _ = self.process.kill(); // ended already: as wanted
        let _ = self.process.wait();
    }
}
