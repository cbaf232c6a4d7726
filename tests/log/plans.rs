//! What a statement costs does not depend on what PostgreSQL believes about its tables. The server itself counts the buffers that each
//! of our statements touches (`pg_stat_statements`).

use harness::large::settings;
use harness::postgres::{Options, Postgres};
use quorate_protocol::log::{Appended, Index, Log, NodeId};
use quorate_store::heartbeats::Heartbeats;
use quorate_store::{AnyLog, Changes, Page, Store, migrate};

use crate::checkpoints::{header, put, store_agreed};
use crate::heartbeats::heartbeat;
use crate::suite::{LEASE, Place, TIMEOUT, row};

/// Rows of a machine in each table. To read all of them takes 130 buffers or more.
const ROWS: u64 = 20_000;
/// Statements work on four rows here.
const BUFFERS_MAX: u64 = 100;
/// For each row that the removal of a machine deletes.
const BUFFERS_PER_ROW_MAX: u64 = 8;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-all"]
async fn no_statement_depends_on_the_estimates() {
    let mut settings = settings();
    settings.push("shared_preload_libraries = 'pg_stat_statements'".to_owned());
    let options = Options {
        settings,
        ..Options::default()
    };
    let Some(postgres) = Postgres::start_or_skip(options) else {
        return;
    };
    let sql = |statement: &str| postgres.psql(statement).unwrap();
    sql("CREATE SCHEMA counters; CREATE EXTENSION pg_stat_statements SCHEMA counters");
    let above = |limit: &str| {
        sql(&format!(
            "SELECT (shared_blks_hit + shared_blks_read) / calls, query FROM counters.pg_stat_statements
             WHERE query LIKE '%::INT8%' AND shared_blks_hit + shared_blks_read > {limit}"
        ))
    };
    for belief in [
        "never analysed",
        "analysed while empty",
        "analysed with another machine",
    ] {
        sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public");
        migrate(&postgres.url(), TIMEOUT).await.unwrap();
        let place = Place::new(&postgres.url());
        if belief.ends_with("another machine") {
            place.begun("other").await;
            grow(&postgres, &place.name("other"));
        }
        if belief.starts_with("analysed") {
            sql("VACUUM ANALYZE");
        }
        // One handle has prepared its statements while the machine was small; the other one is new.
        let early = place.begun("new").await;
        work(&early, 2, None).await;
        grow(&postgres, &place.name("new"));
        sql("SELECT counters.pg_stat_statements_reset()");
        work(&early, ROWS + 100, Some(ROWS)).await;
        work(&place.open("new").await, ROWS + 104, Some(ROWS + 103)).await;
        assert!(above("0").contains("FROM block"), "nothing was counted");
        assert_eq!(above(&format!("{BUFFERS_MAX} * calls")), "", "{belief}");

        sql("DELETE FROM heartbeat; SELECT counters.pg_stat_statements_reset()");
        quorate_store::remove(&postgres.url(), &place.name("new"), TIMEOUT)
            .await
            .unwrap();
        let limit = format!("{BUFFERS_MAX} * calls + {BUFFERS_PER_ROW_MAX} * rows");
        assert_eq!(above(&limit), "", "{belief}");
    }
}

/// Gives a machine an agreed checkpoint at [`ROWS`], and a log that ends 99 entries after it.
fn grow(postgres: &Postgres, machine: &str) {
    let me = postgres
        .psql(&format!("SELECT machine FROM machine WHERE name = '{machine}'"))
        .unwrap();
    let (all, hash) = (
        format!("FROM generate_series(100, {ROWS} + 99) AS i"),
        "sha256(int8send(i))",
    );
    let statements = format!(
        "DELETE FROM log WHERE machine = {me} AND pos > 0;
         INSERT INTO log SELECT {me}, i, 1, gen_random_uuid(), '' {all};
         INSERT INTO block SELECT {me}, -1, i, {ROWS}, {hash} {all};
         INSERT INTO content SELECT {me}, {hash}, {ROWS}, 'x' {all};
         INSERT INTO content_use SELECT {me}, {hash}, {ROWS} {all};
         INSERT INTO serial_output SELECT {me}, i, 0, 0, 'x' {all};
         INSERT INTO checkpoint VALUES ({me}, {ROWS}, 2, 0, 0, sha256(''), '', {ROWS}, 0)"
    );
    postgres.psql(&statements).unwrap();
}

/// Makes every call of a node once. Appends the entries from `next` to `next + 3`, and leaves an agreed checkpoint at the last one.
async fn work(store: &AnyLog, next: u64, base: Option<u64>) {
    for (index, ahead) in (next..).zip([0, 0, 1, 0]) {
        let appended = store.append_ahead(row(index, 1, index.into()), ahead).await;
        assert_eq!(appended, Ok(Appended::Committed));
    }
    assert_eq!(store.barrier(row(next, 2, 1)).await, Ok(Appended::Taken));
    assert_eq!(store.tail(Index(next - 1), 4).await.unwrap().len(), 4);
    assert_eq!(store.head().await.unwrap().index, Index(next + 3));
    let (lease, _) = store.watch().await.unwrap();
    let term = store.take(lease, NodeId(0), 1, LEASE).await.unwrap().unwrap();
    store.renew(term, NodeId(0), LEASE).await.unwrap();
    store.beat(&heartbeat(0, 1)).await.unwrap();
    store.heartbeats().await.unwrap();

    // These places are the last of the machine's, so a scan from its first row would be long.
    let blocks: Vec<_> = (1..=4).map(|at| (-1, ROWS as i64 + i64::from(at), at)).collect();
    assert_eq!(store.begin(&header(next, 4), base.map(Index)).await, Ok(true));
    assert!(put(store, next, &blocks).await);
    let newest = Index(next + 3);
    store_agreed(store, newest.0, base, &blocks).await;
    store.agreed().await.unwrap();
    store.header(newest).await.unwrap().unwrap();
    for after in [None, Some((-1, ROWS as i64 / 2)), Some((-1, ROWS as i64))] {
        assert_eq!(store.blocks(newest, after, 4).await.unwrap().len(), 4);
    }
    let changes = store.changes((Index(next), 0, 0), newest, 4).await.unwrap();
    let hashes: Vec<_> = changes.iter().map(|(_, place)| place.hash).collect();
    assert_eq!(store.contents(hashes.clone()).await.unwrap().len(), 4);
    assert_eq!(store.reuse(newest, hashes).await.unwrap().len(), 4);
    for page in [
        Page::Checkpoints,
        Page::Entries { from: Index(1) },
        Page::Changes {
            after: (Index(0), 0, 0),
        },
        Page::Changes {
            after: (Index(next), 0, 0),
        },
        Page::Contents {
            after: (Index(0), [0; 32]),
        },
        Page::Contents {
            after: (Index(ROWS), [0x80; 32]),
        },
    ] {
        store.remove(page, newest, 4).await.unwrap();
    }
}
