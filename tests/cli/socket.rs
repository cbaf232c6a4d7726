//! The commands that ask a running node through its socket.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use quorate_node::admin::{AdminBackend, AdminServer, Authority, DigestAt, Feed, Readmitted, Refusal, Status};
use quorate_protocol::log::{Index, Order, Payload};

use crate::{fails, prints};

/// A node that echoes what is typed, in capitals.
struct Fake {
    status: Status,
    console: Feed,
    capture: Feed,
}

impl AdminBackend for Fake {
    async fn status(&self) -> Result<Status, Refusal> {
        Ok(self.status.clone().with_own_report())
    }

    async fn digest(&self, at: Option<Index>) -> Result<DigestAt, Refusal> {
        match at {
            None => Ok(DigestAt {
                index: 8,
                digest: "ab".repeat(32),
            }),
            Some(_) => Err(Refusal("not known".to_owned())),
        }
    }

    async fn operators(&self) -> Result<Authority, Refusal> {
        let (operators, anchor) = (Vec::new(), None);
        Ok(Authority {
            operators,
            anchor,
            web: None,
        })
    }

    async fn offer(&self, payload: Payload) -> Result<(), Refusal> {
        if let Payload::Serial { bytes, .. } = payload {
            self.console.publish(bytes.to_ascii_uppercase());
        }
        Ok(())
    }

    async fn drain(&self, back_after: Option<Duration>, force: bool) -> Result<(), Refusal> {
        match (back_after, force) {
            (None, false) => Err(Refusal("no other node serves".to_owned())),
            _ => Ok(()),
        }
    }

    async fn undrain(&self) -> Result<(), Refusal> {
        Ok(())
    }

    async fn readmit(&self, node: String, _: Option<Box<Order>>) -> Result<Readmitted, Refusal> {
        Ok(Readmitted {
            node,
            index: 9,
            term: 2,
        })
    }

    fn console(&self) -> &Feed {
        &self.console
    }

    fn capture(&self) -> &Feed {
        &self.capture
    }
}

const STATUS: &str = r#"{"machine":"door","node":"a","version":"1",
"upgrade":{"version":"1","process":"running","pid":7,"trial":null},"uptime_ms":1,"started_after":1,"role":"sequencer","sequencer":"a",
"term":2,"readiness":"catching-up","service":"in","committed":9,"applied":8,"agreed_time_ns":5,"lag_ms":3,"activity":"busy","crash":null,
"pending_inputs":0,"append_p50_us":700,"append_p99_us":900,"append_depth":16,"write_us":20400,"longest_entry_us":21000,"captures":{"pause_p50_us":0,"pause_max_us":0,"stored":0,"stored_blocks":0,"stored_ms":0},"statements":10,"inputs":3,"log_bytes":70,"executed":1000000,
"edge":{"frames_in":1,"frames_out":2,"repeated":0,"left_to_others":4,"withheld":0,"dropped":{"malformed":3},"drops":{"malformed":3}},
"peers":[{"node":"b","link_up":false,"readiness":null,"applied":null,"known":null,"write_us":null,
"traffic":{"round_trip_us":null,"bytes_out":0,"bytes_in":0,"bytes_out_per_s":0,"bytes_in_per_s":0}}],
"operators":[],"disks":[],"ignored":0,"links":{"messages_out":0,"messages_in":0,"links_up":0,"links_silent":0,"links_overflowed":0,"links_garbled":0,
"links_replaced":0,"connections_refused":0,"handshakes_failed":0,"handshakes_timed_out":0,"nodes_refused":0,
"messages_too_long":0,"datagrams_refused":0},"nodes":[
{"node":"a","state":"catching-up","role":"sequencer","applied":8,"lag_entries":1,"lag_ms":3,
"digest":{"verdict":"agrees","index":7},"carrier":false,"heartbeat_age_ms":20,"heard_age_ms":null,"version":"1"},
{"node":"b","state":"lost-link","role":null,"applied":5,"lag_entries":4,"lag_ms":null,"digest":{"verdict":"none"},
"carrier":null,"heartbeat_age_ms":900,"heard_age_ms":1200,"version":"1"},
{"node":"c","state":"evicted","role":null,"applied":5,"lag_entries":4,"lag_ms":null,"digest":{"verdict":"differs","index":4},
"carrier":null,"heartbeat_age_ms":90000,"heard_age_ms":null,"version":"1"}],
"checkpoint":{"index":6,"age_ms":4500},"checkpoints":null,"behind":null,"copy_fault":null,
"evicted":[{"node":"c","index":4}],"split":null,"stopped":null,"digest":null,"store":"sqlite:x","store_available":true}"#;

/// A directory in which a node with this `status` serves a.sock, as long as the runtime lives.
fn serve(status: Status) -> (tempfile::TempDir, tokio::runtime::Runtime) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("a.sock");
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let fake = Arc::new(Fake {
        status,
        console: Feed::console(),
        capture: Feed::new(&b"header"[..], 0),
    });
    fake.console.publish(&b"boot\n"[..]);
    let server = runtime.block_on(async { AdminServer::bind(&path) }).expect("free");
    runtime.spawn(server.serve(fake, std::future::pending()));
    (folder, runtime)
}

/// That of a node that `runs` one version, for a machine whose log names the version `logged`.
fn status_of(runs: &str, logged: &str) -> Status {
    let mut status: Status = serde_json::from_str(STATUS).expect("a status");
    (status.version, status.upgrade.version) = (runs.to_owned(), Some(logged.parse().expect("a version")));
    status
}

#[test]
fn no_machine_goes_back_before_the_oldest_live_release() {
    let (folder, _runtime) = serve(status_of("0.5.0+x86_64.aa", "0.5.0"));
    for command in [&["upgrade", "0.4.0"][..], &["upgrade", "--try", "0.1.0"]] {
        let arguments = [command, &["--socket", "a.sock"]].concat();
        fails(
            folder.path(),
            &arguments,
            65,
            &["is too old", "choose version 0.5.0 or a later one"],
        );
    }
}

#[test]
fn a_node_that_runs_an_old_program_is_neither_upgraded_nor_changed() {
    let (folder, _runtime) = serve(status_of("0.4.0+x86_64.aa", "0.4.0"));
    let advice = [
        "node a runs version 0.4.0,",
        "with the program of version 0.5.0",
        "remove /usr/lib/quorate/0.4.0 on each host",
    ];
    for command in [&["upgrade"][..], &["upgrade", "--try"], &["node", "remove", "c"]] {
        fails(folder.path(), &[command, &["--socket", "a.sock"]].concat(), 78, &advice);
    }
    let cancelled = prints(folder.path(), &["upgrade", "--cancel", "--socket", "a.sock"]);
    assert_eq!(cancelled, "no shadow run is in progress now\n");
}

#[test]
fn the_version_in_the_log_is_no_obstacle_to_an_upgrade() {
    let (folder, _runtime) = serve(status_of("0.5.0+x86_64.aa", "0.4.0"));
    // This node takes the order, and never begins the shadow run.
    let arguments = ["upgrade", "--try", "0.5.0", "--wait", "0.1", "--socket", "a.sock"];
    fails(folder.path(), &arguments, 75, &["the shadow run continues"]);
}

#[test]
fn a_running_node_is_asked_through_its_socket() {
    let (folder, _runtime) = serve(status_of("1", "1"));
    let run = |command: &[&str]| prints(folder.path(), &[command, &["--socket", "a.sock"]].concat());
    let mut json: serde_json::Value = serde_json::from_str(&run(&["status", "--json"])).expect("JSON");
    let tolerance = json.as_object_mut().and_then(|keys| keys.remove("tolerance"));
    assert_eq!(tolerance.expect("a verdict")["spare_hosts"], -1, "no node is ready");
    assert_eq!(json, serde_json::from_str::<serde_json::Value>(STATUS).expect("JSON"));
    let table = run(&["status"]).split_whitespace().collect::<Vec<_>>().join(" ");
    for word in [
        "role sequencer in term 2 (sequencer: a)",
        "readiness not ready, because it is catching up",
        "3 malformed",
        "up to 16 at once",
        "writes in 20.4 ms",
        "b: link down",
        "6, 4 s old",
        "c: its state diverged at entry 4",
        "agrees at 7",
        "lost (link)",
        "900 ms ago",
    ] {
        assert!(table.contains(word), "{table} holds {word:?}");
    }
    let above_rows = &table[..table.find(" machine ").unwrap()];
    assert!(above_rows.contains("no node is ready"), "no outage at the top: {table}");
    assert_eq!(run(&["digest"]), format!("8 {}\n", "ab".repeat(32)));
    fails(
        folder.path(),
        &["digest", "--at", "3", "--socket", "a.sock"],
        75,
        &["not known"],
    );
    assert_eq!(run(&["reset"]) + &run(&["guest", "shutdown"]), "");
    assert!(!table.contains('\u{1b}'), "no colour where there is no terminal");
    assert_eq!(run(&["node", "list"]).lines().count(), 4);
    let listed: serde_json::Value = serde_json::from_str(&run(&["node", "list", "--json"])).expect("JSON");
    assert_eq!(listed, json["nodes"]);
    assert_eq!(
        run(&["node", "readmit", "c"]),
        "c is readmitted by entry 9 of term 2; start it again\n"
    );
    for (name, code, word) in [
        ("z", 64, "use one of a, b, c"),
        ("b", 65, "b is not evicted: lost (link)"),
    ] {
        fails(
            folder.path(),
            &["node", "readmit", name, "--socket", "a.sock"],
            code,
            &[word],
        );
    }
    assert_eq!(run(&["capture", "--duration", "0.1", "-"]), "header");
    run(&["capture", "--duration", "0.1", "x.pcapng"]);
    assert_eq!(fs::read(folder.path().join("x.pcapng")).expect("written"), b"header");

    let mut console = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["console", "--socket", "a.sock", "--timeout", "0.3"])
        .current_dir(folder.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the program starts");
    console.stdin.take().expect("piped").write_all(b"help\n").expect("read");
    let output = console.wait_with_output().expect("it ends after its timeout");
    assert_eq!(
        (output.status.code(), output.stdout),
        (Some(0), b"boot\nHELP\n".to_vec())
    );
}
