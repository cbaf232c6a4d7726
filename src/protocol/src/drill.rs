//! Lets `quorate drill` take one host out of service at a time, however many drills are begun at once.
//!
//! The node on the drill's host asks for a [`Round`], which takes place only if all nodes agree. A node agrees while it sees all nodes
//! serve, and then to no other drill until that round must be over. Each node sends its [`Stance`] to the others; the log has none of it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::log::NodeId;
use crate::replica::Mono;

/// For how long a host stands still. systemd restarts a node that does so for twice as long.
pub const OUTAGE: Duration = Duration::from_secs(5);
/// A round is refused unless all agree within this time.
const ASK_NS: u64 = 1_000_000_000;
/// An outage begins so soon after the agreement, or never.
pub const BEGINS_WITHIN: Duration = Duration::from_millis(1500);
/// For how long a node that has agreed, or has just started, agrees to no other drill. It covers the three times above.
pub const HOLD: Duration = Duration::from_secs(10);

/// One step of a drill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The drill's random number.
    pub drill: u64,
    /// It counts the drill's rounds.
    pub number: u32,
    /// The node that stands still. A witness has none.
    pub node: Option<NodeId>,
}

/// What a node tells the others, whenever it changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stance {
    /// The round that it asks for.
    pub asks: Option<Round>,
    /// The round to which it has agreed last.
    pub agrees: Option<Round>,
    /// The last of its own rounds to which all have agreed.
    pub orders: Option<Round>,
}

/// What a node is to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Tell the drill whether all have agreed.
    Answer(bool),
    /// Do nothing at all during [`OUTAGE`].
    StandStill,
}

/// One node's part.
#[derive(Debug)]
pub struct Drills {
    me: NodeId,
    stance: Stance,
    asked_at: Mono,
    agreed_at: Mono,
    has_stood_still: bool,
}

impl Drills {
    /// For a node that starts `now`. Its former process may have agreed to something.
    #[must_use]
    pub fn new(me: NodeId, now: Mono) -> Drills {
        Drills {
            me,
            stance: Stance::default(),
            asked_at: now,
            agreed_at: now,
            has_stood_still: false,
        }
    }

    /// What the others have to know.
    #[must_use]
    pub fn stance(&self) -> Stance {
        self.stance
    }

    /// Asks all nodes for `round`, unless another drill is in the way. [`Step::Answer`] follows if it returns true.
    pub fn ask(&mut self, round: Round, now: Mono) -> bool {
        let may_ask = self.stance.asks.is_none() && self.is_free_for(round, now);
        if may_ask {
            (self.stance.asks, self.asked_at) = (Some(round), now);
        }
        may_ask
    }

    /// Decides again. `others`: of each other node, the default if it is not heard. `all_serve`: as this node sees it.
    pub fn look(&mut self, now: Mono, others: &[Stance], all_serve: bool) -> Option<Step> {
        let own = [self.stance];
        let all = || own.iter().chain(others);
        let mut asked = all().filter_map(|stance| stance.asks);
        if let Some(round) = asked.find(|round| all_serve && self.is_free_for(*round, now)) {
            (self.stance.agrees, self.agreed_at, self.has_stood_still) = (Some(round), now, false);
        }
        if let Some(round) = self.stance.asks {
            let is_late = now.since(self.asked_at) >= ASK_NS;
            let is_agreed = !is_late && others.iter().chain([&self.stance]).all(|it| it.agrees == Some(round));
            if is_late || is_agreed {
                (self.stance.asks, self.stance.orders) = (None, is_agreed.then_some(round));
                return Some(Step::Answer(is_agreed));
            }
        }
        let round = self.stance.agrees.filter(|round| round.node == Some(self.me))?;
        let is_due = self.age(now) < BEGINS_WITHIN && all().any(|stance| stance.orders == Some(round));
        (is_due && !std::mem::replace(&mut self.has_stood_still, true)).then_some(Step::StandStill)
    }

    /// A drill waits for the end of its own rounds.
    fn is_free_for(&self, round: Round, now: Mono) -> bool {
        match self.stance.agrees.filter(|held| held.drill == round.drill) {
            Some(held) => round.number > held.number,
            None => self.age(now) >= HOLD,
        }
    }

    fn age(&self, now: Mono) -> Duration {
        Duration::from_nanos(now.since(self.agreed_at))
    }
}
