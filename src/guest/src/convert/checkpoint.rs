//! Reads a checkpoint of commit 9885944, and checks it against the digest that its nodes agreed on.

use machine::Definition;
use machine::StateError;
use machine::state::old::OldAssembly;
use quorate_protocol::log::Index;
use quorate_store::checkpoints::{contents, description};
use quorate_store::old::{Cursor, Named, OldStore};
use quorate_store::{StoredBlock, space_of};
use serde::Deserialize;

use super::ConvertError;
use super::entry::OldEntry;

/// Blocks read at once: some 4 MiB.
const BLOCKS_AT_ONCE: usize = 1024;

/// A checkpoint's description. The roll follows it.
#[derive(Deserialize)]
struct Description<'a> {
    applied: Index,
    chain: [u8; 32],
    machine: &'a [u8],
    translation: &'a [u8],
    gateway: Vec<&'a [u8]>,
    outputs: [u8; 32],
}

impl Description<'_> {
    /// The digest of the whole guest, as the old nodes voted on it.
    fn digest(&self, machine: &[u8; 32], cluster_state: &[u8]) -> [u8; 32] {
        let length = |length: usize| (length as u64).to_le_bytes();
        let mut hash = blake3::Hasher::new();
        hash.update(machine).update(blake3::hash(self.translation).as_bytes());
        hash.update(&length(self.gateway.len()));
        for frame in &self.gateway {
            hash.update(&length(frame.len())).update(frame);
        }
        hash.update(&self.outputs)
            .update(&length(cluster_state.len()))
            .update(cluster_state);
        hash.update(&self.chain).finalize().into()
    }
}

/// Gives each block of the checkpoint at `index` to `take`.
pub(super) async fn each_block(
    (store, machine): (&OldStore, &Named),
    index: Index,
    mut take: impl FnMut(&StoredBlock) -> Result<(), ConvertError>,
) -> Result<(), ConvertError> {
    let mut cursor = Cursor::new(index);
    while let Some(places) = store.places(machine, &mut cursor).await? {
        for places in places.chunks(BLOCKS_AT_ONCE) {
            store.blocks(machine, places).await?.iter().try_for_each(&mut take)?;
        }
    }
    Ok(())
}

/// The machine of the checkpoint at the entry `at`.
pub(super) async fn load(
    (store, machine): (&OldStore, &Named),
    definition: &Definition,
    at: &OldEntry,
) -> Result<OldAssembly, ConvertError> {
    let index = at.index;
    let damaged = |what: String| ConvertError::Checkpoint { index, what };
    let refused = |error| refusal(index, error);
    let header = store.header(machine, index).await?;
    let encoded = description(&header).map_err(|error| damaged(error.to_string()))?;
    let (described, cluster_state) = postcard::take_from_bytes::<Description<'_>>(&encoded)
        .map_err(|error| damaged(format!("its description: {error}")))?;
    if (described.applied, described.chain) != (index, at.chain) {
        return Err(damaged("it belongs to a different history than the log".into()));
    }
    let mut assembly = OldAssembly::new(definition, described.machine).map_err(refused)?;
    let put = |block: &StoredBlock| {
        let place = block.place;
        let damaged = |what: &str| damaged(format!("block {} of space {}: {what}", place.number, place.space));
        let known = space_of(place.space).zip(u64::try_from(place.number).ok());
        let (space, number) = known.ok_or_else(|| damaged("there is no such block"))?;
        let contents = contents(block).map_err(|what| damaged(&what.to_string()))?;
        assembly.put(space, number, contents.as_ref()).map_err(refused)
    };
    each_block((store, machine), index, put).await?;
    if described.digest(&assembly.digest(), cluster_state) != header.digest {
        return Err(damaged("it does not have the digest that the nodes agreed on".into()));
    }
    Ok(assembly)
}

/// What it means that the machine refuses a part of the checkpoint at `index`.
pub(super) fn refusal(index: Index, error: StateError) -> ConvertError {
    match error {
        StateError::OtherDefinition => ConvertError::OtherGuest,
        StateError::Definition(_) => ConvertError::Guest(error.into()),
        _ => ConvertError::Checkpoint {
            index,
            what: error.to_string(),
        },
    }
}
