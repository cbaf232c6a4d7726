//! What the removal of a node means for the built-in store.

use quorate_guest::config::Store;
use quorate_membership::tolerance::may_leave;
use quorate_store::etcd::standing::{standings, voters};
use quorate_store::etcd::status::{self, MemberStatus};
use quorate_store::etcd::url::SCHEME;

use super::change::Change;
use crate::{Exit, Failure, runtime};

/// What the members say. On a host they are asked now, which also works after its own node has left. It is empty with another store.
fn members(change: &Change<'_>) -> Result<Vec<MemberStatus>, Failure> {
    if let Some(cluster) = change.host.as_ref().map(|host| &host.config.cluster) {
        let Store::Etcd(url) = &cluster.store else {
            return Ok(Vec::new());
        };
        return Ok(runtime()?.block_on(status::members(&url.to_string(), &cluster.machine))?);
    }
    let heard = || match change.status() {
        Ok(status) if status.store.starts_with(SCHEME) && status.store_members.is_empty() => None,
        status => Some(status.map_or(Vec::new(), |status| status.store_members)),
    };
    change.wait("waiting for the store's members", heard)
}

/// Refuses if the store would stop without the member of node `name`.
pub(super) fn check(change: &Change<'_>, name: &str) -> Result<(), Failure> {
    may_leave(&standings(&members(change)?), name).map_err(|missing| {
        let what = format!(
            "nothing was changed: the store would stop without {name} ({})",
            missing.join("; ")
        );
        Failure::new(
            Exit::Temporary,
            what,
            "first start these hosts, or remove or replace them",
        )
    })
}

/// Returns when the member of the removed node `name` has no vote any more.
pub(super) fn wait_until_out(change: &Change<'_>, name: &str) -> Result<(), Failure> {
    let cluster = change.present.check()?;
    let Some(node) = cluster.nodes.iter().rfind(|node| node.name == name && node.removed) else {
        return Ok(()); // a dry run
    };
    let address = node.member().address.to_string();
    let is_out = || {
        let members = members(change).ok()?;
        let votes = voters(&members).iter().any(|voter| voter == name || *voter == address);
        (members.is_empty() || !votes && status::spare(&members) >= 0).then_some(())
    };
    change
        .wait("waiting for its member to leave the store", is_out)
        .map_err(|failure| {
            let what =
                format!("node {name} is removed, but its member still votes, because the store's quorum needs it");
            let fix = "keep its host running; start the hosts that `quorate status` misses, and run this command again";
            Failure::new(failure.exit, what, fix)
        })
}
