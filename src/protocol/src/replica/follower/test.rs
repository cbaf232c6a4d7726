use super::*;
use crate::log::{Grant, Input, Payload, Term};
use proptest::prelude::*;

fn chain_of(count: u64) -> Vec<Entry> {
    let mut entries = vec![Entry::genesis([0; 32], AgreedTime(100))];
    for n in 1..=count {
        let grant = Grant {
            ticks: 10,
            until: AgreedTime(100 + n),
        };
        let id = InputId {
            origin: NodeId(0),
            incarnation: 1,
            sequence: n,
        };
        let input = Input {
            id,
            payload: Payload::frame(vec![7; 3]),
        };
        let last = entries.last().expect("genesis is there");
        entries.push(Entry::after(last, Term(1), u128::from(n), vec![input], grant));
    }
    entries
}

fn indices(entries: &[Arc<Entry>]) -> Vec<u64> {
    entries.iter().map(|entry| entry.index.0).collect()
}

#[test]
fn doorbells_beyond_a_hole_wait_for_it() {
    let log = chain_of(4);
    let mut follower = Follower::new(&Start::at(&log[0]), None);
    assert_eq!(follower.take_in(log[3].to_row()), Ok(vec![]));
    assert_eq!(follower.take_in(log[2].to_row()), Ok(vec![]));
    assert_eq!(follower.next_to_run(), None);
    assert!(follower.wants_reading());
    let taken = follower.take_in(log[1].to_row()).expect("they fit");
    assert_eq!(indices(&taken), [1, 2, 3]);
    assert_eq!(follower.take_in(log[2].to_row()), Ok(vec![]));
    assert_eq!(follower.next_to_run().map(|entry| entry.index), Some(Index(1)));
}

#[test]
fn an_entry_of_another_history_is_refused() {
    let log = chain_of(2);
    let mut follower = Follower::new(&Start::at(&log[0]), None);
    follower.take_in(log[1].to_row()).expect("it fits");
    let other = Entry::after(&log[0], Term(1), 99, vec![], log[1].grant);
    let split = follower.take_in(other.to_row());
    assert!(
        matches!(split, Err(FollowError::Split { index: Index(1), .. })),
        "{split:?}"
    );
    let after_other = Entry::after(&other, Term(1), 100, vec![], log[2].grant);
    let misfit = follower.take_in(after_other.to_row());
    assert!(
        matches!(
            misfit,
            Err(FollowError::Entry {
                index: Index(2),
                error: CodecError::Misfit(_)
            })
        ),
        "{misfit:?}"
    );
    assert_eq!(indices(&follower.take_in(log[2].to_row()).expect("it fits")), [2]);
}

#[test]
fn an_input_twice_is_refused() {
    let log = chain_of(1);
    let mut follower = Follower::new(&Start::at(&log[0]), None);
    follower.take_in(log[1].to_row()).expect("it fits");
    let again = Entry::after(&log[1], Term(1), 5, log[1].inputs.clone(), log[1].grant);
    let twice = follower.take_in(again.to_row());
    assert_eq!(
        twice,
        Err(FollowError::Input {
            index: Index(2),
            input: log[1].inputs[0].id
        })
    );
}

#[test]
fn the_executor_gets_a_bounded_lead_and_reports_in_order() {
    let log = chain_of(200);
    let mut follower = Follower::new(&Start::at(&log[0]), None);
    for entry in &log[1..] {
        follower.take_in(entry.to_row()).expect("it fits");
    }
    let handed = std::iter::from_fn(|| follower.next_to_run()).count();
    assert_eq!(handed, crate::replica::execution::RUN_AHEAD);
    assert_eq!(follower.ahead(), (200, 2000));
    assert!(follower.applied_one(Index(2)).is_err());
    assert_eq!(follower.applied(), Index(0));
}

#[test]
fn a_slow_executor_leaves_the_rest_in_the_store() {
    let log = chain_of(WAITING_MAX as u64 + STASH_MAX as u64 + 10);
    let mut follower = Follower::new(&Start::at(&log[0]), None);
    for entry in &log[1..] {
        follower.take_in(entry.to_row()).expect("it fits");
    }
    assert_eq!(follower.room(), 0);
    assert!(!follower.wants_reading());
    assert!(follower.execution.waiting().0 == WAITING_MAX && follower.stash.len() == STASH_MAX);
}

proptest! {
    /// Whatever comes in, what goes out is 1, 2, 3, ...
    #[test]
    fn never_past_a_hole(order in prop::collection::vec(1_usize..40, 0..200), junk: Vec<u8>) {
        let log = chain_of(40);
        let mut follower = Follower::new(&Start::at(&log[0]), None);
        let mut out = Vec::new();
        for position in order {
            let mut row = log[position].to_row();
            if position % 7 == 0 && out.len() % 3 == 0 {
                row.entry = junk.clone();
            }
            out.extend(indices(&follower.take_in(row).unwrap_or_default()));
        }
        let expected: Vec<u64> = (1..=out.len() as u64).collect();
        prop_assert_eq!(out, expected);
    }
}

/// The next version may write rows that this one cannot read.
#[test]
fn nothing_is_taken_in_after_a_cutover() {
    use crate::log::{Finding, Step, Version};
    let (version, may_differ): (Version, _) = ("2".parse().expect("a version"), false);
    let (ready, witnesses, nodes) = (vec![NodeId(0)], Vec::new(), 1);
    let (since, finding) = (Index(1), Finding::Same(Index(0)));
    let payloads = [
        Payload::Membership {
            ready,
            witnesses,
            nodes,
        },
        Payload::Upgrade(Step::Try(version.clone())),
        Payload::Tried { since, finding },
        Payload::Upgrade(Step::Switch { version, may_differ }),
    ];
    let inputs = (1..).zip(payloads).map(|(sequence, payload)| {
        let id = InputId {
            sequence,
            ..InputId::default()
        };
        Input { id, payload }
    });
    let genesis = &chain_of(0)[0];
    let cutover = Entry::after(genesis, Term(1), 1, inputs.collect(), genesis.grant);
    let next = Entry::after(&cutover, Term(1), 2, Vec::new(), genesis.grant);
    let mut follower = Follower::new(&Start::at(genesis), None);
    assert_eq!(follower.take_in(next.to_row()), Ok(vec![]));
    assert_eq!(indices(&follower.take_in(cutover.to_row()).expect("it fits")), [1]);
    let mut unreadable = next.to_row();
    unreadable.entry[4] += 1;
    assert_eq!(follower.take_in(unreadable), Ok(vec![]));
    assert_eq!(follower.take_in_own(&Arc::new(next), 0), Ok(false));
    assert!(follower.has_cut_over() && !follower.wants_reading() && follower.end().index == Index(1));
}
