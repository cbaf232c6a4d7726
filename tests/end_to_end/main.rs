//! Whole clusters: real node processes in network namespaces, a real store, a real router and real clients, and
//! something broken on purpose.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test
#![allow(unreachable_pub)] // a test program has no interface

mod agent;
mod browser;
mod busy;
mod change;
mod checkpoints;
mod cities;
mod crashes;
mod database;
mod debian;
mod default_installation;
mod demo;
mod drain;
mod drill;
mod durability;
mod events;
mod evict;
mod executor;
mod faults;
mod full;
mod gray;
mod growing;
mod health;
mod hollow;
mod hostile;
mod images;
mod installer;
mod leaving;
mod moving;
mod networks;
mod nics;
mod open_grants;
mod operator;
mod paths;
mod patroni;
mod picture;
mod ports;
mod processors;
mod programs;
mod recipes;
mod recovery;
mod release;
mod rules;
mod screen;
#[path = "../../machine/tests/support/screen_text.rs"]
mod screen_text;
mod services;
mod settings;
mod slow;
mod small_hosts;
mod snapshots;
mod sniffer;
mod store;
mod switch;
mod systems;
mod upgrade;
mod web;
mod web_hosts;
