//! What the engine asks the board for on behalf of an x86 CPU: ports, interrupt vectors and the time stamp counter. The
//! invariants are those of [`super::hooks`].
#![allow(unsafe_code)]

use super::handle::{Handle, check};
use super::hooks::{Hooks, hook_instructions};
use std::ffi::{c_int, c_void};
use std::ptr::NonNull;
use unicorn_engine_sys::{self as sys, X86Insn, uc_engine};

/// Ports and the rest are the environment's. `hooks` must live until the engine is closed.
pub(super) fn hook_board(handle: Handle, hooks: NonNull<Hooks>) {
    let data: *mut c_void = hooks.as_ptr().cast();
    // SAFETY: UC_HOOK_INSN of these instructions calls back with these signatures.
    unsafe {
        hook_instructions(handle, hooks, on_in as *mut c_void, X86Insn::IN as c_int);
        hook_instructions(handle, hooks, on_out as *mut c_void, X86Insn::OUT as c_int);
    }
    // SAFETY: the signatures are those of the header; `hooks` lives until the engine is closed.
    let result = unsafe {
        sys::uc_x86_board(
            handle.pointer(),
            Some(on_vector),
            Some(on_time_stamp),
            Some(on_shutdown),
            data,
        )
    };
    check("connect the board", result);
}

/// After [`hook_board`]: the CPU has x86-64-v3, and this family, model and stepping.
pub(super) fn choose_v3(handle: Handle, signature: u32) {
    // SAFETY: the engine is open, and one for x86.
    unsafe { sys::uc_x86_v3(handle.pointer(), signature) };
}

/// After [`hook_board`]: the CPU has AES and PCLMULQDQ.
pub(super) fn add_aes(handle: Handle) {
    // SAFETY: the engine is open, and one for x86.
    unsafe { sys::uc_x86_aes(handle.pointer()) };
}

/// After [`hook_chipset`]: the environment also has the MSRs of a hypervisor.
pub(super) fn hook_hypervisor(handle: Handle) {
    // SAFETY: the engine is open, and one for x86.
    unsafe { sys::uc_x86_hypervisor(handle.pointer()) };
}

/// After [`hook_board`]: the environment has a chipset, too.
pub(super) fn hook_chipset(handle: Handle) {
    static CALLS: sys::uc_x86_chipset_calls = sys::uc_x86_chipset_calls {
        read: Some(on_read),
        write: Some(on_write),
        cpuid: Some(on_cpuid),
        nmi: Some(on_nmi),
    };
    // SAFETY: the engine is open, and keeps a pointer to what lives for ever.
    unsafe { sys::uc_x86_chipset(handle.pointer(), &CALLS) };
}

/// # Safety
/// `data` is what `hook_board` gave, and the engine is executing `run`.
unsafe fn enter<T: Default>(data: *mut c_void, call: impl FnOnce(&mut dyn super::Environment, &mut Handle) -> T) -> T {
    // SAFETY: see above; it belongs to the CPU that runs.
    unsafe { (*data.cast::<Hooks>()).enter(call) }
}

unsafe extern "C" fn on_in(_: *mut uc_engine, port: u32, size: c_int, data: *mut c_void) -> u32 {
    // SAFETY: the engine calls this with what hook_board gave it, inside run().
    unsafe {
        enter(data, |environment, handle| {
            environment.load_port(handle, port as u16, size as u8)
        })
    }
}

unsafe extern "C" fn on_out(_: *mut uc_engine, port: u32, size: c_int, value: u32, data: *mut c_void) {
    // SAFETY: as in on_in.
    unsafe {
        enter(data, |environment, handle| {
            environment.store_port(handle, port as u16, size as u8, value);
        });
    }
}

unsafe extern "C" fn on_vector(_: *mut uc_engine, data: *mut c_void) -> c_int {
    // SAFETY: as in on_in.
    unsafe { enter(data, |environment, handle| c_int::from(environment.acknowledge(handle))) }
}

unsafe extern "C" fn on_time_stamp(_: *mut uc_engine, data: *mut c_void) -> u64 {
    // SAFETY: as in on_in.
    unsafe { enter(data, |environment, handle| environment.time_stamp(handle)) }
}

unsafe extern "C" fn on_shutdown(_: *mut uc_engine, data: *mut c_void) {
    // SAFETY: as in on_in.
    unsafe { enter(data, |environment, _| environment.shut_down()) }
}

unsafe extern "C" fn on_read(number: u64, value: *mut u64, data: *mut c_void) -> bool {
    // SAFETY: as in on_in; `value` is a place for the result.
    unsafe {
        let read = enter(data, |environment, handle| environment.load_register(handle, number));
        *value = read.unwrap_or(0);
        read.is_some()
    }
}

unsafe extern "C" fn on_write(number: u64, value: u64, data: *mut c_void) -> bool {
    // SAFETY: as in on_in.
    unsafe {
        enter(data, |environment, handle| {
            environment.store_register(handle, number, value)
        })
    }
}

unsafe extern "C" fn on_cpuid(leaf: u32, answer: *mut u32, data: *mut c_void) {
    // SAFETY: as in on_in; `answer` has four words.
    unsafe { enter(data, |environment, _| environment.identify(leaf, &mut *answer.cast())) }
}

unsafe extern "C" fn on_nmi(data: *mut c_void) {
    // SAFETY: as in on_in.
    unsafe { enter(data, |environment, handle| environment.acknowledge_nmi(handle)) }
}
