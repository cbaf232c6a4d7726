use std::cell::Cell;
use std::convert::Infallible;

use quorate_protocol::log::{Index, NodeId};

use super::*;
use crate::{AnyLog, Header, Missing, STORING, Store};

async fn store(directory: &tempfile::TempDir, name: &str) -> AnyLog {
    let url = format!("sqlite:{}/{name}", directory.path().display());
    crate::migrate(&url, crate::TIMEOUT).await.unwrap();
    crate::open(&url, "m", crate::TIMEOUT, Missing::Create).await.unwrap()
}

fn header(index: u64, blocks: u64) -> Header {
    Header {
        index: Index(index),
        state: STORING,
        uploader: NodeId(0),
        at_ns: 0,
        digest: [1; 32],
        description: Vec::new(),
        blocks,
        bytes: 0,
    }
}

/// Blocks with the same `value` are equal, and those with 0 are zero.
fn block(number: i64, value: i64) -> Result<(Place, Vec<u8>), Infallible> {
    let bytes = value.to_le_bytes().repeat(BLOCK_BYTES / 8);
    let hash = (value != 0).then(|| *blake3::hash(&bytes).as_bytes());
    let (space, hash) = (0, hash.unwrap_or(ZERO_BLOCK));
    Ok((Place { space, number, hash }, bytes))
}

async fn all(store: &AnyLog, index: u64) -> Page {
    let mut all = Vec::new();
    let mut pages = Pages::new(|page| {
        all.extend(page);
        Ok::<_, Infallible>(())
    });
    transfer(Whole::new(store, Index(index)), &mut pages).await.unwrap();
    all
}

#[tokio::test]
async fn the_last_change_of_each_block_arrives() {
    let directory = tempfile::tempdir().unwrap();
    let (here, there) = (store(&directory, "a").await, store(&directory, "b").await);
    for (index, base, count) in [(1, None, 9000), (2, Some(Index(1)), 8500), (3, Some(Index(2)), 5)] {
        let blocks = Local::with_contents((0..count).map(|number| block(number, number % 700 * index)));
        let header = header(index as u64, count as u64);
        store_whole(&here, (&header, base), blocks, drop).await.unwrap();
    }
    let (changed, mut done) = (Changed::since(At(&here, Index(3)), None).await.unwrap(), 0);
    let header = header(3, changed.count);
    let stored = store_whole(&there, (&header, None), changed, |blocks| done += blocks);
    stored.await.unwrap();
    assert_eq!(done, 9000);
    let arrived = all(&there, 3).await;
    assert!(arrived == all(&here, 3).await);
    for (number, value) in [(0, 0), (4, 12), (5, 10), (8501, 101)] {
        let Ok((place, bytes)) = block(number, value);
        assert!(arrived[number as usize] == (place, (value != 0).then_some(bytes)));
    }
}

#[tokio::test]
async fn damage_stops_a_transfer_and_the_next_one_reads_only_the_rest() {
    let directory = tempfile::tempdir().unwrap();
    let (store, reads, header) = (store(&directory, "a").await, Cell::new(0), header(1, 1000));
    let source = |sound| {
        let reads = &reads;
        Local::new((0..1000).map(|number| block(number, number + 1)), move |_, bytes| {
            (reads.replace(reads.get() + 1) < sound).then_some(bytes)
        })
    };
    let stopped = store_whole(&store, (&header, None), source(600), drop).await;
    assert!(matches!(stopped, Err(Stopped::Damaged(what)) if what.ends_with("does not match its hash")));
    assert!(store.agreed().await.unwrap().is_empty());
    reads.set(0);
    store_whole(&store, (&header, None), source(1000), drop).await.unwrap();
    assert_eq!(reads.get(), 1000 - 512);
}
