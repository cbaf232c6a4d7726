//! The saved form: the card as it is, and what must hold of it.

use super::{Nic, WAITING_FRAMES_MAX};
use crate::devices::tso::Mtu;
use crate::devices::{DeviceStateError, decode_state, encode_state};

/// Version 1: all fields of [`Nic`] in order.
const VERSION: u8 = 1;

pub(super) fn save(nic: &Nic) -> Vec<u8> {
    encode_state(VERSION, nic)
}

pub(super) fn restore(saved: &[u8], mtu: Mtu) -> Result<Nic, DeviceStateError> {
    let nic: Nic = decode_state(VERSION, saved)?;
    let waiting = nic.waiting.len();
    if waiting > WAITING_FRAMES_MAX {
        return Err(DeviceStateError::Impossible(format!(
            "{waiting} frames wait, at most {WAITING_FRAMES_MAX} can"
        )));
    }
    if let Some(frame) = nic.waiting.iter().find(|frame| !mtu.carries(frame)) {
        return Err(DeviceStateError::Impossible(format!(
            "a frame of {} bytes waits",
            frame.len()
        )));
    }
    Ok(nic)
}
