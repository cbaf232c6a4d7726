//! The limits of real databases and of what stands in front of them: aborted statements, poolers, CockroachDB's licence and zones.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::gateway::{Fault, Gateway};
use harness::large::settings;
use harness::postgres::{Options, Postgres, give};
use harness::process::Running;
use quorate_protocol::log::{Appended, Index, Log, LogError};
use quorate_store::{AGREED, Finding, Missing, Removal, Store, Verdict, migrate, open, survey};
use tempfile::TempDir;

use crate::checkpoints::large::{described_at_length, talkative};
use crate::checkpoints::{self, header, put, read, remove, store_agreed};
use crate::suite::{Place, TIMEOUT, row};

const PGBOUNCER: &str = "/usr/sbin/pgbouncer";

async fn started(more: &[&str]) -> Option<Postgres> {
    let mut settings = settings();
    settings.extend(more.iter().map(|line| (*line).to_owned()));
    let postgres = Postgres::start_or_skip(Options {
        settings,
        ..Options::default()
    })?;
    migrate(&postgres.url(), TIMEOUT).await.unwrap();
    Some(postgres)
}

async fn finding(url: &str, about: &str) -> Finding {
    let findings = survey(url, "m", TIMEOUT).await.unwrap();
    let found = findings.iter().find(|finding| finding.about == about);
    found
        .unwrap_or_else(|| panic!("nothing about {about}: {findings:#?}"))
        .clone()
}

/// The database aborts every statement that removes more than 20 blocks, as CockroachDB does with one that takes too long.
#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_checkpoint_goes_although_long_statements_are_aborted() {
    let Some(postgres) = started(&[]).await else { return };
    let abort = "CREATE FUNCTION abort() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF (SELECT count(*) FROM removed) > 20 THEN RAISE query_canceled; END IF; RETURN NULL; END $$;
        CREATE TRIGGER abort AFTER DELETE ON block REFERENCING OLD TABLE AS removed EXECUTE FUNCTION abort()";
    postgres.psql(abort).unwrap();
    let place = Place::new(&postgres.url());
    let store = place.begun("aborted").await;
    let blocks: Vec<_> = (0..100).map(|number| (0, number, 9)).collect();
    for index in [10, 10, 20] {
        assert_eq!(store.begin(&header(index, blocks.len()), None).await, Ok(true));
        assert_eq!(postgres.psql("SELECT count(*) FROM block").as_deref(), Ok("0"));
        assert!(put(&store, index, &blocks).await);
    }
    store_agreed(&store, 30, None, &[(-1, 0, 1)]).await;
    assert_eq!(read(&store, 30, 999).await, [(-1, 0, 1)]);
    let contents = postgres.psql("SELECT count(*) FROM content");
    assert_eq!(contents.as_deref(), Ok("2"), "the next upload can use them");
    store_agreed(&store, 40, Some(30), &blocks).await;
    quorate_store::remove(&postgres.url(), &place.name("aborted"), TIMEOUT)
        .await
        .unwrap();
    assert_eq!(postgres.psql("SELECT count(*) FROM block").as_deref(), Ok("0"));
    assert!(postgres.log().contains("query_canceled"), "nothing was aborted");
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_takes_large_checkpoints_in_short_transactions() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("log.db");
    let url = format!("sqlite:{}", file.display());
    migrate(&url, TIMEOUT).await.unwrap();
    let place = Place::new(&url);
    checkpoints::large::run(&place).await;
    // Each page commits: when the last block cannot be removed, most of the others are gone.
    let file = rusqlite::Connection::open(file).unwrap();
    let count = || {
        file.query_row("SELECT count(*) FROM block WHERE space = 7", [], |row| {
            row.get::<_, i64>(0)
        })
        .unwrap()
    };
    let stuck =
        "CREATE TRIGGER stuck BEFORE DELETE ON block WHEN old.number = 2999 BEGIN SELECT RAISE (ABORT, 'stuck'); END";
    file.execute_batch(stuck).unwrap();
    let blocks: Vec<_> = (0..3000).map(|number| (7, number, 0)).collect();
    for (machine, is_removed) in [("abandoned", false), ("removed", true)] {
        let (store, before) = (place.begun(machine).await, count());
        assert_eq!(store.begin(&header(10, blocks.len()), None).await, Ok(true));
        assert!(put(&store, 10, &blocks).await);
        let failed = match is_removed {
            true => quorate_store::remove(&url, &place.name(machine), TIMEOUT)
                .await
                .map(drop),
            false => store.begin(&header(20, 0), None).await.map(drop),
        };
        assert!(
            failed.is_err() && (1..=1024).contains(&(count() - before)),
            "{machine}: {failed:?}, {}",
            count()
        );
    }
}

/// Another node begins the same checkpoint anew, after this one has counted its blocks.
#[tokio::test(flavor = "multi_thread")]
async fn blocks_that_went_after_the_count_make_no_checkpoint_whole() {
    let Some(postgres) = started(&[]).await else { return };
    let folder = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(folder.path(), &postgres.socket());
    let reach = async |url: &str| open(url, "m", TIMEOUT, Missing::Create).await.unwrap();
    let (first, second) = (reach(&Gateway::url([&gateway])).await, reach(&postgres.url()).await);
    assert_eq!(first.begin(&header(10, 1), None).await, Ok(true));
    assert!(put(&first, 10, &[(-1, 0, 1)]).await);
    gateway.arm(Fault::Freezes, b"SET state = greatest", 1);
    let (raised, ()) = tokio::join!(first.raise(Index(10), AGREED), async {
        while gateway.struck() == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(second.begin(&header(10, 1), None).await, Ok(true));
        gateway.set_silent(false);
    });
    assert_eq!(raised, Ok(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_is_longer_than_cockroachdb_allows() {
    let Some(postgres) = started(&[]).await else { return };
    let folder = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(folder.path(), &postgres.socket());
    let store = Place::new(&Gateway::url([&gateway])).begun("long").await;
    let long = described_at_length(10);
    assert_eq!(store.begin(&long, None).await, Ok(true));
    store.put_readable(Index(10), talkative()).await.unwrap();
    assert!(
        (1 << 20..4 << 20).contains(&gateway.longest_message()),
        "{}",
        gateway.longest_message()
    );
    let counts = postgres.psql("SELECT (SELECT count(*) FROM serial_output), (SELECT count(*) FROM frame)");
    assert_eq!(counts.as_deref(), Ok("288|288"));
    assert_eq!(store.raise(Index(10), AGREED).await, Ok(true));

    // A piece that is lost is damage, and the pieces go with their checkpoint.
    postgres
        .psql("DELETE FROM content WHERE ctid = (SELECT min(ctid) FROM content)")
        .unwrap();
    assert!(
        store
            .header(Index(10))
            .await
            .unwrap()
            .unwrap()
            .description
            .starts_with(b"quorate pieces")
    );
    store_agreed(&store, 20, Some(10), &[]).await;
    remove(&store, 20, &mut Removal::default()).await;
    assert_eq!(postgres.psql("SELECT count(*) FROM content").as_deref(), Ok("0"));
}

/// The server stops sending what the store would throw away.
#[tokio::test(flavor = "multi_thread")]
async fn a_tail_of_long_entries_ends_early() {
    let Some(postgres) = started(&[]).await else { return };
    let store = Place::new(&postgres.url()).begun("tail").await;
    let fill = "INSERT INTO log SELECT 1, i, 1, gen_random_uuid(), e FROM generate_series(2, 40) AS i,
        (SELECT entry FROM log WHERE pos = 0) AS first, LATERAL decode(repeat('00', 3000000), 'hex') AS e";
    postgres.psql(fill).unwrap();
    for from in [2, 8] {
        assert_eq!(store.tail(Index(from), 256).await.unwrap().len(), 6);
    }
    let until = Instant::now() + TIMEOUT;
    while !postgres.log().contains("could not send data to client") {
        assert!(Instant::now() < until, "the server sent all of it");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// PgBouncer on a Unix socket, in front of a server.
struct Pooler {
    _process: Running,
    folder: TempDir,
}

impl Pooler {
    fn start(postgres: &Postgres, settings: &str) -> Pooler {
        let folder = tempfile::tempdir_in("/tmp").unwrap();
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let (socket, port, here) = (postgres.socket(), postgres.port(), folder.path().display());
        let server = socket.parent().unwrap().display();
        let file = format!(
            "[databases]\npostgres = host={server} port={port} user=postgres\n\
             [pgbouncer]\nunix_socket_dir = {here}\nlisten_port = 6432\nauth_type = any\n{settings}\n"
        );
        fs::write(folder.path().join("pgbouncer.ini"), file).unwrap();
        let mut command = Command::new(PGBOUNCER);
        if nix::unistd::geteuid().is_root() {
            give(folder.path(), "postgres");
            command.args(["-u", "postgres"]);
        }
        let command = command.arg(folder.path().join("pgbouncer.ini")).stderr(Stdio::null());
        let pooler = Pooler {
            _process: Running(command.spawn().unwrap()),
            folder,
        };
        let until = Instant::now() + TIMEOUT;
        while !pooler.folder.path().join(".s.PGSQL.6432").exists() {
            assert!(Instant::now() < until, "PgBouncer does not start");
            std::thread::sleep(Duration::from_millis(5));
        }
        pooler
    }

    fn url(&self) -> String {
        format!(
            "postgresql:///postgres?host={}&port=6432&user=postgres",
            self.folder.path().display()
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pooler_that_shares_sessions_is_refused_by_name() {
    if !std::path::Path::new(PGBOUNCER).exists() {
        return harness::skip("there is no PgBouncer (Debian: pgbouncer)");
    }
    let Some(postgres) = started(&[]).await else { return };
    let is_refused = |error: LogError| assert!(error.to_string().contains("PgBouncer"), "{error}");
    for mode in [
        "transaction",
        "statement",
        "transaction\nserver_round_robin = 1\nmin_pool_size = 3",
    ] {
        // Each has a new pooler, in whose sessions nobody has left a mark.
        let fresh = || Pooler::start(&postgres, &format!("pool_mode = {mode}"));
        is_refused(migrate(&fresh().url(), TIMEOUT).await.unwrap_err());
        is_refused(survey(&fresh().url(), "m", TIMEOUT).await.unwrap_err());
        let pooler = fresh();
        let start = async {
            let log = open(&pooler.url(), "m", TIMEOUT, Missing::Create).await?;
            log.tail(Index(0), 1).await
        };
        is_refused(start.await.unwrap_err());
    }
    let pooler = Pooler::start(&postgres, "pool_mode = session");
    for _ in 0..2 {
        migrate(&pooler.url(), TIMEOUT).await.unwrap();
        let log = Place::new(&pooler.url()).begun("own").await;
        assert_eq!(log.append(row(2, 1, 2)).await, Ok(Appended::Committed));
        assert_eq!(finding(&pooler.url(), "tables").await.verdict, Verdict::Good);
    }
}

/// Makes PostgreSQL call itself CockroachDB. While five other transactions are open, it runs `crowded`.
fn imitate_cockroach(postgres: &Postgres, crowded: &str) {
    let version = format!(
        "CREATE OR REPLACE FUNCTION public.version() RETURNS TEXT LANGUAGE plpgsql AS $$ BEGIN
            IF (SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction') >= 5 THEN {crowded}; END IF;
            RETURN 'CockroachDB CCL v25.2.0 (an imitation)'; END $$;
         ALTER DATABASE postgres SET search_path = public, pg_catalog"
    );
    postgres.psql(&version).unwrap();
}

/// PostgreSQL understands these forms, too, so their results can be compared here.
#[tokio::test(flavor = "multi_thread")]
async fn the_statements_for_cockroachdb_conform() {
    let Some(postgres) = started(&["log_statement = all", "log_parameter_max_length = 0"]).await else {
        return;
    };
    imitate_cockroach(&postgres, "NULL");
    checkpoints::run(&Place::new(&postgres.url())).await;
    checkpoints::large::run(&Place::new(&postgres.url())).await;
    let log = postgres.log();
    assert!(log.contains("WITH page AS") && !log.contains("ctid"));
    // The tables are up to date, and the zones are set all the same. (PostgreSQL logs them as syntax errors.)
    migrate(&postgres.url(), TIMEOUT).await.unwrap();
    for table in ["log", "content", "content_use", "block"] {
        let statement = format!("ALTER TABLE {table} CONFIGURE ZONE USING gc.ttlseconds = 600");
        assert!(postgres.log().contains(&statement), "{statement}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cockroachdb_s_licence_is_reported() {
    let Some(postgres) = started(&[]).await else { return };
    for (crowded, verdict, found) in [
        ("NULL", Verdict::Good, "no limit"),
        (
            "RAISE NOTICE 'No license is installed. Soon.'",
            Verdict::Look,
            "No license is installed",
        ),
        (
            "RAISE 'No license installed.' USING ERRCODE = 'XXC02'",
            Verdict::Wrong,
            "XXC02",
        ),
    ] {
        imitate_cockroach(&postgres, crowded);
        let licence = finding(&postgres.url(), "licence").await;
        assert!(
            licence.verdict == verdict && licence.found.contains(found),
            "{licence:?}"
        );
    }
    // A throttled append is run again, and names the remedy when that does not help.
    let folder = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(folder.path(), &postgres.socket());
    let log = Place::new(&Gateway::url([&gateway])).begun("throttled").await;
    gateway.arm(Fault::Refused("XXC02"), b"INSERT INTO log", 3);
    assert_eq!(log.append(row(2, 1, 2)).await, Ok(Appended::Committed));
    gateway.arm(Fault::Refused("XXC02"), b"FROM quorate_schema", usize::MAX);
    let error = open(&Gateway::url([&gateway]), "m", Duration::from_secs(1), Missing::Create).await;
    assert!(
        matches!(&error, Err(LogError::Unavailable(why)) if why.contains("enterprise.license")),
        "{error:?}"
    );
}

/// The URL has one host, as behind a proxy.
#[tokio::test(flavor = "multi_thread")]
async fn under_patroni_commits_must_wait_for_a_standby() {
    let Some(postgres) = started(&[]).await else { return };
    assert_eq!(finding(&postgres.url(), "standbys").await.verdict, Verdict::Look);
    let as_patroni = format!("{}&application_name=Patroni", postgres.url());
    let _session = open(&as_patroni, "m", TIMEOUT, Missing::Create).await.unwrap();
    assert_eq!(finding(&postgres.url(), "standbys").await.verdict, Verdict::Wrong);
    assert!(
        finding(&postgres.url(), "Patroni")
            .await
            .remedy
            .contains("synchronous_mode_strict")
    );
}
