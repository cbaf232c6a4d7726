//! The board pc-x86-64.

#![allow(clippy::unwrap_used)] // also in the helpers of tests

mod corners;
mod debian;
mod drivers;
mod firmware;
mod instructions;
mod programs;
mod quirks;
#[path = "../support/mod.rs"]
mod support;
mod system;
