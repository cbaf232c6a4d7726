//! What etcd holds, and under which keys. Numbers in keys have 16 hexadecimal digits; values are postcard unless said otherwise.
//!
//! ```text
//!   generation                  of this etcd cluster; written last when it is set up      8 bytes, big-endian
//!   provisional                 exists until `quorate db recover` has opened the store
//!   epoch, membership           `Epoch` and `Roster` of `quorate_membership`, with checksums; the epoch's covers the generation
//!   full                        exists while appends must wait for the archives
//!   turn                        a command writes it before it restarts its host; only its revision counts
//!   archive/MEMBER              this member has an archive
//!   machine/NAME                [`Marker`]
//!   data/NAME|lease, |node/ID, |beat/ID    the lease, each node's starts, and its heartbeat
//!   data/NAME|floor             etcd has the entries from this one on, and the first      8 bytes, big-endian
//!   data/NAME|row/!INDEX        [`Meta`]; the index is inverted, so the newest row is first
//!                               The stub of a [payload](crate::payloads) may follow.
//!   data/NAME|piece/INDEX/ID/N  a piece of an entry, as it is
//!   data/NAME|checkpoint/       `state`, `agreed/INDEX`, and `oldest`: nothing before this entry is kept
//! ```

use quorate_protocol::log::{Head, Index, LogError, NodeId, Term};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::proto::Pair;
use crate::payloads::Name;
use crate::rpc::encode;

/// The version of this layout, and of the messages between members.
pub(crate) const FORMAT: u32 = 1;
pub(crate) const GENERATION: &str = "generation";
pub(crate) const PROVISIONAL: &str = "provisional";
pub(crate) const EPOCH: &str = "epoch";
pub(crate) const ROSTER: &str = "membership";
pub(crate) const TURN: &str = "turn";
pub(crate) const FULL: &str = "full";
pub(crate) const ARCHIVES: &str = "archive/";
pub(crate) const MACHINES: &str = "machine/";

/// Says that a machine exists. Archives drop what they have of it when a random number here changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub format: u32,
    /// Stands for its entries and checkpoints.
    pub log: u64,
    /// Stands for its first entry and the contents of its blocks.
    pub contents: u64,
}

impl Marker {
    pub(crate) fn new() -> Result<Marker, LogError> {
        Ok(Marker {
            format: FORMAT,
            log: random()?,
            contents: random()?,
        })
    }
}

/// A row without its entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Meta {
    /// Big-endian and first, so that a transaction can compare it.
    pub term: [u8; 8],
    pub index: Index,
    pub id: u128,
    /// It is in the log if the rows from this one up to it are.
    pub base: Index,
    pub pieces: usize,
    /// It takes the place of the pieces.
    #[serde(skip)]
    pub payload: Option<Name>,
}

impl Meta {
    pub(crate) fn encode(&self) -> Vec<u8> {
        [encode(self), self.payload.map_or(Vec::new(), |name| name.stub())].concat()
    }

    pub(crate) fn decode(pair: &Pair) -> Result<Meta, LogError> {
        let meta: Meta = decode(pair)?;
        let payload = pair.value.get(encode(&meta).len()..).and_then(Name::in_stub);
        Ok(Meta { payload, ..meta })
    }

    pub(crate) fn head(&self) -> Head {
        Head {
            index: self.index,
            term: Term(u64::from_be_bytes(self.term)),
            id: self.id,
        }
    }
}

/// The keys of one machine.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    pub marker: String,
    /// Begins all others.
    pub data: String,
}

impl Keys {
    pub(crate) fn of(machine: &str) -> Keys {
        Keys {
            marker: format!("{MACHINES}{machine}"),
            data: format!("data/{machine}|"),
        }
    }

    pub(crate) fn named(&self, name: &str) -> String {
        format!("{}{name}", self.data)
    }

    pub(crate) fn floor(&self) -> String {
        self.named("floor")
    }

    pub(crate) fn oldest(&self) -> String {
        self.named("checkpoint/oldest")
    }

    pub(crate) fn state(&self) -> String {
        self.named("checkpoint/state")
    }

    pub(crate) fn agreed(&self, index: Index) -> String {
        format!("{}checkpoint/agreed/{:016x}", self.data, index.0)
    }

    pub(crate) fn of_node(&self, kind: &str, node: NodeId) -> String {
        format!("{}{kind}/{:016x}", self.data, node.0)
    }

    pub(crate) fn row(&self, index: Index) -> String {
        format!("{}row/{:016x}", self.data, !index.0)
    }

    /// Begins the keys of all pieces at `index`.
    pub(crate) fn pieces(&self, index: Index) -> String {
        format!("{}piece/{:016x}/", self.data, index.0)
    }

    pub(crate) fn piece(&self, meta: &Meta, number: usize) -> String {
        format!("{}{:032x}/{number:04x}", self.pieces(meta.index), meta.id)
    }
}

pub(crate) fn decode<T: DeserializeOwned>(pair: &Pair) -> Result<T, LogError> {
    let unreadable = |error| LogError::Refused(format!("etcd's key {} cannot be read: {error}", pair.key));
    postcard::from_bytes(&pair.value).map_err(unreadable)
}

/// `value`, and 8 bytes of a hash of it and of `context`. Members act on such a value before they have compared their data.
pub(crate) fn encode_checked(value: &impl Serialize, context: u64) -> Vec<u8> {
    let bytes = encode(value);
    [&bytes[..], &checksum(&bytes, context)].concat()
}

/// What [`encode_checked`] has written, or release 0.2.0 without the hash. `None`: it is damaged.
pub(crate) fn decode_checked<T: DeserializeOwned>(pair: &Pair, context: u64) -> Option<T> {
    let (value, hash) = postcard::take_from_bytes(&pair.value).ok()?;
    (hash.is_empty() || hash == checksum(&pair.value[..pair.value.len() - hash.len()], context)).then_some(value)
}

pub(crate) fn checksum(bytes: &[u8], context: u64) -> [u8; 8] {
    let hash = blake3::Hasher::new()
        .update(&context.to_le_bytes())
        .update(bytes)
        .finalize();
    *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
}

/// The value of a key that holds 8 bytes; 0 if there is none.
pub(crate) fn number(pair: Option<Pair>) -> u64 {
    let bytes = pair.and_then(|pair| <[u8; 8]>::try_from(&*pair.value).ok());
    bytes.map_or(0, u64::from_be_bytes)
}

/// A number that SQLite can hold, too.
pub(crate) fn random() -> Result<u64, LogError> {
    let random = getrandom::u64().map(|number| number >> 1);
    random.map_err(|error| LogError::Unavailable(format!("the host has no random bytes: {error}")))
}
