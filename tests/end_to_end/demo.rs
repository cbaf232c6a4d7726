//! `quorate demo` as a user runs it.

mod installed;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use harness::lab::TIMEOUT;
use harness::skip;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Starts the demo, whose files go to `directory`. `None`: it cannot run here (said so).
pub fn start(directory: &Path, arguments: &[&str]) -> Option<Child> {
    if !nix::unistd::geteuid().is_root() {
        skip("network namespaces need root");
        return None;
    }
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.arg("demo").args(arguments);
    command
        .env("TMPDIR", directory)
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    Some(command.spawn().unwrap())
}

#[test]
fn with_the_built_in_store_the_host_of_both_leaders_loses_its_power() {
    let directory = tempfile::tempdir().unwrap();
    let Some(child) = start(directory.path(), &["--store", "etcd"]) else {
        return;
    };
    let output = child.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}");
    assert!(
        said.contains("loses its power (the sequencer, and etcd's leader)"),
        "{said}"
    );
    assert_eq!(directory.path().read_dir().unwrap().count(), 0, "its files are gone");
}

#[test]
fn it_prints_one_json_object_and_nothing_else() {
    let directory = tempfile::tempdir().unwrap();
    let Some(child) = start(directory.path(), &["--json"]) else {
        return;
    };
    let output = child.wait_with_output().unwrap();
    let object: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(output.status.success(), "{object}");
    for (key, value) in [
        ("guest", "freertos".into()),
        ("nodes", 3.into()),
        ("killed", "sequencer".into()),
        ("same_connection", true.into()),
        ("bytes_lost", 0.into()),
        ("digests_equal", true.into()),
    ] as [(&str, serde_json::Value); 6]
    {
        assert_eq!(object[key], value, "{key} of {object}");
    }
    for key in ["longest_gap_ms", "append_p50_ms", "echo_p50_ms"] {
        assert!(
            object[key].as_f64().is_some_and(|value| value > 0.0),
            "{key} of {object}"
        );
    }
    assert_eq!(directory.path().read_dir().unwrap().count(), 0, "its files are gone");
}

#[test]
#[ignore = "boots Debian and compiles on three nodes: make test-all"]
fn the_office_works_on_and_grows() {
    let directory = tempfile::tempdir().unwrap();
    let Some(child) = start(directory.path(), &["--guest", "office", "--json"]) else {
        return;
    };
    let output = child.wait_with_output().unwrap();
    let object: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(output.status.success() && object["held"] == true, "{object}");
    assert!(
        object["killed"] == "sequencer" && object["compiles"][1]["cpus"] == 2,
        "{object}"
    );
}

/// The program that attacks, which cargo puts beside this package's own.
fn intruder() -> Option<PathBuf> {
    let program = Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("examples/intruder");
    program.is_file().then_some(program)
}

#[test]
fn a_node_that_was_taken_over_is_put_out_and_the_doors_go_on() {
    let Some(program) = intruder() else {
        return skip("the intruder is not built (cargo build --profile=quick --example intruder)");
    };
    let directory = tempfile::tempdir().unwrap();
    let arguments = ["--json", "--guest", "door", "--intruder", program.to_str().unwrap()];
    let Some(child) = start(directory.path(), &arguments) else {
        return;
    };
    let output = child.wait_with_output().unwrap();
    let object: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    eprintln!("{object:#}");
    assert!(output.status.success());
    assert_eq!(object["opened_without_badge"], 0);
    assert!(
        object["forged_badges_refused"].as_u64() > Some(0),
        "it spoke for control points"
    );
    for key in ["evicted", "stays_out", "digests_equal", "held"] {
        assert_eq!(object[key], true, "{key}");
    }
    let tried = object["tried"].as_array().unwrap();
    assert!(tried.len() >= 10 && tried.iter().all(|tried| tried["believed"] == false));
    for door in object["doors"].as_array().unwrap() {
        assert!(door["served"][0].as_u64() > Some(0) && door["served"][2].as_u64() > Some(0));
    }
    assert_eq!(directory.path().read_dir().unwrap().count(), 0, "its files are gone");
}

#[test]
fn interrupted_it_leaves_no_process_and_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let Some(mut child) = start(directory.path(), &[]) else {
        return;
    };
    let start = Instant::now();
    while nodes_of(directory.path()) < 3 {
        assert!(start.elapsed() < TIMEOUT, "three nodes start");
        std::thread::sleep(Duration::from_millis(10));
    }
    kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), Signal::SIGINT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
    assert_eq!(nodes_of(directory.path()), 0);
    assert_eq!(directory.path().read_dir().unwrap().count(), 0, "its files are gone");
}

/// Processes that run a node with settings below `directory`.
fn nodes_of(directory: &Path) -> usize {
    let processes = std::fs::read_dir("/proc").unwrap().filter_map(Result::ok);
    let lines = processes.filter_map(|process| std::fs::read(process.path().join("cmdline")).ok());
    lines
        .filter(|line| {
            let line = String::from_utf8_lossy(line);
            line.contains("\0run\0") && line.contains(&*directory.to_string_lossy())
        })
        .count()
}
