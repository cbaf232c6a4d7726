//! Linux is the oracle: the same conversations pass through [`nat::Nat`] and through netfilter's NAT, packet by packet.
//! What Linux delivers, we deliver exactly once, and the same. [`compare::Difference`] lists the exceptions.
//!
//! ```text
//!                               +--> endpoints <--> netfilter --+
//!  conversations --> script --> run                             +--> compare
//!                               +--> endpoints <--> cluster ----+
//! ```
//!
//! `network` has the addresses and rules, `wire` the packet formats. `QUORATE_SEEDS=n` runs so many seeds, and `SEED=n`
//! only that one. The test needs root, `ip` and `nft`. Timeouts and full tables are not compared: Linux runs on real time.

#![allow(unreachable_pub)] // a test program has no interface
#![allow(
    clippy::disallowed_methods,
    reason = "the crate is pure, but this test reads its settings from the environment"
)]

mod cluster;
mod compare;
mod conversations;
mod endpoints;
mod netfilter;
mod network;
mod run;
mod script;
mod wire;

use compare::Difference;
use netfilter::Netfilter;
use network::Ipv6;
use run::Totals;

const SEEDS_DEFAULT: u64 = 2;

#[test]
fn with_routed_ipv6_we_deliver_what_linux_delivers() {
    check(Ipv6::Routed);
}

#[test]
fn with_translated_ipv6_we_deliver_what_linux_delivers() {
    check(Ipv6::Translated);
}

fn check(mode: Ipv6) {
    if let Some(reason) = Netfilter::obstacle() {
        return skip::skip(&reason.to_string());
    }
    let seeds = match number("SEED") {
        Some(seed) => seed..=seed,
        None => 1..=number("QUORATE_SEEDS").unwrap_or(SEEDS_DEFAULT),
    };
    let mut totals = Totals::default();
    for seed in seeds.clone() {
        let _reporter = SeedReporter(seed);
        let failures = run::run(mode, seed, &mut totals);
        assert!(
            failures.is_empty(),
            "{} conversations failed:\n\n{}",
            failures.len(),
            failures.join("\n")
        );
    }
    println!("{mode:?}, seeds {seeds:?}: {totals:?}");
    assert!(totals.admitted_late > 0, "no packet waited at the edge");
    for difference in Difference::ALL {
        assert!(
            totals.differences.contains_key(&difference),
            "no step shows {difference:?}"
        );
    }
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{variable} is not a number: {text}")),
    )
}

/// Prints the seed after any panic, also one in the crate under test.
struct SeedReporter(u64);

impl Drop for SeedReporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("to repeat this failure: SEED={} cargo test -p nat --test linux", self.0);
        }
    }
}
