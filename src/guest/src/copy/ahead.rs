//! Takes drafts in bounded memory.
//!
//! A draft copies at most [`COPIED_MAX`] pages of the guest's memory. If more have changed, they go into the copy's file.

use std::collections::BTreeMap;
use std::sync::Arc;

use machine::disk::{BLOCK_BYTES, Hold, Lent, Slot};
use machine::state::parts::{FrozenDisks, FrozenMemory, FrozenPage, Mark, Space};
use quorate_protocol::log::{Entry, Index, Row, StateDigest};
use quorate_store::Place;
use tracing::debug;

use super::{Flaw, LocalCopy, PagesInFile, Taken};
use crate::checkpoint::{self, Draft, Record};
use crate::state::Guest;

/// 4 MiB. So much is also written at a time.
const COPIED_MAX: usize = 1024;

/// The blocks and the digest of a draft, in this order. They come while the guest runs on.
pub trait Rest: Send {
    /// Adds the blocks of the disks. `None`: the guest is gone.
    fn add_disks(&mut self, draft: &mut Draft) -> Option<()>;

    /// Further pages of the memory.
    fn pages(&mut self) -> Option<Vec<FrozenPage>>;

    /// Gives up the remaining pages. `None`: the digest is not complete yet.
    fn digest(&mut self) -> Option<[u8; 32]>;
}

/// That of a guest in this process.
struct Views {
    disks: Option<FrozenDisks>,
    memory: FrozenMemory,
    digest: Box<dyn Fn() -> Option<StateDigest> + Send>,
}

impl Rest for Views {
    fn add_disks(&mut self, draft: &mut Draft) -> Option<()> {
        self.disks.take().map(|disks| draft.add(disks.blocks()))
    }

    fn pages(&mut self) -> Option<Vec<FrozenPage>> {
        self.memory.next()
    }

    fn digest(&mut self) -> Option<[u8; 32]> {
        self.memory.by_ref().for_each(drop);
        (self.digest)().map(|it| it.digest)
    }
}

/// A draft that lacks its blocks and its digest. Only this part stops the guest.
pub struct Begun {
    draft: Draft,
    rest: Box<dyn Rest>,
    row: Row,
    hold: Hold,
}

impl Begun {
    /// The draft of `guest` after `entry`; see [`Draft::take`]. An earlier one must be finished or dropped.
    pub fn new(
        copy: &LocalCopy,
        (guest, entry): (&mut Guest, &Entry),
        digest: impl Fn() -> Option<StateDigest> + Send + 'static,
        base: Option<(Index, &Mark)>,
        record: &mut Record,
    ) -> Begun {
        let (base, mark) = base.unzip();
        guest.machine_mut().spill_to(&copy.slots);
        let outline = Draft::outline(guest, base, record);
        let views = Views {
            disks: Some(guest.machine_mut().freeze_disks(mark)),
            memory: guest.machine_mut().freeze_memory(mark),
            digest: Box::new(digest),
        };
        Begun::with(copy, entry, outline, Box::new(views))
    }

    /// The same for a guest that has just frozen its blocks, and has all those of its disks in `copy`.
    #[must_use]
    pub fn with(copy: &LocalCopy, entry: &Entry, outline: Draft, rest: Box<dyn Rest>) -> Begun {
        Begun {
            draft: outline,
            rest,
            row: entry.to_row_again(),
            hold: copy.slots.hold(),
        }
    }
}

/// Pages of the guest's memory that are in the file already, because the last draft had all of them.
#[derive(Default)]
pub(crate) struct Ahead {
    written: Arc<PagesInFile>,
}

impl Ahead {
    /// Adds the blocks and the digest. After each write to the file, it asks whether it `goes_on`.
    /// While the digest is late, it asks whether it `waits`.
    pub(super) fn finish(
        &mut self,
        copy: &LocalCopy,
        begun: Begun,
        goes_on: impl Fn() -> bool,
        waits: impl Fn() -> bool,
    ) -> Option<Taken> {
        let Begun {
            mut draft,
            mut rest,
            row,
            hold,
        } = begun;
        rest.add_disks(&mut draft)?;
        if copy.base() != copy.checkpoint() {
            self.written = Arc::default(); // they may be what is damaged
        }
        let on_disks = on_disks(copy, &draft.lent);
        let (mut written, mut copied) = (PagesInFile::new(), Vec::new());
        let (mut flaw, free_bytes) = (None, copy.free_bytes());
        for page in std::iter::from_fn(|| rest.pages()).flatten() {
            flaw = flaw.or(page.is_damaged.then_some(Flaw::Damaged));
            let FrozenPage {
                number, hash, contents, ..
            } = page;
            let number = number.cast_signed();
            let earlier = self
                .written
                .get(&number)
                .filter(|it| it.0 == hash)
                .map(|it| Arc::clone(&it.1));
            match (
                contents,
                earlier.or_else(|| Some(Arc::new(on_disks.get(&hash)?.share()))),
            ) {
                (None, _) => draft.places.push(place(number, hash)),
                (_, Some(slot)) => drop(written.insert(number, (hash, slot))),
                (Some(bytes), None) => {
                    copied.push((place(number, hash), bytes));
                    if copied.len() == COPIED_MAX {
                        let Some(slots) = write(copy, free_bytes, &mut copied, &mut written) else {
                            (flaw, written, copied) = (Some(Flaw::Unwritten), PagesInFile::new(), Vec::new());
                            break;
                        };
                        goes_on().then_some(())?;
                        if copy.is_listed() {
                            copy.file.uncache(&slots); // no upload reads them
                        }
                    }
                }
            }
        }
        add_memory(&mut draft, copied, &written);
        draft.digest = wait_for_digest(&mut *rest, waits)?;
        let pages = Arc::new(written);
        // The next draft's hold keeps these slots. That pays only if most of them stay as they are.
        self.written = if draft.base.is_none() {
            Arc::clone(&pages)
        } else {
            Arc::default()
        };
        Some(Taken {
            snapshot: Arc::new(draft),
            row,
            pages,
            flaw,
            hold: Arc::new(hold),
        })
    }
}

fn wait_for_digest(rest: &mut dyn Rest, waits: impl Fn() -> bool) -> Option<[u8; 32]> {
    loop {
        match rest.digest() {
            None if waits() => {}
            digest => return digest,
        }
    }
}

/// The guest's page cache has what it has written to its disks.
fn on_disks<'a>(copy: &LocalCopy, blocks: &'a [(Place, Lent)]) -> BTreeMap<[u8; 32], &'a Lent> {
    let shared = blocks.iter().filter(|(_, lent)| lent.number_in(&copy.slots).is_some());
    shared.map(|(place, lent)| (place.hash, lent)).collect()
}

fn add_memory(draft: &mut Draft, copied: Vec<(Place, Box<[u8]>)>, written: &PagesInFile) {
    draft.contents.reserve_exact(copied.len() * BLOCK_BYTES);
    for (place, bytes) in copied {
        draft.places.push(place);
        draft.contents.extend_from_slice(&bytes);
    }
    draft.lent.extend(
        written
            .iter()
            .map(|(number, (hash, slot))| (place(*number, *hash), slot.lend())),
    );
}

fn place(number: i64, hash: [u8; 32]) -> Place {
    checkpoint::place(Space::Memory, number.cast_unsigned(), hash)
}

/// Returns their slots; `None`: they do not fit. So many bytes were free when the draft began.
fn write(
    copy: &LocalCopy,
    free_bytes: u64,
    pages: &mut Vec<(Place, Box<[u8]>)>,
    written: &mut PagesInFile,
) -> Option<Vec<u32>> {
    let blocks = Vec::from_iter(pages.iter().map(|(_, bytes)| &**bytes));
    let stored = copy
        .find_space(blocks.len(), free_bytes)
        .and_then(|()| copy.store(&blocks));
    let failed = |error: &std::io::Error| debug!(%error, "the guest's memory cannot be written into the node's copy");
    let slots = stored.inspect_err(failed).ok()?;
    let numbers = slots.iter().map(Slot::number).collect();
    copy.offer(pages.iter().map(|(place, _)| place.hash).zip(&slots));
    let slots = pages.drain(..).zip(slots);
    written.extend(slots.map(|((place, _), slot)| (place.number, (place.hash, Arc::new(slot)))));
    Some(numbers)
}
