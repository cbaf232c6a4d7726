//! Loads a guest from its checkpoint. Each block is checked against its hash, and the whole state against its digest.

use std::collections::BTreeMap;
use std::time::Instant;

use machine::Definition;
use quorate_protocol::log::{CodecError, Entry, Index, Log, LogError, Version};
use quorate_protocol::replica::Start;
use quorate_protocol::replica::cluster_state::ClusterState;
use quorate_store::checkpoints::{AtHand, Header, Place, Store, description, space_of};
use quorate_store::transfer::{Page, Pages, Source, Stopped, Whole, transfer};
use tracing::{info, warn};

use super::Built;
use super::vouch::{Trust, is_vouched};
use crate::state::{Guest, GuestAssembly, GuestError, NetworkConfig};

/// Blocks between two words about the progress.
const SAY_EVERY: u64 = 16 * 1024;

/// A guest at a checkpoint, and the position from which its node follows the log.
pub struct Loaded<G = Guest> {
    /// The guest.
    pub guest: G,
    /// The checkpoint's entry, and the roll there.
    pub start: Start,
}

/// Why a checkpoint cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The database.
    #[error(transparent)]
    Log(#[from] LogError),
    /// What it holds does not make a guest of these settings.
    #[error("the checkpoint at entry {}: {error}", index.0)]
    Guest {
        /// Which.
        index: Index,
        /// Why.
        error: GuestError,
    },
    /// Something is missing, or not what was stored.
    #[error("the checkpoint at entry {} is damaged: {what}", index.0)]
    Damaged {
        /// Which.
        index: Index,
        /// What is wrong.
        what: String,
    },
    /// The node's own copy cannot be written.
    #[error("the node's copy of the machine cannot be written: {0}")]
    Copy(#[source] std::io::Error),
}

/// The guest at the newest agreed checkpoint at or before `until`, if there is one. A damaged checkpoint is skipped with a
/// warning, and an older one is used. But if a checkpoint was removed while it was read, no older one is used: the other
/// nodes have moved on, so newer ones exist.
///
/// With `trust`, a checkpoint counts only if the log shows that nodes had this state (`vouch.rs`).
///
/// # Errors
/// The database cannot be read; or there are checkpoints, and none can be loaded.
pub async fn newest<S: Store + Log>(
    store: &S,
    definition: &Definition,
    networks: &[NetworkConfig],
    until: Option<Index>,
    trust: Option<Trust<'_>>,
) -> Result<Option<Loaded>, LoadError> {
    newest_by(store, until, trust, async |index| {
        at(store, definition, networks, index).await
    })
    .await
}

/// The same, with another way to `load` the checkpoint at an index.
pub(crate) async fn newest_by<S: Store + Log, T>(
    store: &S,
    until: Option<Index>,
    trust: Option<Trust<'_>>,
    mut load: impl AsyncFnMut(Index) -> Result<T, LoadError>,
) -> Result<Option<T>, LoadError> {
    let wanted = |header: &Header| until.is_none_or(|until| header.index <= until);
    let mut damaged = BTreeMap::new();
    loop {
        let mut headers = at_hand(store).await?;
        headers.retain(|header| wanted(header) && !damaged.contains_key(&header.index));
        let Some(index) = choose(store, &headers, trust, &mut damaged).await? else {
            // What is said is what is wrong with the newest.
            return damaged.pop_last().map_or(Ok(None), |(_, error)| Err(error));
        };
        match load(index).await {
            Ok(loaded) => return Ok(Some(loaded)),
            Err(error @ (LoadError::Log(_) | LoadError::Copy(_))) => return Err(error),
            Err(LoadError::Guest { error, .. }) if error.lacks_memory() || is_of_settings(&error, &damaged) => {
                return Err(LoadError::Guest { index, error });
            }
            Err(error) => {
                if store.agreed().await?.iter().any(|header| header.index == index) {
                    warn!(%error, "trying an older checkpoint");
                    damaged.insert(index, error);
                } else {
                    info!(
                        entry = index.0,
                        "a checkpoint was removed while it was being loaded: retrying"
                    );
                }
            }
        }
    }
}

/// See [`AtHand::Gap`].
pub(crate) const GAP: &str =
    "only hosts that do not answer have the newest checkpoint, or the log since that of this host";

/// The agreed checkpoints from which this host can reach the end of the log.
async fn at_hand(store: &impl Store) -> Result<Vec<Header>, LogError> {
    let (at_hand, mut headers) = (store.at_hand().await?, store.agreed().await?);
    match at_hand {
        AtHand::Newest => {}
        AtHand::Own(index) => headers.retain(|header| header.index <= index),
        AtHand::Gap => return Err(LogError::Unavailable(GAP.to_owned())),
    }
    Ok(headers)
}

/// Whether the settings are at fault, and no damage: a newer checkpoint has already asked for something that they lack.
fn is_of_settings(error: &GuestError, newer: &BTreeMap<Index, LoadError>) -> bool {
    let lacks = |error: &GuestError| matches!(error, GuestError::DeviceConfig(_));
    let mut newer = newer.values();
    lacks(error) && newer.any(|other| matches!(other, LoadError::Guest { error, .. } if lacks(error)))
}

/// The newest checkpoint that the nodes vouch for.
pub async fn newest_vouched<S: Store + Log>(store: &S, trust: Trust<'_>) -> Result<Option<Index>, LogError> {
    choose(store, &at_hand(store).await?, Some(trust), &mut BTreeMap::new()).await
}

/// The version that goes on from the newest checkpoint, which this program may be unable to load. `None`: there is none, or it
/// does not say.
///
/// # Errors
/// The database cannot be read.
pub async fn version<S: Store + Log>(store: &S, trust: Trust<'_>) -> Result<Option<Version>, LogError> {
    let Some(index) = newest_vouched(store, trust).await? else {
        return Ok(None);
    };
    match described(store, index).await {
        Ok((_, description)) => Ok(Guest::version_in(&description).unwrap_or_default()),
        Err(LoadError::Log(error)) => Err(error),
        Err(_) => Ok(None),
    }
}

/// The guest at the newest checkpoint, which another version may have stored, and whether this one computes the same digest of it.
///
/// # Errors
/// See [`LoadError`].
pub async fn of_any_version<S: Store + Log>(
    store: &S,
    definition: &Definition,
    networks: &[NetworkConfig],
    trust: Trust<'_>,
) -> Result<Option<(Loaded, bool)>, LoadError> {
    let Some(index) = newest_vouched(store, trust).await? else {
        return Ok(None);
    };
    let begin = |description: &[u8]| GuestAssembly::of_any_version(definition, networks, description);
    let (mut guest, header, _) = assemble(store, begin, index).await?;
    if store.header(index).await?.is_none() {
        let what = "it was removed while it was being loaded".into();
        return Err(LoadError::Damaged { index, what });
    }
    let is_same = guest.current_digest().digest == header.digest;
    Ok(Some((in_log(store, guest, index).await?, is_same)))
}

/// The newest of `headers` that counts. Those that the nodes do not vouch for are added to `damaged`.
async fn choose(
    log: &impl Log,
    headers: &[Header],
    trust: Option<Trust<'_>>,
    damaged: &mut BTreeMap<Index, LoadError>,
) -> Result<Option<Index>, LogError> {
    let Some(trust) = trust else {
        return Ok(headers.last().map(|header| header.index));
    };
    for Header { index, digest, .. } in headers.iter().rev() {
        if is_vouched(log, trust, *index, *digest).await? {
            return Ok(Some(*index));
        }
        let what = "the votes of the nodes with the keys in cluster.toml do not confirm it. If keys were replaced, list the old \
                    ones, too. If this node is new, set invited_by to the node that invited it. If the database has lost \
                    entries, see docs/how-to/recovery.md. Otherwise somebody else has stored this checkpoint";
        let (index, what) = (*index, what.to_owned());
        let error = LoadError::Damaged { index, what };
        warn!(%error, "skipping a checkpoint");
        damaged.insert(index, error);
    }
    Ok(None)
}

/// The guest at the checkpoint at `index`.
///
/// # Errors
/// See [`LoadError`].
pub async fn at<S: Store + Log>(
    store: &S,
    definition: &Definition,
    networks: &[NetworkConfig],
    index: Index,
) -> Result<Loaded, LoadError> {
    in_log(store, guest(store, definition, networks, index).await?, index).await
}

/// `guest` with its entry, which is at `index`.
pub(crate) async fn in_log<G: Built>(store: &impl Log, guest: G, index: Index) -> Result<Loaded<G>, LoadError> {
    let damaged = |what: String| LoadError::Damaged { index, what };
    let end = entry(store, index).await?.map_err(|error| damaged(error.to_string()))?;
    let end = end.ok_or_else(|| damaged("the log does not have its entry any more".into()))?;
    if end.chain.0 != guest.chain() {
        return Err(damaged("it belongs to a different history than the log".into()));
    }
    let cluster_state = guest.cluster_state().clone();
    Ok(Loaded {
        guest,
        start: Start {
            end,
            roll: cluster_state,
        },
    })
}

/// The roll at the checkpoint at `index`.
///
/// # Errors
/// See [`LoadError`].
pub async fn cluster_state(store: &impl Store, index: Index) -> Result<ClusterState, LoadError> {
    let (_, description) = described(store, index).await?;
    Guest::cluster_state_in(&description).map_err(|error| LoadError::Guest { index, error })
}

/// The header and the description of the checkpoint at `index`.
///
/// # Errors
/// The checkpoint is missing or damaged, or the database is away.
pub async fn described(store: &impl Store, index: Index) -> Result<(Header, Vec<u8>), LoadError> {
    let damaged = |what: String| LoadError::Damaged { index, what };
    let header = store.header(index).await?;
    let header = header.ok_or_else(|| damaged("there is no such checkpoint".into()))?;
    let description = description(&header).map_err(|error| damaged(error.to_string()))?;
    Ok((header, description))
}

/// The guest at the checkpoint at `index`, whether the checkpoint is agreed or not.
///
/// # Errors
/// See [`LoadError`].
pub async fn guest(
    store: &impl Store,
    definition: &Definition,
    networks: &[NetworkConfig],
    index: Index,
) -> Result<Guest, LoadError> {
    let damaged = |what: String| LoadError::Damaged { index, what };
    let begun = Instant::now();
    let begin = |description: &[u8]| GuestAssembly::new(definition, networks, description);
    let (mut guest, header, count) = assemble(store, begin, index).await?;
    let digest = guest.current_digest();
    if (digest.index, digest.digest) != (index, header.digest) {
        let (found, expected) = (hex::encode(digest.digest), hex::encode(header.digest));
        return Err(damaged(format!(
            "its digest is {found}, but {expected} was stored with it"
        )));
    }
    let ms = begun.elapsed().as_millis();
    info!(entry = index.0, blocks = count, ms, "checkpoint loaded");
    Ok(guest)
}

/// Reads the checkpoint at `index` into what `begin` makes of its description. Returns the guest, the checkpoint's
/// header and the number of its blocks.
async fn assemble(
    store: &impl Store,
    begin: impl FnOnce(&[u8]) -> Result<GuestAssembly, GuestError>,
    index: Index,
) -> Result<(Guest, Header, u64), LoadError> {
    let (header, description) = described(store, index).await?;
    let mut assembly = begin(&description).map_err(|error| LoadError::Guest { index, error })?;
    let mut count = 0_u64;
    let take = |page: Page| {
        page.into_iter().try_for_each(|(place, contents)| {
            count += 1;
            if count.is_multiple_of(SAY_EVERY) {
                info!(entry = index.0, blocks = count, "loading the checkpoint");
            }
            put(&mut assembly, (place, contents), index)
        })
    };
    take_all(Whole::new(store, index), index, take).await?;
    let guest = assembly.finish();
    Ok((guest.map_err(|error| LoadError::Guest { index, error })?, header, count))
}

async fn entry(log: &impl Log, index: Index) -> Result<Result<Option<Entry>, CodecError>, LogError> {
    let rows = log.tail(index, 1).await?;
    Ok(rows.first().map(Entry::decode).transpose())
}

/// Gives the blocks of `source`, which are those of the checkpoint at `index`, to `take`.
pub(crate) async fn take_all(
    source: impl Source<Error = LogError>,
    index: Index,
    take: impl FnMut(Page) -> Result<(), LoadError>,
) -> Result<(), LoadError> {
    match transfer(source, &mut Pages::new(take)).await {
        Err(Stopped::Source(error)) => Err(error.into()),
        Err(Stopped::Damaged(what)) => Err(LoadError::Damaged { index, what }),
        Err(Stopped::Target(error)) => Err(error),
        Ok(()) | Err(Stopped::Contended) => Ok(()),
    }
}

/// Puts a block where it belongs.
pub(crate) fn put(
    assembly: &mut GuestAssembly,
    (place, bytes): (Place, Option<Vec<u8>>),
    index: Index,
) -> Result<(), LoadError> {
    let damaged = |what: &str| LoadError::Damaged {
        index,
        what: format!("block {} of space {}: {what}", place.number, place.space),
    };
    let space = space_of(place.space).ok_or_else(|| damaged("there is no such memory or disk"))?;
    let number = u64::try_from(place.number).map_err(|_| damaged("there is no such block"))?;
    assembly
        .put(space, number, bytes.as_ref().and_then(|it| it.first_chunk()))
        .map_err(|error| LoadError::Guest { index, error })
}
