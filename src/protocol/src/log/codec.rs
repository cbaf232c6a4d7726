//! The binary format of entries: how to build, encode and decode an entry, and how to check it against its predecessor.
//!
//! ```text
//!  offset  bytes
//!       0      4  magic "QLOG"
//!       4      2  version: the oldest of 9, 10 and 11 that can hold the entry
//!       6      2  flags: bit 0 genesis; the others are 0
//!       8      4  length of the payload
//!      12      4  CRC-32 (IEEE) over the row's index, term and id, then offsets 0..12 and all from 16 on
//!      16     32  chain hash of the predecessor; 0 for the genesis entry
//!      48      n  payload: postcard of (inputs, grant, config, author)
//!  48 + n         signatures: postcard of [`Signatures`]; nothing if it is not signed
//! ```
//!
//! Numbers are little-endian. Index, term and id are columns of their own in the row. The checksum and the chain hash cover
//! them, so an entry in the wrong row is detected. The checksum detects damage within one row; the chain hash (BLAKE3)
//! binds the row to its whole history. Whether the right node wrote it is checked separately, by the signatures
//! ([`Keys::check_entry`](super::Keys::check_entry)).
//!
//! Pair assertion: [`Entry::encode`] decodes its own output before it returns it, and every reader checks again.

use serde::{Deserialize, Serialize};

use super::{
    ActRef, AgreedTime, Button, Chain, EncodedDeviceConfig, Entry, Finding, Grant, Index, Input, InputId, LogError,
    NodeId, Payload, Row, Signatures, Step, Term, Version,
};

use bounds::OFFER_SIGNATURE_BYTES_MAX;

mod bounds;
#[cfg(test)]
mod test;

/// Most bytes of an encoded entry. CockroachDB wants a statement to stay below 4 MB; the rest is for the statement's
/// other parameters and the protocol.
pub const ENTRY_BYTES_MAX: usize = 3_900_000;

/// Most inputs in one entry: 16 times what one node may have waiting, and 0.2 s of the smallest frames at 100 Mbit/s.
pub const INPUTS_MAX: usize = 65_536;

/// Most bytes in one frame or one piece of console input: the largest IPv6 packet, in a frame with a VLAN tag.
pub const INPUT_BYTES_MAX: usize = 18 + 40 + 65_535;

/// Most nodes a membership input names: far beyond any cluster, and small enough to check cheaply.
pub(crate) const READY_MAX: usize = 1024;

const MAGIC: [u8; 4] = *b"QLOG";
const VERSION: u16 = 11;
/// Entries that need nothing newer have this format at most, so that the program before this one reads them.
const VERSION_DEVICE_CONFIG: u16 = 10;
/// Those that say nothing of an outline either have this one.
const VERSION_PLAIN: u16 = 9;
/// The oldest format that is read. 8 has no inputs about upgrades.
const VERSION_MIN: u16 = 8;
const FLAG_GENESIS: u16 = 1;
const HEADER_BYTES: usize = 48;
/// The checksum's own place in the header.
const CRC_AT: std::ops::Range<usize> = 12..16;
/// Domain separation: no other hash of the project starts like this.
const CHAIN_CONTEXT: &str = "quorate log 1 entry chain";

/// Why bytes are not a valid entry, or not the entry expected at this position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// Shorter than the header, or not as long as the header says.
    #[error("the entry has {have} bytes instead of {want}")]
    Length {
        /// Bytes there are.
        have: usize,
        /// Bytes there should be.
        want: usize,
    },
    /// Above [`ENTRY_BYTES_MAX`].
    #[error("the entry has {0} bytes; at most {ENTRY_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// Does not start with the magic number.
    #[error("not an entry: it starts with {0:02x?}")]
    Magic([u8; 4]),
    /// Written by another version of quorate.
    #[error("the entry has format {0}; this program reads formats {VERSION_MIN} to {VERSION}")]
    Version(u16),
    /// A sound entry of commit 9885944, whose logs are not executed but converted.
    #[error("the log was written by an earlier release (entry format 1), and must be converted")]
    FirstFormat,
    /// Flag bits this version does not know, or that contradict the contents.
    #[error("the entry's flags {0:#06x} do not match its contents")]
    Flags(u16),
    /// Some bit changed.
    #[error("the checksum is {have:08x}, but {computed:08x} was computed")]
    Checksum {
        /// In the header.
        have: u32,
        /// Over what was read.
        computed: u32,
    },
    /// The payload is not what the header's version says.
    #[error("payload: {0}")]
    Payload(String),
    /// A count or length above its limit.
    #[error("{what}: {have}, at most {max} are allowed")]
    Limit {
        /// Which.
        what: &'static str,
        /// How many there are.
        have: usize,
        /// How many may be.
        max: usize,
    },
    /// The entry is sound but does not come after the one it was read after.
    #[error("does not follow its predecessor: {0}")]
    Misfit(String),
}

impl CodecError {
    /// What it means for a log that its entry at `index` has this error.
    #[must_use]
    pub fn at(&self, index: Index) -> LogError {
        let what = self.to_string();
        match self {
            CodecError::FirstFormat => LogError::Schema(what),
            _ => LogError::Damaged { index, what },
        }
    }
}

/// What the payload of an entry holds, as written and as read.
#[derive(Serialize)]
struct PayloadOut<'a> {
    inputs: &'a [Input],
    grant: Grant,
    config: Option<[u8; 32]>,
    author: NodeId,
}

#[derive(Deserialize)]
struct PayloadIn {
    inputs: Vec<Input>,
    grant: Grant,
    config: Option<[u8; 32]>,
    author: NodeId,
}

impl From<&Entry> for (Index, Chain) {
    fn from(entry: &Entry) -> (Index, Chain) {
        (entry.index, entry.chain)
    }
}

impl Entry {
    /// An upper bound for the size of its inputs.
    #[must_use]
    pub fn input_bytes(&self) -> u64 {
        self.inputs.iter().map(|input| input.encoded_bytes_max() as u64).sum()
    }

    /// The first entry of a log, named after its contents: equal arguments give an equal entry. For tests; a node that
    /// begins a log uses [`Entry::begin`].
    #[must_use]
    pub fn genesis(config: [u8; 32], start: AgreedTime) -> Entry {
        let name = blake3::hash(&Entry::begin(config, start, 0).payload());
        let id = name.as_bytes()[..16].try_into().expect("a hash has 32 bytes");
        Entry::begin(config, start, u128::from_le_bytes(id))
    }

    /// The first entry of a log. `config` is the digest of everything that must be equal on all nodes, `start` the agreed time
    /// at which the machine is switched on. `id` is random: through the chain hash it makes this log's history, and whatever
    /// is seeded from it, unlike any other's. Nobody signs this entry: every later one is signed together with its history.
    #[must_use]
    pub fn begin(config: [u8; 32], start: AgreedTime, id: u128) -> Entry {
        let mut entry = Entry {
            index: Index(0),
            term: Term(0),
            id,
            previous: Chain::default(),
            chain: Chain::default(),
            inputs: Vec::new(),
            grant: Grant { ticks: 0, until: start },
            config: Some(config),
            author: NodeId(0),
            signatures: None,
        };
        entry.chain = chain(entry.previous, entry.index, entry.term, entry.id, &entry.payload());
        entry
    }

    /// This first entry, naming the `version` that executes the log.
    #[must_use]
    pub(crate) fn naming(self, version: Version) -> Entry {
        let may_differ = false;
        self.saying(Step::Switch { version, may_differ })
    }

    /// The same, also naming the guest's first `outline`.
    #[must_use]
    pub fn outlining(self, version: Version, outline: EncodedDeviceConfig) -> Entry {
        self.naming(version.clone()).saying(Step::Change { version, outline })
    }

    fn saying(mut self, step: Step) -> Entry {
        let (id, payload) = (InputId::default(), Payload::Upgrade(step));
        self.inputs.push(Input { id, payload });
        self.chain = chain(self.previous, self.index, self.term, self.id, &self.payload());
        self
    }

    /// The entry that comes after `previous` (an entry, or its index and chain hash), appended by node 0.
    #[must_use]
    pub fn after(previous: impl Into<(Index, Chain)>, term: Term, id: u128, inputs: Vec<Input>, grant: Grant) -> Entry {
        Entry::by(NodeId(0), previous, (term, id), inputs, grant)
    }

    /// The entry that `author` appends after `previous` (an entry, or its index and chain hash), in its term and with a
    /// new id. It is not signed yet.
    #[must_use]
    pub fn by(
        author: NodeId,
        previous: impl Into<(Index, Chain)>,
        (term, id): (Term, u128),
        inputs: Vec<Input>,
        grant: Grant,
    ) -> Entry {
        let (index, previous) = previous.into();
        let mut entry = Entry {
            index: index.next(),
            term,
            id,
            previous,
            chain: Chain::default(),
            inputs,
            grant,
            config: None,
            author,
            signatures: None,
        };
        entry.chain = chain(previous, entry.index, term, id, &entry.payload());
        entry
    }

    /// The entry as bytes.
    ///
    /// # Panics
    /// If the entry exceeds a limit of this module: the code that accepts inputs must check them with [`Input::check`], and
    /// must stop adding to an entry in time (see [`Input::encoded_bytes_max`]). Also if decoding the result gives a
    /// different entry.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.to_row().entry
    }

    /// The entry as a row of the log; like [`Entry::encode`].
    ///
    /// # Panics
    /// Like [`Entry::encode`].
    #[must_use]
    pub fn to_row(&self) -> Row {
        let row = self.to_row_again();
        let read = Entry::decode(&row).unwrap_or_else(|error| panic!("entry {:?} as written: {error}", self.index));
        assert!(read == *self, "entry {:?} changed on its way to bytes", self.index);
        row
    }

    /// The same for an entry that [`Entry::by`] has just built. If it has only frames, whose bytes are written as they are, its limits
    /// are checked without decoding it: that would copy, sum and hash all traffic once more.
    pub(crate) fn to_new_row(&self) -> Row {
        let is_frame = |input: &Input| matches!(input.payload, Payload::Frame { .. }) && input.check().is_ok();
        if (1..=INPUTS_MAX).contains(&self.inputs.len()) && self.inputs.iter().all(is_frame) {
            self.to_row_again()
        } else {
            self.to_row()
        }
    }

    /// The same for an entry that has been a row before: the result is not decoded again, which would take most of the time.
    pub fn to_row_again(&self) -> Row {
        let flags = if self.config.is_some() { FLAG_GENESIS } else { 0 };
        let mut bytes = Vec::with_capacity(HEADER_BYTES + self.payload_bytes_max());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&self.version().to_le_bytes());
        bytes.extend_from_slice(&flags.to_le_bytes());
        bytes.extend_from_slice(&[0; 8]); // length and checksum, known below
        bytes.extend_from_slice(&self.previous.0);
        let mut bytes = self.payload_onto(bytes);
        let length = u32::try_from(bytes.len() - HEADER_BYTES).expect("the next lines limit it");
        if let Some(signatures) = &self.signatures {
            bytes = postcard::to_extend(signatures, bytes).expect("a vector takes every byte");
        }
        assert!(
            bytes.len() <= ENTRY_BYTES_MAX,
            "entry {:?} has {} bytes",
            self.index,
            bytes.len()
        );
        bytes[8..12].copy_from_slice(&length.to_le_bytes());
        let crc = checksum(self.index, self.term, self.id, &bytes);
        bytes[CRC_AT].copy_from_slice(&crc.to_le_bytes());
        Row {
            index: self.index,
            term: self.term,
            id: self.id,
            entry: bytes,
        }
    }

    /// Decodes an entry. The chain hash is computed from the decoded data; [`Entry::fits`] checks whether it matches the
    /// predecessor.
    ///
    /// # Errors
    /// The bytes are not a valid entry of this version. This function never panics, and its memory use is proportional to
    /// the row's size.
    pub fn decode(row: &Row) -> Result<Entry, CodecError> {
        let bytes = row.entry.as_slice();
        let (payload, signatures) = open(row)?;
        let flags = u16::from_le_bytes([bytes[6], bytes[7]]);
        let previous = Chain(bytes[16..HEADER_BYTES].try_into().expect("32 bytes"));
        let (read, rest) =
            postcard::take_from_bytes::<PayloadIn>(payload).map_err(|error| CodecError::Payload(error.to_string()))?;
        if !rest.is_empty() {
            return Err(CodecError::Payload(format!("{} trailing bytes", rest.len())));
        }
        let expected = if read.config.is_some() { FLAG_GENESIS } else { 0 };
        if flags != expected || read.config.is_some() != (row.index == Index(0)) {
            return Err(CodecError::Flags(flags));
        }
        limit("inputs", read.inputs.len(), INPUTS_MAX)?;
        read.inputs.iter().try_for_each(Input::check)?;
        let signatures = read_signatures(signatures)?;
        Ok(Entry {
            index: row.index,
            term: row.term,
            id: row.id,
            previous,
            chain: chain(previous, row.index, row.term, row.id, payload),
            inputs: read.inputs,
            grant: read.grant,
            config: read.config,
            author: read.author,
            signatures,
        })
    }

    /// Whether this entry was built on the entry with the chain hash `predecessor`.
    #[must_use]
    pub fn fits(&self, predecessor: Chain) -> bool {
        self.previous == predecessor
    }

    /// Whether this entry may come right after `predecessor`: next index, fitting chain hash, term and agreed time not
    /// going backwards, and a grant that a sequencer may make. Agreed time never goes back, so an entry that lets a century
    /// pass would end the machine's time for good.
    ///
    /// # Errors
    /// [`CodecError::Misfit`] with the reason.
    pub fn follows(&self, predecessor: &Entry) -> Result<(), CodecError> {
        let misfit = |what: String| Err(CodecError::Misfit(what));
        if self.index != predecessor.index.next() {
            return misfit(format!("index {} after {}", self.index.0, predecessor.index.0));
        }
        if !self.fits(predecessor.chain) {
            let (have, want) = (hex::encode(self.previous.0), hex::encode(predecessor.chain.0));
            return misfit(format!("built on {have}, the predecessor is {want}"));
        }
        if self.term < predecessor.term {
            return misfit(format!("term {} after {}", self.term.0, predecessor.term.0));
        }
        if self.term == predecessor.term && self.author != predecessor.author {
            let (author, before) = (self.author.0, predecessor.author.0);
            return misfit(format!("node {author} appended in the term of node {before}"));
        }
        let passes_ns = self.grant.until.0.checked_sub(predecessor.grant.until.0);
        if passes_ns.is_none_or(|passes_ns| passes_ns > Grant::PASSES_NS_MAX) {
            return misfit(format!(
                "agreed time {} after {}",
                self.grant.until.0, predecessor.grant.until.0
            ));
        }
        if self.grant.ticks > Grant::TICKS_MAX {
            return misfit(format!("{} instructions", self.grant.ticks));
        }
        Ok(())
    }

    /// Where the bytes of each frame are in the encoded entry, ascending.
    pub(crate) fn frame_places(&self) -> impl Iterator<Item = (InputId, std::ops::Range<usize>)> {
        fn bytes_of(value: &impl Serialize) -> usize {
            postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default()).expect("it only counts")
        }
        let mut end = HEADER_BYTES + bytes_of(&self.inputs.len());
        self.inputs.iter().filter_map(move |input| {
            end += bytes_of(input);
            match &input.payload {
                Payload::Frame { bytes, .. } => Some((input.id, end - bytes.len()..end)), // they are its last field
                _ => None,
            }
        })
    }

    fn version(&self) -> u16 {
        let needs = |input: &Input| match &input.payload {
            Payload::DiskPause { .. } => VERSION,
            Payload::Order(order) if order.pass.iter().any(|pass| pass.terms.rights != Default::default()) => VERSION,
            payload if matches!(payload.act(), Some(ActRef::Press(Button::Off) | ActRef::Snapshot(_))) => VERSION,
            payload if matches!(payload.step(), Some(Step::Propose(_) | Step::Adopt { .. })) => VERSION,
            Payload::Tried { finding, .. } if *finding == Finding::Declined => VERSION,
            Payload::Tried { finding, .. } if *finding == Finding::OtherSettings => VERSION_DEVICE_CONFIG,
            payload if payload.step().and_then(Step::device_config).is_some() => VERSION_DEVICE_CONFIG,
            _ => VERSION_PLAIN,
        };
        self.inputs.iter().map(needs).max().unwrap_or(VERSION_PLAIN)
    }

    fn payload(&self) -> Vec<u8> {
        self.payload_onto(Vec::with_capacity(self.payload_bytes_max()))
    }

    /// Append the payload to `bytes`.
    fn payload_onto(&self, bytes: Vec<u8>) -> Vec<u8> {
        let payload = PayloadOut {
            inputs: &self.inputs,
            grant: self.grant,
            config: self.config,
            author: self.author,
        };
        postcard::to_io(&payload, bytes).expect("a vector takes every byte")
    }

    /// At least the length of payload and signatures: one allocation is enough.
    fn payload_bytes_max(&self) -> usize {
        let fixed = 144; // count, grant, config, author, its signature
        let offers = self.signatures.as_ref().map_or(0, |signatures| signatures.offers.len());
        self.inputs
            .iter()
            .fold(fixed + offers * OFFER_SIGNATURE_BYTES_MAX, |sum, input| {
                sum + input.encoded_bytes_max()
            })
    }
}

/// Reads what follows the payload.
fn read_signatures(bytes: &[u8]) -> Result<Option<Signatures>, CodecError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    match postcard::take_from_bytes::<Signatures>(bytes) {
        Ok((signatures, [])) => Ok(Some(signatures)),
        Ok((_, rest)) => Err(CodecError::Payload(format!(
            "{} trailing bytes after the signatures",
            rest.len()
        ))),
        Err(error) => Err(CodecError::Payload(format!("signatures: {error}"))),
    }
}

/// Checks everything around the payload. Returns the payload, and the signatures as bytes.
fn open(row: &Row) -> Result<(&[u8], &[u8]), CodecError> {
    let bytes = row.entry.as_slice();
    if bytes.len() > ENTRY_BYTES_MAX {
        return Err(CodecError::TooLong(bytes.len()));
    }
    if bytes.len() < HEADER_BYTES {
        return Err(CodecError::Length {
            have: bytes.len(),
            want: HEADER_BYTES,
        });
    }
    let magic = [bytes[0], bytes[1], bytes[2], bytes[3]];
    if magic != MAGIC {
        return Err(CodecError::Magic(magic));
    }
    let version = u16::from_le_bytes([bytes[4], bytes[5]]);
    if version == 1 && bytes[CRC_AT] == checksum(row.index, row.term, row.id, bytes).to_le_bytes() {
        return Err(CodecError::FirstFormat);
    }
    if !(VERSION_MIN..=VERSION).contains(&version) {
        return Err(CodecError::Version(version));
    }
    let length = u32::from_le_bytes([bytes[8], bytes[9], bytes[10], bytes[11]]);
    let Some(parts) = bytes[HEADER_BYTES..].split_at_checked(length as usize) else {
        return Err(CodecError::Length {
            have: bytes.len(),
            want: HEADER_BYTES.saturating_add(length as usize),
        });
    };
    let have = u32::from_le_bytes(bytes[CRC_AT].try_into().expect("4 bytes"));
    let computed = checksum(row.index, row.term, row.id, bytes);
    if have != computed {
        return Err(CodecError::Checksum { have, computed });
    }
    Ok(parts)
}

fn checksum(index: Index, term: Term, id: u128, entry: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&index.0.to_le_bytes());
    crc.update(&term.0.to_le_bytes());
    crc.update(&id.to_le_bytes());
    crc.update(&entry[..CRC_AT.start]);
    crc.update(&entry[CRC_AT.end..]);
    crc.finalize()
}

fn chain(previous: Chain, index: Index, term: Term, id: u128, payload: &[u8]) -> Chain {
    let mut hash = blake3::Hasher::new_derive_key(CHAIN_CONTEXT);
    hash.update(&previous.0);
    hash.update(&index.0.to_le_bytes());
    hash.update(&term.0.to_le_bytes());
    hash.update(&id.to_le_bytes());
    hash.update(payload);
    Chain(*hash.finalize().as_bytes())
}

fn limit(what: &'static str, have: usize, max: usize) -> Result<(), CodecError> {
    if have > max {
        Err(CodecError::Limit { what, have, max })
    } else {
        Ok(())
    }
}
