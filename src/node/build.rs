//! The crate's build script: hands the browser console's page to the compiler, if `make web` has built it from the present
//! sources. Otherwise the program gets an empty page, and says so when somebody wants it.

use std::fs::{self, File};
use std::path::Path;
use std::time::SystemTime;

const SOURCES: &str = "page";
/// The page, and a copy of the sources that it was built from.
const BUILT: &str = "../../target/web/built";

fn main() -> std::io::Result<()> {
    let built = Path::new(BUILT);
    // Cargo would build everything again while the folder is missing, or newer than this run.
    if !built.exists() && fs::create_dir_all(built).is_ok() {
        File::open(built)?.set_modified(SystemTime::UNIX_EPOCH)?;
    }
    println!("cargo::rerun-if-changed={SOURCES}\ncargo::rerun-if-changed={BUILT}");
    let sources = fs::read_dir(SOURCES)?.flatten();
    let is_current = sources
        .filter(|source| !source.file_name().to_string_lossy().starts_with('.'))
        .all(|source| fs::read(source.path()).ok() == fs::read(built.join(source.file_name())).ok());
    let page = fs::read(built.join("console.html")).ok().filter(|_| is_current);
    let out = std::env::var_os("OUT_DIR").expect("cargo sets it");
    fs::write(Path::new(&out).join("console.html"), page.unwrap_or_default())
}
