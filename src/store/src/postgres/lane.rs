//! A connection to the database, under the names of release 0.2.0.

pub use super::connection::{Answer, Connection as Lane, Done};
