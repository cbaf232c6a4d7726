//! The path between the frames in the log and the guest's network cards.
//!
//! A bug in the translation causes the same panic on every node with the same log, and again after each restart. So the
//! panic is caught, and all flows of that card are forgotten. Its connections are lost, but the guest continues. The
//! resulting state is valid, and it is equal on all nodes, wherever in the code the panic occurred.

use std::collections::{BTreeMap, BTreeSet};

use machine::{Machine, caught};
use nat::flow::Side;
use nat::{AgreedTime, Discard, DropReason, Nat, Translated, l2};
use quorate_protocol::log::NodeId;
use serde::{Deserialize, Serialize};

use super::port::Port;
use super::{Effect, GuestError, NetworkConfig, Outcome};
use crate::state::Output;

/// So much of a dropped packet is kept for captures: its headers.
const DROPPED_BYTES_MAX: usize = 128;

/// The saved state of a NIC with a port is this, the postcard of the port, and that of its network.
const PORT_MAGIC: [u8; 4] = *b"QPRT";

/// A NIC's number and its translation.
pub type Translation<'a> = (u8, &'a Nat);

/// A packet that the translation has dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dropped {
    /// At which NIC.
    pub nic: u8,
    /// Who sent it.
    pub side: Side,
    /// Why.
    pub why: Discard,
    /// The beginning of the guest's frame, or of the world's IP packet. It is empty if the packet came in an earlier entry.
    pub head: Vec<u8>,
}

/// The network of each of the guest's cards, in their order.
#[derive(Debug)]
pub(super) struct Networks(Vec<Attached>);

#[derive(Debug, Clone)]
struct Attached {
    network: Network,
    /// Of the gateway; they enter with the next entry.
    answers: Vec<Answer>,
    /// `None`: the machine is from before there were ports, and its NIC loses what it has no room for.
    port: Option<Port>,
}

/// What lies between the log's frames and one network card.
#[derive(Debug, Clone)]
enum Network {
    /// Routed: external addresses are translated to the guest's canonical one.
    Nat(Box<Nat>),
    /// Transparent: frames pass as they are; only who took in whose frames is remembered.
    L2(Box<l2::Owners>),
}

/// What the gateway answers the guest, until it enters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Answer {
    /// Complete.
    Frame(Vec<u8>),
    /// The time, which is read when it enters.
    Time(nat::TimeRequest),
}

/// The network of one card, and its gateway's answers, as bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedNetwork {
    state: Vec<u8>,
    answers: Vec<Answer>,
}

impl Networks {
    pub(super) fn new(configs: &[NetworkConfig]) -> Result<Networks, GuestError> {
        let attached = configs.iter().map(|config| {
            let network = match config.translation() {
                Some((config, options)) => Network::Nat(Box::new(Nat::with(config.clone(), options.clone())?)),
                None => Network::L2(Box::default()),
            };
            let (answers, port) = (Vec::new(), None);
            Ok(Attached { network, answers, port })
        });
        attached.collect::<Result<_, _>>().map(Networks)
    }

    /// Those that go on with the settings `after`, which has the cards of `before` first.
    pub(super) fn changed<'a>(
        &self,
        before: impl Iterator<Item = &'a NetworkConfig>,
        after: impl Iterator<Item = &'a NetworkConfig>,
    ) -> Result<Networks, GuestError> {
        let after: Vec<_> = after.cloned().collect();
        let mut networks = Networks::new(&after)?;
        for (((old, before), after), new) in self.0.iter().zip(before).zip(&after).zip(&mut networks.0) {
            *new = old.clone();
            if let (Network::Nat(nat), Some((config, options)), true) =
                (&mut new.network, after.translation(), before != after)
            {
                **nat = nat.changed(config.clone(), options.clone())?;
            }
        }
        Ok(networks)
    }

    pub(super) fn save(&self) -> Vec<SavedNetwork> {
        let save = |Attached { network, answers, port }: &Attached| {
            let mut state = match network {
                Network::Nat(nat) => nat.save(),
                Network::L2(owners) => owners.save(),
            };
            state.splice(..0, port.iter().flat_map(saved_port));
            let answers = answers.clone();
            SavedNetwork { state, answers }
        };
        self.0.iter().map(save).collect()
    }

    pub(super) fn restore(configs: &[NetworkConfig], saved: Vec<SavedNetwork>) -> Result<Networks, GuestError> {
        let (saved_count, configured) = (saved.len(), configs.len());
        if saved_count != configured {
            return Err(GuestError::Cards {
                saved: saved_count,
                configured,
            });
        }
        let attached = configs
            .iter()
            .zip(saved)
            .map(|(config, SavedNetwork { state, answers })| {
                let (port, state) = match state.strip_prefix(&PORT_MAGIC) {
                    Some(rest) => postcard::take_from_bytes::<Port>(rest).map(|(port, rest)| (Some(port), rest))?,
                    None => (None, &state[..]),
                };
                if !port.as_ref().is_none_or(Port::is_sound) {
                    return Err(GuestError::Format);
                }
                let network = match config.translation() {
                    Some((config, options)) => {
                        Network::Nat(Box::new(Nat::restore_with(config.clone(), options.clone(), state)?))
                    }
                    None => Network::L2(Box::new(l2::Owners::restore(state)?)),
                };
                Ok(Attached { network, answers, port })
            });
        attached.collect::<Result<_, _>>().map(Networks)
    }

    /// Adds the digest of each to `hash`, without the answers that wait.
    pub(super) fn digested(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for attached in &self.0 {
            bytes.extend(match &attached.network {
                Network::Nat(nat) => nat.digest(),
                Network::L2(owners) => owners.digest(),
            });
            bytes.extend(attached.port.as_ref().map(saved_port).unwrap_or_default());
        }
        bytes
    }

    /// Makes the next digests cheap.
    pub(super) fn settle(&mut self) {
        for attached in &mut self.0 {
            if let Network::Nat(nat) = &mut attached.network {
                nat.settle();
            }
        }
    }

    pub(super) fn translations(&self) -> impl Iterator<Item = Translation<'_>> {
        (0..)
            .zip(&self.0)
            .filter_map(|(nic, attached)| match &attached.network {
                Network::Nat(nat) => Some((nic, &**nat)),
                Network::L2(_) => None,
            })
    }

    /// What waits for the next entry, of each card.
    pub(super) fn waiting(&self) -> Vec<&impl Serialize> {
        self.0.iter().map(|attached| &attached.answers).collect()
    }

    /// Whether a gateway has answers, or a port has frames, that the `machine` would get in the next entry.
    pub(super) fn is_any_waiting(&self, machine: &Machine) -> bool {
        let has_answers = self.0.iter().any(|attached| !attached.answers.is_empty());
        has_answers || self.ports().any(|(nic, port)| port.can_pass(&(machine, nic)))
    }

    /// Each NIC has a port from now on.
    pub(super) fn open_ports(&mut self) {
        for attached in &mut self.0 {
            attached.port.get_or_insert_default();
        }
    }

    pub(super) fn ports(&self) -> impl Iterator<Item = (u8, &Port)> {
        let all = (0..).zip(&self.0);
        all.filter_map(|(nic, attached)| Some((nic, attached.port.as_ref()?)))
    }

    /// The frames among the `inputs` of an entry pass the ports. Those that the `machine` gets come after the other inputs.
    pub(super) fn pass_ports(&mut self, inputs: &mut Vec<machine::Input>, machine: &Machine) {
        for (nic, attached) in (0..).zip(&mut self.0) {
            let Some(port) = &mut attached.port else { continue };
            let is_its =
                |input: &mut machine::Input| matches!(input, machine::Input::Frame { nic: of, .. } if *of == nic);
            let frames = inputs.extract_if(.., is_its).filter_map(|input| match input {
                machine::Input::Frame { bytes, .. } => Some(bytes),
                _ => None,
            });
            let passed = port.pass(frames.collect(), &(machine, nic));
            inputs.extend(passed.into_iter().map(|bytes| frame_in(nic, bytes)));
        }
    }

    /// What ingress must let in at each card, where that is another generation than `seen`. Transparent ones let everything in.
    pub(super) fn views_since(&self, seen: &BTreeMap<u8, u64>) -> Vec<(u8, nat::View)> {
        let is_new = |(nic, nat): &Translation<'_>| Some(&nat.view_generation()) != seen.get(nic);
        self.translations()
            .filter(is_new)
            .map(|(nic, nat)| (nic, nat.view()))
            .collect()
    }

    /// The VLANs in which the guest has sent, of each transparent card.
    pub(super) fn vlans(&self) -> impl Iterator<Item = (u8, &BTreeSet<u16>)> {
        (0..)
            .zip(&self.0)
            .filter_map(|(nic, attached)| match &attached.network {
                Network::Nat(_) => None,
                Network::L2(owners) => Some((nic, owners.vlans())),
            })
    }

    /// Lets time pass to `at`: what the gateways answered, and what they tell unasked, enters now. `ahead_ns`: see
    /// [`Payload::RealTime`](quorate_protocol::log::Payload::RealTime).
    pub(super) fn advance(&mut self, at: AgreedTime, ahead_ns: i64, outcome: &mut Outcome) -> Vec<machine::Input> {
        let mut inputs = Vec::new();
        for (nic, Attached { network, answers, .. }) in (0..).zip(&mut self.0) {
            let Network::Nat(nat) = network else { continue };
            let before = dropped_fragments(nat);
            let advertisement = guarded(nat, outcome, |nat| nat.advance(at));
            for ((side, before), (_, after)) in before.into_iter().zip(dropped_fragments(nat)) {
                (before..after).for_each(|_| outcome.drop(nic, (side, &[]), Discard::FragmentAlone));
            }
            let answers = answers.drain(..).map(|answer| match answer {
                Answer::Frame(bytes) => bytes,
                Answer::Time(request) => nat.answer_time(&request, at, ahead_ns),
            });
            inputs.extend(answers.chain(advertisement).map(|bytes| frame_in(nic, bytes)));
        }
        inputs
    }

    /// One frame or packet that came in at `origin` for card `nic`; what of it is for the guest is added to `inputs`. `proved`:
    /// see [`Payload::Frame`](quorate_protocol::log::Payload::Frame).
    pub(super) fn let_in(
        &mut self,
        (nic, bytes, proved): (u8, &[u8], Option<u16>),
        origin: NodeId,
        at: AgreedTime,
        inputs: &mut Vec<machine::Input>,
        outcome: &mut Outcome,
    ) {
        let node = nat::NodeId(origin.0);
        match self.network(nic) {
            Some(Attached {
                network: Network::Nat(nat),
                ..
            }) => {
                let done = guarded(nat, outcome, |nat| match proved {
                    Some(mss) => nat.accept(bytes, mss, node, at),
                    None => nat.inbound(bytes, node, at),
                });
                let acknowledged = done.acknowledged;
                let acknowledged = acknowledged.map(|(flow, number)| Effect::Acknowledged { nic, flow, number });
                let moved = done.moved.map(|flow| Effect::Moved {
                    nic,
                    flow,
                    node: origin,
                });
                outcome.effects.extend(acknowledged.into_iter().chain(moved));
                let frames = outcome.translated(nic, (Side::World, bytes), done, at).into_iter();
                inputs.extend(frames.map(|bytes| frame_in(nic, bytes)));
            }
            Some(Attached {
                network: Network::L2(owners),
                port,
                ..
            }) => {
                port.iter_mut().for_each(|port| port.stations.heard(bytes));
                owners.learn(bytes, node);
                inputs.push(frame_in(nic, bytes.to_vec()));
            }
            None => outcome.dropped += 1,
        }
    }

    /// One frame the guest sent.
    pub(super) fn let_out(&mut self, frame: machine::FrameOut, outcome: &mut Outcome) {
        let (nic, at) = (frame.nic, AgreedTime(frame.at.0));
        match self.network(nic) {
            Some(Attached {
                network: Network::Nat(nat),
                answers,
                ..
            }) => {
                let done = guarded(nat, outcome, |nat| nat.outbound(&frame.bytes, at));
                let time = done.time.map(Answer::Time);
                let frames = outcome
                    .translated(nic, (Side::Guest, &frame.bytes), done, at)
                    .into_iter()
                    .map(Answer::Frame);
                answers.extend(frames.chain(time));
            }
            Some(Attached {
                network: Network::L2(owners),
                port,
                ..
            }) => {
                port.iter_mut().for_each(|port| port.stations.sent(&frame.bytes, at));
                owners.sent(&frame.bytes);
                let owner = owners.owner(&frame.bytes).map(|node| NodeId(node.0));
                let output = Output {
                    nic,
                    bytes: frame.bytes,
                    owner,
                    flow: 0,
                    tcp: false,
                    by_guest: false,
                };
                outcome.emit(output, at);
            }
            None => outcome.dropped += 1,
        }
    }

    fn network(&mut self, nic: u8) -> Option<&mut Attached> {
        self.0.get_mut(usize::from(nic))
    }
}

impl Outcome {
    /// What leaves for the world is emitted, what is dropped counted; what is for the guest is returned.
    fn translated(&mut self, nic: u8, sent: (Side, &[u8]), done: Translated, at: AgreedTime) -> Vec<Vec<u8>> {
        let world = done.world.into_iter();
        world.for_each(|packet| self.emit(Output::of(nic, packet), at));
        done.discarded.into_iter().for_each(|why| self.drop(nic, sent, why));
        self.wrong_source = self.wrong_source.or(done.wrong_source.map(|address| (nic, address)));
        done.guest
    }

    fn drop(&mut self, nic: u8, (side, bytes): (Side, &[u8]), why: Discard) {
        let head = bytes[..bytes.len().min(DROPPED_BYTES_MAX)].to_vec();
        self.drops.push(Dropped { nic, side, why, head });
        self.dropped += 1;
    }
}

/// How many fragments of each side were dropped so far.
fn dropped_fragments(nat: &Nat) -> [(Side, u64); 2] {
    let counters = nat.counters();
    let sides = [
        (Side::World, &counters.dropped_inbound),
        (Side::Guest, &counters.dropped_outbound),
    ];
    sides.map(|(side, drops)| (side, drops.of(DropReason::Fragment)))
}

fn saved_port(port: &Port) -> Vec<u8> {
    postcard::to_extend(port, PORT_MAGIC.to_vec()).expect("plain data: postcard cannot refuse it")
}

fn frame_in(nic: u8, bytes: Vec<u8>) -> machine::Input {
    machine::Input::Frame { nic, bytes }
}

/// Lets `nat` do something. If it fails, that comes to nothing, and no flow is left.
fn guarded<T: Default>(nat: &mut Nat, outcome: &mut Outcome, part: impl FnOnce(&mut Nat) -> T) -> T {
    caught(|| part(nat)).unwrap_or_else(|why| {
        nat.forget_flows();
        outcome.network_failure.get_or_insert(why);
        T::default()
    })
}

#[cfg(test)]
mod test {
    use super::*;

    fn nat() -> Nat {
        let config = nat::Config {
            guest: "10.0.2.15/24".parse().unwrap(),
            guest_mac: [2, 0, 0, 0, 0, 1],
            gateway: [10, 0, 2, 2].into(),
            gateway_mac: [2, 0, 0, 0, 0, 2],
            external: vec![[203, 0, 113, 1].into()],
            prefix: None,
            forward: vec![nat::Forward {
                protocol: nat::Protocol::Udp,
                ports: (1, 65535),
            }],
            dns: vec![],
            flows_max: 16,
        };
        Nat::new(config).unwrap()
    }

    #[test]
    fn a_translation_that_fails_loses_its_flows_and_goes_on() {
        let (mut nat, mut outcome) = (nat(), Outcome::new());
        let mut packet = Vec::new();
        let datagram = etherparse::PacketBuilder::ipv4([198, 51, 100, 7], [203, 0, 113, 1], 64).udp(1000, 7);
        datagram.write(&mut packet, b"hello").unwrap();
        let mut arrives = |nat: &mut Nat| {
            let done = guarded(nat, &mut outcome, |nat| {
                nat.inbound(&packet, nat::NodeId(0), AgreedTime(5))
            });
            let flows: Vec<u64> = nat.flows().map(|flow| flow.id).collect();
            (done.guest.len(), flows, outcome.network_failure.is_some())
        };
        assert_eq!(arrives(&mut nat), (1, vec![0], false));
        let seen = nat.view_generation();
        let mut failed = Outcome::new();
        let nothing: Vec<u8> = guarded(&mut nat, &mut failed, |_| panic!("a flow without a name"));
        assert!(nothing.is_empty() && failed.network_failure.unwrap().ends_with(": a flow without a name"));
        assert_eq!(nat.flows().count(), 0);
        assert_ne!(nat.view_generation(), seen);
        assert_eq!(arrives(&mut nat), (1, vec![1], false), "no id comes twice");
    }
}
