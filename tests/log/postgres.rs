//! The store in PostgreSQL, and connections that break at the worst moment.

use std::time::{Duration, Instant};

use harness::gateway::{Fault, Gateway};
use harness::postgres::{Options, Postgres, signal};
use quorate_protocol::log::{Appended, Index, Lease, Log, LogError, NodeId, Term};
use quorate_store::{Migrated, Missing, SCHEMA_VERSION, Verdict, migrate, open, survey};

use crate::checkpoints::large;
use crate::suite::{self, LEASE, Place, TIMEOUT, names, row};

pub async fn started() -> Option<Postgres> {
    let postgres = Postgres::start_or_skip(Options::default())?;
    assert_eq!(
        migrate(&postgres.url(), TIMEOUT).await,
        Ok(Migrated {
            from: 0,
            to: SCHEMA_VERSION
        })
    );
    Some(postgres)
}

#[tokio::test(flavor = "multi_thread")]
async fn large_checkpoints_conform() {
    let Some(postgres) = started().await else { return };
    large::run(&Place::new(&postgres.url())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn long_entries_are_compressed_by_the_fast_method() {
    let Some(postgres) = started().await else { return };
    let log = Place::new(&postgres.url()).begun("long").await;
    let mut long = row(2, 1, 2);
    long.entry = vec![b'x'; 100_000];
    assert_eq!(log.append(long).await, Ok(Appended::Committed));
    let method = postgres
        .psql("SELECT pg_column_compression(entry) FROM log WHERE pos = 2")
        .unwrap();
    assert_eq!(method.trim(), "lz4");
}

/// As CockroachDB is with numbers: a statement, a table or a view that leaves a conversion to the database fails here.
#[tokio::test(flavor = "multi_thread")]
async fn conforms_where_conversions_must_be_said() {
    let strict = Options {
        strict: true,
        ..Options::default()
    };
    let Some(postgres) = Postgres::start_or_skip(strict) else {
        return;
    };
    let refused = postgres.psql("SELECT to_timestamp(1::INT8 / 1e9)");
    assert!(refused.is_err(), "it is not strict: {refused:?}");
    migrate(&postgres.url(), TIMEOUT).await.unwrap();
    suite::run(&Place::new(&postgres.url())).await;
    let views = "SELECT viewname FROM pg_views WHERE schemaname = 'public'";
    for view in postgres.psql(views).unwrap().lines() {
        postgres.psql(&format!("SELECT * FROM {view}")).unwrap();
    }
}

/// For operators: the same on their own database.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs QUORATE_TEST_DATABASE_URL"]
async fn conforms_on_the_database_given() {
    let Ok(url) = std::env::var("QUORATE_TEST_DATABASE_URL") else {
        harness::skip("QUORATE_TEST_DATABASE_URL is not set");
        return;
    };
    migrate(&url, TIMEOUT).await.unwrap();
    suite::run(&Place::new(&url)).await;
    large::run(&Place::new(&url)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_in_doubt_are_resolved() {
    let Some(postgres) = started().await else { return };
    let folder = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(folder.path(), &postgres.socket());
    let place = Place::new(&Gateway::url([&gateway]));
    let log = place.begun("doubt").await;
    let mut expected = vec![(1, 1, 1)];
    for (at, fault) in [Fault::Before, Fault::After, Fault::After, Fault::Before]
        .into_iter()
        .enumerate()
    {
        let index = 2 + at as u64;
        let row = row(index, 1, 0xfeed_0000 + u128::from(index));
        gateway.arm(fault, &row.id.to_be_bytes(), 1);
        expected.push((index, 1, row.id));
        assert_eq!(log.append(row).await, Ok(Appended::Committed), "{fault:?}");
        assert_eq!(gateway.struck(), at + 1, "the fault did not strike: nothing was tested");
    }
    assert_eq!(names(&log.tail(Index(1), 99).await.unwrap()), expected);

    // In doubt, and somebody else was faster: the answer is his.
    let other = Place::open(&place, "doubt").await;
    let lost = row(6, 1, 0xdead_0000);
    gateway.arm(Fault::Before, &lost.id.to_be_bytes(), 1);
    let faster = row(6, 1, 0xbeef_0000);
    assert_eq!(other.append(faster).await, Ok(Appended::Committed));
    assert_eq!(log.append(lost).await, Ok(Appended::Taken));

    // A barrier, the lease.
    let barrier = row(7, 2, 0xfeed_0007);
    gateway.arm(Fault::After, &barrier.id.to_be_bytes(), 1);
    assert_eq!(log.barrier(barrier).await, Ok(Appended::Committed));
    let incarnation = 0x0123_4567_89ab_cdef;
    gateway.arm(Fault::After, &u64::to_be_bytes(incarnation), 1);
    assert_eq!(
        log.take(Lease::default(), NodeId(1), incarnation, LEASE).await,
        Ok(Some(Term(1)))
    );
    assert_eq!(gateway.struck(), 7);
}

/// The connection stays and says nothing: the statement is given up, on another connection it is found carried out.
#[tokio::test(flavor = "multi_thread")]
async fn silence_is_not_waited_for_for_ever() {
    let Some(postgres) = started().await else { return };
    let folder = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(folder.path(), &postgres.socket());
    let log = Place::new(&Gateway::url([&gateway])).begun("silence").await;
    let row = row(2, 1, 0xfeed_0002);
    gateway.arm(Fault::Silence, &row.id.to_be_bytes(), 1);
    let before = Instant::now();
    let append = log.append(row);
    let read = async {
        let tail = log.tail(Index(0), 9).await.unwrap();
        (tail.len(), before.elapsed())
    };
    let (appended, (_, read_after)) = tokio::join!(append, read);
    assert_eq!(appended, Ok(Appended::Committed));
    assert!(before.elapsed() < Duration::from_secs(10), "{:?}", before.elapsed());
    assert!(
        read_after < Duration::from_secs(2),
        "a stuck append held up reading for {read_after:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_host_is_tried() {
    let Some(mut postgres) = started().await else { return };
    let folder = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|name| Gateway::start(&folder.path().join(name), &postgres.socket()));
    let url = Gateway::url([&first, &second]);
    first.set_silent(true); // accepts and says nothing
    let before = Instant::now();
    let log = Place::new(&url).begun("hosts").await;
    assert!(
        before.elapsed() < Duration::from_secs(5),
        "every connection waited for the first host by itself: {:?}",
        before.elapsed()
    );
    second.set_closed(true);
    first.set_silent(false);
    let break_it = row(2, 1, 0xfeed_0002);
    second.arm(Fault::After, &break_it.id.to_be_bytes(), 1);
    assert_eq!(
        log.append(break_it).await,
        Ok(Appended::Committed),
        "through the first again"
    );

    // The database goes and comes back in the middle of a call.
    postgres.stop();
    let before = Instant::now();
    let short = open(&url, "hosts", Duration::from_secs(1), Missing::Create).await;
    assert!(matches!(short, Err(LogError::Unavailable(_))), "{short:?}");
    assert!(
        before.elapsed() < Duration::from_secs(3),
        "patience was 1 s, it took {:?}",
        before.elapsed()
    );
    let append = tokio::spawn(async move { (log.append(row(3, 1, 3)).await, log) });
    tokio::task::block_in_place(|| postgres.start());
    let (appended, log) = append.await.unwrap();
    assert_eq!(appended, Ok(Appended::Committed));
    assert_eq!(log.head().await.unwrap().index, Index(3));
}

/// A stopped server accepts connections (the kernel does) and never answers.
#[tokio::test(flavor = "multi_thread")]
async fn patience_ends_with_a_stopped_server() {
    let Some(postgres) = started().await else { return };
    signal("-STOP", postgres.pid());
    let before = Instant::now();
    let opened = open(&postgres.url(), "m", Duration::from_secs(1), Missing::Create).await;
    signal("-CONT", postgres.pid());
    assert!(matches!(opened, Err(LogError::Unavailable(_))), "{opened:?}");
    assert!(before.elapsed() < Duration::from_secs(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_ends_well_when_another_overtakes_it() {
    let Some(postgres) = started().await else { return };
    let indexes = || {
        postgres
            .psql("SELECT indexdef FROM pg_indexes WHERE schemaname = 'public' ORDER BY 1")
            .unwrap()
    };
    let before = indexes();
    postgres.psql("DELETE FROM quorate_schema").unwrap();
    assert!(migrate(&postgres.url(), TIMEOUT).await.is_err(), "nobody is ahead");
    let overtake = format!(
        "DELETE FROM quorate_schema;
         CREATE FUNCTION overtake() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO quorate_schema SELECT generate_series(2, {SCHEMA_VERSION}); RETURN NULL; END';
         CREATE TRIGGER overtake AFTER INSERT ON quorate_schema FOR EACH ROW WHEN (NEW.version = 1) EXECUTE FUNCTION overtake()"
    );
    postgres.psql(&overtake).unwrap();
    assert_eq!(migrate(&postgres.url(), TIMEOUT).await.unwrap().from, 0);
    assert_eq!(indexes(), before);
    postgres.psql("SELECT nic FROM nic_rx").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_operator_must_do_is_said() {
    let Some(postgres) = Postgres::start_or_skip(Options::default()) else {
        return;
    };
    let url = postgres.url();
    let opened = async |url: &str| open(url, "m", TIMEOUT, Missing::Refuse).await.unwrap_err();
    let says = |error: LogError, kind: fn(String) -> LogError, what: &str| {
        let text = error.to_string();
        assert!(text.contains(what), "{text}");
        assert_eq!(
            std::mem::discriminant(&error),
            std::mem::discriminant(&kind(String::new())),
            "{text}"
        );
    };
    says(opened(&url).await, LogError::Schema, "quorate db migrate");
    let migrations = futures_util::future::join_all((0..4).map(|_| migrate(&url, TIMEOUT))).await;
    for done in migrations {
        assert_eq!(done.unwrap().to, SCHEMA_VERSION, "several at once");
    }
    says(opened(&url).await, LogError::Machine, "no machine \"m\"");
    says(
        opened(&url.replace("/postgres?", "/nowhere?")).await,
        LogError::NoDatabase,
        "Create the database",
    );
    says(
        opened(&url.replace("user=postgres", "user=nobody")).await,
        LogError::Refused,
        "user",
    );
    postgres.psql("CREATE ROLE weak LOGIN").unwrap();
    says(
        opened(&url.replace("user=postgres", "user=weak")).await,
        LogError::Refused,
        "GRANT",
    );
    postgres
        .psql("INSERT INTO quorate_schema (version) VALUES (99)")
        .unwrap();
    says(opened(&url).await, LogError::OtherTables, "version 99");
}

/// `quorate db check` names what can lose entries or keep a node from working, and what helps.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_wrong_with_a_database_is_found() {
    let careless = Options {
        settings: vec!["fsync = off".to_owned()],
        ..Options::default()
    };
    let Some(postgres) = Postgres::start_or_skip(careless) else {
        return;
    };
    let wrong = async |url: &str| {
        let findings = survey(url, "m", TIMEOUT).await.unwrap();
        let unknown = findings.iter().find(|finding| finding.verdict == Verdict::Unknown);
        assert!(url.contains("weak") || unknown.is_none(), "{unknown:?}");
        let wrong = findings.into_iter().filter(|finding| finding.verdict == Verdict::Wrong);
        wrong
            .map(|finding| {
                assert!(!finding.remedy.is_empty(), "{finding:?}");
                finding.about
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(wrong(&postgres.url()).await, ["tables", "disk"]);
    migrate(&postgres.url(), TIMEOUT).await.unwrap();
    assert_eq!(wrong(&postgres.url()).await, ["disk"]);
    postgres
        .psql("CREATE ROLE weak LOGIN; GRANT SELECT ON ALL TABLES IN SCHEMA public TO weak")
        .unwrap();
    let weak = postgres.url().replace("user=postgres", "user=weak");
    assert_eq!(wrong(&weak).await, ["privileges", "disk"]);
    // A second host that nobody listens at; and now a commit should wait for a standby.
    let two = postgres.url().replace("host=", "host=/nowhere&host=");
    assert_eq!(
        wrong(&two).await,
        [
            format!("host /nowhere:{}", postgres.port()).as_str(),
            "disk",
            "standbys"
        ]
    );
}

/// The database's own settings must not take durability or the isolation level away. A trigger writes down what they are
/// when a row is appended.
#[tokio::test(flavor = "multi_thread")]
async fn settings_of_the_database_do_not_weaken_the_log() {
    let Some(postgres) = started().await else { return };
    for statement in [
        "ALTER DATABASE postgres SET synchronous_commit = off",
        "ALTER DATABASE postgres SET default_transaction_isolation = 'serializable'",
        "CREATE TABLE seen (durable TEXT, isolation TEXT)",
        "CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO seen VALUES (current_setting('synchronous_commit'), current_setting('transaction_isolation'));
            RETURN NEW; END $$",
        "CREATE TRIGGER see BEFORE INSERT ON log FOR EACH ROW EXECUTE FUNCTION see()",
    ] {
        postgres.psql(statement).unwrap();
    }
    Place::new(&postgres.url()).begun("settings").await;
    assert_eq!(
        postgres.psql("SELECT DISTINCT * FROM seen").as_deref(),
        Ok("on|read committed")
    );
}

/// A sequencer wants more sessions than the server has. Another node must still be able to start.
#[tokio::test(flavor = "multi_thread")]
async fn sessions_for_appends_leave_connections_to_others() {
    let settings = vec!["max_connections = 22".to_owned()];
    let Some(postgres) = Postgres::start_or_skip(Options {
        settings,
        ..Options::default()
    }) else {
        return;
    };
    migrate(&postgres.url(), TIMEOUT).await.unwrap();
    let place = Place::new(&postgres.url());
    let log = place.begun("crowded").await;
    let until = Instant::now() + TIMEOUT;
    let keep_until = async |wanted, done: fn(u8) -> bool| {
        while !done(log.keep_sessions(wanted)) {
            assert!(Instant::now() < until, "{} sessions", log.keep_sessions(wanted));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    keep_until(4, |sessions| sessions == 4).await;
    let greedy = keep_until(16, |sessions| sessions > 6);
    let is_greedy = tokio::time::timeout(Duration::from_secs(2), greedy).await.is_ok();
    assert!(!is_greedy, "{} sessions", log.keep_sessions(16));
    for _ in 0..2 {
        place.open("crowded").await.tail(Index(0), 1).await.unwrap();
    }
}
