//! Hosts of the database that hold statements back, lose answers, are slow, or share a name; and changes of the tables under
//! running nodes. Each was found by somebody who tried to stop the machine with it.

use std::net::{TcpListener, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use harness::gateway::{Fault, Gateway};
use harness::postgres::{Options, Postgres};
use harness::skip;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use quorate_protocol::log::{Appended, Index, Log, LogError};
use quorate_store::{AGREED, Missing, Removal, Store, WHOLE, migrate, open};

use crate::checkpoints::{header, put, read, remove, store_agreed};
use crate::suite::{Place, TIMEOUT, row};

async fn started() -> Option<Postgres> {
    let postgres = Postgres::start_or_skip(Options::default())?;
    migrate(&postgres.url(), TIMEOUT).await.unwrap();
    Some(postgres)
}

/// A host stops while it holds a statement that clears the way for a checkpoint, and goes on when that is agreed on.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_host_kept_back_takes_nothing_away() {
    let Some(postgres) = started().await else { return };
    let folder = tempfile::tempdir().unwrap();
    for (at, pattern) in [
        "DELETE FROM block WHERE",
        "DELETE FROM checkpoint",
        "INSERT INTO checkpoint",
    ]
    .into_iter()
    .enumerate()
    {
        let gateway = |name: &str| Gateway::start(&folder.path().join(format!("{name}{at}")), &postgres.socket());
        let [first, second] = ["first", "second"].map(gateway);
        second.set_closed(true);
        let store = Place::new(&Gateway::url([&first, &second])).begun("late").await;
        first.arm(Fault::Freezes, pattern.as_bytes(), 1);
        let blocks = [(-1, 0, 1), (-1, 7, 2)];
        let new = header(10, blocks.len());
        let mend = async {
            while first.struck() == 0 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            second.set_closed(false);
        };
        let (begun, ()) = tokio::join!(store.begin(&new, None), mend);
        assert_eq!(begun, Ok(true), "{pattern}");
        assert!(put(&store, 10, &blocks).await);
        for state in [WHOLE, AGREED] {
            assert_eq!(store.raise(Index(10), state).await, Ok(true), "{pattern}");
        }
        first.set_silent(false);
        tokio::time::sleep(Duration::from_millis(500)).await; // the server carries it out
        assert_eq!(read(&store, 10, 99).await, blocks, "{pattern}");
    }
}

/// The answer to a removal gets lost, and nothing is left to remove when it is run again.
#[tokio::test(flavor = "multi_thread")]
async fn contents_go_also_when_an_answer_was_lost() {
    let Some(postgres) = started().await else { return };
    let folder = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(folder.path(), &postgres.socket());
    let store = Place::new(&Gateway::url([&gateway])).begun("leak").await;
    let mut removal = Removal::default();
    store_agreed(&store, 10, None, &[(-1, 0, 1), (-1, 1, 8)]).await;
    store_agreed(&store, 20, Some(10), &[(-1, 1, 9)]).await;
    remove(&store, 20, &mut removal).await;
    store_agreed(&store, 30, Some(20), &[(-1, 0, 2)]).await;
    gateway.arm(Fault::After, b"DELETE FROM block b USING", 1);
    remove(&store, 30, &mut removal).await;
    assert_eq!(gateway.struck(), 1, "nothing was tested");
    let unused = "SELECT count(*) FROM content c WHERE NOT EXISTS (SELECT 1 FROM block b WHERE b.hash = c.hash)";
    assert_eq!(postgres.psql(unused).as_deref(), Ok("0"), "contents that nobody needs");
}

/// The host that is used has become slow, and the other one is a standby.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_primary_does_not_flood_its_standby() {
    const APPENDS: u64 = 8;
    let Some(postgres) = started().await else { return };
    let folder = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(&folder.path().join("first"), &postgres.socket());
    let standby = folder.path().join("standby");
    std::fs::create_dir_all(&standby).unwrap();
    let listener = std::os::unix::net::UnixListener::bind(standby.join(".s.PGSQL.5432")).unwrap();
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    std::thread::spawn(move || {
        for client in listener.incoming() {
            drop(client);
            count.fetch_add(1, Ordering::Relaxed);
        }
    });
    let url = Gateway::url([&gateway]).replace("port=", &format!("host={}&port=", standby.display()));
    let log = Place::new(&url).begun("flood").await;
    gateway.set_delay(Duration::from_millis(300));
    let before = asked.load(Ordering::Relaxed);
    for index in 2..2 + APPENDS {
        assert_eq!(
            log.append(row(index, 1, u128::from(index))).await,
            Ok(Appended::Committed)
        );
    }
    let asked = asked.load(Ordering::Relaxed) - before;
    assert!(asked as u64 <= 2 * APPENDS, "{asked} connections for {APPENDS} appends");
}

/// A name has two addresses, and the server at the first one is stopped: it takes connections and says nothing.
#[test]
fn a_name_with_two_addresses_has_two_chances() {
    if !nix::unistd::geteuid().is_root() {
        return skip("a name of its own needs root");
    }
    let Some(postgres) = Postgres::start_or_skip(Options {
        listen: vec!["127.0.0.3".to_owned()],
        ..Options::default()
    }) else {
        return;
    };
    let silent = TcpListener::bind(("127.0.0.2", postgres.port())).unwrap();
    let hosts = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(hosts.path(), "127.0.0.2 two\n127.0.0.3 two\n").unwrap();
    // Only this thread, and the runtime's that it makes, know the name.
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    let none: Option<&str> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
    mount(Some(hosts.path()), "/etc/hosts", none, MsFlags::MS_BIND, none).unwrap();
    let addresses: Vec<_> = ("two", 0)
        .to_socket_addrs()
        .unwrap()
        .map(|it| it.ip().to_string())
        .collect();
    assert_eq!(addresses, ["127.0.0.2", "127.0.0.3"]);
    let opened = tokio::runtime::Runtime::new().unwrap().block_on(async {
        migrate(&postgres.url(), TIMEOUT).await.unwrap();
        let url = format!("{}?sslmode=disable", postgres.tcp_url("two"));
        open(&url, "m", Duration::from_secs(10), Missing::Create).await
    });
    assert!(opened.is_ok(), "{opened:?}");
    drop(silent);
}

/// Nodes of an earlier version would remove what new ones need, and leave behind what nobody knows of.
#[tokio::test(flavor = "multi_thread")]
async fn tables_are_not_changed_under_running_nodes() {
    let Some(postgres) = started().await else { return };
    postgres
        .psql(
            "DELETE FROM quorate_schema WHERE version > 3;
            INSERT INTO heartbeat (machine, node, name, counter, incarnation, pos, at_ns, readiness, role, term, carrier, evicted,
            version) VALUES (1, 0, 'a', 1, 1, 1, 1, 'ready', 'follower', 1, true, '', '0.1.0')",
        )
        .unwrap();
    let refused = migrate(&postgres.url(), TIMEOUT).await;
    assert!(
        matches!(&refused, Err(LogError::Refused(why)) if why.contains("a wrote a heartbeat")),
        "{refused:?}"
    );
    postgres
        .psql("UPDATE heartbeat SET written = now() - INTERVAL '1 minute'")
        .unwrap();
    assert_eq!(migrate(&postgres.url(), TIMEOUT).await.unwrap().from, 3);
}
