//! The life of the built-in store's members, with real etcd. `src/membership/tests` tries far more orders of events on a model.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::members::{MACHINE, Members};
use nix::sys::signal::{Signal, kill};
use quorate_protocol::log::{Index, Log, LogError, NodeId};
use quorate_store::etcd::membership::Membership;
use quorate_store::etcd::reports::{of_members, outdated, ranks_at, roster};
use quorate_store::etcd::status::{self, MemberState, MemberStatus};
use quorate_store::etcd::url::Url;
use quorate_store::member::{self, Settings, found_file, order_recovery};
use quorate_store::{Etcd, Missing, open};

use crate::etcd::{append, archive, begun};
use crate::suite::TIMEOUT;

async fn archived(members: &Members, last: u64) {
    members
        .wait("the archives", |all| all.iter().all(|it| it.archived == last))
        .await;
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

fn is_generation(generation: u64) -> impl Fn(&[MemberStatus]) -> bool {
    move |all| {
        all.iter()
            .all(|it| it.generation == generation && it.state.is_up() && it.voters.len() == 3)
    }
}

async fn generation(members: &Members) -> u64 {
    status::members(&members.url, MACHINE).await.unwrap()[0].generation
}

#[tokio::test]
async fn the_member_with_a_flipped_bit_begins_anew_and_the_archives_stay() {
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    let log = begun(&members).await;
    append(&log, 2..=9, 100).await;
    archived(&members, 9).await;
    let (directory, key) = (members.state_dir(2).join("test.store"), b"\x0a\x0cmachine/test\x10");
    let (file, has_key) = (directory.join("etcd/member/snap/db"), |it: &[u8]| it == key);
    members
        .wait("etcd's file", |_| {
            fs::read(&file).unwrap().windows(key.len()).any(has_key)
        })
        .await;
    members.stop(2);
    let mut bytes = fs::read(&file).unwrap();
    for at in 0..bytes.len() - 32 {
        if has_key(&bytes[at..at + key.len()]) {
            bytes[at + key.len() + 10] ^= 1; // within the marker's first random number
        }
    }
    fs::write(&file, bytes).unwrap();
    members.run(2);
    let begun = std::time::Instant::now();
    while !directory.join("etcd.old").exists() {
        assert!(begun.elapsed() < 3 * TIMEOUT, "the damage goes unnoticed");
        quorate_store::etcd::make_leader(&members.url, "c").await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    members.wait_all().await;
    for at in 0..3 {
        assert_eq!(archive(&members, at).await.tail(Index(0), 99).await.unwrap().len(), 10);
        assert_eq!(members.state_dir(at).join("test.store/etcd.old").exists(), at == 2);
    }
    append(
        &open(&members.url, MACHINE, TIMEOUT, Missing::Refuse).await.unwrap(),
        10..=10,
        100,
    )
    .await;
}

#[tokio::test]
async fn an_alarm_without_a_cause_is_cleared() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let (log, tls) = (begun(&members).await, members.state_dir(0).join("test.store/tls"));
    // A gRPC message: ACTIVATE, for member 1, NOSPACE.
    fs::write(tls.join("request"), [0, 0, 0, 0, 6, 8, 1, 16, 1, 24, 1]).unwrap();
    let address = Url::parse(&members.url).unwrap().members[0].address;
    let options = "-sS --noproxy * --max-time 20 --http2 --cacert ca.crt --cert member.crt --key member.key --data-binary @request";
    let mut curl = Command::new("curl");
    curl.args(options.split(' '))
        .args(["-H", "content-type: application/grpc"])
        .current_dir(tls);
    let answer = curl
        .arg(format!("https://{address}/etcdserverpb.Maintenance/Alarm"))
        .output()
        .unwrap();
    assert!(
        answer.stdout.ends_with(&[8, 1, 16, 1]),
        "the alarm is raised: {answer:?}"
    );
    append(&log, 2..=3, 100).await;
}

#[tokio::test]
async fn a_host_returns_with_an_unfinished_recovery_and_the_store_stays() {
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    let (log, before, state_dir) = (begun(&members).await, generation(&members).await, members.state_dir(0));
    archived(&members, 1).await;
    // The command ends before the member has seen its order.
    members.stop(0);
    order_recovery(&state_dir, MACHINE).unwrap();
    members.run(0);
    members
        .wait("the order to go", |_| !found_file(&state_dir, MACHINE).exists())
        .await;
    members.wait("the same store", is_generation(before)).await;
    assert!(!state_dir.join("test.store/aside").exists());

    // It ends after the member has begun the new store.
    let command = File::open(&state_dir).unwrap();
    command.lock().unwrap();
    order_recovery(&state_dir, MACHINE).unwrap();
    members
        .wait("a new store", |_| !found_file(&state_dir, MACHINE).exists())
        .await;
    assert!(state_dir.join("test.store/aside/1/etcd").exists());
    append(&log, 2..=5, 100).await;
    drop(command);
    members.wait("the same store", is_generation(before)).await;
    append(&log, 6..=9, 100).await;
    archived(&members, 9).await;
}

#[tokio::test]
#[ignore = "make test-all"]
async fn an_image_from_the_time_before_the_others_joined_gives_way() {
    an_image_gives_way(false).await;
}

#[tokio::test]
async fn an_image_that_names_no_present_host_gives_way() {
    an_image_gives_way(true).await;
}

async fn an_image_gives_way(have_others_moved: bool) {
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    let (image, own) = (members.directory.path().join("image"), members.state_dir(0));
    // Once more, with an image in between.
    for at in 0..3 {
        members.stop(at);
        fs::remove_dir_all(members.state_dir(at)).unwrap();
    }
    fs::create_dir(&own).unwrap();
    File::create(found_file(&own, MACHINE)).unwrap();
    let (present, mut former) = (members.url.clone(), Url::parse(&members.url).unwrap());
    for member in former.members.iter_mut().skip(1).filter(|_| have_others_moved) {
        member.address.set_port(7201);
    }
    let run_as_then = |members: &mut Members| {
        members.url = former.to_string();
        members.run(0);
        members.url.clone_from(&present);
    };
    run_as_then(&mut members);
    let log = begun(&members).await;
    members.wait("its archive", |all| all[0].archived == 1).await;
    members.stop(0);
    copy(&own, &image);
    members.run(0);
    let wanted = Membership {
        entry: 1,
        members: Url::parse(&present).unwrap().hosts(),
        removed: Vec::new(),
    };
    let store = Etcd::open(&present, MACHINE, TIMEOUT, Missing::Refuse).await.unwrap();
    store.follow(&wanted).await.unwrap();
    (1..3).for_each(|at| members.run(at));
    members.wait_all().await;
    append(&log, 2..=9, 100).await;
    archived(&members, 9).await;
    members.stop(0);
    copy(&image, &own);
    run_as_then(&mut members);
    members
        .wait("a to join anew", |all| all[0].state.is_up() && all[0].voters.len() == 3)
        .await;
    append(&log, 10..=12, 100).await;
    members.wait("its archive", |all| all[0].archived == 12).await;
}

/// The second transaction loses against the first, as does one that a client sends again after a change of the leader.
#[tokio::test]
async fn an_announcement_that_is_sent_twice_succeeds() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let store = Etcd::open(&members.url, MACHINE, TIMEOUT, Missing::Create)
        .await
        .unwrap();
    for entry in 1..=5 {
        let wanted = Membership {
            entry,
            members: Url::parse(&members.url).unwrap().hosts(),
            removed: Vec::new(),
        };
        let both = tokio::join!(store.follow(&wanted), store.follow(&wanted));
        assert_eq!(both, (Ok(()), Ok(())));
        assert_eq!(store.roster().await.unwrap().entry, entry);
    }
}

#[tokio::test]
async fn the_members_keep_their_ports_open_while_the_roster_changes() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let (log, url) = (begun(&members).await, Url::parse(&members.url).unwrap());
    let mut hosts = url.hosts();
    let wanted = Membership {
        entry: 1,
        removed: vec![hosts.remove(2)],
        members: hosts,
    };
    let change = async {
        let store = Etcd::open(&members.url, MACHINE, TIMEOUT, Missing::Refuse);
        store.await.unwrap().follow(&wanted).await.unwrap();
        // Only the new service of a member tries no path to the removed host.
        loop {
            let survey = of_members(&members.url, MACHINE).await.unwrap();
            let paths = ["a", "b"].map(|name| survey.member(name).and_then(|it| it.paths.as_ref()));
            if paths
                .iter()
                .all(|it| it.is_some_and(|paths| paths.iter().all(|path| path.to != "c")))
            {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let connect = async {
        loop {
            for member in &url.members[..2] {
                let connected = tokio::net::TcpStream::connect(member.service()).await;
                assert!(connected.is_ok(), "{}: {connected:?}", member.name);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        changed = tokio::time::timeout(3 * TIMEOUT, change) => changed.unwrap(),
        () = connect => {}
    }
    append(&log, 2..=3, 100).await;
    members
        .wait("the archives", |all| all[..2].iter().all(|it| it.archived == 3))
        .await;
}

/// The store's URL with only member c, behind a proxy that drops so many connections, and then passes one on.
async fn behind_proxy(members: &Members, dropped: usize) -> Url {
    let mut url = Url::parse(&members.url).unwrap();
    url.members.drain(..2);
    let (member, service) = (url.members[0].address, url.members[0].service());
    let proxy = tokio::net::TcpListener::bind((service.ip(), 0)).await.unwrap();
    let port = proxy.local_addr().unwrap().port() - (service.port() - member.port());
    url.members[0].address.set_port(port);
    tokio::spawn(async move {
        for _ in 0..dropped {
            drop(proxy.accept().await.unwrap());
        }
        let (mut near, _) = proxy.accept().await.unwrap();
        let mut far = tokio::net::TcpStream::connect(service).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut near, &mut far).await; // the client may reset its connection
    });
    url
}

#[tokio::test]
async fn a_member_is_asked_once_more_after_a_dropped_connection() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    for (dropped, answers) in [(1, true), (2, false)] {
        let url = async || behind_proxy(&members, dropped).await;
        // A survey also asks the first member for the hosts' health, which must not use up the proxy's drops.
        let mut all = Url::parse(&members.url).unwrap();
        all.members[2] = url().await.members.remove(0);
        let survey = of_members(&all.to_string(), MACHINE).await.unwrap();
        assert_eq!(survey.is_up("c"), answers, "{dropped}: {:?}", survey.member("c"));
        let ranks = ranks_at(&url().await.to_string(), MACHINE).await.unwrap();
        assert_eq!(ranks.len(), usize::from(answers));
        assert_eq!(roster(&url().await, MACHINE).await.unwrap().is_some(), answers);
        let [old, silent] = outdated(&url().await.to_string(), MACHINE).await.unwrap();
        assert_eq!((old.len(), silent.is_empty()), (0, answers));
    }
}

#[tokio::test]
async fn a_removed_member_votes_until_the_others_have_a_quorum_without_it() {
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    let (log, mut hosts) = (begun(&members).await, Url::parse(&members.url).unwrap().hosts());
    members.stop(2);
    let wanted = Membership {
        entry: 1,
        removed: vec![hosts.remove(1)],
        members: hosts,
    };
    let store = Etcd::open(&members.url, MACHINE, TIMEOUT, Missing::Refuse)
        .await
        .unwrap();
    let refusal = store.follow(&wanted).await;
    assert!(
        matches!(&refusal, Err(LogError::Unavailable(why)) if why.contains("quorum needs")),
        "{refusal:?}"
    );
    members
        .wait("b to know", |all| all[1].voters.iter().all(|name| name != "b"))
        .await;
    append(&log, 2..=9, 100).await;
    members.run(2);
    let has_left = |all: &[MemberStatus]| all[0].voters == ["a", "c"] && all[1].state == MemberState::NotJoined;
    members.wait("b to leave", has_left).await;
    append(&log, 10..=12, 100).await;
}

#[tokio::test]
async fn a_member_waits_for_an_address_that_its_host_lacks() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let mut url = Url::parse(&members.url).unwrap();
    url.members.truncate(1);
    url.members[0].address.set_ip([192, 0, 2, 1].into());
    let settings = Settings {
        url,
        revised_at: 0,
        name: "a".to_owned(),
        machine: MACHINE.to_owned(),
        state_dir: members.directory.path().join("elsewhere"),
        guest_files: None,
    };
    let ended = member::run(settings, || (), tokio::time::sleep(Duration::from_secs(1))).await;
    assert!(ended.is_ok(), "{ended:?}");
}

#[tokio::test]
async fn a_damaged_rank_does_not_make_the_others_give_their_store_up() {
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    let (log, before) = (begun(&members).await, generation(&members).await);
    let directory = members.state_dir(2).join("test.store");
    let read = |name| fs::read_to_string(directory.join(name)).unwrap();
    members
        .wait("an epoch", |_| !read("member.json").contains(r#""epoch":0,"floor""#))
        .await;
    for name in ["member.json", "member"] {
        members.stop(2);
        let higher = read(name).replace(&before.to_string(), &format!("{before}000000"));
        fs::write(directory.join(name), higher).unwrap();
        members.run(2);
        members.wait("the same store", is_generation(before)).await;
    }
    append(&log, 2..=9, 100).await;
    archived(&members, 9).await;
    assert!((0..3).all(|at| !members.state_dir(at).join("test.store/aside").exists()));
}

#[tokio::test]
async fn a_host_whose_disk_does_not_write_is_not_relied_on() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let (file, link) = (
        members.state_dir(2).join("test.store/probe"),
        members.state_dir(2).join("link"),
    );
    std::os::unix::fs::symlink("/dev/full", &link).unwrap();
    fs::rename(link, &file).unwrap();
    let is_full = |why: &Option<String>| {
        why.as_ref()
            .is_some_and(|why| why.starts_with("its disk fails: No space"))
    };
    members.wait("the fault", |all| is_full(&all[2].fault)).await;
    let survey = of_members(&members.url, MACHINE).await.unwrap();
    assert!(is_full(&survey.standings[2].risk), "{:?}", survey.standings);
    let verdict = survey.tolerance.summary;
    assert!(verdict.contains("On c, the disk fails: No space"), "{verdict}");
    fs::remove_file(file).unwrap();
    let is_sound = |it: &MemberStatus| it.state.is_up() && it.fault.is_none();
    members.wait("the disk to work", |all| all.iter().all(is_sound)).await;
}

/// A member has to look during the election and then ask the former leader, which happens in a third of the rounds.
#[tokio::test]
#[ignore = "make test-all"]
async fn no_member_reports_an_election_that_is_long_over() {
    let Some(members) = Members::start(false).await else {
        return;
    };
    let log = begun(&members).await;
    let states = async || {
        Vec::from_iter(
            status::members(&members.url, MACHINE)
                .await
                .unwrap()
                .iter()
                .map(|it| it.state),
        )
    };
    for round in 2..22 {
        members.wait_all().await;
        // The members survey each other every two seconds, and look at their own etcd twice a second.
        tokio::time::sleep(Duration::from_millis(2500 + 25 * round)).await;
        let leader = states().await.iter().position(|it| *it == MemberState::Leader).unwrap();
        kill(members.etcd(leader), Signal::SIGSTOP).unwrap();
        append(&log, round..=round, 100).await;
        let elected = std::time::Instant::now();
        while elected.elapsed() < Duration::from_secs(3) {
            let (is_over, mut others) = (elected.elapsed() > Duration::from_secs(1), states().await);
            others.remove(leader);
            assert!(!is_over || others.iter().all(|it| it.is_up()), "{others:?}");
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        kill(members.etcd(leader), Signal::SIGCONT).unwrap();
    }
}

/// The revision up to which the etcd of member a is compacted.
fn compacted(members: &Members) -> f64 {
    let (address, tls) = (
        Url::parse(&members.url).unwrap().members[0].address,
        members.state_dir(0).join("test.store/tls"),
    );
    let options = "-sS --noproxy * --max-time 20 --cacert ca.crt --cert member.crt --key member.key".split(' ');
    let metrics = Command::new("curl")
        .args(options)
        .arg(format!("https://{address}/metrics"))
        .current_dir(tls)
        .output();
    let metrics = String::from_utf8(metrics.unwrap().stdout).unwrap();
    metrics
        .lines()
        .find_map(|line| line.split_once("mvcc_compact_revision ")?.1.parse().ok())
        .unwrap()
}

#[tokio::test]
#[ignore = "make test-all"]
async fn a_recovered_store_is_compacted_although_the_former_one_had_more_revisions() {
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    append(&begun(&members).await, 2..=1100, 10).await;
    quorate_store::etcd::make_leader(&members.url, "a").await;
    members
        .wait("a compaction by a", |all| {
            all[0].state == MemberState::Leader && compacted(&members) > 1000.0
        })
        .await;
    archived(&members, 1100).await;
    (1..3).for_each(|at| members.stop(at));
    let (state_dir, url) = (members.state_dir(0), Url::parse(&members.url).unwrap().as_member("a"));
    let command = File::open(&state_dir).unwrap();
    command.lock().unwrap();
    order_recovery(&state_dir, MACHINE).unwrap();
    members
        .wait("a new store", |_| !found_file(&state_dir, MACHINE).exists())
        .await;
    let log = open(&url, MACHINE, TIMEOUT, Missing::Refuse).await.unwrap();
    let closed = log.watch().await.unwrap().0;
    log.take(closed, NodeId(0), 1, TIMEOUT).await.unwrap().unwrap();
    assert!(compacted(&members) < 1000.0);
    append(&log, 1101..=2200, 10).await;
    members
        .wait("the next compaction", |_| compacted(&members) > 1000.0)
        .await;
}

#[tokio::test]
async fn the_member_whose_revision_has_jumped_begins_anew() {
    let Some(mut members) = Members::start(false).await else {
        return;
    };
    let (log, etcd) = (begun(&members).await, members.etcd_to_age(2));
    etcd.compact();
    members.stop(2);
    harness::age::add_revisions(&[etcd]);
    members.run(2);
    let has_begun_anew = |at| members.state_dir(at).join("test.store/etcd.old").exists();
    members.wait("c to notice", |_| has_begun_anew(2)).await;
    members.wait_all().await;
    assert!(!has_begun_anew(0) && !has_begun_anew(1));
    append(&log, 2..=9, 100).await;
    archived(&members, 9).await;
}
