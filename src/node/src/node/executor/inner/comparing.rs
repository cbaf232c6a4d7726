//! Executes the log in a shadow, and compares its digests with the nodes' votes.

use std::collections::BTreeMap;

use quorate_protocol::log::{Entry, Index, Input, Payload};
use quorate_protocol::replica::cluster_state::ClusterEvent;

use super::RunningGuest;
use super::held::OWN_MAX;
use crate::node::executor::messages::Compared;

pub(super) struct Comparing {
    pub compared: Compared,
    /// The shadow's digests on which the nodes have not agreed yet.
    own: BTreeMap<Index, [u8; 32]>,
}

impl Comparing {
    pub(super) fn after(after: Index) -> Comparing {
        let compared = Compared {
            after,
            equal: 0,
            differs_at: None,
            newest: None,
            frame_at: None,
            agrees: true,
        };
        let own = BTreeMap::new();
        Comparing { compared, own }
    }

    pub(super) fn apply(&mut self, warm: &mut RunningGuest, entry: &Entry, shadow_since: Index) {
        let Comparing { compared, own } = self;
        compared.agrees &= warm.guest.check_supply().is_ok();
        if !compared.agrees {
            return;
        }
        warm.look_ahead();
        let outcome = warm.guest.apply(entry);
        compared.agrees = entry.index < shadow_since || warm.guest.agrees_to_proposal();
        let is_frame = |input: &Input| matches!(input.payload, Payload::Frame { .. });
        if entry.inputs.iter().any(is_frame) {
            compared.frame_at = Some(entry.index);
        }
        if warm.digests.part(&mut warm.guest, &outcome) == Some(machine::state::Part::ALL) {
            own.insert(entry.index, warm.guest.current_digest().digest);
        }
        if own.len() > OWN_MAX {
            own.pop_first();
        }
        for turn in &outcome.turns {
            match *turn {
                ClusterEvent::Snapshot(_) => warm.mark(),
                ClusterEvent::Stored(index, _) => warm.forget_before(index),
                ClusterEvent::Agreed(index, digest) | ClusterEvent::Unopposed(index, digest) => {
                    if let Some(own) = own.remove(&index) {
                        count(compared, index, own == digest, shadow_since);
                    }
                }
                _ => {}
            }
        }
    }
}

fn count(compared: &mut Compared, index: Index, is_equal: bool, shadow_since: Index) {
    compared.newest = compared.newest.max(Some((index, is_equal)));
    match compared.differs_at {
        Some(_) => {}
        None if is_equal => {
            compared.after = compared.after.max(index);
            compared.equal += u32::from(index >= shadow_since);
        }
        None => compared.differs_at = Some(index),
    }
}
