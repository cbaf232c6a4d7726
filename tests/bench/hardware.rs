//! The host on which the figures are measured, and the versions of the peers.

use std::path::Path;
use std::process::Command;

use quorate_demo::postgres::find_programs;

/// One line for people.
pub fn describe() -> String {
    let processor = field("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.to_owned());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let memory_kib = field("/proc/meminfo", "MemTotal").and_then(|text| text.trim_end_matches(" kB").parse().ok());
    let memory_kib: f64 = memory_kib.expect("every Linux tells its memory");
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("every Linux has it");
    let postgres = find_programs().and_then(|directory| version(&directory.join("postgres")));
    let qemu = version(Path::new("qemu-system-aarch64"));
    let [postgres, qemu] = [postgres, qemu].map(|version| version.unwrap_or_else(|| "not installed".to_owned()));
    format!(
        "{processor}, {cores} cores, {:.0} GiB of memory, Linux {}, PostgreSQL {postgres}, QEMU {qemu}",
        memory_kib / f64::from(1 << 20),
        kernel.trim()
    )
}

/// The value in the first line `name: value` of a file.
fn field(file: &str, name: &str) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?;
    let (_, value) = text.lines().find(|line| line.starts_with(name))?.split_once(':')?;
    Some(value.trim().to_owned())
}

/// The first number that `program --version` prints.
fn version(program: &Path) -> Option<String> {
    let output = Command::new(program).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut words = text.split_whitespace();
    words
        .find(|word| word.starts_with(|first: char| first.is_ascii_digit()))
        .map(str::to_owned)
}
