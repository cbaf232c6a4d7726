//! Lists what builds the demo's guests, so that the module `demo::sources` can embed it: an installed program has no source tree.

use std::fmt::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Files and directories below the top-level directory `tests`.
const EMBEDDED: [&str; 20] = [
    "install",
    "clients/python",
    "clients/requirements.txt",
    "guests/freertos/build",
    "guests/freertos/config",
    "guests/freertos/firmware.ld",
    "guests/freertos/sources",
    "guests/freertos/src",
    "guests/debian/build",
    "guests/debian/initramfs",
    "guests/debian/packages",
    "guests/debian/packages.lock",
    "guests/debian/packages-amd64.lock",
    "guests/debian/programs",
    "guests/debian/root",
    "guests/debian/tools",
    "guests/debian/workbench",
    "guests/debian/workbench-amd64.lock",
    "guests/debian/workbench-arm64.lock",
    "guests/pc/disk",
];
/// What tools may leave among the sources.
const GENERATED: [&str; 2] = ["target", "__pycache__"];

fn main() -> io::Result<()> {
    let variable = |name| PathBuf::from(env::var_os(name).expect("cargo sets it"));
    let mut table = String::from("&[\n");
    for name in EMBEDDED {
        let path = format!("../../tests/{name}");
        println!("cargo::rerun-if-changed={path}");
        list(&variable("CARGO_MANIFEST_DIR").join(path), name, &mut table)?;
    }
    fs::write(variable("OUT_DIR").join("sources.rs"), table + "]\n")
}

/// Adds a row for each file at or below `path`, in the order of their names.
fn list(path: &Path, name: &str, table: &mut String) -> io::Result<()> {
    let metadata = fs::metadata(path).map_err(|error| io::Error::other(format!("tests/{name}: {error}")))?;
    if metadata.is_file() {
        let mode = match metadata.permissions().mode() & 0o100 {
            0 => "0o644",
            _ => "0o755",
        };
        // Cargo may reuse the table for a tree that has moved.
        let file = format!("concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/../../tests/\", {name:?})");
        return writeln!(table, "({name:?}, {mode}, include_bytes!({file})),").map_err(io::Error::other);
    }
    let names = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<String>>>()?;
    names.retain(|inner| !inner.starts_with('.') && !GENERATED.contains(&inner.as_str()));
    names.sort();
    names
        .iter()
        .try_for_each(|inner| list(&path.join(inner), &format!("{name}/{inner}"), table))
}
