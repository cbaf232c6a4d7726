//! What is too large for one statement is stored, read and removed in parts, and nobody notices.

use quorate_protocol::log::Index;
use quorate_store::{AGREED, Frame, Header, ReadableState, Removal, Serial, Store, WHOLE};

use super::{header, put, read, remove, store_agreed};
use crate::suite;

/// More than CockroachDB takes in a message.
const LONG_BYTES: usize = 17 << 20;

/// All cases, on one place. They take seconds, so they are not part of the suite that runs on every kind of connection.
pub async fn run(place: &suite::Place) {
    a_long_description_is_kept_with_its_checkpoint(place).await;
    many_rows_take_several_pages(place).await;
}

/// A checkpoint without blocks whose description has equal and different parts.
pub fn described_at_length(index: u64) -> Header {
    let mut description = vec![7; LONG_BYTES + 5];
    for (at, part) in description.chunks_mut(1 << 20).enumerate() {
        part[0] = at as u8;
    }
    description[1] = index as u8;
    Header {
        description,
        ..header(index, 0)
    }
}

async fn a_long_description_is_kept_with_its_checkpoint(place: &suite::Place) {
    let store = place.begun("description").await;
    let odd = Header {
        description: b"quorate pieces 1".to_vec(),
        ..header(30, 0)
    };
    let all = [described_at_length(10), described_at_length(20), odd];
    for (new, base) in all.iter().zip([None, Some(Index(10)), Some(Index(20))]) {
        assert_eq!(store.begin(new, base).await, Ok(true));
        assert_eq!(store.raise(new.index, AGREED).await, Ok(true));
    }
    remove(&store, 20, &mut Removal::default()).await;
    assert_eq!(store.header(Index(10)).await, Ok(None));
    for kept in &all[1..] {
        let found = store.header(kept.index).await.unwrap().unwrap();
        assert!(found.description == kept.description, "at {:?}", kept.index);
    }
}

async fn many_rows_take_several_pages(place: &suite::Place) {
    let store = place.begun("many").await;
    let many: Vec<_> = (0..5000).map(|number| (0, number, (number % 3) as u8)).collect();
    let few = [(-1, 0, 1), (1, 0, 2)];
    store_agreed(&store, 10, None, &few).await;
    // Abandoned twice: the first one is cleared by one of the same entry, the second by a later one.
    for blocks in [&many[..], &many[1..]] {
        assert_eq!(store.begin(&header(20, blocks.len()), Some(Index(10))).await, Ok(true));
        assert!(put(&store, 20, &blocks[1..]).await);
        assert_eq!(store.raise(Index(20), WHOLE).await, Ok(false), "one is missing");
    }
    store_agreed(&store, 30, Some(10), &[]).await;
    assert_eq!(read(&store, 30, 99).await, few);
    store_agreed(&store, 40, Some(30), &many).await;
    assert_eq!(read(&store, 40, 3000).await.len(), many.len() + few.len());
    assert_eq!(
        store.blocks(Index(10), None, 2).await.unwrap().len(),
        2,
        "later blocks lie between them"
    );
}

/// 18 MiB of serial output, and as much of frames.
pub fn talkative() -> ReadableState {
    let (at_ns, indexes) = (1, || (1..=288).map(Index));
    let (text, bytes) = ("x".repeat(64 << 10), vec![1; 64 << 10]);
    let serial = indexes().map(|index| Serial {
        index,
        at_ns,
        port: 0,
        text: text.clone(),
    });
    let frames = indexes().map(|_| Frame {
        index: Index(1),
        at_ns,
        nic: 0,
        received: true,
        bytes: bytes.clone(),
    });
    ReadableState {
        serial: serial.collect(),
        frames: frames.collect(),
        ..ReadableState::default()
    }
}
