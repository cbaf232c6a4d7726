//! Plays the conversations of one seed through both NATs in lockstep, with the packets of several interleaved.

use std::collections::BTreeMap;

use nat::{DropReason, NodeId};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::{Cluster, Ingress, NODES};
use crate::compare::{self, Difference, Expect, Outcome};
use crate::conversations;
use crate::endpoints::{Endpoints, Sent};
use crate::netfilter::Netfilter;
use crate::network::{Ipv6, Network, Output};
use crate::script::{Conversation, Step};
use crate::wire::hex;

/// Conversations in progress at once. With many more, Linux would discard a datagram because 64 other fragments from its
/// source came between two of its own (`ipfrag_max_dist`).
const ACTIVE_MAX: usize = 4;

/// Conversations that share one table of ours. Restoring it after every packet takes time in proportion to its flows.
const BATCH_MAX: usize = 12;

/// What the runs covered.
#[derive(Debug, Default)]
pub struct Totals {
    pub conversations: usize,
    pub datagrams: usize,
    pub packets: usize,
    pub admitted_late: usize,
    pub differences: BTreeMap<Difference, usize>,
}

/// Returns a report for each conversation that failed. A conversation ends at its first failure; the others go on.
pub fn run(mode: Ipv6, seed: u64, totals: &mut Totals) -> Vec<String> {
    let mut random = StdRng::seed_from_u64(seed << 1 | mode as u64);
    let network = Network::new(mode);
    let mut conversations = conversations::all(&mut random, &network.ipv4);
    conversations.extend(conversations::all(&mut random, &network.ipv6));
    conversations.shuffle(&mut random);
    totals.conversations += conversations.len();
    let mut run = Run {
        netfilter: Netfilter::new(&network).unwrap_or_else(|error| panic!("{error}")),
        cluster: Cluster::new(&network),
        linux: Endpoints::default(),
        ours: Endpoints::default(),
        world_id: random.random(),
        guest_id: random.random(),
        random,
    };
    let numbered: Vec<_> = conversations.iter().enumerate().collect();
    let mut failures = Vec::new();
    for batch in numbered.chunks(BATCH_MAX) {
        failures.extend(run.play(batch, totals));
        totals.admitted_late += run.cluster.admitted_late;
        run.cluster = Cluster::new(&network);
    }
    failures
}

struct Run {
    netfilter: Netfilter,
    cluster: Cluster,
    /// The hosts around each NAT.
    linux: Endpoints,
    ours: Endpoints,
    /// IP identifications. All peers count up from the same one, so that fragments of different sources share them. The
    /// guest has a single counter.
    world_id: u16,
    guest_id: u16,
    random: StdRng,
}

/// A step whose packets are being sent.
struct Flight<'a> {
    number: usize,
    conversation: &'a Conversation,
    index: usize,
    linux: Trace,
    ours: Trace,
    /// One for each packet that was sent.
    ingresses: Vec<Ingress>,
    drops: Vec<DropReason>,
}

/// A step's packets into and out of one NAT.
struct Trace {
    sent: Sent,
    outputs: Vec<Output>,
}

impl Run {
    fn play(&mut self, batch: &[(usize, &Conversation)], totals: &mut Totals) -> Vec<String> {
        let mut upcoming = batch.iter();
        let (mut active, mut failures) = (Vec::new(), Vec::new());
        loop {
            let starting = upcoming.by_ref().take(ACTIVE_MAX - active.len());
            active.extend(starting.map(|&(number, conversation)| self.begin(number, conversation, 0)));
            if active.is_empty() {
                return failures;
            }
            let mut flight = active.swap_remove(self.random.random_range(0..active.len()));
            self.send_packet(&mut flight);
            totals.packets += 1;
            if flight.ingresses.len() < flight.ours.sent.packets.len() {
                active.push(flight);
            } else if let Err(report) = self.finish(&flight, totals) {
                failures.push(report);
            } else if flight.index + 1 < flight.conversation.steps.len() {
                active.push(self.begin(flight.number, flight.conversation, flight.index + 1));
            }
        }
    }

    fn begin<'a>(&mut self, number: usize, conversation: &'a Conversation, index: usize) -> Flight<'a> {
        self.guest_id = self.guest_id.wrapping_add(1);
        let ids = [self.world_id.wrapping_add(index as u16), self.guest_id];
        let trace = |endpoints: &Endpoints| Trace {
            sent: endpoints.send(number, conversation, &conversation.steps[index], ids),
            outputs: Vec::new(),
        };
        Flight {
            number,
            conversation,
            index,

            linux: trace(&self.linux),
            ours: trace(&self.ours),
            ingresses: Vec::new(),
            drops: Vec::new(),
        }
    }

    fn send_packet(&mut self, flight: &mut Flight) {
        let ingress = Ingress {
            node: NodeId(self.random.random_range(0..NODES)),
            lags: self.random.random(),
        };
        let next = flight.ingresses.len();
        let Trace { sent, outputs } = &mut flight.linux;
        outputs.extend(self.netfilter.send(sent.side, &sent.packets[next]));
        let Trace { sent, outputs } = &mut flight.ours;
        outputs.extend(self.cluster.send(sent.side, &sent.packets[next], ingress));
        flight.drops.extend(&self.cluster.drops);
        flight.ingresses.push(ingress);
    }

    fn finish(&mut self, flight: &Flight, totals: &mut Totals) -> Result<(), String> {
        let step = flight.step();
        let linux = self.linux.receive(flight.number, step, &flight.linux.outputs);
        let ours = self.ours.receive(flight.number, step, &flight.ours.outputs);
        if !compare::holds(step.expect, &flight.ours.sent.datagram, &linux, &ours) {
            return Err(flight.report(&linux, &ours));
        }
        totals.datagrams += 1;
        if let Expect::Differs(difference) = step.expect {
            *totals.differences.entry(difference).or_default() += 1;
        }
        Ok(())
    }
}

impl Flight<'_> {
    fn step(&self) -> &Step {
        &self.conversation.steps[self.index]
    }

    fn report(&self, linux: &Outcome, ours: &Outcome) -> String {
        let (Step { by, expect, .. }, sent) = (self.step(), &self.ours.sent);
        let mut lines = vec![
            format!(
                "{}: step {} by the {by:?}, expected {expect:?}",
                self.conversation.name, self.index
            ),
            format!("sent from the {:?}: {:?}", sent.side, sent.datagram),
            format!("fragments: {:?}", self.step().fragments),
        ];
        let inputs = sent.packets.iter().zip(&self.ingresses);
        lines.extend(inputs.map(|(packet, ingress)| format!("in, {ingress:?}: {}", hex(packet))));
        for (name, trace, outcome) in [("Linux", &self.linux, linux), ("quorate", &self.ours, ours)] {
            lines.push(format!("{name}: {outcome:?}"));
            let outputs = trace.outputs.iter();
            lines.extend(outputs.map(|(side, packet)| format!("  out to the {side:?}: {}", hex(packet))));
        }
        lines.push(format!("quorate refused or dropped: {:?}\n", self.drops));
        lines.join("\n  ")
    }
}
