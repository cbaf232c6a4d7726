//! What a store must do for nodes that have a copy of their own.

use quorate_protocol::log::{Appended, Index, Log, NodeId, Term};
use quorate_store::{Changes, Restore, Store};

use super::{agreed, data_of, hash_of, header, place_of, put, read, store_agreed};
use crate::suite::{self, LEASE, names, row};

pub async fn what_is_there_is_not_moved_again(place: &suite::Place) {
    let store = place.begun("changes").await;
    store_agreed(&store, 10, None, &[(-1, 1, 1), (0, 1, 2), (0, 2, 3)]).await;
    store_agreed(&store, 20, Some(10), &[(-1, 1, 0), (0, 2, 4)]).await;
    assert_eq!(store.begin(&header(30, 2), Some(Index(20))).await, Ok(true));
    assert!(put(&store, 30, &[(0, 3, 5)]).await);

    let changes = async |after, limit| store.changes(after, Index(20), limit).await.unwrap();
    let second = [(-1, 1, 0), (0, 2, 4)].map(|block| (Index(20), place_of(block)));
    assert_eq!(changes((Index(10), i64::MAX, i64::MAX), 9).await, second);
    assert_eq!(changes((Index(10), 0, 2), 1).await, second[..1]);
    assert_eq!(changes((Index(20), -1, 1), 9).await, second[1..]);
    let contents = store.contents(vec![hash_of(9), hash_of(4)]).await.unwrap();
    assert!(contents.len() == 1 && contents[0].data == data_of(4));

    // Another node takes the upload over.
    assert_eq!(store.begin(&header(40, 2), Some(Index(20))).await, Ok(true));
    let there = store.reuse(Index(40), vec![hash_of(5), hash_of(6)]).await;
    assert_eq!(there, Ok(vec![hash_of(5)]));
}

pub async fn a_past_can_be_put_back(place: &suite::Place) {
    let (store, other) = (place.begun("restored").await, place.begun("not restored").await);
    for store in [&store, &other] {
        store_agreed(store, 1, None, &[(0, 1, 2)]).await;
    }
    for (term, incarnation) in [(7, 5), (3, 2)] {
        store.raise_term(Term(term)).await.unwrap();
        store.raise_incarnation(NodeId(1), incarnation).await.unwrap();
    }
    assert_eq!(store.incarnate(NodeId(1)).await, Ok(6));
    let (lease, _) = store.watch().await.unwrap();
    assert_eq!(store.take(lease, NodeId(1), 6, LEASE).await, Ok(Some(Term(8))));

    store.clear_in(Term(7)).await.unwrap();
    assert_eq!(
        (store.head().await.unwrap().index, read(&store, 1, 9).await),
        (Index(1), vec![(0, 1, 2)])
    );
    store.clear_in(Term(8)).await.unwrap();
    assert_eq!(store.head().await.unwrap().index, Index(0));
    assert_eq!((agreed(&store).await, read(&store, 1, 9).await), (vec![], vec![]));
    store.clear_contents_in(Term(7)).await.unwrap();
    assert_eq!(store.contents(vec![hash_of(2)]).await.unwrap().len(), 1);
    store.clear_contents_in(Term(8)).await.unwrap();
    assert_eq!(store.contents(vec![hash_of(2)]).await, Ok(vec![]));
    for _ in 0..2 {
        store.put_row(row(50, 4, 50)).await.unwrap();
    }
    assert_eq!(store.append(row(51, 4, 51)).await, Ok(Appended::Committed));
    assert_eq!(
        names(&store.tail(Index(50), 9).await.unwrap()),
        [(50, 4, 50), (51, 4, 51)]
    );
    assert_eq!(read(&other, 1, 9).await, [(0, 1, 2)]);
    assert_eq!(other.head().await.unwrap().index, Index(1));
}
