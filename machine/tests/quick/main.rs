//! The tests of the machine that need no large guest and take a few seconds at most. They are one program, which is linked once.

#![allow(clippy::unwrap_used)] // also in the helpers of tests
#![allow(unreachable_pub)] // a test program has no interface

#[path = "../support/mod.rs"]
mod support;

mod arm64_registers_on_qemu;
mod change;
mod determinism;
mod device_tree;
mod disks;
mod dma;
mod engine;
mod failure;
mod firmware_on_qemu;
mod first_demo;
mod hardening;
mod inspect;
mod parts;
mod pc_registers_on_qemu;
mod power;
mod programs;
mod qtest;
mod rebuild;
mod registers_on_qemu;
mod snapshots;
mod strict;
mod turns;
