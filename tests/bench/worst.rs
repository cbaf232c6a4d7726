//! The worst that a guest can do to the processor: how much slower than a good one the slowest of many bad ones is.

use std::time::Duration;

use quorate_protocol::replica::grants;

use crate::support::bad_guests::{Board, entry_of, watch_all};
use crate::{Figures, median};

/// How long each guest is watched.
const WATCHED: Duration = Duration::from_millis(500);
const ROUNDS: usize = 5;

pub fn measure(figures: &mut Figures) {
    figures.add("rounds_worst", ROUNDS as f64);
    measure_board(figures, Board::Arm64, "");
    measure_board(figures, Board::Pc, "_pc");
}

fn measure_board(figures: &mut Figures, board: Board, suffix: &str) {
    let guests = watch_all(board, WATCHED).expect("the benchmarks need compilers for the guests");
    let usual = guests[0].speed;
    let slowest = guests.iter().map(|guest| guest.speed).fold(usual, f64::min);
    figures.add(&format!("worst_slowdown{suffix}"), usual / slowest);
    // A program that was good until now does the worst: its grant is still that of a fast guest.
    let worst = (0..guests.len()).min_by(|a, b| guests[*a].speed.total_cmp(&guests[*b].speed));
    let rate = grants::rate([usual as u64], [], 1000);
    let ticks = grants::ticks(rate, grants::busy_ns(rate, grants::Between::default(), true));
    let entry_ms = |_| entry_of(board, worst.expect("there are some"), ticks).as_secs_f64() * 1000.0;
    figures.add(
        &format!("attack_slowest_entry{suffix}_ms"),
        median((0..ROUNDS).map(entry_ms).collect()),
    );
}
