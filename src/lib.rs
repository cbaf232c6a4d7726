//! The quorate node: the only async code, the only SQL and the only host clock of the project.

pub mod admin;
pub mod checkpoint;
pub mod cli;
pub mod clock;
pub mod config;
pub mod convert;
pub mod copy;
pub mod demo;
pub mod explain;
pub mod guest;
pub mod import;
pub mod install;
pub mod lan;
pub mod log;
pub mod metrics;
pub mod node;
pub mod peers;
pub mod recovery;
pub mod replay;
pub mod replica;
pub mod screen;
pub mod store;
pub mod strict;
pub mod web;
