//! The control messages of a console device with named ports (virtio 1.2 5.3.6.2).

use super::chain::Chain;
use super::error::QueueError;
use crate::devices::Context;

/// VIRTIO_CONSOLE_F_MULTIPORT.
pub(super) const FEATURE_MULTIPORT: u64 = 1 << 1;
/// Queues (virtio 1.2 5.3.2).
pub(super) const CONTROL_RECEIVE: usize = 2;
pub(super) const CONTROL_TRANSMIT: usize = 3;

/// Events.
pub(super) const DEVICE_READY: u16 = 0;
pub(super) const DEVICE_ADD: u16 = 1;
pub(super) const PORT_READY: u16 = 3;
pub(super) const PORT_OPEN: u16 = 6;
pub(super) const PORT_NAME: u16 = 7;

/// No columns or rows, `max_nr_ports`, no emergency write (virtio 1.2 5.3.4).
pub(super) const fn config(ports: u8) -> [u8; 12] {
    [0, 0, 0, 0, ports, 0, 0, 0, 0, 0, 0, 0]
}

/// Event, port and value of the driver's message in `chain`.
pub(super) fn read(chain: &Chain, cx: &mut Context<'_>) -> Result<(u16, usize, u16), QueueError> {
    let mut bytes = [0; 8];
    chain.reader().read(cx.memory(), &mut bytes)?;
    let message = u64::from_le_bytes(bytes);
    Ok(((message >> 32) as u16, message as u32 as usize, (message >> 48) as u16))
}

/// A message for the driver about `port`, which has this `name`.
pub(super) fn message(port: u8, event: u16, name: &str) -> Vec<u8> {
    let name = if event == PORT_NAME { name } else { "" };
    [&[port, 0, 0, 0, event as u8, 0, 1, 0], name.as_bytes()].concat()
}
