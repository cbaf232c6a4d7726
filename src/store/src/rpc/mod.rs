//! Calls between hosts: to etcd, to a member's service, and to a node's copy.

pub(crate) mod channel;
pub(crate) mod relay;
pub(crate) mod serving;
pub(crate) mod tls;

use quorate_protocol::log::LogError;
use serde::{Deserialize, Serialize};

pub(crate) const OTHER_VERSION: &str = "it runs another version of quorate";

/// Why a member does not answer a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// It does not have that.
    Lacks,
    /// It is fetching its first checkpoint, and has so many bytes of so many.
    Fetching(u64, u64),
    Failed(String),
}

/// Whether the member's version does not know the request.
pub(crate) fn is_too_old<T>(answer: &Result<T, Refusal>) -> bool {
    matches!(answer, Err(Refusal::Failed(why)) if why == OTHER_VERSION)
}

impl From<LogError> for Refusal {
    fn from(error: LogError) -> Refusal {
        Refusal::Failed(error.to_string())
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Refusal::Lacks => to.write_str("it does not have that"),
            Refusal::Fetching(has, of) => {
                write!(to, "it has fetched {} of {} MiB of the checkpoint", has >> 20, of >> 20)
            }
            Refusal::Failed(why) => to.write_str(why),
        }
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("numbers, texts and lists can be encoded")
}
