//! What grows must shrink, also when there is a great deal of it.

use std::time::{Duration, Instant};

use harness::large::{CHECKPOINTS, CONTENT_BYTES, Size, fill, settings};
use harness::postgres::{Options, Postgres};
use quorate_protocol::log::{Index, Log};
use quorate_store::{Removal, Store, migrate};

use crate::suite::{Place, TIMEOUT};

/// A statement is taken for lost after 5 s.
const PAGE_MAX: Duration = Duration::from_millis(2500);

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_removed_first_and_the_rest_in_pages() {
    removal(Size {
        blocks: 50_000,
        changed: 10_000,
    })
    .await;
}

/// With 3.2 GB of contents one statement took 4 to 8 s, and the log's own removal came after it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "fills a database for minutes: make test-all"]
async fn gigabytes_are_removed_in_short_pages() {
    removal(Size {
        blocks: 750_000,
        changed: 50_000,
    })
    .await;
}

async fn removal(size: Size) {
    let options = Options {
        settings: settings(),
        ..Options::default()
    };
    let Some(postgres) = Postgres::start_or_skip(options) else {
        return;
    };
    migrate(&postgres.url(), TIMEOUT).await.unwrap();
    let place = Place::new(&postgres.url());
    let store = place.begun("growth").await;
    let filling = Instant::now();
    fill(&postgres, &place.name("growth"), size);
    let database = postgres.psql("SELECT pg_size_pretty(pg_database_size(current_database()))");
    eprintln!("{} made in {:.1?}", database.unwrap(), filling.elapsed());

    let [_, newest] = CHECKPOINTS;
    let contents = || postgres.psql("SELECT count(*) FROM content").unwrap();
    assert_eq!(contents(), (size.blocks + size.changed).to_string());
    let (mut removal, begun) = (Removal::default(), Instant::now());
    let mut longest = Duration::ZERO;
    let mut log_after = None;
    loop {
        let page = Instant::now();
        let done = removal.run(&store, Index(newest), 1, |_| std::future::ready(())).await;
        longest = longest.max(page.elapsed());
        if log_after.is_none() && store.tail(Index(newest - 1), 1).await.unwrap().is_empty() {
            assert_eq!(
                contents(),
                (size.blocks + size.changed).to_string(),
                "the log went first"
            );
            log_after = Some(begun.elapsed());
        }
        if done.unwrap() {
            break;
        }
    }
    let removed_mb = size.changed * CONTENT_BYTES / 1_000_000;
    eprintln!(
        "log trimmed after {:.1?}, {removed_mb} MB of contents after {:.1?}, longest page {longest:.0?}",
        log_after.unwrap(),
        begun.elapsed()
    );
    assert_eq!(contents(), size.blocks.to_string());
    assert_eq!(store.agreed().await.unwrap().len(), 1);
    assert!(longest < PAGE_MAX, "a page took {longest:?}");
}
