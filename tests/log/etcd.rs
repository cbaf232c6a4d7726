//! The built-in store: real etcd processes, and the members' archives.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::Duration;

use harness::age::YEAR;
use harness::members::{MACHINE, Members};
use quorate_protocol::log::{Appended, Index, Log, LogError, Row};
use quorate_store::etcd::files;
use quorate_store::etcd::status::MemberStatus;
use quorate_store::{AGREED, AnyLog, Content, Missing, Restore, Store, WHOLE, open};

use crate::checkpoints::{self, header, put, read, store_agreed};
use crate::suite::{self, Place, TIMEOUT, genesis, row};

const MIB: u64 = 1 << 20;

pub async fn begun(members: &Members) -> AnyLog {
    let log = open(&members.url, MACHINE, TIMEOUT, Missing::Create).await.unwrap();
    log.genesis(genesis().to_row()).await.unwrap();
    assert_eq!(log.barrier(row(1, 1, 1)).await, Ok(Appended::Committed));
    log
}

pub fn long_row(index: u64, bytes: usize) -> Row {
    let entry = vec![index as u8; bytes];
    Row {
        entry,
        ..row(index, 1, index.into())
    }
}

pub async fn append(log: &AnyLog, indexes: std::ops::RangeInclusive<u64>, bytes: usize) {
    for index in indexes {
        assert_eq!(log.append(long_row(index, bytes)).await, Ok(Appended::Committed));
    }
}

pub async fn archive(members: &Members, at: usize) -> AnyLog {
    open(&members.archive(at), MACHINE, TIMEOUT, Missing::Refuse)
        .await
        .unwrap()
}

/// The archives of b and c can write nothing until these are dropped.
async fn lock_two_archives(members: &Members) -> [rusqlite::Connection; 2] {
    members
        .wait("the first entries", |all| all.iter().all(|it| it.archived == 1))
        .await;
    let lock = |at| {
        let file = rusqlite::Connection::open(members.archive(at).strip_prefix("sqlite:").unwrap()).unwrap();
        file.busy_timeout(TIMEOUT)
            .and_then(|()| file.execute_batch("BEGIN IMMEDIATE"))
            .unwrap();
        file
    };
    [1, 2].map(lock)
}

#[tokio::test]
#[ignore = "make test-all"]
async fn conforms() {
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    members.age().await;
    suite::run(&Place::new(&members.url)).await;
}

#[tokio::test]
async fn large_checkpoints_conform() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    checkpoints::large::run(&Place::new(&members.url)).await;
}

#[tokio::test]
async fn only_the_stores_key_lets_a_client_in() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let other = members.directory.path().join("other.key");
    quorate_guest::settings::create_key_file(&other).unwrap();
    let url = members.url.replace("store.key", "other.key");
    let error = open(&url, MACHINE, Duration::from_secs(2), Missing::Create)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("another store's key"), "{error}");

    // curl believes the servers, and has no certificate of its own.
    let own = quorate_store::etcd::url::Url::parse(&members.url)
        .unwrap()
        .members
        .remove(0);
    let tls = members.state_dir(0).join("test.store/tls");
    let curl = |address: std::net::SocketAddr, has_certificate: bool| {
        let mut curl = std::process::Command::new("curl");
        curl.args([
            "-sS",
            "--noproxy",
            "*",
            "--max-time",
            "10",
            "--data",
            "",
            "--cacert",
            "ca.crt",
        ]);
        curl.args(
            has_certificate
                .then_some(["--cert", "member.crt", "--key", "member.key"])
                .into_iter()
                .flatten(),
        );
        curl.arg(format!("https://{address}/version"))
            .current_dir(&tls)
            .output()
            .unwrap()
    };
    assert!(curl(own.address, true).status.success());
    for address in [own.address, own.raft(), own.service()] {
        assert!(!curl(address, false).status.success(), "{address}");
    }
}

#[tokio::test]
#[ignore = "make test-all"]
async fn etcd_stays_small_and_the_archives_have_the_whole_log() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let log = begun(&members).await;
    append(&log, 2..=1200, 256 << 10).await;
    let is_small = |it: &MemberStatus| it.archived == 1200 && it.database_bytes <= 256 * MIB;
    members
        .wait("300 MiB to be archived", |all| all.iter().all(is_small))
        .await;
    for log in [&log, &archive(&members, 2).await] {
        let mut next = 2;
        while let rows @ [_, ..] = &log.tail(Index(next), 50).await.unwrap()[..] {
            for found in rows {
                assert!(*found == long_row(next, 256 << 10), "entry {next}");
                next += 1;
            }
        }
        assert_eq!(next, 1201);
    }
    assert_eq!(
        log.barrier(row(1, 9, 9)).await,
        Ok(Appended::Fenced),
        "its place is not free"
    );
}

#[tokio::test]
async fn a_member_that_was_away_or_emptied_catches_up() {
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    let log = begun(&members).await;
    store_agreed(&log, 1, None, &[(-1, 0, 1), (0, 5, 2)]).await;
    members.stop(0);
    append(&log, 2..=700, 100).await;
    store_agreed(&log, 300, Some(1), &[(-1, 0, 3)]).await;
    store_agreed(&log, 700, Some(300), &[(0, 6, 4)]).await;
    let (newest, has_all) = ([(-1, 0, 3), (0, 5, 2), (0, 6, 4)], |it: &MemberStatus| {
        (it.archived, it.checkpoint) == (700, Some(700))
    });
    members.run(0);
    members.wait("a to catch up", |all| has_all(&all[0])).await;
    let own = archive(&members, 0).await;
    assert_eq!(own.tail(Index(0), 1000).await.unwrap().len(), 701);
    assert_eq!(read(&own, 300, 9).await, newest[..2]);
    drop(own);

    // One after the other, until no disk of the beginning is left.
    for at in 0..3 {
        members.stop(at);
        fs::remove_dir_all(members.state_dir(at)).unwrap();
        members.run(at);
        members.wait_all().await;
        members
            .wait("the emptied member to catch up", |all| has_all(&all[at]))
            .await;
        assert_eq!(read(&archive(&members, at).await, 700, 9).await, newest);
    }
    append(&log, 701..=701, 100).await;
    store_agreed(&log, 701, Some(700), &[]).await;
    assert_eq!(read(&log, 701, 9).await, newest);
}

#[tokio::test]
#[ignore = "make test-all"]
async fn after_a_year_etcd_is_compacted_and_members_catch_up() {
    let Some(mut members) = Members::start(true).await else {
        return;
    };
    let etcd = members.age().await;
    // A new leader compacts at its first look, whenever that is, and then after 1024 further writes.
    let (log, last) = (begun(&members).await, YEAR + 1000 + 1024);
    log.clear().await.unwrap();
    store_agreed(&log, YEAR, None, &[(-1, 0, 1)]).await;
    log.put_row(row(YEAR, 1, 1)).await.unwrap();
    members
        .wait("both archives", |all| all[..2].iter().all(|it| it.archived == YEAR))
        .await;
    members.stop(0);
    append(&log, YEAR + 1..=YEAR + 9, 100_000).await;
    append(&log, YEAR + 10..=last, 100).await;
    members
        .wait("a compaction", |_| etcd[1].revision("compact") > YEAR + 1000)
        .await;
    members.stop(1);
    members.run(0);
    members.wait("a to catch up", |all| all[0].archived == last).await;
    assert!(log.tail(Index(YEAR + 1), 1).await.unwrap() == [long_row(YEAR + 1, 100_000)]);
    assert_eq!(read(&log, YEAR, 9).await, [(-1, 0, 1)]);
}

#[tokio::test]
async fn a_damaged_block_comes_from_another_archive() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let log = begun(&members).await;
    store_agreed(&log, 1, None, &[(-1, 0, 1)]).await;
    let file = rusqlite::Connection::open(members.archive(0).strip_prefix("sqlite:").unwrap()).unwrap();
    file.busy_timeout(TIMEOUT).unwrap();
    assert_eq!(file.execute("UPDATE content SET data = x'00'", []), Ok(1));
    assert_eq!(read(&log, 1, 9).await, [(-1, 0, 1)]);
    assert_eq!(
        read(&archive(&members, 0).await, 1, 9).await,
        [(-1, 0, 1)],
        "and is mended"
    );
}

#[tokio::test]
async fn a_checkpoint_is_whole_only_on_most_archives() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    begun(&members).await;
    let [b, _c] = lock_two_archives(&members).await;
    let hasty = open(&members.url, MACHINE, Duration::from_secs(3), Missing::Refuse)
        .await
        .unwrap();
    assert_eq!(hasty.begin(&header(1, 1), None).await, Ok(true));
    assert!(put(&hasty, 1, &[(-1, 0, 1)]).await);
    let refused = hasty.raise(Index(1), WHOLE).await;
    assert!(
        matches!(&refused, Err(LogError::Unavailable(why)) if why.contains("1 of 3")),
        "{refused:?}"
    );
    drop(b);
    let patient = open(&members.url, MACHINE, TIMEOUT, Missing::Refuse).await.unwrap();
    assert_eq!(patient.raise(Index(1), WHOLE).await, Ok(true));
}

#[tokio::test]
#[ignore = "writes a gigabyte three times: make test-all"]
async fn appends_wait_while_most_archives_fail_and_etcd_shrinks_afterwards() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let log = begun(&members).await;
    let locks = lock_two_archives(&members).await;
    let mut index = 2;
    let refusal = loop {
        match log.append(long_row(index, 3 << 20)).await {
            Ok(appended) => assert!(appended == Appended::Committed && index < 600, "entry {index}"),
            Err(error) => break error.to_string(),
        }
        index += 1;
    };
    assert!(refusal.contains("the store is full"), "{refusal}");
    drop(locks);
    let begun = std::time::Instant::now();
    while log.append(long_row(index, 100)).await != Ok(Appended::Committed) {
        assert!(begun.elapsed() < 6 * TIMEOUT, "the store stays full");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    append(&log, index + 1..=index + 100, 100).await;
    let is_small = |it: &MemberStatus| it.state.is_up() && it.database_bytes <= 256 * MIB;
    members.wait("defragmentation", |all| all.iter().all(is_small)).await;
    assert!(log.tail(Index(2), 1).await == Ok(vec![long_row(2, 3 << 20)]));
}

#[tokio::test]
async fn one_node_and_a_witness_go_on() {
    let Some(mut members) = Members::start(true).await else {
        return;
    };
    let log = begun(&members).await;
    store_agreed(&log, 1, None, &[(-1, 0, 1)]).await;
    members.stop(0);
    append(&log, 2..=9, 100).await;
    store_agreed(&log, 9, Some(1), &[(-1, 1, 2)]).await;
    assert_eq!(read(&log, 9, 9).await, [(-1, 0, 1), (-1, 1, 2)]);
    assert!(!members.state_dir(2).join("test.store/archive.sqlite").exists());
}

#[tokio::test]
async fn a_file_is_fetched_with_its_holes_and_a_fetch_resumes() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let (there, here) = (members.state_dir(1).join("disk"), members.directory.path().join("disk"));
    let disk = fs::File::create(&there).unwrap();
    disk.write_all_at(&[7; 5000], MIB - 9).unwrap();
    disk.write_all_at(b"end", 40 * MIB + 1).unwrap();
    for before in [&b""[..], b"something else", &[1; 50 << 20]] {
        fs::write(&here, before).unwrap();
        files::fetch(&members.url, &here, TIMEOUT, drop).await.unwrap();
        assert!(fs::read(&here).unwrap() == fs::read(&there).unwrap());
        assert!(before.len() > 99 || here.metadata().unwrap().blocks() < 200);
    }
    disk.write_all_at(b"far", 4 << 40).unwrap();
    files::fetch(&members.url, &here, TIMEOUT, drop).await.unwrap();
    let mut far = [0; 3];
    fs::File::open(&here).unwrap().read_exact_at(&mut far, 4 << 40).unwrap();
    assert_eq!(&far, b"far");
    let missing = files::fetch(
        &members.url,
        &here.with_file_name("other"),
        Duration::from_secs(1),
        drop,
    )
    .await;
    assert!(missing.unwrap_err().to_string().contains("no host sends"));
}

#[tokio::test]
#[ignore = "writes a gigabyte four times: make test-all"]
async fn an_emptied_member_fetches_a_gigabyte_and_resumes() {
    const BLOCKS: i64 = 1 << 18;
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    let (log, header) = (begun(&members).await, header(1, BLOCKS as usize));
    assert_eq!(log.begin(&header, None).await, Ok(true));
    let block = |number: i64| {
        let mut bytes = [0; 4096];
        blake3::Hasher::new()
            .update(&number.to_le_bytes())
            .finalize_xof()
            .fill(&mut bytes);
        (*blake3::hash(&bytes).as_bytes(), number, bytes)
    };
    let mut numbers = Vec::from_iter(0..BLOCKS);
    numbers.sort_by_cached_key(|number| block(*number).0);
    for some in numbers.chunks(512) {
        let both = |(hash, number, bytes): (_, _, [u8; 4096])| {
            let data = zstd::bulk::compress(&bytes, 1).unwrap();
            (Content { hash, data }, quorate_store::Place { space: 0, number, hash })
        };
        let (contents, places) = some.iter().copied().map(block).map(both).unzip();
        assert_eq!(log.put_contents(Index(1), contents).await, Ok(true));
        assert_eq!(log.put_places(Index(1), header.digest, places).await, Ok(true));
    }
    assert_eq!(log.raise(Index(1), AGREED).await, Ok(true));
    members
        .wait("all archives", |all| all.iter().all(|it| it.checkpoint == Some(1)))
        .await;

    members.stop(2);
    fs::remove_dir_all(members.state_dir(2)).unwrap();
    members.run(2);
    let is_halfway = |all: &[MemberStatus]| all[2].fetching.is_some_and(|(has, of)| 2 * has > of);
    members.wait("half of the checkpoint", is_halfway).await;
    members.stop(2);
    let path = members.archive(2).replace("sqlite:", "");
    let count = |sql| {
        rusqlite::Connection::open(&path)
            .unwrap()
            .query_row(sql, [], |row| row.get::<_, i64>(0))
            .unwrap()
    };
    let before = count("SELECT count(*) FROM content");
    assert!((BLOCKS / 3..BLOCKS).contains(&before), "{before}");
    let counting = "CREATE TABLE fetched (n); CREATE TRIGGER counting BEFORE INSERT ON content BEGIN INSERT INTO fetched VALUES (1); END";
    rusqlite::Connection::open(&path)
        .unwrap()
        .execute_batch(counting)
        .unwrap();
    members.run(2);
    append(&log, 2..=500, 100).await;
    members.wait("the rest", |all| all[2].checkpoint == Some(1)).await;
    assert_eq!(
        count("SELECT count(*) FROM fetched"),
        BLOCKS - before,
        "nothing was fetched twice"
    );
    assert_eq!(
        count("SELECT count(*) FROM block JOIN content USING (machine, hash)"),
        BLOCKS
    );
}
