//! Test programs for the machine: compiles `programs/NAME.c` with the guest's compiler. The benchmarks use it, too.
#![allow(dead_code, clippy::unwrap_used)] // each test file uses a part of it

use machine::{AgreedTime, Boot, Definition, Disturbance, Entry, Flush, Grant, Input, Machine, Outputs, Ticks};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

pub mod bad_guests;
mod rom;
pub mod screen_text;
pub mod script;

/// Where the programs are, also for the benchmarks of the package above this one.
pub fn programs() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let ours = package.join("machine");
    let machine = if ours.exists() { &ours } else { package };
    machine.join("tests/programs")
}

/// The program as firmware of an mps2-an385, or `None` where the compiler is missing, which is said on standard error.
pub fn program(name: &str) -> Option<Definition> {
    let folder = programs();
    static NUMBER: AtomicU32 = AtomicU32::new(0); // tests run side by side and compile the same program
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let elf = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}-{number}.elf", std::process::id()));
    let compiled = Command::new("arm-none-eabi-gcc")
        .args([
            "-mcpu=cortex-m0",
            "-mthumb",
            "-Os",
            "-g",
            "-ffreestanding",
            "-nostdlib",
            "-fno-common",
            "-Wall",
        ])
        .args([
            "-Werror",
            "-Wno-unused-function",
            "-fno-tree-loop-distribute-patterns",
            "-Wl,-T",
        ])
        .arg(folder.join("board.ld"))
        .arg(folder.join(format!("{name}.c")))
        .args(["-lgcc", "-o"])
        .arg(&elf)
        .output();
    let output = match compiled {
        Ok(output) => output,
        Err(error) => {
            skip(&format!("arm-none-eabi-gcc: {error} (Debian: gcc-arm-none-eabi)"));
            return None;
        }
    };
    assert!(
        output.status.success(),
        "{name}.c:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let firmware = std::fs::read(&elf).unwrap();
    std::fs::remove_file(&elf).unwrap();
    Some(Definition {
        board: "mps2-an385".into(),
        boot: Boot::Firmware(firmware),
        ram_bytes: 0,
        macs: vec![[2, 0, 0, 0, 0, 1]],
        disks: vec![],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [0; 32],
        start: AgreedTime(1_000),
        options: machine::BoardOptions::default(),
    })
}

/// What a script in `tests/guests` builds, or has in the cache: the path that it prints last. `None` as for [`program`].
pub fn built(script: &str, arguments: &[&str]) -> Option<PathBuf> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../tests/guests")
        .join(script);
    let output = Command::new(file).args(arguments).output().unwrap();
    if !output.status.success() {
        skip(&format!("{script}: {}", String::from_utf8_lossy(&output.stderr)));
        return None;
    }
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().last().map(PathBuf::from)
}

/// The FreeRTOS guest, or `None` as for [`program`].
pub fn firmware() -> Option<Definition> {
    let file = built("freertos/build", &[])?;
    Some(Definition {
        board: "mps2-an385".into(),
        boot: Boot::Firmware(std::fs::read(file).unwrap()),
        ram_bytes: 0,
        macs: vec![[2, 0, 0, 0, 0, 1]],
        disks: vec![],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [0; 32],
        start: AgreedTime(1_000_000_000),
        options: machine::BoardOptions::default(),
    })
}

/// The program `programs/arm64/NAME.c` as the kernel of a virt-arm64, or `None` as for [`program`].
pub fn image(name: &str) -> Option<Definition> {
    Some(Definition {
        board: "virt-arm64".into(),
        boot: Boot::Linux {
            kernel: std::fs::read(image_file(name)?).unwrap().into(),
            initramfs: Vec::new(),
            command_line: String::new(),
        },
        ram_bytes: 32 << 20,
        macs: Vec::new(),
        disks: vec![],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [3; 32],
        start: AgreedTime(1_000),
        options: machine::BoardOptions::default(),
    })
}

/// The kernel that `definition` boots.
pub fn kernel(definition: &Definition) -> Vec<u8> {
    let Boot::Linux { kernel, .. } = &definition.boot else {
        unreachable!("an image is a kernel")
    };
    kernel.to_vec()
}

/// The same machine with another kernel, and without initramfs or command line.
pub fn with_kernel(definition: &Definition, kernel: Vec<u8>) -> Definition {
    Definition {
        boot: Boot::Linux {
            kernel: kernel.into(),
            initramfs: Vec::new(),
            command_line: String::new(),
        },
        ..definition.clone()
    }
}

/// The program of [`image`] as a file, for QEMU.
pub fn image_file(name: &str) -> Option<PathBuf> {
    let folder = programs().join("arm64");
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let elf = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}-{number}.elf", std::process::id()));
    let image = elf.with_extension("img");
    let mut compiler = Command::new("aarch64-linux-gnu-gcc");
    compiler
        .args("-O2 -ffreestanding -nostdlib -nostartfiles -mgeneral-regs-only -fno-pic -static".split(' '))
        .args("-fno-stack-protector -Wall -Werror -Wno-unused-function -Wno-array-bounds".split(' '))
        .args(["-Wl,--no-warn-rwx-segments", "-Wl,--build-id=none", "-Wl,-T"])
        .arg(folder.join("image.ld"))
        .args([folder.join("start.S"), folder.join(format!("{name}.c"))])
        .arg("-o")
        .arg(&elf);
    let mut copy = Command::new("aarch64-linux-gnu-objcopy");
    copy.args(["-O", "binary"]).args([&elf, &image]);
    for mut step in [compiler, copy] {
        match step.output() {
            Ok(output) => assert!(
                output.status.success(),
                "{name}.c:\n{}",
                String::from_utf8_lossy(&output.stderr)
            ),
            Err(error) => {
                skip(&format!(
                    "aarch64-linux-gnu-gcc: {error} (Debian: gcc-aarch64-linux-gnu)"
                ));
                return None;
            }
        }
    }
    std::fs::remove_file(&elf).unwrap();
    Some(image)
}

/// The same PC with x86-64-v3, and so with hardware version 2.
pub fn with_v3(mut definition: Definition) -> Definition {
    definition.options.pc.get_or_insert_default().cpu = machine::CpuModel::V3;
    definition
}

/// The program `programs/pc/NAME.c` as the ROM of a pc-x86-64, or `None` as for [`program`].
pub fn rom(name: &str) -> Option<Definition> {
    let folder = programs().join("pc");
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let rom = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}-{number}.rom", std::process::id()));
    let compiled = rom::compile(&folder, name, &rom);
    compiled
        .inspect_err(|error| skip(&format!("x86_64-linux-gnu-gcc: {error} (Debian: gcc-x86-64-linux-gnu)")))
        .ok()
}

/// The same ROM with `number` where its program has the `seed` 0x5eed5eed5eed5eed.
pub fn seeded(definition: &Definition, number: u64) -> Definition {
    let Boot::Firmware(firmware) = &definition.boot else {
        unreachable!("a ROM is firmware")
    };
    let mut firmware = firmware.clone();
    let marks = |bytes: &[u8]| bytes == 0x5eed_5eed_5eed_5eed_u64.to_le_bytes();
    let place = firmware.windows(8).position(marks).unwrap();
    firmware[place..place + 8].copy_from_slice(&number.to_le_bytes());
    Definition {
        boot: Boot::Firmware(firmware),
        ..definition.clone()
    }
}

/// Where Debian's kernel is, with an initramfs that ends in a shell; `None` where they cannot be built, which is said.
/// They are those of the whole guest, which `make` builds before the tests.
pub fn debian() -> Option<PathBuf> {
    built("debian/build", &[])?.parent().map(Path::to_owned)
}

/// This test program on the oldest x86-64 processor there is, without LAHF, AVX, BMI, AES and SHA; its arguments follow. `None` on
/// another architecture, or as for [`program`].
pub fn another_host() -> Option<Command> {
    if !cfg!(target_arch = "x86_64") {
        return None;
    }
    let emulator = "qemu-x86_64-static";
    if let Err(error) = Command::new(emulator).arg("-version").output() {
        skip(&format!("{emulator}: {error} (Debian: qemu-user-static)"));
        return None;
    }
    let mut command = Command::new(emulator);
    command
        .args(["-cpu", "qemu64,-lahf-lm"])
        .arg(std::env::current_exe().unwrap());
    Some(command)
}

#[allow(unused_imports)] // each test program uses a part of this module
pub use skip::skip;

/// What the arm64 program in `file` prints on QEMU. Its timers count instructions, so a busy host changes nothing.
pub fn printed_on_qemu(file: &Path, cpus: u8) -> Option<String> {
    const NOT_FOUND: i32 = 127;
    let output = Command::new("timeout")
        .args("200 qemu-system-aarch64 -M virt,gic-version=2 -cpu cortex-a53 -m 32".split(' '))
        .args(["-smp", &cpus.to_string()])
        .args("-icount shift=0,sleep=off -nodefaults -display none -serial stdio -kernel".split(' '))
        .arg(file)
        .output()
        .unwrap();
    if output.status.code() == Some(NOT_FOUND) {
        skip("qemu-system-aarch64 is not installed (Debian: qemu-system-arm)");
        return None;
    }
    assert!(output.status.success(), "{}: {output:?}", file.display());
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// For each `(stop_every, flush)`, a new machine that is disturbed so, and a label for assertions. The seeds count from 1.
pub fn disturbed(
    definition: &Definition,
    ways: impl IntoIterator<Item = (u64, Flush)>,
) -> impl Iterator<Item = (Machine, String)> {
    (1..).zip(ways).map(|(seed, (stop_every, flush))| {
        let mut machine = Machine::new(definition).unwrap();
        machine.disturb(Some(Disturbance {
            seed,
            stop_every,
            flush,
        }));
        (machine, format!("stop every {stop_every}, {flush:?} flushed"))
    })
}

/// A grant that lets `ns` nanoseconds pass, at one instruction each.
pub fn grant(machine: &Machine, ns: u64) -> Grant {
    Grant {
        ticks: Ticks(ns),
        until: AgreedTime(machine.time().0 + ns),
    }
}

/// Lets `ns` nanoseconds pass, at one instruction each.
pub fn run(machine: &mut Machine, ns: u64) -> Outputs {
    let grant = grant(machine, ns);
    machine.apply(&Entry {
        inputs: Vec::new(),
        grant,
    })
}

/// Types `text` and lets `ns` nanoseconds pass; returns what the guest printed.
pub fn type_in(machine: &mut Machine, text: &str, ns: u64) -> String {
    let input = Input::Serial {
        port: 0,
        bytes: text.as_bytes().to_vec(),
    };
    let grant = grant(machine, ns);
    printed(&machine.apply(&Entry {
        inputs: vec![input],
        grant,
    }))
}

/// What the guest printed on port 0.
pub fn printed(outputs: &Outputs) -> String {
    outputs
        .serial
        .iter()
        .map(|line| String::from_utf8(line.bytes.clone()).unwrap())
        .collect()
}

/// How many times the usual work a long comparison does: `QUORATE_ROUNDS`, or else 1.
#[allow(clippy::disallowed_methods)] // a setting of the test run
pub fn rounds() -> usize {
    std::env::var("QUORATE_ROUNDS").map_or(1, |text| text.parse().expect("QUORATE_ROUNDS is a number"))
}
