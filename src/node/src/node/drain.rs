//! Taking this node out of service, and putting it back.
//!
//! ```text
//!   InService --drain--> Withdrawing ------> HandingOver ------------------> Drained --undrain, or its time is over--> InService
//!                        the route goes;     another node gets the term,     computes and votes on; or the process ends
//!                        what still comes    this one leaves the
//!                        is served           membership; no carrier
//! ```
//! Without a separate TAP for announcing the route, the first stage is skipped: route and guest then share one carrier, and
//! packets that arrive after the carrier is dropped are lost. On a segment the carrier stays until clients have heard the next
//! speaker.

use std::time::{Duration, Instant};

use quorate_host::clock;
use quorate_protocol::log::Log;
use quorate_protocol::replica::{Event, Mono, Readiness, Role};
use quorate_store::Store;
use quorate_store::heartbeats::Heartbeats;
use tracing::{info, warn};

use super::upgrade::Duties;
use super::{Node, Stop, watched};
use crate::admin::Service;

/// The others take some 20 ms. With a fixed set of nodes this one is never taken off the membership.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);

/// The next speaker has announced itself three times within this. And nodes that were told to end together know that of each other, so
/// all vote on the last checkpoint.
const ANNOUNCED_WITHIN: Duration = Duration::from_millis(250);

/// Since when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    InService,
    Withdrawing(Instant),
    HandingOver(Instant),
    Drained,
}

/// How far it has come, and what is to follow.
#[derive(Debug)]
pub(super) struct Drain {
    stage: Stage,
    /// It goes back into service by itself so long after it was drained,
    back_after: Option<Duration>,
    /// which is then.
    back_at: Option<Instant>,
    /// Also if no other node serves.
    force: bool,
    /// The process ends when it is drained.
    ends: bool,
    /// When the others had taken over.
    gone_at: Option<Instant>,
}

impl Drain {
    /// In service.
    pub(super) fn new() -> Drain {
        Drain {
            stage: Stage::InService,
            back_after: None,
            back_at: None,
            force: false,
            ends: false,
            gone_at: None,
        }
    }

    /// What is left of it for a node that loads its state again: it was gone, so there is nothing to hand over. `None`: it ends.
    pub(super) fn resumed(self) -> Option<Drain> {
        let stage = match self.stage {
            Stage::InService => Stage::InService,
            Stage::Withdrawing(_) | Stage::HandingOver(_) | Stage::Drained => Stage::Drained,
        };
        let mut drain = Drain { stage, ..self };
        if stage == Stage::Drained && drain.back_at.is_none() {
            drain.wait();
        }
        (!drain.ends).then_some(drain)
    }

    /// What a successor has to know. `serves`: the node is ready.
    pub(super) fn duties(&self, serves: bool) -> Duties {
        let left = self.back_at.map(|at| at.saturating_duration_since(Instant::now()));
        Duties {
            serves,
            is_drained: self.stage != Stage::InService,
            back_in_s: left.or(self.back_after).map(|left| left.as_secs()),
        }
    }

    /// That of a successor.
    pub(super) fn inherited(duties: Duties) -> Drain {
        let mut drain = Drain::new();
        if duties.is_drained {
            (drain.stage, drain.back_after) = (Stage::Drained, duties.back_in_s.map(Duration::from_secs));
            drain.wait();
        }
        drain
    }

    /// It is drained: the time runs.
    fn wait(&mut self) {
        self.back_at = self.back_after.and_then(|after| Instant::now().checked_add(after));
    }

    /// How far it has come.
    pub(super) fn service(&self) -> Service {
        match self.stage {
            Stage::InService => Service::In,
            Stage::Withdrawing(_) | Stage::HandingOver(_) => Service::Draining,
            Stage::Drained => Service::Drained,
        }
    }

    /// Whether the world may be told to send here.
    pub(super) fn announces(&self) -> bool {
        self.stage == Stage::InService
    }

    /// Whether what still comes is taken in, though the node is not ready any more.
    pub(super) fn still_serves(&self) -> bool {
        matches!(self.stage, Stage::HandingOver(_))
    }

    /// Takes the newest wish. True: the node was in service, and begins to withdraw.
    fn begin(&mut self, back_after: Option<Duration>, force: bool) -> bool {
        (self.back_after, self.force) = (back_after, force);
        let begins = self.stage == Stage::InService;
        match self.stage {
            Stage::InService => self.stage = Stage::Withdrawing(Instant::now()),
            Stage::Drained => self.wait(),
            Stage::Withdrawing(_) | Stage::HandingOver(_) => {}
        }
        begins
    }

    /// Puts the node back into service. False: it is there already, or its process ends.
    fn cancel(&mut self) -> bool {
        let is_possible = !self.ends && self.stage != Stage::InService;
        if is_possible {
            *self = Drain::new();
        }
        is_possible
    }

    /// Whether the others have taken over, and clients have heard of that. `is_gone`: the log names this node for nothing.
    fn is_handed_over(&mut self, is_gone: bool, is_on_segment: bool) -> bool {
        self.gone_at = is_gone.then(|| self.gone_at.unwrap_or_else(Instant::now));
        let waits = is_on_segment || self.ends;
        self.gone_at
            .is_some_and(|at| !waits || at.elapsed() >= ANNOUNCED_WITHIN)
    }

    fn finish(&mut self) {
        self.stage = Stage::Drained;
        self.wait();
    }

    fn is_time_over(&self) -> bool {
        self.back_at.is_some_and(|at| Instant::now() >= at)
    }
}

impl<L: Log + Store + Heartbeats> Node<L> {
    /// Whether another node serves, as the log and itself say.
    pub(super) fn others_serve(&self) -> bool {
        let listed = self.replica.ready_nodes();
        let mut peers = self.replica.peers(Mono(clock::mono_ns()));
        peers.any(|peer| {
            let says = peer.status.filter(|_| peer.fresh).map(|status| status.readiness);
            says == Some(Readiness::Ready) && listed.contains(&peer.node)
        })
    }

    /// Take this node out of service, for good or for a while. One that is out already keeps the newest wish. Without `force` it
    /// comes back if it turns out that no other node serves.
    pub(super) fn drain(&mut self, back_after: Option<Duration>, force: bool) -> Result<(), Stop> {
        if !self.drain.begin(back_after, force) {
            return Ok(());
        }
        info!("draining");
        self.members.leave();
        self.set_carrier(self.is_ready());
        if self.edges.announce_apart() && self.health.carrier {
            return Ok(());
        }
        self.hand_over()
    }

    /// The same, and end then. True: it can end at once.
    pub(super) fn drain_to_end(&mut self) -> Result<bool, Stop> {
        self.drain.ends = true;
        if self.others_serve() {
            watched::ends_within(self.admin.config().withdraw() + HAND_OVER_MAX);
            self.drain(None, true)?;
        }
        self.look_at_end()
    }

    /// Whether the process can end.
    fn look_at_end(&mut self) -> Result<bool, Stop> {
        if !self.drain.ends {
            return Ok(false);
        }
        if !self.others_serve() && self.drain.stage != Stage::Drained {
            self.drain.stage = Stage::Drained; // there is nobody to leave anything to
            self.handle(Event::Drain(true))?;
            self.set_carrier(false);
        }
        Ok(self.drain.stage == Stage::Drained && self.part()?)
    }

    /// Put this node back into service.
    pub(super) fn undrain(&mut self) -> Result<(), Stop> {
        if !self.drain.cancel() {
            return Ok(());
        }
        info!("back in service");
        self.set_carrier(self.is_ready());
        self.handle(Event::Drain(false))
    }

    fn hand_over(&mut self) -> Result<(), Stop> {
        self.drain.stage = Stage::HandingOver(Instant::now());
        self.handle(Event::Drain(true))
    }

    /// Go on with what was begun. True: the process can end.
    pub(super) fn look_at_drain(&mut self) -> Result<bool, Stop> {
        match self.drain.stage {
            Stage::Withdrawing(since) if since.elapsed() >= self.admin.config().withdraw() => self.hand_over()?,
            Stage::HandingOver(since) => {
                let gone =
                    matches!(self.replica.role(), Role::Follower(_)) && !self.replica.ready_nodes().contains(&self.me);
                let gone = self.drain.is_handed_over(gone, self.edges.are_on_segment());
                let late = since.elapsed() >= HAND_OVER_MAX;
                if (gone || late) && !self.drain.force && !self.others_serve() {
                    warn!("no other node is ready any more: this node is back in service");
                    self.undrain()?;
                } else if gone || late {
                    info!(handed_over = gone, "drained");
                    self.drain.finish();
                    self.set_carrier(false);
                }
            }
            _ if self.drain.is_time_over() => self.undrain()?,
            _ => {}
        }
        self.look_at_end()
    }
}
