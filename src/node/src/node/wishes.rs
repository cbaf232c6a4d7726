//! The occasions on which a node asks for a checkpoint: it ends, starts a shadow process, is backed up or has a damaged copy, or
//! another node starts.

use std::time::{Duration, Instant};

use quorate_guest::settings::Config;
use quorate_protocol::log::{Index, Log};
use quorate_protocol::replica::Readiness;
use quorate_store::heartbeats::{Heartbeat, Heartbeats, Seen};
use quorate_store::{AnyLog, Store};
use tracing::info;

use super::{Node, build, watched};
use crate::admin::{NodeRole, word};

/// Nobody waits longer for a sign of the checkpoint. The sequencer may take ten seconds to ask for it.
const SIGN_WITHIN: Duration = Duration::from_secs(20);
/// A copy that stays damaged asks after twice the time, up to the second one.
const REPAIR_AFTER: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));
/// A node that starts asks for no checkpoint while the newest is younger.
const OLD: Duration = Duration::from_secs(15);
/// So many entries may take long to replay, whatever their rate.
const MANY_ENTRIES: u64 = 1000;
/// With open grants, an idle guest causes fewer entries than this.
const IDLE_ENTRIES_PER_S: u64 = 3;
/// A guest that only computes causes so many entries in five seconds.
const BUSY_ENTRIES: u64 = 60;
const START_WITHIN: Duration = Duration::from_secs(600);
const ASK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Wishes {
    /// The node waits for a checkpoint after this entry.
    awaited: Option<Index>,
    asked_at: Option<Instant>,
    pub got_on_at: Option<Instant>,
    /// When it has last asked because of its copy, and when it does so again.
    repair: Option<(Instant, Duration)>,
}

impl<L: Log> Node<L> {
    /// Whether the node should wait for a checkpoint that saves a long replay. Call this until it returns false.
    pub(super) fn awaits_checkpoint(&mut self) -> bool {
        let wishes = &mut self.checkpoints.wishes;
        if wishes
            .asked_at
            .replace(Instant::now())
            .is_some_and(|at| at.elapsed() > SIGN_WITHIN)
        {
            wishes.awaited = None; // whoever has waited for that one is gone
        }
        if wishes.awaited.is_none() && self.replica.is_checkpoint_old() {
            info!("waiting for a checkpoint");
            self.replica.wish_checkpoint();
            (wishes.awaited, wishes.got_on_at) = (Some(self.replica.committed()), Some(Instant::now()));
        }
        let is_due = self.replica.readiness().votes() && wishes.got_on_at.is_some_and(|at| at.elapsed() < SIGN_WITHIN);
        let kept = self
            .checkpoints
            .copier
            .as_ref()
            .and_then(|copier| copier.copy().checkpoint());
        wishes.awaited = wishes.awaited.filter(|awaited| is_due && kept <= Some(*awaited));
        wishes.awaited.is_some()
    }

    /// The next checkpoint replaces a damaged index and a broken journal, and lets the log go if space is short.
    pub(super) fn look_at_repairs(&mut self) {
        let is_needed = self.copy_fault().is_some() || self.reporting.is_space_short();
        let repair = &mut self.checkpoints.wishes.repair;
        if repair.is_none_or(|(at, pause)| at.elapsed() >= pause) && self.replica.readiness().votes() {
            let pause = repair.map_or(REPAIR_AFTER.0, |(_, pause)| (2 * pause).min(REPAIR_AFTER.1));
            *repair = is_needed.then(|| (Instant::now(), pause));
            if is_needed {
                self.replica.wish_checkpoint();
            }
        }
    }

    /// A node whose heartbeat moves although it has no guest yet is in [`before_loading`].
    pub(super) fn look_for_starting_nodes(&mut self, rows: &[Seen]) {
        let starts =
            |seen: &Seen| seen.heartbeat.applied == Index(0) && u128::from(seen.age_ms) < 3 * ASK_EVERY.as_millis();
        let (state, now) = (self.replica.cluster_state(), self.statistics.committed_time);
        let newest = state.requested().filter(|it| Some(it.index) == state.stored());
        if rows.iter().any(starts) && newest.is_some_and(|it| Duration::from_nanos(now.0.saturating_sub(it.at.0)) > OLD)
        {
            self.replica.wish_checkpoint();
        }
    }
}

/// Of a checkpoint of this `age`, which so many `entries` follow. The heartbeats tell no more about the guest's work.
fn may_replay_long(age: Duration, entries: u64) -> bool {
    age > OLD && entries > MANY_ENTRIES.min(IDLE_ENTRIES_PER_S * age.as_secs() + BUSY_ENTRIES)
}

/// Waits for a new checkpoint if the newest is old and enough nodes run. Whatever fails here, the node can replay the log instead.
pub(super) async fn before_loading(config: &Config, log: &AnyLog, incarnation: u64) -> Option<()> {
    config.cluster.checkpoint.budget()?;
    let (begun, old) = (Instant::now(), log.agreed().await.ok()?.pop()?);
    let heartbeat = Heartbeat {
        node: config.me,
        name: config.node.clone(),
        incarnation,
        readiness: word(&Readiness::CatchingUp),
        role: word(&NodeRole::Follower),
        version: build::name().to_owned(),
        ..Heartbeat::default()
    };
    loop {
        let mut others = log.heartbeats().await.ok()?;
        others.retain(|it| {
            let runs = it.age_ms < 3 * config.cluster.detect.heartbeat_ms.get()
                && it.heartbeat.readiness == word(&Readiness::Ready);
            runs && it.heartbeat.node != config.me
        });
        let Heartbeat { applied, time, .. } = others.first()?.heartbeat;
        let age = Duration::from_nanos(time.0.saturating_sub(old.at_ns));
        let is_old = may_replay_long(age, applied.0.saturating_sub(old.index.0))
            && log.agreed().await.ok()?.pop()?.index == old.index;
        (is_old
            && 2 * others.len() >= config.cluster.current_nodes().count()
            && begun.elapsed() < START_WITHIN.min(age / 2))
        .then_some(())?;
        watched::busy_for(START_WITHIN);
        watched::wait_for("waiting for a new checkpoint of the other nodes");
        log.beat(&heartbeat).await.ok()?;
        tokio::time::sleep(ASK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_that_only_computes_is_worth_a_checkpoint_although_it_causes_few_entries() {
        let is_long = |seconds, per_second: u64| may_replay_long(Duration::from_secs(seconds), seconds * per_second);
        assert!(is_long(16, 12) && is_long(60, 5) && is_long(16, 200) && is_long(600, 2));
        assert!(!is_long(10, 200) && !is_long(16, 2) && !is_long(300, 2));
    }
}
