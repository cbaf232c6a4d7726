//! The lease and the heartbeats in etcd.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use quorate_host::clock;
use quorate_protocol::log::{Lease, LogError, NodeId, Term};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Etcd;
use super::keys::{PROVISIONAL, decode};
use super::proto::{Pair, Txn};
use crate::heartbeats::{Heartbeat, Heartbeats, Seen};

/// Term, renewal, holder and incarnation.
type Stored = (Term, u64, NodeId, u64);

fn lease((term, renewal, holder, incarnation): Stored) -> Lease {
    Lease {
        term,
        renewal,
        holder,
        incarnation,
    }
}

pub(crate) fn stored(lease: Lease) -> Stored {
    (lease.term, lease.renewal, lease.holder, lease.incarnation)
}

/// The lease that `pair` holds.
pub(super) fn of(pair: Option<&Pair>) -> Result<Lease, LogError> {
    Ok(lease(pair.map(decode).transpose()?.unwrap_or_default()))
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Beat {
    heartbeat: Heartbeat,
    counter: u64,
    /// By the writer's clock: etcd has none.
    written_ns: u64,
}

/// What this handle has seen of each heartbeat. That bounds its age, however much the hosts' clocks differ.
#[derive(Debug, Default)]
pub(super) struct Ages {
    read_at: Option<Instant>,
    /// The counter, when it was first seen, and the last read that did not show it.
    nodes: BTreeMap<NodeId, (u64, Instant, Option<Instant>)>,
}

impl Ages {
    fn seen(&mut self, beat: Beat, now: Instant) -> Seen {
        let first = (beat.counter, now, self.read_at);
        let known = self.nodes.entry(beat.heartbeat.node).or_insert(first);
        if known.0 != beat.counter {
            *known = first;
        }
        let ms = |since: Instant| u64::try_from((now - since).as_millis()).unwrap_or(u64::MAX);
        let by_clocks = clock::wall_ns().saturating_sub(beat.written_ns) / 1_000_000;
        Seen {
            age_ms: by_clocks.min(known.2.map_or(u64::MAX, ms)).max(ms(known.1)),
            heartbeat: beat.heartbeat,
            counter: beat.counter,
        }
    }
}

impl Etcd {
    /// Replaces the lease if `change` returns another one. Returns the lease as it is then.
    pub(super) async fn change_lease(&self, change: impl Fn(Lease) -> Option<Lease>) -> Result<Lease, LogError> {
        let update = |value: &mut Stored, txn: Txn| match change(lease(*value)) {
            Some(new) => {
                // In one transaction: no node may follow a store that its member could still give up as unfinished.
                let opens = lease(*value).incarnation == Lease::RECOVERING && new.incarnation != Lease::RECOVERING;
                *value = stored(new);
                (new, Some(if opens { txn.delete(PROVISIONAL, "") } else { txn }))
            }
            None => (lease(*value), None),
        };
        self.update(&self.keys.named("lease"), update).await
    }
}

impl Heartbeats for Etcd {
    async fn beat(&self, heartbeat: &Heartbeat) -> Result<(), LogError> {
        let write = |beat: &mut Beat, txn| {
            let is_newest = beat.heartbeat.incarnation <= heartbeat.incarnation;
            (beat.heartbeat, beat.written_ns) = (heartbeat.clone(), clock::wall_ns());
            beat.counter += 1;
            ((), is_newest.then_some(txn))
        };
        self.update(&self.keys.of_node("beat", heartbeat.node), write).await
    }

    async fn heartbeats(&self) -> Result<Vec<Seen>, LogError> {
        let asked_at = Instant::now();
        let (_, mut found) = self.read(|txn| txn.get_all(&self.keys.named("beat/"), 0)).await?;
        let (mut ages, now) = (self.ages.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        let seen = found
            .all()
            .iter()
            .map(|pair| Ok(ages.seen(decode(pair)?, now)))
            .collect();
        ages.read_at = Some(asked_at);
        seen
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_wrong_clock_does_not_decide_the_age_of_a_heartbeat() {
        let (mut ages, start) = (Ages::default(), Instant::now());
        let mut read = |counter, written_ns, second| {
            let (heartbeat, now) = (Heartbeat::default(), start + Duration::from_secs(second));
            let beat = Beat {
                heartbeat,
                counter,
                written_ns,
            };
            let age_ms = ages.seen(beat, now).age_ms;
            ages.read_at = Some(now);
            age_ms
        };
        read(1, 0, 0);
        assert_eq!(read(2, 0, 1), 1000, "written in 1970, but after the last read");
        read(3, u64::MAX, 2);
        assert_eq!(read(3, u64::MAX, 9), 7000, "written in the future, but seen before");
    }
}
