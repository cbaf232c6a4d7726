//! Other people's systems, as their makers distribute them or build them, run on our boards.

#![allow(clippy::unwrap_used)] // also in the helpers of tests

#[path = "../support/mod.rs"]
mod support;

mod disks;
mod micropython;
mod programs;
