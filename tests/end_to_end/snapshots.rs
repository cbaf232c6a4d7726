//! Debian goes back to its snapshots, which outlive all nodes and their copies.

use std::path::Path;

use harness::lab::{Lab, Setup, debian};
use quorate_demo::ssh;
use quorate_node::admin::Client;

fn run(command: &str) -> String {
    ssh::run(&debian().ssh_key(), command).unwrap()
}

/// Writes `word` into memory and onto the disk.
fn write(word: &str) {
    run(&format!(
        "mkdir -p /run/t; mount -t tmpfs t /run/t; echo {word} >/run/t/word; echo {word} >/var/word; sync"
    ));
}

fn reverts(lab: &Lab, node: usize, word: &str) {
    lab.prints(node, &["snapshot", "revert", word]);
    lab.wait_answering();
    let found = run("echo 3 >/proc/sys/vm/drop_caches; cat /run/t/word /var/word");
    assert_eq!(found, format!("{word}\n{word}\n"));
    lab.assert_digests_equal();
}

/// Stops all nodes after a checkpoint. One of them loses its copy, and loads everything from the database.
fn restart_all(lab: &mut Lab) {
    lab.wait_for_checkpoint();
    for index in 0..3 {
        lab.cluster.kill_node(index);
    }
    let config = quorate_guest::settings::Config::at_start(&lab.cluster.node_directory(2).join("node.toml")).unwrap();
    std::fs::remove_dir_all(Path::new(&config.state_dir).join("test.copy")).unwrap();
    (0..3).for_each(|index| lab.cluster.start_node(index).unwrap());
    lab.wait_answering();
    assert!(lab.cluster.status(2).unwrap().started_after > 0);
}

#[test]
fn debian_goes_back_and_forth_between_its_snapshots() {
    let Some(mut lab) = Lab::start(&Setup::debian()) else {
        return;
    };
    for (node, word) in ["first", "second"].into_iter().enumerate() {
        write(word);
        lab.prints(node, &["snapshot", "create", word]);
    }
    lab.fails(1, &["snapshot", "create", "first"], 64, "already");
    lab.fails(1, &["snapshot", "revert", "third"], 64, "snapshot list");
    run("yes | head -c 200M >/run/t/ballast");
    std::thread::scope(|scope| {
        scope.spawn(|| lab.fails(0, &["snapshot", "create", "third"], 75, "deleted meanwhile"));
        let copied = || {
            Some(
                Client::connect(&lab.cluster.admin_socket(0))
                    .ok()?
                    .snapshots()
                    .ok()?
                    .get(2)?
                    .bytes,
            )
        };
        lab.wait("the copy to begin", || copied() > Some(48 << 20));
        lab.prints(0, &["snapshot", "delete", "third"]);
    });
    run("rm -rf /run/t/word /var/word /usr/bin; sync || true");
    reverts(&lab, 2, "first");
    lab.prints(0, &["snapshot", "delete", "first"]);
    restart_all(&mut lab);
    let listed = lab.prints(2, &["snapshot", "list"]);
    assert!(listed.contains("second") && !listed.contains("first"), "{listed}");
    reverts(&lab, 0, "second");
}
