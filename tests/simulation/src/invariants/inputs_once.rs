//! Every input that a node took in is in the log at most once, in the order in which those of its flow were taken in, and
//! exactly once if the node says so; at the end of a run nothing of a living process is missing.

use std::collections::{BTreeMap, VecDeque};

use quorate_protocol::log::{Entry, Index, InputId, NodeId, Payload};
use quorate_protocol::replica::flow_of;

use super::Invariant;
use crate::facts::Fact;

/// Each number has the epoch in which it was taken in.
type Flows = BTreeMap<u64, VecDeque<(u64, u64)>>;

#[derive(Default)]
pub struct InputsOnce {
    /// Numbers taken in and not seen in the log, by process and flow.
    waiting: BTreeMap<(NodeId, u64), Flows>,
    /// Counts the calls of [`InputsOnce::age`].
    epoch: u64,
    /// Last sequence number in the log, by process.
    sequences: BTreeMap<(NodeId, u64), u64>,
    places: BTreeMap<InputId, Index>,
}

impl InputsOnce {
    /// Inputs of this process that are not in the log.
    pub fn missing(&self, node: NodeId, incarnation: u64) -> usize {
        let flows = self.waiting.get(&(node, incarnation)).into_iter().flatten();
        flows.map(|(_, waiting)| waiting.len()).sum()
    }

    /// All inputs that were taken in so far count as old.
    pub fn age(&mut self) {
        self.epoch += 1;
    }

    /// Those of the [missing](InputsOnce::missing) inputs that are old.
    pub fn overdue(&self, node: NodeId, incarnation: u64) -> usize {
        let flows = self.waiting.get(&(node, incarnation)).into_iter().flatten();
        let waiting = flows.flat_map(|(_, waiting)| waiting);
        waiting.filter(|(_, epoch)| *epoch < self.epoch).count()
    }

    fn committed(&mut self, entry: &Entry) -> Result<(), String> {
        for input in &entry.inputs {
            let process = (input.id.origin, input.id.incarnation);
            let sequence = self.sequences.entry(process).or_default();
            if input.id.sequence != *sequence + 1 {
                return Err(format!("{} after {sequence} at {}", input.id, entry.index.0));
            }
            *sequence += 1;
            self.places.insert(input.id, entry.index);
            if let Payload::Frame { bytes, .. } = &input.payload {
                let number = u64::from_le_bytes(bytes[..8].try_into().expect("frames here start with a number"));
                let flows = self.waiting.entry(process).or_default();
                let next = flows
                    .get_mut(&flow_of(&input.payload, false))
                    .and_then(VecDeque::pop_front)
                    .map(|(number, _)| number);
                if next != Some(number) {
                    return Err(format!("{} holds {number}, expected {next:?}", input.id));
                }
            }
        }
        Ok(())
    }
}

impl Invariant for InputsOnce {
    fn name(&self) -> &'static str {
        "inputs once"
    }

    fn observe(&mut self, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::Accepted {
                node,
                incarnation,
                number,
                flow,
            } => {
                let flows = self.waiting.entry((*node, *incarnation)).or_default();
                flows.entry(*flow).or_default().push_back((*number, self.epoch));
            }
            Fact::Committed { entry, .. } => self.committed(entry)?,
            Fact::Acknowledged { node, id, index } if self.places.get(id) != Some(index) || id.origin != *node => {
                return Err(format!("node {} believes {id} at {}", node.0, index.0));
            }
            _ => {}
        }
        Ok(())
    }
}
