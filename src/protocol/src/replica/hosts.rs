//! What a node tells its replica about the hosts. It takes effect with the next event.

use super::context::context;
use super::failure_detector::Fitnesses;
use super::real_time::RealTime;
use super::roles::RoleState;
use super::{Now, Replica, confirmation};

impl Replica {
    /// The newest verdict.
    pub fn note_fitnesses(&mut self, fitnesses: Fitnesses) {
        self.peers.fitnesses = fitnesses;
    }

    /// In its next terms, the guest's timers run up to twice as fast after a pause.
    pub fn catch_up_fast(&mut self) {
        self.catch_up = super::clock::Pace::Fast;
    }

    /// While the hosts lack room, it lets no time pass for a guest that is on. Commands and checkpoints still go through the log.
    pub fn pause_guest(&mut self, is_paused: bool) {
        self.drafts.is_paused = is_paused;
    }

    pub(super) fn lease_ns(&self) -> u64 {
        context!(self).lease_ns()
    }

    pub(super) fn confirm_limit_ns(&self) -> u64 {
        confirmation::limit_ns(&self.settings, &self.role_state) + self.peers.fitnesses.slack_ns
    }

    /// Whether this node is sick, and knows of a later term whose entries it lacks. It must then leave the clients to that term's speaker.
    #[must_use]
    pub fn is_relieved(&self) -> bool {
        self.peers.fitnesses.sick.contains(&self.settings.me)
            && self
                .holder
                .newest()
                .is_some_and(|(_, node)| node != self.settings.me && Some(node) != self.cluster_state().leader())
    }

    /// From now on it ignores the wall clock of [`Now`]. `clocks` are real time less monotonic time, in nanoseconds: the majority's, or
    /// each host's if there is no majority. Without any, real time is not known yet.
    pub fn note_clocks(&mut self, clocks: &[i64], now: Now) {
        let (ahead_ns, was_known) = (self.follower.cluster_state().ahead_ns(), self.real_time.is_known());
        let logged_ns = i128::from(self.follower.end().grant.until.0) + i128::from(ahead_ns);
        self.real_time = RealTime::of(clocks, now, logged_ns);
        self.now.wall = self.real_time.at(self.now);
        if let (RoleState::Sequencer(own), false) = (&mut self.role_state, was_known) {
            own.sequencer.clock.learn(ahead_ns, self.now);
        }
    }
}
