//! Decides when etcd may name a **payload**, which is a long entry in the members' own files, and when a member may remove one.
//!
//! Invariants:
//! 1. A row names a payload only after most voters have it on disk. So every quorum that has the row has the payload, also after one change
//!    of the voters. The row's transaction checks that the epoch of these voters lasts.
//! 2. A member keeps a payload while etcd has its row, and while its own archive has that row or may still get it.

use std::net::SocketAddr;
use std::ops::Range;

use crate::View;

/// The members whose disks count. `None`: the voters have just changed, and no epoch names them yet.
#[must_use]
pub fn holders(view: &View) -> Option<Vec<SocketAddr>> {
    let voters = view.voters();
    let is_named = voters == view.epoch.voters || view.epoch.number == 0 && voters.len() == 1;
    let members = view.members.iter().filter(|member| !member.is_learner);
    is_named.then(|| members.map(|member| member.address).collect())
}

/// The answers of the [`holders`] to one payload.
#[derive(Debug, Clone, Copy)]
pub struct Tally {
    holders: usize,
    stored: usize,
    failed: usize,
}

impl Tally {
    /// Before any answer.
    #[must_use]
    pub fn of(holders: usize) -> Tally {
        Tally {
            holders,
            stored: 0,
            failed: 0,
        }
    }

    /// Counts the answer of one more holder. Returns whether etcd may name the payload; `None`: that depends on further answers.
    pub fn count(&mut self, is_stored: bool) -> Option<bool> {
        *(if is_stored { &mut self.stored } else { &mut self.failed }) += 1;
        let is_durable = 2 * self.stored > self.holders;
        (is_durable || 2 * self.failed >= self.holders).then_some(is_durable)
    }
}

/// The entries whose payloads a member may remove. etcd has the rows from `floor` on, and the store keeps those from `oldest` on. The
/// member's archive has the rows `archived`; `None`: it is a witness.
#[must_use]
pub fn needless(floor: u64, oldest: u64, archived: Option<Range<u64>>) -> [Range<u64>; 2] {
    match archived {
        None => [0..floor, 0..0],
        Some(rows) => [0..rows.start.min(floor), rows.end..floor.min(oldest)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Epoch, Listed};

    #[test]
    fn every_quorum_has_a_payload_that_counts_as_durable() {
        for holders in 1..=6_u32 {
            for stored in 0..1_u32 << holders {
                let mut tally = Tally::of(holders as usize);
                let verdict = (0..holders).find_map(|at| tally.count(stored >> at & 1 == 1));
                let mut quorums = (0..1_u32 << holders).filter(|it| 2 * it.count_ones() > holders);
                assert_eq!(verdict, Some(2 * stored.count_ones() > holders));
                assert!(verdict == Some(false) || quorums.all(|quorum| quorum & stored != 0));
            }
        }
    }

    #[test]
    fn only_the_voters_of_an_epoch_hold_payloads() {
        let count = |learners: &[bool], number, voters: &[u64]| {
            let member = |(id, is_learner): (u64, &bool)| Listed {
                id,
                address: ([192, 0, 2, id as u8], 7200).into(),
                is_learner: *is_learner,
                has_started: true,
            };
            let (members, voters) = ((1..).zip(learners).map(member).collect(), voters.to_vec());
            let epoch = Epoch { number, voters };
            holders(&View {
                epoch,
                members,
                ..View::default()
            })
            .map(|all| all.len())
        };
        assert_eq!(count(&[false, true], 0, &[]), Some(1));
        assert_eq!(count(&[false, false], 0, &[]), None);
        assert_eq!(count(&[false, false, true], 1, &[1, 2]), Some(2));
        assert_eq!(count(&[false, false, false], 1, &[1, 2]), None);
    }

    #[test]
    fn a_member_keeps_what_etcd_or_its_archive_needs() {
        let kept = |archived: Option<Range<u64>>| {
            let needless = needless(7, 5, archived);
            Vec::from_iter((0..9).filter(|entry| !needless.iter().any(|range| range.contains(entry))))
        };
        assert_eq!(kept(None), [7, 8]);
        assert_eq!(kept(Some(4..9)), [4, 5, 6, 7, 8]);
        assert_eq!(kept(Some(1..3)), [1, 2, 5, 6, 7, 8], "this archive is stuck");
        assert_eq!(kept(Some(6..9)), [6, 7, 8], "this host is short of space");
        assert_eq!(kept(Some(0..0)), [5, 6, 7, 8]);
    }
}
