//! A guest on plain QEMU: what is compared with.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use harness::terminal::Terminal;
use quorate_demo::debian::{First, Parts};
use quorate_demo::topology::{TAP, node, spawn};

use crate::noise::process_s;
use crate::shell::{ENDED, script};

/// What QEMU has for one of our boards: the same processor, interrupt controller and kinds of devices.
#[derive(Debug, Clone, Copy)]
pub struct Model {
    program: &'static str,
    machine: &'static [&'static str],
    /// How its virtio devices' names end.
    bus: &'static str,
    cpus: u8,
}

impl Model {
    pub fn with_cpus(self, cpus: u8) -> Model {
        Model { cpus, ..self }
    }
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
    cpus: 1,
};
/// For `pc-x86-64`.
pub const PC: Model = Model {
    program: "qemu-system-x86_64",
    machine: &["-M", "pc", "-cpu", "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt"],
    bus: "pci",
    cpus: 1,
};
/// The same with `cpu = "x86-64-v3"`. Without XSAVEOPT, Linux does not boot on QEMU 7.2.
pub const PC_V3: Model = Model {
    machine: &[
        "-M",
        "pc",
        "-cpu",
        "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt,+xsave,+xsaveopt,+avx,+avx2,+fma,+f16c,+bmi1,+bmi2,+abm,+movbe,+aes,+pclmulqdq",
    ],
    ..PC
};
const TIMEOUT: Duration = Duration::from_secs(600);

fn tap() -> String {
    format!("tap,ifname={TAP},script=no,downscript=no")
}

/// A running QEMU; killed when dropped.
pub struct Qemu {
    process: Child,
    /// The guest's serial line.
    pub terminal: Terminal,
}

impl Qemu {
    /// Switch the guest on in node `index`'s namespace, with that node's TAP. What it writes to its disk is forgotten.
    pub fn start(model: Model, parts: &Parts, index: usize, icount: bool) -> Qemu {
        let mut command = Qemu::command(model, parts, &tap(), None);
        if icount {
            command.args(["-icount", "shift=auto"]);
        }
        Qemu::of(spawn(&node(index), &mut command).expect("QEMU can be started"))
    }

    /// The same on the first node, with a second disk.
    pub fn with_disk(model: Model, parts: &Parts, disk: &Path) -> Qemu {
        Qemu::of(spawn(&node(0), &mut Qemu::command(model, parts, &tap(), Some(disk))).expect("QEMU can be started"))
    }

    /// Debian with a second disk and root's shell. Its network is QEMU's DHCP server, and nothing else.
    pub fn alone(model: Model, parts: &Parts, second_disk: &Path) -> Qemu {
        let process = Qemu::command(model, parts, "user,restrict=on", Some(second_disk)).spawn();
        let mut qemu = Qemu::of(process.expect("QEMU can be started"));
        qemu.terminal.wait_for("login:", TIMEOUT);
        qemu.terminal.log_in();
        qemu
    }

    /// QEMU's processor seconds while that shell runs `command`.
    pub fn run(&mut self, command: &str) -> f64 {
        let pid = self.pid();
        let seconds = || process_s(pid).expect("QEMU runs");
        let before = seconds();
        self.terminal.type_in(&(script(command) + "\r"));
        self.terminal.wait_for(ENDED, TIMEOUT);
        seconds() - before
    }

    fn command(model: Model, parts: &Parts, network: &str, second_disk: Option<&Path>) -> Command {
        let device =
            |kind: &str, options: &str| ["-device".to_owned(), format!("virtio-{kind}-{}{options}", model.bus)];
        let mut command = Command::new(model.program);
        command
            .args(model.machine)
            .args(["-display", "none", "-monitor", "none", "-serial", "stdio"])
            .args(["-m", &parts.ram_mb.to_string(), "-smp", &model.cpus.to_string()])
            .args(["-netdev", &format!("{network},id=net")])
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
        for (number, disk) in parts.disk.as_deref().into_iter().chain(second_disk).enumerate() {
            let drive = format!("file={},format=raw,if=none,id=disk{number},snapshot=on", disk.display());
            command
                .args(["-drive", &drive])
                .args(device("blk", &format!(",drive=disk{number}")));
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command
    }

    fn of(mut process: Child) -> Qemu {
        let (input, output) = (process.stdin.take(), process.stdout.take());
        let terminal = Terminal::new(input.expect("it is piped"), output.expect("it is piped"));
        Qemu { process, terminal }
    }

    /// Its process.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }
}

impl Drop for Qemu {
    fn drop(&mut self) {
        let _ = self.process.kill(); // ended already: as wanted
        let _ = self.process.wait();
    }
}
