//! Other people's systems, as they come, on clusters. `machine/tests/systems/systems` boots the distributions, and cuts them on the way.

use std::path::Path;
use std::time::Duration;

use harness::lab::{GuestKind, Lab, Setup, built, debian};
use harness::skip;
use quorate_demo::ssh;

use crate::demo::start;

/// `quorate demo --guest FILE` with further arguments; what it says of the guest, and the last line of the guest, which then waits.
fn boots(file: &Path, arguments: &[&str]) -> Option<(String, String)> {
    let directory = tempfile::tempdir().unwrap();
    let child = start(
        directory.path(),
        &[&["--json", "--guest", file.to_str().unwrap()], arguments].concat(),
    )?;
    let output = child.wait_with_output().unwrap();
    let object: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    eprintln!("{object}");
    assert!(output.status.success(), "{object}");
    assert!(object["console_bytes"].as_u64() > Some(0), "{object}");
    assert_eq!(object["killed"], "sequencer", "{object}");
    assert_eq!(
        (&object["held"], &object["digests_equal"]),
        (&true.into(), &true.into())
    );
    assert_eq!(object["digests"].as_array().map(Vec::len), Some(2));
    let text = |key: &str| object[key].as_str().unwrap().to_owned();
    assert_eq!(object["ended"], "idle", "{object}");
    Some((text("guest"), text("last_line")))
}

#[test]
fn micropython_boots_while_a_node_dies() {
    if let Some((guest, line)) = boots(&built("tests/guests/micropython/build"), &["--silence", "1"]) {
        assert!(guest.ends_with("a firmware for 32-bit ARM"), "{guest}");
        assert_eq!(line, ">>>");
    }
}

/// A slow host does this to a node of the demo.
#[test]
fn the_console_comes_from_a_node_that_saw_the_boot() {
    let Some(mut lab) = Lab::start(&Setup::default()) else {
        return;
    };
    let (late, early) = (0, lab.cluster.console_node(Some(0)).unwrap());
    // The log names a checkpoint before the database marks it as agreed, so only the one before the newest is certain.
    let newest = |lab: &Lab| lab.cluster.status(late)?.checkpoint.map(|it| it.index);
    let mut seen = Some(lab.cluster.status(early).unwrap().started_after);
    for _ in 0..2 {
        lab.wait("another checkpoint", || newest(&lab) > seen);
        seen = newest(&lab);
    }
    lab.restart(&[late]);
    let started_after = |index| lab.cluster.status(index).unwrap().started_after;
    assert!(started_after(late) > started_after(early));
    let third = 3 - early - late;
    assert_eq!(lab.cluster.console_node(Some(third)), Some(early));
}

#[test]
fn u_boot_boots_while_a_node_dies() {
    let file = Path::new("/usr/lib/u-boot/qemu_arm64/u-boot.bin");
    if !file.exists() {
        return skip("there is no U-Boot (Debian: u-boot-qemu)");
    }
    if let Some((guest, line)) = boots(file, &["--silence", "3"]) {
        assert!(guest.ends_with("U-Boot for arm64"), "{guest}");
        assert_eq!(line, "=>");
    }
}

#[test]
#[ignore = "make test-all"]
fn the_directory_on_a_pc_survives_two_hosts() {
    let directory = tempfile::tempdir().unwrap();
    let arguments = ["--json", "--guest", "ldap", "--board", "pc-x86-64", "--store", "etcd"];
    let Some(child) = start(directory.path(), &arguments) else {
        return;
    };
    let output = child.wait_with_output().unwrap();
    let object: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(output.status.success(), "{object}");
    assert!(object["acknowledged"].as_u64() > Some(0), "{object}");
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn a_cloud_image_learns_its_name_its_keys_and_its_files() {
    GuestKind::Cloud.settings(); // while there is a way to Debian's packages
    let setup = Setup {
        guest: GuestKind::Cloud,
        nodes: 2,
        ..Setup::default()
    };
    let Some(lab) = Lab::start(&setup) else {
        return skip("no cluster here");
    };
    let key = debian().ssh_key();
    let time_limit = Duration::from_secs(900);
    let mut said = String::new();
    let answers = || match ssh::run(&key, "hostname; cat /etc/greeting") {
        Ok(text) => {
            said = text;
            true
        }
        Err(_) => false,
    };
    lab.cluster
        .wait_for("cloud-init to let us in", time_limit, answers)
        .unwrap();
    assert_eq!(said, "door\nhello from the cluster");
    lab.assert_digests_equal();
}
