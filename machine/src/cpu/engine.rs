//! The engine: unicorn-engine with guest memory and device regions, as both processors use it. All calls to the engine are
//! here; what the engine calls is in [`super::hooks`].
//!
//! The raw bindings are used rather than the safe crate `unicorn-engine`: that one counts references without atomics,
//! so a machine could not move to its thread, and it keeps a mutable borrow alive across a run, during which hooks
//! change the same state.
//!
//! How data passes during a run: [`Engine::run`] leaves a pointer to the environment in `Hooks` and starts the engine; the
//! engine calls the functions in `hooks`, which find it there. Nothing of [`Engine`] itself is touched meanwhile: what a
//! call may use is a `Handle`, a copy of the addresses of engine and memory.
//!
//! Invariants:
//! 1. `Hooks::environment` is set only while `run` is executing.
//! 2. No hook covers memory (it would make every store slow), and nothing but `run` lets the engine execute.
//! 3. A branch, a fault, a firmware call or WFI may end a run; `uc_emu_stop` is called from a device access only to reset
//!    the CPU, because it leaves the middle of a block.
#![allow(unsafe_code)]

use super::handle::{Handle, check};
pub(super) use super::handle::{Model, Profile};
use super::hooks::{self, Hooks, RegionHook};
use super::ports;
use super::{
    Alias, Control, Environment, GuestMemory, HIGH_PLUGGABLE_BASE, KNOWN_CODE_BASE, MemoryBlock, NoMemory,
    PLUGGABLE_BASE, Region,
};
use crate::Digest;
use crate::ram::{self, PAGE_BYTES, Part, Ram, Tree};
use std::ffi::c_int;
use std::panic::resume_unwind;
use std::ptr::{self, NonNull};
use unicorn_engine_sys::{self as sys, ControlType, RegisterARM64, RegisterARM64CP, uc_error};

/// Digest of the engine's source: machines compare only on equal engines.
pub use unicorn_engine_sys::ENGINE_ID;

/// The level of x86-64 that direct blocks use on this host: 2 or 3, or 0 if it gets none.
#[must_use]
pub fn host_direct_level() -> u8 {
    // SAFETY: it only asks the processor.
    unsafe { sys::uc_direct_level() }
}

/// A CPU's core and its memory.
pub struct Engine {
    pub(super) handle: Handle,
    /// Which of the engines on this memory it is. The first owns the memory.
    pub(super) number: u8,
    /// Owned here, but also reached from the engine's callbacks: raw, as a `Box` would claim to be the only way to it.
    hooks: NonNull<Hooks>,
    regions: NonNull<[RegionHook]>,
    /// The hashes of the blocks the guest may write, with their numbers; made when they are first asked for.
    trees: Vec<(usize, Tree)>,
}

// SAFETY: the engine keeps no thread-local state and starts no thread (no timeout is ever given); whoever owns the CPU
// owns the engine, and `&Engine` calls nothing but reads.
unsafe impl Send for Engine {}

impl Engine {
    /// A core in front of `memory` and `regions`, which must not overlap; registers as after the engine's own reset.
    /// Panics when the engine cannot be set up: the map is a board's, so that is our own mistake.
    pub(super) fn new(model: Model, memory: &[MemoryBlock], regions: &[Region]) -> Self {
        Self::several(1, model, memory, regions).remove(0)
    }

    /// `count` such cores on one memory. The first must be dropped last.
    pub(super) fn several(count: u8, model: Model, memory: &[MemoryBlock], regions: &[Region]) -> Vec<Self> {
        let hidden = (model.profile != Profile::M).then(|| super::hidden(memory, count));
        let blocks = memory.iter().chain(hidden.iter().flatten());
        let blocks = blocks.map(|&block| (block, Ram::new(block.bytes as usize)));
        let blocks = NonNull::from(Box::leak(blocks.collect()));
        let open = |number| Self::set_up(Handle::open(model, blocks, count), number, model, regions);
        (0..count).map(open).collect()
    }

    fn set_up(handle: Handle, number: u8, model: Model, regions: &[Region]) -> Self {
        let hooks = NonNull::from(Box::leak(Box::new(Hooks::new(handle))));
        let region_hooks: Box<[_]> = (0..regions.len()).map(|index| RegionHook { hooks, index }).collect();
        let region_hooks = NonNull::from(Box::leak(region_hooks));
        for (block, ram) in handle.guest_blocks() {
            handle.map_memory(block, ram);
            if matches!(block.base, PLUGGABLE_BASE | HIGH_PLUGGABLE_BASE) {
                ram.keep_pages_small();
            } else {
                ram.prefer_huge_pages();
            }
        }
        for (_, ram) in handle.blocks().iter().filter(|(block, _)| block.writable) {
            // SAFETY: the engine is open, and the memory lives until it is closed.
            check("track writes", unsafe {
                sys::uc_track_writes(handle.pointer(), ram.tracked())
            });
        }
        for (index, region) in regions.iter().enumerate().filter(|(_, region)| region.bytes != 0) {
            // SAFETY: `region_hooks` has one element a region.
            hooks::map_region(handle, region, unsafe { region_hooks.cast::<RegionHook>().add(index) });
        }
        hooks::hook_interrupts(handle, hooks);
        if model.profile != Profile::M {
            // SAFETY: the engine is open.
            check("native exceptions", unsafe {
                sys::uc_native_exceptions(handle.pointer(), true)
            });
        }
        match model.profile {
            Profile::M => {}
            Profile::A => hooks::hook_timers(handle, hooks),
            Profile::X86 => ports::hook_board(handle, hooks),
        }
        let mut engine = Engine {
            handle,
            number,
            hooks,
            regions: region_hooks,
            trees: Vec::new(),
        };
        engine.load_known_code().expect("it is empty");
        engine
    }

    /// Call this when the block at [`KNOWN_CODE_BASE`] was filled.
    ///
    /// # Errors
    /// It can never have held that.
    pub(crate) fn load_known_code(&mut self) -> Result<(), String> {
        let blocks = self.handle.blocks();
        let base = KNOWN_CODE_BASE + u64::from(self.number) * super::KNOWN_CODE_STRIDE;
        let Some((block, ram)) = blocks.iter().find(|(block, _)| block.base == base) else {
            return Ok(());
        };
        // SAFETY: the engine is open; the memory is as long as it says, and lives until the engine is closed.
        let result = unsafe { sys::uc_costs(self.handle.pointer(), ram.as_ptr().cast(), block.bytes) };
        match result {
            uc_error::OK => Ok(()),
            _ => Err("known code".into()),
        }
    }

    /// Executes from `pc` on. Returns the number of the exception that ended it, if one did, and what the engine says. A panic of
    /// `environment` ends it, too, and goes on from here.
    pub(super) fn run(&mut self, pc: u64, environment: &mut dyn Environment) -> (Option<u32>, uc_error) {
        // SAFETY: made by `new`, freed by `drop`; everybody only shares it.
        let hooks = unsafe { self.hooks.as_ref() };
        // SAFETY: only the lifetime changes. The pointer is used by the hooks, which run inside uc_emu_start below, and
        // is taken back before `environment` can be used again.
        let environment = unsafe {
            std::mem::transmute::<*mut (dyn Environment + '_), *mut (dyn Environment + 'static)>(ptr::from_mut(
                environment,
            ))
        };
        hooks.environment.set(Some(environment));
        hooks.interrupt.set(None);
        // `until` 0 with exits enabled and none given: nothing but the limit and the guest's own doing ends the run.
        // SAFETY: the engine is open; its memory and hooks live as long as `self`.
        let result = unsafe { sys::uc_emu_start(self.handle.pointer(), pc, 0, 0, 0) };
        hooks.environment.set(None);
        if let Some(panic) = hooks.panic.take() {
            resume_unwind(panic);
        }
        (hooks.interrupt.take(), result)
    }

    /// Did the last run end because the guest waits for an interrupt?
    pub(super) fn waiting(&self) -> bool {
        let mut waiting = false;
        // SAFETY: the engine is open and writes a bool.
        check("waiting", unsafe {
            sys::uc_waiting(self.handle.pointer(), &mut waiting)
        });
        waiting
    }

    /// Sets the position, at the start of an entry or to skip idle time.
    pub fn set_position(&mut self, position: u64) {
        self.handle.set_position(position);
    }

    /// The blocks of memory, in the order of the map.
    pub fn blocks(&self) -> impl ExactSizeIterator<Item = &MemoryBlock> {
        self.handle.blocks().iter().map(|(block, _)| block)
    }

    /// The pages of memory block `block` that hold something: their numbers and contents, ascending.
    pub(crate) fn nonzero_pages(&self, block: usize) -> impl Iterator<Item = (usize, &[u8])> {
        self.handle.blocks()[block].1.nonzero_pages()
    }

    /// The blocks the guest may write: numbers and memory.
    pub(crate) fn writable(&self) -> impl Iterator<Item = (usize, &Ram)> {
        let blocks = self.handle.blocks().iter().enumerate();
        blocks
            .filter(|(_, (block, _))| block.writable)
            .map(|(number, (_, ram))| (number, ram))
    }

    /// The hashes of the memory the guest may write, in the order of the map, from its contents.
    pub fn memory_hashes(&self) -> impl Iterator<Item = Digest> {
        self.writable().map(|(_, ram)| ram::root(ram))
    }

    /// The same hashes, kept: only what changed since the last call is read. With the numbers of the blocks.
    // It serves a CPU outside a machine. A machine may have several engines, and has to tell each of the collected pages.
    pub fn current_trees(&mut self) -> &mut [(usize, Tree)] {
        let mut written = Vec::new();
        for (block, tree, (_, ram)) in self.trees_mut() {
            written.push((block, tree.written.collect(ram, Part::ALL)));
            tree.begin_update(ram, Part::ALL);
        }
        for (block, pages) in written {
            self.await_writes(block, &pages);
        }
        self.hash_some(usize::MAX);
        &mut self.trees
    }

    /// Hashes about so many `pages` for the updates that have begun.
    pub(crate) fn hash_some(&mut self, mut pages: usize) {
        for (_, tree, (block, ram)) in self.trees_mut() {
            let zeroes = tree.go_on(ram, &mut pages);
            // Other memory never shrinks, and the guest soon fills a page that it has cleared.
            if matches!(block.base, PLUGGABLE_BASE | HIGH_PLUGGABLE_BASE) {
                zeroes
                    .chunk_by(|page, next| page + 1 == *next)
                    .for_each(|run| ram.give_back(run[0]..run[0] + run.len()));
            }
        }
    }

    /// The kept hashes, each with its block and that one's number.
    pub(crate) fn trees_mut(&mut self) -> impl Iterator<Item = (usize, &mut Tree, &(MemoryBlock, Ram))> {
        if self.trees.is_empty() {
            self.trees = self.writable().map(|(number, ram)| (number, Tree::new(ram))).collect();
        }
        let blocks = self.handle.blocks();
        self.trees
            .iter_mut()
            .map(move |(number, tree)| (*number, tree, &blocks[*number]))
    }

    /// These ascending `pages` of memory block `block` have lost their bits: it has to report its next write to each.
    pub(crate) fn await_writes(&mut self, block: usize, pages: &[u32]) {
        let start = self.handle.blocks()[block].1.as_ptr().cast();
        // SAFETY: the engine is open and at rest, and the pages are those of that memory's tree.
        unsafe { sys::uc_await_writes(self.handle.pointer(), start, pages.as_ptr(), pages.len()) };
    }

    /// As of their last update.
    pub(crate) fn trees(&self) -> &[(usize, Tree)] {
        &self.trees
    }

    /// Page `page` of memory block `block`.
    pub fn page(&self, block: usize, page: usize) -> &[u8; PAGE_BYTES] {
        self.handle.blocks()[block].1.page(page)
    }

    /// Contents of memory block `block` of the map, to fill it; only before the first run. All its pages count as written.
    pub fn memory_mut(&mut self, block: usize) -> &mut [u8] {
        let ram = self.ram_mut(block);
        ram.bytes_mut(0, ram.bytes().len())
    }

    /// The same block, of which only the pages that the caller writes count as written.
    pub(crate) fn ram_mut(&mut self, block: usize) -> &mut Ram {
        // SAFETY: leaked by `several`, freed by `drop`; no callback runs, as `&mut self` is not inside `run`.
        let blocks = unsafe { self.handle.blocks.as_mut() };
        &mut blocks[block].1
    }

    /// Forgets all translated code. Must never be seen in a digest; tests use it.
    pub(crate) fn flush_translations(&mut self) {
        self.handle.control(ControlType::TB_FLUSH);
    }

    /// Whether further direct blocks are those of a host without x86-64-v3. No digest may show that, either.
    pub(crate) fn set_narrow(&mut self, narrow: bool) {
        // SAFETY: the engine is open, and has its CPU.
        unsafe { sys::uc_narrow(self.handle.pointer(), narrow) };
    }

    /// Whether further blocks become portable code `only`, as on an arm64 host. No digest may show that, either.
    pub(crate) fn set_portable(&mut self, only: bool) {
        // SAFETY: the engine is open, and has its CPU.
        unsafe { sys::uc_portable(self.handle.pointer(), only) };
    }

    /// How many blocks became the host's own instructions instead.
    pub fn direct_blocks(&self) -> u64 {
        // SAFETY: as above.
        unsafe { sys::uc_direct_blocks(self.handle.pointer()) }
    }

    /// Whether such blocks form regions before they are hot.
    pub(crate) fn set_eager(&mut self, eager: bool) {
        // SAFETY: as above.
        unsafe { sys::uc_eager(self.handle.pointer(), eager) };
    }

    /// How many regions it has made.
    pub(crate) fn direct_regions(&self) -> u64 {
        // SAFETY: as above.
        unsafe { sys::uc_direct_regions(self.handle.pointer()) }.into()
    }

    /// It forgets cached address translations, too.
    pub(crate) fn set_revision(&mut self, revision: crate::Revision) {
        // SAFETY: as above.
        unsafe { sys::uc_revision(self.handle.pointer(), revision as u8) };
    }

    /// Forgets cached address translations, as a restored CPU has none.
    pub(crate) fn flush_tlb(&mut self) {
        self.handle.control(ControlType::TLB_FLUSH);
    }

    /// Reads a register of at most eight bytes.
    pub(super) fn register(&self, id: c_int) -> u64 {
        let mut value = 0u64;
        // SAFETY: the engine is open; registers the processors name have four or eight bytes.
        check("read register", unsafe {
            sys::uc_reg_read(self.handle.pointer(), id, ptr::from_mut(&mut value).cast())
        });
        value
    }

    /// Writes a register of at most eight bytes.
    pub(super) fn set_register(&mut self, id: c_int, value: u64) {
        // SAFETY: as for `register`.
        check("write register", unsafe {
            sys::uc_reg_write(self.handle.pointer(), id, ptr::from_ref(&value).cast())
        });
    }

    /// Reads a vector register.
    pub(super) fn vector(&self, id: c_int) -> [u64; 2] {
        let mut value = [0u64; 2];
        // SAFETY: the engine is open and writes sixteen bytes.
        check("read vector", unsafe {
            sys::uc_reg_read(self.handle.pointer(), id, value.as_mut_ptr().cast())
        });
        value
    }

    /// Writes a vector register.
    pub(super) fn set_vector(&mut self, id: c_int, value: [u64; 2]) {
        // SAFETY: the engine is open and reads sixteen bytes.
        check("write vector", unsafe {
            sys::uc_reg_write(self.handle.pointer(), id, value.as_ptr().cast())
        });
    }

    /// Reads everything that instructions of an x86 CPU change, as the patch `x86-board` lists it.
    pub(super) fn x86_state(&self, words: &mut [u64]) {
        // SAFETY: the engine is open and writes no more than it is told.
        check("read the state", unsafe {
            sys::uc_x86_state(self.handle.pointer(), words.as_mut_ptr(), words.len(), false)
        });
    }

    /// Writes it; false: it cannot be the state of a CPU.
    pub(super) fn set_x86_state(&mut self, words: &[u64]) -> bool {
        // SAFETY: the engine is open; it only reads the words then.
        let result = unsafe { sys::uc_x86_state(self.handle.pointer(), words.as_ptr().cast_mut(), words.len(), true) };
        result == uc_error::OK
    }

    /// Reads the events of an x86 CPU, as the patch `x86-chipset` lists them.
    pub(super) fn x86_events(&self) -> sys::uc_x86_events {
        let mut events = std::mem::MaybeUninit::uninit();
        // SAFETY: the engine is open and writes all of it.
        unsafe {
            sys::uc_x86_events_access(self.handle.pointer(), events.as_mut_ptr(), false);
            events.assume_init()
        }
    }

    /// Writes them, after the state.
    pub(super) fn set_x86_events(&mut self, mut events: sys::uc_x86_events) {
        // SAFETY: the engine is open and only reads it.
        unsafe { sys::uc_x86_events_access(self.handle.pointer(), &mut events, true) };
    }

    /// Reads an AArch64 system register.
    pub(super) fn system_register(&self, mut register: RegisterARM64CP) -> u64 {
        let id = c_int::from(RegisterARM64::CP_REG);
        // SAFETY: the engine is open, reads the register's name from the structure, and writes its value there.
        check("read system register", unsafe {
            sys::uc_reg_read(self.handle.pointer(), id, ptr::from_mut(&mut register).cast())
        });
        register.val
    }

    /// Writes an AArch64 system register; the value is in the structure.
    pub(super) fn set_system_register(&mut self, register: RegisterARM64CP) {
        let id = c_int::from(RegisterARM64::CP_REG);
        // SAFETY: the engine is open and reads name and value from the structure.
        check("write system register", unsafe {
            sys::uc_reg_write(self.handle.pointer(), id, ptr::from_ref(&register).cast())
        });
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // SAFETY: opened and leaked by `new`, closed and freed once; the memory blocks the engine points to are freed
        // after it is closed.
        let result = unsafe {
            let result = sys::uc_close(self.handle.pointer());
            drop(Box::from_raw(self.regions.as_ptr()));
            drop(Box::from_raw(self.hooks.as_ptr()));
            if self.number == 0 {
                drop(Box::from_raw(self.handle.blocks.as_ptr()));
            }
            result
        };
        debug_assert_eq!(result, uc_error::OK);
    }
}

impl Control for Engine {
    fn position(&self) -> u64 {
        self.handle.position()
    }

    fn set_limit(&mut self, position: u64) {
        self.handle.set_limit(position);
    }

    fn advance(&mut self, ticks: u64) {
        self.handle.advance(ticks);
    }

    fn set_pending(&mut self, priority: Option<u8>) {
        self.handle.set_pending(priority);
    }

    fn set_aliases(&mut self, aliases: [Alias; 2]) {
        self.handle.set_aliases(aliases);
    }

    fn abandon(&mut self) {
        self.handle.abandon();
    }
}

impl GuestMemory for Engine {
    fn read_memory(&self, address: u64, bytes: &mut [u8]) -> Result<(), NoMemory> {
        self.handle.copy_from_memory(address, bytes)
    }

    fn write_memory(&mut self, address: u64, bytes: &[u8]) -> Result<(), NoMemory> {
        self.handle.copy_to_memory(address, bytes)
    }
}
