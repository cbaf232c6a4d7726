//! What a driver does to the PC's devices, through their registers and by DMA.
#![no_main]

use std::sync::LazyLock;

static PROGRAM: LazyLock<machine::Definition> = LazyLock::new(|| machine_fuzz::program("fuzzed_driver"));

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    machine_fuzz::driver::drive(&PROGRAM, data);
});
