//! Decides the steps of `quorate node add`, `remove` and `replace`. A command looks, takes one step, and looks again.
//!
//! A command that was interrupted is run again, and goes on from what it finds.

use std::net::SocketAddr;

use crate::Host;
use crate::report::NodeState;
use crate::tolerance::{Standing, has_store, may_leave};

/// Further nodes have no member: five withstand two failures, and each one slows every append.
pub const NODE_MEMBERS_MAX: usize = 5;

/// Whether the log can take a change of the settings. Only without that may a command write the change into its host's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Majority {
    /// This host's node follows the log, and so do most nodes.
    Follows,
    /// That will be so when the nodes are ready that run.
    Coming,
    /// That depends on nodes whose links have just broken.
    Unclear,
    /// It needs an operator.
    Lacks,
}

/// Judges by the state of this host's `own` node, and by what that says of the `others`.
#[must_use]
pub fn majority(own: NodeState, others: &[NodeState]) -> Majority {
    use NodeState::{CatchingUp, LostDatabase, LostLink, Unconfirmed, Unlisted};
    let are_most = |also: &[NodeState]| {
        let counts = |state: &NodeState| state.follows() || also.contains(state);
        counts(&own) && 2 * (1 + others.iter().filter(|state| counts(state)).count()) > 1 + others.len()
    };
    match () {
        () if are_most(&[]) => Majority::Follows,
        () if are_most(&[Unconfirmed, CatchingUp, Unlisted, LostDatabase]) => Majority::Coming,
        () if are_most(&[Unconfirmed, CatchingUp, Unlisted, LostDatabase, LostLink]) => Majority::Unclear,
        () => Majority::Lacks,
    }
}

/// What the operator wants for a host of some name. An address is the one for the node's peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wish {
    /// A further node, which may be on the witness's host.
    Add(SocketAddr),
    /// A host that has only a member.
    AddWitness(SocketAddr),
    /// One node less, or no witness.
    Remove,
    /// Another host for a node, or for the witness.
    Replace(SocketAddr),
}

/// One node of the settings.
#[derive(Debug, Clone)]
pub struct Node {
    /// A removed node may have the same.
    pub name: String,
    /// For its peers.
    pub address: SocketAddr,
    /// It only keeps its number.
    pub is_removed: bool,
    /// It takes part in a change of the settings.
    pub follows: bool,
    /// It has ever run.
    pub has_run: bool,
    /// The settings give it a member of the built-in store.
    pub has_member: bool,
    /// Its member, or that of an earlier host at its address, has a vote.
    pub votes: bool,
}

/// One look at the cluster.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// By their numbers.
    pub nodes: Vec<Node>,
    /// Its address is the one that a node on its host would have.
    pub witnesses: Vec<Host>,
    /// The shared settings list them. Otherwise only the hosts' own files do.
    pub shares_witnesses: bool,
    /// What the members of the built-in store say. It is empty with another store.
    pub hosts: Vec<Standing>,
    /// The node of this host. `None`: the command runs on another computer, and can write no host's files.
    pub own: Option<String>,
    /// The node that has last got a new host in this host's file.
    pub filed: Option<String>,
}

/// What the command does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Remove the node of this number, through the log.
    Remove(usize),
    /// Give the witness this address, or remove it, through the log.
    SetWitness(Option<SocketAddr>),
    /// Look again: the member of the removed host still votes.
    Wait,
    /// Add the node, through the log.
    Add {
        /// It gets a member of the built-in store.
        has_member: bool,
    },
    /// Give the node of this number a further key, through the log. It was added before, and has never run.
    AddKey(usize),
    /// Tell the store's members the new host's address. Only they can tell the former host that it must not come back.
    Announce,
    /// Write the new host into this host's file.
    File,
    /// The change is complete.
    Done,
}

/// Why the command does nothing, or nothing more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// No node has ever had this name.
    Unknown,
    /// A host cannot replace itself.
    Own,
    /// No node would remain.
    OnlyNode,
    /// No archive would remain.
    OnlyMember,
    /// The store would stop. This is what is wrong with the other hosts.
    Needed(Vec<String>),
    /// A node of this name has run.
    Exists,
    /// This host has the name or the address.
    Taken(Host),
    /// Only a node's host knows where the witness is.
    Witness,
    /// The store has this witness, and a second one would add nothing.
    HasWitness(String),
    /// A database has no members.
    NotBuiltIn,
    /// Too few nodes run, and a node without a member must keep this address.
    KeepsAddress(SocketAddr),
    /// The new host of this node has to join first: its invitation would lack the next key.
    Unjoined(String),
    /// Another command has added a node of this name meanwhile.
    Contended,
}

/// One run of a command.
#[derive(Debug, Clone)]
pub struct Command {
    /// Of the host.
    pub name: String,
    /// See there.
    pub wish: Wish,
    /// The step that it has taken last.
    last: Option<Action>,
    /// It has removed the witness.
    was_witness: bool,
}

impl Command {
    /// It has taken no step.
    #[must_use]
    pub fn new(name: &str, wish: Wish) -> Command {
        let (name, last) = (name.to_owned(), None);
        Command {
            name,
            wish,
            last,
            was_witness: false,
        }
    }

    /// The next step. The command ends when a step fails.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn next(&mut self, facts: &Facts) -> Result<Action, Refusal> {
        let present = facts.nodes.iter().position(|it| it.name == self.name && !it.is_removed);
        let action = match (self.last, self.wish, present) {
            _ if self.was_witness && facts.has_former_voter(&self.name) => Action::Wait,
            _ if self.was_witness => Action::Done,
            (Some(Action::Announce), ..) => Action::File,
            (Some(Action::Remove(_) | Action::Wait), Wish::Remove, Some(_)) => Action::Done,
            (Some(Action::Remove(_) | Action::Wait), _, Some(_)) => return Err(Refusal::Contended),
            (Some(Action::Remove(_) | Action::Wait), _, None) => self.after_removal(facts)?,
            (Some(_), ..) => Action::Done,
            (None, Wish::Remove, Some(at)) => self.remove(facts, at)?,
            (None, Wish::Remove, None) if facts.witness(&self.name)?.is_some() => {
                may_leave(&facts.hosts, &self.name).map_err(Refusal::Needed)?;
                self.was_witness = true;
                Action::SetWitness(None)
            }
            (None, Wish::AddWitness(_), Some(_)) => return Err(Refusal::Exists),
            (None, Wish::AddWitness(address), None) => self.add_witness(facts, address)?,
            (None, Wish::Remove, None) => self.after_removal(facts)?,
            (None, Wish::Add(address), _) => self.add(facts, address)?,
            (None, Wish::Replace(address), _) => self.replace(facts, present, address)?,
        };
        self.last = Some(action);
        Ok(action)
    }

    fn remove(&self, facts: &Facts, at: usize) -> Result<Action, Refusal> {
        let mut others = facts.present().filter(|node| node.name != self.name);
        if others.clone().next().is_none() {
            return Err(Refusal::OnlyNode);
        }
        if !facts.hosts.is_empty() && !others.any(|node| node.has_member) {
            return Err(Refusal::OnlyMember);
        }
        may_leave(&facts.hosts, &self.name).map_err(Refusal::Needed)?;
        Ok(Action::Remove(at))
    }

    fn after_removal(&self, facts: &Facts) -> Result<Action, Refusal> {
        let removed = facts.nodes.iter().rfind(|it| it.name == self.name);
        match self.wish {
            _ if removed.ok_or(Refusal::Unknown)?.votes || !has_store(&facts.hosts) => Ok(Action::Wait),
            Wish::Remove | Wish::AddWitness(_) => Ok(Action::Done),
            Wish::Add(address) | Wish::Replace(address) => self.add(facts, address),
        }
    }

    fn add(&self, facts: &Facts, address: SocketAddr) -> Result<Action, Refusal> {
        self.check_address(facts, address)?;
        match facts.witness(&self.name)? {
            Some(witness) if witness.1 != address => return Err(Refusal::Taken(witness.clone())),
            Some(_) => return Ok(Action::Add { has_member: true }), // its member keeps its vote
            None => {}
        }
        let members = facts.present().filter(|node| node.has_member).count();
        let has_member = !facts.hosts.is_empty() && members < NODE_MEMBERS_MAX;
        match (0..)
            .zip(&facts.nodes)
            .find(|(_, it)| it.name == self.name && !it.is_removed)
        {
            Some((_, node)) if node.address != address => Err(Refusal::Taken((node.name.clone(), node.address))),
            Some((_, node)) if node.has_run => Err(Refusal::Exists),
            Some((at, _)) => Ok(Action::AddKey(at)),
            None => Ok(Action::Add { has_member }),
        }
    }

    fn add_witness(&self, facts: &Facts, address: SocketAddr) -> Result<Action, Refusal> {
        self.check_address(facts, address)?;
        match facts.witnesses.first() {
            _ if facts.hosts.is_empty() => Err(Refusal::NotBuiltIn),
            _ if facts.own.is_none() => Err(Refusal::Witness),
            Some(witness) if *witness == (self.name.clone(), address) => Ok(Action::Done),
            Some(witness) => Err(Refusal::HasWitness(witness.0.clone())),
            None => Ok(Action::SetWitness(Some(address))),
        }
    }

    fn replace(&self, facts: &Facts, present: Option<usize>, address: SocketAddr) -> Result<Action, Refusal> {
        self.check_address(facts, address)?;
        if facts.own.as_ref() == Some(&self.name) {
            return Err(Refusal::Own);
        }
        let following = facts.present().filter(|it| it.follows).count();
        let Some(at) = present else {
            return match facts.witness(&self.name)? {
                Some(_) if facts.shares_witnesses && 2 * following > facts.present().count() => {
                    Ok(Action::SetWitness(Some(address)))
                }
                Some(_) => Ok(Action::Announce),
                None => self.after_removal(facts),
            };
        };
        let node = &facts.nodes[at];
        if node.follows || facts.own.is_none() || 2 * following >= facts.present().count() {
            return self.remove(facts, at);
        }
        // The node keeps its number, so the majority stays what it was.
        let is_unjoined = |it: &&Node| Some(&it.name) == facts.filed.as_ref() && it.name != self.name && !it.follows;
        match facts.present().find(is_unjoined) {
            Some(other) => Err(Refusal::Unjoined(other.name.clone())),
            None if node.has_member => Ok(Action::Announce),
            None if node.address == address => Ok(Action::File),
            None => Err(Refusal::KeepsAddress(node.address)),
        }
    }

    fn check_address(&self, facts: &Facts, address: SocketAddr) -> Result<(), Refusal> {
        let nodes = facts.present().map(|node| (node.name.clone(), node.address));
        let mut hosts = nodes.chain(facts.witnesses.iter().cloned());
        let other = hosts.find(|host| host.1 == address && host.0 != self.name);
        other.map_or(Ok(()), |other| Err(Refusal::Taken(other)))
    }
}

impl Facts {
    fn witness(&self, name: &str) -> Result<Option<&Host>, Refusal> {
        match self.witnesses.iter().find(|it| it.0 == name) {
            Some(_) if self.own.is_none() => Err(Refusal::Witness),
            witness => Ok(witness),
        }
    }

    /// Whether the `removed` host still votes. The members may know it only by its address.
    fn has_former_voter(&self, removed: &str) -> bool {
        let stays =
            |name: &str| self.present().any(|it| it.name == name) || self.witnesses.iter().any(|it| it.0 == name);
        self.hosts
            .iter()
            .any(|it| it.vote.is_some() && (it.name == removed || !stays(&it.name)))
    }

    fn present(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter().filter(|node| !node.is_removed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_skips_the_log_only_if_most_nodes_are_known_to_be_away() {
        use NodeState::{CatchingUp, Lost, LostLink, Ready, Unconfirmed};
        for (own, others, expected) in [
            (Ready, &[Ready, Lost][..], Majority::Follows),
            (Ready, &[Unconfirmed], Majority::Coming),
            (CatchingUp, &[Ready, Ready], Majority::Coming),
            (Ready, &[LostLink, Lost], Majority::Unclear),
            (Ready, &[Lost], Majority::Lacks),
        ] {
            assert_eq!(majority(own, others), expected, "{own:?} beside {others:?}");
        }
    }
}
