//! The serial port of the QEMU guest agent: one named port of a console device (virtio 1.2 5.3). It only carries bytes.
//!
//! Invariants: bytes wait only while a program has the port open, and at most `WAITING_BYTES_MAX`; no control message waits twice.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::chain::Chain;
use super::error::QueueError;
use super::port_control::{
    self, CONTROL_RECEIVE, CONTROL_TRANSMIT, DEVICE_ADD, DEVICE_READY, FEATURE_MULTIPORT, PORT_NAME, PORT_OPEN,
    PORT_READY,
};
use super::{Served, VirtioDevice};
use crate::devices::{Context, DeviceInput, DeviceStateError, decode_state, encode_state, name_state};

const STATE_VERSION: u8 = 1;
/// The agent and Debian's udev rule look for this name.
const NAME: &str = "org.qemu.guest_agent.0";
/// Drivers keep port 0 for a console.
const PORT: usize = 1;
const RECEIVE: usize = 4;
const TRANSMIT: usize = 5;
const CONFIG: [u8; 12] = port_control::config(PORT as u8 + 1);
/// Dozens of requests. An agent that reads none of them hangs.
const WAITING_BYTES_MAX: usize = 4096;
/// Twice what Linux writes at once. The rest of a longer buffer is dropped.
const WRITE_BYTES_MAX: u64 = 64 << 10;
/// What it costs to pass a byte on, in bytes moved.
const WORK_PER_BYTE: u64 = 16;

/// The port. Every field is state.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AgentPort {
    /// The events of the control messages for the driver, in the order in which it needs them.
    control: BTreeSet<u16>,
    /// The bytes for the agent; `None`: no program has the port open.
    waiting: Option<Vec<u8>>,
}

impl AgentPort {
    fn obey(&mut self, message: (u16, usize, u16)) {
        match message {
            (DEVICE_READY, _, 1) => self.control.extend([DEVICE_ADD]),
            (PORT_READY, PORT, 1) => self.control.extend([PORT_OPEN, PORT_NAME]),
            (PORT_OPEN, PORT, is_open) => self.waiting = (is_open == 1).then(Vec::new),
            _ => {}
        }
    }

    /// Takes what waits for a buffer of `queue` with `room` bytes.
    fn take(&mut self, queue: usize, room: u64) -> Option<Vec<u8>> {
        if queue == CONTROL_RECEIVE {
            return Some(port_control::message(PORT as u8, self.control.pop_first()?, NAME));
        }
        let waiting = self.waiting.as_mut().filter(|_| queue == RECEIVE)?;
        Some(waiting.drain(..room.min(waiting.len() as u64) as usize).collect())
    }
}

impl VirtioDevice for AgentPort {
    const ID: u32 = 3;
    /// Small, because Linux gives a page for each place in a receive queue.
    const QUEUES: &'static [u16] = &[16; TRANSMIT + 1];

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
        match queue {
            RECEIVE => self.waiting.as_ref().is_some_and(|bytes| !bytes.is_empty()),
            CONTROL_RECEIVE => !self.control.is_empty(),
            _ => false,
        }
    }

    fn serve(&mut self, queue: usize, chain: &Chain, _: u64, cx: &mut Context<'_>) -> Result<Served, QueueError> {
        match queue {
            CONTROL_TRANSMIT => {
                self.obey(port_control::read(chain, cx)?);
                Ok(Served::default())
            }
            TRANSMIT => {
                let mut bytes = vec![0; chain.readable_bytes().min(WRITE_BYTES_MAX) as usize];
                chain.reader().read(cx.memory(), &mut bytes)?;
                bytes.iter().for_each(|byte| cx.send_serial(*byte));
                let moved = bytes.len() as u64 * WORK_PER_BYTE;
                Ok(Served { written: 0, moved })
            }
            _ => {
                let bytes = self.take(queue, chain.writable_bytes()).unwrap_or_default();
                chain.writer().write(cx.memory(), &bytes)?;
                let (written, moved) = (bytes.len() as u32, bytes.len() as u64);
                Ok(Served { written, moved })
            }
        }
    }

    fn accept(&mut self, input: DeviceInput<'_>, _: Option<u64>) -> Option<usize> {
        let DeviceInput::Serial(bytes) = input else { return None };
        let has_room = |waiting: &&mut Vec<u8>| waiting.len() + bytes.len() <= WAITING_BYTES_MAX;
        if let Some(waiting) = self.waiting.as_mut().filter(has_room) {
            waiting.extend(bytes);
        }
        Some(RECEIVE)
    }

    fn reset(&mut self) {
        *self = AgentPort::default();
    }

    fn save(&self) -> Vec<u8> {
        encode_state(STATE_VERSION, self)
    }

    fn describe(&self) -> serde_json::Value {
        name_state(self)
    }

    fn restore(&mut self, saved: &[u8]) -> Result<(), DeviceStateError> {
        let saved: AgentPort = decode_state(STATE_VERSION, saved)?;
        if saved.waiting.as_ref().is_some_and(|it| it.len() > WAITING_BYTES_MAX) {
            return Err(DeviceStateError::Impossible("too many bytes for the agent".into()));
        }
        *self = saved;
        Ok(())
    }
}

#[cfg(test)]
mod test {
    use super::*;
    use crate::devices::Device;
    use crate::devices::virtio::Mmio;
    use crate::devices::virtio::test::Buffer::{In, Out};
    use crate::devices::virtio::test::Driver;

    fn control(driver: &mut Driver<AgentPort>, event: u16, value: u16) {
        let message = PORT as u64 | u64::from(event) << 32 | u64::from(value) << 48;
        driver.request(CONTROL_TRANSMIT, &[Out(&message.to_le_bytes())]);
    }

    /// All that waits. The device is saved and restored after each buffer.
    fn read(driver: &mut Driver<AgentPort>, queue: usize) -> Vec<u8> {
        let mut all = Vec::new();
        while driver.device.device().has_news(queue) {
            let (written, bytes) = driver.request(queue, &[In(30)]);
            all.extend(&bytes[..written as usize]);
            let saved = driver.device.save();
            driver.device = Mmio::new(AgentPort::default());
            driver.device.restore(&saved).unwrap();
        }
        all
    }

    #[test]
    fn the_driver_learns_of_one_named_port() {
        let mut driver = Driver::new(AgentPort::default());
        control(&mut driver, DEVICE_READY, 1);
        control(&mut driver, PORT_READY, 1);
        let expected = b"\x01\0\0\0\x01\0\x01\0\x01\0\0\0\x06\0\x01\0\x01\0\0\0\x07\0\x01\0org.qemu.guest_agent.0";
        assert_eq!(read(&mut driver, CONTROL_RECEIVE), expected);
    }

    #[test]
    fn only_an_open_port_keeps_bytes_and_not_without_a_bound() {
        let mut driver = Driver::new(AgentPort::default());
        assert!(driver.input(DeviceInput::Serial(b"lost")));
        control(&mut driver, PORT_OPEN, 1);
        for _ in 0..100 {
            driver.input(DeviceInput::Serial(&[b'x'; 100]));
        }
        assert_eq!(read(&mut driver, RECEIVE), [b'x'; 4000]);
        driver.input(DeviceInput::Serial(b"for the former reader"));
        control(&mut driver, PORT_OPEN, 0);
        control(&mut driver, PORT_OPEN, 1);
        assert_eq!(read(&mut driver, RECEIVE), b"");
    }
}
