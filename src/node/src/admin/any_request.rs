//! All requests of the admin socket. Others can match [`Request`], so it gets no further variant.

use serde::{Deserialize, Serialize};

use super::Request;
use super::drill::DrillRequest;

#[derive(Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "lowercase")]
pub(super) enum AnyRequest {
    /// See [`AdminBackend::checkpoint`](super::AdminBackend::checkpoint).
    Checkpoint { always: bool },
    #[serde(untagged)]
    Drill(DrillRequest),
    #[serde(untagged, skip_deserializing)]
    Released(Box<Request>),
}

impl AnyRequest {
    /// The error is that of a [`Request`], which names what is wrong.
    pub(super) fn parse(line: &[u8]) -> serde_json::Result<AnyRequest> {
        serde_json::from_slice(line)
            .map(AnyRequest::Released)
            .or_else(|error| serde_json::from_slice(line).or(Err(error)))
    }
}
