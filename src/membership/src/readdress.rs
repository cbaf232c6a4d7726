//! Decides the steps of `quorate node readdress`. A command that was interrupted is run again, and plans anew from what it finds.
//!
//! While most nodes run, the log takes one new address at a time. Otherwise each host writes the addresses into its own file.

use crate::tolerance::{Standing, has_store, may_leave};

/// One look at the cluster, at the addresses that this host has known so far.
#[derive(Debug, Clone)]
pub struct Facts {
    /// This host.
    pub own: String,
    /// The hosts whose addresses change.
    pub moving: Vec<String>,
    /// This host's node follows the log, and so do most nodes.
    pub has_majority: bool,
    /// What the members of the built-in store say. It is empty with another store.
    pub hosts: Vec<Standing>,
}

/// One step. Each has no effect if it was taken before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Wait until the machine can bear the loss of a host: the connections of the one before may just have broken.
    Wait,
    /// Change the settings through the log.
    Log,
    /// Put the addresses into the roster, if the store has a quorum. The members at the former ones then leave.
    Announce,
    /// Write them into this host's file.
    File,
    /// Restart this host's member, unless it works at its new address.
    RestartMember,
    /// Restart this host's node.
    RestartNode,
}

/// Why the command does nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The machine runs, and would stop.
    OneAtATime,
    /// The store would stop. This is what is wrong with the other hosts.
    Needed(Vec<String>),
    /// This other host works at its former address, and nobody could check the new one.
    StillThere(String),
}

/// The steps, in their order.
///
/// # Errors
/// See [`Refusal`].
pub fn plan(facts: &Facts) -> Result<Vec<Action>, Refusal> {
    use Action::{Announce, File, Log, RestartMember, RestartNode, Wait};
    let voters = || facts.hosts.iter().filter(|it| it.vote.is_some());
    let has_quorum = !facts.hosts.is_empty() && has_store(&facts.hosts);
    if facts.moving.len() > 1 && (has_quorum || facts.has_majority) {
        return Err(Refusal::OneAtATime);
    }
    if voters().all(|it| it.name == facts.own) && !facts.hosts.is_empty() && facts.moving.contains(&facts.own) {
        return Ok(vec![File, RestartMember, RestartNode, Announce]); // no other member could carry the store meanwhile
    }
    let working = voters().find(|it| it.vote == Some(Ok(())) && facts.moving.contains(&it.name));
    if let Some(Standing { name, .. }) = working {
        may_leave(&facts.hosts, name).map_err(Refusal::Needed)?;
        if !facts.has_majority && *name != facts.own {
            return Err(Refusal::StillThere(name.clone()));
        }
    }
    Ok(match (facts.has_majority, has_quorum) {
        (true, _) if working.is_some() => vec![Wait, Log, Announce, File, RestartMember],
        (true, _) => vec![Log, Announce, File, RestartMember],
        (false, true) => vec![Announce, File, RestartMember, RestartNode],
        (false, false) => vec![File, RestartMember, RestartNode, Announce],
    })
}
