//! `make demo` links an engine that has only the Cortex-M0. Compiling that engine takes minutes, so this test reads the sources.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The text of a file, or of all files below a directory.
fn text_of(path: &Path) -> String {
    match path.is_dir() {
        true => String::from_iter(fs::read_dir(path).unwrap().map(|it| text_of(&it.unwrap().path()))),
        false => String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned(),
    }
}

fn engine_names(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|it: char| it != '_' && !it.is_ascii_alphanumeric());
    words.filter(|word| word.starts_with("uc_"))
}

/// The function whose definition begins on this `line` of C.
fn defined_on(line: &str) -> Option<&str> {
    let is_definition = line.starts_with(char::is_alphabetic) && !line.ends_with(';');
    engine_names(line.split_once('(')?.0).last().filter(|_| is_definition)
}

#[test]
fn the_first_demo_has_every_function_of_the_engine_that_the_machine_calls() {
    let [machine, patches, own, absent] = ["src", "engine/patches", "engine/own", "engine/src/absent.rs"]
        .map(|path| text_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join(path)));
    // Every engine has uc.c and the headers.
    let changes = patches.split("\n+++ b/").skip(1).map(|it| it.split_once('\n').unwrap());
    let optional =
        changes.filter(|(file, _)| file.starts_with("qemu/") && Path::new(file).extension() == Some("c".as_ref()));
    let added = optional.flat_map(|(_, change)| change.lines().filter_map(|line| line.strip_prefix('+')));
    let defined = BTreeSet::from_iter(added.chain(own.lines()).filter_map(defined_on));
    assert!(defined.contains("uc_x86_aes") && defined.contains("uc_direct_level"));

    let replaced = BTreeSet::from_iter(engine_names(&absent));
    let called = machine.split("sys::").skip(1).filter_map(|it| it.split_once('('));
    let missing = called.filter(|(name, _)| defined.contains(name) && !replaced.contains(name));
    let missing = BTreeSet::from_iter(missing.map(|it| it.0));
    assert!(missing.is_empty(), "add {missing:?} to engine/src/absent.rs");
}
