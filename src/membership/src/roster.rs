//! Which hosts the cluster's settings want as members.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// A member's name, and the address of its etcd for clients.
pub type Host = (String, SocketAddr);

/// The nodes announce it in etcd, where hosts learn it that were away, and witnesses, which have no log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The entry of the log since which it holds. The higher one counts.
    pub entry: u64,
    /// The hosts that shall be members.
    pub members: Vec<Host>,
    /// The hosts that were members once. One that was replaced at the same address is in both lists.
    pub removed: Vec<Host>,
}

impl Roster {
    /// Whether the member at `address` has to leave.
    #[must_use]
    pub fn evicts(&self, address: SocketAddr) -> bool {
        let has = |hosts: &[Host]| hosts.iter().any(|host| host.1 == address);
        has(&self.removed) && !has(&self.members)
    }

    /// Whether this `host` has lost its node since the `known` roster. Its successor may have the same name and address.
    #[must_use]
    pub fn has_removed(&self, host: &Host, known: &Roster) -> bool {
        let removals = |roster: &Roster| roster.removed.iter().filter(|it| *it == host).count();
        self.entry > known.entry && (self.evicts(host.1) || removals(self) > removals(known))
    }

    /// Goes on with `later`. A member of whose name that says nothing stays: it is a witness that only some hosts' files name.
    pub fn follow(&mut self, later: &Roster) {
        let mut members = std::mem::replace(self, later.clone()).members;
        members.retain(|own| later.members.iter().chain(&later.removed).all(|it| it.0 != own.0));
        members.retain(|own| later.members.iter().all(|it| it.1 != own.1));
        self.members.extend(members);
    }

    /// Gives the member called `name` this `address`, from `entry` on. Its node keeps its number, so only one host may run it.
    pub fn readdress(&mut self, name: &str, address: SocketAddr, entry: u64) {
        self.entry = entry.max(self.entry + 1);
        let former = self.members.extract_if(.., |it| it.0 == name);
        self.removed
            .extend(former.filter(|it| it.1 != address).map(|it| moved(&it)));
        self.members.push((name.to_owned(), address));
    }

    /// Gives each of the `witnesses` the address to which it has moved in the `known` roster. Only the hosts' own files name a witness, and
    /// one of them may be out of date.
    pub fn keep_moves(&mut self, known: &Roster, witnesses: &[String]) {
        for host in self.members.iter_mut().filter(|it| witnesses.contains(&it.0)) {
            if let Some(moved) = known.members.iter().find(|it| it.0 == host.0 && known.has_moved(host)) {
                host.1 = moved.1;
            }
        }
    }

    /// Whether [`Roster::readdress`] has taken the place of this `host`.
    #[must_use]
    pub fn has_moved(&self, host: &Host) -> bool {
        self.evicts(host.1) && self.removed.contains(&moved(host))
    }
}

/// No member's name has a space, so the list of the removed ones can hold this mark.
fn moved((name, address): &Host) -> Host {
    (format!("{name} moved"), *address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_removed_even_if_its_successor_has_its_name_and_address() {
        let host: Host = ("c".to_owned(), ([192, 0, 2, 3], 7200).into());
        let replaced = |times| Roster {
            entry: 10 * times as u64,
            members: vec![host.clone()],
            removed: vec![host.clone(); times],
        };
        for (now, known) in (0..3).flat_map(|now| (0..3).map(move |known| (now, known))) {
            assert_eq!(replaced(now).has_removed(&host, &replaced(known)), now > known);
        }
        let changed_otherwise = Roster {
            entry: 15,
            ..replaced(1)
        };
        assert!(!changed_otherwise.has_removed(&host, &replaced(1)));
    }
}
