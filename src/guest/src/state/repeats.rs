//! The repeats of an [open grant](quorate_protocol::replica::cluster_state::OpenGrant). Each is like an entry without inputs.
//!
//! They are the first part of the next entry. So votes and drafts, which cover the state right after an entry, never see whether a node
//! has run them early.

use quorate_protocol::log::{AgreedTime, Entry, Grant};

use super::supervisor::Moment;
use super::{Begun, Care, Effect, Guest, Outcome};

impl Guest {
    /// How often the last entry's grant has repeated.
    #[must_use]
    pub fn repeats(&self) -> u8 {
        self.repeats
    }

    /// Whether a repeat has yet to run before the `next` entry.
    #[must_use]
    pub(crate) fn has_repeat_before(&self, next: &Entry) -> bool {
        self.repeats < self.cluster_state.repeats_before(next)
    }

    /// Runs the next repeat, like [`Guest::apply_with_care`].
    ///
    /// # Panics
    /// Like [`Guest::begin_repeat`].
    pub fn repeat(&mut self, care: Care, show: &mut dyn FnMut(&Effect)) -> Outcome {
        let mut begun = self.begin_repeat();
        let outputs = self.run(&mut begun, care, show);
        self.finish_repeat(begun, outputs)
    }

    /// The outcome of no work: a node that has kept its guest may be told again of repeats that it has run.
    #[must_use]
    pub fn empty_outcome(&self) -> Outcome {
        let activity = super::inputs::activity(self.machine.activity());
        Outcome {
            activity,
            ..Outcome::new()
        }
    }

    /// Runs as many repeats as `other` has, which is after the same entry, as far as the log has them.
    pub fn repeat_like(&mut self, other: &Guest) {
        let open = self.cluster_state.open_grant();
        while self.repeats < open.map_or(0, |open| open.repeats()).min(other.repeats) {
            self.repeat(Care::Usual, &mut |_| {});
        }
    }

    /// The first half of [`Guest::repeat`], like [`Guest::begin`].
    ///
    /// # Panics
    /// The last entry's grant is not open, or has no repeat left.
    pub fn begin_repeat(&mut self) -> Begun {
        let open = self.cluster_state.open_grant();
        let open = open.filter(|open| self.repeats < open.repeats());
        let open = open.expect("the replica hands out only the repeats that the log has");
        self.repeats += 1;
        let (begin, ahead_ns) = (self.machine.time().0, self.cluster_state.ahead_ns());
        let mut outcome = Outcome::new();
        let mut inputs = self.networks.advance(nat::AgreedTime(begin), ahead_ns, &mut outcome);
        self.people.begin(self.applied.next(), &self.machine, &mut inputs);
        let moment = Moment {
            now: begin,
            ahead_ns,
            has_new_author: false,
            is_cutover: false,
        };
        self.supervise(moment, &mut inputs);
        let grant = Grant {
            until: open.after(self.repeats),
            ..open.grant
        };
        self.begun((inputs, grant), AgreedTime(begin), outcome)
    }

    /// Its second half, like [`Guest::finish`]. A failure of the machine is one of the next entry, and is voted on there.
    pub(crate) fn finish_repeat(&mut self, begun: Begun, outputs: machine::Outputs) -> Outcome {
        let outcome = self.conclude(self.applied.next(), begun, outputs);
        Outcome { vote: false, ..outcome }
    }

    /// Runs the repeats that are left before the `next` entry.
    pub(super) fn repeat_until(&mut self, next: &Entry) -> Option<Outcome> {
        let (mut all, mut restart) = (None, None);
        while self.has_repeat_before(next) {
            all = Some(self.repeat(Care::Usual, &mut |_| {}).after(all));
            restart = restart.or(self.restart);
        }
        self.restart = restart;
        assert_eq!(
            std::mem::take(&mut self.repeats),
            self.cluster_state.repeats_before(next),
            "no entry cuts a repeat that has run"
        );
        all
    }
}
