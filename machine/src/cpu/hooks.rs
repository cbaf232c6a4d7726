//! The callbacks of the engine: device accesses, the timers' registers, and exceptions that the engine does not handle
//! itself.
//!
//! Invariants:
//! 1. Callbacks run only inside [`super::Engine`]'s `run`, and do not nest, because nothing in an environment makes the engine
//!    access a region.
//! 2. No panic leaves a callback, because the engine is C and its stack cannot be unwound. The panic is stored, the run
//!    ends, and then `run` continues the panic. Until the run has ended, no callback reaches the environment any more.
#![allow(unsafe_code)]

use super::handle::{Handle, check};
use super::{Control, Environment, Region, TimerName, TimerRegister};
use std::any::Any;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr::{self, NonNull};
use unicorn_engine_sys::{self as sys, Arm64Insn, HookType, RegisterARM64, RegisterARM64CP, uc_engine};

/// What the callbacks need. In cells, because they change it while `run` is on the stack.
pub(super) struct Hooks {
    handle: Handle,
    /// Where accesses go; set while the engine runs, until something panics.
    pub(super) environment: Cell<Option<*mut (dyn Environment + 'static)>>,
    /// The exception that ended the run.
    pub(super) interrupt: Cell<Option<u32>>,
    /// The panic that ended the run.
    pub(super) panic: Cell<Option<Box<dyn Any + Send>>>,
}

impl Hooks {
    pub(super) fn new(handle: Handle) -> Self {
        Hooks {
            handle,
            environment: Cell::new(None),
            interrupt: Cell::new(None),
            panic: Cell::new(None),
        }
    }

    /// Lets `call` use the environment. After a panic there is none, and it is not called.
    ///
    /// # Safety
    /// The engine is executing `run`, which keeps the environment borrowed and does not touch it meanwhile.
    pub(super) unsafe fn enter<T: Default>(&self, call: impl FnOnce(&mut dyn Environment, &mut Handle) -> T) -> T {
        let Some(environment) = self.environment.get() else {
            return T::default();
        };
        // SAFETY: see above: this is the only reference while the callback runs.
        let (environment, mut handle) = (unsafe { &mut *environment }, self.handle);
        catch_unwind(AssertUnwindSafe(|| call(environment, &mut handle))).unwrap_or_else(|panic| {
            self.environment.set(None);
            self.panic.set(Some(panic));
            handle.abandon(); // in the middle of a block, as for a reset: the CPU is good for nothing else now
            T::default()
        })
    }
}

/// What the engine's calls for one region carry.
pub(super) struct RegionHook {
    pub(super) hooks: NonNull<Hooks>,
    pub(super) index: usize,
}

/// Accesses to `region` go to the environment. `hook` must live until the engine is closed.
pub(super) fn map_region(handle: Handle, region: &Region, hook: NonNull<RegionHook>) {
    let hook = hook.as_ptr().cast();
    // SAFETY: `hook` belongs to the CPU and lives until the engine is closed.
    let result = unsafe {
        sys::uc_mmio_map(
            handle.pointer(),
            region.base,
            region.bytes,
            Some(on_read),
            hook,
            Some(on_write),
            hook,
        )
    };
    check("map a region", result);
}

/// Lets the engine call `callback` at each of these instructions.
///
/// # Safety
/// `callback` has the signature that UC_HOOK_INSN has for them. `hooks` lives until the engine is closed.
pub(super) unsafe fn hook_instructions(
    handle: Handle,
    hooks: NonNull<Hooks>,
    callback: *mut c_void,
    instruction: c_int,
) {
    // SAFETY: see above.
    unsafe { add(handle, hooks, HookType::INSN, callback, instruction) };
}

/// Exceptions the engine does not take itself end the run. `hooks` must live until the engine is closed.
pub(super) fn hook_interrupts(handle: Handle, hooks: NonNull<Hooks>) {
    // SAFETY: UC_HOOK_INTR calls back with on_interrupt's signature, and knows no instruction.
    unsafe { add(handle, hooks, HookType::INTR, on_interrupt as *mut c_void, 0) };
}

/// # Safety
/// As for [`hook_instructions`].
unsafe fn add(handle: Handle, hooks: NonNull<Hooks>, kind: HookType, callback: *mut c_void, instruction: c_int) {
    let (mut id, data) = (0, hooks.as_ptr().cast());
    // SAFETY: see above. The range 1..0 means everywhere.
    let result = unsafe {
        sys::uc_hook_add(
            handle.pointer(),
            &mut id,
            kind.0 as c_int,
            callback,
            data,
            1,
            0,
            instruction,
        )
    };
    check("add a hook", result);
}

/// The registers of the generic timers are the environment's (patch `arm64-exceptions`). `hooks` must live until the engine is closed.
pub(super) fn hook_timers(handle: Handle, hooks: NonNull<Hooks>) {
    let [read, write] = [Arm64Insn::UC_ARM64_INS_MRS, Arm64Insn::UC_ARM64_INS_MSR].map(|number| number as c_int);
    // SAFETY: UC_HOOK_INSN of these instructions calls back with these signatures.
    unsafe {
        hook_instructions(handle, hooks, on_system_read as *mut c_void, read);
        hook_instructions(handle, hooks, on_system_write as *mut c_void, write);
    }
}

/// # Safety
/// `data` is the [`RegionHook`] given to `uc_mmio_map`, and the engine is executing `run`.
unsafe fn enter_region<T: Default>(
    data: *mut c_void,
    call: impl FnOnce(&mut dyn Environment, &mut Handle, usize) -> T,
) -> T {
    // SAFETY: see above; both belong to the CPU that runs.
    unsafe {
        let region = &*data.cast::<RegionHook>();
        let hooks = region.hooks.as_ref();
        hooks.enter(|environment, handle| call(environment, handle, region.index))
    }
}

/// The engine splits accesses into parts of at most four bytes, low first, none across words.
unsafe extern "C" fn on_read(_: *mut uc_engine, offset: u64, size: u32, data: *mut c_void) -> u64 {
    // SAFETY: the engine calls this with what map_region gave it, inside run().
    unsafe {
        enter_region(data, |environment, handle, region| {
            u64::from(environment.load(handle, region, offset as u32, size as u8))
        })
    }
}

unsafe extern "C" fn on_write(_: *mut uc_engine, offset: u64, size: u32, value: u64, data: *mut c_void) {
    // SAFETY: as in on_read.
    unsafe {
        enter_region(data, |environment, handle, region| {
            environment.store(handle, region, offset as u32, size as u8, value as u32);
        });
    }
}

/// Supervisor calls, exception returns and faults of an M-profile CPU, firmware calls of an A-profile CPU: leave the
/// engine, the machine handles them.
unsafe extern "C" fn on_interrupt(_: *mut uc_engine, number: u32, data: *mut c_void) {
    // SAFETY: `data` is what hook_interrupts gave; it belongs to the CPU that runs.
    let hooks = unsafe { &*data.cast::<Hooks>() };
    hooks.interrupt.set(Some(number));
    let mut handle = hooks.handle;
    handle.abandon(); // between instructions here: the exception has ended the block
}

/// MRS of a register in the timers' space. Returns 0 where it is not ours: then the engine reads it.
unsafe extern "C" fn on_system_read(
    engine: *mut uc_engine,
    target: RegisterARM64,
    register: *const RegisterARM64CP,
    data: *mut c_void,
) -> u32 {
    // SAFETY: the engine passes a register's name and what hook_timers gave it, inside run().
    let (register, hooks) = unsafe { (&*register, &*data.cast::<Hooks>()) };
    let Some(name) = timer_register(register) else {
        return 0;
    };
    // SAFETY: as above.
    let value = unsafe { hooks.enter(|environment, handle| environment.load_timer(handle, name)) };
    // SAFETY: the engine is open and reads eight bytes.
    check("write the target", unsafe {
        sys::uc_reg_write(engine, target as c_int, ptr::from_ref(&value).cast())
    });
    1
}

/// MSR, likewise. The value is in `register`.
unsafe extern "C" fn on_system_write(
    _: *mut uc_engine,
    _: RegisterARM64,
    register: *const RegisterARM64CP,
    data: *mut c_void,
) -> u32 {
    // SAFETY: as in on_system_read.
    let (register, hooks) = unsafe { (&*register, &*data.cast::<Hooks>()) };
    let Some(name) = timer_register(register) else {
        return 0;
    };
    // SAFETY: as in on_system_read.
    unsafe { hooks.enter(|environment, handle| environment.store_timer(handle, name, register.val)) };
    1
}

/// Which of the timers' registers this is (ARM DDI 0487, D17.11).
fn timer_register(register: &RegisterARM64CP) -> Option<TimerRegister> {
    if (register.op0, register.op1, register.crn) != (3, 3, 14) {
        return None;
    }
    let timer = match register.crm {
        0 if matches!(register.op2, 1 | 2) => return Some(TimerRegister::Count),
        2 => TimerName::Physical,
        3 => TimerName::Virtual,
        _ => return None,
    };
    match register.op2 {
        0 => Some(TimerRegister::Value(timer)),
        1 => Some(TimerRegister::Control(timer)),
        2 => Some(TimerRegister::Compare(timer)),
        _ => None,
    }
}
