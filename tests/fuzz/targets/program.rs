//! A kernel or a firmware in any form: a microcontroller gets an ELF file, or nothing.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let _ = quorate_guest::files::programs::kernel(data.to_vec()); // an error is an answer
    if let Ok(firmware) = quorate_guest::files::programs::firmware(data.to_vec(), true) {
        assert!(firmware.starts_with(b"\x7fELF"));
    }
});
