//! Space runs out: for a log that no checkpoint shortens, and for backups.

use std::net::TcpStream;
use std::time::Duration;

use harness::lab::{Lab, Setup, StoreKind, guest};
use harness::shell::sh;

use harness::bulk;

#[test]
fn unknown_sources_are_refused_before_the_database_is_full() {
    let Some(lab) = Lab::start(&Setup {
        cluster_extra: "\n[checkpoint]\nevery_s = 0\nlog_max_mb = 2\n",
        ..Setup::on(StoreKind::Sqlite)
    }) else {
        return;
    };
    let entry = lab.cluster.router.route().node.unwrap();
    let (_, checked) = lab.says(entry, &["check"]);
    assert!(checked.contains("remove `every_s = 0`"), "{checked}");
    let conversation = lab.converse();
    bulk::echo(guest(7), &bulk::payload(3_000_000)).unwrap();
    lab.wait("strangers to be refused", || {
        lab.log(entry).contains("refusing new clients")
    });
    let unknown_source = TcpStream::connect_timeout(&guest(7), Duration::from_secs(2));
    assert!(unknown_source.is_err(), "{unknown_source:?}");
    lab.assert_survived(conversation);
}

#[test]
fn a_backup_makes_room_on_a_full_disk_and_keeps_the_only_one() {
    let Some(lab) = Lab::start(&Setup {
        nodes: 1,
        cluster_extra: "[checkpoint]\nevery_s = 3\n",
        ..Setup::default()
    }) else {
        return;
    };
    let disk = tempfile::tempdir().unwrap();
    let path = disk.path().to_str().unwrap();
    sh(&format!("mount -t tmpfs -o size=16m backups {path}"));
    let count = || lab.prints(0, &["backup", "verify", path]).matches("sound").count();
    let backs_up = |keep| lab.says(0, &["backup", path, "--keep", keep]).0 == 0;
    // A backup has the journal since the last checkpoint.
    lab.wait("a large backup", || {
        bulk::echo(guest(7), &bulk::payload(600_000)).unwrap();
        assert!(backs_up("99"));
        let usage = nix::sys::statvfs::statvfs(path).unwrap();
        (usage.blocks() - usage.blocks_free()) * usage.fragment_size() > 600_000
    });
    lab.wait_for_checkpoints(2);
    assert!(backs_up("99"));
    let (before, fill) = (count(), || {
        sh(&format!("cat /dev/zero >>{path}/other 2>/dev/null || true"))
    });
    fill();
    assert!(!backs_up("99") && count() == before);
    assert!(backs_up("1") && count() == 1);
    fill();
    assert!(!backs_up("1") && count() == 1);
    sh(&format!("umount {path}"));
}
