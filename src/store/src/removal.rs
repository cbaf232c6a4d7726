//! Removes data that no retained checkpoint needs: the log first, page by page, however much there is.
//!
//! A page is a bounded range of one table's keys, so that no statement takes long. A [`Removal`] remembers its position, so
//! rows that were checked once and are still needed are not checked again.
//!
//! ```text
//!   checkpoint   those before the oldest one that is kept
//!   log          entries before it, and what people read of them
//!   block        what a block was before a change that the oldest one has, too; then the contents that only this had
//!   content_use  contents of before that no block has: of checkpoints that were given up
//! ```
//!
//! On another node, and after a crash, the removal starts from the beginning. Its last part then finds contents that were
//! missed before.

use std::future::Future;
use std::time::{Duration, Instant};

use quorate_protocol::log::{Index, LogError};

use crate::checkpoints::Store;
pub use crate::page::Page;

/// Rows in a page, contents of up to 4 KiB; and of how many there is one entry, which may have megabytes, and one checkpoint.
const ROWS_MAX: u32 = 1024;
const ROWS_PER_ENTRY: u32 = 4;
const ROWS_PER_CHECKPOINT: u32 = 64;

/// Where each of them begins. There is no change and no checkpoint at index 0.
const BEGINNING: [Page; 4] = [
    Page::Checkpoints,
    Page::Entries { from: Index(1) },
    Page::Changes {
        after: (Index(0), 0, 0),
    },
    Page::Contents {
        after: (Index(0), [0; 32]),
    },
];

/// The position of the last of them.
const CONTENTS: usize = 3;

/// How far a store was cleared.
#[derive(Debug, Clone)]
pub struct Removal {
    pages: [Page; 4],
    rows: u32,
    rows_max: u32,
}

impl Default for Removal {
    fn default() -> Removal {
        Removal::in_pages_of(ROWS_MAX)
    }
}

impl Removal {
    /// Starts from the beginning, with pages of this many rows.
    #[must_use]
    pub fn in_pages_of(rows: u32) -> Removal {
        Removal {
            pages: BEGINNING,
            rows,
            rows_max: rows,
        }
    }

    /// Removes data that no checkpoint from `oldest` on needs, in at most `pages_max` pages; `oldest` is agreed. After each
    /// page, `rest` waits for the time it is given: as long as the page took. Returns true if nothing is left to remove.
    ///
    /// # Errors
    /// The database failed. Progress is kept, and the next pages are smaller, in case the last ones were too large for the
    /// database. Contents are checked from the beginning again: the failed page may have removed their blocks before it
    /// reached the contents.
    pub async fn run<R: Future<Output = ()>>(
        &mut self,
        store: &impl Store,
        oldest: Index,
        pages_max: usize,
        rest: impl Fn(Duration) -> R,
    ) -> Result<bool, LogError> {
        let mut pages = 0;
        for kind in 0..BEGINNING.len() {
            loop {
                if pages == pages_max {
                    return Ok(false);
                }
                let begun = Instant::now();
                let page = self.pages[kind];
                let rows = match page {
                    Page::Entries { .. } => self.rows.div_ceil(ROWS_PER_ENTRY),
                    Page::Checkpoints => self.rows.div_ceil(ROWS_PER_CHECKPOINT),
                    _ => self.rows,
                };
                let next = match store.remove(page, oldest, rows).await {
                    Ok(next) => next,
                    Err(error) => {
                        self.rows = (self.rows / 4).max(1);
                        self.pages[CONTENTS] = BEGINNING[CONTENTS];
                        return Err(error);
                    }
                };
                self.rows = self.rows.saturating_mul(2).min(self.rows_max);
                let Some(next) = next else { break };
                self.pages[kind] = next;
                pages += 1;
                rest(begun.elapsed()).await;
            }
        }
        Ok(true)
    }
}
