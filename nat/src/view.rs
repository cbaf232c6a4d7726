//! The data for a node's ingress filter, which decides which packets are worth a log entry.
//!
//! A [`View`] is a copy of the current state, cheap to make and to share. It may be slightly older than the flows. Then it
//! may admit a packet that is dropped later: the final decision is made when the entry is applied. Or it does not know the
//! question yet that a packet answers: the edge keeps such a packet, and asks again when its [part](View::part_of) has changed.
//! Flows that the world starts are not in it: the rules admit them without state.
//!
//! Replies to the guest are only admitted from the address and port that it talks to (RFC 4787 REQ-8, RFC 5382 REQ-3 allow
//! less strict filtering). Otherwise every packet from a stranger to an open port would cost every node a log entry.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::config::Settings;
use crate::flow::{Ends, Phase, Transport};
use crate::names::Change;
pub use crate::names::{Answer, Names};
use crate::packet::fragment::Fragment;
use crate::packet::{Datagram, Payload, tcp};
use crate::{Discard, DropReason, Nat, Revision, fragments};

/// What is known of whoever sent a packet that is let in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// The client of a complete connection, or somebody whom the guest talks to.
    Known,
    /// Anybody. The address may be forged.
    Stranger,
    /// The same, but it must prove its address before it costs a log entry: the guest has too many connections that nobody
    /// completes. See [`crate::Cookies`].
    Unproved,
}

/// A snapshot for the ingress filter.
#[derive(Debug, Clone)]
pub struct View {
    settings: Arc<Settings>,
    expected: Arc<Names<()>>,
    answered: Arc<Names<Answer>>,
    /// The flows of datagrams whose first fragment has passed.
    passages: Arc<Names<Ends>>,
    /// Clients must prove their addresses.
    flooded: bool,
    generation: u64,
}

/// What makes one view out of another, so that another process can follow the views.
#[derive(Debug, Serialize, Deserialize)]
pub struct ViewChange {
    /// `None`: they stay.
    settings: Option<(crate::Config, crate::Options)>,
    expected: Change<()>,
    answered: Change<Answer>,
    passages: Change<Ends>,
    flooded: bool,
    generation: u64,
}

impl View {
    /// The parts that this view does not share with `before`.
    pub fn change_since(&self, before: Option<&View>) -> ViewChange {
        let is_new = before.is_none_or(|before| !Arc::ptr_eq(&before.settings, &self.settings));
        ViewChange {
            settings: is_new.then(|| (self.settings.config().clone(), self.settings.options().clone())),
            expected: self.expected.change_since(before.map(|it| &*it.expected)),
            answered: self.answered.change_since(before.map(|it| &*it.answered)),
            passages: self.passages.change_since(before.map(|it| &*it.passages)),
            flooded: self.flooded,
            generation: self.generation,
        }
    }

    /// The reverse of [`View::change_since`]. `None`: `change` is impossible.
    pub fn changed(before: Option<&View>, change: ViewChange) -> Option<View> {
        Some(View {
            settings: match change.settings {
                Some((config, options)) => Arc::new(Settings::with(config, options).ok()?),
                None => Arc::clone(&before?.settings),
            },
            expected: Arc::new(Names::changed(before.map(|it| &*it.expected), change.expected)?),
            answered: Arc::new(Names::changed(before.map(|it| &*it.answered), change.answered)?),
            passages: Arc::new(Names::changed(before.map(|it| &*it.passages), change.passages)?),
            flooded: change.flooded,
            generation: change.generation,
        })
    }
}

impl Nat {
    /// A snapshot for the ingress filter.
    pub fn view(&self) -> View {
        View::of(self)
    }

    /// While this number is unchanged, a view that was made earlier from this value is still up to date. (This does not
    /// hold for a value that was restored later.)
    pub fn view_generation(&self) -> u64 {
        generation(self)
    }
}

impl View {
    fn of(nat: &Nat) -> Self {
        Self {
            expected: Arc::new(nat.table.visitors().clone()),
            answered: Arc::new(nat.table.answered().clone()),
            passages: Arc::new(nat.fragments.inbound().clone()),
            flooded: is_flooded(nat),
            generation: generation(nat),
            settings: Arc::clone(&nat.settings),
        }
    }

    /// Whether the packet, as it came from the world, would reach the guest; and who sent it.
    ///
    /// # Errors
    /// It would not: why.
    pub fn admits(&self, packet: &[u8]) -> Result<Sender, DropReason> {
        self.judge(packet).map_err(Discard::reason)
    }

    /// The same, with the exact reason.
    ///
    /// # Errors
    /// It would not reach the guest.
    pub fn judge(&self, packet: &[u8]) -> Result<Sender, Discard> {
        let (datagram, fragment) = Datagram::read(packet, self.settings.options().revision)?;
        self.settings.check_arrival(&datagram)?;
        let mut name = name_of(&datagram, fragment);
        if datagram.payload == Payload::Rest {
            name = *self.passages.get(&name).ok_or(Discard::FragmentAlone)?;
        }
        let is_expected = self.expected.get(&name).is_some();
        match datagram.payload {
            _ if is_expected => {}
            Payload::Error(_) | Payload::Echo { request: false, .. } if !self.settings.forwards_datagram(&datagram) => {
                return Err(Discard::NoFlow);
            }
            _ => drop(self.settings.guest_port(&name)?),
        }
        let completes = |expected: u32| match &datagram.payload {
            Payload::Tcp(segment) => {
                segment.ack && !segment.syn && Phase::acknowledges(segment.acknowledgment, expected)
            }
            _ => true,
        };
        let is_known = is_expected
            || self
                .answered
                .get(&name)
                .is_some_and(|answer| answer.is_none_or(completes));
        Ok(match name.transport {
            _ if is_known => Sender::Known,
            Transport::Tcp if self.flooded => Sender::Unproved,
            _ => Sender::Stranger,
        })
    }

    /// The part of the view that decides about `packet`, if that can be read. Packets are spread over the parts by a hash.
    pub fn part_of(&self, packet: &[u8]) -> Option<usize> {
        let (datagram, fragment) = Datagram::read(packet, self.settings.options().revision).ok()?;
        Some(self.expected.part(&name_of(&datagram, fragment)))
    }

    /// The parts in which this view may know other flows than `before`.
    pub fn changes_since(&self, before: &View) -> impl Iterator<Item = usize> {
        (0..self.expected.part_count()).filter(|&part| {
            self.expected.has_changed(&before.expected, part)
                || self.answered.has_changed(&before.answered, part)
                || self.passages.has_changed(&before.passages, part)
        })
    }

    /// Makes a SYN that a node sends in the guest's name keep to the MTU.
    pub fn clamp(&self, packet: &mut [u8]) {
        let mtu_bytes = self.settings.options().mtu_bytes;
        // A flood is answered packet by packet, so the usual MTU must cost nothing.
        if usize::from(mtu_bytes) < crate::config::MTU_BYTES
            && let Ok(datagram) = Datagram::parse(packet)
        {
            tcp::clamp_mss(packet, &datagram, mtu_bytes);
        }
    }

    /// The generation this view was made from; see [`crate::Nat::view_generation`].
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether clients must prove their addresses.
    pub fn is_flooded(&self) -> bool {
        self.flooded
    }
}

/// The name in the world of a packet's flow, or that of a later fragment's datagram.
fn name_of(datagram: &Datagram, fragment: Option<Fragment>) -> Ends {
    match (&datagram.payload, datagram.tuple()) {
        (Payload::Error(quoted), _) => Ends::toward_world(&quoted.tuple),
        (_, Some(tuple)) => Ends::toward_guest(&tuple),
        (_, None) => fragments::name_of(&fragment.expect("all but errors and later fragments have a tuple").of),
    }
}

/// Half-open connections may have this part of all flows before their clients must prove their addresses.
const HALF_OPEN_PART: u32 = 8;
/// But each costs the log, and a guest's listen queue is short. So a large table gives them so many, or else this part.
const HALF_OPEN_USUAL: u32 = 512;
const HALF_OPEN_PART_OF_LARGE: u32 = 128;

fn is_flooded(nat: &Nat) -> bool {
    let flows_max = nat.settings.config().flows_max;
    let most = match nat.settings.options().revision {
        Revision::First => u32::MAX,
        Revision::Second => HALF_OPEN_USUAL.max(flows_max / HALF_OPEN_PART_OF_LARGE),
    };
    nat.table.half_open() > most.min(flows_max / HALF_OPEN_PART)
}

/// Another number whenever a view would say something else. The last bit tells whether clients must prove their addresses.
fn generation(nat: &Nat) -> u64 {
    let flows = nat.table.visitors().generation() + nat.table.answered().generation();
    2 * (flows + nat.fragments.inbound().generation()) + u64::from(is_flooded(nat))
}
