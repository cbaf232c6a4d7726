//! Generated x86 programs, as portable code, direct blocks and regions.
#![no_main]

use std::sync::LazyLock;

static PROGRAM: LazyLock<machine::Definition> = LazyLock::new(|| machine_fuzz::program("fuzzed_code"));

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    machine_fuzz::code::compare(&PROGRAM, data);
});
