//! Calls between hosts: to etcd, to a member's service, and to a node's copy.

pub(crate) mod channel;
pub(crate) mod relay;
pub(crate) mod serving;
pub(crate) mod tls;

use quorate_protocol::log::LogError;
use serde::{Deserialize, Serialize};

/// Why a member does not answer a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(from = "SentRefusal", into = "SentRefusal")]
pub(crate) enum Refusal {
    #[error("it does not have that")]
    Lacks,
    /// The member is fetching its first checkpoint, and has so many bytes of so many.
    #[error("it has fetched {} of {} MiB of the checkpoint", .0 >> 20, .1 >> 20)]
    Fetching(u64, u64),
    /// The member's version does not know the request.
    #[error("{OTHER_VERSION}; after an upgrade, restart quorate-store@.service there")]
    OtherVersion,
    #[error("{0}")]
    Failed(String),
}

/// A [`Refusal`] on the wire.
#[derive(Serialize, Deserialize)]
enum SentRefusal {
    Lacks,
    Fetching(u64, u64),
    Failed(String),
}

/// The code of [`Refusal::OtherVersion`] on the wire. All releases send and compare these very bytes.
const OTHER_VERSION: &str = "it runs another version of quorate";

impl From<Refusal> for SentRefusal {
    fn from(refusal: Refusal) -> SentRefusal {
        match refusal {
            Refusal::Lacks => SentRefusal::Lacks,
            Refusal::Fetching(has, of) => SentRefusal::Fetching(has, of),
            Refusal::OtherVersion => SentRefusal::Failed(OTHER_VERSION.to_owned()),
            Refusal::Failed(why) => SentRefusal::Failed(why),
        }
    }
}

impl From<SentRefusal> for Refusal {
    fn from(sent: SentRefusal) -> Refusal {
        match sent {
            SentRefusal::Lacks => Refusal::Lacks,
            SentRefusal::Fetching(has, of) => Refusal::Fetching(has, of),
            SentRefusal::Failed(why) if why == OTHER_VERSION => Refusal::OtherVersion,
            SentRefusal::Failed(why) => Refusal::Failed(why),
        }
    }
}

impl From<LogError> for Refusal {
    fn from(error: LogError) -> Refusal {
        Refusal::Failed(error.to_string())
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("numbers, texts and lists can be encoded")
}

#[cfg(test)]
mod test;
