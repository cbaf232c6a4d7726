//! Keeps the host's path to the guest as it must be: a restart of its network or of its firewall removes parts of it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ipnetwork::IpNetwork;
use netbridge::LinkWatch;
use quorate_guest::settings::Config;
use quorate_node::lan::{Floating, Router, bridge_of};

use super::changes::Changes;
use super::forwarding::{Family, Filter, Forwards};
use super::routes::table;
use super::tap::{join_bridge, lead_to_guest, lists, step_aside, warn};
use super::ways::{Wanted, Ways};
use super::{bridged, bypass};

/// The kernel does not report all changes: not those of legacy iptables, for one.
const LOOK_EVERY: Duration = Duration::from_secs(30);

/// See the module's documentation.
pub(super) struct Keeper {
    changes: Changes,
    /// What it has last looked at the host for, and when.
    kept: Option<(Wanted, Instant)>,
    has_joined: bool,
    filter: Filter,
    /// By TAP: the script that has made its bypass, and how nft then listed it.
    bypasses: BTreeMap<String, (String, Vec<u8>)>,
    /// The guest's addresses to which the host has had a route.
    routed: BTreeSet<IpNetwork>,
    /// Those whose probes the tables lead to a TAP.
    pub routers: Vec<Router>,
}

impl Keeper {
    pub(super) fn new() -> Keeper {
        Keeper {
            changes: Changes::new(),
            kept: None,
            has_joined: true,
            filter: Filter::default(),
            bypasses: BTreeMap::new(),
            routed: BTreeSet::new(),
            routers: Vec::new(),
        }
    }

    /// Mends what is missing, if anything has changed.
    pub(super) fn keep(&mut self, wanted: Wanted) {
        let is_kept = |(kept, at): &(Wanted, Instant)| *kept == wanted && at.elapsed() < LOOK_EVERY;
        if !self.changes.take() && self.kept.as_ref().is_some_and(is_kept) {
            return;
        }
        let before = self.kept.take().map(|(kept, _)| kept);
        let Wanted {
            config,
            floating,
            agreed,
        } = &wanted;
        self.filter.keep().unwrap_or_else(|failure| warn(&failure));
        let joined = config.taps.iter().try_for_each(join_bridge);
        if let (Err(failure), true) = (&joined, std::mem::replace(&mut self.has_joined, joined.is_ok())) {
            warn(failure);
        }
        if before.as_ref().is_none_or(|before| before.floating != *floating) {
            floating.iter().for_each(|floating| step_aside(config, floating));
        }
        if !agreed.is_empty() {
            let before = before.as_ref().map_or(&[][..], |before| &before.agreed);
            mend_ways(config, floating, (before, agreed));
        }
        self.routers.clear();
        for (nic, tap) in config.taps.iter().enumerate() {
            let (ways, bridge) = (Ways::of(&wanted, nic), bridge_of(&tap.name));
            // `mend_ways` has seen to floating addresses.
            let floats = |to: &&IpNetwork| floating.iter().any(|it| it.claim.addresses.contains(&to.ip()));
            for to in ways.guest.iter().filter(|to| !floats(to)) {
                self.restore_route(&tap.name, *to);
            }
            let had_bypass = |before: &Wanted| before.config.bypasses_firewall(nic);
            let mut script = bypass::script(&tap.name, &ways);
            match bridge {
                Some(bridge) if config.bypasses_firewall(nic) => script += &bridged::allow(&tap.name, &bridge),
                Some(_) if before.as_ref().is_none_or(had_bypass) => bridged::forget(&tap.name),
                _ => {}
            }
            self.mend_bypass(&tap.name, script);
            if self.bypasses.get(&tap.name).is_some_and(|(_, made)| !made.is_empty()) {
                self.routers.extend(ways.routers);
            }
        }
        self.kept = Some((wanted, Instant::now()));
    }

    /// Probes try only one address, so the others must not be left without a route.
    fn restore_route(&mut self, tap: &str, to: IpNetwork) {
        if leads_to_guest(tap, to) {
            self.routed.insert(to);
        } else if self.routed.contains(&to) && LinkWatch::new().is_ok_and(|watch| watch.is_enabled(tap)) {
            eprintln!("adding the route to {to}");
            lead_to_guest(tap, to, false).unwrap_or_else(|failure| warn(&failure));
        }
    }

    fn mend_bypass(&mut self, tap: &str, script: String) {
        let listing = bypass::listing(tap);
        let made = self.bypasses.get(tap).filter(|(made_by, _)| *made_by == script);
        if script.is_empty() && listing.is_empty() || made.is_some_and(|(_, made)| *made == listing && !made.is_empty())
        {
            return;
        }
        if let (Err(error), None) = (bypass::apply(tap, &script), made) {
            let what =
                format!("the host's firewall sees the packets of the TAP {tap}, because nft has failed: {error}");
            tracing::warn!("{what}");
        }
        self.bypasses.insert(tap.to_owned(), (script, bypass::listing(tap)));
    }
}

/// Makes the ways to the floating addresses that the log names `now`, where they are new or somebody has removed them. Removes those
/// that it named only `before`, or that only the settings name: a neighbour may get such an address next.
fn mend_ways(config: &Config, floating: &[Floating], (before, now): (&[IpAddr], &[IpAddr])) {
    for Floating { nic, claim, .. } in floating {
        let tap = &config.taps[*nic].name;
        for address in &claim.addresses {
            let remove = !now.contains(address);
            let is_needed = match remove {
                true => before.contains(address) || leads_to_guest(tap, (*address).into()),
                false => {
                    LinkWatch::new().is_ok_and(|watch| watch.is_enabled(tap)) && !leads_to_guest(tap, (*address).into())
                }
            };
            if is_needed {
                eprintln!("{} the route to {address}", if remove { "removing" } else { "adding" });
                lead_to_guest(tap, (*address).into(), remove).unwrap_or_else(|failure| warn(&failure));
            }
        }
    }
}

/// Whether all is there that [`lead_to_guest`] makes.
fn leads_to_guest(tap: &str, to: IpNetwork) -> bool {
    let family = if to.is_ipv4() { "-4" } else { "-6" };
    let has = |what: &str| lists(&format!("{family} {what} show to {to} table {}", table(tap)));
    let is_expected = || to.is_ipv6() || lists(&format!("-4 rule show to {to} fwmark {}", table(tap)));
    is_expected() && Family::of(to).forwards() != Forwards::Nothing && has("rule") && has("route")
}
