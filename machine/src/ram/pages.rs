//! A memory's mapping, and which of its pages were written. Engines and a [`View`] on another thread share it.
//!
//! Invariant: nobody writes to a page that lacks its bit, and only [`Pages::before_write`] sets that (the engine's patch `writes`).

use std::ffi::c_void;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use unicorn_engine_sys::uc_tracked;

use super::PAGE_BYTES;
use super::frozen::{Frozen, FrozenPage};
use super::leaf::{LEAF_PAGES, bit, page_hash};
use super::owed::Owed;

pub(super) struct Pages {
    pub start: NonNull<u8>,
    length: usize,
    /// A word for each leaf.
    pub written: Box<[AtomicU64]>,
    pub frozen: Frozen,
    pub owed: Owed,
    /// The next page to [scrub](super::Tree::scrub).
    pub scrubbed: AtomicUsize,
}

// SAFETY: no thread is special to the mapping.
unsafe impl Send for Pages {}
// SAFETY: other threads than those of the guest read only through `page`.
unsafe impl Sync for Pages {}

/// The pages that have their `bits` in the word with this `number`, ascending.
pub(super) fn in_word(number: usize, mut bits: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = bits.trailing_zeros() as usize;
        bits &= bits.checked_sub(1)?;
        Some(number * LEAF_PAGES + lowest)
    })
}

impl Pages {
    /// A private mapping is aligned, and pages that the guest never touches cost nothing.
    pub(super) fn new(length: usize) -> Pages {
        let (access, kind) = (
            libc::PROT_READ | libc::PROT_WRITE,
            libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE,
        );
        // SAFETY: an anonymous mapping at an address the kernel chooses touches nothing that exists.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), length, access, kind, -1, 0) };
        assert_ne!(start, libc::MAP_FAILED, "no memory for {length} bytes of guest RAM");
        Pages {
            start: NonNull::new(start.cast()).expect("mmap never maps page 0 unasked"),
            length,
            written: (0..length.div_ceil(PAGE_BYTES * LEAF_PAGES))
                .map(|_| AtomicU64::new(0))
                .collect(),
            frozen: Frozen::default(),
            scrubbed: AtomicUsize::new(0),
            owed: Owed::new(length.div_ceil(PAGE_BYTES * LEAF_PAGES)),
        }
    }

    pub(super) fn before_write(&self, page: usize) {
        // SAFETY: a view wants only pages for which this function has not returned yet.
        self.frozen.save(page, || unsafe { self.page(page) }.into());
        // SAFETY: the same holds for a digest.
        self.owed.pay(page, || page_hash(unsafe { self.page(page) }));
        self.written[page / LEAF_PAGES].fetch_or(bit(page), Relaxed);
    }

    /// # Safety
    /// Nobody writes to the page while the caller reads it.
    unsafe fn page(&self, page: usize) -> &[u8] {
        assert!(page < self.length / PAGE_BYTES);
        // SAFETY: it is in the mapping.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr().add(page * PAGE_BYTES), PAGE_BYTES) }
    }

    /// For an engine, which must not outlive these pages.
    pub(super) fn tracked(&self) -> uc_tracked {
        unsafe extern "C" fn before_write(owner: *const c_void, page: usize) {
            // SAFETY: it is the `owner` below.
            unsafe { &*owner.cast::<Pages>() }.before_write(page);
        }
        uc_tracked {
            start: self.start.as_ptr().cast(),
            pages: (self.length / PAGE_BYTES) as u64,
            written: self.written.as_ptr().cast(),
            before_write: Some(before_write),
            owner: std::ptr::from_ref(self).cast(),
        }
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        // SAFETY: `new` mapped exactly this, and nobody uses it after the owners are gone: the CPU closes its engine first.
        let result = unsafe { libc::munmap(self.start.as_ptr().cast(), self.length) };
        assert_eq!(result, 0, "unmapping what new() mapped");
    }
}

/// Gives pages as they were at one moment, while the guest goes on. A guest that has overwritten many waits for it.
pub struct View(pub(super) Arc<Pages>);

impl Iterator for View {
    type Item = Vec<FrozenPage>;

    fn next(&mut self) -> Option<Vec<FrozenPage>> {
        // SAFETY: the page lacks its bit, and a writer would have to save it first.
        let pages = self.0.frozen.next(|page| unsafe { self.0.page(page) }.into())?;
        if let Some(page) = pages.iter().find(|page| page.is_damaged) {
            self.0.scrubbed.store(page.number as usize, Relaxed);
        }
        Some(pages)
    }
}

impl Drop for View {
    fn drop(&mut self) {
        self.0.frozen.end();
    }
}
