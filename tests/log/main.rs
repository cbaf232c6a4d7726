//! The stores of the log: one conformance suite on all of them, and what only one of them can suffer.
//!
//! With QUORATE_TEST_DATABASE_URL the suite also runs on that database (CockroachDB, say). It adds machines of its own
//! there and leaves others alone.
// Helpers of tests: a broken assumption is a failed test.
#![allow(clippy::unwrap_used)]
#![allow(unreachable_pub)] // a test program has no interface

mod ahead;
mod checkpoints;
mod contest;
mod damage;
mod etcd;
mod fencing;
mod growth;
mod heartbeats;
mod hollow;
mod hosts;
mod late;
mod limits;
mod members;
mod memory;
mod payloads;
mod plans;
mod postgres;
mod sqlite;
mod suite;
mod tls;
