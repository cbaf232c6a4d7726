//! Stopped PCs of release 0.1.0, whose engine computed other states, on hosts that lack its program.
//!
//! Both guests (`guests/pages.c`) got "ab" before their newest checkpoint, and "c" after it. After that, `asked` also got a frame.

use std::fs;
use std::net::UdpSocket;
use std::path::Path;

use harness::lab::guests::built_with;

use crate::FOLDER;
use crate::record::{build_rom, write_machine};
use crate::site::{Database, PROGRAM, Site, tool};

const RELEASE: &str = "d552e9f";
const ARCHIVE: &str = "pcs.tar.gz";
const GUEST: &str = "board = \"pc-x86-64\"\nram_mb = 64\nfirmware = \"pc.rom\"";

fn stopped_pcs() -> Option<Site> {
    let site = Site::empty(Path::new(PROGRAM), Database::Sqlite)?;
    site.unpack(&format!("{RELEASE}/{ARCHIVE}"));
    site.age_heartbeats();
    site.ends("quiet", "db migrate", 0);
    Some(site)
}

#[test]
fn a_pc_that_has_answered_no_frame_goes_on_and_gets_this_version() {
    let Some(site) = stopped_pcs() else { return };
    let mut nodes = site.start("quiet");
    let log = fs::read_to_string(site.path("quiet-a.log")).unwrap();
    assert!(log.contains("may compute a different state"), "{log}");
    nodes.type_in(b'x', "4 abcx");
    nodes.restart_last(); // beside nodes that have gone on, and perhaps from the same checkpoint
    nodes.checkpoint(); // a shadow run from the older one would meet the votes of the former engine
    nodes.record_version();
    nodes.type_in(b'y', "5 abcxy");
}

#[test]
fn only_the_old_program_executes_frames_that_it_has_answered() {
    let Some(site) = stopped_pcs() else { return };
    let entries = || site.sql("SELECT CAST(count(*) AS TEXT) FROM log");
    let before = entries();
    let refusal = site.ends("asked", "run", 78);
    assert!(
        refusal.contains("could lose requests that it has answered"),
        "{refusal}"
    );
    assert_eq!(entries(), before, "the old program finds the log as it left it");
}

#[test]
#[ignore = "records a released program"]
fn record() {
    let program = built_with("tests/released/program", &[RELEASE, "debug"]);
    let site = Site::empty(&program, Database::Sqlite).unwrap();
    for line in [
        "ip address add 198.51.100.1/24 dev vm-a",
        "ip route add 203.0.113.10 dev vm-a",
    ] {
        tool(site.folder.path(), line);
    }
    for machine in ["quiet", "asked"] {
        write_machine(&site, machine, GUEST);
        site.edit(&format!("{machine}/cluster.toml"), "tcp/80", "udp/7");
        site.edit(&format!("{machine}/cluster.toml"), "every_s = 1", "every_s = 10");
        build_rom(&site.path(machine), "pages.c");
        site.ends(machine, "db migrate", 0);
        let mut nodes = site.start(machine);
        nodes.type_in(b'a', "1 a");
        nodes.type_in(b'b', "2 ab");
        nodes.checkpoint();
        nodes.type_in(b'c', "3 abc");
        if machine == "asked" {
            let client = UdpSocket::bind("198.51.100.1:0").unwrap();
            client.send_to(b"a request", "203.0.113.10:7").unwrap();
            nodes.wait_for("the frame", |status| status["edge"]["frames_in"].as_u64() > Some(0));
        }
        let end = nodes.wait_for("a status", |_| true)["committed"].as_u64();
        nodes.wait_for("a vote", |status| {
            let vote = &status["nodes"][2]["digest"];
            vote["verdict"] == "agrees" && vote["index"].as_u64() > end
        });
    }
    site.sql("VACUUM");
    tool(
        site.folder.path(),
        "tar -czf archive --exclude=admin.sock* quiet asked machines.db",
    );
    fs::copy(site.path("archive"), format!("{FOLDER}/{RELEASE}/{ARCHIVE}")).unwrap();
}
