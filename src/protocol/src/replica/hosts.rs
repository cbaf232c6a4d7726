//! What a node tells its replica about the hosts. It takes effect with the next event.

use super::failure_detector::Fitnesses;
use super::real_time::RealTime;
use super::roles::RoleState;
use super::{Now, Replica};

#[doc(hidden)]
impl Replica {
    /// The newest verdict.
    pub fn note_fitnesses(&mut self, fitnesses: Fitnesses) {
        self.peers.fitnesses = fitnesses;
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
