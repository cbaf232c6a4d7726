//! The real program: exit codes, messages, and the log commands on a SQLite store.

#![allow(unreachable_pub)] // a test program has no interface

mod import;
mod socket;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use quorate_guest::settings::Config;
use quorate_protocol::log::{AgreedTime, Appended, Entry, Grant, Index, Log, Term};
use quorate_store::{Missing, TIMEOUT, migrate, open};

const NODE: &str = "node = \"a\"\nstate_dir = \"state\"\n[tap]\nname = \"tap0\"\n";
const CLUSTER: &str = r#"machine = "door"
store = "sqlite:door.db"
key_file = "cluster.key"
[[node]]
name = "a"
peer = "192.0.2.1:7100"
[guest]
board = "mps2-an385"
firmware = "guest.elf"
[network]
guest = "10.77.0.2/24"
gateway = "10.77.0.1"
external = ["203.0.113.10"]
forward = ["tcp/7"]
"#;

fn quorate(folder: &Path, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(arguments)
        .current_dir(folder)
        .env_remove("RUST_LOG")
        .stdin(Stdio::null())
        .output()
        .expect("the program starts")
}

/// Runs and expects an exit code and words on standard error.
fn fails(folder: &Path, arguments: &[&str], code: i32, words: &[&str]) {
    let output = quorate(folder, arguments);
    let stderr = String::from_utf8(output.stderr).expect("text");
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {stderr}");
    for word in words {
        assert!(stderr.contains(word), "{arguments:?}: {stderr:?} holds {word:?}");
    }
    if code != 64 {
        assert!(stderr.lines().count() <= 2, "one or two lines: {stderr}");
    }
    assert!(!stderr.contains("panicked"), "{stderr}");
}

#[test]
fn check_knows_that_the_engine_must_do_without_avx2() {
    let folder = tempfile::tempdir().unwrap();
    let mut check = Command::new(env!("CARGO_BIN_EXE_quorate"));
    check.arg("check").env("GLIBC_TUNABLES", "glibc.cpu.hwcaps=-AVX2");
    let text = String::from_utf8(check.current_dir(&folder).output().unwrap().stdout).unwrap();
    assert!(text.contains("processor") && !text.contains("has x86-64-v3"), "{text}");
}

/// Runs and expects success; returns what it printed.
fn prints(folder: &Path, arguments: &[&str]) -> String {
    let output = quorate(folder, arguments);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{arguments:?}: {stderr}");
    String::from_utf8(output.stdout).expect("text")
}

/// A folder with complete settings.
fn site() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("node.toml"), NODE).expect("written");
    fs::write(folder.path().join("cluster.toml"), CLUSTER).expect("written");
    // A vector table, and a loop.
    fs::write(folder.path().join("guest.elf"), b"\0\x10\0\x20\x09\0\0\0\xfe\xe7").expect("written");
    prints(folder.path(), &["key", "new", "cluster.key"]);
    folder
}

#[test]
fn wrong_usage_is_64_and_help_is_0() {
    let folder = tempfile::tempdir().expect("a folder");
    for arguments in [
        &["explode"][..],
        &[],
        &["run", "--no-such-option"],
        &["demo", "--nodes", "0"],
        &["demo", "--nodes", "2"],
        &["demo", "--guest", "windows"],
        &["log", "show", "x"],
        &["log", "tail", "--store", "sqlite:x"],
        &["console", "--timeout", "-1"],
    ] {
        fails(folder.path(), arguments, 64, &[]);
    }
    assert!(prints(folder.path(), &["--help"]).contains("check-config"));
    assert!(prints(folder.path(), &["--version"]).starts_with("quorate "));
    for shell in ["bash", "zsh", "fish"] {
        assert!(
            prints(folder.path(), &["completions", shell]).contains("check-config"),
            "{shell}"
        );
    }
}

#[test]
fn a_key_of_mode_0440_gets_a_warning_unless_systemd_has_handed_it_over() {
    let folder = site();
    fs::set_permissions(folder.path().join("cluster.key"), fs::Permissions::from_mode(0o440)).unwrap();
    for (credentials, warns) in [(folder.path(), false), (Path::new("/nowhere"), true)] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command
            .args(["check-config", "-c"])
            .arg(folder.path().join("node.toml"));
        let output = command.env("CREDENTIALS_DIRECTORY", credentials).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(said.contains("the group can read"), warns, "{said}");
    }
}

#[test]
fn wrong_settings_are_78_with_file_line_key_and_what_to_do() {
    let folder = site();
    let check = |code, words: &[&str]| fails(folder.path(), &["--config", "node.toml", "check-config"], code, words);
    let write = |file: &str, text: &str| fs::write(folder.path().join(file), text).expect("written");

    fails(
        folder.path(),
        &["check-config", "-c", "missing.toml"],
        78,
        &["missing.toml", "--config"],
    );
    write("node.toml", &NODE.replace("name", "nam"));
    check(78, &["node.toml:4:1: tap: unknown field `nam`", "correct the name"]);
    write("node.toml", NODE);
    write("cluster.toml", &CLUSTER.replace("tcp/7", "tcp/x"));
    check(78, &["cluster.toml:14:11: network.forward", "\"tcp/x\""]);
    write("cluster.toml", CLUSTER);
    let key = folder.path().join("cluster.key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).expect("our own file");
    check(78, &["cluster.key", "every user", "chmod 600"]);
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("our own file");
    write("node.toml", &format!("{NODE}[hooks]\nevicted = \"page-me\"\n"));
    check(78, &["page-me", "No such file", "[hooks]"]);
    fails(
        folder.path(),
        &["run", "--config", "node.toml"],
        78,
        &["page-me", "[hooks]"],
    );
    write("page-me", "#!/bin/sh\n");
    check(78, &["page-me", "cannot be executed"]);
    write("node.toml", NODE);
    fs::remove_file(folder.path().join("guest.elf")).expect("there");
    check(78, &["guest.elf", "guest.firmware"]);
}

#[test]
fn good_settings_are_printed_with_defaults_and_digest_but_no_secret() {
    let folder = site();
    let cluster = CLUSTER.replace("sqlite:door.db", "postgresql://door:secret@db/door");
    fs::write(folder.path().join("cluster.toml"), cluster).expect("written");
    let text = prints(folder.path(), &["check-config", "--config", "node.toml"]);
    for word in [
        "lease_ms = 1000",
        "egress = \"ingress-owner\"",
        "forward = [\"tcp/7\"]",
        "\n# digest ",
        "door:***@db",
    ] {
        assert!(text.contains(word), "{text} holds {word:?}");
    }
    assert!(!text.contains("secret"));
    text.parse::<toml::Table>().expect("it is TOML");
}

#[test]
fn a_key_is_never_overwritten() {
    let folder = site();
    let before = fs::read(folder.path().join("cluster.key")).expect("there");
    fails(
        folder.path(),
        &["key", "new", "cluster.key"],
        75,
        &["cluster.key", "new file"],
    );
    assert_eq!(fs::read(folder.path().join("cluster.key")).expect("there"), before);
}

#[test]
fn a_node_s_key_is_made_once_and_its_public_half_is_printed() {
    let folder = site();
    let line = prints(folder.path(), &["key", "node", "node.key"]);
    assert!(line.starts_with("key = \"") && line.len() == 73, "{line}");
    assert_eq!(prints(folder.path(), &["key", "node", "node.key"]), line);
    let cluster = fs::read_to_string(folder.path().join("cluster.toml")).expect("there");
    fs::write(
        folder.path().join("cluster.toml"),
        cluster.replace("peer =", &format!("{line}peer =")),
    )
    .expect("written");
    let checks = ["check-config", "--config", "node.toml"];
    fails(folder.path(), &checks, 78, &["key_file", "quorate key node"]);
}

#[test]
fn without_a_node_the_admin_commands_are_75() {
    let folder = site();
    for command in [
        &["status"][..],
        &["console"],
        &["digest"],
        &["capture", "x.pcapng"],
        &["reset"],
        &["guest", "shutdown"],
        &["node", "list"],
        &["node", "readmit", "b"],
    ] {
        let arguments = [command, &["--config", "node.toml"]].concat();
        fails(
            folder.path(),
            &arguments,
            75,
            &["admin.sock", "no node is running", "quorate run"],
        );
    }
    for (command, advice) in [
        (&["status"][..], "--from-database"),
        (&["node", "list"], "--from-database"),
        (&["node", "undrain"], "systemctl start"),
    ] {
        let arguments = [command, &["--config", "node.toml"]].concat();
        fails(folder.path(), &arguments, 75, &[advice]);
    }
    assert!(!folder.path().join("x.pcapng").exists());
}

#[test]
fn the_log_is_made_shown_and_verified() {
    let folder = site();
    let config = ["--config", "node.toml"];
    let run = |command: &[&str]| prints(folder.path(), &[command, &config].concat());
    fails(
        folder.path(),
        &[&["log", "tail"], &config[..]].concat(),
        78,
        &["quorate db migrate"],
    );
    assert!(run(&["db", "migrate"]).contains("from version 0 to"));
    assert!(run(&["db", "migrate"]).contains("already"));

    let url = format!("sqlite:{}", folder.path().join("door.db").display());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        migrate(&url, TIMEOUT).await.expect("migrated");
        let log = open(&url, "door", TIMEOUT, Missing::Create).await.expect("open");
        let genesis = Entry::genesis([1; 32], AgreedTime(5_000));
        log.genesis(genesis.to_row()).await.expect("stored");
        let keys = Config::at_start(&folder.path().join("node.toml")).expect("settings");
        let keys = keys.keys(genesis.chain.0).expect("the cluster's key");
        let mut last = genesis;
        for id in 1..=20 {
            let grant = Grant {
                ticks: 100,
                until: AgreedTime(5_000 + 1_000 * id),
            };
            last = Entry::after(&last, Term(1), u128::from(id), vec![], grant);
            keys.sign_entry(&mut last, vec![]);
            let appended = if id == 1 {
                log.barrier(last.to_row()).await
            } else {
                log.append(last.to_row()).await
            };
            appended.expect("appended");
        }
    });

    let tail = run(&["log", "tail", "-n", "3"]);
    let indexes: Vec<&str> = tail.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(indexes, ["18", "19", "20"], "{tail}");
    assert_eq!(run(&["log", "tail", "-n", "100"]).lines().count(), 21);
    let json: serde_json::Value = serde_json::from_str(&run(&["log", "show", "7", "--json"])).expect("JSON");
    assert_eq!((&json["index"], &json["grant_us"]), (&7.into(), &1.into()));
    fails(
        folder.path(),
        &[&["log", "show", "21"], &config[..]].concat(),
        65,
        &["no entry 21", "last one is 20"],
    );
    assert!(run(&["log", "verify"]).contains("21 entries"));
    assert!(run(&["db", "check", "--json"]).contains("\"damage\":null"));
    assert!(prints(folder.path(), &["log", "verify", "--store", &url, "--machine", "door"]).contains("21 entries"));

    // Only who says so loses a machine.
    fails(
        folder.path(),
        &[&["db", "remove", "door"], &config[..]].concat(),
        64,
        &["nothing was removed", "--yes"],
    );
    assert!(run(&["log", "verify"]).contains("21 entries"));

    // Somebody who can write to the database adds an entry.
    let forged = runtime.block_on(async {
        let log = open(&url, "door", TIMEOUT, Missing::Refuse).await.expect("open");
        let last = log.tail(Index(20), 1).await.expect("read");
        let last = Entry::decode(&last[0]).expect("an entry");
        let forged = Entry::after(&last, Term(1), 99, vec![], last.grant);
        log.append(forged.to_row()).await
    });
    assert_eq!(forged, Ok(Appended::Committed));
    fails(
        folder.path(),
        &[&["log", "verify"], &config[..]].concat(),
        65,
        &["entry 21", "not signed"],
    );

    assert_eq!(run(&["db", "remove", "door", "--yes"]), "removed: door\n");
    fails(
        folder.path(),
        &[&["log", "tail"], &config[..]].concat(),
        78,
        &["no machine \"door\""],
    );
}

/// A process that may use 2 GiB, and a guest that wants 4.
#[test]
fn a_host_without_memory_is_75() {
    let folder = site();
    let mut kernel = vec![0; 4096];
    kernel[16..24].copy_from_slice(&4096_u64.to_le_bytes()); // image_size
    kernel[24] = 0xa; // pages of 4 KiB, anywhere in memory
    kernel[0x38..0x3c].copy_from_slice(b"ARM\x64");
    fs::write(folder.path().join("vmlinuz"), kernel).expect("written");
    let guest = "board = \"virt-arm64\"\nkernel = \"vmlinuz\"\nram_mb = 4096\n";
    let settings = CLUSTER.replace("board = \"mps2-an385\"\nfirmware = \"guest.elf\"\n", guest);
    fs::write(folder.path().join("cluster.toml"), settings).expect("written");
    let command = "ulimit -v 2097152; exec \"$0\" boot --cluster cluster.toml --until x booted";
    let output = Command::new("sh")
        .args(["-c", command, env!("CARGO_BIN_EXE_quorate")])
        .current_dir(folder.path())
        .output()
        .expect("a shell");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(75), "{stderr}");
    assert!(
        stderr.contains("MiB of memory") && stderr.contains("guest.ram_mb"),
        "{stderr}"
    );
}

#[test]
fn a_database_that_is_away_is_69() {
    let folder = site();
    let store = [
        "--store",
        "postgresql://u@127.0.0.1:1/db",
        "--machine",
        "door",
        "--timeout",
        "0.2",
    ];
    fails(
        folder.path(),
        &[&["log", "tail"], &store[..]].concat(),
        69,
        &[
            "with the built-in store, run `quorate check`",
            "the database is running",
        ],
    );
}
