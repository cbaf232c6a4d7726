//! Decides which keys a host has while they change. In a first round each host adds the new key, and in a second one it drops the others.
//!
//! Two hosts hear each other if they share a key. A host takes a step only if all others answer to the keys that it will have,
//! so no order of commands and no loss of power divides the cluster.

/// A host has so many keys at most, also if an operator begins several changes.
pub const KEYS_MAX: usize = 4;

/// The keys of one kind on one host. The newest comes first.
pub type Ring = Vec<[u8; 32]>;

/// The `ring` after a step, which adds a `new` key or else drops the former ones. `None`: it has no room.
#[must_use]
pub fn next(ring: &[[u8; 32]], new: Option<[u8; 32]>) -> Option<Ring> {
    let Some(new) = new else {
        return Some(vec![*ring.first()?]);
    };
    let next = Vec::from_iter([new].into_iter().chain(ring.iter().copied().filter(|it| *it != new)));
    (next.len() <= KEYS_MAX).then_some(next)
}

/// What the host's files have after each write on the way from `ring` to `next`. The former keys have a file of their own.
#[must_use]
pub fn writes(ring: &[[u8; 32]], next: &[[u8; 32]]) -> Vec<Ring> {
    match ring.first() == next.first() {
        true => vec![next.to_vec()],
        false => vec![[&ring[..1], next].concat(), [&next[..1], next].concat(), next.to_vec()],
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Whether any order of commands with two new keys, and with a loss of power after any write, divides three hosts.
    fn divides(asks_others: bool) -> bool {
        let share = |one: &Ring, other: &Ring| one.iter().any(|key| other.contains(key));
        let (mut open, mut seen) = (vec![vec![vec![[0; 32]]; 3]], BTreeSet::new());
        while let Some(hosts) = open.pop() {
            if !hosts.iter().all(|one| hosts.iter().all(|other| share(one, other))) {
                return true;
            }
            for (at, new) in (0..3).flat_map(|at| [None, Some([1; 32]), Some([2; 32])].map(|new| (at, new))) {
                let next = next(&hosts[at], new).unwrap();
                let may = !asks_others || hosts.iter().all(|other| share(&next, other));
                for mut ring in writes(&hosts[at], &next).into_iter().filter(|_| may) {
                    let (mut later, mut read) = (hosts.clone(), BTreeSet::new());
                    ring.retain(|key| read.insert(*key));
                    later[at] = ring;
                    open.extend(seen.insert(later.clone()).then_some(later));
                }
            }
        }
        assert!(seen.contains(&vec![vec![[1; 32]]; 3]));
        false
    }

    #[test]
    fn hosts_that_ask_the_others_first_are_never_divided() {
        assert!(!divides(true) && divides(false));
    }
}
