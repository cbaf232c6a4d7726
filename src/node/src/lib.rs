//! The running [`node`], and all that it serves: links to its peers, the admin socket, screens, the browser console and metrics.

// For the sample status, which names this crate as the tests of `quorate-cli` do.
#[cfg(test)]
extern crate self as quorate_node;

pub mod admin;
mod failures;
pub mod lan;
pub mod load;
mod metrics;
pub mod node;
pub mod peers;
pub mod screen;
mod tls;
pub mod web;
