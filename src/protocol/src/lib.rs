//! The agreement between nodes: the entries of the [`log`], and the [`replica`] that appends and follows them.
//!
//! This crate is pure (rule 1 of ARCHITECTURE.md): events and the time go in, and actions come out.

#![forbid(unsafe_code)]

pub mod drill;
pub mod log;
pub mod reach;
pub mod replica;
