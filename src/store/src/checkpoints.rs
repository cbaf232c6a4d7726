//! The contract of a database for checkpoints, in addition to the contract for the log.

use std::future::Future;
use std::io::{self, Read};

use machine::state::parts::{BLOCK_BYTES, Space};
use quorate_protocol::log::{Index, LogError, NodeId};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::page::Page;

/// Longest description believed. A million translated flows take 100 MB, and a machine may have eight network cards: what was
/// stored must load again.
const DESCRIPTION_BYTES_MAX: u64 = 1 << 30;
/// `state` of a checkpoint that is being stored.
pub const STORING: i64 = 0;
/// `state` of a checkpoint that is complete but not yet agreed.
pub const WHOLE: i64 = 1;
/// `state` of a checkpoint on which, according to the log, more than half of the nodes agree.
pub const AGREED: i64 = 2;

/// A checkpoint without its blocks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// At the end of this entry.
    pub index: Index,
    /// [`STORING`], [`WHOLE`] or [`AGREED`].
    pub state: i64,
    /// The node that stores it.
    pub uploader: NodeId,
    /// Agreed time, ns.
    pub at_ns: u64,
    /// Digest of everything replicated.
    pub digest: [u8; 32],
    /// The output of `Guest::describe`, compressed with zstd.
    pub description: Vec<u8>,
    /// Blocks that it brought.
    pub blocks: u64,
    /// Bytes that it brought: contents, uncompressed, and the log since the checkpoint before it.
    pub bytes: u64,
}

/// Contents of a block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// BLAKE3 of the contents.
    pub hash: [u8; 32],
    /// The contents, compressed with zstd.
    pub data: Vec<u8>,
}

/// Where which contents are from an index on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// -1: memory; else the disk's number.
    pub space: i64,
    /// The block's number there.
    pub number: i64,
    /// BLAKE3 of its contents; all zero for a block of zeroes.
    pub hash: [u8; 32],
}

/// A block with its contents, as read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBlock {
    /// Where it is.
    pub place: Place,
    /// Its contents, compressed with zstd; `None` for a block of zeroes (or if they are missing).
    pub data: Option<Vec<u8>>,
}

/// Column value of a space.
#[must_use]
pub fn space_number(space: Space) -> i64 {
    match space {
        Space::Memory => -1,
        Space::Disk(disk) => i64::from(disk),
    }
}

/// The space of a column value.
#[must_use]
pub fn space_of(number: i64) -> Option<Space> {
    match number {
        -1 => Some(Space::Memory),
        disk => u8::try_from(disk).ok().map(Space::Disk),
    }
}

/// From which checkpoint a node on this host can reach the end of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AtHand {
    /// From any that the store lists.
    Newest,
    /// Only from this host's own, at this entry: the hosts with later ones do not answer. The store may not list it any more.
    Own(Index),
    /// From none, until those hosts return.
    Gap,
}

/// A store of checkpoints, of one machine. Each call keeps trying within the store's patience, as the log's do.
pub trait Store: Send + Sync + 'static {
    /// Begin to store a checkpoint that builds on `base`: what was begun up to its index and is not agreed on is removed.
    /// False, and nothing is begun: `base` is not the newest agreed one, a later one was begun, or this one is whole
    /// already.
    ///
    /// The log counts a checkpoint as stored only while no later snapshot is in it. So what a later one removes never
    /// counts, and an earlier one, from a node that was stopped for a while, must not remove a later one that may.
    fn begin(&self, header: &Header, base: Option<Index>) -> impl Future<Output = Result<bool, LogError>> + Send;
    /// Whether only the nodes have the blocks of the checkpoint at `index`, so that the next one with blocks must bring all of them.
    fn lacks_blocks(&self, _index: Index) -> impl Future<Output = Result<bool, LogError>> + Send {
        async { Ok(false) }
    }
    /// See [`AtHand`].
    fn at_hand(&self) -> impl Future<Output = Result<AtHand, LogError>> + Send {
        async { Ok(AtHand::Newest) }
    }
    /// Store contents. False: the checkpoint at `index` was given up by somebody else.
    fn put_contents(&self, index: Index, contents: Vec<Content>)
    -> impl Future<Output = Result<bool, LogError>> + Send;
    /// Which of these contents are there already. They are kept as if the checkpoint at `index` had stored them. A store may
    /// always answer that it has none.
    fn reuse(
        &self,
        _index: Index,
        _hashes: Vec<[u8; 32]>,
    ) -> impl Future<Output = Result<Vec<[u8; 32]>, LogError>> + Send {
        async { Ok(Vec::new()) }
    }
    /// Store where which contents are, in the checkpoint at `index` that has this digest. False: as for [`Store::put_contents`], or
    /// it has another one: a node that had a wrong state then may store the same entry's again, while a write of its last process
    /// is still under way.
    fn put_places(
        &self,
        index: Index,
        digest: [u8; 32],
        places: Vec<Place>,
    ) -> impl Future<Output = Result<bool, LogError>> + Send;
    /// Store what people read.
    fn put_readable(&self, index: Index, readable: ReadableState) -> impl Future<Output = Result<(), LogError>> + Send;
    /// Raise a checkpoint's state to [`WHOLE`] or [`AGREED`]. False: it is not there any more, or not all its blocks are.
    fn raise(&self, index: Index, state: i64) -> impl Future<Output = Result<bool, LogError>> + Send;
    /// The agreed checkpoints, ascending, without descriptions.
    fn agreed(&self) -> impl Future<Output = Result<Vec<Header>, LogError>> + Send;
    /// The header of the checkpoint at `index`.
    fn header(&self, index: Index) -> impl Future<Output = Result<Option<Header>, LogError>> + Send;
    /// Blocks as they are at `index`, which is agreed on, ascending by place, those after `after`, at most `limit`.
    fn blocks(
        &self,
        index: Index,
        after: Option<(i64, i64)>,
        limit: u32,
    ) -> impl Future<Output = Result<Vec<StoredBlock>, LogError>> + Send;
    /// Remove, of a page of at most `rows` rows, what no checkpoint from `oldest` on needs; `oldest` is agreed on. Returns where
    /// the next page begins; `None`: nothing of that kind is left before `oldest`. See [`Removal`](crate::Removal).
    fn remove(
        &self,
        page: Page,
        oldest: Index,
        rows: u32,
    ) -> impl Future<Output = Result<Option<Page>, LogError>> + Send;
}

/// The guest's serial output during one entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Serial {
    /// In this entry.
    pub index: Index,
    /// Agreed time at its end, ns.
    pub at_ns: u64,
    /// Which port.
    pub port: u8,
    /// The output as text; invalid bytes are replaced.
    pub text: String,
}

/// A frame that the guest received or sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frame {
    /// In this entry.
    pub index: Index,
    /// Agreed time at its end, ns.
    pub at_ns: u64,
    /// At this network card.
    pub nic: u8,
    /// Received, or sent.
    pub received: bool,
    /// Packet or frame as it crossed the edge.
    #[serde(with = "quorate_protocol::log::octets")]
    pub bytes: Vec<u8>,
}

impl Frame {
    /// As the table has it.
    #[must_use]
    pub fn direction(&self) -> &'static str {
        if self.received { "rx" } else { "tx" }
    }
}

/// The machine as people read it in the database.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ReadableState {
    /// The CPU's registers by architectural name, values in hexadecimal.
    pub registers: Vec<(String, String)>,
    /// Devices by name, and their state.
    pub devices: Vec<(String, Value)>,
    /// The serial output since the last checkpoint.
    pub serial: Vec<Serial>,
    /// The last frames before it.
    pub frames: Vec<Frame>,
}

/// Why the contents of a block cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    /// The store has the block's place, and no contents with its hash.
    #[error("its contents are missing")]
    Missing,
    /// The contents cannot be decompressed.
    #[error("{0}")]
    Compression(io::Error),
    /// The store's contents are not those that the place names.
    #[error("its contents do not match its hash")]
    OtherContents,
    /// The same of a block in a file or in memory.
    #[error("it does not match its hash")]
    OtherBytes,
}

/// Why a checkpoint's description cannot be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum DescriptionError {
    /// It is no stream of zstd, or an incomplete one.
    #[error("its description: {0}")]
    Broken(#[from] io::Error),
    /// No guest has so much to describe.
    #[error("its description is longer than {DESCRIPTION_BYTES_MAX} bytes")]
    TooLong,
}

/// A checkpoint's description, as it was before it was compressed.
pub fn description(header: &Header) -> Result<Vec<u8>, DescriptionError> {
    unpack(&header.description)
}

/// The same of a description without its header.
pub fn unpack(packed: &[u8]) -> Result<Vec<u8>, DescriptionError> {
    let decoder = zstd::Decoder::new(packed)?;
    let mut description = Vec::new();
    let mut limited = decoder.take(DESCRIPTION_BYTES_MAX + 1);
    limited.read_to_end(&mut description)?;
    if limited.limit() == 0 {
        return Err(DescriptionError::TooLong);
    }
    Ok(description)
}

/// What a block holds, checked; `None`: zeroes.
pub fn contents(block: &StoredBlock) -> Result<Option<[u8; BLOCK_BYTES]>, BlockError> {
    if block.place.hash == [0; 32] {
        return Ok(None);
    }
    let data = block.data.as_ref().ok_or(BlockError::Missing)?;
    let mut contents = [0; BLOCK_BYTES];
    let length = zstd::bulk::decompress_to_buffer(data, &mut contents).map_err(BlockError::Compression)?;
    if length != BLOCK_BYTES || *blake3::hash(&contents).as_bytes() != block.place.hash {
        return Err(BlockError::OtherContents);
    }
    Ok(Some(contents))
}

/// A checkpoint's entry and digest.
pub(crate) type Named = (Index, [u8; 32]);

/// A [`ReadableState`] with its devices as JSON text, which postcard can read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Readable {
    pub registers: Vec<(String, String)>,
    pub devices: Vec<(String, String)>,
    pub serial: Vec<Serial>,
    pub frames: Vec<Frame>,
}

impl From<ReadableState> for Readable {
    fn from(state: ReadableState) -> Readable {
        let devices = state.devices.into_iter().map(|(name, it)| (name, it.to_string()));
        Readable {
            registers: state.registers,
            devices: devices.collect(),
            serial: state.serial,
            frames: state.frames,
        }
    }
}

impl From<Readable> for ReadableState {
    fn from(sent: Readable) -> ReadableState {
        let device = |(name, text): (String, String)| (name, serde_json::from_str(&text).unwrap_or(text.into()));
        ReadableState {
            registers: sent.registers,
            devices: sent.devices.into_iter().map(device).collect(),
            serial: sent.serial,
            frames: sent.frames,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(description: Vec<u8>) -> Header {
        Header {
            index: Index(1),
            state: AGREED,
            uploader: NodeId(0),
            at_ns: 0,
            digest: [0; 32],
            description,
            blocks: 0,
            bytes: 0,
        }
    }

    #[test]
    fn a_description_of_very_many_flows_is_read_again() {
        let flows = vec![7; 100 << 20];
        let compressed = zstd::bulk::compress(&flows, 1).expect("memory");
        assert!(description(&header(compressed.clone())).expect("whole") == flows);
        let cut = compressed[..compressed.len() / 2].to_vec();
        let error = description(&header(cut)).expect_err("half of it is missing");
        assert!(matches!(error, DescriptionError::Broken(_)), "{error}");
        assert!(description(&header(vec![1, 2, 3])).is_err());
    }
}
