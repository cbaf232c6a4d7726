//! Appends that are under way together: they arrive in any order, some never, and no reader sees a row that is void.

use std::collections::BTreeMap;

use quorate_protocol::log::{APPENDS_MAX, Appended, Index, Log, Row};
use quorate_store::{AnyLog, check_log};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::suite::{Place, genesis, names, row};

/// Position, term and id of what readers see after genesis; all ways to read agree on it.
async fn seen(log: &AnyLog) -> Vec<(u64, u64, u128)> {
    let rows = log.tail(Index(0), 1000).await.unwrap();
    assert_eq!(log.read_range(Index(0), 1000).await.unwrap(), rows);
    let (head, last) = (log.head().await.unwrap(), rows.last().unwrap());
    assert_eq!((head.index, head.term, head.id), (last.index, last.term, last.id));
    assert_eq!(log.watch().await.unwrap().1, head);
    for after in 1..=u64::from(APPENDS_MAX) {
        assert_eq!(log.tail(Index(head.index.0 + after), 10).await, Ok(vec![]));
    }
    names(&rows[1..])
}

pub async fn run(place: &Place) {
    if place.url().is_some_and(|url| url.starts_with("sqlite:")) {
        let log = place.begun("ahead").await;
        assert_eq!(log.keep_sessions(APPENDS_MAX), 1, "it has one writer");
        assert_eq!(log.append_ahead(row(3, 1, 3), 1).await, Ok(Appended::Fenced));
        return;
    }
    rows_count_when_the_hole_before_them_is_filled(place).await;
    a_later_term_replaces_void_rows(place).await;
    for seed in 0..4 {
        what_was_read_once_stays(place, seed).await;
    }
}

async fn rows_count_when_the_hole_before_them_is_filled(place: &Place) {
    let log = place.begun("hole").await;
    assert_eq!(log.append_ahead(row(4, 1, 4), 2).await, Ok(Appended::Committed));
    assert_eq!(log.append_ahead(row(3, 1, 3), 1).await, Ok(Appended::Committed));
    assert_eq!(seen(&log).await, [(1, 1, 1)]);
    // Whoever believes that these count is stopped.
    assert_eq!(log.append(row(5, 1, 5)).await, Ok(Appended::Fenced));
    assert_eq!(log.append_ahead(row(5, 1, 5), 1).await, Ok(Appended::Fenced));
    assert_eq!(log.barrier(row(5, 2, 5)).await, Ok(Appended::Fenced));
    assert_eq!(
        log.append_ahead(row(3, 2, 9), 1).await,
        Ok(Appended::Fenced),
        "no barrier"
    );
    assert_eq!(log.append(row(2, 1, 2)).await, Ok(Appended::Committed));
    assert_eq!(log.append(row(4, 1, 4)).await, Ok(Appended::Committed), "again");
    assert_eq!(log.append(row(5, 1, 5)).await, Ok(Appended::Committed));
    assert_eq!(seen(&log).await, [1, 2, 3, 4, 5].map(|at| (at, 1, u128::from(at))));
}

async fn a_later_term_replaces_void_rows(place: &Place) {
    let log = place.open("void").await;
    log.genesis(genesis().to_row()).await.unwrap();
    let first =
        quorate_protocol::log::Entry::after(&genesis(), quorate_protocol::log::Term(1), 1, vec![], genesis().grant);
    assert_eq!(log.barrier(first.to_row()).await, Ok(Appended::Committed));
    for (index, ahead) in [(3, 1), (4, 2), (6, 4)] {
        assert_eq!(
            log.append_ahead(row(index, 1, 10), ahead).await,
            Ok(Appended::Committed)
        );
    }
    assert_eq!(check_log(&log, None, |_| {}).await.unwrap().damage, None);
    assert_eq!(log.barrier(row(2, 2, 20)).await, Ok(Appended::Committed));
    assert_eq!(log.append(row(2, 1, 10)).await, Ok(Appended::Taken), "too late");
    assert_eq!(log.append_ahead(row(4, 2, 21), 1).await, Ok(Appended::Committed));
    assert_eq!(log.append_ahead(row(4, 1, 10), 2).await, Ok(Appended::Taken), "again");
    assert_eq!(seen(&log).await, [(1, 1, 1), (2, 2, 20)]);
    assert_eq!(log.barrier(row(3, 3, 30)).await, Ok(Appended::Committed));
    assert_eq!(log.append(row(3, 2, 22)).await, Ok(Appended::Taken));
    assert_eq!(log.append(row(4, 3, 31)).await, Ok(Appended::Committed));
    assert_eq!(seen(&log).await, [(1, 1, 1), (2, 2, 20), (3, 3, 30), (4, 3, 31)]);
}

/// A term: the last position that is committed for its sequencer, and the later rows with whether the store has them.
#[derive(Default)]
struct Reign {
    committed: u64,
    pending: BTreeMap<u64, bool>,
}

/// Sequencers that never give up; their statements arrive in any order, several at once, and more than once.
async fn what_was_read_once_stays(place: &Place, seed: u64) {
    let (log, mut random) = (place.open(&format!("random-{seed}")).await, StdRng::seed_from_u64(seed));
    log.genesis(genesis().to_row()).await.unwrap();
    let named = |index: u64, term: u64| row(index, term, u128::from(term << 32 | index));
    let (mut reigns, mut wire, mut truth) = (Vec::<Reign>::new(), Vec::<(Row, u8)>::new(), Vec::new());
    for step in 0..120 {
        log.keep_sessions(4);
        if step % 12 == 0 {
            let committed = truth.len() as u64 + 1;
            let barrier = named(committed, reigns.len() as u64 + 1);
            assert_eq!(log.barrier(barrier).await, Ok(Appended::Committed));
            reigns.push(Reign {
                committed,
                ..Reign::default()
            });
        }
        for (term, reign) in (1..).zip(&mut reigns).filter(|(_, reign)| reign.pending.len() < 6) {
            let ahead = reign.pending.len() as u8;
            let index = reign.committed + 1 + u64::from(ahead);
            reign.pending.insert(index, false);
            wire.push((named(index, term), ahead));
        }
        let mut arrive = Vec::new();
        while arrive.len() < 3 && !wire.is_empty() && random.random_bool(0.7) {
            let at = random.random_range(0..wire.len());
            arrive.push(if random.random_bool(0.8) {
                wire.remove(at)
            } else {
                wire[at].clone()
            });
        }
        let answers = arrive.iter().map(|(row, ahead)| log.append_ahead(row.clone(), *ahead));
        for (answer, (row, _)) in futures_util::future::join_all(answers).await.into_iter().zip(&arrive) {
            let reign = &mut reigns[row.term.0 as usize - 1];
            if let Some(is_stored) = reign.pending.get_mut(&row.index.0) {
                *is_stored |= answer == Ok(Appended::Committed);
            }
            while reign.pending.get(&(reign.committed + 1)) == Some(&true) {
                reign.committed += 1;
                reign.pending.remove(&reign.committed);
            }
        }
        let now = names(&log.tail(Index(1), 1000).await.unwrap());
        assert!(
            now.starts_with(&truth),
            "seed {seed}, step {step}: {truth:?}, then {now:?}"
        );
        for (term, reign) in (1..).zip(&reigns) {
            assert_eq!(
                now[reign.committed as usize - 1].1,
                term,
                "seed {seed}: committed, and gone"
            );
        }
        truth = now;
    }
    assert_eq!(seen(&log).await, truth);
    assert!(truth.len() > reigns.len() + 10, "seed {seed}: little was tested");
}
