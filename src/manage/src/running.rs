//! What the running node says of its guest and its checkpoints.

use std::fmt::Write as _;
use std::path::Path;

use quorate_guest::state::DeviceConfig;
use quorate_node::admin::{CheckpointStatus, Client, Status};

use crate::Failure;

/// The disks and NICs of the guest, as the node at `socket` says.
pub fn device_config(socket: &Path) -> Result<Option<DeviceConfig>, Failure> {
    let encoded = Client::connect(socket)?.device_config()?;
    Ok(encoded.as_ref().map(DeviceConfig::decode).transpose()?)
}

/// The newest confirmed checkpoint, and what it lacks.
pub fn show_checkpoints(status: &Status) -> Option<String> {
    let Some(all) = status.checkpoints else {
        return status.checkpoint.map(show_checkpoint);
    };
    let mut text = match status.checkpoint {
        Some(CheckpointStatus { index, age_ms }) => format!("{index}, {} s old", age_ms.unwrap_or(all.age_ms) / 1000),
        None => format!("none after {} s", all.age_ms / 1000),
    };
    if all.is_overdue() {
        text += ": overdue";
    } else if all.every_s >= 60 {
        let _ = write!(
            text,
            "; at the current load, the next checkpoint is due at an age of {} min",
            all.every_s.div_ceil(60)
        );
    }
    if all.unstored_bytes >= 1 << 20 {
        let _ = write!(
            text,
            "; the guest has written {} MiB since then",
            all.unstored_bytes >> 20
        );
    }
    if let Some(copy) = all.copy {
        let _ = write!(text, "; this node's copy has checkpoint {copy}");
    }
    Some(text)
}

pub fn show_checkpoint(checkpoint: CheckpointStatus) -> String {
    match checkpoint.age_ms {
        Some(age_ms) => format!("{}, {} s old", checkpoint.index, age_ms / 1000),
        None => checkpoint.index.to_string(),
    }
}
