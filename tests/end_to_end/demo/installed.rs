//! The demo of a program that was installed, on a host without the source tree.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use harness::shell::output;
use tempfile::TempDir;

/// A directory outside the source tree. `None`: the test cannot run here (said so).
fn outside() -> Option<TempDir> {
    if !nix::unistd::geteuid().is_root() {
        harness::skip("mount namespaces need root");
        return None;
    }
    Some(tempfile::tempdir().unwrap())
}

/// The example firmware, as `CACHE/guests/KEY/freertos.elf`.
fn firmware() -> PathBuf {
    let built = output(&mut Command::new(harness::source("tests/guests/freertos/build")));
    built.unwrap().lines().last().unwrap().into()
}

/// Runs `program demo` with the cache `directory/cache`. Empty file systems hide the source tree, the build directory and the usual
/// cache of guests. `unshare`: further namespaces.
fn demo(program: &Path, directory: &Path, unshare: &[&str], arguments: &[&str]) -> Output {
    const HIDE: &str = r#"for place in "$1" "$2" "$3"; do mount -t tmpfs hidden "$place"; done; shift 3; exec "$@""#;
    let mut command = Command::new("unshare");
    command.arg("--mount").args(unshare).args(["sh", "-ec", HIDE, "sh"]);
    command.arg(firmware().ancestors().nth(2).unwrap());
    command
        .arg(harness::program().parent().unwrap())
        .arg(harness::source(""));
    command.arg(program).args(["demo", "--json"]).args(arguments);
    command.env("QUORATE_CACHE", directory.join("cache"));
    command.env_remove("RUSTC_WRAPPER"); // the Makefile's is in the source tree
    command.current_dir(directory).stdin(Stdio::null()).output().unwrap()
}

fn assert_it_held(done: &Output) {
    assert!(done.status.success(), "{done:?}");
    let object: serde_json::Value = serde_json::from_slice(&done.stdout).unwrap();
    assert_eq!(object["killed"], "sequencer", "{object}");
    assert!(
        object["same_connection"] == true && object["digests_equal"] == true,
        "{object}"
    );
}

#[test]
fn the_package_has_all_that_its_demo_and_its_documents_need() {
    let Some(directory) = outside() else { return };
    let (packages, root) = (directory.path().join("packages"), directory.path().join("root"));
    let mut build = Command::new(harness::source("systemd/build-deb"));
    output(build.arg(harness::program()).arg(&packages)).unwrap();
    let package = packages.read_dir().unwrap().next().unwrap().unwrap().path();
    output(Command::new("dpkg-deb").arg("--extract").arg(package).arg(&root)).unwrap();

    assert_it_held(&demo(&root.join("usr/bin/quorate"), directory.path(), &["--net"], &[]));
    assert!(!directory.path().join("cache").exists(), "it has built nothing");

    let documents = root.join("usr/share/doc/quorate");
    for (part, words) in [
        ("quorate", "GNU GENERAL PUBLIC LICENSE"),
        ("FreeRTOS", "Permission is hereby granted"),
        ("lwIP", "Swedish Institute of Computer Science"),
        ("Monocypher", "Loup Vaillant"),
        ("newlib", "Red Hat"),
    ] {
        let licence = fs::read_to_string(documents.join(format!("firmware/LICENSE.{part}"))).unwrap();
        assert!(licence.contains(words), "{part}");
    }
    let mut list = Command::new("tar");
    let sources = output(list.arg("-tf").arg(documents.join("firmware/source.tar.gz"))).unwrap();
    for file in ["firmware/build", "firmware/src/main.c", "lwip/src/core/tcp.c"] {
        assert!(sources.lines().any(|line| line == file), "{file}");
    }

    let links = links_below(&documents);
    assert!(links.len() > 50, "links between the pages are kept: {links:?}");
    let broken: Vec<_> = links
        .iter()
        .filter(|(page, link)| !leads_somewhere(page, link))
        .collect();
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Each Markdown file below `directory` with each of its links that is not a URL.
fn links_below(directory: &Path) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(links_below(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let text = fs::read_to_string(&path).unwrap();
            let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            let links = links.filter(|link| !link.contains("://"));
            found.extend(links.map(|link| (path.clone(), link.to_owned())));
        }
    }
    found
}

fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => page.to_owned(),
        path => page.with_file_name(path),
    };
    let is_wanted = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "") == anchor
    };
    let has_heading = |text: String| text.lines().any(|line| line.starts_with('#') && is_wanted(line));
    target.exists() && (anchor.is_empty() || fs::read_to_string(&target).is_ok_and(has_heading))
}

#[test]
fn a_bare_copy_of_the_program_builds_the_same_firmware_from_its_own_sources() {
    let Some(directory) = outside() else { return };
    let program = directory.path().join("quorate");
    // By another process: a file that this one has open for writing, another test's child may inherit, and then it cannot run.
    output(Command::new("cp").arg(harness::program()).arg(&program)).unwrap();
    assert_it_held(&demo(&program, directory.path(), &[], &[]));

    // The directory's name is the digest of all inputs.
    let expected = firmware();
    let name = expected.strip_prefix(expected.ancestors().nth(3).unwrap()).unwrap();
    let built = fs::read(directory.path().join("cache").join(name)).unwrap();
    assert!(built == fs::read(&expected).unwrap(), "the firmware differs");
}

#[test]
fn without_a_compiler_it_names_the_missing_package() {
    let directory = tempfile::tempdir().unwrap();
    let tools = directory.path().join("tools");
    fs::create_dir(&tools).unwrap();
    for tool in ["bash", "dirname", "id"] {
        let path = output(Command::new("bash").args(["-c", "type -P $0", tool])).unwrap();
        std::os::unix::fs::symlink(path.trim(), tools.join(tool)).unwrap();
    }
    let mut command = Command::new(harness::program());
    command.arg("demo").env("PATH", tools);
    let done = command.env("QUORATE_CACHE", directory.path()).output().unwrap();
    let said = String::from_utf8_lossy(&done.stderr);
    assert_eq!(done.status.code(), Some(75), "{said}");
    assert!(said.contains("--no-install-recommends gcc-arm-none-eabi"), "{said}");
}

#[test]
#[ignore = "builds the last commit once more: make test-all"]
fn cargo_install_from_git_runs_the_demo_after_the_checkout_is_gone() {
    let Some(directory) = outside() else { return };
    let path = |name| directory.path().join(name);
    // Cargo's home is the test's own, so that the checkout can be removed. It shares the usual one's registry and settings.
    let of_user = || Path::new(&std::env::var_os("HOME").unwrap()).join(".cargo");
    let usual = std::env::var_os("CARGO_HOME").map_or_else(of_user, PathBuf::from);
    fs::create_dir(path("home")).unwrap();
    for name in ["registry", "config.toml"] {
        if usual.join(name).exists() {
            std::os::unix::fs::symlink(usual.join(name), path("home").join(name)).unwrap();
        }
    }
    let repository = format!("file://{}", harness::source("").display());
    let mut install = Command::new(env!("CARGO"));
    // This cargo has not come through rustup, which would take the compiler that a dependency's own toolchain file names.
    install.env("RUSTC", Path::new(env!("CARGO")).with_file_name("rustc"));
    install.args(["install", "--locked", "--git", &repository, "quorate"]);
    install.args(["--bin", "quorate", "--example", "intruder"]);
    // What it carries depends neither on the profile nor on the boards.
    install.args(["--debug", "--no-default-features"]);
    install.arg("--root").arg(path("installed"));
    install.arg("--target-dir").arg(path("target"));
    output(install.env("CARGO_HOME", path("home")).current_dir(directory.path())).unwrap();
    for built in ["home/git", "target"] {
        fs::remove_dir_all(path(built)).unwrap();
    }

    let program = path("installed/bin/quorate");
    assert_it_held(&demo(&program, directory.path(), &[], &[]));
    let doors = demo(&program, directory.path(), &[], &["--guest", "door"]);
    assert!(doors.status.success(), "{doors:?}");
}
