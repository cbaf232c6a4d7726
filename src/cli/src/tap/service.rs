//! `quorate lan`, which runs beside a node as root.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use netbridge::LinkWatch;
use quorate_guest::config::Config;
use quorate_node::lan::{self, Floating, Responder};

use super::{FORWARDS_IPV4, FORWARDS_IPV6, Failure, join_bridge, lead_to_guest, step_aside, table, warn};

/// How often the ways to floating addresses are looked at: a restart of the host's network may remove them.
const MEND_EVERY: Duration = Duration::from_secs(3);

/// Is the node's responder, and keeps the TAPs in their bridges and the floating addresses routed.
/// It follows the settings as they are edited.
pub(crate) fn lan(settings: impl Fn() -> Result<Config, Failure>) -> Result<(), Failure> {
    let mut config = settings()?;
    let (mut responder, mut known, mut well) = (Responder::new(&config), Vec::new(), true);
    let (mut named, mut agreed) = (BTreeMap::<IpAddr, usize>::new(), Vec::new());
    let mut mended_at = Instant::now();
    loop {
        let joined = config.taps.iter().try_for_each(join_bridge);
        if let (Err(failure), true) = (&joined, std::mem::replace(&mut well, joined.is_ok())) {
            warn(failure);
        }
        for nic in 0..config.taps.len() {
            named.extend(lan::external(&config, nic).into_iter().map(|address| (address, nic)));
        }
        let of_nic = |nic| {
            named
                .iter()
                .filter(move |(_, of)| **of == nic)
                .map(|(address, _)| *address)
        };
        let floating = lan::floating_among(&config, |nic| of_nic(nic).collect());
        if floating != known {
            floating.iter().for_each(|floating| step_aside(&config, floating));
            known.clone_from(&floating);
        }
        let before = std::mem::replace(&mut agreed, responder.agreed().to_vec());
        if !agreed.is_empty() && (agreed != before || mended_at.elapsed() >= MEND_EVERY) {
            mend_ways(&config, &floating, (&before, &agreed));
            mended_at = Instant::now();
        }
        let fix = "run it as root: it needs CAP_NET_RAW";
        let failed = |error: io::Error| Failure::io(&error, format!("a packet socket cannot be opened: {error}"), fix);
        responder.serve(floating).map_err(failed)?;
        config = settings().unwrap_or(config); // somebody is editing them
    }
}

/// Makes the ways to the floating addresses that the log names `now`, where they are new or somebody has removed them. Removes those
/// that it named only `before`: a neighbour may get such an address next.
fn mend_ways(config: &Config, floating: &[Floating], (before, now): (&[IpAddr], &[IpAddr])) {
    for Floating { nic, claim, .. } in floating {
        let tap = &config.taps[*nic].name;
        for address in &claim.addresses {
            let remove = !now.contains(address);
            let is_needed = match remove {
                true => before.contains(address),
                false => LinkWatch::new().is_ok_and(|watch| watch.is_enabled(tap)) && !leads_to_guest(tap, *address),
            };
            if is_needed {
                eprintln!("{} the route to {address}", if remove { "removing" } else { "adding" });
                lead_to_guest(tap, (*address).into(), remove).unwrap_or_else(|failure| warn(&failure));
            }
        }
    }
}

/// Whether all is there that [`lead_to_guest`] makes.
fn leads_to_guest(tap: &str, to: IpAddr) -> bool {
    let (family, switch) = if to.is_ipv4() {
        ("-4", FORWARDS_IPV4)
    } else {
        ("-6", FORWARDS_IPV6)
    };
    let lists = |what: &str| {
        let words = format!("{family} {what} show to {to} table {}", table(tap));
        let listed = Command::new("ip").args(words.split(' ')).output();
        listed.is_ok_and(|listed| !listed.stdout.is_empty())
    };
    std::fs::read(switch).is_ok_and(|value| value.starts_with(b"1")) && lists("rule") && lists("route")
}
