//! The data for a node's ingress filter, which decides which packets are worth a log entry.
//!
//! A [`View`] is a copy of the current state, cheap to make and to share. It may be slightly older than the flows. Then it
//! may admit a packet that is dropped later, or drop a packet that its sender repeats; the final decision is made when the
//! entry is applied. Flows that the world starts are not in it: the rules admit them without state.
//!
//! Replies to the guest are only admitted from the address and port that it talks to (RFC 4787 REQ-8, RFC 5382 REQ-3 allow
//! less strict filtering). Otherwise every packet from a stranger to an open port would cost every node a log entry.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::DropReason;
use crate::config::Settings;
use crate::flow::{Endpoint, Ends, Phase, Table, Transport};
use crate::packet::{Datagram, Payload};

/// Names in the world, each with something that is known of it.
///
/// They are kept in parts, which views share until they change. So a view copies the list of parts, and a change copies one of
/// them: with the square root of all names in each, both are short.
#[derive(Debug, Clone)]
pub struct Names<T> {
    parts: Vec<Arc<BTreeMap<Ends, T>>>,
    /// Clients must not be able to choose a name's part: the largest part is what a change costs.
    seed: u64,
    generation: u64,
}

impl<T: Clone + PartialEq> Names<T> {
    /// None yet, at most `most`.
    pub fn new(most: u32, seed: u64) -> Self {
        Self {
            parts: vec![Arc::default(); most.isqrt().max(1) as usize],
            seed,
            generation: 0,
        }
    }

    /// Adds a name, or changes what is known of it.
    pub fn insert(&mut self, name: Ends, known: T) {
        let part = self.part(&name);
        Arc::make_mut(&mut self.parts[part]).insert(name, known);
        self.generation += 1;
    }

    /// Removes a name.
    pub fn remove(&mut self, name: &Ends) {
        let part = self.part(name);
        Arc::make_mut(&mut self.parts[part]).remove(name);
        self.generation += 1;
    }

    /// Removes all names.
    pub fn clear(&mut self) {
        self.parts.fill(Arc::default());
        self.generation += 1;
    }

    /// What is known of a name.
    pub fn get(&self, name: &Ends) -> Option<&T> {
        self.parts[self.part(name)].get(name)
    }

    /// Changes with every change of the set.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// From now on its generation is one that `before` never had.
    pub fn follow(&mut self, before: &Self) {
        self.generation += before.generation + 1;
    }

    /// FNV-1a, from a start that strangers do not know.
    fn part(&self, name: &Ends) -> usize {
        const PRIME: u64 = 0x0100_0000_01b3;
        let mix = |hash: u64, bytes: &[u8]| {
            let each = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
            bytes.iter().fold(hash, each)
        };
        let end = |hash, end: &Endpoint| {
            let hash = match end.address {
                IpAddr::V4(address) => mix(hash, &address.octets()),
                IpAddr::V6(address) => mix(hash, &address.octets()),
            };
            mix(hash, &end.port.to_be_bytes())
        };
        let hash = end(end(self.seed, &name.peer), &name.local);
        usize::try_from(hash >> 32).expect("32 bits") % self.parts.len()
    }
}

/// What a client must say that the guest has answered, and that has not completed its handshake: its acknowledgment is this
/// number, or a little more. `None`: the connection is complete.
pub type Answer = Option<u32>;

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
    /// Clients must prove their addresses.
    flooded: bool,
    generation: u64,
}

impl View {
    pub(crate) fn new(settings: Arc<Settings>, table: &Table) -> Self {
        let flows_max = settings.config().flows_max;
        Self {
            expected: Arc::new(table.visitors().clone()),
            answered: Arc::new(table.answered().clone()),
            flooded: is_flooded(table, flows_max),
            generation: generation(table, flows_max),
            settings,
        }
    }

    /// Whether the packet, as it came from the world, would reach the guest; and who sent it.
    ///
    /// # Errors
    /// It would not: why.
    pub fn admits(&self, packet: &[u8]) -> Result<Sender, DropReason> {
        let datagram = Datagram::parse(packet)?;
        self.settings.check_arrival(&datagram)?;
        let name = match (&datagram.payload, datagram.tuple()) {
            (Payload::Error(quoted), _) => Ends::toward_world(&quoted.tuple),
            (_, Some(tuple)) => Ends::toward_guest(&tuple),
            (_, None) => return Err(DropReason::Protocol),
        };
        let is_expected = self.expected.get(&name).is_some();
        if !is_expected && !self.settings.forwards_datagram(&datagram) {
            return Err(DropReason::NotForwarded);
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

    /// The generation this view was made from; see [`crate::Nat::view_generation`].
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether clients must prove their addresses.
    pub fn is_flooded(&self) -> bool {
        self.flooded
    }
}

/// Half connections may have this part of all flows before their clients must prove their addresses.
const HALF_OPEN_PART: u32 = 8;

fn is_flooded(table: &Table, flows_max: u32) -> bool {
    table.half_open() > flows_max / HALF_OPEN_PART
}

/// Another number whenever a view would say something else. The last bit tells whether clients must prove their addresses.
pub(crate) fn generation(table: &Table, flows_max: u32) -> u64 {
    let names = table.visitors().generation() + table.answered().generation();
    2 * names + u64::from(is_flooded(table, flows_max))
}
