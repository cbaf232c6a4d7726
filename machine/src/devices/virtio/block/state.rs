//! The saved form: counters, and the digest of the disk's contents, which are saved elsewhere.
//!
//! So a digest of the device also covers its disk. To restore a device, restore its disk first.

use super::Counters;
use crate::Digest;
use crate::devices::{DeviceStateError, decode_state, encode_state};

/// Version 1: counters and digest.
const VERSION: u8 = 1;
/// Version 2, of a disk that has grown: also the generation of its configuration.
const VERSION_GROWN: u8 = 2;

pub(super) fn save(counters: Counters, generation: u32, disk: Digest) -> Vec<u8> {
    match generation {
        0 => encode_state(VERSION, &(counters, disk)),
        _ => encode_state(VERSION_GROWN, &(counters, disk, generation)),
    }
}

/// Counters and generation.
pub(super) fn restore(saved: &[u8], disk: Digest) -> Result<(Counters, u32), DeviceStateError> {
    let ((counters, expected), generation): ((Counters, Digest), u32) = match saved.first() {
        Some(&VERSION_GROWN) => decode_state(VERSION_GROWN, saved)?,
        _ => (decode_state(VERSION, saved)?, 0),
    };
    if expected != disk {
        return Err(DeviceStateError::Impossible(
            "the disk's contents differ from the saved ones".into(),
        ));
    }
    Ok((counters, generation))
}
