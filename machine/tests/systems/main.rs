//! The tests of the machine that boot large guests or run long. They are one program, which is linked once.

#![allow(clippy::unwrap_used)] // also in the helpers of tests
#![allow(unreachable_pub)] // a test program has no interface

#[path = "../support/mod.rs"]
mod support;

mod arm64;
mod bad_guests;
mod costs;
mod debian;
mod firmware;
mod pc;
mod smp;
mod systems;
