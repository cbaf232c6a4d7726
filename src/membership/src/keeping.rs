//! Decides when enough hosts have a checkpoint that each node keeps in its own copy.

use serde::{Deserialize, Serialize};

/// What a member says of a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Keeps {
    /// The tables of its archive have it.
    InTables,
    /// Its node's copy has it on disk, and its archive lists it.
    InCopy,
    /// It lacks it, and its node runs.
    Coming,
    /// It lacks it, and its node does not run.
    Never,
}

/// Whether the checkpoint is whole. `answers` has one for each member with a node; `None`: that member has not answered.
///
/// Most are enough. Half are enough unless another node is about to have it, and the caller `is_patient`; votes follow the same rule. Fewer
/// are enough only if all other nodes are stopped: then the checkpoint lacks the votes to count.
#[must_use]
pub fn is_whole(answers: &[Option<Keeps>], is_patient: bool) -> bool {
    let has = |answer: &&Option<Keeps>| matches!(answer, Some(Keeps::InTables | Keeps::InCopy));
    let (have, is_coming) = (
        answers.iter().filter(has).count(),
        answers.contains(&Some(Keeps::Coming)),
    );
    let are_others_stopped = !is_coming && !answers.contains(&None);
    is_enough(have, usize::from(is_coming && is_patient), answers.len()) || have > 0 && are_others_stopped
}

/// Whether `have` of `all` archives are enough: most of them, or half while no other one is `coming`. Votes follow the same rule.
#[must_use]
pub fn is_enough(have: usize, coming: usize, all: usize) -> bool {
    have > 0 && (2 * have > all || 2 * have == all && coming == 0)
}

#[cfg(test)]
mod tests {
    use super::Keeps::{Coming, InCopy, Never};
    use super::*;

    #[test]
    fn most_hosts_have_a_whole_checkpoint_unless_their_nodes_are_stopped() {
        let whole = |answers: &[Option<Keeps>]| [true, false].map(|is_patient| is_whole(answers, is_patient));
        assert_eq!(whole(&[Some(InCopy), Some(InCopy), Some(Coming)]), [true; 2]);
        assert_eq!(whole(&[Some(InCopy), Some(Coming), Some(Never)]), [false; 2]);
        assert_eq!(whole(&[Some(InCopy), None, Some(Never)]), [false; 2]);
        assert_eq!(whole(&[Some(InCopy), Some(Never), Some(Never)]), [true; 2]);
        assert_eq!(whole(&[Some(InCopy), Some(Coming)]), [false, true]);
        assert_eq!(whole(&[Some(InCopy), None]), [true; 2]);
        assert_eq!(whole(&[Some(Never)]), [false; 2]);
    }
}
