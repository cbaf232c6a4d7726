//! Takes an executor's drafts into the node's copy, and has the copy keep those that the nodes confirm.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};

use machine::state::parts::FrozenPage;
use quorate_guest::checkpoint::Draft;
use quorate_guest::copy::drafter::{Begun, Drafter, Progress, Rest, Wait};
use quorate_guest::copy::lending::Lending;
use quorate_guest::copy::{Keeping, Taken};
use quorate_protocol::log::{Entry, Index};
use quorate_protocol::replica::cluster_state::ClusterState;
use quorate_store::copies::index::{has_contents, is_possible};

use super::launch::misbehaves;
use crate::node::executor::blocks::take_contents;
use crate::node::executor::frames::{Frames, UNTRUSTED_BYTES_MAX, invalid};
use crate::node::executor::messages::{Block, CopyState, DraftPart, Held};

pub(super) struct Drafts {
    lending: Arc<Lending>,
    drafter: Drafter,
    parts: Arc<Mutex<Frames>>,
    /// The way to the copy's thread.
    pub keeping: Keeping,
    /// The entry of its draft, and the digest that the nodes have confirmed there.
    drafted: Option<(Index, Option<[u8; 32]>)>,
    /// The newest draft, until the nodes confirm it.
    taken: Option<Taken>,
    /// It is for this node to store.
    uploads: bool,
}

impl Drafts {
    /// The parts of drafts come from `socket`.
    pub(super) fn start(lending: Arc<Lending>, socket: UnixStream, keeping: Keeping) -> Drafts {
        Drafts {
            drafter: Drafter::start(Arc::clone(lending.copy())),
            lending,
            parts: Arc::new(Mutex::new(Frames::new(socket, UNTRUSTED_BYTES_MAX))),
            keeping,
            drafted: None,
            taken: None,
            uploads: false,
        }
    }

    pub(super) fn progress(&self) -> Arc<Progress> {
        self.drafter.progress()
    }

    /// The executor has frozen its guest after `entry`.
    pub(super) fn begin(&mut self, entry: &Entry, outline: Draft, uploads: bool) -> io::Result<()> {
        if self.drafter.is_busy() {
            return Err(invalid("two drafts at once"));
        }
        self.lending.loans().freeze();
        let rest = Parts {
            parts: Arc::clone(&self.parts),
            lending: Arc::clone(&self.lending),
        };
        (self.drafted, self.taken, self.uploads) = (Some((entry.index, None)), None, uploads);
        let begun = Begun::with(self.lending.copy(), entry, outline, Box::new(rest));
        self.drafter.finish(begun, uploads);
        Ok(())
    }

    /// Passes a finished draft on to the copy's thread: at once, and again when `cluster_state` has confirmed it.
    pub(super) fn collect(&mut self, mut wait: Wait, cluster_state: &ClusterState) -> CopyState {
        if let (Some((index, confirmed @ None)), Some((sealed, digest))) = (&mut self.drafted, cluster_state.sealed())
            && sealed == *index
            && cluster_state.stored() == Some(sealed)
        {
            *confirmed = Some(digest);
            wait = if wait == Wait::Never { Wait::Briefly } else { wait };
        }
        if let Some(taken) = self.drafter.collect(wait) {
            self.taken = Some(taken);
            self.prepare();
        }
        let confirmed = self.drafted.and_then(|(_, digest)| digest);
        if let Some(taken) = self.taken.take_if(|taken| confirmed == Some(taken.snapshot.digest)) {
            self.keeping.keep(taken);
        }
        CopyState {
            base: self.lending.copy().base(),
            is_busy: self.drafter.is_busy(),
        }
    }

    /// See [`Keeping::prepare`].
    pub(super) fn prepare(&self) {
        self.taken.iter().for_each(|taken| self.keeping.prepare(taken));
    }

    /// The draft that this node was storing when its last main loop ended.
    pub(super) fn unfinished(&self) -> Option<Arc<Draft>> {
        let taken = self.taken.as_ref().filter(|_| self.uploads)?;
        Some(Arc::clone(&taken.snapshot))
    }
}

/// Adds `blocks` to `draft`. The executor has borrowed their slots from `lending`.
pub(super) fn add(draft: &mut Draft, (blocks, mut tail): (&[Block], &[u8]), lending: &Lending) -> io::Result<()> {
    for &Block { place, held } in blocks {
        if !is_possible(&place) || has_contents(&place) == matches!(held, Held::Nowhere) {
            return Err(invalid("an impossible block"));
        }
        match held {
            Held::Nowhere => draft.places.push(place),
            Held::InTail => {
                draft.places.push(place);
                draft.contents.extend_from_slice(take_contents(&mut tail)?);
            }
            Held::InSlot { number, .. } => {
                let lent = lending.loans().contents(number);
                draft
                    .lent
                    .push((place, lent.ok_or_else(|| invalid("a slot that it does not have"))?));
            }
        }
    }
    Ok(())
}

/// The rest of one draft.
struct Parts {
    parts: Arc<Mutex<Frames>>,
    lending: Arc<Lending>,
}

impl Parts {
    /// Lets `take` have the next part and its tail. `None`: the executor is gone.
    fn next<T>(&self, take: impl FnOnce(DraftPart, &[u8]) -> io::Result<T>) -> Option<T> {
        let mut parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        match parts.next().and_then(|part| take(part, parts.tail())) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => misbehaves(&error),
            taken => taken.ok(),
        }
    }
}

impl Rest for Parts {
    fn add_disks(&mut self, draft: &mut Draft) -> Option<()> {
        self.lending.compact(); // the last draft has shared them
        let mut add_some = |part: DraftPart, tail: &[u8]| match part {
            DraftPart::Disks(blocks) => add(draft, (&blocks, tail), &self.lending).map(|()| blocks.len()),
            _ => Err(invalid("a draft without disks")),
        };
        while self.next(&mut add_some)? > 0 {}
        self.lending.loans().thaw();
        Some(())
    }

    fn pages(&mut self) -> Option<Vec<FrozenPage>> {
        let pages = self.next(|part, mut tail| {
            let DraftPart::Pages(pages) = part else {
                return Err(invalid("a draft without memory"));
            };
            let page = |(Block { place, held }, is_damaged): (Block, bool)| {
                let contents = match (held, has_contents(&place) && is_possible(&place)) {
                    (Held::InTail, true) => Some(Box::from(&take_contents(&mut tail)?[..])),
                    (Held::Nowhere, false) => None,
                    _ => return Err(invalid("an impossible page")),
                };
                Ok(FrozenPage {
                    number: place.number.cast_unsigned(),
                    hash: place.hash,
                    contents,
                    is_damaged,
                })
            };
            pages.into_iter().map(page).collect::<io::Result<Vec<_>>>()
        });
        pages.filter(|pages| !pages.is_empty())
    }

    fn digest(&mut self) -> Option<[u8; 32]> {
        loop {
            if let DraftPart::Digest(digest) = self.next(|part, _| Ok(part))? {
                return digest;
            }
        }
    }
}
