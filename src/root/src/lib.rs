//! The services that run as root, so that the node needs no privilege: `quorate tap`, `quorate uplinks` and `quorate lan`.
//!
//! They get their settings from [`Config::for_root`](quorate_guest::settings::Config::for_root). What the node says can only narrow those.

#![allow(missing_docs)] // only our own crates use it

pub mod bridged;
pub mod bypass;
mod changes;
pub mod forwarding;
mod keeper;
mod nft;
pub mod routes;
mod service;
mod sysctl;
pub mod tap;
mod ways;

pub use service::lan;
