//! Decides whether a packet from the world is worth a log entry, by the node's view of the rules and flows.

use nat::refusal::{self, Refusal};
use nat::{Cookies, Discard, DropReason, Judgement, Sender, View};
use netbridge::limits::{Allowance, Standing};
use quorate_host::clock;

/// After a flood, cookies are acknowledged for so long, in nanoseconds.
const COOKIES_LAST_NS: u64 = 180_000_000_000;
/// More new connections a second are a flood, also if the guest resets them at once, so that none is half-open. An emulated guest
/// serves fewer.
const CONNECTS_PER_S: u64 = 4000;
/// It counts as one for so long, in nanoseconds.
const FLOOD_LASTS_NS: u64 = 1_000_000_000;
/// ICMP errors a second for closed ports, as in Linux (`icmp_msgs_per_sec`).
const REFUSALS_PER_S: u64 = 1000;

/// What is to be done with a packet.
#[derive(Debug)]
pub(super) enum Verdict {
    /// It goes on to the rate limits. The number is that of [`Payload::Frame`](quorate_protocol::log::Payload::Frame).
    Admit(Standing, Option<u16>),
    /// It waits for this part of the view.
    Wait(usize),
    /// It is dropped for this reason, and its sender may get this packet.
    Drop(&'static str, Option<Vec<u8>>),
}

/// The rules of one translated NIC.
pub(super) struct Admission {
    /// Nothing comes in before the executor has reported one.
    pub view: Option<View>,
    /// Only those are served whom the guest knows already.
    pub is_closed_to_unknown_sources: bool,
    cookies: Cookies,
    /// Clients may have got cookies lately: who acknowledges one by then is believed.
    cookies_until: u64,
    connects: Allowance,
    flooded_until: u64,
    refusals: Allowance,
}

impl Admission {
    pub(super) fn new(cookies: Cookies) -> Admission {
        Admission {
            view: None,
            is_closed_to_unknown_sources: false,
            cookies,
            cookies_until: 0,
            connects: Allowance::new(CONNECTS_PER_S),
            flooded_until: 0,
            refusals: Allowance::new(REFUSALS_PER_S),
        }
    }

    /// Judges `packet` at `now`. It waits if it `may_wait`, and an entry that this node has yet to execute could admit it.
    pub(super) fn judge(&mut self, packet: &[u8], now: u64, may_wait: bool) -> Verdict {
        let Some(view) = &self.view else {
            return Verdict::Drop("not-started", None);
        };
        let wait = || may_wait.then(|| view.part_of(packet).map(Verdict::Wait)).flatten();
        let sender = match view.judge(packet) {
            Ok(Sender::Known) => return Verdict::Admit(Standing::Known, None),
            Ok(_) if self.is_closed_to_unknown_sources => return wait().unwrap_or(Verdict::Drop("log-too-long", None)),
            Ok(sender) => sender,
            Err(why @ (Discard::Plain(DropReason::NotForwarded) | Discard::SourceNotAllowed)) => {
                return wait().unwrap_or_else(|| {
                    let error = refusal::answer(packet, Refusal::Closed);
                    Verdict::Drop(why.name(), error.filter(|_| self.refusals.take(now)))
                });
            }
            Err(why @ (Discard::NoFlow | Discard::FragmentAlone)) => {
                return wait().unwrap_or(Verdict::Drop(why.name(), None));
            }
            Err(why @ Discard::Plain(DropReason::TimeToLive)) => {
                let error = refusal::answer(packet, Refusal::Expired);
                return Verdict::Drop(why.name(), error.filter(|_| self.refusals.take(now)));
            }
            Err(why) => return Verdict::Drop(why.name(), None),
        };
        let is_connect = sender != Sender::Unproved && nat::cookies::is_connect(packet);
        if is_connect && !self.connects.take(now) {
            self.flooded_until = now + FLOOD_LASTS_NS;
        }
        let needs_proof = sender == Sender::Unproved || is_connect && now < self.flooded_until;
        if needs_proof {
            self.cookies_until = now + COOKIES_LAST_NS;
        }
        if now >= self.cookies_until {
            return Verdict::Admit(Standing::Stranger, None);
        }
        match self.cookies.judge(packet, clock::wall_ns() / 1_000_000_000) {
            Judgement::Proved(mss) => Verdict::Admit(Standing::Known, Some(mss)),
            _ if !needs_proof => Verdict::Admit(Standing::Stranger, None),
            Judgement::Answer(mut answer) => {
                view.clamp(&mut answer);
                Verdict::Drop("syn-cookie", Some(answer))
            }
            Judgement::Refused => wait().unwrap_or(Verdict::Drop("unproved", None)),
        }
    }

    /// Takes a newer view at `now`. Returns the one before.
    pub(super) fn follow(&mut self, view: View, now: u64) -> Option<View> {
        let before = self.view.replace(view);
        // The cookie may be another node's.
        if self.view.iter().chain(&before).any(View::is_flooded) {
            self.cookies_until = now + COOKIES_LAST_NS;
        }
        before
    }
}
