//! No guest keeps a node for long, whatever it does.

use crate::support::bad_guests::{Board, watch_all};
use crate::support::{image, printed, run};
use machine::{CODE_BUFFER_BYTES_MIN, Machine};
use std::time::Duration;

/// For as many instructions as a fast guest gets. The worst ones need a tenth of a second; nodes are off the network after a
/// second, which none may reach, beside other work either.
const ENTRY_MAX: Duration = Duration::from_secs(1);
/// Most guests do what they do from their first entry on.
const WATCHED: Duration = Duration::from_millis(150);

fn no_guest_of(board: Board, count_min: usize) {
    let Some(guests) = watch_all(board, WATCHED) else {
        return;
    };
    assert!(guests.len() >= count_min, "only {} guests ran", guests.len());
    for guest in &guests {
        assert!(guest.longest <= ENTRY_MAX, "{}: {:?}", guest.name, guest.longest);
    }
}

#[test]
fn no_arm64_guest_keeps_a_node_for_long() {
    no_guest_of(Board::Arm64, 31);
}

#[test]
fn no_pc_keeps_a_node_for_long() {
    no_guest_of(Board::Pc, 31);
}

#[test]
fn no_pc_with_v3_keeps_a_node_for_long() {
    no_guest_of(Board::PcV3, 30);
}

#[test]
#[allow(clippy::disallowed_types, clippy::disallowed_methods)] // measures with the host's clock
fn all_known_code_fits_the_smallest_buffer() {
    let Some(definition) = image("large_code") else { return };
    let mib = u16::try_from(CODE_BUFFER_BYTES_MIN >> 20).unwrap();
    let mut machine = Machine::with_code_buffer(&definition, Some(mib)).unwrap();
    assert!((0..100_000).any(|_| printed(&run(&mut machine, 10_000)) == "."));
    let begin = std::time::Instant::now();
    run(&mut machine, 100_000);
    assert!(begin.elapsed() < ENTRY_MAX, "{:?}", begin.elapsed());
}
