//! Long entries in the built-in store, with real members.

use std::fs;
use std::path::{Path, PathBuf};

use harness::members::{MACHINE, Members};
use quorate_protocol::log::{Index, Log};
use quorate_store::{AnyLog, Page, Store};

use crate::checkpoints::store_agreed;
use crate::etcd::{append, archive, begun, long_row};
use crate::suite::TIMEOUT;

const LONG: usize = 100 << 10;

fn files_in(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(files) => files.flatten().flat_map(|it| files_in(&it.path())).collect(),
        Err(_) => Vec::from_iter(path.is_file().then(|| path.to_owned())),
    }
}

fn payloads(members: &Members, at: usize) -> Vec<PathBuf> {
    files_in(&members.state_dir(at).join("test.store/payloads"))
}

fn file(members: &Members, at: usize, index: u64) -> Option<PathBuf> {
    let is_it = |path: &PathBuf| {
        path.file_name()
            .unwrap()
            .to_string_lossy()
            .starts_with(&format!("{index:x}-"))
    };
    payloads(members, at).into_iter().find(is_it)
}

/// Appends from `index` on until the witness, which has no archive, has got a payload. Returns that entry.
async fn until_sent(members: &Members, log: &AnyLog, mut index: u64) -> u64 {
    let begun = std::time::Instant::now();
    loop {
        append(log, index..=index, LONG).await;
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        if file(members, 2, index).is_some() {
            return index;
        }
        assert!(begun.elapsed() < 3 * TIMEOUT, "no entry goes as a payload");
        index += 1;
    }
}

async fn has(log: &AnyLog, index: u64) -> bool {
    log.tail(Index(index), 1).await == Ok(vec![long_row(index, LONG)])
}

#[tokio::test]
async fn a_payload_outlasts_the_loss_or_the_damage_of_any_minority() {
    let Some(mut members) = Members::start(true).await else {
        return;
    };
    let log = begun(&members).await;
    let first = until_sent(&members, &log, 2).await;
    members.stop(1);
    let last = until_sent(&members, &log, first + 1).await;
    assert!(file(&members, 0, last).is_some() && file(&members, 1, last).is_none());

    // Only the witness has it now.
    members.stop(0);
    members.run(1);
    members.wait("b to fetch it", |all| all[1].archived == last).await;
    assert!(has(&log, last).await && has(&archive(&members, 1).await, last).await);

    members.run(0);
    members.wait_all().await;
    fs::write(file(&members, 0, last).unwrap(), [0; LONG]).unwrap();
    assert!(has(&log, last).await && !has(&archive(&members, 0).await, last).await);
    append(&log, last + 1..=last + 700, 100).await;
    members
        .wait("the witness to drop all", |_| payloads(&members, 2).is_empty())
        .await;
    assert!(
        has(&log, last).await && has(&archive(&members, 0).await, last).await,
        "it is mended"
    );
}

#[tokio::test]
async fn entries_go_into_etcd_while_most_members_take_no_payload() {
    let Some(members) = Members::start(true).await else {
        return;
    };
    let log = begun(&members).await;
    let sent = until_sent(&members, &log, 2).await;
    for at in [1, 2] {
        let directory = members.state_dir(at).join("test.store/payloads");
        fs::rename(&directory, directory.with_extension("away")).unwrap();
        fs::write(directory, "no directory").unwrap();
    }
    append(&log, sent + 1..=sent + 1, LONG).await;
    members.wait("a's archive", |all| all[0].archived == sent + 1).await;
    fs::remove_file(file(&members, 0, sent + 1).unwrap()).unwrap();
    assert!(has(&log, sent + 1).await, "no file has it");
}

#[tokio::test]
async fn payloads_go_with_their_entries_and_with_their_machine() {
    let Some(members) = Members::start(true).await else {
        return;
    };
    let log = begun(&members).await;
    let old = until_sent(&members, &log, 2).await;
    append(&log, old + 1..=old + 50, LONG).await;
    store_agreed(&log, old + 1, None, &[]).await;
    log.remove(Page::Checkpoints, Index(old + 1), 1).await.unwrap();
    let is_gone = |_: &[_]| (0..3).all(|at| file(&members, at, old).is_none());
    members.wait("the old payloads to go", is_gone).await;
    assert!(has(&archive(&members, 1).await, old + 1).await);
    quorate_store::remove(&members.url, MACHINE, TIMEOUT).await.unwrap();
    members
        .wait("all to go", |_| (0..3).all(|at| payloads(&members, at).is_empty()))
        .await;
}
