//! How far a node has come that executes old entries. The replica reads only a little ahead, so a task asks the store where the log ends.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_membership::report::Replay;
use quorate_protocol::log::{AgreedTime, Entry, Log};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::Node;
use crate::admin::NodeState;

const SECOND_NS: u64 = 1_000_000_000;
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pace is that of so many looks. A guest's idle stretches pass in no time, so older ones mislead.
const LOOKS_MAX: usize = 20;

/// Dropping it ends its task.
#[derive(Default)]
pub(super) struct Replaying {
    /// `None`: the node follows the log.
    asking: Option<(watch::Receiver<Option<AgreedTime>>, JoinSet<()>)>,
    progress: Progress,
}

#[derive(Debug, Default)]
struct Progress {
    /// The guest's time at the beginning.
    began: AgreedTime,
    /// How much of it was left at each of the last looks.
    looks: VecDeque<(Instant, u64)>,
    shown: Option<Replay>,
}

impl Progress {
    /// The guest has this `time`, and the log ends at `end`.
    fn note(&mut self, now: Instant, time: AgreedTime, end: AgreedTime) {
        let left_ns = end.0.saturating_sub(time.0);
        if self.looks.len() == LOOKS_MAX {
            self.looks.pop_front();
        }
        self.looks.push_back((now, left_ns));
        let takes_s = self.looks.front().and_then(|(then, left_then_ns)| {
            let gained_ns = u128::from(left_then_ns.checked_sub(left_ns)?);
            let takes_ms = ((now - *then).as_millis() * u128::from(left_ns)).checked_div(gained_ns)?;
            u64::try_from(takes_ms.div_ceil(1000)).ok()
        });
        // A node that is only a moment behind replays nothing.
        self.shown = (left_ns >= 2 * SECOND_NS || self.shown.is_some()).then(|| Replay {
            done_s: time.0.saturating_sub(self.began.0) / SECOND_NS,
            left_s: left_ns / SECOND_NS,
            takes_s,
        });
    }
}

impl Replaying {
    pub(super) fn get(&self) -> Option<Replay> {
        self.progress.shown
    }
}

async fn end(log: &impl Log) -> Option<AgreedTime> {
    let rows = log.tail(log.head().await.ok()?.index, 1).await.ok()?;
    Some(Entry::decode(rows.first()?).ok()?.grant.until)
}

impl<L: Log> Node<L> {
    pub(super) fn look_at_replay(&mut self) {
        let state = NodeState::from(self.replica.readiness());
        let (replaying, time, now) = (&mut self.replaying, self.statistics.time, Instant::now());
        if !matches!(state, NodeState::CatchingUp | NodeState::Unconfirmed) {
            *replaying = Replaying::default();
            return;
        }
        let (ends, _) = replaying.asking.get_or_insert_with(|| {
            let (log, (tell, ends), mut task) = (Arc::clone(&self.log), watch::channel(None), JoinSet::new());
            task.spawn(async move {
                loop {
                    tell.send_replace(end(&*log).await);
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            });
            replaying.progress.began = time;
            (ends, task)
        });
        if ends.has_changed().unwrap_or(false)
            && let Some(end) = *ends.borrow_and_update()
        {
            replaying.progress.note(now, time, end);
            if let Some(replay) = &replaying.progress.shown {
                self.watched.tell(false, &replay.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_gain_on_the_log() {
        let (began, at) = (Instant::now(), |seconds: u64| AgreedTime(seconds * SECOND_NS));
        let shown = |pace: u64, growth: u64| {
            let mut progress = Progress::default();
            for second in 0..=10 {
                progress.note(
                    began + Duration::from_secs(second),
                    at(pace * second),
                    at(100 + growth * second),
                );
            }
            progress.shown.unwrap().to_string()
        };
        assert_eq!(shown(4, 0), "replaying the log, 40 of 100 s done, about 15 s left");
        assert_eq!(shown(2, 1), "replaying the log, 20 of 110 s done, about 90 s left");
        assert_eq!(shown(1, 1), "replaying the log, 10 of 110 s done");
    }
}
