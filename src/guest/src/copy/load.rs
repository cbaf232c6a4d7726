//! Loads a guest from the node's copy, after fetching from the database what that lacks.
//!
//! The contents of the disks are not read: their hashes in the index give the digest, and each is checked when the guest reads it. If
//! the digest is another one, all contents are checked and the damaged ones fetched; if that does not help, everything is.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use machine::Definition;
use machine::disk::{BLOCK_BYTES, Slot};
use machine::state::parts::{REMOVED_BLOCK, REMOVED_CONTENTS, Space, ZERO_BLOCK};
use quorate_protocol::log::{Index, Log, LogError};
use quorate_store::checkpoints::unpack;
use quorate_store::copies::Listing;
use quorate_store::transfer::{At, Picked, Whole};
use quorate_store::{Changes, Place, space_of};
use tracing::{info, warn};

use super::builder::{Assembling, Builder, Plan};
use super::directory::{Head, Partial};
use super::fetching::{Fetched, Fetching, Wanted};
use super::history::History;
use super::index::Runs;
use super::{Directory, LocalCopy};
use crate::checkpoint::load::{described, in_log, newest_by, newest_vouched};
use crate::checkpoint::{Built, LoadError, Loaded, Trust};
use crate::state::{Guest, GuestError, NetworkConfig};

const CHANGES_AT_ONCE: u32 = 8192;
/// So many checkpoints that no host sends are skipped.
const UNSENT_MAX: usize = 4;

/// Where a guest comes from.
pub struct Loader<'a, S, B> {
    /// Where it is put together.
    pub builder: B,
    /// The node's.
    pub directory: &'a Directory,
    /// The machine's.
    pub store: &'a S,
    /// As the settings have it.
    pub definition: &'a Definition,
    /// The same.
    pub networks: &'a [NetworkConfig],
    /// Whose votes make a checkpoint of the database count.
    pub trust: Trust<'a>,
}

/// A guest, and the copy that its disks are in.
pub type WithCopy<G = Guest> = (Loaded<G>, Arc<LocalCopy>);

/// What was fetched of a checkpoint that the store has removed meanwhile. The next one has most of it, so a slow host still catches up.
type Begun = Option<Fetched>;

impl<S: Changes + Log, G: Built, B: Builder<Guest = G>> Loader<'_, S, B> {
    /// The guest at the newest checkpoint, be it the copy's or the database's; see [`load::newest`](crate::checkpoint::load::newest).
    ///
    /// # Errors
    /// See [`LoadError`].
    pub async fn newest(&self) -> Result<Option<WithCopy<G>>, LoadError> {
        let (head, mut begun) = (self.directory.head(), None);
        if let Some(head) = &head
            && is_newest(self.store, self.trust, head).await?
            && let Some(loaded) = self.own(head).await?
        {
            return Ok(Some(loaded));
        }
        // The hosts that have a checkpoint may be unable to send it. The log also leads on from an earlier one.
        let mut unsent = Vec::new();
        let load = async |index| match (self.listed(head.as_ref(), index, &mut begun).await, &head) {
            (Err(LoadError::Log(LogError::Unavailable(what))), Some(head))
                if unsent.len() < UNSENT_MAX && self.directory.partial().is_none() =>
            {
                begun = None;
                unsent.push(what.clone());
                let is_usable = unsent.len() == 1 && is_in_log(self.store, head).await?;
                let own = if is_usable { self.own(head).await? } else { None };
                own.ok_or(LoadError::Damaged { index, what })
            }
            (loaded, _) => loaded,
        };
        let loaded = newest_by(self.store, None, Some(self.trust), load).await;
        loaded.map_err(|error| {
            unsent
                .into_iter()
                .next()
                .map_or(error, |why| LogError::Unavailable(why).into())
        })
    }

    async fn own(&self, head: &Head) -> Result<Option<WithCopy<G>>, LoadError> {
        let (index, digest, packed) = (head.index(), head.digest, head.description.clone());
        self.by_copy(head, &Wanted { index, digest, packed }, &mut None).await
    }

    /// The store's checkpoint at `index`.
    async fn listed(&self, head: Option<&Head>, index: Index, begun: &mut Begun) -> Result<WithCopy<G>, LoadError> {
        let wanted = self.wanted(index).await?;
        if let Some(head) = head.filter(|head| head.index() < index)
            && let Some(loaded) = self.by_copy(head, &wanted, begun).await?
        {
            return Ok(loaded);
        }
        if let Some(loaded) = self.by_partial(&wanted, begun).await? {
            return Ok(loaded);
        }
        self.checked(self.fetch_all(&wanted, true).await?, &wanted).await
    }

    /// The guest at the database's newest checkpoint, which another version may have stored, in new files beside those of a running
    /// node; and whether this version computes the same digest of it.
    ///
    /// # Errors
    /// See [`LoadError`].
    pub async fn of_any_version(&self) -> Result<Option<(WithCopy<G>, bool)>, LoadError> {
        let Some(index) = newest_vouched(self.store, self.trust).await? else {
            return Ok(None);
        };
        let wanted = self.wanted(index).await?;
        let fetched = self.fetch_all(&wanted, false).await?;
        if self.store.header(index).await?.is_none() {
            return Err(wanted.damaged("it was removed while it was being loaded"));
        }
        let mut guest = self.assemble(&fetched, &wanted, true)?;
        let is_same = guest.current_digest().digest == wanted.digest;
        Ok(Some(((in_log(self.store, guest, index).await?, fetched.copy), is_same)))
    }

    pub(super) async fn wanted(&self, index: Index) -> Result<Wanted, LoadError> {
        let (header, _) = described(self.store, index).await?;
        let (digest, packed) = (header.digest, header.description);
        Ok(Wanted { index, digest, packed })
    }

    /// `None`: the copy is of no use.
    pub(super) async fn by_copy(
        &self,
        head: &Head,
        wanted: &Wanted,
        begun: &mut Begun,
    ) -> Result<Option<WithCopy<G>>, LoadError> {
        for reads_all in [false, true] {
            let loaded = async {
                let to = self
                    .fetch_changes((&head.listing(), head.index(), u64::MAX), (wanted, reads_all), begun)
                    .await?;
                self.checked(to.finish()?, wanted).await
            };
            match loaded.await {
                Err(error) if head.index() < wanted.index && !self.is_listed(wanted).await? => return Err(error),
                Err(error @ LoadError::Damaged { .. }) if !reads_all => {
                    warn!(%error, "verifying the node's whole copy")
                }
                Err(LoadError::Guest { index, error })
                    if error.lacks_memory() || matches!(error, GuestError::DeviceConfig(_)) =>
                {
                    return Err(LoadError::Guest { index, error });
                }
                Err(error @ (LoadError::Damaged { .. } | LoadError::Guest { .. })) => {
                    warn!(%error, "the node's copy is not used: fetching the whole checkpoint");
                    break;
                }
                // A damaged index names blocks that no host has.
                Err(LoadError::Log(_)) if reads_all && !self.directory.has_sound_index(head) => break,
                loaded => return loaded.map(Some),
            }
        }
        Ok(None)
    }

    /// Goes on where an earlier fetch has stopped. `None`: there is none, or it is of no use.
    async fn by_partial(&self, wanted: &Wanted, begun: &mut Begun) -> Result<Option<WithCopy<G>>, LoadError> {
        let Some(Partial { listing, index, last }) = self.directory.partial().filter(|it| it.index <= wanted.index)
        else {
            return Ok(None);
        };
        let loaded = async {
            let (space, number, hash) = (last.0, last.1, ZERO_BLOCK);
            let end = wanted.key(&Place { space, number, hash })?;
            let to = self
                .fetch_changes((&listing, index, end), (wanted, false), begun)
                .await?;
            self.checked(self.fetch_rest(to, Some(last), true).await?, wanted).await
        };
        match loaded.await {
            Err(error @ (LoadError::Damaged { .. } | LoadError::Guest { .. })) if self.is_listed(wanted).await? => {
                warn!(%error, "what was fetched before is not used");
                self.directory.forget_partial().map_err(LoadError::Copy).map(|()| None)
            }
            loaded => loaded.map(Some),
        }
    }

    /// A store answers with no blocks once it has removed their checkpoint.
    async fn is_listed(&self, wanted: &Wanted) -> Result<bool, LoadError> {
        Ok(self.store.agreed().await?.iter().any(|it| it.index == wanted.index))
    }

    /// The guest, if it has the digest that the nodes voted for.
    async fn checked(&self, fetched: Fetched, wanted: &Wanted) -> Result<WithCopy<G>, LoadError> {
        let begun = Instant::now();
        let mut guest = self.assemble(&fetched, wanted, false)?;
        let found = guest.current_digest();
        if (found.index, found.digest) != (wanted.index, wanted.digest) {
            let (found, expected) = (hex::encode(found.digest), hex::encode(wanted.digest));
            return Err(wanted.damaged(format!("its digest is {found}, but {expected} was stored with it")));
        }
        let loaded = in_log(self.store, guest, wanted.index).await?;
        let (entry, ms) = (wanted.index.0, begun.elapsed().as_millis());
        info!(entry, fetched = fetched.count, ms, "checkpoint loaded");
        let Fetched { copy, mut runs, .. } = fetched;
        if !runs.has_sums() {
            runs = self
                .directory
                .create_run(&copy.id)
                .and_then(|to| runs.rewritten(to))
                .map_err(LoadError::Copy)?;
            copy.state().runs = runs.clone();
        }
        let row = loaded.start.end.to_row_again();
        let head = Head::new(&copy.id, &runs, wanted.digest, wanted.packed.clone(), row);
        copy.state().fetched = Some(head);
        Ok((loaded, copy))
    }

    /// All blocks, into new files. If it `is_resumable`, the directory names what it has so far.
    async fn fetch_all(&self, wanted: &Wanted, is_resumable: bool) -> Result<Fetched, LoadError> {
        self.store.blocks(wanted.index, None, 1).await?; // or each attempt of a node that waits would leave a file
        let copy = LocalCopy::empty(self.directory).map_err(LoadError::Copy)?;
        self.directory.remove_unused(&copy.id, &[]); // what attempts that failed have left
        let to = Fetching::new(copy, wanted, Runs::default(), BTreeSet::new());
        self.fetch_rest(to, None, is_resumable).await
    }

    /// The blocks `after` this one.
    async fn fetch_rest(
        &self,
        mut to: Fetching<'_>,
        after: Option<(i64, i64)>,
        is_resumable: bool,
    ) -> Result<Fetched, LoadError> {
        let (store, index) = (self.store, to.wanted.index);
        to.take(Whole { store, index, after }, is_resumable).await?;
        to.finish()
    }

    /// The blocks up to the key `end` that have changed since the checkpoint of `listing`; and, if it `reads_all`, those that are damaged.
    async fn fetch_changes<'w>(
        &self,
        (listing, since, end): (&Listing, Index, u64),
        (wanted, reads_all): (&'w Wanted, bool),
        begun: &mut Begun,
    ) -> Result<Fetching<'w>, LoadError> {
        let unreadable = |error: io::Error| wanted.damaged(format!("the node's copy: {error}"));
        let Fetched {
            copy,
            runs,
            mut replaced,
            ..
        } = match begun.take().filter(|it| it.copy.id == listing.id) {
            Some(begun) => begun,
            None => reopen(self.directory, listing, reads_all).map_err(unreadable)?,
        };
        let mut lacking = self.changes((&runs, since, end), wanted).await?;
        let mut records = runs.from(0).map_err(unreadable)?;
        while let Some(record) = records.next().filter(|_| reads_all || !lacking.is_empty()) {
            let record = record.map_err(unreadable)?;
            let place = lacking.remove(&record.key()).unwrap_or(record.place);
            let is_damaged = || reads_all && record.is_filled() && super::read(&copy.file, &record).is_none();
            if place != record.place || is_damaged() {
                lacking.insert(record.key(), place);
                replaced.extend(record.is_filled().then_some(record.slot));
            }
        }
        let mut to = Fetching::new(copy, wanted, runs, replaced);
        let taken = to
            .take(Picked(At(self.store, wanted.index), lacking.into_values()), false)
            .await;
        if since < wanted.index && !self.is_listed(wanted).await? {
            *begun = Some(to.finish()?);
            return Err(wanted.damaged("it was removed while it was being loaded"));
        }
        taken?;
        Ok(to)
    }

    /// What the blocks up to the key `end` hold at the `wanted` checkpoint that have changed after `since`, which has these `runs`.
    async fn changes(
        &self,
        (runs, since, end): (&Runs, Index, u64),
        wanted: &Wanted,
    ) -> Result<BTreeMap<u64, Place>, LoadError> {
        let (mut after, mut changes) = ((since, i64::MAX, i64::MAX), BTreeMap::new());
        if since == wanted.index {
            return Ok(changes);
        }
        loop {
            let page = self.store.changes(after, wanted.index, CHANGES_AT_ONCE).await?;
            let Some((index, last)) = page.last() else { break };
            after = (*index, last.space, last.number);
            let keys = page
                .iter()
                .map(|(_, place)| wanted.key(place))
                .collect::<Result<Vec<_>, _>>()?;
            // A host that has given `since` up names all blocks, in their order. Most are the same, and would only take memory.
            let own = match *index == since.next() && keys.is_sorted() {
                true => runs
                    .find(&keys)
                    .map_err(|error| wanted.damaged(format!("the node's copy: {error}")))?,
                false => vec![None; keys.len()],
            };
            for ((key, (_, place)), own) in keys.into_iter().zip(page).zip(own) {
                if key <= end && own.is_none_or(|own| own.place != place) {
                    changes.insert(key, place);
                }
            }
        }
        Ok(changes)
    }

    fn assemble(&self, fetched: &Fetched, wanted: &Wanted, is_of_any_version: bool) -> Result<G, LoadError> {
        let (index, copy) = (wanted.index, &fetched.copy);
        let of_guest = |error: GuestError| LoadError::Guest { index, error };
        let unreadable = |error: io::Error| wanted.damaged(format!("the node's copy: {error}"));
        let description = unpack(&wanted.packed).map_err(|error| wanted.damaged(error))?;
        let plan = Plan {
            definition: self.definition,
            networks: self.networks,
            description: &description,
            is_of_any_version,
        };
        let (mut assembly, mut own) = (self.builder.begin(copy, plan).map_err(of_guest)?, Vec::new());
        // Pages of memory come first. Each may share its slot with other pages, and with one block of a disk.
        let (mut contents, mut pages) = ([0; BLOCK_BYTES], BTreeMap::<u32, Arc<Slot>>::new());
        let mut replaced = fetched.replaced.clone();
        for record in fetched.runs.from(0).map_err(unreadable)? {
            let record = record.map_err(unreadable)?;
            let (number, hash) = (record.place.number.cast_unsigned(), record.place.hash);
            if record.is_filled() {
                replaced.remove(&record.slot);
            }
            let page = pages.get(&record.slot);
            let owner = || page.map_or_else(|| copy.slots.adopt(record.slot), |page| page.share());
            let put = match space_of(record.place.space) {
                None => return Err(wanted.damaged("a block in the node's copy names an unknown memory or disk")),
                Some(space) if hash == REMOVED_BLOCK => assembly.put(space, number, Some(&REMOVED_CONTENTS)),
                Some(space) if !record.is_filled() => assembly.put(space, number, None),
                Some(Space::Disk(disk)) if assembly.adopts(disk) => assembly.adopt(disk, number, hash, owner()),
                Some(space) => {
                    copy.file.load(record.slot, &mut contents).map_err(unreadable)?;
                    let owner = Arc::new(owner());
                    pages.insert(record.slot, Arc::clone(&owner));
                    own.push((record.key(), owner));
                    assembly.put(space, number, Some(&contents))
                }
            };
            put.map_err(of_guest)?;
        }
        let mut state = copy.state();
        (state.runs, state.own) = (fetched.runs.clone(), own.into_iter().collect());
        state.hold = Some(Arc::new(copy.slots.hold()));
        state.history.inherit(replaced);
        copy.index.store(index.0, Ordering::Release);
        assembly.finish().map_err(of_guest)
    }
}

/// Whether the copy's checkpoint belongs to the database's log, which has no later one.
async fn is_newest(store: &(impl Changes + Log), trust: Trust<'_>, head: &Head) -> Result<bool, LoadError> {
    Ok(is_in_log(store, head).await? && newest_vouched(store, trust).await? <= Some(head.index()))
}

async fn is_in_log(store: &impl Log, head: &Head) -> Result<bool, LogError> {
    let rows = store.tail(head.index(), 1).await?;
    Ok(rows
        .first()
        .zip(head.entry())
        .is_some_and(|(row, own)| row.id == own.id))
}

/// The description with which [`Loader::newest`] would begin, if it can be read. Nothing has confirmed it yet.
///
/// # Errors
/// The database cannot be read.
pub async fn newest_description(
    directory: &Directory,
    store: &(impl Changes + Log),
    trust: Trust<'_>,
) -> Result<Option<Vec<u8>>, LoadError> {
    if let Some(head) = directory.head()
        && is_newest(store, trust, &head).await?
    {
        return Ok(unpack(&head.description).ok());
    }
    let Some(index) = newest_vouched(store, trust).await? else {
        return Ok(None);
    };
    match described(store, index).await {
        Err(error @ LoadError::Log(_)) => Err(error),
        found => Ok(found.ok().map(|(_, description)| description)),
    }
}

/// Opens the files of `listing`. If it `is_suspect`, the file of blocks may be short, and only the digest judges the index.
pub(super) fn reopen(directory: &Directory, listing: &Listing, is_suspect: bool) -> io::Result<Fetched> {
    let ((file, blocks), runs) = (
        directory.open_blocks(&listing.id)?,
        if is_suspect {
            directory.runs_without_sums(&listing.runs)
        } else {
            directory.checkpoints().runs(&listing.runs)
        }?,
    );
    // A file has few free slots, so a number far beyond them is damage in the index.
    let beyond = match is_suspect {
        true => blocks + 4 * runs.from(0)?.count() as u64,
        false => blocks,
    };
    let (mut used, mut on_disks) = (Vec::new(), Vec::new());
    for record in runs.from(0)? {
        let record = record?;
        let slot = record.slot as usize;
        if !record.is_filled() {
            continue;
        }
        if slot as u64 >= beyond || on_disks.get(slot) == Some(&true) {
            return Err(io::Error::other("its index names a block that the file does not have"));
        }
        used.resize(used.len().max(slot + 1), false);
        on_disks.resize(used.len(), false);
        (used[slot], on_disks[slot]) = (true, record.place.space >= 0);
        file.expect(record.slot, record.sum);
    }
    let history = History::open(directory, (&listing.id, blocks), &runs, &mut used);
    used.resize(used.len().max(blocks as usize), false); // so that the space of the last ones is given back
    let copy = LocalCopy::over(directory, listing.id.clone(), file, &used);
    copy.state().history = history;
    Ok(Fetched {
        copy,
        runs,
        count: 0,
        replaced: BTreeSet::new(),
    })
}
