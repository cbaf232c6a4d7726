//! What an aware guest learns about its cluster: named ports of a console device (virtio 1.2 5.3), as guest agents use them.
//!
//! A program that opens a port reads one line with the present state, and another one whenever the nodes change:
//! ```text
//! index=4711 time=1700000000.250000000 nodes=3 ready=0,2 sequencer=0 losses=1 lost=1 joined=
//! ```
//! A page of memory would need a driver of ours for its events; for these ports systems have one. A port takes only one reader, so
//! there are several, all alike. What the guest writes to them is dropped.
//!
//! Everything comes from [`ClusterView`], an input. So no guest can learn which node runs it: all of them do.
//!
//! Invariants: a port holds at most `LINES_MAX` lines, and the newest is among them; no control message waits twice.

#[cfg(test)]
mod test;

use super::chain::Chain;
use super::error::QueueError;
use super::port_control::{
    self, CONTROL_RECEIVE, CONTROL_TRANSMIT, DEVICE_ADD, DEVICE_READY, FEATURE_MULTIPORT, PORT_NAME, PORT_OPEN,
    PORT_READY,
};
use super::{Served, VirtioDevice};
use crate::ClusterView;
use crate::devices::{Context, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

const STATE_VERSION: u8 = 1;
/// So many programs can read at once.
const PORTS: usize = 4;
/// The name of a port, before its number.
const NAME: &str = "org.quorate.cluster.";
/// Lines that wait for a reader. If more come, each replaces the last one.
const LINES_MAX: usize = 16;
const CONFIG: [u8; 12] = port_control::config(PORTS as u8);
/// What it costs to make a line, in bytes moved for each of its bytes.
const WORK_PER_BYTE: u64 = 64;

/// Queues (virtio 1.2 5.3.2). The one after a port's receive queue is its transmit queue.
const RECEIVE: [usize; PORTS] = [0, 4, 6, 8];

/// The ports. Every field is state.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ClusterPorts {
    view: ClusterView,
    /// How often a node ceased to be ready.
    losses: u64,
    /// Control messages for the driver, as port and event, in the order in which it needs them.
    control: BTreeSet<(u8, u16)>,
    /// The lines that wait at each open port.
    ports: [Option<VecDeque<Vec<u8>>>; PORTS],
}

impl ClusterPorts {
    /// The present state, after one in which the nodes `before` were ready.
    fn line(&self, before: &BTreeSet<u16>) -> Vec<u8> {
        fn list<'a>(nodes: impl IntoIterator<Item = &'a u16>) -> String {
            nodes.into_iter().map(u16::to_string).collect::<Vec<_>>().join(",")
        }
        let view = &self.view;
        let line = format!(
            "index={} time={}.{:09} nodes={} ready={} sequencer={} losses={} lost={} joined={}\n",
            view.index,
            view.time.0 / 1_000_000_000,
            view.time.0 % 1_000_000_000,
            view.nodes,
            list(&view.ready),
            view.sequencer,
            self.losses,
            list(before.difference(&view.ready)),
            list(view.ready.difference(before)),
        );
        line.into_bytes()
    }

    fn see(&mut self, view: &ClusterView) {
        let mut before = std::mem::replace(&mut self.view, view.clone());
        if view.index <= before.index {
            // The machine goes on under another log, which has lost nobody.
            before.ready.clear();
            self.losses = 0;
        }
        if (before.nodes, &before.ready, before.sequencer) == (view.nodes, &view.ready, view.sequencer) {
            return;
        }
        let lost = before.ready.difference(&view.ready).count();
        self.losses = self.losses.saturating_add(lost as u64);
        let line = self.line(&before.ready);
        for lines in self.ports.iter_mut().flatten() {
            lines.truncate(LINES_MAX - 1);
            lines.push_back(line.clone());
        }
    }

    /// Handles a control message of the driver; returns how much work that was.
    fn obey(&mut self, (event, port, value): (u16, usize, u16)) -> u64 {
        match (event, port, value) {
            (DEVICE_READY, _, 1) => self.control.extend((0..PORTS as u8).map(|port| (port, DEVICE_ADD))),
            (PORT_READY, ..PORTS, 1) => self.control.extend([(port as u8, PORT_OPEN), (port as u8, PORT_NAME)]),
            (PORT_OPEN, ..PORTS, 0) => self.ports[port] = None,
            (PORT_OPEN, ..PORTS, 1) => {
                let line = self.line(&self.view.ready);
                let work = line.len() as u64 * WORK_PER_BYTE;
                self.ports[port] = Some([line].into());
                return work;
            }
            _ => {}
        }
        0
    }

    /// Takes what waits for a buffer of `queue` with `room` bytes. A line goes on in the next buffer; a control message must fit.
    fn take(&mut self, queue: usize, room: u64) -> Option<Vec<u8>> {
        if queue == CONTROL_RECEIVE {
            let (port, event) = self.control.pop_first()?;
            return Some(port_control::message(port, event, &format!("{NAME}{port}")));
        }
        let lines = self.ports[port_of(queue)?].as_mut()?;
        let mut line = lines.pop_front()?;
        if line.len() as u64 > room {
            lines.push_front(line.split_off(room as usize));
        }
        Some(line)
    }
}

/// The port whose receive queue this is.
fn port_of(queue: usize) -> Option<usize> {
    RECEIVE.iter().position(|receive| *receive == queue)
}

impl VirtioDevice for ClusterPorts {
    const ID: u32 = 3;
    /// Small, because Linux gives a page for each place in a receive queue.
    const QUEUES: &'static [u16] = &[16; 2 * PORTS + 2];

    fn features(&self) -> u64 {
        FEATURE_MULTIPORT
    }

    fn config(&self) -> &[u8] {
        &CONFIG
    }

    fn wants(&self, queue: usize) -> bool {
        queue % 2 == 1 || self.has_news(queue)
    }

    fn has_news(&self, queue: usize) -> bool {
        match port_of(queue) {
            Some(port) => self.ports[port].as_ref().is_some_and(|lines| !lines.is_empty()),
            None => queue == CONTROL_RECEIVE && !self.control.is_empty(),
        }
    }

    fn serve(&mut self, queue: usize, chain: &Chain, _: u64, cx: &mut Context<'_>) -> Result<Served, QueueError> {
        if queue == CONTROL_TRANSMIT {
            let moved = self.obey(port_control::read(chain, cx)?);
            return Ok(Served { written: 0, moved });
        }
        let bytes = self.take(queue, chain.writable_bytes()).unwrap_or_default();
        chain.writer().write(cx.memory(), &bytes)?;
        Ok(Served {
            written: bytes.len() as u32,
            moved: bytes.len() as u64,
        })
    }

    fn accept(&mut self, input: DeviceInput<'_>, _: Option<u64>) -> Option<usize> {
        let DeviceInput::Cluster(view) = input else { return None };
        self.see(view);
        Some(CONTROL_RECEIVE)
    }

    fn reset(&mut self) {
        (self.control, self.ports) = Default::default();
    }

    fn save(&self) -> Vec<u8> {
        encode_state(STATE_VERSION, self)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(self)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let saved: ClusterPorts = decode_state(STATE_VERSION, saved)?;
        if saved.ports.iter().flatten().any(|lines| lines.len() > LINES_MAX) {
            return Err(DeviceStateError::Impossible("too many lines at a port".into()));
        }
        *self = saved;
        Ok(())
    }
}
