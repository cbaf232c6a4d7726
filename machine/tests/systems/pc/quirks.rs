//! What emulators of an x86-64 processor get wrong (`programs/pc/linux/quirks.c`), asked from inside Debian: the answers are those of
//! this host's own processor.

use crate::support::skip;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What the program prints at its end.
pub const DONE: &str = "quirks done";

/// The program, which runs in every Linux; `None` where it cannot be built, which is said.
pub fn program() -> Option<PathBuf> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs/pc/linux/quirks.c");
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("quirks-{}", std::process::id()));
    let compiled = Command::new("x86_64-linux-gnu-gcc")
        .args(["-O1", "-static", "-pthread", "-mno-red-zone", "-Wall", "-Werror"])
        .arg(source)
        .arg("-o")
        .arg(&program)
        .output();
    match compiled {
        Ok(output) => assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr)),
        Err(error) => {
            skip(&format!("x86_64-linux-gnu-gcc: {error} (Debian: gcc-x86-64-linux-gnu)"));
            return None;
        }
    }
    Some(program)
}

/// Compares the answers in what a console showed.
pub fn compare(program: &Path, console: &str) {
    let found = answers(console);
    assert!(found.len() > 50, "{console}");
    if !cfg!(target_arch = "x86_64") {
        return skip("this host has no x86-64 processor to ask for quirks");
    }
    let native = Command::new(program).output().unwrap();
    let expected = answers(&String::from_utf8(native.stdout).unwrap());
    assert_eq!(found.len(), expected.len(), "{console}");
    let wrong = found
        .iter()
        .zip(&expected)
        .filter(|(found, expected)| found != expected);
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "here, and on a real processor: {wrong:#?}");
}

/// The program's lines, without what the shell put before the first one.
fn answers(console: &str) -> Vec<String> {
    let lines = console.lines();
    lines
        .filter_map(|line| Some(line[line.find("quirk ")?..].trim_end().to_owned()))
        .collect()
}
