//! Machines that the latest release runs come to this program, and go back.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::checkpoints::{assert_unbroken, goes_on};
use harness::lab::busy::BusyGuest;
use harness::lab::guests::{built_with, directory_client, in_default_guest};
use harness::lab::{GuestKind, LATEST_RELEASE, Lab, Setup, python};

const LATEST: &str = "0.5.0";
const NEW: &str = env!("CARGO_PKG_VERSION");

/// Three nodes of the release, and beside its program this one, as their packages install them.
fn start_release(setup: Setup) -> Option<(Lab, tempfile::TempDir)> {
    setup.guest.settings(); // builds it while this thread still reaches the packages
    let versions = tempfile::tempdir().unwrap();
    install(
        versions.path(),
        LATEST,
        &built_with("tests/released/program", &[LATEST_RELEASE]),
    );
    install(versions.path(), NEW, Path::new(env!("CARGO_BIN_EXE_quorate")));
    let command = versions.path().join("quorate");
    symlink(format!("{LATEST}/quorate"), &command).unwrap();
    let program = Some(command.clone());
    let lab = Lab::start(&Setup { program, ..setup })?;
    fs::remove_file(&command).unwrap();
    symlink(format!("{NEW}/quorate"), &command).unwrap();
    Some((lab, versions))
}

fn install(versions: &Path, version: &str, program: &Path) {
    let mut copy = Command::new("install");
    let done = copy.arg("-D").arg(program).arg(versions.join(version).join("quorate"));
    assert!(done.status().unwrap().success());
}

fn all_run(lab: &Lab, version: &str) {
    let runs = |index| (lab.cluster.status(index)).is_some_and(|it| it.version.starts_with(&format!("{version}+")));
    lab.wait(version, || (0..3).all(runs));
    lab.wait_ready();
}

fn upgrade(lab: &Lab, version: &str) {
    let tried = lab.prints(0, &["upgrade", "--try", version, "--wait", "600"]);
    assert_eq!(tried.matches("equal digests").count(), 3, "{tried}");
    lab.prints(0, &["upgrade", version, "--wait", "600"]);
    all_run(lab, version);
}

/// The store's members stay of the release until their hosts restart, so both versions work together meanwhile.
fn upgrade_and_restart_hosts(lab: &mut Lab, client_goes_on: impl Fn(&Lab)) {
    all_run(lab, LATEST);
    client_goes_on(lab);
    lab.wait_for_checkpoint();
    upgrade(lab, NEW);
    for host in 0..3 {
        client_goes_on(lab);
        lab.power_off(host);
        client_goes_on(lab);
        lab.power_on(host);
        lab.cluster.wait_members().unwrap();
        all_run(lab, NEW);
    }
    lab.assert_digests_equal();
    lab.prints(2, &["log", "verify"]);
}

#[test]
#[ignore = "builds the release: make test-all"]
fn three_hosts_of_the_latest_release_are_upgraded_and_rolled_back_under_a_connection() {
    let setup = Setup {
        guest: GuestKind::Freertos,
        guest_extra: "",
        ..Setup::default_installation()
    };
    let Some((mut lab, versions)) = start_release(setup) else {
        return;
    };
    let conversation = lab.converse();
    upgrade_and_restart_hosts(&mut lab, |lab| lab.goes_on(&conversation));
    upgrade(&lab, LATEST);
    lab.goes_on(&conversation);

    // On a host that lacks the release, this program runs beside it.
    fs::remove_dir_all(versions.path().join(LATEST)).unwrap();
    lab.power_off(2);
    lab.power_on(2);
    lab.wait_ready();
    assert!(lab.cluster.status(2).unwrap().version.starts_with(NEW));
    lab.wait("the release to read its measurements", || {
        let status: serde_json::Value = serde_json::from_str(&lab.prints(0, &["status", "--json"])).unwrap();
        status["hosts"].as_array().is_some_and(|it| it.len() == 3)
    });
    lab.goes_on(&conversation);
    (0..3).for_each(|host| assert!(!lab.log(host).contains("protocol error"), "{}", lab.log(host)));
    lab.assert_survived(conversation);
}

#[test]
#[ignore = "builds the release: make test-all"]
fn the_default_installation_of_the_latest_release_is_upgraded_and_rolled_back_under_a_connection() {
    python();
    let Some((mut lab, _versions)) = start_release(Setup::default_installation()) else {
        return;
    };
    let client = directory_client(&lab.guest(389).ip().to_string());
    upgrade_and_restart_hosts(&mut lab, |lab| goes_on(lab, &client, 20));
    upgrade(&lab, LATEST);
    goes_on(&lab, &client, 20);
    lab.wait_for_checkpoint();
    lab.power_off(1);
    lab.power_on(1);
    lab.wait_ready();
    lab.assert_digests_equal();
    let (acknowledged, found) = assert_unbroken(&client.finish());
    assert_eq!(found, Some(acknowledged), "every acknowledged write is there");
    crate::open_grants::assert_replay_has_digest(&lab);
}

/// Each version's shadow process follows a snapshot that the other takes, and the release's also meets votes on parts of the memory.
#[test]
#[ignore = "builds the release: make test-all"]
fn a_busy_guest_of_the_latest_release_is_upgraded_and_rolled_back() {
    let guest = BusyGuest::new(1024);
    let Some((lab, _versions)) = start_release(guest.setup(1)) else {
        return;
    };
    lab.install_loads();
    in_default_guest("load store 400 30000");
    for (version, snapshot) in [(NEW, "one"), (LATEST, "two")] {
        lab.wait_for_checkpoint();
        in_default_guest("sleep 4");
        lab.prints(0, &["upgrade", "--try", version, "--wait", "300"]);
        lab.prints(0, &["snapshot", "create", snapshot]);
        in_default_guest("sleep 4");
        lab.prints(0, &["upgrade", version, "--wait", "300"]);
        lab.wait_ready();
        assert!(lab.cluster.status(0).unwrap().version.starts_with(version));
    }
    assert!(!lab.log(0).contains("different state at the cutover"));
    lab.prints(0, &["log", "verify"]);
}
