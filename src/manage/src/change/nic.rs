//! `quorate guest add-nic`: a short form of a further `[[network]]` in the settings.

use std::net::IpAddr;
use std::path::Path;

use quorate_guest::settings::{Network, all_external};
use toml::{Table, Value};

use super::{Change, Changed};
use crate::init::network::{NewNetwork, tell_of_anycast};
use crate::install::network_keys;
use crate::report::note;
use crate::{Exit, Failure};

/// A NIC that the guest has already is not added again, so the command can be repeated.
pub fn add(change: &mut Change<'_>, new: &NewNetwork) -> Result<Changed, Failure> {
    if new.nics() > 1 {
        return Err(Failure::unchanged(
            Exit::Usage,
            "--bridge is given twice",
            "add one NIC at a time",
        ));
    }
    change.host_with_files()?;
    let cluster = change.present.cluster()?;
    let is_same = |old: &Network| match old.translation() {
        Some(nat) => {
            !new.external.is_empty()
                && new
                    .external
                    .iter()
                    .all(|it| all_external(nat, &old.options).contains(it))
        }
        None => old.bridge.is_some() && old.bridge.as_ref() == new.bridge.first(),
    };
    if let Some(nic) = cluster.networks.iter().position(is_same) {
        note(format!(
            "note: NIC {nic} is on that network already; `quorate config edit` changes it, or adds a second one"
        ));
        return Ok(Changed::default());
    }
    // The new NIC needs an inner network of its own.
    let inner = cluster.translated().map(|(_, nat)| IpAddr::from(nat.guest.ip()));
    let taken = Vec::from_iter(cluster.current_nodes().map(|(_, node)| node.peer.ip()).chain(inner));
    let keys = network_keys(&new.spec(&taken)?, &new.external_ipv4(), new.prefix, &new.forward);
    let table: Table = keys.parse().expect("each value is quoted");
    let mut wanted = change.present.clone();
    let mut all = match wanted.0.remove("network") {
        Some(Value::Array(all)) => all,
        one => Vec::from_iter(one),
    };
    all.push(table.into());
    wanted.0.insert("network".to_owned(), all.into());
    change.likely_cause =
        Some("every host needs a running quorate-lan@.service, and the bridge if you name one".to_owned());
    let changed = change.make(wanted, Path::new(""))?;
    tell_of_anycast(&new.external);
    Ok(changed)
}
