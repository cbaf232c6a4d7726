//! A failing seed with as few faults as it takes: people read its transcript.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::dice::Skip;
use crate::world::Violation;

/// Longer is nobody's patience.
const TIME_MAX: Duration = Duration::from_secs(60);

/// A violation with what led to it.
pub struct Failure {
    pub seed: u64,
    pub violation: Violation,
    pub transcript: VecDeque<String>,
    /// How often a fault was drawn.
    pub draws: u64,
}

/// Leaves out faults, half of them at first and then ever fewer at once, as long as `run` fails in the same way.
pub fn shorten(failure: Failure, draws: u64, run: impl Fn(&Skip) -> Option<Failure>) -> (Skip, Failure) {
    let (started, mut shortest, mut skip) = (Instant::now(), failure, Skip::new());
    let mut size = draws.div_ceil(2);
    while size > 0 {
        for first in (1..=draws).step_by(usize::try_from(size).expect("a run is short")) {
            let mut more = skip.clone();
            more.extend(first..(first + size).min(draws + 1));
            if more.len() == skip.len() {
                continue;
            }
            if started.elapsed() > TIME_MAX {
                return (skip, shortest);
            }
            match run(&more) {
                Some(failure) if failure.violation.invariant == shortest.violation.invariant => {
                    (skip, shortest) = (more, failure);
                }
                _ => {}
            }
        }
        size /= 2;
    }
    (skip, shortest)
}

/// As the environment variable `SKIP` has it: `1-40,42`.
pub fn show(skip: &Skip) -> String {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for &draw in skip {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == draw => *last = draw,
            _ => ranges.push((draw, draw)),
        }
    }
    let shown = ranges.into_iter().map(|(first, last)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    });
    shown.collect::<Vec<_>>().join(",")
}

/// The other way round; panics with what is wrong.
pub fn parse(text: &str) -> Skip {
    let number = |text: &str| text.parse::<u64>().expect("SKIP is like 1-40,42");
    let ranges = text.split(',').filter(|range| !range.is_empty());
    let draws = ranges.flat_map(|range| match range.split_once('-') {
        Some((first, last)) => number(first)..=number(last),
        None => number(range)..=number(range),
    });
    draws.collect()
}

#[test]
fn what_is_left_out_is_shown_and_read() {
    let skip = parse("1-40,42,50-51");
    assert_eq!((skip.len(), show(&skip).as_str()), (43, "1-40,42,50-51"));
    assert_eq!(parse(""), Skip::new());
}

/// A broken variant that every run finds: hardly a fault is needed to see it.
#[test]
fn a_failure_is_shortened() {
    use crate::world::Mutation;
    let run = |skip: &Skip| {
        crate::run_without(7, Mutation::Diverges, false, skip)
            .err()
            .map(|failure| *failure)
    };
    let failure = run(&Skip::new()).expect("it is broken");
    let draws = failure.draws;
    let (skip, shortest) = shorten(failure, draws, run);
    assert_eq!(shortest.violation.invariant, "equal digests");
    assert!(skip.len() as u64 >= draws / 2, "{} of {draws} left out", skip.len());
}
