//! The guest agent's answers: what is kept of them is bounded, can be saved, and controls no terminal.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorate_guest::state::fuzz_answers(bytes));
