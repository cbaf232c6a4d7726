//! What a node tells and asks its replica if checkpoints come [by need](super::need).

use std::time::Duration;

use super::Replica;
use super::context::context;
use super::demand::Demand;
use super::need::{Budget, Unsaved};

impl Replica {
    /// With a budget, the interval of the settings is only the shortest one.
    #[must_use]
    pub fn with_budget(mut self, budget: Option<Budget>) -> Replica {
        self.drafts.demand = budget.map(Demand::new);
        self
    }

    /// The executor's newest figures.
    pub fn note_unsaved(&mut self, unsaved: Unsaved) {
        self.drafts
            .demand
            .iter_mut()
            .for_each(|demand| demand.note_unsaved(unsaved));
    }

    /// Asks for a checkpoint of the present state, whatever it costs.
    pub fn wish_checkpoint(&mut self) {
        self.drafts.wish(
            self.settings.me,
            self.role_state.sequencing_term().is_some(),
            &mut self.offers,
        );
    }

    /// Whether a new checkpoint would save a long replay, and could be confirmed.
    #[must_use]
    pub fn is_checkpoint_old(&self) -> bool {
        self.drafts.is_worth_waiting(context!(self))
    }

    /// The time from the newest checkpoint to the next one; `None`: there are none.
    #[must_use]
    pub fn checkpoint_interval(&self) -> Option<Duration> {
        Some(
            self.settings
                .checkpoint_every?
                .max(Duration::from_nanos(self.drafts.interval_ns)),
        )
    }
}
