//! What the test programs and the benchmarks share: real servers, clusters, clients and guests.

// A broken assumption is a failed test.
#![allow(clippy::unwrap_used, missing_docs)]

pub mod age;
pub mod bulk;
#[allow(unreachable_pub)] // other test programs include the same file
#[path = "../../../machine/tests/support/cable.rs"]
mod cable;
pub mod certificates;
pub mod conversation;
pub mod disk;
pub mod echo;
pub mod executor;
pub mod flip;
pub mod flood;
pub mod gateway;
pub mod guest;
pub mod hosts;
pub mod lab;
pub mod large;
pub mod members;
pub mod network;
pub mod patroni;
pub mod pc;
pub mod postgres;
pub mod process;
pub mod shell;
pub mod terminal;
pub mod traffic;
pub mod viewer;
pub mod webhook;

use std::path::{Path, PathBuf};

pub use skip::skip;

/// A file of the source tree.
pub fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .unwrap()
        .join(path)
}

/// The program `quorate` that was built with the running test. Cargo puts tests somewhere below the program's directory.
pub fn program() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let mut places = test.ancestors().map(|directory| directory.join("quorate"));
    places
        .find(|place| place.is_file())
        .expect("cargo builds the program with the tests")
}

/// That of `QUORATE_SEED`, or else 0.
pub fn seed() -> u64 {
    let seed = std::env::var("QUORATE_SEED").map_or(0, |text| text.parse().expect("QUORATE_SEED is a number"));
    eprintln!("QUORATE_SEED={seed}");
    seed
}

/// The seed's choice among set-ups that prove the same property. Seed 0 takes the first.
pub fn by_seed<T, const COUNT: usize>(choices: [T; COUNT]) -> T {
    choices.into_iter().nth(seed() as usize % COUNT).unwrap()
}
