//! A whole conversation with members of the cluster who lie, properly signed: a node goes on, whatever they say.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| quorate_protocol::replica::test::fuzz_conversation(data));
