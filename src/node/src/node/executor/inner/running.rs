//! Lets the guest run an entry, or repeats of an open grant, and passes on each effect as soon as it is certain.

use std::time::{Duration, Instant};

use quorate_guest::state::{Effect, Guest, Outcome, Output, Restart};
use quorate_protocol::log::{Entry, Index, NodeId};

use super::crashes::Crashes;
use super::held::Held;
use super::line::Line;
use crate::node::executor::messages::News;

/// Each output of an entry with at most so many inputs goes to the node at once.
const FEW_INPUTS: usize = 4;
/// Otherwise the guest has many answers to give, and the node is woken at most this often.
const BATCH_EVERY: Duration = Duration::from_micros(250);

/// What the guest has done for one order.
pub(super) struct Done {
    pub outcome: Outcome,
    /// The instructions that it was granted.
    pub ticks: u64,
    pub restart: Option<Restart>,
}

/// Where the effects of one order go.
pub(super) struct Outlet<'a> {
    pub me: NodeId,
    pub line: &'a Line,
    /// Outputs that wait for a majority; `None`: they need none.
    pub held: Option<&'a mut Held>,
    /// The next entry, to which repeats belong.
    pub index: Index,
    /// As in [`Order::Apply`](crate::node::executor::messages::Order::Apply).
    pub received: u64,
    pub is_silent: bool,
    /// An output that somebody waits for has not gone to the node yet.
    pub has_unsent: bool,
    pub woken_at: Option<Instant>,
}

impl Outlet<'_> {
    /// Runs the repeats up to `horizon`, and then the `entry` if there is one. A crash meanwhile is recorded.
    pub(super) fn run(&mut self, guest: &mut Guest, crashes: &mut Crashes, horizon: u8, entry: Option<&Entry>) -> Done {
        self.line.tell(&News::Begins, &[]);
        let (mut all, mut ticks, mut restart) = (None, 0, None);
        while let Some(open) = guest.cluster_state().open_grant().filter(|_| guest.repeats() < horizon) {
            let care = crashes.begin_repeat(guest, open.after(guest.repeats() + 1));
            let outcome = guest.repeat(care, &mut |effect| self.show(effect, crashes, 0));
            (all, restart) = (Some(outcome.after(all)), restart.or(guest.restart()));
            ticks += open.grant.ticks;
        }
        if let Some(entry) = entry {
            let (care, inputs) = (crashes.begin(entry), entry.inputs.len());
            let outcome = guest.apply_with_care(entry, care, &mut |effect| self.show(effect, crashes, inputs));
            (all, restart) = (Some(outcome.after(all)), restart.or(guest.restart()));
            ticks += entry.grant.ticks;
        }
        crashes.watch.iter().for_each(|watch| watch.end());
        let outcome = all.unwrap_or_else(|| guest.empty_outcome());
        Done {
            outcome,
            ticks,
            restart,
        }
    }

    /// One effect of an entry with so many `inputs`.
    fn show(&mut self, effect: &Effect, crashes: &Crashes, inputs: usize) {
        let line = self.line;
        match *effect {
            Effect::Emit(ref output) => {
                crashes.watch.iter().for_each(|watch| watch.count_output());
                self.emit(output, inputs);
            }
            Effect::Moved { nic, flow, node } => {
                line.tell(&News::Moved { nic, flow, node }, &[]);
                if node == self.me {
                    line.flush();
                }
            }
            Effect::Acknowledged { nic, flow, number } => line.tell(&News::Acknowledged { nic, flow, number }, &[]),
            // The node knows it from the log, and acts when it hears that the entry begins.
            Effect::Membership { .. } => line.flush(),
        }
    }

    fn emit(&mut self, output: &Output, inputs: usize) {
        if let Some(held) = &mut self.held {
            if held.push(self.index, self.received, output) {
                self.line.tell(&News::Withheld, &[]);
            }
            return;
        }
        tell_output(self.line, output);
        let is_awaited = !self.is_silent || output.owner == Some(self.me);
        let is_due = inputs <= FEW_INPUTS || self.woken_at.is_none_or(|at| at.elapsed() >= BATCH_EVERY);
        self.has_unsent = is_awaited && !is_due;
        if is_awaited && is_due {
            self.line.flush();
            self.woken_at = Some(Instant::now());
        }
    }
}

pub(super) fn tell_output(line: &Line, output: &Output) {
    let news = News::Output {
        nic: output.nic,
        owner: output.owner,
        flow: output.flow,
        tcp: output.tcp,
        by_guest: output.by_guest,
    };
    line.tell(&news, &output.bytes);
}
