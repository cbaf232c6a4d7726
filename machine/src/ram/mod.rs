//! Guest memory: zeroed pages of the host that the CPU engine reads and writes while it runs.
//!
//! This module reads pages when a machine is saved or digested. The CPU's engine owns its memory, so the borrow checker
//! prevents such reads during a run. The host writes through the engine ([`crate::cpu::GuestMemory::write_memory`]), which
//! must drop its translations of overwritten code. Only a machine that has not run yet is filled directly.
#![allow(unsafe_code)]

mod frozen;
mod leaf;
mod owed;
mod pages;
mod resident;
mod tree;
mod written;

pub use frozen::FrozenPage;
pub(crate) use leaf::Mark;
pub(crate) use pages::View;
pub(crate) use tree::root;
pub(crate) use tree::{LateHash, Tree, root_of};
pub use written::Part;
pub(crate) use written::SAMPLE_EVERY;

use pages::Pages;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, LazyLock};

/// Unit in which memory is saved, digested and mapped.
pub(crate) const PAGE_BYTES: usize = 4096;

/// A block of this size can hold a server, whose processes miss the host's TLB after each switch. Smaller ones are mostly untouched.
const HUGE_PAGES_FROM_BYTES: usize = 256 << 20;

const PAGEMAP_ENTRY_BYTES: usize = 8;
/// In one read.
const PAGEMAP_ENTRIES_MAX: usize = 8192;
const PAGEMAP_PRESENT: u64 = 1 << 63;
const PAGEMAP_SWAPPED: u64 = 1 << 62;

/// Which pages this process has.
pub(crate) static PAGEMAP: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/pagemap").ok());

pub(crate) static HUGE_PAGES_ON_REQUEST: LazyLock<bool> = LazyLock::new(|| {
    std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled").is_ok_and(|it| it.contains("[madvise]"))
});

/// Is the page all zero?
pub(crate) fn is_zero(page: &[u8]) -> bool {
    // In words: the compiler makes vector instructions of it.
    page.as_chunks::<32>().0.iter().all(|chunk| *chunk == [0; 32])
}

/// Checks whether the kernel would reserve this many bytes of memory, and would run code in shared memory. It may refuse if it
/// does not overcommit memory, or if this process has a limit.
///
/// # Errors
/// The kernel's error: `PermissionDenied` if a policy forbids code that is not in a file.
pub(crate) fn ask_for(bytes: u64) -> io::Result<()> {
    let bytes = usize::try_from(bytes).map_err(io::Error::other)?;
    try_mapping(bytes, libc::PROT_WRITE, libc::MAP_PRIVATE)?;
    try_mapping(host_page_bytes(), libc::PROT_EXEC, libc::MAP_SHARED)
}

fn try_mapping(bytes: usize, access: libc::c_int, kind: libc::c_int) -> io::Result<()> {
    let (access, kind) = (
        libc::PROT_READ | access,
        libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | kind,
    );
    // SAFETY: a mapping of its own, which nobody else knows, and which is given back at once.
    unsafe {
        let start = libc::mmap(std::ptr::null_mut(), bytes, access, kind, -1, 0);
        if start == libc::MAP_FAILED || libc::munmap(start, bytes) != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

fn host_page_bytes() -> usize {
    // SAFETY: a question.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).expect("Linux knows the size of its pages")
}

/// One block of guest memory.
pub struct Ram {
    pages: Arc<Pages>,
    length: usize,
    /// Which pages the host has.
    pagemap: Option<&'static File>,
}

impl Ram {
    /// `length` zero bytes; a multiple of [`PAGE_BYTES`], not 0. Panics when the host has no memory left, as allocation
    /// does everywhere; see [`ask_for`].
    pub fn new(length: usize) -> Self {
        assert!(
            length != 0 && length.is_multiple_of(PAGE_BYTES),
            "{length} bytes are not whole pages"
        );
        Ram {
            pages: Arc::new(Pages::new(length)),
            length,
            pagemap: PAGEMAP.as_ref(),
        }
    }

    /// The contents.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the mapping is `length` bytes long, initialized (zero), and lives as long as `self`. The engine, which
        // also writes it, runs only inside `Cpu::run(&mut self)`, and the CPU owns this value.
        unsafe { std::slice::from_raw_parts(self.as_ptr(), self.length) }
    }

    /// Those of one page.
    pub fn page(&self, number: usize) -> &[u8; PAGE_BYTES] {
        &self.bytes().as_chunks().0[number]
    }

    /// Puts `bytes` at `offset`, past the engine.
    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        self.bytes_mut(offset, bytes.len()).copy_from_slice(bytes);
    }

    /// The `length` bytes at `offset`. Their pages count as written.
    pub(crate) fn bytes_mut(&mut self, offset: usize, length: usize) -> &mut [u8] {
        assert!(offset + length <= self.length);
        (offset / PAGE_BYTES..(offset + length).div_ceil(PAGE_BYTES)).for_each(|page| self.pages.before_write(page));
        // SAFETY: they are in the mapping, `&mut self` excludes references to it, and no view reads these pages any more.
        unsafe { std::slice::from_raw_parts_mut(self.as_ptr().add(offset), length) }
    }

    /// Makes it zero. Pages that were never touched stay so.
    pub fn clear(&mut self) {
        for number in Vec::from_iter(self.nonzero_pages().map(|(number, _)| number)) {
            self.write(number * PAGE_BYTES, &[0; PAGE_BYTES]);
        }
    }

    /// The pages that hold something: their numbers and contents, ascending.
    ///
    /// Most of a large memory was never touched, and reading it costs a page fault each. The host knows which pages it
    /// has; where it does not tell, all are read. What comes out is the same.
    pub(crate) fn nonzero_pages(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let touched = resident::look(self).into_iter().flatten();
        let pages = touched.map(|number| (number, &self.bytes()[number * PAGE_BYTES..][..PAGE_BYTES]));
        pages.filter(|(_, page)| !is_zero(page))
    }

    /// Which pages the host has, in memory or swapped out (Linux' Documentation/admin-guide/mm/pagemap.rst): the others
    /// are zero. This reads an entry for each page.
    fn touched(&self) -> Option<Vec<Range<usize>>> {
        let (unit, pagemap) = (host_page_bytes(), self.pagemap?);
        let (first, count) = (self.as_ptr() as usize / unit, self.length.div_ceil(unit));
        let page = |number: usize| (number * unit).min(self.length) / PAGE_BYTES;
        let mut entries = vec![[0; PAGEMAP_ENTRY_BYTES]; count.min(PAGEMAP_ENTRIES_MAX)];
        let mut runs: Vec<Range<usize>> = Vec::new();
        for from in (0..count).step_by(PAGEMAP_ENTRIES_MAX) {
            entries.truncate(count - from);
            let offset = ((first + from) * PAGEMAP_ENTRY_BYTES) as u64;
            pagemap.read_exact_at(entries.as_flattened_mut(), offset).ok()?;
            for (number, entry) in (from..).zip(&entries) {
                if u64::from_ne_bytes(*entry) & (PAGEMAP_PRESENT | PAGEMAP_SWAPPED) != 0 {
                    let run = runs.pop_if(|run| run.end == page(number));
                    runs.push(run.map_or(page(number), |run| run.start)..page(number + 1));
                }
            }
        }
        Some(runs)
    }

    /// Some hosts give huge pages only on request, and a large heap is much slower without them. Other hosts are not asked,
    /// because a page fault could then wait for them to compact their memory.
    pub(crate) fn prefer_huge_pages(&self) {
        if self.length >= HUGE_PAGES_FROM_BYTES && *HUGE_PAGES_ON_REQUEST {
            // SAFETY: as below.
            unsafe { libc::madvise(self.as_ptr().cast(), self.length, libc::MADV_HUGEPAGE) };
        }
    }

    /// Asks the host for small pages only. With huge pages, each store to memory that was given back would make it clear 2 MiB.
    pub(crate) fn keep_pages_small(&self) {
        // SAFETY: advice about our own mapping changes none of its contents. A host that refuses it has no huge pages.
        unsafe { libc::madvise(self.as_ptr().cast(), self.length, libc::MADV_NOHUGEPAGE) };
    }

    /// Lets the host have these pages again. They must be zero, and the guest must be at rest.
    pub fn give_back(&self, pages: Range<usize>) {
        // A host with larger pages would also drop the neighbours.
        let unit = host_page_bytes();
        let whole = (pages.start * PAGE_BYTES).next_multiple_of(unit)..pages.end * PAGE_BYTES / unit * unit;
        if let Some(bytes) = self.bytes().get(whole) {
            // SAFETY: whole pages of our private mapping, which read as zero before and after. If the host refuses, it keeps them.
            unsafe { libc::madvise(bytes.as_ptr().cast_mut().cast(), bytes.len(), libc::MADV_DONTNEED) };
        }
    }

    /// Where it is, for the engine.
    pub fn as_ptr(&self) -> *mut u8 {
        self.pages.start.as_ptr()
    }

    /// What an engine needs to report its writes.
    pub(crate) fn tracked(&self) -> unicorn_engine_sys::uc_tracked {
        self.pages.tracked()
    }

    /// Otherwise the guest would wait while the host copies its page tables for each child of the node.
    fn keep_from_children(&self) {
        // SAFETY: advice about our own mapping changes none of its contents.
        unsafe { libc::madvise(self.as_ptr().cast(), self.length, libc::MADV_DONTFORK) };
    }
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn pages_that_hold_something_are_found() {
        let mut ram = Ram::new(64 * PAGE_BYTES);
        assert_eq!(ram.nonzero_pages().count(), 0);
        ram.write(3 * PAGE_BYTES + 7, &[1]);
        ram.write(63 * PAGE_BYTES, &[2]);
        ram.write(5 * PAGE_BYTES, &[0]); // touched, but zero
        let found: Vec<_> = ram
            .nonzero_pages()
            .map(|(number, page)| (number, page[7] + page[0]))
            .collect();
        assert_eq!(found, [(3, 1), (63, 2)]);
    }

    #[test]
    fn the_host_tells_of_every_page_it_has() {
        let mut ram = Ram::new((PAGEMAP_ENTRIES_MAX + 64) * PAGE_BYTES);
        let written = [
            9,
            PAGEMAP_ENTRIES_MAX - 1,
            PAGEMAP_ENTRIES_MAX,
            PAGEMAP_ENTRIES_MAX + 63,
        ];
        for page in written {
            ram.write(page * PAGE_BYTES, &[1]);
        }
        // Where the host tells nothing, there is nothing to check.
        if let Some(touched) = ram.touched() {
            assert!(written.iter().all(|page| touched.iter().any(|run| run.contains(page))));
            assert!(
                touched
                    .into_iter()
                    .flatten()
                    .eq(resident::look(&ram).into_iter().flatten())
            );
        }
    }
}
