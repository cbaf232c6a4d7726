//! Compiles a program for the PC. The fuzzers use this, too.

use std::io;
use std::path::Path;
use std::process::Command;

use machine::{AgreedTime, Boot, Definition};

/// A PC whose ROM is `NAME.c` of `folder`. `rom` is a temporary file. An error says that the compiler does not start.
pub fn compile(folder: &Path, name: &str, rom: &Path) -> io::Result<Definition> {
    let compiled = Command::new("x86_64-linux-gnu-gcc")
        .args(
            "-O2 -ffreestanding -nostdlib -nostartfiles -mgeneral-regs-only -mno-red-zone -fno-pic -static".split(' '),
        )
        .args("-fno-stack-protector -fno-asynchronous-unwind-tables -Wall -Werror -Wno-array-bounds".split(' '))
        .args([
            "-Wl,--no-warn-rwx-segments",
            "-Wl,--build-id=none",
            "-Wl,--oformat=binary",
            "-Wl,-T",
        ])
        .arg(folder.join("rom.ld"))
        .args([folder.join("start.S"), folder.join(format!("{name}.c"))])
        .arg("-o")
        .arg(rom)
        .output()?;
    assert!(
        compiled.status.success(),
        "{name}.c:\n{}",
        String::from_utf8_lossy(&compiled.stderr)
    );
    let firmware = std::fs::read(rom).unwrap();
    std::fs::remove_file(rom).unwrap();
    Ok(Definition {
        board: "pc-x86-64".into(),
        boot: Boot::Firmware(firmware),
        ram_bytes: 64 << 20,
        macs: vec![[2, 0, 0, 0, 0, 1]],
        disks: vec![],
        cd: None,
        choices: Default::default(),
        added: vec![],
        seed: [5; 32],
        start: AgreedTime(1_000),
        options: machine::BoardOptions::default(),
    })
}
