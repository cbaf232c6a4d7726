//! What the program says when it cannot, and with which exit code.

use std::fs;
use std::process::Command;

use crate::debugger::arm64_program;
use crate::site::{Site, Store};

fn edit(site: &Site, file: &str, from: &str, to: &str) {
    let path = site.path(file);
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains(from));
    fs::write(path, text.replace(from, to)).unwrap();
}

fn sql(site: &Site, statement: &str) {
    let database = rusqlite::Connection::open(site.path("door.db")).unwrap();
    database.execute_batch(statement).unwrap();
}

#[test]
fn every_failure_has_its_words_and_its_code() {
    let Some(site) = Site::conversation(Store::Sqlite) else {
        return;
    };
    let last = site.entries.len() - 1;
    let beyond = (last + 1).to_string();
    for (arguments, code, words) in [
        (
            &["--to", "soon"][..],
            64,
            &["\"soon\" is not a point in time", "2026-11-28T07:00:00Z", "-10s"][..],
        ),
        (&["--memory", "12"], 64, &["ADDRESS:LENGTH"]),
        (
            &["--memory", "0x90000000:4"],
            64,
            &["no memory at 0x90000000 for 4 bytes", "0x20000000 to "],
        ),
        (&["--disk", "0", "--out", "disk.img"], 64, &["no disk 0"]),
        (&["--disk", "0"], 64, &["--out"]),
        (&["--out", "x"], 64, &["needs something to write"]),
        (&["--times"], 64, &["--console"]),
        (&["--store", "sqlite:x"], 64, &["--fork"]),
        (&["--fork", "What If"], 64, &["a-z, 0-9 and -"]),
        (&["--gdb", "70000"], 64, &["70000"]),
        (
            &["--to", &beyond],
            65,
            &[
                &format!("no entry {beyond}: its last one is {last}"),
                "earlier point in time",
            ],
        ),
        (
            &["--to", "2026-11-28T06:59:59Z"],
            65,
            &[
                "2026-11-28T06:59:59",
                "starts with entry 0, at 2026-11-28T07:00:00",
                "later point in time",
            ],
        ),
        (&["--to", "-1day"], 65, &["2026-11-27T07:00", "later point in time"]),
        (&["--capture", "cluster.toml"], 75, &["cluster.toml", "new file"]),
        (
            &["--memory", "0x20000000:4", "--out", "no/such/folder"],
            75,
            &["no/such/folder", "new file"],
        ),
    ] {
        site.fails(arguments, code, words);
    }
    assert!(!site.path("disk.img").exists());

    edit(&site, "cluster.toml", "tcp/1-65535", "tcp/1-65534");
    site.fails(&[], 78, &["the log was created with different settings"]);
    edit(&site, "cluster.toml", "tcp/1-65534", "tcp/1-65535");
    edit(&site, "cluster.toml", "machine = \"door\"", "machine = \"window\"");
    site.fails(&[], 78, &["no machine \"window\"; there are: door"]);
    edit(&site, "cluster.toml", "machine = \"window\"", "machine = \"door\"");
    edit(&site, "cluster.toml", "sqlite:door.db", "postgresql://u@127.0.0.1:1/db");
    site.fails(&["--timeout", "0.2"], 69, &["the database is not available"]);
    edit(&site, "cluster.toml", "postgresql://u@127.0.0.1:1/db", "sqlite:door.db");
    site.replay(&[]);
}

#[test]
fn a_damaged_log_is_told_and_nothing_is_left_behind() {
    let Some(site) = Site::conversation(Store::Sqlite) else {
        return;
    };
    sql(&site, "UPDATE log SET entry = zeroblob(60) WHERE pos = 20");
    site.fails(
        &["--capture", "x.pcapng"],
        65,
        &["entry 20 is damaged: not an entry", "quorate log verify"],
    );
    assert!(!site.path("x.pcapng").exists(), "half a capture is of no use");
    site.replay(&["--to", "19", "--capture", "x.pcapng"]);
    sql(&site, "DELETE FROM log WHERE pos = 20");
    site.fails(&[], 65, &["entry 20 is damaged: it is missing"]);
    sql(&site, "DELETE FROM log WHERE pos < 20");
    site.fails(&["--to", "5"], 65, &["entry 1 is damaged: it is missing"]);
    sql(&site, "DELETE FROM log");
    site.fails(&[], 78, &["empty"]);
}

/// What the guest writes has no room on this host: the program ends at once, and says why. (A limit of the process stands for a full
/// disk.)
#[test]
fn a_host_without_room_for_the_disk_ends_the_program() {
    let folder = tempfile::tempdir().unwrap();
    let Some((image, _)) = arm64_program("fill", folder.path()) else {
        return;
    };
    let disk = folder.path().join("disk");
    fs::File::create(&disk).unwrap().set_len(128 << 20).unwrap();
    let Some(site) = Site::arm64(&image, &disk, 1) else {
        return;
    };
    let boot = |limit: &str| {
        let program = env!("CARGO_BIN_EXE_quorate");
        let boot = "boot --cluster cluster.toml --until blocks= --rest-s 0 --quiet";
        Command::new("sh")
            .args([
                "-c",
                &format!("trap '' XFSZ; {limit} exec {program} {boot} booted{}", limit.len()),
            ])
            .current_dir(site.folder.path())
            .env("TMPDIR", folder.path())
            .output()
            .unwrap()
    };
    let output = boot("ulimit -f 2048;");
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(75), "{stderr}");
    for word in [
        folder.path().to_str().unwrap(),
        "cannot be stored",
        "this process exits",
    ] {
        assert!(stderr.contains(word), "{stderr:?} holds {word:?}");
    }
    let output = boot("");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
